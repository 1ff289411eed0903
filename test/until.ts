import { setTimeout as sleep } from 'node:timers/promises';
import { inspect } from 'node:util';
import { TransientError } from './failures.ts';

/** How long a condition may take to come true on a machine that is ten times slower than usual, in milliseconds. */
export const patienceMs = 120_000;

type Condition = () => boolean | Promise<boolean>;

/** What is waited for, or a function that describes it when the wait was in vain. */
type Description = string | (() => string);

/** How often a condition is checked, in milliseconds. */
const pollMs = 10;

/** `eventually` waits up to so much longer between two looks: each is a request that costs the test and a server processor time. */
const maxBackoffMs = 40;

async function comesTrue(condition: Condition, limitMs: number): Promise<boolean> {
  for (const end = Date.now() + limitMs; !(await condition()); await sleep(pollMs)) {
    if (Date.now() > end) {
      return false;
    }
  }
  return true;
}

/** Begins the message of a wait that was in vain. */
export const timeoutPrefix = 'this did not come true in time: ';

function inVain(what: Description): string {
  return `${timeoutPrefix}${typeof what === 'string' ? what : what()}`;
}

/** Waits until a condition holds. If it never does, data may be lost or different, so CI does not repeat the test. */
export async function until(what: Description, condition: Condition, limitMs = patienceMs): Promise<void> {
  if (!(await comesTrue(condition, limitMs))) {
    throw new Error(inVain(what));
  }
}

/**
 * Waits for a state of processes or connections, such as a server that answers or a leader that is known. CI repeats the test after a
 * time-out, so the condition must not look at rows, positions or digests.
 */
export async function untilState(what: Description, condition: Condition, limitMs = patienceMs): Promise<void> {
  if (!(await comesTrue(condition, limitMs))) {
    throw new TransientError(inVain(what));
  }
}

/** How often `within` looks at the time, in milliseconds. */
const tickMs = 20;

/**
 * Fails when something takes longer than so many ticks of this process. When the machine or this process is suspended, no tick
 * passes: this bounds what a program waits for, not how fast the machine is.
 */
export async function within<Result>(limitMs: number, work: Promise<Result>): Promise<Result> {
  const ended = new AbortController();
  const late = async () => {
    for (let passedMs = 0; passedMs < limitMs; passedMs += tickMs) {
      await sleep(tickMs, undefined, { signal: ended.signal });
    }
    throw new TransientError(`it took longer than ${limitMs} ms`);
  };
  try {
    return await Promise.race([work, late()]);
  } finally {
    ended.abort();
  }
}

/** Looks until what is found is enough, and returns it. @param wait `untilState` if what is looked at is no data */
export async function eventually<T>(look: () => Promise<T>, isEnough: (found: T) => boolean, wait = until): Promise<T> {
  let found: T | undefined;
  const startMs = Date.now();
  const isFound = async () => {
    const backoffMs = Math.min(maxBackoffMs, Math.floor((Date.now() - startMs) / 25));
    if (backoffMs > 0) {
      await sleep(backoffMs);
    }
    found = await look();
    return isEnough(found);
  };
  await wait(() => `what was looked for; found was ${inspect(found, { depth: 6, breakLength: Infinity })}`, isFound);
  return found as T;
}
