import { mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { type ChangedTransaction, connect, migrateDatabases } from '../../src/client/interface.ts';
import { sqliteFile } from '../../test/server-process.ts';
import { type QuorateClient, quorateDriver } from '../apps/drivers.ts';
import type { Operation } from '../apps/workloads.ts';
import { BenchCluster, type ClusterNode } from '../nodes/cluster.ts';
import { ignoring, retry } from './retry.ts';
import { mainDatabase, migrationSql, type Setup, type SetupOptions, type StopSignal } from './setup.ts';

async function* idsOf(transactions: AsyncIterable<ChangedTransaction>): AsyncIterable<number> {
  for await (const { changes } of transactions) {
    yield* changes.map(({ after }) => Number(after?.['id']));
  }
}

/** Three nodes of `quorate cluster` with backups, and a `quorate/client` for each database. */
export class ClusterSetup implements Setup {
  readonly #cluster: BenchCluster;
  readonly #migrations: string;
  /** Kept from the start, so that all clients have the same token and share their connections. */
  readonly #clientOptions: BenchCluster['clientOptions'];
  readonly #clients = new Map<string, QuorateClient>();

  private constructor(cluster: BenchCluster, migrations: string) {
    this.#cluster = cluster;
    this.#migrations = migrations;
    this.#clientOptions = cluster.clientOptions;
  }

  static async open({ directory, backupUrl, isProfiled }: SetupOptions): Promise<Setup> {
    const migrations = path.join(directory, 'migrations');
    mkdirSync(migrations);
    writeFileSync(path.join(migrations, '0001_note.sql'), migrationSql);
    const cluster = await BenchCluster.start({ directory, flags: [`--backup-to=${backupUrl}`], isProfiled });
    return new ClusterSetup(cluster, migrations);
  }

  get nodes(): readonly ClusterNode[] {
    return this.#cluster.nodes;
  }

  storedName(database: string): string {
    return database;
  }

  dataDirectory(folder: string): string {
    return folder;
  }

  file(folder: string, database: string): string {
    return sqliteFile(folder, database);
  }

  async create(database: string): Promise<void> {
    await ignoring('DATABASE_EXISTS', this.#cluster.node(0).client.createDatabase({ database, role: '' }));
    await this.release(database);
    this.#clients.set(database, await connect({ ...this.#clientOptions, database }));
  }

  async release(database: string): Promise<void> {
    await this.#clients.get(database)?.close();
    this.#clients.delete(database);
  }

  async migrate(databases: readonly string[]): Promise<void> {
    await migrateDatabases(this.#clientOptions, this.#migrations, { databases: databases.join(), baseline: 'none' });
  }

  run(database: string, operation: Operation): Promise<void> {
    return quorateDriver(this.#client(database), [])(operation);
  }

  async eventIds(database: string): Promise<number[]> {
    const rows = await this.#client(database).all<{ id: number }>('SELECT id FROM event');
    return rows.map(({ id }) => id);
  }

  async interrupt(node: ClusterNode, signal: StopSignal, whileDown: () => Promise<void>): Promise<void> {
    await node.stop(signal);
    await whileDown();
    await node.restart();
    await retry('reach all members of etcd', () => this.#cluster.untilEtcdIsWhole());
  }

  async streamEventIds(signal: AbortSignal): Promise<AsyncIterable<number>> {
    const db = this.#client(mainDatabase);
    const { position } = await db.exec('CREATE TABLE stream_start (id INTEGER PRIMARY KEY)');
    return idsOf(db.changes({ after: position, tables: ['event'], signal }));
  }

  #client(database: string): QuorateClient {
    return this.#clients.get(database) as QuorateClient;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([...this.#clients.keys()].map((database) => this.release(database)));
    await this.#cluster[Symbol.asyncDispose]();
  }
}
