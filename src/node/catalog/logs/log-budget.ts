/**
 * The one budget for the logs of all databases of a node. Databases report the sizes of their logs when these change, so nothing runs while
 * the sum is within the budget.
 */
import { type LogControl, logBudgetError } from '../../../database/interface.ts';
import type { RemovableSegment, TxId } from '../../../log/interface.ts';
import { alertFields, type Runtime, Schedule } from '../../../runtime/interface.ts';

/** The default budget, as a share of the size of the disk. */
const defaultDiskShare = 0.25;

/** The pause before a round that deletes log, and before one that only checks on earlier requests, in milliseconds. */
const roundDelayMs = 200;
const retryDelayMs = 1_000;

/** How long a database may take to upload, checkpoint and drop segments before it counts as stuck, in milliseconds. */
export const gracePeriodMs = 3_000;

/** Minimum time between two warnings that log is deleted, and between two attempts on a log that has failed, in milliseconds. */
const warningIntervalMs = 10 * 60_000;
const failureCooldownMs = 10_000;

/**
 * The newest segments of open databases cannot be dropped, so together they get only this share of the budget. Segments below the minimum
 * size would slow down writes.
 */
const newestSegmentsShare = 1 / 8;
const minSegmentBytes = 1024 * 1024;

/** The log of an open or idle database. */
export interface BudgetedLog {
  readonly sizeBytes: number;
  readonly firstTxId: TxId;
  /** This record and later ones must stay. */
  readonly firstRequiredTxId: TxId;
  /** This record and later ones are being read, so other log goes first. Default: none. */
  readonly firstActiveTxId?: TxId;
  /** A replica accepts records even beyond the budget. Default: false. */
  readonly isReplica?: boolean;
  /** Present while the database is open. */
  readonly control?: Pick<LogControl, 'limitSegments' | 'refusesWrites' | 'dropsOnlyAfterWrite' | 'dropThrough'>;
  removableSegments(): readonly RemovableSegment[];
  /** Drops the segments up to this record, now or soon. */
  dropThrough(txId: TxId): void;
}

/** What the budget needs from a database. */
export interface BudgetedDatabase {
  readonly name: string;
  /** Undefined while the database is neither open nor idle. */
  readonly budgetedLog: BudgetedLog | undefined;
}

interface Account {
  readonly sizeBytes: number;
  /** Read when they are first needed. */
  segments?: readonly RemovableSegment[] | undefined;
  failedAtMs?: number;
}

/** What a round wants from one database. */
interface Demand {
  readonly account: Account;
  readonly firstRequiredTxId: TxId;
  readonly isStuck: boolean;
  /** The last record that should go, and the last of them that may. */
  wantedTxId: TxId;
  allowedTxId: TxId;
  allowedBytes: number;
}

export interface LogBudgetOptions {
  readonly runtime: Runtime;
  readonly limitBytes: number;
  readonly openCount: () => number;
}

/** The budget for a data folder. @param givenBytes 0 for the default. @throws QuorateError IO_ERROR */
export function logBudgetBytes({ files }: Runtime, directory: string, givenBytes: number): number {
  // Some network file systems report a size of 0.
  return givenBytes || Math.floor(files.totalBytesSync(directory) * defaultDiskShare) || Number.MAX_SAFE_INTEGER;
}

/** Deletes the oldest log of a node beyond its budget, and refuses writes when the log that must stay exceeds the budget by itself. */
export class LogBudget implements Disposable {
  readonly #options: LogBudgetOptions;
  readonly #schedule: Schedule;
  readonly #accounts = new Map<BudgetedDatabase, Account>();
  /** The oldest unmet demand on each open database. */
  readonly #deadlines = new Map<BudgetedDatabase, { readonly txId: TxId; readonly dueAtMs: number }>();
  #totalBytes = 0;
  #isRunning = false;
  #nextWarningAtMs = 0;

  constructor(options: LogBudgetOptions) {
    this.#options = options;
    this.#schedule = new Schedule(options.runtime.timers);
  }

