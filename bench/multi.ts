import process from 'node:process';
import type { Benchmark, BenchmarkOptions } from './measuring/benchmark.ts';
import { closedLoop, closedLoopRate } from './measuring/closed-loop.ts';
import { median, medianRatio, percentile } from './measuring/median.ts';
import { formatNumber } from './measuring/rounds.ts';
import { insertedText, insertItem, itemTableStatements, textKeyTableStatements } from './nodes/item-table.ts';
import { MultiPair, shows } from './nodes/multi-pair.ts';
import { Primary } from './nodes/primary.ts';
import { microsecondsEach, processorSeconds } from './nodes/process-memory.ts';
import { GaleraPair } from './peers/galera-pair.ts';

const writers = 64;

/** Number of writers of each server, by the end of the name of the figure. */
const writersOfEach = { '': writers / 2, _1: 1 } as const;

/** Writes on each side while they are disconnected: 100,000 by default. */
const writesPerSecond = 25_000;

/** Each of so many writes changes a row that the other side changes, too. */
const conflictInterval = 100;

/** End of the names of what is measured in a table with a text key. */
const textKeySuffix = '_text_key';

/** Part of the maximum write rate at which the lag is measured. */
const load = 0.5;

/** Number of parts in which compared databases take turns. The speed of a machine changes from second to second. */
const turns = 20;

/** Consecutive operations: so many, after those that have run before. */
interface OperationRange {
  readonly before: number;
  readonly count: number;
}

/** What was measured, one value for each round. */
class Measurements {
  readonly #values = new Map<string, number[]>();
  readonly #processorTimes = new Map<string, number[]>();

  of(name: string): readonly number[] {
    return this.#values.get(name) ?? [];
  }

  get processorTimes(): ReadonlyMap<string, readonly number[]> {
    return this.#processorTimes;
  }

  note(name: string, value: number): void {
    this.#values.set(name, [...this.of(name), value]);
  }

  /** Notes the seconds that an action takes, and its processor time for each operation. */
  async time(name: string, operations: number, action: () => Promise<unknown>): Promise<void> {
    const before = processorSeconds(process.pid);
    const start = performance.now();
    await action();
    this.note(name, (performance.now() - start) / 1000);
    this.#noteProcessorTime(name, before, operations);
  }

  /** The same for several actions by name, which take turns at parts of their operations. */
  async timeInTurns(
    operations: number,
    actions: Record<string, (range: OperationRange) => Promise<unknown>>,
  ): Promise<void> {
    const parts = new Measurements();
    const count = Math.ceil(operations / turns);
    for (let before = 0; before < operations; before += count) {
      const range = { before, count: Math.min(count, operations - before) };
      for (const [name, action] of Object.entries(actions)) {
        await parts.time(name, operations, () => action(range));
      }
    }
    const sum = (values: readonly number[]) => values.reduce((total, value) => total + value, 0);
    for (const [name, times] of parts.processorTimes) {
      this.note(name, sum(parts.of(name)));
      this.#processorTimes.set(name, [...(this.#processorTimes.get(name) ?? []), sum(times)]);
    }
  }

  /** Notes the transactions per second that an action reaches, and its processor time for each. */
  async rate(name: string, seconds: number, action: () => Promise<number>): Promise<void> {
    const before = processorSeconds(process.pid);
    const rate = await action();
    this.note(name, rate);
    this.#noteProcessorTime(name, before, rate * seconds);
  }

  #noteProcessorTime(name: string, before: number, operations: number): void {
    const times = this.#processorTimes.get(name) ?? [];
    this.#processorTimes.set(name, [...times, microsecondsEach(before, operations)]);
  }

  toJSON(): unknown {
    return Object.fromEntries(this.#values);
  }
}

async function run({ rounds, seconds, directory, report }: BenchmarkOptions): Promise<void> {
  await using galera = await GaleraPair.start(`${directory}/galera`);
  const measured = new Measurements();
  const writes = Math.ceil(writesPerSecond * seconds);
  for (let round = 1; round <= rounds; round += 1) {
    // New databases, so that all rounds do the same work.
    await using plain = await Primary.start(`${directory}/plain-${round}`);
    await using pair = await MultiPair.start(`${directory}/multi-${round}`);
    await measureMerging(measured, { plain, pair, writes, table: itemTableStatements, suffix: '' });
    for (const [suffix, each] of Object.entries(writersOfEach)) {
      await measured.rate(`quorate${suffix}`, seconds, () => connectedRate(pair, each, seconds));
      if (galera !== undefined) {
        await measured.rate(`galera${suffix}`, seconds, () => galera.insertRate(each, seconds));
      }
    }
    const rate = ((measured.of('quorate').at(-1) ?? 0) * load) / 2;
    const lags = await Promise.all([
      measureLags({ from: pair.hub, to: pair.member, rate, seconds }),
      measureLags({ from: pair.member, to: pair.hub, rate, seconds }),
    ]);
    measured.note('lagMs', percentile(lags.flat(), 0.99));
    report.print(`round ${round}: ${describeRound(measured, writes)}`);
  }
  await measureTextKey(measured, { rounds, directory, report }, writes);
  report.detail('measured', measured);
  reportMerging(measured, report, '');
  reportMerging(measured, report, textKeySuffix);
  report.figure('multi.converge_s', median(measured.of('converge')));
  report.figure('multi.lag_p99_ms', median(measured.of('lagMs')));
  if (galera === undefined) {
    report.missing('MariaDB Galera and sysbench, so multi.vs_galera and multi.vs_galera_1 are not measured');
  } else {
    for (const suffix of Object.keys(writersOfEach)) {
      const ratio = medianRatio(measured.of(`quorate${suffix}`), measured.of(`galera${suffix}`));
      report.figure(`multi.vs_galera${suffix}`, ratio);
    }
  }
  for (const [name, times] of measured.processorTimes) {
    report.processorTime(name, times);
  }
}

