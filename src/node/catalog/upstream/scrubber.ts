/** The background comparison of one replica with its upstream. `scrub-scheduler.ts` decides when it runs. */
import { asQuorateError, type ErrorCode, errorCodes, QuorateError } from '../../../errors/interface.ts';
import {
  type ComparedNode,
  type Comparison,
  type ComparisonCursor,
  compareNodes,
  differingParts,
} from '../../../grpc-client/interface.ts';
import { inTime, type Runtime } from '../../../runtime/interface.ts';

/**
 * A step compares as many bytes as the rate limit allows in this many milliseconds, without a pause and at low priority. Steps are large
 * because pinning a snapshot slows writers more than reading it does.
 */
const stepBudgetMs = 10_000;

/** Maximum time in milliseconds that a step keeps snapshots pinned; meanwhile, SQLite cannot shorten its WAL. */
const maxStepMs = 10_000;

/** After this many milliseconds, a step whose upstream does not answer is abandoned, so that other replicas get their turn. */
const stepTimeoutMs = 45_000;

/** Bytes of rows per request to a node; small, so that a step ends soon after its time. */
const maxRequestBytes = 1024 * 1024;

/** Maximum number of differing rows to count; one is enough for an alarm. */
const maxDifferences = 100;

const millisecondsPerSecond = 1_000;

/** Errors of a comparison of closed copies that opening them avoids: they are at different transactions, or one has an earlier version. */
const codesForOpenCopies: ReadonlySet<ErrorCode> = new Set(['WAIT_TIMEOUT', 'NOT_IMPLEMENTED']);

/** What a scrubber needs from its replica, which may be open or idle. */
export interface ScrubbedReplica {
  readonly name: string;
  readonly localNode: ComparedNode;
  readonly isOpen: boolean;
  /** The last transaction in its SQLite file. */
  readonly appliedTxId: number;
  readonly sizeBytes: number;
  /** Whether it is connected to a copy with which it can be compared now. */
  readonly isFollowing: boolean;
  /** Whether it has all transactions of its upstream. */
  readonly isCaughtUp: boolean;
  /** Whether the last difference is unresolved. A snapshot that replaces the content resolves it without a scrub. */
  readonly isDifferenceOpen: boolean;
  /** Stays the same object until the replica is opened, closed or reconfigured, which can outdate a running comparison. */
  readonly replication: object | undefined;
  /** Runs an action with the upstream. */
  withUpstream<T>(action: (upstream: ComparedNode) => Promise<T>): Promise<T>;
  /** Opens an idle replica, and waits briefly until it follows its upstream. */
  open(): Promise<void>;
  /** Called with what a step has found. */
  onDifference(message: string): void;
  /** Called when a whole scrub has found no difference. */
  onEqual(scrub: CompletedScrub): void;
}

/** The last scrub that has found no difference. An idle database keeps it across restarts. */
export interface CompletedScrub {
  /** The transaction at which it began. */
  readonly txId: number;
  /** Milliseconds since 1970. */
  readonly finishedAtMs: number;
  readonly durationMs: number;
}

/**
 * What a replica needs, which determines how soon its next step is due.
 * - `first`: it has never been compared. `next-step`: a scrub has begun. `restart`: a repair may have changed the result.
 * - `changed`: it has changed since its last scrub, differs, or could not be compared for a temporary reason.
 * - `unchanged`: only a damaged disk or another program can have made it differ.
 */
export type ScrubNeed = 'restart' | 'next-step' | 'first' | 'changed' | 'unchanged';

export interface ScrubberOptions {
  readonly runtime: Runtime;
  readonly replica: ScrubbedReplica;
  readonly bytesPerSecond: number;
  readonly lastScrub?: CompletedScrub | undefined;
}

