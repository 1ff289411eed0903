/** Runs tests once more that have failed only by a time-out or by unavailability. */
import { type FileOutcome, runFile } from './test-file.ts';

/** If more files fail, they have a common cause. Running their tests again, one file after the other, would only take hours. */
const maximumRepeatedFiles = 10;

export interface RepeatedOutcomes {
  /** One for each file, with the result of its repeat if there was one. */
  readonly outcomes: readonly FileOutcome[];
  /** The first outcomes of files whose failed tests have passed the second time. */
  readonly unstable: readonly FileOutcome[];
}

/** Repeats failed tests while nothing else runs. Nothing is repeated in a file in which any failure is final. */
export async function repeatTransientFailures(firstOutcomes: readonly FileOutcome[]): Promise<RepeatedOutcomes> {
  const outcomes = [...firstOutcomes];
  const unstable: FileOutcome[] = [];
  const failed = outcomes.filter((outcome) => outcome.failed > 0);
  for (const first of failed.length <= maximumRepeatedFiles ? failed : []) {
    if (first.finalReasons.length > 0) {
      console.log(`--- not repeated: ${first.name}: ${first.finalReasons.join('; ')}`);
      continue;
    }
    const second = await repeat(first);
    outcomes[outcomes.indexOf(first)] = second;
    if (second.failed === 0) {
      unstable.push(first);
    }
  }
  return { outcomes, unstable };
}

async function repeat(first: FileOutcome): Promise<FileOutcome> {
  const names = testsToRepeat(first);
  const second = await runAgain(first.name, names);
  if (names === undefined) {
    return second;
  }
  // A name with a port or a seed in it selects nothing the second time.
  const hasRunAll = names.every((name) => second.tests.some((test) => test.name === name));
  const hasRunNothing = second.tests.length === 0 && !second.hasFailedOutsideTests;
  if (!hasRunAll && (second.failed === 0 || hasRunNothing)) {
    return await runAgain(first.name, undefined);
  }
  return { ...second, passed: Math.max(first.passed, first.passed + first.failed - second.failed) };
}

/** The names of the failed tests and of those that they may depend on, or undefined for the whole file. */
function testsToRepeat({ tests, hasFailedOutsideTests, hasSharedState }: FileOutcome): string[] | undefined {
  const last = tests.findLastIndex((test) => !test.hasPassed);
  if (hasFailedOutsideTests || last < 0) {
    return undefined;
  }
  return tests.filter((test, index) => !test.hasPassed || (hasSharedState && index < last)).map(({ name }) => name);
}

async function runAgain(name: string, only: readonly string[] | undefined): Promise<FileOutcome> {
  console.log('--- again, alone:');
  const outcome = await runFile(name, only);
  process.stdout.write(outcome.text);
  return outcome;
}
