/** What people do to a table that has grown, on three nodes with a backup and a change stream, beside plain SQLite. */
import { rmSync } from 'node:fs';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { setTimeout as sleep } from 'node:timers/promises';
import { pathToFileURL } from 'node:url';
import type { DatabaseStatus } from '../src/proto/interface.ts';
import { database, GroupFixture, untilGroup } from '../test/failover/group-fixture.ts';
import { loginToken } from '../test/hrana-server.ts';
import type { ServerProcess } from '../test/server-process.ts';
import type { Benchmark, BenchmarkOptions } from './measuring/benchmark.ts';
import { formatNumber } from './measuring/rounds.ts';
import { ChangeTail } from './nodes/change-tail.ts';
import { takePeakMemoryMb } from './nodes/process-memory.ts';

/** Size of a row in the file, in bytes. */
const rowBytes = 315;

const pollMs = 100;

/** The statements of each step, which are one transaction. */
function stepsFor(rows: number): Record<string, readonly string[]> {
  const oldRows = Math.floor(rows / 3);
  return {
    load: [
      'CREATE TABLE event (id INTEGER PRIMARY KEY, account INT, kind TEXT, at TEXT, note TEXT, body TEXT)',
      `WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ${rows})
       INSERT INTO event SELECT i, i * 7919 % 50000, 'kind' || (i % 7), datetime(1700000000 + i * 10, 'unixepoch'),
         'note ' || (i % 9973) || ' of day ' || (i / 8640), hex(randomblob(120)) FROM n`,
    ],
    index: ['CREATE INDEX event_account ON event (account, at)'],
    backfill: ['ALTER TABLE event ADD COLUMN day TEXT', 'UPDATE event SET day = date(at)'],
    rebuild: [
      'CREATE TABLE new_event (id INTEGER PRIMARY KEY, account INT NOT NULL, kind TEXT, at TEXT, note TEXT, body TEXT, day TEXT)',
      'INSERT INTO new_event SELECT * FROM event',
      'DROP TABLE event',
      'ALTER TABLE new_event RENAME TO event',
    ],
    full_text: [
      'CREATE VIRTUAL TABLE search USING fts5(note, body, content = event, content_rowid = id)',
      "INSERT INTO search (search) VALUES ('rebuild')",
    ],
    archive: [`CREATE TABLE archive AS SELECT * FROM event WHERE id <= ${oldRows}`],
    delete: [`DELETE FROM event WHERE id <= ${oldRows}`],
    drop_column: ['ALTER TABLE event DROP COLUMN kind'],
    vacuum: ['VACUUM'],
    drop_table: ['DROP TABLE event'],
  };
}

async function secondsOf(action: () => unknown): Promise<number> {
  const startMs = performance.now();
  await action();
  return (performance.now() - startMs) / 1_000;
}

function runInSqlite(db: DatabaseSync, statements: readonly string[]): void {
  db.exec(statements.length === 1 ? statements.join() : ['BEGIN', ...statements, 'COMMIT'].join(';'));
}

/** Waits without a time limit, because the size of the database has none. */
async function untilStatuses(
  servers: readonly ServerProcess[],
  holds: (statuses: DatabaseStatus[]) => boolean,
): Promise<void> {
  while (!holds(await Promise.all(servers.map((server) => server.database(database))))) {
    await sleep(pollMs);
  }
}

/** Writes a row, and waits until the replicas, the backup and the change stream have it. */
async function untilSettled(servers: readonly [ServerProcess, ...ServerProcess[]], tail: ChangeTail): Promise<void> {
  const marker = crypto.randomUUID();
  await Promise.all([tail.waitFor(marker), writeEverywhere(servers, marker)]);
}

async function writeEverywhere(servers: readonly [ServerProcess, ...ServerProcess[]], marker: string): Promise<void> {
  const txId = await servers[0].execute(database, `INSERT INTO items (name) VALUES ('${marker}')`);
  const isApplied = ({ appliedTxId }: DatabaseStatus) => appliedTxId >= txId;
  const isUploaded = ({ backups: [backup] }: DatabaseStatus) => (backup?.restorable?.lastTxId ?? 0) >= txId;
  await untilStatuses(servers, (all) => all.every(isApplied) && all.some(isUploaded));
}

async function run({ megabytes, directory, phases, report }: BenchmarkOptions): Promise<void> {
  const file = path.join(directory, 'plain.db');
  const steps = Object.entries(stepsFor(Math.ceil((megabytes * 1e6) / rowBytes))).filter(
    ([name]) => name === 'load' || phases === undefined || phases.includes(name),
  );
  const plainSeconds = new Map<string, number>();
  {
    using plain = new DatabaseSync(file);
    plain.exec('PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL');
    for (const [name, statements] of steps) {
      plainSeconds.set(name, await secondsOf(() => runInSqlite(plain, statements)));
      if (name === 'load') {
        const size = plain
          .prepare('SELECT page_count * page_size / 1e6 AS mb FROM pragma_page_count, pragma_page_size')
          .get();
        report.print(`the table has ${formatNumber(Number(size?.['mb']))} MB`);
      }
    }
  }
  rmSync(file);

  await using closing = new AsyncDisposableStack();
  const scope = { after: (action: () => unknown) => closing.defer(async () => void (await action())) };
  const args = [`--backup-to=${pathToFileURL(path.join(directory, 'backups'))}`];
  // A lease of 0 is the default of the server, instead of the long one of tests.
  const servers = await new GroupFixture(scope, undefined, () => ({ args })).group(['one', 'two', 'three'], {
    leaseMs: 0,
  });
  const [primary] = servers;
  const { term } = await untilGroup(primary, () => true);
  using tail = await ChangeTail.open(`${primary.httpUrl}/v1/changes/${database}`, await loginToken(primary));
  const requireSameTerm = async (step: string) => {
    if ((await untilGroup(primary, () => true)).term !== term) {
      throw new Error(`there was an election during the step ${step}: ${servers.map(({ log }) => log).join('')}`);
    }
  };
  let peakMb = 0;
  for (const [name, statements] of steps) {
    const seconds = await secondsOf(() => primary.execute(database, ...statements));
    let settling: number;
    try {
      settling = await secondsOf(() => untilSettled(servers, tail));
    } finally {
      // An election also ends the change stream, whose error would hide the cause.
      await requireSameTerm(name);
    }
    const peaksMb = servers.map(({ processId }) => takePeakMemoryMb(processId));
    peakMb = Math.max(peakMb, ...peaksMb);
    const inSqlite = plainSeconds.get(name) as number;
    const times = `${formatNumber(seconds)} s, SQLite ${formatNumber(inSqlite)} s; everywhere after ${formatNumber(settling)} s more`;
    report.print(`${name}: ${times}; highest memory ${peaksMb.map(Math.round).join(', ')} MB`);
    report.figure(`large.vs_sqlite.${name}`, seconds / inSqlite);
  }
  report.figure('large.peak_rss_mb', peakMb);
}

export const benchmark: Benchmark = {
  question:
    'How long do migrations of a large table take on three nodes, beside SQLite, and how much memory do they need?',
  rounds: 1,
  seconds: 1,
  megabytes: 2_000,
  run,
};