/** Result of scrubbing a replica. */
export interface ScrubStatus {
  /** Completed scrubs of the whole database since the node started. */
  readonly rounds: number;
  /** Milliseconds since 1970 at the end of the last scrub; 0 before. */
  readonly finishedAtMs: number;
  /** Whether a scrub is running. */
  readonly running: boolean;
  /** Duration of the last scrub in milliseconds; 0 before. */
  readonly durationMs: number;
  /** Start of the next scrub in milliseconds since 1970; 0 while one is running. */
  readonly nextAtMs: number;
  /** Expected milliseconds between the ends of two scrubs, from the options, and the number and the sizes of the node's replicas. */
  readonly periodMs: number;
  /** Differences found in the previous or the current scrub, whichever is higher. */
  readonly differences: number;
  /** The difference from the upstream, if any. */
  readonly alarm: QuorateError | undefined;
  /** Milliseconds since 1970 of the alarm; 0 without one. */
  readonly alarmAtMs: number;
}

/**
 * Scrubbing: compares a replica with its upstream in the background. It finds differences that replication does not notice, such as
 * manually changed rows or damaged pages, although two nodes at the same position must have the same content. The work is split into steps,
 * each at its own transaction, because a pinned snapshot keeps SQLite from shortening its WAL.
 *
 * Both nodes must pin the same transaction. Under writes, a marker in the log selects one. Without writes, they are at the same transaction
 * already and are compared directly, so that markers do not make the log of an unused database grow, and idle databases stay closed.
 */
export class Scrubber {
  readonly #options: ScrubberOptions;
  #lastScrub: CompletedScrub | undefined;
  /** When the last step ended, or the wait for the first one began, by the monotonic clock. */
  #waitingSinceMs: number;
  #running: { readonly beganAtMs: number; txId?: number; cursor?: ComparisonCursor | undefined } | undefined;
  /** The transaction of a caught-up replica shortly before the next step. If it is unchanged afterwards, nothing was written. */
  #txIdBeforeStep: number | undefined;
  #isRestartDue = false;
  #lastOutcome: 'none' | 'compared' | 'temporary-failure' | 'lasting-failure';
  /** The transaction of the replica when a step last failed. */
  #failedAtTxId = 0;
  #differences = 0;
  #previousDifferences = 0;
  #completedScrubs = 0;
  #finished: Omit<CompletedScrub, 'txId'>;
  #alarm: QuorateError | undefined;
  #alarmAtMs = 0;
  /** Error of the last step, so that it is logged only once. */
  #lastError = '';

  constructor(options: ScrubberOptions) {
    const { runtime, lastScrub } = options;
    this.#options = options;
    this.#lastScrub = lastScrub;
    this.#lastOutcome = lastScrub === undefined ? 'none' : 'compared';
    this.#finished = lastScrub ?? { finishedAtMs: 0, durationMs: 0 };
    const ageMs = lastScrub === undefined ? 0 : Math.max(0, runtime.clock.nowMs() - lastScrub.finishedAtMs);
    this.#waitingSinceMs = runtime.clock.monotonicMs() - ageMs;
  }

  get database(): string {
    return this.#options.replica.name;
  }

  get lastScrub(): CompletedScrub | undefined {
    return this.#lastScrub;
  }

  /** Since when it has waited for its next step, by the monotonic clock. */
  get waitingSinceMs(): number {
    return this.#waitingSinceMs;
  }

  get sizeBytes(): number {
    return this.#options.replica.sizeBytes;
  }

  get need(): ScrubNeed {
    const { appliedTxId, isDifferenceOpen } = this.#options.replica;
    if (this.#isRestartDue) {
      return 'restart';
    }
    switch (this.#lastOutcome) {
      case 'none':
        return 'first';
      case 'temporary-failure':
        return 'changed';
      case 'lasting-failure':
        return appliedTxId === this.#failedAtTxId ? 'unchanged' : 'changed';
    }
    if (this.#running !== undefined) {
      return 'next-step';
    }
    return isDifferenceOpen || appliedTxId !== this.#lastScrub?.txId ? 'changed' : 'unchanged';
  }

