/**
 * The work of a request that SQLite does only outside transactions: VACUUM, and at the start of the request, a checkpoint or the mode of
 * auto-vacuum for a new database. The primary does it between two batches.
 */
import {
  type AutoVacuumMode,
  autoVacuumModeOf,
  checkpointAnswerSql,
  checkpointModeOf,
  isCompaction,
  isFileMaintenance,
  type PragmaCall,
  type PrimaryConnection,
  pragmaOf,
  type Statement,
} from '../../sqlite/interface.ts';
import type { WriterServices } from '../writer/writer-role.ts';
import type { PendingTransaction } from './pending-transaction.ts';

/** Why the file is compacted, if it is, and its mode afterwards. */
export type MaintenancePlan =
  | { readonly kind: 'none' }
  | { readonly kind: 'vacuum'; readonly autoVacuum: AutoVacuumMode | undefined }
  | { readonly kind: 'new-mode'; readonly autoVacuum: AutoVacuumMode };

/** Whether a request has such work. */
export function needsMaintenance(statements: readonly Statement[]): boolean {
  const isOutside = (call: PragmaCall) => isFileMaintenance(call) && call.name !== 'incremental_vacuum';
  return isCompaction(statements) || leadingPragmas(statements).some(isOutside);
}

function leadingPragmas(statements: readonly Statement[]): readonly PragmaCall[] {
  const calls: PragmaCall[] = [];
  for (const { sql } of statements) {
    const call = pragmaOf(sql);
    if (call === undefined) {
      break;
    }
    calls.push(call);
  }
  return calls;
}

/** Decides what a request does to the file. */
export class MaintenancePlanner {
  /**
   * The mode for the next VACUUM of each user whose client has no connection that could keep it. Programs set the mode at every start, so
   * refusing it would stop them.
   */
  readonly #nextModes = new Map<string | undefined, AutoVacuumMode>();

  plan(
    connection: PrimaryConnection,
    { statements, pragmas, user }: Pick<PendingTransaction, 'statements' | 'pragmas' | 'user'>,
  ): MaintenancePlan {
    const leading = leadingPragmas(statements);
    const argument = leading.findLast((call) => call.name === 'auto_vacuum' && isFileMaintenance(call))?.argument;
    const autoVacuum = typeof argument === 'string' ? autoVacuumModeOf(argument) : undefined;
    if (isCompaction(statements)) {
      const mode = autoVacuum ?? pragmas?.autoVacuum ?? this.#nextModes.get(user);
      this.#nextModes.delete(user);
      return { kind: 'vacuum', autoVacuum: mode };
    }
    if (autoVacuum === undefined) {
      return { kind: 'none' };
    }
    const change = connection.autoVacuumChange(autoVacuum);
    if (change === 'next-vacuum' && pragmas?.autoVacuum !== autoVacuum) {
      this.#nextModes.set(user, autoVacuum);
    } else {
      this.#nextModes.delete(user);
    }
    return change === 'rebuild' ? { kind: 'new-mode', autoVacuum } : { kind: 'none' };
  }
}

/** Runs the checkpoints at the start of a request, and replaces each with a query for its result. */
export function withCheckpointsDone(
  statements: readonly Statement[],
  checkpoint: WriterServices['checkpoint'],
): readonly Statement[] {
  const leading = leadingPragmas(statements);
  return statements.map((statement, index) => {
    const call = leading[index];
    return call?.name === 'wal_checkpoint' && isFileMaintenance(call)
      ? { ...statement, sql: checkpointAnswerSql(checkpoint(checkpointModeOf(call))) }
      : statement;
  });
}
