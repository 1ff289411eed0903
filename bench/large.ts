/** What people do to a table that has grown, on three nodes with a backup and a change stream, beside plain SQLite. */
import { rmSync, statfsSync } from 'node:fs';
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
import { processorSeconds, takePeakMemoryMb, threadSeconds } from './nodes/process-memory.ts';

/** Size of a row in the file, in bytes. */
const rowBytes = 315;

const pollMs = 200;

/** The primary comes first. */
type Servers = readonly [ServerProcess, ...ServerProcess[]];

/** Seconds by the name of a step, a consumer or a kind of thread. */
type Seconds = Record<string, number>;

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

/** Writes a row, and returns how long each consumer of the log takes to get it. */
async function measureConsumers(servers: Servers, tail: ChangeTail): Promise<Seconds> {
  const marker = crypto.randomUUID();
  const streamed = tail.waitFor(marker);
  const written = servers[0].execute(database, `INSERT INTO items (name) VALUES ('${marker}')`);
  const secondsUntil = (positionOf: (statuses: DatabaseStatus[]) => number) =>
    secondsOf(async () => {
      const txId = await written;
      await untilStatuses(servers, (all) => positionOf(all) >= txId);
    });
  const [replicas, backup, stream] = await Promise.all([
    secondsUntil((all) => Math.min(...all.map(({ appliedTxId }) => appliedTxId))),
    secondsUntil((all) => Math.max(...all.map(({ backups }) => backups[0]?.restorable?.lastTxId ?? 0))),
    secondsOf(() => streamed),
  ]);
  return { replicas, backup, stream };
}

/** The processor time so far. The consumers compete for the cores, so only this shows which of them is expensive. */
function processorTimes([primary, ...replicas]: Servers): Seconds {
  const pids = [primary, ...replicas].map(({ processId }) => processId);
  const sum = (seconds: readonly number[]) => seconds.reduce((total, one) => total + one, 0);
  const known = {
    writer: threadSeconds(primary.processId, 'quorate data'),
    replicas: sum(replicas.map(({ processId }) => threadSeconds(processId, 'quorate data'))),
    stream: threadSeconds(primary.processId, 'quorate changes'),
    // Backups are compressed on the threads of libuv, which also read files.
    backup: sum(pids.map((pid) => threadSeconds(pid, 'libuv-worker'))),
  };
  return { ...known, other: sum(pids.map(processorSeconds)) - sum(Object.values(known)) };
}

function listSeconds(seconds: Seconds, before: Seconds = {}): string {
  return Object.entries(seconds)
    .map(([name, value]) => `${name} ${(value - (before[name] ?? 0)).toFixed(1)}`)
    .join(', ');
}

/** Follows the free space of a disk, which also shows temporary files that have no name. */
class DiskGrowth implements Disposable {
  readonly #timer: NodeJS.Timeout;
  peakMb = 0;

  constructor(directory: string) {
    const freeMb = () => {
      const { bavail, bsize } = statfsSync(directory);
      return (bavail * bsize) / 1e6;
    };
    const atStartMb = freeMb();
    this.#timer = setInterval(() => {
      this.peakMb = Math.max(this.peakMb, atStartMb - freeMb());
    }, pollMs);
  }

  [Symbol.dispose](): void {
    clearInterval(this.#timer);
  }
}

interface Step {
  readonly name: string;
  readonly statements: readonly string[];
  readonly sqliteSeconds: number;
}

/** Every step needs the table, and the rebuild copies the column of the backfill. */
function isNeeded(step: string, chosen: readonly string[]): boolean {
  return chosen.includes(step) || step === 'load' || (step === 'backfill' && chosen.includes('rebuild'));
}

/** Runs the chosen steps on plain SQLite. */
async function measureSqlite({ megabytes, directory, phases, report }: BenchmarkOptions): Promise<Step[]> {
  const file = path.join(directory, 'plain.db');
  using closing = new DisposableStack();
  closing.defer(() => rmSync(file));
  const plain = closing.use(new DatabaseSync(file));
  plain.exec('PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL');
  const steps: Step[] = [];
  for (const [name, statements] of Object.entries(stepsFor(Math.ceil((megabytes * 1e6) / rowBytes)))) {
    if (phases === undefined || isNeeded(name, phases)) {
      steps.push({ name, statements, sqliteSeconds: await secondsOf(() => runInSqlite(plain, statements)) });
    }
    if (name === 'load') {
      const size = plain.prepare('SELECT page_count * page_size / 1e6 AS mb FROM pragma_page_count, pragma_page_size');
      report.print(`the table has ${formatNumber(Number(size.get()?.['mb']))} MB`);
    }
  }
  return steps;
}

