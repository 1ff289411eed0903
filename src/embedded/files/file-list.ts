import { defaultDatabaseName, fileListTable, listedFiles, type Node, placeDatabase } from '../../node/interface.ts';
import { sqlLiteral } from '../../sqlite/interface.ts';
import type { HostHandler } from '../host-messages.ts';
import { awaitRestored } from '../pinned-copy.ts';

/** Number of files that one call of `forgetSomeDeleted` looks for. */
const filesPerRound = 100;

/** Maintains the list of the files under a root, from which a restore learns their paths. */
export class FileList {
  readonly #node: Node;
  readonly #host: HostHandler;
  #paths = new Map<string, string>();
  /** The databases that `forgetSomeDeleted` has yet to visit. */
  #unvisited: string[] = [];

  constructor(node: Node, host: HostHandler) {
    this.#node = node;
    this.#host = host;
  }

  /** Reads the list, and waits until a new machine has all its files from the bucket. */
  async load(): Promise<void> {
    const node = this.#node;
    await awaitRestored(node, defaultDatabaseName);
    const existing = [...(await listedFiles(node))].filter(([, { isDeleted }]) => !isDeleted);
    this.#paths = new Map(existing.map(([name, { relativePath }]) => [name, relativePath]));
    for (const [name, relativePath] of [...this.#paths].filter(([one]) => !node.applicationFiles.has(one))) {
      await awaitRestored(node, name);
      if (node.databases.has(name)) {
        await placeDatabase(node, name, relativePath);
      }
    }
    await this.forgetDeleted(node.applicationFiles.names);
  }

  async add(name: string, relativePath: string): Promise<void> {
    if (!this.#paths.has(name)) {
      await this.#write([
        `CREATE TABLE IF NOT EXISTS ${fileListTable} (database TEXT PRIMARY KEY, path TEXT NOT NULL, is_deleted INT NOT NULL)`,
        `INSERT OR REPLACE INTO ${fileListTable} VALUES (${sqlLiteral(name)}, ${sqlLiteral(relativePath)}, 0)`,
      ]);
      this.#paths.set(name, relativePath);
    }
  }

  /** Like `forgetDeleted`, for the next few files. */
  async forgetSomeDeleted(): Promise<void> {
    if (this.#unvisited.length === 0) {
      this.#unvisited = [...this.#paths.keys()];
    }
    await this.forgetDeleted(this.#unvisited.splice(0, filesPerRound));
  }

  /** Unloads those of these databases whose files are gone, and marks them in the list. Their logs and backups stay. */
  async forgetDeleted(names: readonly string[]): Promise<void> {
    const { databases, applicationFiles, runtime } = this.#node;
    for (const managed of names.flatMap((name) => databases.find(name) ?? [])) {
      const { name } = managed;
      const file = applicationFiles.find(name)?.path;
      if (file === undefined || runtime.files.existsSync(file) || managed.isInUse || managed.specification.isInGroup) {
        continue;
      }
      await managed.close('unloaded');
      if (this.#paths.has(name)) {
        await this.#write([`UPDATE ${fileListTable} SET is_deleted = 1 WHERE database = ${sqlLiteral(name)}`]);
        this.#paths.delete(name);
      }
    }
  }

  async #write(statements: readonly string[]): Promise<void> {
    await this.#host.handle('writeAnywhere', { name: defaultDatabaseName, statements });
  }
}