  get usage(): { readonly bytes: number; readonly limitBytes: number } {
    return { bytes: this.#totalBytes, limitBytes: this.#options.limitBytes };
  }

  /** Call this when a database has opened or closed, and when its log has gained or lost a segment. */
  update(database: BudgetedDatabase): void {
    const { limitBytes, openCount } = this.#options;
    const log = database.budgetedLog;
    this.#totalBytes += (log?.sizeBytes ?? 0) - (this.#accounts.get(database)?.sizeBytes ?? 0);
    if (log === undefined) {
      this.#accounts.delete(database);
    } else {
      this.#accounts.set(database, { sizeBytes: log.sizeBytes });
      const shareBytes = Math.floor((limitBytes * newestSegmentsShare) / Math.max(1, openCount()));
      log.control?.limitSegments(Math.max(minSegmentBytes, shareBytes));
    }
    if (this.#totalBytes > limitBytes || this.#deadlines.size > 0) {
      this.#scheduleRound(roundDelayMs);
    }
  }

  #scheduleRound(delayMs: number): void {
    const start = () => (this.#isRunning ? this.#scheduleRound(delayMs) : void this.#runRound());
    // Each delay has a timer of its own, so that a pending retry does not postpone an urgent round.
    this.#schedule.within(delayMs, start, String(delayMs));
  }

  async #runRound(): Promise<void> {
    this.#isRunning = true;
    for (const [database, account] of this.#accounts) {
      if (account.segments === undefined) {
        this.#readSegments(database, account);
        await this.#yieldThread();
      }
    }
    // Some logs have changed during the pauses above. A plan without them would delete newer log of others.
    for (const [database, account] of this.#accounts) {
      this.#readSegments(database, account);
    }
    const { demands, keptBytes } = this.#plan();
    this.#updateDeadlines(demands);
    for (const [database, demand] of demands) {
      this.#setRefusal(database, demand, keptBytes);
      if (demand.allowedTxId > 0) {
        this.#warnOfDeletion();
        this.#withLog(database, demand.account, (log) => log.dropThrough(demand.allowedTxId));
        await this.#yieldThread();
      }
    }
    this.#isRunning = false;
    if (this.#deadlines.size > 0 || this.#needsFailedLog) {
      this.#scheduleRound(retryDelayMs);
    }
  }

