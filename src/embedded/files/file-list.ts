import { hasOtherId, setContentAside } from '../../database/interface.ts';
import { asQuorateError } from '../../errors/interface.ts';
import {
  defaultDatabaseName,
  fileListTable,
  type ListedFile,
  listedFiles,
  type ManagedDatabase,
  type Node,
  placeDatabase,
} from '../../node/interface.ts';
import { deleteEverywhere } from '../../server/interface.ts';
import { sqlLiteral } from '../../sqlite/interface.ts';
import type { HostHandler } from '../host-messages.ts';
import { awaitRestored } from '../pinned-copy.ts';

/** Number of files that one round looks for. */
const filesPerRound = 100;

/** Maintains the list of the files under a root, from which a restore learns their paths. */
export class FileList {
  readonly #node: Node;
  readonly #host: HostHandler;
  #listed = new Map<string, ListedFile>();
  /** The last transaction of the list when `findNewFiles` has read it. */
  #readTxId: number | undefined;
  /** The listed databases that were not at their paths then, until `placeNewFile` has tried to move them. */
  #unplaced = new Set<string>();
  /** The databases that no round has visited yet. */
  #unvisited: string[] = [];
  readonly #closed = new Set<string>();
  /** The databases whose files were deleted while this node did not run. */
  #missingAtStart = new Set<string>();

  constructor(node: Node, host: HostHandler) {
    this.#node = node;
    this.#host = host;
  }

