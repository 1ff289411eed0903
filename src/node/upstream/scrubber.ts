/** Background comparison of a replica with its upstream and the adapter that lets a local database be one side of a comparison. */
import type { Database, SnapshotCall, SnapshotCalls } from '../../database/interface.ts';
import { asQuorateError, errorCodes, QuorateError } from '../../errors/interface.ts';
import {
  type ComparedNode,
  type Comparison,
  type ComparisonCursor,
  compareNodes,
  differingParts,
} from '../../grpc-client/interface.ts';
import type { ReplicatorStatus } from '../../replication/interface.ts';
import type { Runtime } from '../../runtime/interface.ts';
import type { UpstreamClients } from './upstream-clients.ts';

/**
 * A step compares as many bytes as the rate limit allows in this many milliseconds, without a pause and at low priority. Steps are large
 * because pinning a snapshot slows writers more than reading it does.
 */
const stepBudgetMs = 10_000;

/** Maximum time in milliseconds that a step keeps snapshots pinned; meanwhile, SQLite cannot shorten its WAL. */
const maxStepMs = 10_000;

/** Bytes of rows per request to a node; small, so that a step ends soon after its time. */
const maxRequestBytes = 1024 * 1024;

/** Minimum pause between two steps, in milliseconds. */
const stepIntervalMs = 500;

/**
 * The share of the pause before a step in which nothing must be written for it to need no marker. If all of the pause counted, the markers
 * of two replicas would make each other necessary forever, and each would be uploaded to the backup.
 */
const quietShareOfPause = 0.02;

/** Maximum number of differing rows to count; one is enough for an alarm. */
const maxDifferences = 100;

const millisecondsPerSecond = 1_000;

interface ScrubberOptions {
  readonly runtime: Runtime;
  readonly database: string;
  readonly localNode: ComparedNode;
  /** Runs an action with the upstream. */
  readonly withUpstream: <T>(action: (upstream: ComparedNode) => Promise<T>) => Promise<T>;
  /** Whether the replica is streaming, so that comparing makes sense. */
  readonly isFollowing: () => boolean;
  /** The last applied transaction if the replica has caught up with its upstream; undefined while it lags. */
  readonly caughtUpTxId: () => number | undefined;
  /** The last applied transaction when the replica was opened; 0 for a new one. */
  readonly openedAtTxId: number;
  /** Size of the database in bytes. */
  readonly databaseBytes: () => number;
  /** Current number of milliseconds between two scrubs. */
  readonly intervalMs: () => number;
  readonly bytesPerSecond: number;
  /** Called with what a step has found. */
  readonly onDifference: (message: string) => void;
  /** Called when a whole scrub has found no difference. */
  readonly onEqual: () => void;
  /** Whether the last difference is unresolved. A snapshot that replaces the content resolves it without a scrub. */
  readonly isDifferenceOpen: () => boolean;
}

/** Result of scrubbing a replica. */
export interface ScrubStatus {
  /** Completed scrubs of the whole database since the replica started to follow. */
  readonly rounds: number;
  /** Milliseconds since 1970 at the end of the last scrub; 0 before. */
  readonly finishedAtMs: number;
  /** Whether a scrub is running. */
  readonly running: boolean;
  /** Duration of the last scrub in milliseconds; 0 before. */
  readonly durationMs: number;
  /** Start of the next scrub in milliseconds since 1970; 0 while one is running. */
  readonly nextAtMs: number;
  /** Expected milliseconds between the ends of two scrubs, from the size of the database and the options. */
  readonly periodMs: number;
  /** Differences found in the previous or the current scrub, whichever is higher. */
  readonly differences: number;
  /** The difference from the upstream, if any. */
  readonly alarm: QuorateError | undefined;
  /** Milliseconds since 1970 of the alarm; 0 without one. */
  readonly alarmAtMs: number;
}

