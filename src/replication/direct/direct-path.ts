/**
 * The upstream's control of a direct connection: a socket between its writer thread and one replica, which bypasses gRPC so that writes
 * are acknowledged sooner. gRPC stays the fallback, and resends whatever the socket has lost.
 */
import { type DirectAddress, DirectPositions, type ReplicationSource } from '../../database/interface.ts';
import type { DirectOffer } from '../../proto/interface.ts';
import { type Backoff, createBackoff, type Runtime } from '../../runtime/interface.ts';
import type { BudgetedConnection, DirectConnectionBudget } from './direct-budget.ts';

/** First and longest delay before another offer to the same replica, in milliseconds: it may never reach the port. */
const initialOfferBackoffMs = 1_000;
const maxOfferBackoffMs = 10 * 60_000;

/** A connection that has lasted this many milliseconds resets the backoff between offers. */
const stableConnectionMs = 60_000;

/** A database is busy if it logs this many transactions within this time, in milliseconds. */
export const minBusyTransactions = 20;
const busyWindowMs = 1_000;

interface DirectPathOptions {
  readonly source: ReplicationSource;
  readonly runtime: Pick<Runtime, 'clock' | 'random'>;
  readonly address: () => DirectAddress;
  readonly budget?: DirectConnectionBudget | undefined;
  /** Sends an offer to the replica. */
  readonly sendOffer: (offer: DirectOffer) => void;
}

/**
 * The direct connection between a replica and the writer's thread, as the node's thread sees it: offers it to the replica, and says
 * which records it has taken over from gRPC.
 */
export class DirectPath implements BudgetedConnection {
  readonly #options: DirectPathOptions;
  readonly #backoff: Backoff;
  #offeredAtMs = 0;
  #nextOfferAtMs = Number.NEGATIVE_INFINITY;
  /** The positions of the present connection, or of the last one, shared with the writer's thread. */
  #sharedPositions = new DirectPositions();
  /** The last record that an earlier connection has sent. */
  #sentByEarlierConnectionsTxId = 0;
  /** True while there is no connection or offer: before the first one, and after `consumeDisconnect` has reported its end. */
  #isDisconnected = true;
  #tipTxId = 0;
  /** Start of the period in which transactions are counted, and the last transaction before it. */
  #busyWindow = { sinceMs: Number.NEGATIVE_INFINITY, txId: 0 };
  usedAtMs = Number.NEGATIVE_INFINITY;

  constructor(options: DirectPathOptions) {
    const { random } = options.runtime;
    this.#options = options;
    this.#backoff = createBackoff(random, initialOfferBackoffMs, maxOfferBackoffMs);
  }

  get isOpen(): boolean {
    return this.#sharedPositions.isOpen;
  }

  get hasEnded(): boolean {
    return this.#sharedPositions.hasEnded;
  }

  /** Call this when the log may have grown. */
  updateTip(txId: number): void {
    if (txId !== this.#tipTxId) {
      this.#tipTxId = txId;
      this.usedAtMs = this.#options.runtime.clock.monotonicMs();
      if (this.usedAtMs - this.#busyWindow.sinceMs > busyWindowMs) {
        this.#busyWindow = { sinceMs: this.usedAtMs, txId };
      }
    }
  }

  /** The last record that was sent directly, also over earlier connections. */
  get sentTxId(): number {
    return Math.max(this.#sentByEarlierConnectionsTxId, this.#sharedPositions.get('sent'));
  }

  /**
   * What the writer has sent directly, so that gRPC need not; undefined after the end of the connection. The writer stores `txId` last, so
   * it is read first.
   */
  get sentPosition(): { readonly txId: number; readonly bytes: number; readonly commitTxId: number } | undefined {
    const txId = this.#sharedPositions.get('sent');
    const bytes = this.#sharedPositions.get('sentBytes');
    const commitTxId = this.#sharedPositions.get('sentCommit');
    return this.#isDisconnected ? undefined : { txId, bytes, commitTxId };
  }

  /** The last record that was acknowledged over the present connection. */
  get durableTxId(): number {
    return this.#sharedPositions.get('durable');
  }

  /** Call this when the replica has acknowledged a record over gRPC. */
  recordGrpcAck(txId: number): void {
    this.#sharedPositions.set('confirmed', txId);
  }

  /** Offers a connection to a replica that has these records, unless it has one, could not use it lately, or the node has too many. */
  offerIfDue(durableTxId: number): void {
    const nowMs = this.#options.runtime.clock.monotonicMs();
    if (this.#isDisconnected && nowMs >= this.#nextOfferAtMs && this.#tryAdmitToBudget()) {
      this.#offeredAtMs = nowMs;
      this.#sentByEarlierConnectionsTxId = this.sentTxId;
      this.#isDisconnected = false;
      this.#sharedPositions = new DirectPositions();
      this.recordGrpcAck(durableTxId);
      void this.#openPortAndSendOffer(this.#sharedPositions);
    }
  }

  #tryAdmitToBudget(): boolean {
    const isBusy = this.#tipTxId - this.#busyWindow.txId >= minBusyTransactions;
    return this.#options.budget?.admit(this, { isBusy }) ?? true;
  }

  async #openPortAndSendOffer(positions: DirectPositions): Promise<void> {
    const { source, address, sendOffer } = this.#options;
    try {
      const invitation = await source.offerDirect?.({ address: address(), positions: positions.buffer });
      if (invitation !== undefined && !positions.hasEnded) {
        const { port, secret } = invitation;
        sendOffer({ port, secret: Buffer.from(secret), term: source.positions().term });
      }
    } catch {
      // The port is in use, or the database is not a primary any more. The replica still gets all records over gRPC.
      positions.end();
    }
  }

  /** Ends the connection: from now on, its acknowledgements do not count. */
  end(): void {
    this.#sharedPositions.end();
  }

  /**
   * True if the connection has closed with unacknowledged records after `durableTxId`, which gRPC must resend. Reports each closure once.
   */
  consumeDisconnect(durableTxId: number): boolean {
    if (this.#isDisconnected || !this.#sharedPositions.hasEnded) {
      return false;
    }
    const nowMs = this.#options.runtime.clock.monotonicMs();
    if (nowMs - this.#offeredAtMs >= stableConnectionMs) {
      this.#backoff.reset();
    }
    this.#isDisconnected = true;
    this.#nextOfferAtMs = nowMs + this.#backoff.nextDelayMs();
    return this.#sharedPositions.get('sent') > durableTxId;
  }

  /** Whether records that were sent directly are still on their way. gRPC must not overtake them. */
  hasRecordsInFlight(durableTxId: number): boolean {
    return this.isOpen && this.#sharedPositions.get('sent') > durableTxId;
  }
}
