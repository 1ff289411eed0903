import * as v from 'valibot';
import { OptionalFile, type Runtime } from '../../../runtime/interface.ts';

/** Number of deletions that a node remembers. Each deletion rewrites the file. */
const maxRemembered = 10_000;

const idsSchema = v.array(v.pipe(v.string(), v.regex(/^[0-9a-f]{32}$/)));

/**
 * The ids of the databases that have left this node because their originals were deleted. A server that follows it deletes only these, and
 * keeps the files of others that are missing. A lost record therefore costs only disk space.
 */
export class DeletedDatabases {
  readonly #file: OptionalFile<readonly string[]>;
  /** In hexadecimal, oldest first. */
  #ids: readonly string[] | undefined;

  constructor(path: string, runtime: Pick<Runtime, 'files' | 'logger'>) {
    const parse = (value: unknown): readonly string[] => v.parse(idsSchema, value);
    this.#file = new OptionalFile({ runtime, path, subject: 'the ids of deleted databases', parse });
  }

  list(): Buffer[] {
    return this.#read().map((id) => Buffer.from(id, 'hex'));
  }

  /** Notes how a database has left this node. A replica can come back with the same id, so only its last removal counts. */
  record(databaseId: Uint8Array, { isDeleted }: { readonly isDeleted: boolean }): void {
    const id = Buffer.from(databaseId).toString('hex');
    const ids = this.#read();
    if (ids.includes(id) !== isDeleted) {
      this.#ids = isDeleted ? [...ids, id].slice(-maxRemembered) : ids.filter((other) => other !== id);
      this.#file.write(this.#ids);
    }
  }

  #read(): readonly string[] {
    this.#ids ??= this.#file.read() ?? [];
    return this.#ids;
  }
}
