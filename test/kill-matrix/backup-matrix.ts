/** A server that is killed while it backs up its database. */

import { once } from 'node:events';
import { existsSync, mkdirSync, readdirSync, rmSync, watch, writeFileSync } from 'node:fs';
import path from 'node:path';
import type { TestContext } from 'node:test';
import { pathToFileURL } from 'node:url';
import { BackupReader, openObjectStore, restoreDatabase } from '../../src/backup/interface.ts';
import { defaultDatabaseLimits } from '../../src/config/interface.ts';
import { fileWorkOnThisThread, writerOnThisThread } from '../../src/database/testing/on-this-thread.ts';
import { createNodeRuntime } from '../../src/runtime/interface.ts';
import { ServerFixture, sqliteFile } from '../server-process.ts';
import { patienceMs } from '../until.ts';
import { MatrixNode, matrixDatabase, waitFor } from './matrix-node.ts';
import { digestOf, expectedDigests, NumberedWrites } from './numbered-writes.ts';

const key = Buffer.alloc(32, 7);
const hastyBackups = ['--backup-interval', '20ms', '--backup-snapshot-interval', '1s'];

const runtime = createNodeRuntime();

/** Restores need no threads of their own, which would take most of the processor time. */
const restoredDatabase = {
  runtime,
  name: matrixDatabase,
  origin: 1n,
  limits: { ...defaultDatabaseLimits, minFreeBytes: 0 },
  startWriter: writerOnThisThread(runtime),
  fileWork: fileWorkOnThisThread,
};

export class BackupMatrix {
  readonly writes: NumberedWrites;
  readonly #node: MatrixNode;
  /** Folder with the servers and their backups. */
  readonly #root: string;
  /** What earlier kills have left unfinished. */
  readonly #unfinished = new Set<string>();

  private constructor(node: MatrixNode, root: string) {
    this.writes = new NumberedWrites(node);
    this.#node = node;
    this.#root = root;
  }

  /** Starts the server, and waits until the first transaction can be restored. */
  static async start(t: TestContext): Promise<BackupMatrix> {
    const fixture = new ServerFixture(t);
    const keyFile = path.join(fixture.root, 'backup.key');
    writeFileSync(keyFile, key, { mode: 0o600 });
    const node = await MatrixNode.start(fixture, 'uploader', [
      ...['--min-free-bytes', '0', '--backup-key-file', keyFile, '--backup-to', backupsIn(fixture.root)],
      ...hastyBackups,
    ]);
    await (await node.client()).createDatabase({ database: matrixDatabase, role: 'primary' });
    const matrix = new BackupMatrix(node, fixture.root);
    await matrix.writes.next();
    await node.server.until(matrixDatabase, (status) => status.backups[0]?.restorable !== undefined);
    return matrix;
  }

  /** Folder with the backup of the only database that has ever had this name. */
  get #folder(): string {
    const database = path.join(this.#root, 'backups', matrixDatabase);
    return path.join(database, ...readdirSync(database));
  }

  /** Resolves when the uploader begins to create something in a folder of the backup. */
  async begins(folder: string): Promise<void> {
    const directory = path.join(this.#folder, folder);
    await waitFor(
      () => existsSync(directory),
      () => `the backup has a folder ${folder}`,
    );
    const watcher = watch(directory, { persistent: false });
    await once(watcher, 'change', { signal: AbortSignal.timeout(patienceMs) });
    watcher.close();
  }

  /** The last transaction that is in the backup according to `quorate backup status`. */
  async promisedTxId(): Promise<number> {
    const askedMs = performance.now();
    const { backups } = await this.#node.server.database(matrixDatabase);
    const { exposureMs = 0, uploadedAtMs = 0 } = backups[0] ?? {};
    // Before its first upload, a server that was just started does not know the backup. The exposure is rounded.
    return uploadedAtMs === 0 ? 0 : this.writes.lastBefore(askedMs - exposureMs - 1);
  }

  /** Returns the folders of the backup in which the uploader has left something unfinished. */
  async kill(): Promise<Set<string>> {
    await this.#node.kill();
    const files = new Set(readdirSync(this.#folder, { recursive: true }) as string[]);
    const isUnfinished = (file: string) =>
      file.includes('.partial-') || (/^snapshot.[^/\\]+$/.test(file) && !files.has(path.join(file, 'hashes')));
    const left = [...files].filter((file) => isUnfinished(file) && !this.#unfinished.has(file));
    for (const file of left) {
      this.#unfinished.add(file);
    }
    return new Set(left.map((file) => file.split(path.sep)[0] as string));
  }

  restart(): Promise<void> {
    return this.#node.restart();
  }

  async openBackup(): Promise<BackupReader> {
    const store = await openObjectStore(backupsIn(this.#root), runtime);
    return await BackupReader.open(store, matrixDatabase, { key });
  }

  /** Restores the state after a transaction. Returns its digest. */
  async restore(backup: BackupReader, txId: number): Promise<string> {
    const root = path.join(this.#root, 'restored');
    const directory = path.join(root, 'databases', matrixDatabase);
    mkdirSync(path.dirname(directory), { recursive: true });
    const context = { ...restoredDatabase, directory };
    const point = { kind: 'transaction', txId } as const;
    await restoreDatabase({ backup, point, context, workDirectory: `${directory}.work` });
    const digest = digestOf(sqliteFile(root, matrixDatabase));
    rmSync(root, { recursive: true });
    return digest;
  }

  /** Digests of the live database after these transactions. */
  expectedDigests(txIds: readonly number[]): Map<number, string> {
    return expectedDigests(path.join(this.#root, 'expected.sqlite'), txIds);
  }
}

function backupsIn(root: string): string {
  return pathToFileURL(path.join(root, 'backups')).href;
}
