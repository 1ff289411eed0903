/**
 * Retries work that has failed on a full or read-only disk, so that a node recovers without a restart once the disk accepts writes again.
 */
import { type Runtime, refusesWrites, type Timer } from '../../../runtime/interface.ts';

/** Interval of retries after a full or read-only disk, in milliseconds. */
const retryMs = 2_000;

/** Retries an action later if this error means that the disk is full or read-only; otherwise returns undefined. */
export function retryIfDiskRefusesWrites(
  error: unknown,
  { timers, logger }: Runtime,
  action: () => Promise<unknown>,
): Timer | undefined {
  const run = () => {
    action().catch((reason: unknown) => {
      logger.error({ err: reason }, 'a retry after a full or read-only disk failed');
    });
  };
  return refusesWrites(error) ? timers.after(retryMs, run) : undefined;
}
