/**
 * The state that a writer publishes to other threads through shared memory: log positions, the starts of terms, flags and metrics. Reading
 * it needs no message, so it also works while the writer is busy with a long statement.
 */
import { QuorateError } from '../../errors/interface.ts';
import {
  locate,
  maxTermStarts,
  type Presence,
  type TermStart,
  termAt,
  type VisibleHistory,
} from '../../position/interface.ts';
import { durationBounds, Histogram, type HistogramCounts } from '../../runtime/interface.ts';
import { outdatedCopyError } from '../outdated-copy.ts';
import type { DatabasePositions, Position } from '../types.ts';

/** Slots before the entries: a seqlock, which is odd during a write, and the number of entries. */
const headerSlots = 2;
const slotsPerEntry = 2;

/** First transactions of the terms, in shared memory of the writer's thread and others. */
class SharedTerms {
  /** Required shared memory, in bytes. */
  static readonly sizeBytes = BigInt64Array.BYTES_PER_ELEMENT * (headerSlots + slotsPerEntry * maxTermStarts);
  readonly #slots: BigInt64Array;
  /** The seqlock version of the last read, and the entries that it returned. */
  #cachedVersion: number | undefined;
  #cachedTermStarts: readonly TermStart[] = [];

  constructor(buffer: SharedArrayBuffer, offsetBytes: number) {
    this.#slots = new BigInt64Array(buffer, offsetBytes, headerSlots + slotsPerEntry * maxTermStarts);
  }

