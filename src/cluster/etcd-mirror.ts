/**
 * Keeps a listener up to date with all keys under a prefix in etcd, through broken connections, compactions and restores from a backup.
 * "Member" here means a server of the etcd cluster.
 */
import { type ClientDuplexStream, Metadata, type StatusObject, status } from '@grpc/grpc-js';
import type { etcd } from '../proto/interface.ts';
import { type Backoff, createBackoff, type Runtime, Schedule } from '../runtime/interface.ts';
import type { CoordinatorChange, CoordinatorEntry, MirrorListener } from './coordinator.ts';
import { findMemberWithQuorum, keyRange, rangeRequest, toEntry } from './etcd-requests.ts';
import {
  describeEtcdError,
  type EtcdError,
  type EtcdMember,
  type EtcdSession,
  failureKind,
  isConnectionFailure,
  isResponseTooLarge,
  isRevisionMissing,
} from './etcd-session.ts';

/**
 * Size of a page of the complete read. etcd counts all remaining keys for each page, so pages should be large, but a node does
 * nothing else while it decodes one. A page that fails is halved.
 */
const targetPageBytes = 4 * 1024 * 1024;
const entriesPerPage = { initial: 1_000, min: 16, max: 16_000 } as const;
/** Time limit of a page in milliseconds, which takes longer than other calls. */
const pageTimeoutMs = 10_000;
/** Milliseconds between liveness checks of a watch, and the number of silent ones after which its member is replaced. */
const checkIntervalMs = 1_000;
const maxSilentChecks = 3;
/** Milliseconds within which a watch must deliver a commit of this node. Doubles each time that a new watch does not help. */
const initialLagLimitMs = 250;
const maxLagLimitMs = 4_000;
/** Backoff in milliseconds before a broken watch is opened again. */
const initialRetryMs = 20;
const maxRetryMs = 1_000;

/** Value of etcd's enum EventType. */
const deleteEvent = 1;

interface EtcdMirrorOptions {
  readonly session: EtcdSession;
  readonly runtime: Runtime;
  /** Prefix of all keys of the coordinator, which the listener does not see. */
  readonly rootPrefix: string;
  readonly prefix: string;
  readonly listener: MirrorListener;
}

/** The point in etcd's history that the listener has reached. */
interface HistoryPosition {
  readonly clusterId: bigint;
  readonly revision: bigint;
  /** The most recently written entry that exists at that revision, if known. A restored etcd is detected by lacking this write. */
  readonly newestEntry: etcd.KeyValue | undefined;
}

/** A complete read in progress. It continues with its next page after a failure. */
interface PagedRead {
  position: HistoryPosition | undefined;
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
  readonly #keyRange: ReturnType<typeof keyRange>;
  readonly #schedule: Schedule;
  readonly #backoff: Backoff;
  readonly #switchSubscription: Disposable;
  /** Undefined while a complete read is needed. */
  #position: HistoryPosition | undefined;
  #pagedRead: PagedRead | undefined;
  #entriesPerPage: number = entriesPerPage.initial;
  #watch: Watch | undefined;
  /** Highest revision that this node has written under the prefix since the watch was opened. */
  #writtenRevision = 0n;
  #lagLimitMs = initialLagLimitMs;
  #hasWarned = false;

  constructor(options: EtcdMirrorOptions) {
    const { session, runtime, rootPrefix, prefix } = options;
    this.#options = options;
    this.#keyRange = keyRange(rootPrefix + prefix);
    this.#schedule = new Schedule(runtime.timers);
    this.#backoff = createBackoff(runtime.random, initialRetryMs, maxRetryMs);
    // The watch moves along when the session fails over to another member.
    this.#switchSubscription = session.onSwitch(() => this.#reopenWatch());
    void this.#connect();
  }

