/**
 * The queries that wait for a reader process, the child process in which a node runs reads. The queue is bounded and fair between users, so
 * that one user's load cannot starve another's.
 */
import { QuorateError } from '../../errors/interface.ts';
import type { Statement } from '../../sqlite/interface.ts';
import { statementSizeBytes } from '../primary/deferred-transaction.ts';
import type { QueryOutcome, ReadAnswer, ReaderQuery } from './reader-messages.ts';

/** Maximum size of all waiting statements, in bytes. */
const maxQueuedBytes = 256 * 1024 * 1024;

/** How many queries of a user are running, in total and on one file; Infinity when no more may start. */
export interface ReadLoad {
  runningForUser(user: string): number;
  runningOnFile(user: string, filePath: string): number;
}

/** The waiting queries of one user. */
interface UserQueue {
  /** One FIFO queue for each file, in round-robin order. */
  readonly lanes: Map<string, ReadRequest[]>;
  size: number;
  bytes: number;
}

/**
 * Queries that wait for a reader. The next query comes from the user with the fewest running queries, and from that user's least
 * busy database. When the queue is full, the user with the most queued queries loses some.
 */
export class ReadQueue {
  readonly #limit: number;
  readonly #load: ReadLoad;
  readonly #users = new Map<string, UserQueue>();
  #size = 0;
  #bytes = 0;

  constructor(limit: number, load: ReadLoad) {
    this.#limit = limit;
    this.#load = load;
  }

  get size(): number {
    return this.#size;
  }

  /** @throws QuorateError OVERLOADED when the queue is full and no other user has more in it */
  push(request: ReadRequest): void {
    request.sizeBytes ??= request.statements.reduce((sum, statement) => sum + statementSizeBytes(statement), 0);
    while (this.#size >= this.#limit || (this.#size > 0 && this.#bytes + request.sizeBytes > maxQueuedBytes)) {
      this.#makeRoomFor(request);
    }
    const waiting = this.#users.get(request.user) ?? { lanes: new Map<string, ReadRequest[]>(), size: 0, bytes: 0 };
    const lane = waiting.lanes.get(request.filePath);
    if (lane === undefined) {
      waiting.lanes.set(request.filePath, [request]);
      this.#users.set(request.user, waiting);
    } else {
      lane.push(request);
    }
    this.#adjustTotals(waiting, request, 1);
  }

