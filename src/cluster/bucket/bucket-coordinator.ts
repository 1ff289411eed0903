/**
 * The coordinator in a bucket. Every node has all entries in memory and follows their log (`commit-log.ts`). Calls that wait together share
 * their requests: an object with all their commits, or a read that shows that there is no new object. A bucket has no watch, so mirrors poll.
 */
import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import { holdsInTime, type Runtime, Schedule } from '../../runtime/interface.ts';
import type {
  CommitAnswer,
  Coordinator,
  CoordinatorChange,
  CoordinatorCondition,
  CoordinatorEntry,
  CoordinatorListing,
  MirrorListener,
} from '../coordinator.ts';
import { CommitLog, type CommitLogOptions } from './commit-log.ts';
import { CoordinatorState } from './coordinator-state.ts';
import { defaultLogLength, LogFollower, type LogLength } from './log-follower.ts';

/** Milliseconds without a request after which mirrors look for changes. A node that is alone learns of a new one by its own beats. */
const pollMs = { shared: 400, alone: 5_000 } as const;

/** For this many milliseconds after an object of another node, the log counts as shared. */
const sharedForMs = 15_000;

/** Size of the keys and values after which no further commit joins an object, in bytes. */
const maxObjectBytes = 1024 * 1024;

/**
 * A node that loses a race needs several round trips to try again, and would starve beside one that writes without a pause. So after
 * this many writes in a row, a node leaves a shared log alone for as long as they have taken.
 */
const maxWritesInRow = 5;

/**
 * Milliseconds for which a commit on a shared log waits for others to join its object. The elections after a handover commit at nearly the
 * same time, and one that just misses an object waits for two round trips.
 */
const gatheringMs = 15;

/** How long the start of a node waits for a store that does not answer, and how often it checks, in milliseconds. */
const openPolling = { limitMs: 10_000, tickMs: 5 } as const;

export interface BucketCoordinatorOptions extends Pick<CommitLogOptions, 'store' | 'seal' | 'sealer'> {
  /** Time limit of a call, in milliseconds. */
  readonly timeoutMs: number;
  /** A simulation shortens the log. */
  readonly logLength?: LogLength | undefined;
}

interface Commit {
  readonly conditions: readonly CoordinatorCondition[];
  readonly changes: readonly CoordinatorChange[];
}

/** A call that waits until the entries are known to be current. A read is a commit without changes. */
interface WaitingCall extends Commit {
  readonly resolve: (answer: CommitAnswer) => void;
  readonly reject: (error: QuorateError) => void;
}

/** See the top of this file. It closes its store. */
export class BucketCoordinator implements Coordinator {
  readonly #options: BucketCoordinatorOptions;
  readonly #runtime: Runtime;
  readonly #schedule: Schedule;
  readonly #state = new CoordinatorState();
  readonly #log: CommitLog;
  readonly #follower: LogFollower;
  /** A call that has timed out leaves these sets, so that an outage does not fill them. */
  readonly #renewals = new Set<WaitingCall>();
  readonly #calls = new Set<WaitingCall>();
  #isWorking = false;
  #isPollDue = false;
  #row = { writes: 0, startMs: 0, endMs: Number.NEGATIVE_INFINITY };

  private constructor(options: BucketCoordinatorOptions, runtime: Runtime) {
    this.#options = options;
    this.#runtime = runtime;
    this.#schedule = new Schedule(runtime.timers);
    this.#log = new CommitLog({ ...options, runtime, signal: this.#schedule.signal });
    const length = options.logLength ?? defaultLogLength;
    this.#follower = new LogFollower({ log: this.#log, length, state: this.#state, runtime, schedule: this.#schedule });
  }

  /**
   * Probes the store and reads the entries.
   * @throws QuorateError COORDINATOR_UNAVAILABLE; BACKUP_REFUSED, also for a store that ignores conditions; BACKUP_KEY_REQUIRED …
   */
  static async open(options: BucketCoordinatorOptions, runtime: Runtime): Promise<BucketCoordinator> {
    const coordinator = new BucketCoordinator(options, runtime);
    try {
      await coordinator.#open();
      return coordinator;
    } catch (error) {
      await coordinator[Symbol.asyncDispose]();
      throw error;
    }
  }