  /** The difference from the upstream, if any, and its time. */
  get currentAlarm(): Pick<ScrubStatus, 'alarm' | 'alarmAtMs'> {
    return { alarm: this.#options.replica.isDifferenceOpen ? this.#alarm : undefined, alarmAtMs: this.#alarmAtMs };
  }

  /** The part of the status that does not depend on other replicas. */
  status(): Omit<ScrubStatus, 'nextAtMs' | 'periodMs'> {
    const { isDifferenceOpen } = this.#options.replica;
    return {
      running: this.#running !== undefined && (this.#lastOutcome === 'compared' || this.#running.cursor === undefined),
      rounds: this.#completedScrubs,
      finishedAtMs: this.#finished.finishedAtMs,
      durationMs: this.#finished.durationMs,
      differences: isDifferenceOpen ? Math.max(this.#differences, this.#previousDifferences) : 0,
      ...this.currentAlarm,
    };
  }

  /** Makes the next step begin a new scrub. */
  restart(): void {
    this.#isRestartDue = true;
  }

  /** Call this shortly before a step, which needs no marker if nothing is written in between. */
  notePosition(): void {
    this.#txIdBeforeStep = this.#caughtUpTxId;
  }

  get #caughtUpTxId(): number | undefined {
    const { isCaughtUp, appliedTxId } = this.#options.replica;
    return isCaughtUp ? appliedTxId : undefined;
  }

  get #isQuiet(): boolean {
    return this.#txIdBeforeStep !== undefined && this.#txIdBeforeStep === this.#caughtUpTxId;
  }

  /** Compares the next part of the replica, and returns the bytes of its rows. A failure is logged, and the step is repeated later. */
  async runStep(signal: AbortSignal): Promise<number> {
    const { runtime } = this.#options;
    if (this.#isRestartDue) {
      this.#isRestartDue = false;
      this.#running = undefined;
      this.#differences = 0;
    }
    const running = this.#running ?? { beganAtMs: runtime.clock.monotonicMs() };
    this.#running = running;
    try {
      const late = () => new QuorateError('UNAVAILABLE', `the comparison took longer than ${stepTimeoutMs} ms`);
      const comparison = await inTime(runtime.timers, stepTimeoutMs, this.#compareNextPart(signal), late);
      signal.throwIfAborted();
      running.txId ??= comparison.txId;
      running.cursor = comparison.next;
      this.#recordDifferences(comparison);
      if (comparison.next === undefined) {
        this.#complete(running.txId, running.beganAtMs);
      }
      this.#lastOutcome = 'compared';
      this.#lastError = '';
      return comparison.sizeBytes;
    } catch (error) {
      this.#recordFailure(
        signal.aborted ? new QuorateError('CANCELLED', 'the node is stopping') : asQuorateError(error),
      );
      return 0;
    } finally {
      this.#waitingSinceMs = runtime.clock.monotonicMs();
    }
  }