  /** The next query, of one user or of all; it stays in the queue. */
  next(user = this.#nextUser()): ReadRequest | undefined {
    const lanes = user === undefined ? undefined : this.#users.get(user)?.lanes;
    if (user === undefined || lanes === undefined) {
      return undefined;
    }
    const file = leastBusy(lanes.keys(), (each) => this.#load.runningOnFile(user, each));
    return file === undefined ? undefined : lanes.get(file)?.[0];
  }

  #nextUser(): string | undefined {
    const loadOf = (user: string) =>
      this.next(user) === undefined ? Number.POSITIVE_INFINITY : this.#load.runningForUser(user);
    return leastBusy(this.#users.keys(), loadOf);
  }

  /** Removes the query that `next` returned; the user and the file go to the end. */
  dequeue(request: ReadRequest): void {
    const { user, filePath } = request;
    const waiting = this.#users.get(user);
    const lane = waiting?.lanes.get(filePath);
    if (waiting !== undefined && lane !== undefined) {
      lane.shift();
      this.#adjustTotals(waiting, request, -1);
      rotateOrRemove(waiting.lanes, filePath, { isEmpty: lane.length === 0 });
      rotateOrRemove(this.#users, user, { isEmpty: waiting.size === 0 });
    }
  }

  /** The next query of each user. */
  *nextOfEachUser(): Generator<ReadRequest> {
    for (const user of this.#users.keys()) {
      const next = this.next(user);
      if (next !== undefined) {
        yield next;
      }
    }
  }

  /** Fails all waiting queries, or those for one file. */
  fail(error: QuorateError, filePath?: string): void {
    for (const request of this.#drain()) {
      if (filePath === undefined || request.filePath === filePath) {
        request.fail(error);
      } else {
        this.push(request);
      }
    }
  }

  /** Redirects waiting queries from one file to another. */
  redirect(oldPath: string, newPath: string): void {
    for (const request of this.#drain()) {
      request.filePath = request.filePath === oldPath ? newPath : request.filePath;
      this.push(request);
    }
  }

  #drain(): ReadRequest[] {
    const requests = [...this.#users.values()].flatMap(({ lanes }) => [...lanes.values()].flat());
    this.#users.clear();
    this.#size = 0;
    this.#bytes = 0;
    return requests;
  }

  #adjustTotals(waiting: UserQueue, { sizeBytes = 0 }: ReadRequest, change: 1 | -1): void {
    waiting.size += change;
    waiting.bytes += change * sizeBytes;
    this.#size += change;
    this.#bytes += change * sizeBytes;
  }

  /** @throws QuorateError OVERLOADED when this user has the most */
  #makeRoomFor({ user, sizeBytes = 0 }: ReadRequest): void {
    const shareOf = ({ size, bytes }: Omit<UserQueue, 'lanes'>) => size / this.#limit + bytes / maxQueuedBytes;
    const { size, bytes } = this.#users.get(user) ?? { size: 0, bytes: 0 };
    const [name, largestQueue] = [...this.#users].reduce((one, other) =>
      shareOf(other[1]) > shareOf(one[1]) ? other : one,
    );
    const queueFullError = new QuorateError('OVERLOADED', 'the reader queue is full', {
      hint: 'Send fewer queries at once, or raise reader-queue-limit.',
      details: { limit: this.#limit, maxBytes: maxQueuedBytes },
    });
    if (name === user || shareOf(largestQueue) <= shareOf({ size: size + 1, bytes: bytes + sizeBytes })) {
      throw queueFullError;
    }
    const [file, lane] = [...largestQueue.lanes].reduce((one, other) =>
      other[1].length > one[1].length ? other : one,
    );
    const last = lane.pop();
    if (last !== undefined) {
      last.fail(queueFullError);
      this.#adjustTotals(largestQueue, last, -1);
    }
    if (lane.length === 0) {
      largestQueue.lanes.delete(file);
    }
    if (largestQueue.size === 0) {
      this.#users.delete(name);
    }
  }
}

/** The first key with the lowest load. */
function leastBusy(keys: Iterable<string>, loadOf: (key: string) => number): string | undefined {
  let best: string | undefined;
  let lowest = Number.POSITIVE_INFINITY;
  for (const key of keys) {
    const load = loadOf(key);
    if (load === 0) {
      return key;
    }
    if (load < lowest) {
      best = key;
      lowest = load;
    }
  }
  return best;
}

/** Moves an entry to the end of the round-robin order, or removes it if it has no more queries. */
function rotateOrRemove<Value>(map: Map<string, Value>, key: string, { isEmpty }: { readonly isEmpty: boolean }): void {
  const value = map.get(key);
  if (isEmpty) {
    map.delete(key);
  } else if (map.size > 1 && value !== undefined) {
    map.delete(key);
    map.set(key, value);
  }
}

/** The seqlock of the writer of a file, as readers on other threads see it. */
export interface WriterSeqlock {
  /** Odd while the writer is busy. The file changes only then, so two reads under the same even version see the same content. */
  readonly seqlockVersion: number;
}

/** Stops a query while it waits for a reader process or runs there. */
export type StopRead = (reason: QuorateError) => void;

export interface ReadOptions {
  /** Return integers as bigint. Default false. */
  readonly bigint?: boolean | undefined;
  /** Time limit in milliseconds, not counting the wait for a free reader. */
  readonly timeoutMs: number;
  /** Maximum size of the rows of all results, in bytes. */
  readonly maxBytes: number;
  /** Maximum size of one value, in bytes. Default: SQLite's limit, 1 GB. */
  readonly maxValueBytes?: number | undefined;
  /** Return only the columns of the results, without running the statements. Default false. */
  readonly describe?: boolean | undefined;
  /** Cancels the query, also while it is running. */
  readonly signal?: AbortSignal | undefined;
  /** Called when a reader process must run the query. */
  readonly onQueued?: ((stop: StopRead) => void) | undefined;
  /** User for fair scheduling. */
  readonly user?: string | undefined;
  /** The writer of the file, if it runs in this process. Its seqlock lets short reads reuse a known position. */
  readonly writer?: WriterSeqlock | undefined;
}

/** One query in the pool; it is settled only once. */
export class ReadRequest {
  filePath: string;
  readonly user: string;
  readonly statements: readonly Statement[];
  readonly options: ReadOptions;
  readonly answer: Promise<ReadAnswer>;
  /** Number of readers that ended while they ran this query. */
  crashCount = 0;
  /** Size of its statements; set when it is queued. */
  sizeBytes: number | undefined;
  /** Running time in readers from which it was preempted, in milliseconds. */
  preemptedRunMs = 0;
  /** Set after the query was in a batch that took too long or whose process ended. */
  mustRunAlone = false;
  /** Called when the caller cancels. */
  onCancel: (() => void) | undefined;
  #resolve: (answer: ReadAnswer) => void = () => {};
  #reject: (error: QuorateError) => void = () => {};
  #isSettled = false;
  readonly #cancel = () =>
    this.#stop(new QuorateError('CANCELLED', 'the query was cancelled', { cause: this.options.signal?.reason }));

  constructor(filePath: string, statements: readonly Statement[], options: ReadOptions) {
    this.filePath = filePath;
    this.user = options.user ?? '';
    this.statements = statements;
    this.options = options;
    this.answer = new Promise((resolve, reject) => {
      this.#resolve = resolve;
      this.#reject = reject;
    });
    options.onQueued?.((reason) => this.#stop(reason));
    if (options.signal?.aborted) {
      this.#cancel();
    } else {
      options.signal?.addEventListener('abort', this.#cancel, { once: true });
    }
  }

  #stop(reason: QuorateError): void {
    this.fail(reason);
    this.onCancel?.();
  }

  get query(): ReaderQuery {
    const { filePath, statements } = this;
    const { bigint = false, maxBytes, maxValueBytes, describe = false } = this.options;
    return { filePath, statements, bigint, maxBytes, maxValueBytes, describe };
  }

  settle(outcome: QueryOutcome): void {
    if (outcome.kind === 'answer') {
      this.succeed(outcome.answer);
    } else {
      this.fail(QuorateError.deserialize(outcome.error));
    }
  }

  get isSettled(): boolean {
    return this.#isSettled;
  }

  succeed(answer: ReadAnswer): void {
    if (this.#markSettled()) {
      this.#resolve(answer);
    }
  }

  fail(error: QuorateError): void {
    if (this.#markSettled()) {
      this.#reject(error);
    }
  }

  #markSettled(): boolean {
    const first = !this.#isSettled;
    this.#isSettled = true;
    this.options.signal?.removeEventListener('abort', this.#cancel);
    return first;
  }
}
