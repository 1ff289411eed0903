/**
 * Replication for a replica with a refresh schedule: instead of streaming, it connects at intervals, fetches what is new, and shows it to
 * readers in one step. This file also parses the schedules.
 */
import { Cron } from 'croner';
import * as v from 'valibot';
import { parseDurationMs } from '../config/interface.ts';
import { toDatabaseFailure } from '../database/interface.ts';
import { asQuorateError, errorCodes, QuorateError } from '../errors/interface.ts';
import { isoTime, OptionalFile, type Random, type Runtime, Schedule } from '../runtime/interface.ts';
import { type RefreshedContent, RefreshTransfer, type TransferReport } from './refresh-transfer.ts';
import { Replicator, type ReplicatorOptions } from './replicator.ts';
import type { ReplicatorState, ReplicatorStatus } from './types.ts';

/** States of a running refresh in which nobody need act, and readers see the old content as usual. */
const workingStates: ReadonlySet<ReplicatorState> = new Set(['connecting', 'negotiating', 'copying', 'installing']);

interface ScheduledReplicatorOptions extends Omit<RefreshRunOptions, 'onFailure'> {
  readonly schedule: RefreshSchedule;
  /** Path of the file that stores the time and position of the last refresh. */
  readonly lastRefreshPath: string;
}

/**
 * Refreshes a replica at intervals. There is one run at a time, which repeats failed attempts until it succeeds; so a missed
 * refresh is made up once.
 */
export class ScheduledReplicator implements AsyncDisposable {
  readonly #options: ScheduledReplicatorOptions;
  readonly #timers: Schedule;
  /** Keeps the last refresh across restarts. */
  readonly #lastRefreshFile: ReturnType<typeof lastRefreshFileAt>;
  #lastRefresh: CompletedRefresh | undefined;
  /** Resolves when the running refresh has ended. */
  #runningRefresh: Promise<void> | undefined;
  /** Settled when the next attempt has ended. */
  #attemptOutcome = newAttempt();
  /** The replicator of the current or the last run. */
  #replicator: Replicator;
  #lastError: ReplicatorStatus['lastError'];
  #nextAtMs = 0;

  constructor(options: ScheduledReplicatorOptions) {
    const { replicator, lastRefreshPath } = options;
    this.#options = options;
    this.#timers = new Schedule(replicator.runtime.timers);
    this.#lastRefreshFile = lastRefreshFileAt(replicator.runtime, lastRefreshPath);
    const completed = this.#lastRefreshFile.read();
    // The replica may have changed since then, for example because it was a primary or was set up again.
    this.#lastRefresh = completed?.txId === replicator.sink.positions().applied ? completed : undefined;
    this.#replicator = new Replicator(replicator);
  }

