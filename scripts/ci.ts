/** Runs all checks and tests for CI. Ends with `N passed, N failed`, the sum of both. */
import { checks, runCheck } from './checks.ts';
import { fillCompileCache, useProgram } from './program.ts';
import { runTests } from './test.ts';
import { findTestFiles } from './testing/selection.ts';

function runChecks(): string[] {
  return Object.keys(checks).filter((name) => {
    const startMs = performance.now();
    console.log(`--- ${name}`);
    const passed = runCheck(name);
    console.log(`--- ${name}: ${passed ? 'ok' : 'FAILED'} (${((performance.now() - startMs) / 1000).toFixed(1)} s)`);
    return !passed;
  });
}

const failedChecks = runChecks();
await useProgram();
await fillCompileCache();
const tests = await runTests(findTestFiles(), {
  repeat: true,
  profile: true,
  recordDurations: process.argv.includes('--record-durations'),
});
const noTests = tests.passed + tests.failed === 0 ? ['tests: none found'] : [];
const failures = [...failedChecks, ...noTests];
if (failures.length > 0) {
  console.log(`failed: ${failures.join(', ')}`);
}
const passed = Object.keys(checks).length - failedChecks.length + tests.passed;
const failed = failures.length + tests.failed;
console.log(`${passed} passed, ${failed} failed`);
// Exits explicitly, because processes left by an aborted test may still hold a pipe to this one.
process.exit(failed === 0 ? 0 : 1);
