import type { Runtime } from '../src/runtime/interface.ts';
import type { Statement } from '../src/sqlite/interface.ts';
import type { StoreSize } from './store-data.ts';
import { newOrder } from './store-orders.ts';

/** Delay after a failed order. */
const retryMs = 1_000;

export interface OrderStreamOptions {
  readonly seed: number;
  readonly size: StoreSize;
  readonly ordersPerSecond: number;
  readonly runtime: Pick<Runtime, 'clock' | 'timers'>;
  /** Runs the statements as one transaction. */
  readonly execute: (statements: readonly Statement[]) => Promise<unknown>;
  /** Called for the first of several consecutive failures. The stream continues. */
  readonly onFailure: (error: unknown) => void;
}

/** Places orders at a steady pace until the signal aborts. It does not catch up after a pause. */
export async function runOrderStream(options: OrderStreamOptions, signal: AbortSignal): Promise<void> {
  const { clock, timers } = options.runtime;
  const paceMs = 1000 / options.ordersPerSecond;
  let isFailing = false;
  for (let number = 0; !signal.aborted;) {
    const startMs = clock.monotonicMs();
    try {
      await options.execute(newOrder(options.seed, options.size, number, clock.nowMs()));
      number += 1;
      isFailing = false;
    } catch (error) {
      if (!isFailing && !signal.aborted) {
        options.onFailure(error);
      }
      isFailing = true;
    }
    const delayMs = isFailing ? retryMs : Math.max(0, startMs + paceMs - clock.monotonicMs());
    await timers.sleep(delayMs, signal).catch(() => {});
  }
}
