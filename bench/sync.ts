import { mkdirSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { findFreePorts } from '../demo/free-port.ts';
import { encodePosition } from '../src/database/interface.ts';
import Replicated from '../src/embedded/better-sqlite3/entry.ts';
import type { Benchmark, BenchmarkOptions } from './measuring/benchmark.ts';
import { median, medianRatio } from './measuring/median.ts';
import { type Contestant, formatNumber, runRounds, valuesOf } from './measuring/rounds.ts';
import { insertItem, itemTableStatements, itemValues, scatter, selectItem } from './nodes/item-table.ts';
import { adminPassword, databaseName } from './nodes/primary.ts';
import { Replica } from './nodes/replica.ts';
import { pgbenchRate } from './peers/pgbench.ts';
import { PostgresCluster } from './peers/postgres-cluster.ts';

const batchRows = 100;
const reopenCount = 500;
const openFileCount = 200;
const readRows = 100_000;

/** Reads between two looks at the clock. */
const burst = 1000;

/** V8 compiles the code of writes while it runs, until it has seen many thousands. */
const warmUpSeconds = 5;

/** Both packages have this interface. */
type Database = InstanceType<typeof Replicated>;

const Original = createRequire(import.meta.url)('original-better-sqlite3') as typeof Replicated;

const names = {
  write: ['quorate write', 'better-sqlite3 write'],
  batch: ['quorate batch', 'better-sqlite3 batch'],
  read: ['quorate read', 'better-sqlite3 read'],
} as const;

async function measureRates({ rounds, seconds, keys, directory, report }: BenchmarkOptions): Promise<void> {
  const file = path.join(directory, `${databaseName}.db`);
  const [port = 0] = await findFreePorts('127.0.0.1', [0]);
  writeFileSync(`${file}-quorate.json`, JSON.stringify({ port, 'admin-password': adminPassword }));
  const ours = new Replicated(file);
  ours.pragma('journal_mode = WAL');
  ours.exec('CREATE TABLE item (id)');
  await using replica = await Replica.start(path.join(directory, 'replica'), port);
  const bare = new Original(path.join(directory, 'bare.db'));
  bare.pragma('journal_mode = WAL');
  bare.pragma('synchronous = FULL');
  await using postgres = await PostgresCluster.start(`${directory}/postgres`);
  const position = () => positionOf(file);
  const caughtUp = async () => void (await replica.waitFor(position()));
  const contestants = [
    ...[writeContestant, batchContestant].flatMap((contestant) => [contestant(0, ours, caughtUp), contestant(1, bare)]),
    ...(postgres === undefined
      ? []
      : [{ name: 'PostgreSQL', measure: (s: number) => pgbenchRate(postgres, { directory, keys, clients: 1 }, s) }]),
  ];
  const writes = await runRounds(contestants, { rounds, seconds, unit: 'tx/s', report, warmUpSeconds });
  report.detail('transactionsPerSecond', Object.fromEntries(writes));
  const readers = [readContestant(0, ours), readContestant(1, bare)];
  const reads = await runRounds(readers, { rounds: rounds * 5, seconds: seconds / 10, unit: 'reads/s', report });
  report.detail('readsPerSecond', Object.fromEntries(reads));
  for (const [kind, results] of [
    ['write', writes],
    ['batch', writes],
    ['read', reads],
  ] as const) {
    const [our, their] = names[kind].map((name) => valuesOf(results, name)) as [readonly number[], readonly number[]];
    report.figure(`sync.${kind}_vs_better_sqlite3`, medianRatio(our, their));
  }
  if (postgres === undefined) {
    report.missing('postgres 15 (initdb and pgbench), so sync.write_vs_postgres is not measured');
  } else {
    report.usesPostgres(postgres.version);
    report.figure(
      'sync.write_vs_postgres',
      medianRatio(valuesOf(writes, names.write[0]), valuesOf(writes, 'PostgreSQL')),
    );
  }
  ours.close();
  bare.close();
}

/** Milliseconds to open a file, read a row and close it. */
function reopenMs(Package: typeof Replicated, file: string): number {
  new Package(file).exec(['PRAGMA journal_mode = WAL', ...itemTableStatements].join(';')).close();
  const times = Array.from({ length: reopenCount }, () => {
    const startMs = performance.now();
    const db = new Package(file);
    db.prepare(selectItem).get(1);
    db.close();
    return performance.now() - startMs;
  });
  return median(times);
}

/** The memory of each further file under a root that is open, and was written and read. */
function megabytesPerFile(Package: typeof Replicated, root: string): number {
  mkdirSync(root);
  writeFileSync(path.join(root, 'quorate-files.json'), '{}');
  const open = (name: number | string) => {
    const db = new Package(path.join(root, `${name}.db`));
    db.exec(['PRAGMA journal_mode = WAL', ...itemTableStatements].join(';'));
    db.prepare(insertItem).run(...itemValues(1));
    db.prepare(selectItem).get(1);
    return db;
  };
  const first = open('first');
  const bytesBefore = process.memoryUsage.rss();
  const others = Array.from({ length: openFileCount }, (_, index) => open(index));
  const addedBytes = process.memoryUsage.rss() - bytesBefore;
  for (const db of [first, ...others]) {
    db.close();
  }
  return addedBytes / 1e6 / openFileCount;
}

async function run(options: BenchmarkOptions): Promise<void> {
  const { directory, report } = options;
  // Memory comes first, because it would otherwise reuse what the other parts have freed.
  for (const [name, measure] of Object.entries({ mb_per_open_file: megabytesPerFile, reopen_ms: reopenMs })) {
    report.print(`${name} of better-sqlite3: ${formatNumber(measure(Original, path.join(directory, `bare-${name}`)))}`);
    report.figure(`sync.${name}`, measure(Replicated, path.join(directory, name)));
  }
  await measureRates(options);
}

/** Up to where the replica must be before the next contestant begins. */
function positionOf(file: string): string {
  using db = new DatabaseSync(file, { readOnly: true });
  const state = db.prepare('SELECT tx_id, term FROM _quorate_state').get();
  return encodePosition({ txId: Number(state?.['tx_id']), term: Number(state?.['term']) });
}

/** Repeats an action for some seconds, and returns how often per second. */
function rateOf(seconds: number, action: (index: number) => unknown, each = 1): number {
  const start = performance.now();
  let count = 0;
  while (performance.now() - start < seconds * 1000) {
    for (let i = 0; i < each; i += 1) {
      count += 1;
      action(count);
    }
  }
  return count / ((performance.now() - start) / 1000);
}

/** @param index of the name */
function writeContestant(index: 0 | 1, db: Database, finish = async () => {}): Contestant {
  return {
    name: names.write[index],
    async measure(seconds) {
      db.exec(itemTableStatements.join(';'));
      const insert = db.prepare(insertItem);
      const rate = rateOf(seconds, (row) => insert.run(...itemValues(row)));
      await finish();
      return rate;
    },
  };
}

function batchContestant(index: 0 | 1, db: Database, finish = async () => {}): Contestant {
  return {
    name: names.batch[index],
    async measure(seconds) {
      db.exec(itemTableStatements.join(';'));
      const insert = db.prepare(insertItem);
      const insertAll = db.transaction((first: number) => {
        for (let row = 0; row < batchRows; row += 1) {
          insert.run(...itemValues(first * batchRows + row));
        }
      });
      const rate = rateOf(seconds, (batch) => insertAll(batch));
      await finish();
      return rate;
    },
  };
}

function readContestant(index: 0 | 1, db: Database): Contestant {
  let isFilled = false;
  const fill = () => {
    db.exec(itemTableStatements.join(';'));
    const insert = db.prepare(insertItem);
    db.transaction(() => {
      for (let row = 1; row <= readRows; row += 1) {
        insert.run(...itemValues(row));
      }
    })();
    isFilled = true;
  };
  return {
    name: names.read[index],
    async measure(seconds) {
      isFilled || fill();
      const select = db.prepare<[number], { n: number }>(selectItem);
      const read = (count: number) => {
        const id = 1 + (scatter(count) % readRows);
        if (select.get(id)?.n !== id) {
          throw new Error(`${names.read[index]} did not find row ${id}`);
        }
      };
      return rateOf(seconds, read, burst);
    },
  };
}

export const benchmark: Benchmark = {
  question: 'How fast is quorate/better-sqlite3 with one asynchronous replica for one caller, against better-sqlite3?',
  rounds: 5,
  seconds: 2,
  run,
};
