import { type ClientDuplexStream, Metadata, type StatusObject, status } from '@grpc/grpc-js';
import type { etcd } from '../proto/interface.ts';
import { type Backoff, createBackoff, type Runtime, Schedule } from '../runtime/interface.ts';
import type { CoordinatorChange, CoordinatorEntry, MirrorListener } from './coordinator.ts';
import { findMember, keyRange, range, toEntry } from './etcd-requests.ts';
import {
  type EtcdError,
  type EtcdMember,
  type EtcdSession,
  failureKind,
  isConnectionFailure,
  isRevisionMissing,
  isTooLarge,
  reasonOf,
} from './etcd-session.ts';

/**
 * Size of a page of the complete read. etcd counts all remaining keys for each page, so pages should be large, but a node does
 * nothing else while it decodes one. A page that fails is halved.
 */
const pageBytes = 4 * 1024 * 1024;
const pageEntries = { first: 1_000, least: 16, most: 16_000 } as const;
/** Time limit of a page in milliseconds, which takes longer than other calls. */
const pageLimitMs = 10_000;
/** Milliseconds between liveness checks of a watch, and the number of silent ones after which its member is replaced. */
const checkIntervalMs = 1_000;
const maxSilentChecks = 3;
/** Milliseconds within which a watch must deliver a commit of this node. Doubles each time that a new watch does not help. */
const firstLagLimitMs = 250;
const longestLagLimitMs = 4_000;
/** Backoff in milliseconds before a broken watch is opened again. */
const firstRetryMs = 20;
const longestRetryMs = 1_000;

/** Value of etcd's enum EventType. */
const deleteEvent = 1;

interface EtcdMirrorOptions {
  readonly session: EtcdSession;
  readonly runtime: Runtime;
  /** Prefix of all keys of the coordinator, which the listener does not see. */
  readonly root: string;
  readonly prefix: string;
  readonly listener: MirrorListener;
}

/** The point in etcd's history that the listener has reached. */
interface Position {
  readonly clusterId: bigint;
  readonly revision: bigint;
  /** The most recently written entry that exists at that revision, if known. A restored etcd is detected by lacking this write. */
  readonly newest: etcd.KeyValue | undefined;
}

/** A complete read in progress. It continues with its next page after a failure. */
interface PagedRead {
  position: Position | undefined;
  nextKey: Buffer;
  readonly entries: CoordinatorEntry[];
}

interface Watch {
  readonly member: EtcdMember;
  readonly stream: ClientDuplexStream<etcd.WatchRequest, etcd.WatchResponse>;
  silentChecks: number;
}

/**
 * Mirrors a prefix of etcd: reads it in pages at one revision, and then watches it from that revision. A broken watch resumes
 * where it stopped, unless etcd has compacted that revision or was restored from a backup.
 *
 * Only events advance the revision. In etcd 3.4 and early 3.5, the answer to a progress request can overtake events with a lower
 * revision, so it only proves that the member runs.
 */
export class EtcdMirror implements Disposable {
  readonly #options: EtcdMirrorOptions;
  readonly #range: ReturnType<typeof keyRange>;
  readonly #schedule: Schedule;
  readonly #backoff: Backoff;
  readonly #switchSubscription: Disposable;
  /** Undefined while a complete read is needed. */
  #position: Position | undefined;
  #read: PagedRead | undefined;
  #pageEntries: number = pageEntries.first;
  #watch: Watch | undefined;
  /** Highest revision that this node has written under the prefix since the watch was opened. */
  #writtenRevision = 0n;
  #lagLimitMs = firstLagLimitMs;
  #hasWarned = false;

  constructor(options: EtcdMirrorOptions) {
    const { session, runtime, root, prefix } = options;
    this.#options = options;
    this.#range = keyRange(root + prefix);
    this.#schedule = new Schedule(runtime.timers);
    this.#backoff = createBackoff(runtime.random, firstRetryMs, longestRetryMs);
    this.#switchSubscription = session.onSwitch(() => this.#reopen());
    void this.#connect();
  }

  /** Records a successful commit of this node. A watch that does not deliver it soon is replaced. */
  expect(revision: number, changes: readonly CoordinatorChange[]): void {
    // Deleting a key that does not exist causes no event.
    const causesEvent = changes.some(({ key, value }) => value !== undefined && key.startsWith(this.#options.prefix));
    if (causesEvent && this.#watch !== undefined && revision > this.#writtenRevision) {
      this.#writtenRevision = BigInt(revision);
      this.#checkLagAfter(this.#lagLimitMs);
    }
  }

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
    this.#switchSubscription[Symbol.dispose]();
    this.#closeWatch();
  }

  async #connect(): Promise<void> {
    const { session } = this.#options;
    try {
      if (this.#position !== undefined && !(await this.#canResume(this.#position))) {
        this.#position = undefined;
      }
      while (this.#position === undefined && !this.#schedule.hasEnded) {
        await this.#readPage();
      }
      const { member } = session;
      const metadata = await session.metadata(member, session.memberTimeoutMs);
      if (this.#position !== undefined && !this.#schedule.hasEnded) {
        this.#startWatch({ member, stream: member.clients.watch.watch(metadata), silentChecks: 0 }, this.#position);
      }
    } catch (error) {
      this.#retry(error as EtcdError);
    }
  }

