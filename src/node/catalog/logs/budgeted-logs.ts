/** The logs of open and of idle databases, as the budget of the node sees them. */
import { ClosedLogControl, type Database, type DatabaseContext } from '../../../database/interface.ts';
import type { IdleDatabase } from '../idle/idle-database.ts';
import type { BudgetedLog } from './log-budget.ts';

/** The log of an open database, which its writer shortens. */
export function budgetedOpenLog({ log, gauges, source, settings }: Database): BudgetedLog {
  return {
    sizeBytes: gauges.logBytes,
    firstTxId: source.firstTxId(),
    firstRequiredTxId: log.firstRequiredTxId,
    firstActiveTxId: log.firstActiveTxId,
    isReplica: settings.role === 'replica',
    control: log,
    removableSegments: () => log.removableSegments(),
    dropThrough: (txId) => log.dropThrough(txId),
  };
}

interface IdleLogOwner {
  context(): DatabaseContext;
  /** Opens the database. */
  wake(): void;
  onShortened(summary: IdleDatabase): void;
}

/**
 * The log of an idle database. A database becomes idle only when its records are committed, applied and uploaded, so its log is shortened
 * without opening it, which would also wake its group.
 */
export function budgetedIdleLog(idle: IdleDatabase, owner: IdleLogOwner): BudgetedLog {
  const { positions, firstUnmergedTxId } = idle;
  return {
    sizeBytes: idle.logBytes,
    firstTxId: idle.firstTxId,
    firstRequiredTxId: Math.min(idle.shown.txId + 1, firstUnmergedTxId ?? Number.POSITIVE_INFINITY),
    removableSegments: () => new ClosedLogControl(owner.context()).removableSegments(positions.tip),
    dropThrough: (txId) => {
      const context = owner.context();
      const log = new ClosedLogControl(context);
      if (firstUnmergedTxId === undefined || !log.isCheckpointed) {
        return owner.wake();
      }
      const { firstTxId, logBytes } = log.dropThrough(txId);
      const knownReplicas = idle.knownReplicas.map((hold) => ({ ...hold, lost: hold.durableTxId + 1 < firstTxId }));
      const fields = { database: context.name, firstTxId, droppedBytes: idle.logBytes - logBytes };
      context.runtime.logger.info(fields, 'deleted old log segments');
      owner.onShortened({ ...idle, firstTxId, logBytes, knownReplicas });
    },
  };
}
