/** Runs a program on a path, compares each outcome with that of plain SQLite, and shrinks a program that differs. */
import { isDeepStrictEqual } from 'node:util';
import { patienceMs } from '../until.ts';
import { type AllowedDifference, allowedDifferences } from './allowed-differences.ts';
import { isAmong, isImpatient, type PathName, reportedFields, type Site } from './paths.ts';
import { type Expectation, OneOf, planProgram } from './plan.ts';
import { type Connection, type ConnectionStep, describeStep, type Outcome, type Step, show } from './program.ts';

/** How long shrinking may take for one failure, in milliseconds. */
const maxShrinkMs = 30_000;

export interface Mismatch {
  /** What has run on the path. The last step has the wrong outcome. */
  readonly steps: readonly Step[];
  readonly field: keyof Outcome;
  readonly expected: Outcome;
  readonly actual: Outcome;
}

export function planFor(program: readonly Step[], path: PathName, allowed = allowedDifferences): Expectation[] {
  const treatmentOf = ({ paths, treat }: AllowedDifference) => (treat && isAmong(path, paths) ? [treat] : []);
  return planProgram(program, path, allowed.flatMap(treatmentOf));
}

/** Returns the first step whose outcome on the site is not the expected one. */
export async function compare(
  site: Site,
  program: readonly Step[],
  allowed = allowedDifferences,
): Promise<Mismatch | undefined> {
  const plan = planFor(program, site.path, allowed);
  await site.clear();
  await using run = new Run(site, [await site.connect(0), await site.connect(1)]);
  const started: [Expectation, Promise<Outcome>][] = [];
  for (const [index, expectation] of plan.entries()) {
    started.unshift([expectation, run.take(expectation)]);
    for (const [{ step, outcome: expected }, result] of expectation.waits ? [] : started.splice(0)) {
      const actual = await result;
      const field = reportedFields(site.path, step).find((name) => !matches(name, expected[name], actual[name]));
      if (field !== undefined) {
        return { steps: plan.slice(0, index + 1).map(({ step }) => step), field, expected, actual };
      }
    }
  }
  return undefined;
}

/** A message may continue with a hint. */
function matches(field: keyof Outcome, expected: unknown, actual: unknown): boolean {
  if (expected instanceof OneOf) {
    return expected.values.some((value) => matches(field, value, actual));
  }
  if (typeof actual === 'string' && expected instanceof RegExp) {
    return expected.test(actual);
  }
  const isMessage = field === 'message' && typeof actual === 'string' && typeof expected === 'string';
  return isMessage ? actual.startsWith(expected) : isDeepStrictEqual(actual, expected);
}

const isLocked = ({ code }: Outcome) => code === 'SQLITE_BUSY' || code === 'DATABASE_LOCKED';

/** The connections of one program on a site. */
class Run implements AsyncDisposable {
  readonly #site: Site;
  readonly #connections: [Connection, Connection];
  /** Single statements continue during a switchover. A transaction would end with it, so it begins afterwards. */
  #switchover: Promise<void> | undefined;

  constructor(site: Site, connections: [Connection, Connection]) {
    this.#site = site;
    this.#connections = connections;
  }

  async take({ step, outcome }: Expectation): Promise<Outcome> {
    if (step.kind === 'switchover' || step.kind === 'begin' || ('sql' in step && step.sql.startsWith('SAVEPOINT'))) {
      await this.#switchover;
    }
    if (step.kind === 'switchover') {
      this.#switchover = this.#site.switchOver?.(step.to);
      this.#switchover?.catch(() => {});
      // A synchronous path would keep the request from being sent.
      await new Promise(setImmediate);
      return {};
    }
    if (step.kind === 'reopen') {
      await this.#connections[step.on].close();
      this.#connections[step.on] = await this.#site.connect(step.on);
      return {};
    }
    return await this.#insist(step, outcome);
  }

  /** On a busy machine, a short time limit can pass although nobody has the lock. Such a write is repeated, as applications do. */
  async #insist(step: Exclude<ConnectionStep, { kind: 'reopen' }>, expected: Outcome): Promise<Outcome> {
    const mayExpire = isImpatient(this.#site.path, step.on) && !isLocked(expected);
    for (const endMs = Date.now() + patienceMs / 10; ;) {
      const actual = await this.#connections[step.on].take(step);
      if (mayExpire && actual.code === 'COMMIT_IN_DOUBT') {
        throw new Error(`${this.#site.path}: ${describeStep(step)} ${actual.message}`);
      }
      if (!mayExpire || !isLocked(actual) || Date.now() > endMs) {
        return actual;
      }
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.#connections.map(async (connection) => await connection.close()));
    await this.#switchover;
  }
}

/** Leaves out ever smaller runs of steps while the same field differs (delta debugging, Zeller and Hildebrandt 2002). */
export async function shrink(
  site: Site,
  program: readonly Step[],
  mismatch: Mismatch,
  allowed = allowedDifferences,
): Promise<Mismatch> {
  const endMs = Date.now() + maxShrinkMs;
  let smallest = { program, mismatch };
  for (let size = program.length >> 1; size > 0;) {
    const { length } = smallest.program;
    for (let end = length; end > 0 && Date.now() < endMs; end = Math.min(end - size, smallest.program.length)) {
      const start = Math.max(0, end - size);
      const shorter = smallest.program.toSpliced(start, end - start);
      const found = await compare(site, shorter, allowed);
      if (found?.field === mismatch.field && found.actual.code === mismatch.actual.code) {
        smallest = { program: shorter, mismatch: found };
      }
    }
    size = size === 1 && smallest.program.length < length ? 1 : size >> 1;
  }
  return smallest.mismatch;
}

export function describeMismatch({ steps, field, expected, actual }: Mismatch): string {
  const relevant = (outcome: Outcome) =>
    show({ [field]: outcome[field], ...(outcome.code === undefined ? {} : outcome) });
  return [...steps.map(describeStep), `expected: ${relevant(expected)}`, `actual:   ${relevant(actual)}`].join('\n');
}
