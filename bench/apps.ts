/** What applications do, on `quorate cluster` with default options beside PostgreSQL. bench/README.md describes the method. */
import path from 'node:path';
import { setDefaultCACertificates } from 'node:tls';
import { createClient } from '@libsql/client/ws';
import { Pool } from 'pg';
import { connect } from '../src/client/interface.ts';
import { until } from '../test/until.ts';
import {
  type Driver,
  libsqlDriver,
  postgresDriver,
  type QuorateClient,
  quorateDriver,
  tenantTable,
} from './apps/drivers.ts';
import { delayAnswers, delayFsyncs } from './apps/latency.ts';
import { eventTable, type Operation, schema, unbalancedSql, workloads } from './apps/workloads.ts';
import type { Benchmark, BenchmarkOptions } from './measuring/benchmark.ts';
import { closedLoopRate } from './measuring/closed-loop.ts';
import { medianRatio, percentile } from './measuring/median.ts';
import { type Contestant, formatNumber, runRounds, settlingSeconds, valuesOf } from './measuring/rounds.ts';
import { BenchCluster } from './nodes/cluster.ts';
import { freePorts } from './peers/peer.ts';
import { databaseName, PostgresCluster, serverUser } from './peers/postgres-cluster.ts';

const database = 'app';
const loads = [1, 32] as const;
const mostClients = Math.max(...loads);

/** Node.js compiles the code of the servers and the client while they run. */
const warmUpSeconds = 15;

type DriverName = 'quorate' | 'libsql' | 'postgres';

/** Clients that send the operations of a workload through one driver, and note how long each takes. */
class TimedClients implements Contestant {
  readonly name: string;
  readonly latenciesMs: number[] = [];
  readonly #count: number;
  readonly #run: () => Promise<void>;

  constructor(name: string, count: number, run: () => Promise<void>) {
    this.name = name;
    this.#count = count;
    this.#run = run;
  }

  readonly measure = (seconds: number): Promise<number> =>
    closedLoopRate(this.#count, seconds, async () => {
      const startMs = performance.now();
      await this.#run();
      this.latenciesMs.push(performance.now() - startMs);
    });
}

async function measureWorkload(
  name: string,
  drivers: ReadonlyMap<DriverName, Driver>,
  { rounds, seconds, databases, report }: BenchmarkOptions,
): Promise<void> {
  const next = () => workloads[name]?.(databases) as Operation;
  for (const driver of drivers.values()) {
    await closedLoopRate(mostClients, settlingSeconds(warmUpSeconds, seconds), () => driver(next()));
  }
  for (const count of loads) {
    const label = (driver: DriverName) => `${name} ${driver} ${count}`;
    const contestants = [...drivers].map(([driver, run]) => new TimedClients(label(driver), count, () => run(next())));
    const results = await runRounds(contestants, { rounds, seconds, unit: 'operations/s', report });
    report.detail(`${name}_${count}`, Object.fromEntries(results));
    for (const { name: contestant, latenciesMs } of contestants) {
      const at = (rank: number) => formatNumber(percentile(latenciesMs, rank));
      report.print(`${contestant}: latency ${at(0.5)} ms, 99th percentile ${at(0.99)} ms`);
    }
    const ratioOf = (driver: DriverName) =>
      medianRatio(valuesOf(results, label(driver)), valuesOf(results, label('postgres')));
    if (drivers.has('postgres')) {
      report.figure(`apps.${name}_vs_postgres_${count}`, ratioOf('quorate'));
    }
    if (drivers.has('postgres') && drivers.has('libsql')) {
      report.figure(`apps.${name}_libsql_vs_postgres_${count}`, ratioOf('libsql'));
    }
  }
}

/** Creates a database with an empty table of events, and connects to it when all nodes have it. */
async function createDatabase(cluster: BenchCluster, name: string): Promise<QuorateClient> {
  await cluster.node(0).client.createDatabase({ database: name, role: '' });
  const db = await connect({ ...cluster.clientOptions, database: name });
  await db.run(eventTable('event', 'INTEGER PRIMARY KEY'));
  return db;
}