  /** For the writer's thread only. */
  write(termStarts: readonly TermStart[]): void {
    const newest = termStarts.slice(-maxTermStarts);
    Atomics.add(this.#slots, 0, 1n);
    this.#set(1, newest.length);
    for (const [i, { term, txId }] of newest.entries()) {
      this.#set(headerSlots + i * slotsPerEntry, term);
      this.#set(headerSlots + i * slotsPerEntry + 1, txId);
    }
    Atomics.add(this.#slots, 0, 1n);
  }

  /** Oldest first. */
  read(): readonly TermStart[] {
    for (;;) {
      const version = this.#get(0);
      if (version === this.#cachedVersion) {
        return this.#cachedTermStarts;
      }
      const termStarts = Array.from({ length: this.#get(1) }, (_, i) => ({
        term: this.#get(headerSlots + i * slotsPerEntry),
        txId: this.#get(headerSlots + i * slotsPerEntry + 1),
      }));
      // Spinning is cheap here: a write takes a few microseconds, and is rare.
      if (version % 2 === 0 && this.#get(0) === version) {
        this.#cachedVersion = version;
        this.#cachedTermStarts = termStarts;
        return termStarts;
      }
    }
  }

  /** 0 before the first transaction. For the writer's thread only. */
  get latestTerm(): number {
    const count = this.#get(1);
    return count === 0 ? 0 : this.#get(headerSlots + (count - 1) * slotsPerEntry);
  }

  #get(slot: number): number {
    return Number(Atomics.load(this.#slots, slot));
  }

  #set(slot: number, value: number): void {
    Atomics.store(this.#slots, slot, BigInt(value));
  }
}

const batchSizeBounds: readonly number[] = [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024];

/** The measurements of a writer, with their histogram buckets. */
const measureBounds = {
  /** Time from the arrival of a client's transaction to its answer, in seconds. */
  write: durationBounds,
  /** Duration of an fsync of the log, in seconds. */
  fsync: durationBounds,
  /** Size of a commit batch: the client transactions that share one fsync. */
  groupSize: batchSizeBounds,
  /** How long a batch waits for acknowledgements after its own fsync, in seconds. */
  ackWait: durationBounds,
  /** Duration of a SQLite transaction that applies records on a replica, in seconds. */
  apply: durationBounds,
} as const;

type WriterMeasure = keyof typeof measureBounds;

const measureNames = Object.keys(measureBounds) as WriterMeasure[];

/** Histograms of one writer, in shared memory. */
export class WriterTimings {
  /** Required shared memory, in bytes. */
  static readonly sizeBytes =
    Float64Array.BYTES_PER_ELEMENT *
    measureNames.reduce((sum, name) => sum + Histogram.cellCount(measureBounds[name]), 0);
  readonly #histograms: Readonly<Record<WriterMeasure, Histogram>>;

  constructor(buffer: SharedArrayBuffer, offsetBytes: number) {
    let offset = offsetBytes;
    const entries = measureNames.map((name) => {
      const cells = new Float64Array(buffer, offset, Histogram.cellCount(measureBounds[name]));
      offset += cells.byteLength;
      return [name, new Histogram(measureBounds[name], cells)];
    });
    this.#histograms = Object.fromEntries(entries) as Record<WriterMeasure, Histogram>;
  }

  observe(name: WriterMeasure, value: number): void {
    this.#histograms[name].observe(value);
  }

  /** Records the duration from `sinceMs` to `nowMs`, by the same clock. */
  observeMs(name: WriterMeasure, sinceMs: number, nowMs: number): void {
    this.#histograms[name].observe((nowMs - sinceMs) / 1_000);
  }

  read(name: WriterMeasure): HistogramCounts {
    return this.#histograms[name].read();
  }
}

/** The index of each 64-bit value in the shared memory. */
const slot = {
  /** Transaction ids: the last record that is in the log, fsynced, committed, and applied to SQLite. */
  tip: 0,
  durable: 1,
  commit: 2,
  applied: 3,
  term: 4,
  logBytes: 5,
  /** Bytes of records in transit from the writer to the node's thread. */
  streamedBytes: 6,
  /** Oldest record in the log. */
  logFirst: 7,
  /** Number of the content folder; readers reopen the file when it changes. */
  content: 8,
  /** Bytes of the records up to the tip, and up to the last applied one; only differences are meaningful. */
  tipBytes: 9,
  appliedBytes: 10,
  /** Highest term promised to a candidate. */
  promised: 11,
  /** End of the primary's lease, by the monotonic clock in milliseconds; 0 for no limit. */
  leaseUntilMs: 12,
  /**
   * Odd while the writer is in a critical section (writer-lock.ts). This one counter is its lock, a seqlock for readers, the input of the
   * watchdog and a logical clock for transaction ids. `SharedPositions` has separate accessors for each of these jobs.
   */
  writerSequence: 13,
  /** Bytes of records that a replica has received but not yet fsynced, and of those in memory that wait to be applied. */
  receivedBytes: 14,
  unappliedBytes: 15,
  /** 1 if another thread may take over the database while the writer's lock is free. */
  mayMove: 16,
  /** Writes with an idempotency key since the database was opened: new ones, and repeated ones. */
  keysTaken: 17,
  keysRepeated: 18,
  /** Traced transactions for which this replica recorded no span when it applied them, because too many were waiting. */
  tracesNotFollowed: 19,
  /** The thread of the writer, as the operating system numbers it; 0 if that is unknown. */
  threadId: 20,
  /** Statements that failed because of the option writer-memory-bytes. */
  tooLarge: 21,
  /** 1 for a publication and its copies; 2 for a copy that still lacks some of these rows. */
  partial: 22,
  /** 1 while this is an open, ordinary primary: not a multi-primary hub or member, a publication or a collection. */
  alone: 23,
  /** 1 for a primary that has only a subset of another database: a publication, or a subscriber of one that accepts writes. */
  partialPrimary: 24,
  /** 1 if a part of SQLite's WAL may be missing on disk although its next fsync succeeds. */
  walIsTorn: 25,
  /** Number of the client's request whose transaction runs now; 0 if none does. */
  request: 26,
  /** 1 while the node polls for the commits of a writer on the thread of an embedding application, which then need not announce them. */
  watched: 27,
  /** Size of the SQLite file with the pages in its WAL, as of a few transactions ago; 0 if it is unknown. */
  fileBytes: 28,
  /** 1 once other content takes the place of this database, as after a restore. It has other positions, so readers must attach again. */
  replaced: 29,
  /** Last record of a primary that can be restored from its bucket, as far as the node has reported it. */
  uploaded: 30,
  /** 1 while another node is the primary whose writes do not arrive here, so that reads are refused. */
  outdated: 31,
  /** 1 while a statement of that request runs and has not been interrupted; see `running-write.ts`. */
  isInterruptible: 32,
  /** Number of the last request that should be stopped. */
  stoppedRequest: 33,
  /** When the running statement exceeds its time limit, by the monotonic clock in milliseconds; 0 for never. */
  writeDeadlineMs: 34,
  /** Rows that the running transaction has changed, and the size of these changes. */
  writtenRows: 35,
  writtenBytes: 36,
  /** Until when replicas may be busy with a long transaction of this primary, by the monotonic clock in milliseconds. */
  replayUntilMs: 37,
  /** Number of clients that other threads have attached to the writer. */
  attachedClients: 38,
  /** How much of a transaction in chunks this replica has applied, while it does. */
  appliedPercent: 39,
  /** Like `replayUntilMs`, but it does not end early when enough replicas have applied the transaction. */
  slowestReplayUntilMs: 40,
  /** 1 while the writer has closed its application file until the next write. */
  isFileReleased: 41,
  /** The last transaction that entered SQLite before its commit, and its term; 0 if none. See `output-gate/DESIGN.md`. */
  provisional: 42,
  provisionalTerm: 43,
  /** How often provisional transactions were undone, or left undecided by a close. */
  undoCount: 44,
  /** Number of readers for which no transaction may be provisional. */
  gateSuspensions: 45,
  /** 1 once the database begins to close. It opens again with other shared memory. */
  isClosed: 46,
  /** For `LogControl`: the last record that opening the log has not verified, and the first that a hub may lack (0 if that is unknown). */
  lastUnverified: 47,
  firstUnmerged: 48,
  /** From `LogControl`, each 0 for none: the last record to drop, a limit for new segments, and the refusal of writes. */
  dropThrough: 49,
  maxSegmentBytes: 50,
  isOverLogBudget: 51,
  /**
   * From `ReplicaHolds`: the oldest record that anybody needs, and that a working upload needs (0 for none). The message `retainLog` reaches a writer
   * only after its long transaction, and after it has shortened the log.
   */
  firstNeeded: 52,
  firstUploading: 53,
  /** Like `stoppedRequest`, but the writer does not count as stalled if it cannot end it: a lost connection is no reason for a failover. */
  abandonedRequest: 54,
  /** 1 while the writer blocks its thread until its lease is renewed, which is no stall. */
  awaitsRenewal: 55,
} as const;
type Slot = keyof typeof slot;
type CounterSlot =
  | 'attachedClients'
  | 'gateSuspensions'
  | 'undoCount'
  | 'streamedBytes'
  | 'receivedBytes'
  | 'keysTaken'
  | 'keysRepeated'
  | 'tracesNotFollowed'
  | 'tooLarge';
const slotCount = Object.keys(slot).length;
const slotBytes = slotCount * BigInt64Array.BYTES_PER_ELEMENT;
const timingsOffset = slotBytes + SharedTerms.sizeBytes;

const twoTo32 = 2 ** 32;

/** The index of the lower 32 bits of a slot depends on the byte order of the processor. */
const lowerHalf = new Int32Array(BigInt64Array.of(1n).buffer)[0] === 1 ? 0 : 1;
const upperHalf = 1 - lowerHalf;

function halvesOf({ buffer, byteOffset, length }: BigInt64Array): Int32Array {
  return new Int32Array(buffer, byteOffset, 2 * length);
}

/** A connection to the applied content. */
interface VisibleContent {
  termStarts(): readonly TermStart[];
  /** Whether the content is only a subset of another database. Default: false. */
  readonly isPartial?: boolean;
  /** Whether rows of this subset are still missing. Default: false. */
  readonly isIncomplete?: boolean;
}

/** The value of the slot `partial`. */
function partialSlotValue({ isPartial = false, isIncomplete = false }: VisibleContent): number {
  return isIncomplete ? 2 : Number(isPartial);
}

/**
 * Positions of a database and timings of its writer, in shared memory: the writer thread stores them, other threads read them
 * without a request and can wait for the applied position.
 */
export class SharedPositions {
  readonly buffer: SharedArrayBuffer;
  #slots: BigInt64Array;
  /** The same memory as 32-bit halves. Reading it as `bigint` would allocate an object each time, about fifty for a small write. */
  #halves: Int32Array;
  readonly #terms: SharedTerms;
  readonly timings: WriterTimings;

  constructor(buffer = new SharedArrayBuffer(timingsOffset + WriterTimings.sizeBytes)) {
    this.buffer = buffer;
    this.#slots = new BigInt64Array(buffer, 0, slotCount);
    this.#halves = halvesOf(this.#slots);
    this.#terms = new SharedTerms(buffer, slotBytes);
    this.timings = new WriterTimings(buffer, timingsOffset);
  }

  get(name: Slot): number {
    const at = 2 * slot[name];
    for (;;) {
      const upper = Atomics.load(this.#halves, at + upperHalf);
      const lower = Atomics.load(this.#halves, at + lowerHalf) >>> 0;
      if (Atomics.load(this.#halves, at + upperHalf) === upper) {
        return upper * twoTo32 + lower;
      }
    }
  }

  set(name: Slot, value: number): void {
    const at = 2 * slot[name];
    if (Atomics.load(this.#halves, at + upperHalf) === Math.floor(value / twoTo32)) {
      Atomics.store(this.#halves, at + lowerHalf, value | 0);
    } else {
      Atomics.store(this.#slots, slot[name], BigInt(value));
    }
    if (name === 'applied' || name === 'outdated') {
      Atomics.notify(this.#slots, slot.applied);
    } else if (name === 'commit' && this.get('provisional') !== 0) {
      Atomics.notify(this.#slots, slot.commit);
    }
  }

  /** Whether SQLite has, or is about to have, transactions that are not committed. */
  get hasProvisional(): boolean {
    return this.get('provisional') > this.get('commit');
  }

  /** The last transaction that is both applied and committed. */
  get visibleTxId(): number {
    const applied = this.get('applied');
    return this.hasProvisional ? Math.min(applied, this.get('commit')) : applied;
  }

  /** Resolves when the commit position is not `txId`, or after `timeoutMs`. Call this only while something is provisional. */
  async awaitCommitAfter(txId: number, timeoutMs: number): Promise<void> {
    await Atomics.waitAsync(this.#slots, slot.commit, BigInt(txId), timeoutMs).value;
  }

  /** Like `awaitCommitAfter`, but blocks this thread. */
  awaitCommitAfterSync(txId: number, timeoutMs: number): void {
    Atomics.wait(this.#slots, slot.commit, BigInt(txId), timeoutMs);
  }

  /** Publishes the last applied transaction. A new term is stored before its first transaction. */
  publishApplied({ txId, term }: Position, content: VisibleContent): void {
    if (this.#terms.latestTerm !== term) {
      this.#terms.write(content.termStarts());
    }
    this.set('partial', partialSlotValue(content));
    this.set('applied', txId);
  }

  /** Call this before a commit, because readers see its rows before `publishApplied` says that others are missing. */
  announceMissingRows({ isIncomplete }: VisibleContent): void {
    if (isIncomplete === true) {
      this.set('partial', 2);
    }
  }

  /** Like `publishApplied`, for newly opened content. It may have another history, so the starts of terms are always rewritten. */
  publishOpened(txId: number, content: VisibleContent): void {
    this.set('fileBytes', 0);
    this.#terms.write(content.termStarts());
    this.set('partial', partialSlotValue(content));
    this.set('applied', txId);
  }

  /** Call this before a read that does not go through the node. @throws QuorateError UNAVAILABLE */
  requireCurrent(): void {
    if (this.get('outdated') === 1) {
      throw outdatedCopyError();
    }
    this.requireComplete();
  }

  /** Refuses to read a publication, subscriber or collection that lacks rows. @throws QuorateError UNAVAILABLE */
  requireComplete(): void {
    if (this.get('partial') === 2) {
      throw new QuorateError('UNAVAILABLE', 'this database is still copying its rows, so results would be incomplete', {
        hint: 'Try again when the copy is complete. See its progress with: quorate status DATABASE',
      });
    }
  }

  /** Whether readers see a transaction already, may see it later, or never will. */
  presenceOf(position: Position): Presence {
    // The result is `shown` (visible to reads), `ahead` (not applied yet) or `replaced` (lost in a failover).
    return locate(position, this.history);
  }

  /** The history that readers see. */
  get history(): VisibleHistory {
    return { appliedTxId: this.visibleTxId, termStarts: this.#terms.read() };
  }

  /** Position of an applied transaction, by default the last one, with its term. */
  visiblePosition(txId = this.visibleTxId): Position {
    return { txId, term: termAt(txId, this.#terms.read()) };
  }

  /** Lock: whether the writer is in a critical section. */
  get isWriterBusy(): boolean {
    return this.get('writerSequence') % 2 === 1;
  }

  /** Lock: the present value of the counter, for `swapLockSequence`. */
  get lockSequence(): number {
    return this.get('writerSequence');
  }

  /** Lock: compare-and-swap. Adding 1 acquires the lock, and adding 2 fences the writer. Returns false if the value was not `from`. */
  swapLockSequence(from: number, to: number): boolean {
    return Atomics.compareExchange(this.#slots, slot.writerSequence, BigInt(from), BigInt(to)) === BigInt(from);
  }

  /** Lock: releases it, and returns the sequence number that the same writer needs to acquire it again. */
  releaseWriterLock(): number {
    return this.#advanceCounter(1);
  }

  /** Seqlock: if this is the same even number before and after a read, the writer has not changed the SQLite file in between. */
  get seqlockVersion(): number {
    return this.get('writerSequence');
  }

  /** Seqlock: stores the version that the writer's process has sent, in a process that cannot share its memory. */
  mirrorSeqlockVersion(version: number): void {
    this.set('writerSequence', version);
  }

  /** Watchdog: a writer makes no progress while this stays at the same odd number. */
  get watchdogCount(): number {
    return this.get('writerSequence');
  }

  /** Watchdog: reports progress within a long critical section. Adding 2 keeps the counter odd, so the lock stays held. */
  resetWatchdog(): void {
    this.#advanceCounter(2);
  }

  /** Asks the writer to end a request. It remembers only one, so a request to end the running statement is not overwritten. */
  stopRequest(id: number): void {
    if (!this.mustEndWrite(0)) {
      this.set('stoppedRequest', id);
    }
  }

  get isRequestStopped(): boolean {
    const stopped = this.get('stoppedRequest');
    return stopped !== 0 && stopped === this.get('request');
  }

  /** Whether a statement runs although it was stopped, or has exceeded its time limit at `nowMs`. */
  mustEndWrite(nowMs: number): boolean {
    const deadlineMs = this.get('writeDeadlineMs');
    return (this.isRequestStopped || (deadlineMs !== 0 && nowMs > deadlineMs)) && this.get('isInterruptible') === 1;
  }

  /** Source of ids: a logical clock that grows with each critical section, also across changes of the writer's role and thread. */
  get logicalClock(): number {
    return this.get('writerSequence');
  }

  #advanceCounter(amount: number): number {
    return Number(Atomics.add(this.#slots, slot.writerSequence, BigInt(amount))) + amount;
  }

  /** Adds `amount` to a counter and returns the sum. */
  add(name: CounterSlot, amount: number): number {
    return Number(Atomics.add(this.#slots, slot[name], BigInt(amount))) + amount;
  }

  /** Switches to a private copy of the slots, so that a fenced writer that closes cannot overwrite the positions of its successor. */
  detach(): void {
    this.#slots = this.#slots.slice();
    this.#halves = halvesOf(this.#slots);
  }

  /** Reads the lowest position first: all of them can grow meanwhile, and this keeps them in order. */
  read(): DatabasePositions {
    const applied = this.get('applied');
    const commit = this.get('commit');
    const durable = this.get('durable');
    return { tip: this.get('tip'), durable, commit, applied, term: this.get('term') };
  }

  /** Resolves when the last applied transaction is not `txId`, when `outdated` is set, or after `timeoutMs`. For threads other than the writer's. */
  async waitWhileAt(txId: number, timeoutMs: number): Promise<void> {
    const wait = Atomics.waitAsync(this.#slots, slot.applied, BigInt(txId), timeoutMs);
    if (wait.async) {
      await wait.value;
    }
  }

  /**
   * Resolves when reads include a transaction or never will, or to `ahead` after `timeoutMs`. For threads other than the
   * writer's.
   */
  async waitForPresence(position: Position, timeoutMs: number, monotonicMs: () => number): Promise<Presence> {
    const deadline = monotonicMs() + timeoutMs;
    for (;;) {
      const applied = Atomics.load(this.#slots, slot.applied);
      const commit = Atomics.load(this.#slots, slot.commit);
      const awaitsCommit = this.hasProvisional && commit < applied;
      const presence = this.presenceOf(position);
      const remainingMs = deadline - monotonicMs();
      if (presence !== 'ahead' || remainingMs <= 0) {
        return presence;
      }
      const wait = awaitsCommit
        ? Atomics.waitAsync(this.#slots, slot.commit, commit, remainingMs)
        : Atomics.waitAsync(this.#slots, slot.applied, applied, remainingMs);
      if (wait.async) {
        await wait.value;
      }
    }
  }
}
