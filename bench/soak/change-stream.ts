import { until } from '../../test/until.ts';
import type { Soak } from './context.ts';
import { mainDatabase } from './setup.ts';

export interface EventStream {
  /** The ids of the events that have arrived. */
  readonly ids: readonly number[];
  /** Writes a last event, waits for it, and closes the stream. */
  readonly finish: () => Promise<void>;
}

/** Consumes the change stream of the main database, if the setup has one. The client must reconnect by itself. */
export async function followEvents({ setup, workload, check }: Soak): Promise<EventStream | undefined> {
  const stop = new AbortController();
  const stream = await setup.streamEventIds?.(stop.signal);
  if (stream === undefined) {
    return undefined;
  }
  const ids: number[] = [];
  const reading = check('change stream', async () => {
    try {
      for await (const id of stream) {
        ids.push(id);
      }
    } catch (error) {
      if (!stop.signal.aborted) {
        throw error;
      }
    } finally {
      stop.abort();
    }
  });
  const finish = async () => {
    try {
      const received = ids.length;
      const last = await workload.insertPatiently(mainDatabase);
      await until('the change stream has the last event', () => stop.signal.aborted || ids.includes(last, received));
    } finally {
      stop.abort();
      await reading;
    }
  };
  return { ids, finish };
}