  /** Reads the list, and waits until a new machine has all its files from the bucket. */
  async load(): Promise<void> {
    const node = this.#node;
    this.#missingAtStart = new Set(
      node.applicationFiles.names.filter((name) => node.databases.find(name)?.seemsFileDeleted),
    );
    await awaitRestored(node, defaultDatabaseName);
    this.#listed = await listedFiles(node);
    const unplaced = [...this.#listed].filter(
      ([name, { isDeleted }]) => !isDeleted && !node.applicationFiles.has(name),
    );
    for (const [name, { relativePath }] of unplaced) {
      await this.#place(name, relativePath);
    }
    await this.update(node.applicationFiles.names);
  }

  /** Another instance can delete the database meanwhile, which must not keep this one from opening its other files. */
  async #place(name: string, relativePath: string): Promise<void> {
    const node = this.#node;
    try {
      await awaitRestored(node, name);
      if (node.databases.has(name)) {
        await placeDatabase(node, name, relativePath);
      }
    } catch (error) {
      if (asQuorateError(error).code !== 'DATABASE_NOT_FOUND') {
        throw error;
      }
    }
  }

  /** The databases of files that other instances have created, which have arrived in the data directory of this one. */
  async findNewFiles(): Promise<readonly string[]> {
    const { databases, applicationFiles } = this.#node;
    const txId = databases.find(defaultDatabaseName)?.openDatabase?.positions().applied;
    if (databases.isInGroup(defaultDatabaseName) && txId !== undefined && txId !== this.#readTxId) {
      this.#listed = await listedFiles(this.#node);
      this.#readTxId = txId;
      this.#unplaced = new Set([...this.#listed.keys()].filter((name) => !applicationFiles.has(name)));
    }
    return [...this.#unplaced].filter((name) => this.#isCompleteReplica(name));
  }

  /** The move of any other copy could wait for an election or cause one, and the program's opens would wait behind it. */
  #isCompleteReplica(name: string): boolean {
    const { databases, groups } = this.#node;
    return (
      databases.isInGroup(name) && groups?.find(name)?.primary?.isSelf === false && groups.policy.gate.isOpen(name)
    );
  }

  /** Moves one of those databases to its path. After a failure, the program's open tries again and reports it. */
  async placeNewFile(name: string): Promise<void> {
    if (!this.#isCompleteReplica(name)) {
      return;
    }
    const listed = this.#listed.get(name);
    this.#unplaced.delete(name);
    if (listed?.isDeleted === false) {
      await placeDatabase(this.#node, name, listed.relativePath);
    }
  }

  isDeleted(name: string): boolean {
    return this.#listed.get(name)?.isDeleted === true;
  }

  async add(name: string, relativePath: string): Promise<void> {
    if (this.#listed.get(name)?.isDeleted !== false) {
      await this.#write([
        `CREATE TABLE IF NOT EXISTS ${fileListTable} (database TEXT PRIMARY KEY, path TEXT NOT NULL, is_deleted INT NOT NULL)`,
        `INSERT OR REPLACE INTO ${fileListTable} VALUES (${sqlLiteral(name)}, ${sqlLiteral(relativePath)}, 0)`,
      ]);
      this.#listed.set(name, { relativePath, isDeleted: false });
    }
  }

  /** A program usually deletes a file right after its close, so the next round looks for it. */
  noteClosed(name: string): void {
    this.#closed.add(name);
  }

  /** The databases for the next call of `update`: those that were just closed, and a few others. */
  nextRound(): readonly string[] {
    if (this.#unvisited.length === 0) {
      this.#unvisited = [...this.#listed.keys()];
    }
    const names = new Set([...this.#closed, ...this.#unvisited.splice(0, filesPerRound)]);
    this.#closed.clear();
    return [...names];
  }

  /**
   * Deletes a database of a bucket if the program has deleted its file. Otherwise the bucket would bring the file back, for whoever uses
   * its name next. The backup stays for the retention period.
   * @throws QuorateError if the bucket does not answer
   */
  async deleteIfFileIsGone(name: string): Promise<void> {
    const node = this.#node;
    const managed = node.databases.find(name);
    const isCandidate = node.databases.isInGroup(name) && node.applicationFiles.has(name);
    if (!isCandidate || managed?.isInUse !== false || !managed.seemsFileDeleted) {
      return;
    }
    // Only the open of a closed database can tell a deletion from the installation of a snapshot.
    await managed.replaceContent(async () => {}).catch(() => {});
    const isDeleted = (): boolean => managed.failure?.code === 'FILE_CHANGED' && managed.seemsFileDeleted;
    if (!isDeleted()) {
      return;
    }
    await this.#copyAgainIfOutdated(managed);
    if (isDeleted()) {
      await deleteEverywhere({ node }, name);
      await this.#mark(name, { isDeleted: true });
    }
    this.#missingAtStart.delete(name);
  }

  /** A disk that returns must not delete what another instance has served meanwhile: the same database, or that of the next user. */
  async #copyAgainIfOutdated(managed: ManagedDatabase): Promise<void> {
    const { name } = managed;
    const { config, leader } = await this.#node.requireGroups().storeOf(name).read();
    const isTakenOver = this.#missingAtStart.has(name) && leader?.nodeId !== this.#node.identity.nodeId;
    await managed.replaceContent(async (_closed, context) => {
      if (config !== undefined && (isTakenOver || hasOtherId(context, config.databaseId))) {
        setContentAside(context);
      }
    });
  }

  /** Unloads and marks those of these databases whose files are gone, and undoes that for files that are back. Logs and backups stay. */
  async update(names: readonly string[]): Promise<void> {
    const { databases, applicationFiles, runtime } = this.#node;
    for (const managed of names.flatMap((name) => databases.find(name) ?? [])) {
      const { name } = managed;
      const file = applicationFiles.find(name)?.path;
      if (file === undefined) {
        continue;
      }
      if (runtime.files.existsSync(file)) {
        if (await this.#mark(name, { isDeleted: false })) {
          // Its backup may lack the last writes from before the file was gone.
          await managed.open();
        }
      } else if (!managed.isInUse && !managed.specification.isInGroup) {
        await managed.close('unloaded');
        await this.#mark(name, { isDeleted: true });
      }
    }
  }

  /** Returns whether the list has changed. */
  async #mark(name: string, { isDeleted }: Pick<ListedFile, 'isDeleted'>): Promise<boolean> {
    const listed = this.#listed.get(name);
    if (listed === undefined || listed.isDeleted === isDeleted) {
      return false;
    }
    await this.#write([
      `UPDATE ${fileListTable} SET is_deleted = ${Number(isDeleted)} WHERE database = ${sqlLiteral(name)}`,
    ]);
    this.#listed.set(name, { ...listed, isDeleted });
    return true;
  }

  async #write(statements: readonly string[]): Promise<void> {
    await this.#host.handle('writeAnywhere', { name: defaultDatabaseName, statements });
  }
}
