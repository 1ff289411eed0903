import path from 'node:path';
import { Pool } from 'pg';
import { connect } from '../src/client/interface.ts';
import type { BenchmarkOptions } from './measuring/benchmark.ts';
import { closedLoopRate } from './measuring/closed-loop.ts';
import { medianRatio } from './measuring/median.ts';
import { type Contestant, runRounds, settlingSeconds, valuesOf } from './measuring/rounds.ts';
import { insertItem, itemTableStatements, itemValues, scatter, selectItem } from './nodes/item-table.ts';
import { adminPassword, BenchServer } from './nodes/server.ts';
import { freePorts } from './peers/peer.ts';
import { databaseName, PostgresCluster, serverUser } from './peers/postgres-cluster.ts';

const rowCount = 10_000;
const database = 'defaultdb';
const loads = [1, 64] as const;

/** Node.js compiles the code of the server and the client while they run. */
const warmUpSeconds = 5;

/** Reads a row by its key and returns its column `n`, which is the key less 1. */
type ReadOne = (id: number) => Promise<unknown>;

/** Reads by primary key from another process, with `quorate/client`, and with `pg` from PostgreSQL. */
export async function measureRemoteReads(
  options: Pick<BenchmarkOptions, 'rounds' | 'seconds' | 'directory' | 'report'>,
): Promise<void> {
  const { rounds, seconds, directory, report } = options;
  const [port = 0] = await freePorts(1);
  await using postgres = await PostgresCluster.start(path.join(directory, 'postgres'), { standbys: [], port });
  if (postgres === undefined) {
    report.missing('postgres 15 (initdb and pgbench), so read.remote_vs_postgres is not measured');
    return;
  }
  report.usesPostgres(postgres.version);
  await fillPostgres(postgres);
  await using server = await BenchServer.start(path.join(directory, 'server'));
  await fillServer(server);
  const nodes = [`http://${server.httpAddress}`];
  await using client = await connect({ nodes, database, user: 'admin', password: adminPassword });
  const pool = new Pool({ host: '127.0.0.1', port, user: serverUser, database: databaseName });
  await using _pool = { [Symbol.asyncDispose]: () => pool.end() };
  const ours: ReadOne = async (id) => (await client.get<{ n: number }>(selectItem, [id]))?.n;
  const query = { name: 'item', text: selectItem.replace('?', '$1') };
  const theirs: ReadOne = async (id) =>
    Number((await pool.query<{ n: string }>({ ...query, values: [id] })).rows[0]?.n);
  await contestant('warm-up', Math.max(...loads), ours).measure(settlingSeconds(warmUpSeconds, seconds));
  const contestants = loads.flatMap((inFlight) => [
    contestant(`quorate/client, ${inFlight} in flight`, inFlight, ours),
    contestant(`pg, ${inFlight} in flight`, inFlight, theirs),
  ]);
  const results = await runRounds(contestants, { rounds, seconds, unit: 'reads/s', report });
  report.detail('remoteReadsPerSecond', Object.fromEntries(results));
  const ratios = loads.map((inFlight) => {
    const rates = (name: string) => valuesOf(results, `${name}, ${inFlight} in flight`);
    const ratio = medianRatio(rates('quorate/client'), rates('pg'));
    report.figure(`read.remote_vs_postgres_${inFlight}`, ratio);
    return ratio;
  });
  report.figure('read.remote_vs_postgres', Math.min(...ratios));
}

async function fillPostgres(postgres: PostgresCluster): Promise<void> {
  await postgres.query(`
    CREATE TABLE item(id bigint PRIMARY KEY, k text NOT NULL, v text NOT NULL, n bigint NOT NULL);
    CREATE INDEX item_k ON item(k);
    INSERT INTO item SELECT i + 1, 'k' || i, repeat('x', 100), i FROM generate_series(0, ${rowCount - 1}) i`);
  await postgres.query('VACUUM ANALYZE item');
}

async function fillServer({ client }: BenchServer): Promise<void> {
  const rows = Array.from({ length: rowCount }, (_, index) => ({ sql: insertItem, parameters: itemValues(index) }));
  await client.execute(
    database,
    itemTableStatements.map((sql) => ({ sql })),
  );
  await client.execute(database, rows);
}

function contestant(name: string, inFlight: number, read: ReadOne): Contestant {
  return {
    name,
    measure: (seconds) =>
      closedLoopRate(inFlight, seconds, async (index) => {
        const id = 1 + (scatter(index) % rowCount);
        if ((await read(id)) !== id - 1) {
          throw new Error(`${name} did not find row ${id}`);
        }
      }),
  };
}