  get #nowMs(): number {
    return this.#options.replicator.runtime.clock.nowMs();
  }

  start(): void {
    const { schedule, replicator } = this.#options;
    const nowMs = this.#nowMs;
    if (this.#lastRefresh === undefined || replicator.snapshots?.inbox.isRequired) {
      // The first refresh starts without a timer, so that the status never shows such a replica as refreshed.
      this.#runningRefresh = this.#run();
      return;
    }
    // If the clock was wrong, the last refresh may seem to be in the future.
    const dueMs = this.#nextStartAfter(Math.min(this.#lastRefresh.asOfMs, nowMs));
    this.#scheduleRunAt(dueMs < nowMs ? schedule.catchUpAtMs(nowMs, replicator.runtime.random) : dueMs);
  }

  status(): ReplicatorStatus {
    const { asOfMs = 0, transfer } = this.#lastRefresh ?? {};
    const status = this.#replicator.status();
    const ageMs = Math.max(0, this.#nowMs - asOfMs);
    const isRunning = this.#runningRefresh !== undefined;
    return {
      ...status,
      ...(asOfMs > 0 && { lagMs: ageMs, staleMs: ageMs }),
      state: isRunning ? this.#runningState(status.state) : this.#waitingState(),
      reason: isRunning ? status.reason : (this.#lastError?.message ?? ''),
      // The acknowledgements of a replica with a schedule never count.
      isSync: false,
      lastError: this.#lastError,
      refresh: {
        schedule: this.#options.schedule.text,
        asOfMs,
        nextAtMs: isRunning ? 0 : Math.floor(this.#nextAtMs),
        transfer,
      },
    };
  }

  #runningState(state: ReplicatorState): ReplicatorState {
    const isWorking = this.#lastRefresh !== undefined && workingStates.has(state);
    return isWorking || state === 'streaming' || state === 'stopped' ? 'refreshing' : state;
  }

  #waitingState(): ReplicatorState {
    // 'scheduled' means waiting for the next refresh.
    return this.#lastError === undefined ? 'scheduled' : (errorCodes[this.#lastError.code].replica ?? 'backing-off');
  }

  /**
   * Refreshes now, and resolves when readers see everything that the upstream had committed at the call. After an error, further attempts
   * follow without another call.
   * @throws QuorateError why an attempt has failed
   */
  async refresh(): Promise<void> {
    const requestedAtMs = this.#nowMs;
    await this.#awaitNextAttempt();
    // A run that was already receiving may lack the newest transactions.
    if ((this.#lastRefresh?.asOfMs ?? 0) < Math.floor(requestedAtMs)) {
      await this.#awaitNextAttempt();
    }
  }

  async #awaitNextAttempt(): Promise<void> {
    if (this.#timers.hasEnded) {
      throw new QuorateError('CANCELLED', 'the refresh was cancelled');
    }
    const { promise } = this.#attemptOutcome;
    this.#runningRefresh ??= this.#run();
    await promise;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#timers[Symbol.dispose]();
    await this.#replicator[Symbol.asyncDispose]();
    await this.#runningRefresh;
  }

  #nextStartAfter(timeMs: number): number {
    const { schedule, replicator } = this.#options;
    return schedule.nextAtMs(timeMs, replicator.runtime.random);
  }

  #scheduleRunAt(atMs: number): void {
    this.#nextAtMs = atMs;
    this.#timers.at(this.#options.replicator.runtime.clock, atMs, () => {
      this.#runningRefresh ??= this.#run();
    });
  }

  /** Runs one refresh, and waits for the next one. */
  async #run(): Promise<void> {
    this.#timers.cancel();
    const run = new RefreshRun({ ...this.#options, onFailure: (error) => this.#recordFailure(error) });
    this.#replicator = run.replicator;
    try {
      this.#recordSuccess(await run.finish());
    } catch (error) {
      this.#endRunAndScheduleNext(this.#retryAtMs(asQuorateError(error)));
      this.#recordFailure(asQuorateError(error));
    }
  }

  #recordSuccess(completed: CompletedRefresh): void {
    const { runtime, identity } = this.#options.replicator;
    this.#lastRefresh = completed;
    this.#lastError = undefined;
    this.#lastRefreshFile.write(completed);
    runtime.logger.info({ replica: identity.replicaName, ...completed }, 'refreshed the replica');
    this.#endRunAndScheduleNext(this.#nextStartAfter(completed.asOfMs));
    this.#detachWaiters().resolve();
  }

  #endRunAndScheduleNext(nextAtMs: number): void {
    this.#runningRefresh = undefined;
    this.#scheduleRunAt(nextAtMs);
  }

  /** When to start again after a run has ended with an error. The delay is long, because the replicator itself retries transient errors. */
  #retryAtMs({ code }: QuorateError): number {
    const nowMs = this.#nowMs;
    const needsAdministrator = errorCodes[code].replica === 'diverged';
    return needsAdministrator ? this.#nextStartAfter(nowMs) : nowMs + this.#options.replicator.limits.refusedRetryMs;
  }

  #recordFailure(error: QuorateError): void {
    this.#lastError = toDatabaseFailure(error, this.#nowMs);
    this.#detachWaiters().reject(error);
  }

  /** Returns the promise of the callers that have waited until now, and replaces it, so that later callers wait for another attempt. */
  #detachWaiters(): PromiseWithResolvers<void> {
    const waiters = this.#attemptOutcome;
    this.#attemptOutcome = newAttempt();
    return waiters;
  }
}

function newAttempt(): PromiseWithResolvers<void> {
  const attempt = Promise.withResolvers<void>();
  // Usually nobody awaits the attempt, which must not cause an unhandled rejection. The status has the error.
  attempt.promise.catch(() => {});
  return attempt;
}

interface RefreshRunOptions {
  readonly replicator: Omit<ReplicatorOptions, 'refresh'>;
  readonly content: RefreshedContent;
  /** Called when an attempt has failed; most errors are followed by another attempt. */
  readonly onFailure: (error: QuorateError) => void;
}

/**
 * One refresh of a replica: logs what the upstream has committed without applying it, disconnects, and makes all of it visible to readers
 * in one step.
 */
class RefreshRun {
  readonly #options: RefreshRunOptions;
  readonly replicator: Replicator;
  readonly #transfer: RefreshTransfer;
  readonly #allReceived = Promise.withResolvers<void>();
  #failure: QuorateError | undefined;
  #asOfMs = 0;
  /** Last transaction that must be received; unknown until the upstream has reported it. */
  #throughTxId = Number.POSITIVE_INFINITY;

  constructor(options: RefreshRunOptions) {
    const { replicator, content, onFailure } = options;
    this.#options = options;
    this.#transfer = new RefreshTransfer(content);
    this.replicator = new Replicator({
      ...replicator,
      refresh: {
        transfer: this.#transfer,
        onStreaming: (sinceMs, commitTxId) => {
          this.#asOfMs = sinceMs;
          this.#throughTxId = commitTxId;
          this.#resolveIfComplete();
        },
        onFailure: (error) => {
          this.#failure = error;
          onFailure(error);
        },
      },
    });
  }