  async #open(): Promise<void> {
    let hasEnded = false;
    const opening = Promise.all([this.#log.probe(), this.#follower.catchUp({ expectsObjects: false })]);
    const end = () => {
      hasEnded = true;
    };
    opening.then(end, end);
    // A large state may take longer than the limit, as long as the store answers.
    while (!(await holdsInTime(this.#runtime, openPolling, () => hasEnded))) {
      if (this.#log.lastFailure !== undefined) {
        throw this.#unavailable();
      }
    }
    await opening;
  }

  async get(key: string): Promise<CoordinatorEntry | undefined> {
    await this.commit([], []);
    return this.#state.get(key);
  }

  async list(prefix: string): Promise<CoordinatorListing> {
    await this.commit([], []);
    return { revision: this.#state.revision, entries: this.#state.list(prefix) };
  }

  async keys(prefix: string): Promise<string[]> {
    return (await this.list(prefix)).entries.map(({ key }) => key);
  }

  commit(conditions: readonly CoordinatorCondition[], changes: readonly CoordinatorChange[]): Promise<CommitAnswer> {
    return this.#enqueue(this.#calls, { conditions, changes });
  }

  renew(conditions: readonly CoordinatorCondition[], changes: readonly CoordinatorChange[]): Promise<CommitAnswer> {
    return this.#enqueue(this.#renewals, { conditions, changes });
  }

  mirror(prefix: string, listener: MirrorListener): Disposable {
    this.#poll();
    return this.#state.addMirror(prefix, listener);
  }

  async #enqueue(queue: Set<WaitingCall>, commit: Commit): Promise<CommitAnswer> {
    const { promise, resolve, reject } = Promise.withResolvers<CommitAnswer>();
    const call = { ...commit, resolve, reject };
    const answered = new AbortController();
    // Unlike the timers of the schedule, this one keeps the process alive, which may have nothing else to wait for.
    this.#runtime.timers.sleep(this.#options.timeoutMs, answered.signal).then(
      () => reject(this.#unavailable()),
      () => {},
    );
    queue.add(call);
    this.#startWork();
    try {
      return await promise;
    } finally {
      answered.abort();
      queue.delete(call);
    }
  }

  #poll(): void {
    this.#isPollDue = true;
    this.#startWork();
  }

  /** The work begins in the next tick, so that the calls of this one share its first request. */
  #startWork(): void {
    if (!this.#isWorking) {
      this.#isWorking = true;
      this.#schedule.after(0, () => void this.#work(), 'work');
    }
  }

  async #work(): Promise<void> {
    while (!this.#schedule.hasEnded && (this.#isPollDue || this.#renewals.size + this.#calls.size > 0)) {
      this.#isPollDue = false;
      await this.#leaveRoomForOthers();
      if (this.#isShared && this.#calls.values().some(({ changes }) => changes.length > 0)) {
        await this.#schedule.pause(gatheringMs);
      }
      const calls = this.#nextCalls();
      try {
        await this.#answer(calls);
      } catch (error) {
        this.#failAll(calls, this.#unavailable(asQuorateError(error)));
      }
    }
    this.#isWorking = false;
    const pauseMs = this.#isShared ? pollMs.shared : pollMs.alone;
    this.#schedule.after(pauseMs, () => this.#state.hasMirrors && this.#poll(), 'work');
  }

