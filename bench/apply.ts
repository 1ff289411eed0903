import process from 'node:process';
import type { Benchmark, BenchmarkOptions } from './measuring/benchmark.ts';
import { median, medianRatio } from './measuring/median.ts';
import { formatNumber } from './measuring/rounds.ts';
import { Primary } from './nodes/primary.ts';
import { microsecondsEach, processorSeconds } from './nodes/process-memory.ts';
import { Replica } from './nodes/replica.ts';

/** Transactions that the replica finds when it connects, for each second of `--seconds`. */
const backlogPerSecond = 200_000;
const writers = 64;

/** Each round has a new primary, whose backlog a new replica replays, so that all rounds do the same work. */
async function run({ rounds, seconds, directory, report }: BenchmarkOptions): Promise<void> {
  const backlog = Math.ceil(backlogPerSecond * seconds);
  const writeRates: number[] = [];
  const applyRates: number[] = [];
  const processorTimes = { write: [] as number[], replay: [] as number[] };
  for (let round = 1; round <= rounds; round += 1) {
    await using primary = await Primary.start(`${directory}/primary-${round}`);
    const beforeWrites = processorSeconds(process.pid);
    const writeRate = await backlogRate(primary, backlog);
    processorTimes.write.push(microsecondsEach(beforeWrites, backlog));
    const beforeReplay = processorSeconds(process.pid);
    const applyRate = await replayRate(primary, `${directory}/replica-${round}`, backlog);
    processorTimes.replay.push(microsecondsEach(beforeReplay, backlog));
    writeRates.push(writeRate);
    applyRates.push(applyRate);
    report.print(
      `round ${round}: written at ${formatNumber(writeRate)} tx/s, replayed at ${formatNumber(applyRate)} tx/s`,
    );
  }
  report.detail('transactionsPerSecond', { write: writeRates, apply: applyRates });
  report.print(
    `medians: written ${formatNumber(median(writeRates))} tx/s, replayed ${formatNumber(median(applyRates))} tx/s`,
  );
  report.figure('apply.vs_write', medianRatio(applyRates, writeRates));
  report.processorTime('write', processorTimes.write);
  report.processorTime('replay', processorTimes.replay);
}

async function backlogRate(primary: Primary, backlog: number): Promise<number> {
  await primary.recreateTable();
  const start = performance.now();
  let next = 0;
  const write = async () => {
    while (next < backlog) {
      next += 1;
      await primary.insert(next);
    }
  };
  await Promise.all(Array.from({ length: writers }, write));
  return backlog / ((performance.now() - start) / 1000);
}

/** From the moment the replica begins to connect until it shows all transactions. */
async function replayRate(primary: Primary, directory: string, backlog: number): Promise<number> {
  await using replica = await Replica.start(directory, primary.port);
  return backlog / (await replica.waitFor(primary.database.position()));
}

export const benchmark: Benchmark = {
  question: 'How fast does a new replica replay a backlog of transactions, against the rate they were written at?',
  rounds: 5,
  seconds: 1,
  run,
};
