import type { QuorateError } from '../../errors/interface.ts';
import type { AckMonitor } from '../primary/ack-monitor.ts';
import type { AckRule } from '../primary/acks.ts';
import type { PendingTransaction } from '../primary/pending-transaction.ts';
import type { BeginOptions } from '../types.ts';
import type { ImportSpec } from './writer-messages.ts';
import type { PendingCall } from './writer-role.ts';

/** A request that waits for the writer of a primary. The client side limits their number and size. */
export type QueuedRequest = {
  /** Time of arrival, by the monotonic clock. */
  readonly sinceMs: number;
} & (
  | { readonly kind: 'transact'; readonly pending: PendingTransaction }
  /** A transaction with work on the file that SQLite does only outside transactions; see `file-maintenance.ts`. */
  | { readonly kind: 'compact'; readonly pending: PendingTransaction }
  | {
      readonly kind: 'begin';
      /** Number of the client's request. */
      readonly request: number;
      readonly call: PendingCall;
      readonly options: BeginOptions | undefined;
      readonly user: string;
      /** If the transaction has not begun by this time of the monotonic clock, it is withdrawn. */
      readonly lockDeadlineMs: number | undefined;
    }
  /** An empty record that marks the position at which copies are compared. */
  | { readonly kind: 'marker'; readonly call: PendingCall; readonly marker: Uint8Array }
  | { readonly kind: 'import'; readonly call: PendingCall; readonly spec: ImportSpec }
);

/** The lane, or queue of one user, for requests without a user. */
const anonymousLane = '';

/**
 * The requests that wait for a primary, served round-robin by user. One that needs more replicas than are connected is parked, so that it
 * does not block the others.
 */
export class WriterQueue {
  readonly #acks: Pick<AckMonitor, 'rule' | 'lacksReplicas' | 'refusal'>;
  readonly #lanes = new UserLanes<QueuedRequest>();
  /** Requests that wait for replicas to connect, in order of arrival. */
  #parked: QueuedRequest[] = [];

  constructor(acks: Pick<AckMonitor, 'rule' | 'lacksReplicas' | 'refusal'>) {
    this.#acks = acks;
  }

  /** Whether any request is parked, because it needs more replicas than are connected. */
  get hasParkedRequests(): boolean {
    this.#parkBlocked();
    return this.#parked.length > 0;
  }

