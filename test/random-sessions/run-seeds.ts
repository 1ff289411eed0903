import assert from 'node:assert/strict';
import { inspect } from 'node:util';
import type { PrimaryOptions } from '../../src/sqlite/files/primary-options.ts';
import { Difference } from '../../src/sqlite/testing/sqlite-comparison.ts';
import { RandomApplication, randomLimits } from './random-application.ts';
import { Session, type Step } from './session.ts';

/** The number of sessions that shrinking may run for one failure. */
const maxShrinkRuns = 1500;

export interface SessionResult {
  readonly statements: number;
  readonly failedStatements: number;
  readonly comparedStatements: number;
  /** Whether it ended early because SQLite has damaged its own file. */
  readonly isDamaged: boolean;
  readonly failure: Failure | undefined;
}

export interface Failure {
  readonly limits: PrimaryOptions;
  readonly steps: readonly Step[];
  readonly difference: Difference;
}

export function runSeed(seed: number): Promise<SessionResult> {
  return runSession(randomLimits(seed), async (session) => {
    new RandomApplication(seed, session).run();
    session.take({ kind: 'compare' });
    await session.restore();
    await session.exportAndImport();
  });
}

/** Fails with the shrunk steps of the first seed that finds a difference. */
export async function assertSeeds(first: number, count: number): Promise<void> {
  const results: SessionResult[] = [];
  for (let seed = first; seed < first + count; seed++) {
    const result = await runSeed(seed);
    if (result.failure !== undefined) {
      throw new Error(describeFailure(seed, await shrink(result.failure)), { cause: result.failure.difference });
    }
    results.push(result);
  }
  const share = (part: 'failedStatements' | 'comparedStatements') =>
    results.reduce((sum, result) => sum + result[part] / result.statements, 0) / count;
  assert.ok(share('failedStatements') < 0.5, 'most statements succeed');
  assert.ok(share('comparedStatements') > 0.5, 'most statements are compared with SQLite alone');
}

async function runSession(limits: PrimaryOptions, drive: (session: Session) => Promise<void>): Promise<SessionResult> {
  using session = new Session(limits);
  let failure: Failure | undefined;
  let isDamaged = false;
  try {
    await drive(session);
  } catch (error) {
    if (!(error instanceof Difference)) {
      throw error;
    }
    isDamaged = session.comparison.isDamaged;
    failure = isDamaged ? undefined : { limits, steps: session.steps, difference: error };
  }
  const { statements, failedStatements, comparedStatements } = session;
  return { statements, failedStatements, comparedStatements, isDamaged, failure };
}

/** Leaves out ever smaller runs of steps, and then limits, while the same check fails (delta debugging, Zeller and Hildebrandt 2002). */
export async function shrink(failure: Failure): Promise<Failure> {
  let smallest = failure;
  let runs = 0;
  const stillFails = async (limits: PrimaryOptions, steps: readonly Step[]) => {
    if (++runs > maxShrinkRuns) {
      return false;
    }
    const result = await runSession(limits, async (session) => {
      for (const step of [...steps, { kind: 'compare' } as const]) {
        session.take(step);
      }
      if (failure.difference.check === 'restore') {
        await session.restore();
      } else if (failure.difference.check === 'export') {
        await session.exportAndImport();
      }
    });
    if (result.failure?.difference.check !== failure.difference.check) {
      return false;
    }
    // The comparison with which every session ends is not one of the steps.
    smallest = { ...result.failure, steps: result.failure.steps.slice(0, steps.length) };
    return true;
  };
  for (let size = failure.steps.length >> 1; size > 0;) {
    const { length } = smallest.steps;
    for (let end = length; end > 0; end = Math.min(end - size, smallest.steps.length)) {
      const start = Math.max(0, end - size);
      await stillFails(smallest.limits, smallest.steps.toSpliced(start, end - start));
    }
    size = size === 1 && smallest.steps.length < length ? 1 : size >> 1;
  }
  for (const limit of Object.keys(failure.limits)) {
    const others = Object.entries(smallest.limits).filter(([name]) => name !== limit);
    await stillFails(Object.fromEntries(others), smallest.steps);
  }
  return smallest;
}

export function describeFailure(seed: number, { limits, steps, difference }: Failure): string {
  return [
    `Seed ${seed} has found a difference. To repeat it: npm run random-sql -- --seed ${seed}`,
    difference.message,
    `-- limits: ${show(limits)}`,
    ...steps.map(describeStep),
  ].join('\n');
}

function describeStep(step: Step): string {
  if (step.kind !== 'run') {
    const { kind, ...details } = step;
    return Object.keys(details).length === 0 ? `-- ${kind}` : `-- ${kind} ${show(details)}`;
  }
  const values = step.parameters === undefined ? '' : ` -- ${show(step.parameters)}`;
  return `${step.sql};${values}${step.exactNumbers ? ', numbers as REAL' : ''}`;
}

function show(value: unknown): string {
  return inspect(value, { breakLength: Number.POSITIVE_INFINITY, compact: true, maxArrayLength: 30 });
}
