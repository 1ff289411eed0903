/**
 * Decides when each test file starts. Tests with servers often wait, for a lease or a timer. They run first, and tests that only compute
 * fill the processor time that they leave.
 */
import os from 'node:os';
import { longestFirst } from './durations.ts';

/** So many files always run. */
const minimumFiles = 3;

/** More would slow each other too much when all of them stop waiting at once. */
const maximumFiles = 6;

/** Another file starts when at least so many cores were idle during the last interval. */
const minimumIdleCores = 0.4;

const intervalMs = 500;

/** Tests that never wait. */
const busyTests = /^(src|test\/simulation)\//;

/** These start last: `.ci/run` builds their S3 server while other tests run. */
const lastTests = /^test\/(backup\/s3-store|bucket\/)/;

/** Returns a function that tells how many cores were idle on average since its last call. */
function measureIdleCores(): () => number {
  const read = () => ({ atMs: performance.now(), idleMs: os.cpus().reduce((sum, { times }) => sum + times.idle, 0) });
  let last = read();
  return () => {
    const before = last;
    last = read();
    return (last.idleMs - before.idleMs) / (last.atMs - before.atMs);
  };
}

/** Runs each file once, several at a time. */
export async function runSideBySide<Outcome>(
  names: readonly string[],
  run: (name: string) => Promise<Outcome>,
  idleCores = measureIdleCores(),
): Promise<Outcome[]> {
  const waiting = longestFirst(names);
  const outcomes: Outcome[] = [];
  const runNext = async (preference: { isBusy: boolean }): Promise<void> => {
    const rank = (name: string) => (lastTests.test(name) ? 2 : busyTests.test(name) === preference.isBusy ? 0 : 1);
    const best = waiting.reduce((chosen, name) => (rank(name) < rank(chosen) ? name : chosen));
    waiting.splice(waiting.indexOf(best), 1);
    outcomes.push(await run(best));
  };
  const runLane = async (): Promise<void> => {
    while (waiting.length > 0) {
      await runNext({ isBusy: false });
    }
  };
  const fillers = new Set<Promise<void>>();
  const timer = setInterval(() => {
    if (idleCores() >= minimumIdleCores && waiting.length > 0 && minimumFiles + fillers.size < maximumFiles) {
      const filler: Promise<void> = runNext({ isBusy: true }).finally(() => fillers.delete(filler));
      fillers.add(filler);
    }
  }, intervalMs);
  await Promise.all(Array.from({ length: minimumFiles }, runLane)).finally(() => clearInterval(timer));
  await Promise.all(fillers);
  return outcomes;
}