/**
 * Scrubbing: compares a replica with its upstream in the background at a limited rate. It finds differences that replication does not
 * notice, such as manually changed rows or damaged pages, although two nodes at the same position must have the same content. The work is
 * split into steps, each at its own transaction, because a pinned snapshot keeps SQLite from shortening its WAL.
 *
 * Both nodes must pin the same transaction. Under writes, a marker in the log selects one. Without writes, they are at the same transaction
 * already and are compared directly, so that markers do not make the log of an unused database grow.
 */
export class Scrubber implements AsyncDisposable {
  readonly #options: ScrubberOptions;
  readonly #stopController = new AbortController();
  #restartController = new AbortController();
  #loop: Promise<void> | undefined;
  #cursor: ComparisonCursor | undefined;
  /** The value of `caughtUpTxId` shortly before the next step. If it is unchanged afterwards, nothing was written. */
  #txIdBeforeStep: number | undefined;
  /** When the rate limit allows the next step, by the monotonic clock. */
  #throttledUntilMs = 0;
  #differences = 0;
  #previousDifferences = 0;
  #completedScrubs = 0;
  #finishedAtMs = 0;
  #durationMs = 0;
  #beganAtMs: number | undefined;
  #nextAtMs = 0;
  #alarm: QuorateError | undefined;
  #alarmAtMs = 0;
  /** Error of the last step, so that it is logged only once. */
  #lastError = '';

  constructor(options: ScrubberOptions) {
    this.#options = options;
  }

  start(): void {
    this.#loop ??= this.#run();
  }