  /**
   * Whether etcd still has the history that led to a position. A restored etcd can have the same cluster id and can already have
   * passed the revision, but then it has written other entries. The read also moves the session to a member that works.
   */
  async #canResume({ clusterId, revision, newest }: Position): Promise<boolean> {
    const request = range({ key: newest?.key ?? this.#range.key, limit: 1n, revision });
    try {
      const { header, kvs } = await this.#options.session.repeat((to) => to.send(request));
      return header?.clusterId === clusterId && (newest === undefined || isSameWrite(newest, kvs[0]));
    } catch (error) {
      if (isRevisionMissing(error as EtcdError)) {
        return false;
      }
      throw error;
    }
  }

  /** Reads the next page of the complete read, and delivers all entries after the last one. */
  async #readPage(): Promise<void> {
    const { root, listener } = this.#options;
    this.#read ??= { position: undefined, nextKey: this.#range.key, entries: [] };
    const read = this.#read;
    const { header, kvs, more } = await this.#requestPage(read);
    const { clusterId = 0n, revision = 0n } = header ?? {};
    const position = read.position ?? { clusterId, revision, newest: undefined };
    if (position.clusterId !== clusterId) {
      this.#read = undefined;
      return;
    }
    read.position = { ...position, newest: kvs.reduce(newerOf, position.newest) };
    read.entries.push(...kvs.filter((found) => this.#wants(found)).map((found) => toEntry(root, found)));
    const last = kvs.at(-1);
    if (more && last !== undefined) {
      read.nextKey = Buffer.concat([last.key, Buffer.of(0)]);
    } else if (!this.#schedule.hasEnded) {
      this.#read = undefined;
      this.#position = read.position;
      listener.update({
        revision: Number(position.revision),
        isComplete: true,
        entries: read.entries,
        deletedKeys: [],
      });
    }
  }

  async #requestPage({ nextKey, position }: PagedRead): Promise<etcd.RangeResponse> {
    const request = range({
      key: nextKey,
      rangeEnd: this.#range.rangeEnd,
      limit: BigInt(this.#pageEntries),
      revision: position?.revision ?? 0n,
    });
    const { session, root } = this.#options;
    const member = await findMember(session, root);
    try {
      const page = await session.attempt(member, pageLimitMs, (to) => to.send(request));
      const sizeBytes = page.kvs.reduce((sum, { key, value }) => sum + key.length + value.length, 1);
      this.#resizePages(Math.min(2, pageBytes / sizeBytes));
      return page;
    } catch (error) {
      if (isRevisionMissing(error as EtcdError)) {
        this.#read = undefined;
      } else {
        this.#resizePages(1 / 2);
      }
      throw error;
    }
  }

  #resizePages(factor: number): void {
    this.#pageEntries = Math.min(pageEntries.most, Math.max(pageEntries.least, Math.floor(this.#pageEntries * factor)));
  }

  #wants({ key }: etcd.KeyValue): boolean {
    return this.#options.listener.wants(key.toString().slice(this.#options.root.length));
  }

