/**
 * Ends the grants and scopes on databases that a server has deleted while it only follows the one with the users. It cannot change
 * `systemdb`, and the upstream may have a database of the same name, so the deletions are kept in a file and count only here.
 */
import * as v from 'valibot';
import { QuorateError } from '../../../errors/interface.ts';
import type { Runtime } from '../../../runtime/interface.ts';
import type { StoredUser, UserList, UserSource } from './user-directory.ts';

interface LocalDeletionsOptions {
  readonly users: UserSource;
  readonly path: string;
  readonly runtime: Pick<Runtime, 'files' | 'clock'>;
  /** Maximum lifetime of any token in milliseconds. */
  readonly maxTokenTtlMs: number;
}

/** Pairs of a name and the time of its last deletion. */
const fileSchema = v.array(v.tuple([v.string(), v.number()]));

/** The users of `systemdb` without the grants that have ended on this server. */
export class LocalDeletions implements UserSource {
  readonly #options: LocalDeletionsOptions;
  #deletedAtMs: ReadonlyMap<string, number>;
  #cache: { readonly list: UserList; readonly reduced: UserList } | undefined;

  /** @throws QuorateError IO_ERROR */
  static open(options: LocalDeletionsOptions): LocalDeletions {
    return new LocalDeletions(options, readDeletions(options));
  }

  private constructor(options: LocalDeletionsOptions, deletedAtMs: ReadonlyMap<string, number>) {
    this.#options = options;
    this.#deletedAtMs = deletedAtMs;
  }

  current(): UserList {
    const list = this.#options.users.current();
    if (this.#deletedAtMs.size === 0) {
      return list;
    }
    if (this.#cache?.list !== list) {
      const users = new Map(list.users.values().map((user) => [user.name, this.#withoutEndedGrants(user)]));
      this.#cache = { list, reduced: { ...list, users, deletedHereAtMs: this.#deletedAtMs } };
    }
    return this.#cache.reduced;
  }

  #withoutEndedGrants(user: StoredUser): StoredUser {
    const grants = user.grants.filter(
      (grant) => grantTimeMs(user, grant) > (this.#deletedAtMs.get(grant.database) ?? -Infinity),
    );
    return { ...user, grants };
  }

  /** Records a deletion, and forgets those that no grant and no valid token is older than. @throws QuorateError IO_ERROR, DISK_FULL */
  record(name: string): void {
    const { users, path, runtime, maxTokenTtlMs } = this.#options;
    const nowMs = runtime.clock.nowMs();
    const newestGrants = newestGrantTimes(users.current());
    const needed = [...this.#deletedAtMs].filter(
      ([earlier, atMs]) => newestGrants.has(earlier) || atMs + maxTokenTtlMs > nowMs,
    );
    // The time of a grant comes from the clock of the upstream, which may be ahead.
    const deletedAtMs = Math.max(nowMs, newestGrants.get(name) ?? 0, this.#deletedAtMs.get(name) ?? 0);
    this.#deletedAtMs = new Map(needed).set(name, deletedAtMs);
    this.#cache = undefined;
    runtime.files.writeFileAtomicSync(path, Buffer.from(JSON.stringify([...this.#deletedAtMs])), 0o600);
  }
}

function readDeletions({ path, runtime: { files } }: LocalDeletionsOptions): ReadonlyMap<string, number> {
  if (!files.existsSync(path)) {
    return new Map();
  }
  const text = Buffer.from(files.readFileSync(path)).toString();
  try {
    return new Map(v.parse(fileSchema, JSON.parse(text)));
  } catch (cause) {
    throw new QuorateError('IO_ERROR', `${path} is damaged`, {
      hint: 'Revoke the grants and tokens for the databases that were deleted on this server. Then delete the file.',
      cause,
    });
  }
}

function grantTimeMs({ createdAtMs }: StoredUser, { grantedAtMs = 0 }: StoredUser['grants'][number]): number {
  return Math.max(createdAtMs, grantedAtMs);
}

/** The time of the newest grant on each database that has one. */
function newestGrantTimes({ users }: UserList): Map<string, number> {
  const times = new Map<string, number>();
  for (const user of users.values()) {
    for (const grant of user.grants) {
      times.set(grant.database, Math.max(times.get(grant.database) ?? 0, grantTimeMs(user, grant)));
    }
  }
  return times;
}