  #parkBlocked(): void {
    for (
      let next = this.#lanes.first;
      next && this.#acks.lacksReplicas(this.#ackRuleOf(next));
      next = this.#lanes.first
    ) {
      this.#lanes.shift();
      this.#parked.push(next);
    }
  }

  /** Returns parked requests to the queue. Call this when more replicas are connected, or fewer are needed. */
  unpark(): void {
    const entries = this.#parked;
    this.#parked = [];
    for (const entry of entries.toReversed()) {
      this.#lanes.putBack(userOf(entry), entry);
    }
  }

  #ackRuleOf(entry: QueuedRequest): AckRule {
    // A request without a level of its own gets the rule of the database.
    return 'pending' in entry ? entry.pending.acks : this.#acks.rule(undefined);
  }

  /** @throws QuorateError QUORUM_UNAVAILABLE when it needs more replicas than have been connected for a while */
  push(entry: QueuedRequest): void {
    const refusal = this.#acks.refusal(this.#ackRuleOf(entry));
    if (refusal !== undefined) {
      throw refusal;
    }
    this.#lanes.push(userOf(entry), entry);
  }

  /** The next request that may start. */
  get first(): QueuedRequest | undefined {
    this.#parkBlocked();
    return this.#lanes.first;
  }

  /** Removes the first request. */
  shift(): void {
    this.#lanes.shift();
  }

  /** The next transaction if it may start and needs the same settings of the connection as `first`; otherwise undefined. */
  shiftTransaction({ foreignKeys, functions }: PendingTransaction): PendingTransaction | undefined {
    const entry = this.first;
    if (
      entry?.kind !== 'transact' ||
      entry.pending.foreignKeys !== foreignKeys ||
      entry.pending.functions !== functions
    ) {
      return undefined;
    }
    this.shift();
    return entry.pending;
  }

  /** Puts transactions back before the other requests of their users, in order. */
  putBack(transactions: readonly PendingTransaction[]): void {
    for (const pending of transactions.toReversed()) {
      const entry = { kind: 'transact', pending, sinceMs: pending.sinceMs ?? 0 } as const;
      this.#lanes.putBack(userOf(entry), entry);
    }
  }

  /** Replaces the acknowledgements that each waiting transaction needs. */
  updateAckRules(ruleOf: (pending: PendingTransaction) => AckRule): void {
    this.unpark();
    const updated = (pending: PendingTransaction) => ({ ...pending, acks: ruleOf(pending) });
    this.#lanes.updateEntries((entry) => ('pending' in entry ? { ...entry, pending: updated(entry.pending) } : entry));
  }

  /** Fails all requests that have waited too long for replicas to connect. */
  expireParked(): void {
    this.#failWhere((entry) => this.#acks.refusal(this.#ackRuleOf(entry), entry.sinceMs));
  }

  failAll(error: QuorateError): void {
    this.#failWhere(() => error);
  }

  /** Fails the transaction of a client's request. Thousands of clients may give up together, so this does not copy the queue. */
  failRequest(request: number, error: QuorateError): void {
    const isWanted = (entry: QueuedRequest) => requestOf(entry) === request;
    const parkedIndex = this.#parked.findIndex(isWanted);
    const entry = parkedIndex < 0 ? this.#lanes.remove(isWanted) : this.#parked.splice(parkedIndex, 1)[0];
    if (entry !== undefined) {
      fail(entry, error);
    }
  }

  /** Fails requests that arrived at `sinceMs` or earlier. */
  failOlderThan(sinceMs: number, error: QuorateError): void {
    this.#failWhere((entry) => (entry.sinceMs <= sinceMs ? error : undefined));
  }

  /** Fails the requests whose lock timeout ends at `deadlineMs` or earlier. */
  failPastLockDeadline(deadlineMs: number, error: QuorateError): void {
    this.#failWhere((entry) => (lockDeadlineOf(entry) <= deadlineMs ? error : undefined));
  }

  #failWhere(errorOf: (entry: QueuedRequest) => QuorateError | undefined): void {
    const keep = (entry: QueuedRequest) => {
      const error = errorOf(entry);
      if (error === undefined) {
        return entry;
      }
      fail(entry, error);
      return undefined;
    };
    this.#lanes.updateEntries(keep);
    this.#parked = this.#parked.map(keep).filter((entry) => entry !== undefined);
  }
}

function fail(entry: QueuedRequest, error: QuorateError): void {
  ('pending' in entry ? entry.pending : entry.call).fail(error);
}

function requestOf(entry: QueuedRequest): number | undefined {
  if ('pending' in entry) {
    return entry.pending.request;
  }
  return entry.kind === 'begin' ? entry.request : undefined;
}

function userOf(entry: QueuedRequest): string {
  return 'pending' in entry
    ? (entry.pending.user ?? anonymousLane)
    : entry.kind === 'begin'
      ? entry.user
      : anonymousLane;
}

function lockDeadlineOf(entry: QueuedRequest): number {
  const request = 'pending' in entry ? entry.pending : entry.kind === 'begin' ? entry : undefined;
  return request?.lockDeadlineMs ?? Number.POSITIVE_INFINITY;
}

/** Number of consumed entries after which the array is shortened. */
const compactionThreshold = 4096;

/** Waiting requests of one user, in order of arrival. */
class Lane<Entry> {
  readonly user: string;
  #entries: Entry[] = [];
  #head = 0;

