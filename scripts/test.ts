/** Runs the tests; CONTRIBUTING.md describes the flags. Ends with `N passed, N failed`. */
import { parseArgs } from 'node:util';
import { useProgram } from './program.ts';
import { findAffected, findChangedFiles } from './testing/changed.ts';
import { recordDurations } from './testing/durations.ts';
import { repeatTransientFailures } from './testing/repeats.ts';
import { runSideBySide } from './testing/schedule.ts';
import { findQuickTestFiles, findTestFiles, root } from './testing/selection.ts';
import { type FileOutcome, runFile, type TestCounts } from './testing/test-file.ts';
import { describeTimeProfile } from './testing/time-profile.ts';

/** The heading under which the reporter lists the failures of a file. */
const failureHeading = '✖ failing tests:';

export interface RunOptions {
  /** Whether tests that have failed by a time-out or by unavailability run once more, and count as failed only if they fail again. */
  readonly repeat: boolean;
  /** Whether the durations of the files that pass are recorded. */
  readonly recordDurations: boolean;
  /** Whether the run prints where its time went. */
  readonly profile: boolean;
}

/** Runs each test file in its own process. Prints the results of each file when it ends, and all failures at the end. */
export async function runTests(names: readonly string[], options: RunOptions): Promise<TestCounts> {
  await useProgram();
  const startMs = performance.now();
  const first = await runSideBySide(names, async (name) => {
    const outcome = await runFile(name);
    process.stdout.write(outcome.text);
    return outcome;
  });
  if (options.profile) {
    console.log(describeTimeProfile(first, performance.now() - startMs).join('\n'));
  }
  if (options.recordDurations) {
    recordDurations(first.filter(({ failed }) => failed === 0));
  }
  const { outcomes, unstable } = options.repeat
    ? await repeatTransientFailures(first)
    : { outcomes: first, unstable: [] };
  printFailures(outcomes, unstable);
  const sum = (key: keyof TestCounts) => outcomes.reduce((total, outcome) => total + outcome[key], 0);
  return { passed: sum('passed'), failed: sum('failed') };
}

function printFailures(outcomes: readonly FileOutcome[], unstable: readonly FileOutcome[]): void {
  for (const { text } of [...unstable, ...outcomes.filter(({ failed }) => failed > 0)]) {
    process.stdout.write(text.slice(Math.max(0, text.indexOf(failureHeading))));
  }
  for (const { name, tests } of unstable) {
    const failedTests = tests.filter(({ hasPassed }) => !hasPassed).map((test) => test.name);
    console.log(`unstable, passed only when run again alone: ${[name, ...failedTests].join(' › ')}`);
  }
}

function selectFiles(paths: readonly string[], flags: { all: boolean; changed: boolean; since?: string }): string[] {
  const isForChanges = flags.changed || flags.since !== undefined;
  if (paths.length === 0 && !flags.all && !isForChanges) {
    return findQuickTestFiles();
  }
  const names = paths.length > 0 ? findTestFiles(paths) : findTestFiles();
  if (!isForChanges) {
    return names;
  }
  const changed = findChangedFiles(root, flags.since);
  const affected = findAffected(root, names, changed);
  console.log(`${changed.length} changed files can affect ${affected.length} of ${names.length} test files`);
  if (affected.length === 0) {
    process.exit(0);
  }
  return affected;
}

if (import.meta.main) {
  const flag = { type: 'boolean', default: false } as const;
  const { values, positionals } = parseArgs({
    options: { all: flag, changed: flag, since: { type: 'string' }, 'record-durations': flag, profile: flag },
    allowPositionals: true,
  });
  const names = selectFiles(positionals, values);
  const counts = await runTests(names, {
    repeat: values.all,
    recordDurations: values['record-durations'],
    profile: values.profile,
  });
  if (counts.passed + counts.failed === 0) {
    console.error('No tests found.');
  }
  console.log(`${counts.passed} passed, ${counts.failed} failed`);
  // Exits explicitly, because processes left by an aborted test may still hold a pipe to this one.
  process.exit(counts.failed === 0 && counts.passed > 0 ? 0 : 1);
}