  /** The difference from the upstream, if any, and its time. */
  get currentAlarm(): Pick<ScrubStatus, 'alarm' | 'alarmAtMs'> {
    return { alarm: this.#options.isDifferenceOpen() ? this.#alarm : undefined, alarmAtMs: this.#alarmAtMs };
  }

  status(): ScrubStatus {
    const { intervalMs, bytesPerSecond, databaseBytes } = this.#options;
    const differences = this.#options.isDifferenceOpen() ? Math.max(this.#differences, this.#previousDifferences) : 0;
    const running = this.#beganAtMs !== undefined;
    return {
      running,
      rounds: this.#completedScrubs,
      finishedAtMs: this.#finishedAtMs,
      durationMs: this.#durationMs,
      nextAtMs: running ? 0 : this.#nextAtMs,
      periodMs: intervalMs() + (databaseBytes() / bytesPerSecond) * millisecondsPerSecond,
      differences,
      ...this.currentAlarm,
    };
  }

  async #run(): Promise<void> {
    const { intervalMs, runtime } = this.#options;
    // Spreads the load of replicas that started together.
    const firstDelayMs = intervalMs() * (0.5 + runtime.random.next() / 2);
    for (let waitMs = firstDelayMs; await this.#waitForNextStep(waitMs); ) {
      const pauseMs = (await this.#runStep()) ? intervalMs() : stepIntervalMs;
      waitMs = Math.max(pauseMs, this.#throttledUntilMs - runtime.clock.monotonicMs());
    }
  }

  /** Whether the replica has changed since it was opened, and no scrub was completed. */
  get needsFirstScrub(): boolean {
    const { caughtUpTxId, openedAtTxId } = this.#options;
    // A new replica needs no scrub, because its snapshot was verified by a checksum.
    return this.#completedScrubs === 0 && openedAtTxId !== 0 && ![undefined, openedAtTxId].includes(caughtUpTxId());
  }

  /** Begins the first scrub now, because the replica will be closed after it. */
  startFirstScrub(): void {
    if (this.#beganAtMs === undefined) {
      this.restart();
    }
  }

  /** Restarts scrubbing at once, because a repair may have changed the result. */
  restart(): void {
    this.#restartController.abort();
  }

  /** Waits for the next step or a restart; returns false when scrubbing ends. */
  async #waitForNextStep(delayMs: number): Promise<boolean> {
    const { timers, clock } = this.#options.runtime;
    this.#nextAtMs = clock.nowMs() + delayMs;
    // Either signal only ends the wait.
    const signal = AbortSignal.any([this.#stopController.signal, this.#restartController.signal]);
    await timers.sleep(delayMs * (1 - quietShareOfPause), signal).catch(() => {});
    if (!signal.aborted) {
      this.#txIdBeforeStep = this.#options.caughtUpTxId();
      await timers.sleep(delayMs * quietShareOfPause, signal).catch(() => {});
    }
    if (this.#restartController.signal.aborted) {
      this.#restartController = new AbortController();
      this.#txIdBeforeStep = this.#options.caughtUpTxId();
      this.#cursor = undefined;
      this.#beganAtMs = undefined;
      this.#differences = 0;
    }
    return !this.#stopController.signal.aborted;
  }

  /** Runs one step; returns true if the scrub is complete or cannot continue now. */
  async #runStep(): Promise<boolean> {
    const { runtime, database, isFollowing, withUpstream } = this.#options;
    if (!isFollowing()) {
      return true;
    }
    this.#beganAtMs ??= runtime.clock.monotonicMs();
    try {
      const work = withUpstream((upstream) => this.#compareAtCommonPosition(upstream));
      const comparison = await this.#unlessStopped(work);
      this.#recordResult(comparison);
      this.#lastError = '';
      return comparison.next === undefined;
    } catch (error) {
      const { code, message } = asQuorateError(error);
      const isTemporary = errorCodes[code].retry !== undefined;
      const isExpectedOrRepeated = isTemporary || code === 'NOT_IMPLEMENTED' || this.#lastError === message;
      this.#lastError = message;
      runtime.logger[isExpectedOrRepeated ? 'debug' : 'warn'](
        { database, code, error: message },
        'could not compare the replica with its upstream',
      );
      this.#beganAtMs = undefined;
      return true;
    }
  }

  /** Compares the nodes directly if nothing was written for a while, otherwise at a marker in the log. */
  async #compareAtCommonPosition(upstream: ComparedNode): Promise<Comparison> {
    const caughtUpTxId = this.#options.caughtUpTxId();
    if (caughtUpTxId === undefined || caughtUpTxId !== this.#txIdBeforeStep) {
      return await this.#compare(upstream, { atMarker: true });
    }
    try {
      return await this.#compare(upstream, { atMarker: false });
    } catch (error) {
      if (asQuorateError(error).code === 'WAIT_TIMEOUT') {
        return await this.#compare(upstream, { atMarker: true });
      }
      throw error;
    }
  }

  /** Stopping does not wait for the network: a running comparison releases its snapshots by itself. */
  async #unlessStopped<T>(work: Promise<T>): Promise<T> {
    const stopped = Promise.withResolvers<never>();
    const stop = () => stopped.reject(new QuorateError('CANCELLED', 'scrubbing was stopped'));
    const { signal } = this.#stopController;
    signal.addEventListener('abort', stop, { once: true });
    try {
      return await Promise.race([work, stopped.promise]);
    } finally {
      signal.removeEventListener('abort', stop);
    }
  }

  async #compare(upstream: ComparedNode, { atMarker }: { readonly atMarker: boolean }): Promise<Comparison> {
    const { localNode, runtime, bytesPerSecond } = this.#options;
    const beganMs = runtime.clock.monotonicMs();
    const bytesPerMs = bytesPerSecond / millisecondsPerSecond;
    const comparison = await compareNodes({
      here: localNode,
      reference: upstream,
      // `writer` writes the marker, `still` compares the current states without one, and `content` would fetch the full rows.
      writer: upstream,
      still: !atMarker,
      marker: Buffer.from(runtime.random.bytes(16)).toString('hex'),
      maxDifferences,
      content: false,
      from: this.#cursor,
      stepBytes: maxRequestBytes,
      mayGoOn: (sizeBytes) =>
        sizeBytes < bytesPerMs * stepBudgetMs &&
        runtime.clock.monotonicMs() < beganMs + maxStepMs &&
        !this.#stopController.signal.aborted,
    });
    this.#throttledUntilMs = beganMs + comparison.sizeBytes / bytesPerMs;
    return comparison;
  }