  constructor(user: string) {
    this.user = user;
  }

  get isEmpty(): boolean {
    return this.#head === this.#entries.length;
  }

  get first(): Entry | undefined {
    return this.#entries[this.#head];
  }

  push(entry: Entry): void {
    this.#entries.push(entry);
  }

  shift(): void {
    this.#head += 1;
    if (this.isEmpty || this.#head > compactionThreshold) {
      this.#compact();
    }
  }

  putBack(entry: Entry): void {
    this.#compact();
    this.#entries.unshift(entry);
  }

  remove(isWanted: (entry: Entry) => boolean): Entry | undefined {
    for (let index = this.#head; index < this.#entries.length; index += 1) {
      if (isWanted(this.#entries[index] as Entry)) {
        return this.#entries.splice(index, 1)[0];
      }
    }
    return undefined;
  }

  updateEntries(update: (entry: Entry) => Entry | undefined): void {
    this.#compact();
    this.#entries = this.#entries.map(update).filter((entry) => entry !== undefined);
  }

  #compact(): void {
    this.#entries = this.isEmpty ? [] : this.#entries.slice(this.#head);
    this.#head = 0;
  }
}

/** A queue that serves users round-robin, so that many requests of one do not delay others. Those of one user keep their order. */
export class UserLanes<Entry> {
  /** The lanes by user. A single lane is kept when it is empty, because most databases have only one user. */
  readonly #lanes = new Map<string, Lane<Entry>>();
  /** The lane that is served next. */
  #nextLane: Lane<Entry> | undefined;
  #lastServedUser: string | undefined;

  get isEmpty(): boolean {
    return this.#nextLane === undefined || this.#nextLane.isEmpty;
  }

  get first(): Entry | undefined {
    return this.#nextLane?.first;
  }

  push(user: string, entry: Entry): void {
    this.#laneOf(user).push(entry);
  }

  /** Puts an entry before the others of its user. */
  putBack(user: string, entry: Entry): void {
    this.#laneOf(user).putBack(entry);
  }

  #laneOf(user: string): Lane<Entry> {
    let lane = this.#lanes.get(user);
    if (lane === undefined) {
      if (this.isEmpty) {
        this.#lanes.clear();
      }
      lane = new Lane(user);
      this.#lanes.set(user, lane);
      this.#rotate();
    }
    return lane;
  }

  /** Moves the user who was served last to the end. */
  #rotate(): void {
    const [first] = this.#lanes.values();
    if (first !== undefined && first.user === this.#lastServedUser) {
      this.#lanes.delete(first.user);
      this.#lanes.set(first.user, first);
    }
    [this.#nextLane] = this.#lanes.values();
  }

  /** Removes the first entry, and rotates to the next user. */
  shift(): void {
    const lane = this.#nextLane;
    if (lane === undefined || lane.isEmpty) {
      return;
    }
    lane.shift();
    this.#lastServedUser = lane.user;
    if (this.#lanes.size > 1) {
      if (lane.isEmpty) {
        this.#lanes.delete(lane.user);
      }
      this.#rotate();
    }
  }

  /** Removes the first entry that is found, and returns it. */
  remove(isWanted: (entry: Entry) => boolean): Entry | undefined {
    for (const [user, lane] of this.#lanes) {
      const entry = lane.remove(isWanted);
      if (entry === undefined) {
        continue;
      }
      if (lane.isEmpty) {
        this.#lanes.delete(user);
        [this.#nextLane] = this.#lanes.values();
      }
      return entry;
    }
    return undefined;
  }

  /** Replaces each entry, or removes it if `update` returns undefined. */
  updateEntries(update: (entry: Entry) => Entry | undefined): void {
    for (const [user, lane] of this.#lanes) {
      lane.updateEntries(update);
      if (lane.isEmpty) {
        this.#lanes.delete(user);
      }
    }
    [this.#nextLane] = this.#lanes.values();
  }
}