/** Connects `@libsql/client` to the primary over a WebSocket. */
async function connectLibsql(cluster: BenchCluster, resources: AsyncDisposableStack): Promise<Driver> {
  const primaries = async () => {
    const statuses = await Promise.all(cluster.nodes.map(({ client }) => client.status(database)));
    return cluster.nodes.filter((_, index) => statuses[index]?.databases[0]?.role === 'primary');
  };
  await until('the database has a primary', async () => (await primaries()).length === 1);
  const { url, token, ca } = ((await primaries())[0] ?? cluster.node(0)).httpAccess;
  setDefaultCACertificates([ca]);
  const address = `${url.replace('https', 'wss')}/${database}/`;
  const client = createClient({ url: address, authToken: token, concurrency: 2 * mostClients });
  resources.defer(() => client.close());
  return libsqlDriver(client);
}

/** Returns undefined if PostgreSQL is not installed. */
async function startPostgres(
  { directory, report }: BenchmarkOptions,
  tenantCount: number,
  resources: AsyncDisposableStack,
): Promise<Driver | undefined> {
  const [port = 0] = await freePorts(1);
  const replication = { standbys: ['standby', 'standby2'], synchronous: 'ANY 1 (standby, standby2)' } as const;
  const postgres = resources.use(
    await PostgresCluster.start(path.join(directory, 'postgres'), { ...replication, port }),
  );
  if (postgres === undefined) {
    report.missing('postgres 15 (initdb and pgbench), so there are no ratios');
    return undefined;
  }
  report.usesPostgres(postgres.version);
  const eventTables = ['event', ...Array.from({ length: tenantCount }, (_, tenant) => tenantTable(tenant))];
  await postgres.query(
    [...eventTables.map((table) => eventTable(table, 'BIGSERIAL PRIMARY KEY')), ...schema].join(';'),
  );
  const pool = new Pool({ host: '127.0.0.1', port, user: serverUser, database: databaseName, max: mostClients });
  // The pool closes its connections only after `end` has resolved, so they may still see the server stop.
  pool.on('error', () => {});
  resources.defer(() => pool.end());
  return postgresDriver(pool);
}

async function run(options: BenchmarkOptions): Promise<void> {
  const { directory, isProfiled, fsyncMs, networkMs, phases: names = Object.keys(workloads) } = options;
  const unknown = names.find((name) => !Object.hasOwn(workloads, name));
  if (unknown !== undefined) {
    throw new Error(`there is no workload ${unknown}; choose from ${Object.keys(workloads).join(', ')}`);
  }
  if (fsyncMs !== undefined) {
    await delayFsyncs(fsyncMs, directory);
  }
  await using resources = new AsyncDisposableStack();
  const cluster = resources.use(await BenchCluster.start({ directory, flags: [], isProfiled }));
  const db = resources.use(await createDatabase(cluster, database));
  for (const sql of schema) {
    await db.run(sql);
  }
  const tenants: QuorateClient[] = [];
  while (names.includes('spread') && tenants.length < options.databases) {
    tenants.push(resources.use(await createDatabase(cluster, `tenant-${tenants.length}`)));
  }
  const libsql = await connectLibsql(cluster, resources);
  const postgres = await startPostgres(options, tenants.length, resources);
  if (networkMs !== undefined) {
    delayAnswers(networkMs);
  }
  for (const name of names) {
    const drivers = new Map<DriverName, Driver>([['quorate', quorateDriver(db, tenants)]]);
    if (name === 'transfer') {
      drivers.set('libsql', libsql);
    }
    if (postgres !== undefined) {
      drivers.set('postgres', postgres);
    }
    await measureWorkload(name, drivers, options);
  }
  if ((await db.get(unbalancedSql, [], { consistency: 'linearizable' })) !== undefined) {
    throw new Error('the balances do not match the history of transfers');
  }
}

export const benchmark: Benchmark = {
  question: 'How fast are the transactions, pages and inserts of applications on a cluster, compared with PostgreSQL?',
  rounds: 3,
  seconds: 4,
  databases: 100,
  run,
};
