/** The option `signal` of a write. */
import { QuorateError } from '../errors/interface.ts';
import { Schedule, type Timers } from '../runtime/interface.ts';

const defaultRepeatMs = 100;

interface StopOptions {
  readonly signal: AbortSignal;
  readonly timers: Timers;
  readonly stop: () => void;
  /** Milliseconds after which the request to stop is repeated, because the write may not have reached the writer the first time. */
  readonly repeatMs?: number;
}

/** @throws QuorateError QUERY_STOPPED if the signal has aborted */
export function requireNotStopped(signal: AbortSignal | undefined): void {
  if (signal?.aborted === true) {
    throw new QuorateError('QUERY_STOPPED', 'the write was stopped by its signal before it began', {
      cause: signal.reason,
    });
  }
}

/** Waits for the answer to a write, and asks to stop it once the signal has aborted. Only the answer tells whether it has committed. */
export async function stoppedBySignal<Answer>(
  answer: Promise<Answer>,
  { signal, timers, stop, repeatMs = defaultRepeatMs }: StopOptions,
): Promise<Answer> {
  using schedule = new Schedule(timers);
  const onAbort = () => {
    stop();
    schedule.every(repeatMs, () => void stop());
  };
  if (signal.aborted) {
    onAbort();
  } else {
    signal.addEventListener('abort', onAbort, { signal: schedule.signal });
  }
  return await answer;
}