/** Writes and merges in a table whose primary key is a text. */
async function measureTextKey(
  measured: Measurements,
  { rounds, directory, report }: Pick<BenchmarkOptions, 'rounds' | 'directory' | 'report'>,
  writes: number,
): Promise<void> {
  const table = textKeyTableStatements;
  for (let round = 1; round <= rounds; round += 1) {
    await using plain = await Primary.start(`${directory}/plain-text-${round}`);
    await using pair = await MultiPair.start(`${directory}/multi-text-${round}`, table);
    await measureMerging(measured, { plain, pair, writes, table, suffix: textKeySuffix });
    report.print(`round ${round} with a text key: ${describeMerging(measured, writes, textKeySuffix)}`);
  }
}

function reportMerging(measured: Measurements, report: BenchmarkOptions['report'], suffix: string): void {
  const seconds = (name: string) => measured.of(`${name}${suffix}`);
  report.figure(`multi.write_ratio${suffix}`, medianRatio(seconds('plain'), seconds('member')));
  const written = seconds('member').map((duration, i) => duration + (seconds('hub')[i] ?? 0));
  report.figure(`multi.apply_vs_write${suffix}`, medianRatio(written, seconds('converge')));
}

interface MergingLoad {
  readonly plain: Primary;
  readonly pair: MultiPair;
  readonly writes: number;
  /** The statements that have created the table of the pair. */
  readonly table: readonly string[];
  /** End of the names of the measurements. */
  readonly suffix: string;
}

/** The same writes to a plain database, a member and its hub, of which the last two are disconnected; then they converge. */
async function measureMerging(
  measured: Measurements,
  { plain, pair, writes, table, suffix }: MergingLoad,
): Promise<void> {
  await plain.recreateTable(table);
  const shared = Array.from({ length: writes / conflictInterval }, (_, i) => [`shared ${i + 1}`, insertedText, 0]);
  for (const { database } of [plain, pair.hub]) {
    await database.batch(shared.map((args) => ({ sql: insertItem, args })));
  }
  await pair.converge();
  await pair.disconnect();
  await measured.timeInTurns(writes, {
    [`plain${suffix}`]: (range) => write(plain, range, 1),
    [`member${suffix}`]: (range) => write(pair.member, range, 1),
    [`hub${suffix}`]: (range) => write(pair.hub, range, -1),
  });
  await pair.connect();
  await measured.time(`converge${suffix}`, 2 * writes, () => pair.converge());
  pair.checkEqual();
}

/** @param sign of the numbers, so that both sides change a row differently */
async function write(primary: Primary, { before, count }: OperationRange, sign: 1 | -1): Promise<void> {
  let started = 0;
  await closedLoop(
    writers,
    () => started >= count,
    (number) => {
      started = number;
      const index = before + number;
      const row = `shared ${index / conflictInterval}`;
      return index % conflictInterval === 0
        ? primary.database.run('UPDATE item SET n = ? WHERE k = ?', [sign * index, row])
        : primary.insert(sign * index);
    },
  );
}

/** Inserts on both sides until both show all of them. Returns transactions per second. */
async function connectedRate(pair: MultiPair, each: number, seconds: number): Promise<number> {
  const start = performance.now();
  const rates = await Promise.all(
    [pair.hub, pair.member].map((primary) => closedLoopRate(each, seconds, (index) => primary.insert(index))),
  );
  const written = performance.now();
  await pair.converge();
  return ((rates[0] ?? 0) + (rates[1] ?? 0)) * ((written - start) / (performance.now() - start));
}

interface LagLoad {
  readonly from: Primary;
  readonly to: Primary;
  readonly rate: number;
  readonly seconds: number;
}

/** Milliseconds from the answer to a writer until the other server shows the row, at an even write rate. */
async function measureLags({ from, to, rate, seconds }: LagLoad): Promise<number[]> {
  const answeredMs: number[] = [];
  const lags: number[] = [];
  const key = (index: number) => `lag of ${from.port} ${index}`;
  const start = performance.now();
  const total = Math.ceil(rate * seconds);
  for (let sent = 0; lags.length < total;) {
    for (; sent < Math.min(total, ((performance.now() - start) / 1000) * rate); sent += 1) {
      const index = sent;
      void from.database.run(insertItem, [key(index), insertedText, index]).then(() => {
        answeredMs[index] = performance.now();
      });
    }
    for (let next = answeredMs[lags.length]; next !== undefined && shows(to, key(lags.length));) {
      lags.push(performance.now() - next);
      next = answeredMs[lags.length];
    }
    await new Promise((resolve) => setTimeout(resolve, 1));
  }
  return lags;
}

function describeMerging(measured: Measurements, writes: number, suffix: string): string {
  const last = (name: string) => formatNumber(measured.of(`${name}${suffix}`).at(-1) ?? Number.NaN);
  return (
    `${formatNumber(writes)} writes took ${last('plain')} s (plain), ${last('member')} s (member), ${last('hub')} s (hub), ` +
    `merged in ${last('converge')} s`
  );
}

function describeRound(measured: Measurements, writes: number): string {
  const last = (name: string) => formatNumber(measured.of(name).at(-1) ?? Number.NaN);
  return (
    `${describeMerging(measured, writes, '')}; ` +
    `connected ${last('quorate')} tx/s, Galera ${last('galera')} tx/s; lag p99 ${last('lagMs')} ms`
  );
}

export const benchmark: Benchmark = {
  question: 'How fast are two servers that both accept writes, and how fast do they merge them?',
  rounds: 3,
  seconds: 4,
  run,
};