  /** Records a successful commit of this node. A watch that does not deliver it soon is replaced. */
  expectCommit(revision: number, changes: readonly CoordinatorChange[]): void {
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
      const { currentMember } = session;
      const metadata = await session.requestMetadata(currentMember, session.memberTimeoutMs);
      if (this.#position !== undefined && !this.#schedule.hasEnded) {
        this.#startWatch(
          { member: currentMember, stream: currentMember.clients.watch.watch(metadata), silentChecks: 0 },
          this.#position,
        );
      }
    } catch (error) {
      this.#reconnectAfterBackoff(error as EtcdError);
    }
  }

  /**
   * Whether etcd still has the history that led to a position. A restored etcd can have the same cluster id and can already have
   * passed the revision, but then it has written other entries. The read also moves the session to a member that works.
   */
  async #canResume({ clusterId, revision, newestEntry }: HistoryPosition): Promise<boolean> {
    const request = rangeRequest({ key: newestEntry?.key ?? this.#keyRange.key, limit: 1n, revision });
    try {
      const { header, kvs } = await this.#options.session.withFailover((to) => to.send(request));
      return header?.clusterId === clusterId && (newestEntry === undefined || isSameWrite(newestEntry, kvs[0]));
    } catch (error) {
      if (isRevisionMissing(error as EtcdError)) {
        return false;
      }
      throw error;
    }
  }

  /** Reads the next page of the complete read, and delivers all entries after the last one. */
  async #readPage(): Promise<void> {
    const { rootPrefix, listener } = this.#options;
    this.#pagedRead ??= { position: undefined, nextKey: this.#keyRange.key, entries: [] };
    const read = this.#pagedRead;
    const { header, kvs, more } = await this.#requestPage(read);
    const { clusterId = 0n, revision = 0n } = header ?? {};
    const position = read.position ?? { clusterId, revision, newestEntry: undefined };
    if (position.clusterId !== clusterId) {
      this.#pagedRead = undefined;
      return;
    }
    read.position = { ...position, newestEntry: kvs.reduce(newerOf, position.newestEntry) };
    read.entries.push(
      ...kvs.filter((found) => this.#isWantedByListener(found)).map((found) => toEntry(rootPrefix, found)),
    );
    const last = kvs.at(-1);
    if (more && last !== undefined) {
      read.nextKey = Buffer.concat([last.key, Buffer.of(0)]);
    } else if (!this.#schedule.hasEnded) {
      this.#pagedRead = undefined;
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
    const request = rangeRequest({
      key: nextKey,
      rangeEnd: this.#keyRange.rangeEnd,
      limit: BigInt(this.#entriesPerPage),
      // Revision 0 reads the newest state. Later pages use the revision of the first.
      revision: position?.revision ?? 0n,
    });
    const { session, rootPrefix } = this.#options;
    const member = await findMemberWithQuorum(session, rootPrefix);
    try {
      const page = await session.runOnMember(member, pageTimeoutMs, (to) => to.send(request));
      const sizeBytes = page.kvs.reduce((sum, { key, value }) => sum + key.length + value.length, 1);
      this.#resizePages(Math.min(2, targetPageBytes / sizeBytes));
      return page;
    } catch (error) {
      if (isRevisionMissing(error as EtcdError)) {
        this.#pagedRead = undefined;
      } else {
        this.#resizePages(1 / 2);
      }
      throw error;
    }
  }

  #resizePages(factor: number): void {
    this.#entriesPerPage = Math.min(
      entriesPerPage.max,
      Math.max(entriesPerPage.min, Math.floor(this.#entriesPerPage * factor)),
    );
  }

  #isWantedByListener({ key }: etcd.KeyValue): boolean {
    return this.#options.listener.wantsKey(key.toString().slice(this.#options.rootPrefix.length));
  }

  #startWatch(watch: Watch, { revision }: HistoryPosition): void {
    const { stream } = watch;
    this.#watch = watch;
    stream.on('data', (response: etcd.WatchResponse) => this.#onWatchResponse(watch, response));
    stream.on('error', (error: EtcdError) => this.#onWatchFailed(watch, error));
    // gRPC emits `status` also for a stream that ends without an error.
    stream.on('status', ({ details }: StatusObject) => this.#onWatchFailed(watch, watchError(details)));
    stream.write({
      requestUnion: { $case: 'createRequest', value: { ...this.#keyRange, startRevision: revision + 1n } },
    });
    this.#schedule.every(checkIntervalMs, () => this.#checkLiveness(watch), 'liveness');
  }

  /**
   * A stalled member keeps its connections open; only missing responses reveal it. Counting checks instead of time keeps a
   * stalled event loop from blaming the member.
   */
  #checkLiveness(watch: Watch): boolean {
    if (watch.silentChecks >= maxSilentChecks) {
      this.#onWatchFailed(watch, watchError('no answer in time'));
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
      if (this.#position !== position || lateMs > initialLagLimitMs / 5) {
        this.#checkLagAfter(this.#lagLimitMs);
      } else {
        this.#lagLimitMs = Math.min(2 * this.#lagLimitMs, maxLagLimitMs);
        this.#reopenWatch();
      }
    };
    // `within` does nothing if the timer named 'lag' is already set, so further commits do not postpone the check.
    this.#schedule.within(delayMs, check, 'lag');
  }

  #onWatchResponse(
    watch: Watch,
    { canceled, cancelReason, compactRevision, created, events }: etcd.WatchResponse,
  ): void {
    if (watch !== this.#watch) {
      return;
    }
    watch.silentChecks = 0;
    if (compactRevision > 0n) {
      this.#position = undefined;
      this.#reopenWatch();
    } else if (canceled) {
      this.#onWatchFailed(watch, watchError(cancelReason));
    } else if (created) {
      this.#backoff.reset();
      this.#hasWarned = false;
    } else if (events.length > 0 && this.#position !== undefined) {
      this.#deliverEvents(events, this.#position);
    }
  }

  /** etcd sends all events of a revision in one response, since the watch does not allow fragments. */
  #deliverEvents(events: readonly etcd.Event[], position: HistoryPosition): void {
    const { rootPrefix, listener } = this.#options;
    let { revision, newestEntry } = position;
    const changes = new Map<string, CoordinatorEntry | undefined>();
    for (const { type, kv } of events) {
      if (kv === undefined) {
        continue;
      }
      revision = kv.modRevision;
      if (type !== deleteEvent) {
        newestEntry = kv;
      } else if (newestEntry?.key.equals(kv.key)) {
        newestEntry = undefined;
      }
      if (this.#isWantedByListener(kv)) {
        const entry = toEntry(rootPrefix, kv);
        changes.set(entry.key, type === deleteEvent ? undefined : entry);
      }
    }
    this.#position = { clusterId: position.clusterId, revision, newestEntry };
    this.#lagLimitMs = initialLagLimitMs;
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
  #reopenWatch(): void {
    if (this.#watch !== undefined) {
      this.#closeWatch();
      this.#schedule.after(0, () => void this.#connect(), 'connect');
    }
  }

  #onWatchFailed(watch: Watch, error: EtcdError): void {
    if (watch !== this.#watch) {
      return;
    }
    const { session } = this.#options;
    this.#closeWatch();
    if (isResponseTooLarge(error)) {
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
    this.#reconnectAfterBackoff(error);
  }

  #closeWatch(): void {
    const watch = this.#watch;
    this.#watch = undefined;
    this.#writtenRevision = 0n;
    this.#schedule.cancel('liveness');
    this.#schedule.cancel('lag');
    watch?.stream.cancel();
  }

  #reconnectAfterBackoff(error: EtcdError): void {
    if (!this.#hasWarned && !this.#schedule.hasEnded) {
      this.#hasWarned = true;
      this.#options.runtime.logger.warn({ reason: describeEtcdError(error) }, 'lost the watch on etcd; reconnecting');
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
