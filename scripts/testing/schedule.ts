/** Decides when each test file starts. */
import { longestFirst } from './durations.ts';

/** Number of test files that run at the same time. Tests with servers often wait, so two cores have time for a third file. */
const concurrency = 3;

/** Tests that never wait. One lane only takes others when none of these is left, so that the cores are always busy. */
const busyTests = /^(src|test\/simulation)\//;

/** Starts last: `.ci/run` builds its server while other tests run. */
const lastTest = /^test\/backup\/s3-store/;

/** Runs each file once, several at a time. */
export async function runSideBySide<Outcome>(
  names: readonly string[],
  run: (name: string) => Promise<Outcome>,
): Promise<Outcome[]> {
  const waiting = longestFirst(names).sort((a, b) => Number(lastTest.test(a)) - Number(lastTest.test(b)));
  const next = (isBusy: boolean) => {
    const index = waiting.findIndex((name) => busyTests.test(name) === isBusy);
    return waiting.splice(Math.max(index, 0), 1)[0];
  };
  const outcomes: Outcome[] = [];
  const runLane = async (isBusy: boolean): Promise<void> => {
    for (let name = next(isBusy); name !== undefined; name = next(isBusy)) {
      outcomes.push(await run(name));
    }
  };
  await Promise.all(Array.from({ length: concurrency }, (_, index) => runLane(index === 0)));
  return outcomes;
}
