import { setTimeout as sleep } from 'node:timers/promises';
import { type ErrorCode, isQuorateError } from '../../src/errors/interface.ts';
import { patienceMs } from '../../test/until.ts';

const pauseMs = 500;

/** Repeats a step that a fault can interrupt, for at most `patienceMs`. */
export async function retry<Result>(step: string, action: () => Promise<Result>): Promise<Result> {
  const endMs = performance.now() + patienceMs;
  for (;;) {
    try {
      return await action();
    } catch (cause) {
      if (performance.now() > endMs) {
        throw new Error(`could not ${step}: ${cause}`, { cause });
      }
      await sleep(pauseMs);
    }
  }
}

/** Accepts the error which says that an earlier attempt has taken effect. */
export async function ignoring(code: ErrorCode, attempt: Promise<unknown>): Promise<void> {
  try {
    await attempt;
  } catch (error) {
    if (!isQuorateError(error) || error.code !== code) {
      throw error;
    }
  }
}
