/** Limits the streams of a WebSocket. Clients open one for each concurrent transaction, so those beyond the limit wait for their turn. */
import { QuorateError } from '../../errors/interface.ts';
import { Slots, type Timers } from '../../runtime/interface.ts';
import type { HranaContext } from './hrana-context.ts';

/** How many streams may wait for each that may be open. */
const maxWaitingFactor = 16;

/** The turn of one stream. */
export class StreamSlot {
  /** Resolves when the wait has ended, in whichever way. */
  readonly settled: Promise<void>;
  #held: Disposable | undefined;
  #refusal: QuorateError | undefined;
  #wait: AbortController | undefined;

  /** @param refusal the error after `limitMs` without a slot */
  constructor(slots: Slots, timers: Timers, limitMs: number, refusal: () => QuorateError) {
    this.#held = slots.tryAcquire();
    this.settled = this.#held === undefined ? this.#acquire(slots, timers, limitMs, refusal) : Promise.resolve();
  }

  async #acquire(slots: Slots, timers: Timers, limitMs: number, refusal: () => QuorateError): Promise<void> {
    const wait = new AbortController();
    const timer = timers.after(limitMs, () => wait.abort(refusal()));
    this.#wait = wait;
    try {
      this.#held = await slots.acquire(wait.signal);
    } catch (error) {
      this.#refusal = error as QuorateError;
    } finally {
      timer.cancel();
      this.#wait = undefined;
    }
  }

  get isWaiting(): boolean {
    return this.#wait !== undefined;
  }

  /** Fails every request of a stream that got no turn, so that none runs without those before it. @throws QuorateError */
  require(): void {
    if (this.#refusal !== undefined) {
      throw this.#refusal;
    }
  }

  /** Ends the wait, because the stream ends without its queued requests. */
  abandon(): void {
    this.#wait?.abort(new QuorateError('STREAM_NOT_OPEN', 'the stream was closed'));
  }

  /** Passes the slot on, as soon as this stream has had its turn. */
  release(): void {
    if (this.isWaiting) {
      void this.settled.then(() => this.release());
    } else {
      this.#held?.[Symbol.dispose]();
      this.#held = undefined;
    }
  }
}

export class StreamSlots {
  readonly #context: HranaContext;
  readonly #slots: Slots;
  /** Includes streams whose closing waits behind their requests. */
  readonly #waiting = new Set<StreamSlot>();
  #hasRefused = false;

  constructor(context: HranaContext) {
    this.#context = context;
    this.#slots = new Slots(context.limits.hranaMaxConnectionStreams);
  }

  /** The number of streams that have their turn. */
  get size(): number {
    return this.#slots.size;
  }

  /** @throws QuorateError OVERLOADED if too many streams wait */
  take(): StreamSlot {
    const { node, limits } = this.#context;
    if (this.#slots.waiting >= this.#slots.limit * maxWaitingFactor) {
      this.#hasRefused = true;
      throw this.#overloaded();
    }
    const slot = new StreamSlot(this.#slots, node.runtime.timers, limits.hranaWriteWaitMs, this.#overloaded);
    if (slot.isWaiting) {
      this.#waiting.add(slot);
      void slot.settled.then(() => this.#waiting.delete(slot));
    }
    return slot;
  }

  /** Call this when the connection has ended. */
  abandonAll(): void {
    for (const slot of this.#waiting) {
      slot.abandon();
    }
  }

  /** Clients ignore the answer to the opening of a stream, so the error of its first request must name the cause. */
  notOpenError(streamId: number): QuorateError {
    const message = `stream ${streamId} is not open`;
    const { message: cause, hint } = this.#overloaded();
    return this.#hasRefused
      ? new QuorateError('STREAM_NOT_OPEN', `${message}, perhaps because of the ${cause}`, { hint })
      : new QuorateError('STREAM_NOT_OPEN', message);
  }

  readonly #overloaded = (): QuorateError =>
    new QuorateError('OVERLOADED', `limit of ${this.#slots.limit} streams per connection reached`, {
      hint: 'Run fewer transactions at once, close those that have ended, or raise hrana-max-connection-streams.',
    });
}