  get #isShared(): boolean {
    return this.#runtime.clock.monotonicMs() - this.#follower.otherWriterSeenAtMs < sharedForMs;
  }

  async #leaveRoomForOthers(): Promise<void> {
    const { writes, startMs, endMs } = this.#row;
    if (writes >= maxWritesInRow && this.#isShared) {
      const pauseMs = Math.min(endMs - startMs, this.#options.timeoutMs / 2);
      this.#row = { ...this.#row, writes: 0 };
      await this.#schedule.pause(Math.max(0, endMs + pauseMs - this.#runtime.clock.monotonicMs()));
    }
  }

  #nextCalls(): WaitingCall[] {
    const calls: WaitingCall[] = [];
    let sizeBytes = 0;
    for (const call of [...this.#renewals, ...this.#calls]) {
      if (sizeBytes < maxObjectBytes) {
        calls.push(call);
        sizeBytes += call.changes.reduce((sum, { key, value = '' }) => sum + key.length + value.length, 0);
      }
    }
    return calls;
  }

  /** Answers calls after one request that was sent later than all of them. Commits that lose a race stay queued for the next round. */
  async #answer(calls: readonly WaitingCall[]): Promise<void> {
    const follower = this.#follower;
    const isGuessing = follower.isLoaded && this.#decide(calls).commits.length > 0;
    if (!isGuessing) {
      await follower.catchUp({ expectsObjects: this.#isShared && calls.length > 0, isPoll: calls.length === 0 });
    }
    const waiting = calls.filter((call) => this.#renewals.has(call) || this.#calls.has(call));
    const { commits, answers } = this.#decide(waiting);
    const outcome = commits.length === 0 ? 'appended' : await this.#append(commits);
    this.#state.publish();
    if (outcome === 'unknown') {
      const message = 'this node was so far behind the bucket that its last request may not count';
      return this.#failAll(waiting, new QuorateError('COORDINATOR_UNAVAILABLE', message, { hint: 'Try again.' }));
    }
    // A lost race has brought the entries up to date, so reads need not wait until this node wins one.
    const reads = waiting.filter(({ changes }) => changes.length === 0);
    for (const [call, answer] of outcome === 'lost' ? this.#decide(reads).answers : answers) {
      this.#dequeue(call).resolve(answer);
    }
  }

  async #append(commits: readonly (readonly CoordinatorChange[])[]): ReturnType<LogFollower['append']> {
    const { clock } = this.#runtime;
    const sentAtMs = clock.monotonicMs();
    const outcome = await this.#follower.append(commits);
    const endMs = clock.monotonicMs();
    const { writes, startMs, endMs: previousEndMs } = this.#row;
    const continuesRow = outcome === 'appended' && writes > 0 && sentAtMs - previousEndMs < 2 * (endMs - sentAtMs);
    this.#row = continuesRow ? { writes: writes + 1, startMs, endMs } : { writes: 1, startMs: sentAtMs, endMs };
    return outcome;
  }

  /** The commits that succeed on the present entries, and the answers that are true if no other node has changed them. */
  #decide(calls: readonly WaitingCall[]) {
    const commits: (readonly CoordinatorChange[])[] = [];
    const answers = new Map<WaitingCall, CommitAnswer>();
    const pendingRevisions = new Map<string, number>();
    for (const call of calls) {
      const done = this.#state.holds(call.conditions, pendingRevisions);
      if (done && call.changes.length > 0) {
        commits.push(call.changes);
        for (const { key, value } of call.changes) {
          pendingRevisions.set(key, value === undefined ? 0 : this.#state.revision + commits.length);
        }
      }
      answers.set(call, { done, revision: this.#state.revision + commits.length });
    }
    return { commits, answers };
  }

  #dequeue(call: WaitingCall): WaitingCall {
    this.#renewals.delete(call);
    this.#calls.delete(call);
    return call;
  }

  #failAll(calls: readonly WaitingCall[], error: QuorateError): void {
    for (const call of calls) {
      this.#dequeue(call).reject(error);
    }
  }

  #unavailable(cause = this.#log.lastFailure): QuorateError {
    const reason = cause?.message ?? `${this.#options.store.name} has not answered in time`;
    return new QuorateError('COORDINATOR_UNAVAILABLE', `the bucket is unavailable: ${reason}`, {
      cause,
      hint: cause?.hint ?? 'Check the address in backup-to, and the network to the bucket.',
    });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#schedule[Symbol.dispose]();
    this.#failAll([...this.#renewals, ...this.#calls], new QuorateError('CANCELLED', 'the coordinator is closed'));
    await this.#options.store[Symbol.asyncDispose]();
  }
}
