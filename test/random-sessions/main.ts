/**
 * `npm run random-sql`: random SQL on SQLite alone, a primary, its replica and a restored backup; README.md beside this file tells how.
 *
 * `--statements N` runs sessions until so many statements have run, with the seeds from `--from` on; `--seed N` runs one session.
 * Ctrl-C ends it early, with the figures so far. Ends with exit code 1 when a session finds a difference.
 */
import { parseArgs } from 'node:util';
import { useProgram } from '../../scripts/program.ts';

// The build has the progress handler of SQLite, as in the tests. Modules read its path when they are loaded.
await useProgram();
const { describeFailure, runSeed, shrink } = await import('./run-seeds.ts');

/** The number of differences after which the run ends. More of them probably have the same cause. */
const maxDifferences = 10;
const statementsPerReport = 100_000;

const { values } = parseArgs({
  options: {
    statements: { type: 'string', default: '100000' },
    from: { type: 'string', default: '1' },
    seed: { type: 'string' },
  },
});

function numberOf(name: keyof typeof values): number {
  const number = Number(values[name]);
  if (!Number.isSafeInteger(number) || number < 1) {
    throw new Error(`--${name} takes an integer of at least 1, not ${values[name]}`);
  }
  return number;
}

const first = numberOf(values.seed === undefined ? 'from' : 'seed');
const wanted = values.seed === undefined ? numberOf('statements') : 1;
const total = { sessions: 0, statements: 0, failed: 0, compared: 0, damaged: 0, differences: 0 };

function report(): void {
  const { user, system } = process.cpuUsage();
  const parts = [
    `${total.statements} statements in ${total.sessions} sessions`,
    `${total.failed} failed as expected`,
    `${total.compared} also compared with SQLite alone`,
    `${total.damaged} sessions ended by a defect of SQLite`,
    `${total.differences} differences`,
    `${process.uptime().toFixed(0)} s (${((user + system) / 1e6).toFixed(0)} s of processor time)`,
  ];
  console.log(parts.join(', '));
}

let isInterrupted = false;
for (const signal of ['SIGINT', 'SIGTERM']) {
  process.once(signal, () => {
    isInterrupted = true;
  });
}

let nextReport = statementsPerReport;
while (total.statements < wanted && total.differences < maxDifferences && !isInterrupted) {
  if (total.statements >= nextReport) {
    nextReport += statementsPerReport;
    report();
  }
  const seed = first + total.sessions;
  const result = await runSeed(seed);
  total.sessions += 1;
  total.statements += result.statements;
  total.failed += result.failedStatements;
  total.compared += result.comparedStatements;
  total.damaged += Number(result.isDamaged);
  if (result.failure !== undefined) {
    total.differences += 1;
    console.log(`${describeFailure(seed, await shrink(result.failure))}\n`);
  }
}
report();
process.exitCode = total.differences === 0 ? 0 : 1;
