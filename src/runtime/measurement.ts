import { asQuorateError } from '../errors/interface.ts';
import type { Logger } from './types.ts';

/**
 * Takes a measurement for a timer, in which an error would end the process. A failure is logged, and gives undefined.
 * @param subject what is measured, for the log
 */
export function tryMeasuring<Value>(logger: Logger, subject: string, measure: () => Value): Value | undefined {
  try {
    return measure();
  } catch (error) {
    logger.warn({ error: asQuorateError(error).message }, `cannot measure ${subject}`);
    return undefined;
  }
}