  #startWatch(watch: Watch, { revision }: Position): void {
    const { stream } = watch;
    this.#watch = watch;
    stream.on('data', (response: etcd.WatchResponse) => this.#receive(watch, response));
    stream.on('error', (error: EtcdError) => this.#fail(watch, error));
    // gRPC emits `status` also for a stream that ends without an error.
    stream.on('status', ({ details }: StatusObject) => this.#fail(watch, watchError(details)));
    stream.write({ requestUnion: { $case: 'createRequest', value: { ...this.#range, startRevision: revision + 1n } } });
    this.#schedule.every(checkIntervalMs, () => this.#checkLiveness(watch), 'liveness');
  }

  /**
   * A stalled member keeps its connections open; only missing responses reveal it. Counting checks instead of time keeps a
   * stalled event loop from blaming the member.
   */
  #checkLiveness(watch: Watch): boolean {
    if (watch.silentChecks >= maxSilentChecks) {
      this.#fail(watch, watchError('no answer in time'));
      return false;
    }
    if (watch.silentChecks > 0) {
      watch.stream.write({ requestUnion: { $case: 'progressRequest', value: {} } });
    }
    watch.silentChecks += 1;
    return true;
  }

  /** Replaces the watch unless it delivers within `delayMs` what this node has written so far, or is catching up. */
  #checkLagAfter(delayMs: number): void {
    const { clock } = this.#options.runtime;
    const position = this.#position;
    if (position === undefined || position.revision >= this.#writtenRevision) {
      return;
    }
    const dueMs = clock.monotonicMs() + delayMs;
    const check = () => {
      const lateMs = clock.monotonicMs() - dueMs;
      // After a stall of the event loop, timers run before the events that have arrived meanwhile are read.
      if (this.#position !== position || lateMs > firstLagLimitMs / 5) {
        this.#checkLagAfter(this.#lagLimitMs);
      } else {
        this.#lagLimitMs = Math.min(2 * this.#lagLimitMs, longestLagLimitMs);
        this.#reopen();
      }
    };
    this.#schedule.within(delayMs, check, 'lag');
  }

  #receive(watch: Watch, { canceled, cancelReason, compactRevision, created, events }: etcd.WatchResponse): void {
    if (watch !== this.#watch) {
      return;
    }
    watch.silentChecks = 0;
    if (compactRevision > 0n) {
      this.#position = undefined;
      this.#reopen();
    } else if (canceled) {
      this.#fail(watch, watchError(cancelReason));
    } else if (created) {
      this.#backoff.reset();
      this.#hasWarned = false;
    } else if (events.length > 0 && this.#position !== undefined) {
      this.#deliver(events, this.#position);
    }
  }

  /** etcd sends all events of a revision in one response, since the watch does not allow fragments. */
  #deliver(events: readonly etcd.Event[], position: Position): void {
    const { root, listener } = this.#options;
    let { revision, newest } = position;
    const changes = new Map<string, CoordinatorEntry | undefined>();
    for (const { type, kv } of events) {
      if (kv === undefined) {
        continue;
      }
      revision = kv.modRevision;
      if (type !== deleteEvent) {
        newest = kv;
      } else if (newest?.key.equals(kv.key)) {
        newest = undefined;
      }
      if (this.#wants(kv)) {
        const entry = toEntry(root, kv);
        changes.set(entry.key, type === deleteEvent ? undefined : entry);
      }
    }
    this.#position = { clusterId: position.clusterId, revision, newest };
    this.#lagLimitMs = firstLagLimitMs;
    this.#schedule.cancel('lag');
    this.#checkLagAfter(this.#lagLimitMs);
    listener.update({
      revision: Number(revision),
      isComplete: false,
      entries: [...changes.values()].filter((entry) => entry !== undefined),
      deletedKeys: [...changes.keys()].filter((key) => changes.get(key) === undefined),
    });
  }

  /** Replaces the watch at once by one on the member that the session uses now. */
  #reopen(): void {
    if (this.#watch !== undefined) {
      this.#closeWatch();
      this.#schedule.after(0, () => void this.#connect(), 'connect');
    }
  }

  #fail(watch: Watch, error: EtcdError): void {
    if (watch !== this.#watch) {
      return;
    }
    const { session } = this.#options;
    this.#closeWatch();
    if (isTooLarge(error)) {
      // The missed events do not fit into one response, but the current state can be read in pages.
      this.#position = undefined;
    } else if (failureKind(error) === 'authenticate') {
      session.forgetToken();
    } else {
      session.switchFrom(watch.member);
    }
    if (isConnectionFailure(error)) {
      watch.member.disconnect(error);
    }
    this.#retry(error);
  }

  #closeWatch(): void {
    const watch = this.#watch;
    this.#watch = undefined;
    this.#writtenRevision = 0n;
    this.#schedule.cancel('liveness');
    this.#schedule.cancel('lag');
    watch?.stream.cancel();
  }

  #retry(error: EtcdError): void {
    if (!this.#hasWarned && !this.#schedule.hasEnded) {
      this.#hasWarned = true;
      this.#options.runtime.logger.warn({ reason: reasonOf(error) }, 'lost the watch on etcd; reconnecting');
    }
    this.#schedule.after(this.#backoff.nextDelayMs(), () => void this.#connect(), 'connect');
  }
}

/** Builds the error for a watch that has ended without an error from gRPC. */
function watchError(reason: string): EtcdError {
  const code = status.FAILED_PRECONDITION;
  return Object.assign(new Error(reason), { code, details: reason, metadata: new Metadata() });
}

function newerOf(one: etcd.KeyValue | undefined, other: etcd.KeyValue): etcd.KeyValue {
  return one !== undefined && one.modRevision > other.modRevision ? one : other;
}

function isSameWrite(known: etcd.KeyValue, found: etcd.KeyValue | undefined): boolean {
  return found?.modRevision === known.modRevision && found.value.equals(known.value);
}