  /** Whether the budget is still exceeded, and a log that has failed awaits its next attempt. */
  get #needsFailedLog(): boolean {
    const hasFailed = ({ segments, failedAtMs }: Account) => segments === undefined && failedAtMs !== undefined;
    return this.#totalBytes > this.#options.limitBytes && this.#accounts.values().some(hasFailed);
  }

  #yieldThread(): Promise<void> {
    return new Promise((resolve) => this.#options.runtime.timers.after(0, resolve));
  }

  #readSegments(database: BudgetedDatabase, account: Account): void {
    if (account.segments === undefined) {
      this.#withLog(database, account, (log) => {
        account.segments = log.removableSegments();
      });
    }
  }

  /** Works on the files of a log, unless it has changed since `account` was made. */
  #withLog(database: BudgetedDatabase, account: Account, action: (log: BudgetedLog) => void): void {
    const { clock, logger } = this.#options.runtime;
    const log = this.#accounts.get(database) === account ? database.budgetedLog : undefined;
    const isCoolingDown =
      account.failedAtMs !== undefined && clock.monotonicMs() < account.failedAtMs + failureCooldownMs;
    if (log === undefined || isCoolingDown || this.#schedule.hasEnded) {
      return;
    }
    try {
      action(log);
    } catch (error) {
      account.segments = undefined;
      account.failedAtMs = clock.monotonicMs();
      logger.warn({ database: database.name, error: String(error) }, 'cannot delete old log segments');
    }
  }

  /** The oldest segments come first, but those that active readers need come after all others. */
  #segmentsInDeletionOrder() {
    return [...this.#accounts]
      .flatMap(([database, account]) => {
        const { firstActiveTxId = Number.POSITIVE_INFINITY } = database.budgetedLog ?? {};
        const { segments = [] } = account;
        return segments.map((segment) => ({
          database,
          account,
          segment,
          isInUse: segment.lastTxId >= firstActiveTxId,
        }));
      })
      .sort(
        (one, other) => Number(one.isInUse) - Number(other.isInUse) || one.segment.endedAtMs - other.segment.endedAtMs,
      );
  }

  /** Chooses segments that add up to the excess. `keptBytes` is the size of those that were passed over because they must stay. */
  #plan(): { readonly demands: ReadonlyMap<BudgetedDatabase, Demand>; readonly keptBytes: number } {
    const demands = new Map<BudgetedDatabase, Demand>();
    let excessBytes = this.#totalBytes - this.#options.limitBytes;
    let keptBytes = 0;
    for (const { database, account, segment } of this.#segmentsInDeletionOrder()) {
      if (excessBytes <= 0) {
        break;
      }
      const demand = demands.get(database) ?? this.#newDemand(database, account);
      demands.set(database, demand);
      demand.wantedTxId = segment.lastTxId;
      const isAllowed = segment.lastTxId < demand.firstRequiredTxId;
      // A stuck database is asked for no more than the excess, or a slow statement would cost it its whole log.
      if (isAllowed && (!demand.isStuck || demand.allowedBytes < excessBytes)) {
        demand.allowedBytes += segment.freedBytes;
        demand.allowedTxId = segment.lastTxId;
      }
      if (isAllowed && !demand.isStuck) {
        excessBytes -= segment.freedBytes;
      } else {
        keptBytes += segment.freedBytes;
      }
    }
    return { demands, keptBytes };
  }

  #newDemand(database: BudgetedDatabase, account: Account): Demand {
    const { firstTxId = 0, firstRequiredTxId = 0 } = database.budgetedLog ?? {};
    const deadline = this.#deadlines.get(database);
    const nowMs = this.#options.runtime.clock.monotonicMs();
    const isStuck = deadline !== undefined && firstTxId <= deadline.txId && nowMs >= deadline.dueAtMs;
    return { account, firstRequiredTxId, isStuck, wantedTxId: 0, allowedTxId: 0, allowedBytes: 0 };
  }

  #updateDeadlines(demands: ReadonlyMap<BudgetedDatabase, Demand>): void {
    for (const [database, { txId }] of this.#deadlines) {
      const { control, firstTxId = 0 } = database.budgetedLog ?? {};
      if (control === undefined || firstTxId > txId || !demands.has(database)) {
        this.#deadlines.delete(database);
        if (control !== undefined) {
          control.dropThrough(0);
          control.refusesWrites = false;
        }
      }
    }
    const dueAtMs = this.#options.runtime.clock.monotonicMs() + gracePeriodMs;
    for (const [database, { wantedTxId }] of demands) {
      if (!this.#deadlines.has(database) && database.budgetedLog?.control !== undefined) {
        this.#deadlines.set(database, { txId: wantedTxId, dueAtMs });
      }
    }
  }

  #setRefusal({ name, budgetedLog }: BudgetedDatabase, demand: Demand, keptBytes: number): void {
    const { runtime, limitBytes } = this.#options;
    const control = budgetedLog?.control;
    if (control === undefined) {
      return;
    }
    const needsWrite = control.dropsOnlyAfterWrite && demand.allowedTxId > 0;
    const isRefused = demand.isStuck && keptBytes > limitBytes && !needsWrite && !budgetedLog?.isReplica;
    if (isRefused && !control.refusesWrites) {
      const { code, message, hint } = logBudgetError(name);
      runtime.logger.error({ ...alertFields, database: name, code, hint, limitBytes }, message);
    }
    control.refusesWrites = isRefused;
  }

  #warnOfDeletion(): void {
    const { runtime, limitBytes } = this.#options;
    const nowMs = runtime.clock.monotonicMs();
    if (nowMs >= this.#nextWarningAtMs) {
      this.#nextWarningAtMs = nowMs + warningIntervalMs;
      const hint = 'Replicas, change streams and undo reach less far back. To keep more, raise log-budget-bytes.';
      const fields = { logBytes: this.#totalBytes, limitBytes, hint };
      runtime.logger.warn(fields, 'the logs of this node exceed their budget; deleting the oldest log');
    }
  }

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
  }
}
