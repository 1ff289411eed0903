/** Lets commands outlast a short outage of the coordinator, such as an election in etcd after a restart, which would stop a script. */
import { isQuorateError, type QuorateError } from '../errors/interface.ts';
import { createBackoff } from '../runtime/interface.ts';
import type { CommandContext } from './command-context.ts';
import { writeProblems } from './terminal/output.ts';

/** A failure this long after the first attempt began is final. */
const waitLimitMs = 30_000;
const firstDelayMs = 100;
const maxDelayMs = 2_000;

/**
 * Repeats a call while it fails with COORDINATOR_UNAVAILABLE. A failed attempt may have taken effect, so the call must be idempotent.
 * With `json` it prints no warning, so that standard error has only the JSON of an error.
 * @throws the last error, or an earlier one whose change may have been stored
 */
export async function awaitCoordinator<Result>(
  { runtime, streams }: Pick<CommandContext, 'runtime' | 'streams'>,
  { json }: { readonly json: boolean },
  call: () => Promise<Result>,
): Promise<Result> {
  const deadlineMs = runtime.clock.monotonicMs() + waitLimitMs;
  const backoff = createBackoff(runtime.random, firstDelayMs, maxDelayMs);
  let errorInDoubt: Error | undefined;
  for (let attempt = 1; ; attempt += 1) {
    let failure: QuorateError;
    try {
      return await call();
    } catch (error) {
      if (!isQuorateError(error) || error.code !== 'COORDINATOR_UNAVAILABLE') {
        throw error;
      }
      failure = error;
    }
    if (failure.details?.['inDoubt']) {
      errorInDoubt = failure;
    }
    if (runtime.clock.monotonicMs() >= deadlineMs) {
      throw errorInDoubt ?? failure;
    }
    if (attempt === 1 && !json) {
      writeProblems(streams, [`${failure.message}; trying again for up to ${waitLimitMs / 1_000} s`]);
    }
    await runtime.timers.sleep(backoff.nextDelayMs());
  }
}