interface MeasuredStep extends Step {
  /** Until the primary has answered. */
  readonly seconds: number;
  /** Until all consumers have the transaction, from its start. */
  readonly everywhereSeconds: number;
  readonly peakMb: number;
}

async function measureStep(
  step: Step,
  servers: Servers,
  tail: ChangeTail,
  { directory, report }: BenchmarkOptions,
): Promise<MeasuredStep> {
  using disk = new DiskGrowth(directory);
  const before = processorTimes(servers);
  const seconds = await secondsOf(() => servers[0].execute(database, ...step.statements));
  const consumers = await measureConsumers(servers, tail);
  const peaksMb = servers.map(({ processId }) => takePeakMemoryMb(processId));
  report.print(`${step.name}: ${formatNumber(seconds)} s, SQLite ${formatNumber(step.sqliteSeconds)} s`);
  report.print(`  further seconds: ${listSeconds(consumers)}`);
  report.print(`  processor seconds: ${listSeconds(processorTimes(servers), before)}`);
  report.print(`  highest memory ${peaksMb.map(Math.round).join(', ')} MB; further disk ${Math.round(disk.peakMb)} MB`);
  report.figure(`large.vs_sqlite.${step.name}`, seconds / step.sqliteSeconds);
  const everywhereSeconds = seconds + Math.max(...Object.values(consumers));
  return { ...step, seconds, everywhereSeconds, peakMb: Math.max(...peaksMb) };
}

async function requireEqualDigests(servers: Servers): Promise<void> {
  const digests = await Promise.all(servers.map((server) => server.digest(database)));
  if (new Set(digests).size > 1) {
    throw new Error(`the copies differ: ${digests.join(', ')}`);
  }
}

function reportFigures(steps: readonly MeasuredStep[], { megabytes, report }: BenchmarkOptions): void {
  const highest = (figureOf: (step: MeasuredStep) => number) => Math.max(...steps.map(figureOf));
  const totalSeconds = steps.reduce((sum, step) => sum + step.everywhereSeconds, 0);
  const figures = {
    worst_vs_sqlite: highest((step) => step.seconds / step.sqliteSeconds),
    everywhere_vs_sqlite: highest((step) => step.everywhereSeconds / step.sqliteSeconds),
    peak_rss_mb: highest((step) => step.peakMb),
    ms_per_mb: (1_000 * totalSeconds) / megabytes,
  };
  for (const [name, value] of Object.entries(figures)) {
    report.figure(`large.${name}`, value);
  }
}

async function run(options: BenchmarkOptions): Promise<void> {
  const steps = await measureSqlite(options);
  await using closing = new AsyncDisposableStack();
  const scope = { after: (action: () => unknown) => closing.defer(async () => void (await action())) };
  const args = [`--backup-to=${pathToFileURL(path.join(options.directory, 'backups'))}`];
  // A lease of 0 is the default of the server, instead of the long one of tests.
  const servers = await new GroupFixture(scope, undefined, () => ({ args })).group(['one', 'two', 'three'], {
    leaseMs: 0,
  });
  const [primary] = servers;
  const { term } = await untilGroup(primary, () => true);
  using tail = await ChangeTail.open(`${primary.httpUrl}/v1/changes/${database}`, await loginToken(primary));
  const requireSameTerm = async (step: string) => {
    if ((await untilGroup(primary, () => true)).term !== term) {
      throw new Error(`there was an election during the step ${step}`);
    }
  };
  const measured: MeasuredStep[] = [];
  for (const step of steps) {
    try {
      if (step.name === 'drop_table') {
        await requireEqualDigests(servers);
      }
      measured.push(await measureStep(step, servers, tail, options));
      await requireSameTerm(step.name);
    } catch (error) {
      // The error of a client rarely names the cause, such as an election or a stalled writer.
      options.report.print(servers.map(({ log }) => log).join('\n'));
      throw error;
    }
  }
  reportFigures(measured, options);
  await requireEqualDigests(servers);
  options.report.print('there was no election, and the digests of all copies are equal');
}

export const benchmark: Benchmark = {
  question:
    'How long do migrations of a large table take on three nodes, beside SQLite, and how much memory do they need?',
  rounds: 1,
  seconds: 1,
  megabytes: 2_000,
  run,
};