  #recordResult(comparison: Comparison): void {
    const { runtime, database } = this.#options;
    this.#cursor = comparison.next;
    this.#differences += comparison.differences.length;
    if (comparison.differences.length > 0) {
      this.#alarm = alarmOf(database, comparison);
      this.#alarmAtMs = runtime.clock.nowMs();
      runtime.logger.error({ database, ...this.#alarm.details }, this.#alarm.message);
      this.#options.onDifference(`differs from its upstream in ${differingParts(comparison.differences)}`);
    }
    if (comparison.next === undefined) {
      if (this.#differences === 0) {
        this.#alarm = undefined;
        this.#options.onEqual();
      }
      this.#previousDifferences = this.#differences;
      this.#differences = 0;
      this.#completedScrubs += 1;
      this.#finishedAtMs = runtime.clock.nowMs();
      this.#durationMs = runtime.clock.monotonicMs() - (this.#beganAtMs ?? runtime.clock.monotonicMs());
      this.#beganAtMs = undefined;
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#stopController.abort();
    await this.#loop;
  }
}

function alarmOf(database: string, { txId, differences, ranges }: Comparison): QuorateError {
  const tables = differingParts(differences);
  return new QuorateError('DIVERGED', `${database} differs from its upstream at transaction ${txId}: ${tables}`, {
    hint: `Find the rows: quorate verify ${database}. Either copy may be the right one. On the primary: quorate repair ${database} --trust NODE`,
    details: { txId, differences: differences.length, ranges: ranges.length },
  });
}

/** A local database as one side of a comparison. */
export class LocalComparedNode implements ComparedNode {
  readonly #database: Database;
  readonly #replicatorStatus: () => ReplicatorStatus | undefined;
  readonly #upstreams: UpstreamClients;
  readonly #refresh: () => Promise<void>;

  /** @param refresh refreshes a replica with a schedule */
  constructor(
    database: Database,
    replication: () => ReplicatorStatus | undefined,
    upstreams: UpstreamClients,
    refresh: () => Promise<void> = async () => {},
  ) {
    this.#database = database;
    this.#replicatorStatus = replication;
    this.#upstreams = upstreams;
    this.#refresh = refresh;
  }

  async prepare(marker: string, { acceptsStopped = false } = {}): Promise<Uint8Array> {
    const { databaseId, name } = this.#database;
    if (databaseId === undefined) {
      throw new QuorateError('UNAVAILABLE', `replica ${name} has not connected to its upstream yet`);
    }
    const { state, reason, lastError } = this.#replicatorStatus() ?? { state: 'streaming', reason: '' };
    if (!acceptsStopped && (state === 'diverged' || state === 'refused')) {
      throw new QuorateError(
        state === 'diverged' ? 'DIVERGED' : 'UNAVAILABLE',
        `replica ${name} is ${state}: ${reason}`,
        {
          hint: `It cannot reach the transaction of the other node. ${lastError?.hint ?? 'See its status.'}`,
        },
      );
    }
    // Refresh a scheduled replica now, so that the next refresh, which receives the marker, is short and does not replace the file.
    await this.#refreshScheduled();
    await this.#database.verifications.prepare(marker);
    return databaseId;
  }

  async #refreshScheduled(): Promise<void> {
    if (this.#replicatorStatus()?.refresh !== undefined) {
      await this.#refresh();
    }
  }

  /** A replica forwards the request towards the primary. */
  writeMarker(marker: string): Promise<number> {
    return this.#database.settings.role === 'primary'
      ? this.#database.verifications.writeMarker(marker)
      : this.#upstreams.use(this.#database, (client, name) => client.verification.database(name).writeMarker(marker));
  }

  pin(marker: string): Promise<number> {
    return this.#database.verifications.pin(marker);
  }

  async ask<K extends SnapshotCall>(
    marker: string,
    call: K,
    request: SnapshotCalls[K]['request'],
  ): Promise<SnapshotCalls[K]['answer']> {
    if (call === 'overview') {
      await this.#refreshScheduled();
    }
    return await this.#database.verifications.querySnapshot(marker, call, request);
  }

  end(marker: string): Promise<void> {
    return this.#database.verifications.end(marker);
  }
}
