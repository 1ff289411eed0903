import { setTimeout as sleep } from 'node:timers/promises';
import { inspect } from 'node:util';

/** How long a condition may take to come true on a machine that is ten times slower than usual, in milliseconds. */
export const patienceMs = 120_000;

type Condition = () => boolean | Promise<boolean>;

/** What is waited for, or a function that describes it when the wait was in vain. */
type Description = string | (() => string);

/** How often a condition is checked, in milliseconds. */
const pollMs = 10;

/** `eventually` waits up to so much longer between two looks: each is a request that costs the test and a server processor time. */
const maxBackoffMs = 40;

/** Begins the message of a wait that has timed out. */
export const timeoutPrefix = 'this did not come true in time: ';

/** Waits until a condition holds, and fails after `limitMs` milliseconds. */
export async function until(what: Description, condition: Condition, limitMs = patienceMs): Promise<void> {
  for (const end = Date.now() + limitMs; !(await condition()); await sleep(pollMs)) {
    if (Date.now() > end) {
      throw new Error(`${timeoutPrefix}${typeof what === 'string' ? what : what()}`);
    }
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
    throw new Error(`it took longer than ${limitMs} ms`);
  };
  try {
    return await Promise.race([work, late()]);
  } finally {
    ended.abort();
  }
}

/** Looks until what is found is enough, and returns it. */
export async function eventually<T>(look: () => Promise<T>, isEnough: (found: T) => boolean): Promise<T> {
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
  await until(() => `what was looked for; found was ${inspect(found, { depth: 6, breakLength: Infinity })}`, isFound);
  return found as T;
}