  get #isComplete(): boolean {
    return this.#options.replicator.sink.positions().commit >= this.#throughTxId;
  }

  #resolveIfComplete(): void {
    if (this.#isComplete) {
      this.#allReceived.resolve();
    }
  }

  /**
   * Resolves when readers see the new state.
   * @throws QuorateError DIVERGED, SCHEMA_MISMATCH, DISK_FULL …; the last error when the replicator was stopped
   */
  async finish(): Promise<CompletedRefresh> {
    const { sink } = this.#options.replicator;
    const unsubscribe = sink.subscribe(() => this.#resolveIfComplete());
    this.replicator.start();
    await Promise.race([this.#allReceived.promise, this.replicator.ended]);
    unsubscribe();
    await this.replicator[Symbol.asyncDispose]();
    if (!this.#isComplete) {
      throw this.#failure ?? new QuorateError('CANCELLED', 'the refresh was cancelled');
    }
    await sink.applyAllCommitted();
    return { asOfMs: Math.floor(this.#asOfMs), txId: sink.positions().applied, transfer: this.#transfer.report };
  }
}

/** What a replica with a schedule remembers of its last refresh. */
interface CompletedRefresh {
  /** Readers see everything that the upstream had committed then, in milliseconds since 1970. */
  readonly asOfMs: number;
  /** Last transaction that they see. */
  readonly txId: number;
  readonly transfer: TransferReport;
}

const completedRefreshSchema = v.object({
  asOfMs: v.number(),
  txId: v.number(),
  transfer: v.object({
    kind: v.picklist(['log', 'pages', 'file']),
    logBytes: v.optional(v.number()),
    pagesBytes: v.optional(v.number()),
    fileBytes: v.optional(v.number()),
  }),
});

/** What a replica remembers in this file. If it is lost, the replica is refreshed again after a restart. */
function lastRefreshFileAt(runtime: Runtime, path: string): OptionalFile<CompletedRefresh> {
  const parse = (value: unknown) => v.parse(completedRefreshSchema, value);
  return new OptionalFile({ runtime, path, parse, subject: 'when this replica was refreshed' });
}

/** Shortest interval between two refreshes, in milliseconds. */
const minIntervalMs = 1000;

/**
 * Replicas that are due at the same moment start within this share of the interval, and within this time in milliseconds, so that
 * they do not all start at once.
 */
const jitterFraction = 0.1;
const maxJitterMs = 5 * 60 * 1000;

/** When a replica is refreshed. Times are in milliseconds since 1970. */
interface RefreshSchedule {
  /** As the user has written it. */
  readonly text: string;
  /** Start of the first refresh that is due after a time. */
  nextAtMs(afterMs: number, random: Random): number;
  /** Start of a refresh that was missed while the node was down. */
  catchUpAtMs(nowMs: number, random: Random): number;
}

/**
 * Parses `every 15m`, or a cron expression with five fields in the local time of the server, such as `0 3 * * *`.
 * @throws QuorateError INVALID_ARGUMENT
 */
export function parseSchedule(text: string): RefreshSchedule {
  const interval = /^every\s+(.+)$/i.exec(text.trim())?.[1];
  const next = interval === undefined ? cronTimes(text) : everyInterval(text, interval);
  const jitterMs = (atMs: number, random: Random) =>
    random.next() * Math.min((next(atMs) - atMs) * jitterFraction, maxJitterMs);
  return {
    text,
    nextAtMs: (afterMs, random) => {
      const atMs = next(afterMs);
      // Only cron times need jitter, because intervals begin at different moments anyway.
      return interval === undefined ? atMs + jitterMs(atMs, random) : atMs;
    },
    catchUpAtMs: (nowMs, random) => nowMs + jitterMs(nowMs, random),
  };
}

function everyInterval(text: string, interval: string): (afterMs: number) => number {
  const intervalMs = parseDurationMs(interval, 'a schedule') ?? 0;
  if (intervalMs < minIntervalMs) {
    throw invalidSchedule(text);
  }
  return (afterMs) => afterMs + intervalMs;
}

function cronTimes(text: string): (afterMs: number) => number {
  // `Cron` would accept a date with a time as a single run, which is no schedule.
  if (text.includes(':')) {
    throw invalidSchedule(text);
  }
  try {
    const cron = new Cron(text, { mode: '5-part' });
    const next = (afterMs: number) => cron.nextRun(isoTime(afterMs))?.getTime() ?? Number.POSITIVE_INFINITY;
    if (Number.isFinite(next(0))) {
      return next;
    }
  } catch (cause) {
    throw invalidSchedule(text, cause);
  }
  throw invalidSchedule(text);
}

function invalidSchedule(text: string, cause?: unknown): QuorateError {
  return new QuorateError('INVALID_ARGUMENT', `invalid schedule: ${JSON.stringify(text)}`, {
    cause,
    hint: 'Use an interval of at least 1s, such as "every 15m", or minute, hour, day, month and weekday as in cron: "0 3 * * *".',
  });
}
