/** Holds what readers have seen until it is committed (I2). DESIGN.md has the argument. */
import { isQuorateError, QuorateError } from '../../errors/interface.ts';
import type { Runtime } from '../../runtime/interface.ts';
import { Lease } from '../leadership/terms.ts';
import type { SharedPositions } from '../writer/shared-positions.ts';

/** How long output waits for the acknowledgements of what it has seen, in milliseconds. */
export const maxHoldMs = 30_000;

/** How often a held ticket is checked although the commit position has not moved, in milliseconds. A lease is renewed without a notice. */
const recheckMs = 100;

/** The same while a thread blocks, which may have to run the writer meanwhile. */
const blockedRecheckMs = 5;

/** Stands for everything that a read has seen. */
export interface Ticket {
  /** The last transaction that was provisional after the read. */
  readonly txId: number;
  /** `OutputGate.undoCount` before the read. */
  readonly undoCount: number;
}

/** A `lost` ticket will never be released. */
export type TicketState = 'released' | 'held' | 'lost';

export interface OutputGateOptions {
  readonly positions: SharedPositions;
  readonly clock: Runtime['clock'];
  /** Resolves when the commit position may have moved from `commitTxId`, or after the time limit. */
  readonly awaitChange: (commitTxId: number, limitMs: number) => Promise<void>;
  /** Does what the writer needs from a thread that blocks for a ticket. */
  readonly whileBlocked?: (() => void) | undefined;
}

/** The output gate of one database, for the readers of one thread. */
export class OutputGate {
  readonly #options: OutputGateOptions;
  readonly #positions: SharedPositions;
  readonly #lease: Lease;
  /** All waiting readers share one wait. */
  #change: Promise<void> | undefined;

  constructor(options: OutputGateOptions) {
    this.#options = options;
    this.#positions = options.positions;
    this.#lease = new Lease(options.positions, options.clock);
  }

  /** How often provisional transactions were undone, or left undecided by a close. */
  get undoCount(): number {
    return this.#positions.get('undoCount');
  }

  /** Call this after a read. Returns undefined if all that it can have seen is committed. */
  ticketSince(undoCount: number): Ticket | undefined {
    const txId = this.#positions.get('provisional');
    const isCommitted = txId === 0 || txId <= this.#positions.get('commit');
    return isCommitted && undoCount === this.undoCount ? undefined : { txId, undoCount };
  }

  stateOf({ txId, undoCount }: Ticket): TicketState {
    // An undo is counted before the commit position advances, so that position must be read first.
    const isCommitted = this.#positions.get('commit') >= txId;
    if (undoCount !== this.undoCount) {
      return 'lost';
    }
    const lacksLease = this.#positions.get('alone') === 1 && !this.#lease.isValid;
    return isCommitted && !lacksLease ? 'released' : 'held';
  }

  /** Waits while a ticket is held. Returns `held` after the time limit. */
  async wait(ticket: Ticket, limitMs = maxHoldMs): Promise<TicketState> {
    const { clock, awaitChange } = this.#options;
    const endMs = clock.monotonicMs() + limitMs;
    for (;;) {
      const commitTxId = this.#positions.get('commit');
      const state = this.stateOf(ticket);
      if (state !== 'held' || clock.monotonicMs() >= endMs) {
        return state;
      }
      this.#change ??= awaitChange(commitTxId, recheckMs).then(() => {
        this.#change = undefined;
      });
      await this.#change;
    }
  }

  /** Like `wait`, but blocks this thread, which must not run the node. */
  waitSync(ticket: Ticket, limitMs = maxHoldMs): TicketState {
    const { clock, whileBlocked } = this.#options;
    const endMs = clock.monotonicMs() + limitMs;
    for (;;) {
      const commitTxId = this.#positions.get('commit');
      const state = this.stateOf(ticket);
      if (state !== 'held' || clock.monotonicMs() >= endMs) {
        return state;
      }
      whileBlocked?.();
      this.#positions.awaitCommitAfterSync(commitTxId, blockedRecheckMs);
    }
  }

  /**
   * Runs a read, and holds its result or its error until all that it can have seen is committed.
   * @param undoCount from the time at which reading began, if that was before this call
   * @throws QuorateError UNAVAILABLE
   */
  async pass<Result>(read: () => Result | Promise<Result>, undoCount = this.undoCount): Promise<Result> {
    try {
      return await read();
    } finally {
      const ticket = this.ticketSince(undoCount);
      if (ticket !== undefined) {
        requireReleased(await this.wait(ticket));
      }
    }
  }

  /** Like `pass`, but blocks as `waitSync` does. */
  passSync<Result>(read: () => Result): Result {
    const { undoCount } = this;
    try {
      return read();
    } finally {
      const ticket = this.ticketSince(undoCount);
      if (ticket !== undefined) {
        requireReleased(this.waitSync(ticket));
      }
    }
  }

  /** Like `pass`, for a snapshot, which is released if it may not be used. */
  async passSnapshot<Snapshot extends { release(): void }>(pin: () => Snapshot | Promise<Snapshot>): Promise<Snapshot> {
    let snapshot: Snapshot | undefined;
    try {
      return await this.pass(async () => {
        snapshot = await pin();
        return snapshot;
      });
    } catch (error) {
      snapshot?.release();
      throw error;
    }
  }

  /** Resolves when all that the file contains now is committed. @throws as `pass` does */
  awaitCommitted(): Promise<void> {
    return this.pass(() => {});
  }

  /**
   * Keeps provisional transactions out of the file until the result is disposed of, for readers that cannot hold their output. Writes then
   * wait in the writer. @throws as `pass` does
   */
  async suspend(): Promise<Disposable> {
    using suspension = new DisposableStack();
    suspension.use(this.beginSuspension());
    await this.awaitCommitted();
    return suspension.move();
  }

  /** Like `suspend`, for a caller that waits for the earlier transactions itself. */
  beginSuspension(): Disposable {
    this.#positions.add('gateSuspensions', 1);
    return { [Symbol.dispose]: () => void this.#positions.add('gateSuspensions', -1) };
  }
}

function requireReleased(state: TicketState): void {
  if (state !== 'released') {
    throw unacknowledgedReadError();
  }
}

/** The error in place of an answer that depends on provisional transactions. */
export function unacknowledgedReadError(): QuorateError {
  return new QuorateError(
    'UNAVAILABLE',
    'the answer depends on earlier writes that have not been acknowledged; this request has written nothing',
    {
      hint: 'Retry. If it lasts, check the replicas or the bucket: quorate status',
      details: { isUnacknowledged: true },
    },
  );
}

/** For callers that ignore the errors of a rollback. This one says that the results of the transaction may be lost. */
export function rethrowIfUnacknowledged(error: unknown): void {
  if (isQuorateError(error) && error.details?.['isUnacknowledged'] === true) {
    throw error;
  }
}