  #recordFailure({ code, message, details }: QuorateError): void {
    const { runtime, replica } = this.#options;
    // A comparison is cancelled, or loses its snapshot, when one of the copies is opened or closed meanwhile.
    const isInterrupted = code === 'CANCELLED' || code === 'DATABASE_UNLOADED' || details?.['isSnapshotGone'] === true;
    const isTemporary = isInterrupted || errorCodes[code].retry !== undefined;
    const isExpectedOrRepeated = isTemporary || code === 'NOT_IMPLEMENTED' || this.#lastError === message;
    runtime.logger[isExpectedOrRepeated ? 'debug' : 'warn'](
      { database: replica.name, code, error: message },
      'could not compare the replica with its upstream',
    );
    this.#lastError = message;
    this.#lastOutcome = isTemporary ? 'temporary-failure' : 'lasting-failure';
    this.#failedAtTxId = replica.appliedTxId;
    // The cursor may be the cause of a lasting failure: its table can have another key by now.
    if (this.#running?.cursor === undefined || !isTemporary) {
      this.#running = undefined;
      this.#previousDifferences = Math.max(this.#differences, this.#previousDifferences);
      this.#differences = 0;
    }
  }

  /**
   * Only open copies can raise an alarm. The files of idle ones can differ for a good reason: another program has changed an application
   * file, or a former primary has transactions that it will undo.
   */
  async #compareNextPart(signal: AbortSignal): Promise<Comparison> {
    const { replica } = this.#options;
    if (this.#isQuiet && !replica.isDifferenceOpen) {
      const comparison = await this.#compare('closed', signal).catch((error: unknown) => {
        if (replica.isOpen && codesForOpenCopies.has(asQuorateError(error).code)) {
          return undefined;
        }
        throw error;
      });
      if (comparison?.differences.length === 0) {
        return comparison;
      }
      await replica.open();
    }
    if (!replica.isOpen) {
      throw notFollowingError(replica.name);
    }
    return await this.#compareOpenCopies(signal);
  }

  /** Compares the nodes directly if nothing was written for a while, otherwise at a marker in the log. */
  async #compareOpenCopies(signal: AbortSignal): Promise<Comparison> {
    try {
      return await this.#compare(this.#isQuiet ? 'open' : 'at-marker', signal);
    } catch (error) {
      if (this.#isQuiet && asQuorateError(error).code === 'WAIT_TIMEOUT') {
        return await this.#compare('at-marker', signal);
      }
      throw error;
    }
  }

  /** @param mode `closed` leaves idle copies closed, `open` opens them; both compare the current states */
  async #compare(mode: 'closed' | 'open' | 'at-marker', signal: AbortSignal): Promise<Comparison> {
    const { replica, runtime, bytesPerSecond } = this.#options;
    const { replication } = replica;
    if (!replica.isFollowing || signal.aborted) {
      throw notFollowingError(replica.name);
    }
    const endMs = runtime.clock.monotonicMs() + maxStepMs;
    const maxBytes = (bytesPerSecond / millisecondsPerSecond) * stepBudgetMs;
    const comparison = await replica.withUpstream((upstream) =>
      compareNodes({
        here: replica.localNode,
        reference: upstream,
        // `writer` writes the marker, `still` compares the current states without one, and `content` would fetch the full rows.
        writer: upstream,
        still: mode !== 'at-marker',
        routine: { staysClosed: mode === 'closed' },
        marker: Buffer.from(runtime.random.bytes(16)).toString('hex'),
        maxDifferences,
        content: false,
        from: this.#running?.cursor,
        stepBytes: maxRequestBytes,
        mayGoOn: (sizeBytes) => sizeBytes < maxBytes && runtime.clock.monotonicMs() < endMs && !signal.aborted,
      }),
    );
    if (replica.replication !== replication) {
      throw notFollowingError(replica.name);
    }
    return comparison;
  }

  #recordDifferences(comparison: Comparison): void {
    const { runtime, replica } = this.#options;
    this.#differences += comparison.differences.length;
    if (comparison.differences.length > 0) {
      this.#alarm = alarmOf(replica.name, comparison);
      this.#alarmAtMs = runtime.clock.nowMs();
      runtime.logger.error({ database: replica.name, ...this.#alarm.details }, this.#alarm.message);
      replica.onDifference(`differs from its upstream in ${differingParts(comparison.differences)}`);
    }
  }

  #complete(txId: number, beganAtMs: number): void {
    const { runtime, replica } = this.#options;
    this.#finished = { finishedAtMs: runtime.clock.nowMs(), durationMs: runtime.clock.monotonicMs() - beganAtMs };
    this.#lastScrub = this.#differences === 0 ? { ...this.#finished, txId } : undefined;
    this.#previousDifferences = this.#differences;
    this.#differences = 0;
    this.#completedScrubs += 1;
    this.#running = undefined;
    if (this.#lastScrub !== undefined) {
      this.#alarm = undefined;
      replica.onEqual(this.#lastScrub);
    }
  }
}

function notFollowingError(database: string): QuorateError {
  return new QuorateError('UNAVAILABLE', `${database} does not follow its upstream now`);
}

function alarmOf(database: string, { txId, differences, ranges }: Comparison): QuorateError {
  const tables = differingParts(differences);
  return new QuorateError('DIVERGED', `${database} differs from its upstream at transaction ${txId}: ${tables}`, {
    hint: `Find the rows: quorate verify ${database}. Either copy may be the right one. On the primary: quorate repair ${database} --trust NODE`,
    details: { txId, differences: differences.length, ranges: ranges.length },
  });
}
