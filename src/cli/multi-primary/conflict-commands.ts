import type { Command } from 'commander';
import {
  byTransaction,
  type Conflict,
  conflictOf,
  conflictsSql,
  isConcurrentChangeError,
  restorationOf,
  valuesText,
  type Writer,
} from '../../admin/interface.ts';
import { defineOptions, option } from '../../config/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import type { ReadableRow } from '../../formats/interface.ts';
import type { NodeClient } from '../../grpc-client/interface.ts';
import type { SqlValue } from '../../sqlite/interface.ts';
import { type CommandContext, onServer } from '../command-context.ts';
import { shortCell } from '../terminal/sql-values.ts';
import { type CellContent, renderTable } from '../terminal/text-table.ts';

const listOptions = defineOptions('Output', {
  limit: option.integer({ default: 20, min: 1, max: 10_000 }, 'Maximum number of conflicts, newest first.'),
});

export function addConflictCommands(program: Command, context: CommandContext): void {
  const group = program
    .command('conflicts')
    .description('Show and restore changes that were lost in conflicts between members.');
  addList(group, context);
  addShow(group, context);
  addApply(group, context);
}

function addList(group: Command, context: CommandContext): void {
  const command = group.command('list <database>').description('List the newest conflicts.');
  onServer(context, command, listOptions, ['conflicts list shop', 'conflicts list shop --json']).run(
    async ({ client, json, limit }, database: string) => {
      const sql = `${conflictsSql} ORDER BY id DESC LIMIT ${limit}`;
      const conflicts = withTransactions((await query(client, database, sql)).rows.map(conflictOf));
      context.print(json, conflicts, () =>
        conflicts.length === 0 ? 'no conflicts\n' : renderTable(heading, conflicts.map(conflictRow)),
      );
    },
  );
}

function addShow(group: Command, context: CommandContext): void {
  const command = group.command('show <database> <id>').description('Show both versions of a row, and who wrote them.');
  onServer(context, command, {}, ['conflicts show shop 7']).run(
    async ({ client, json }, database: string, id: string) => {
      const conflict = await find(client, database, id);
      context.print(json, conflict, () => conflictText(conflict));
    },
  );
}

const heading = ['id', 'transaction', 'time', 'merged from', 'table', 'row', 'reason', 'lost'];

interface ListedConflict extends Conflict {
  /** The newest conflict of the same transaction. */
  readonly transaction: number;
}

function withTransactions(conflicts: readonly Conflict[]): ListedConflict[] {
  return byTransaction(conflicts).flatMap((all) =>
    all.map((conflict) => ({ ...conflict, transaction: all[0]?.id ?? conflict.id })),
  );
}

function conflictRow(conflict: ListedConflict): CellContent[] {
  const { id, transaction, at, member, table, key, rule, lost, appliedAt } = conflict;
  const reason = appliedAt === null ? rule : `${rule}, applied`;
  return [id, transaction, ...[at, member, table, valuesText(key), reason, lostText(lost)].map(shortCell)];
}

function lostText(lost: ReadableRow | null): string {
  return lost === null ? 'a deletion' : valuesText(lost);
}

function keptText(rule: string, kept: ReadableRow | null): string {
  if (kept === null && rule === 'schema') {
    return 'what the hub had; a migration has dropped the table or changed its key';
  }
  if (kept === null) {
    return rule === 'rebuilt'
      ? 'what the hub had; its rows have other rowids or keys now'
      : 'nothing: the hub has no such row';
  }
  // The hub has refused the change, and does not show what it has instead.
  return Object.keys(kept).length === 0 ? 'what the hub had, which is not published' : valuesText(kept);
}

function conflictText({ id, at, member, table, key, rule, kept, lost, appliedAt, writers }: Conflict): string {
  const lines = [
    `conflict ${id}, when the hub merged a transaction of ${member} from ${at}`,
    `row     ${table}: ${valuesText(key)}`,
    `reason  ${rule}`,
    `kept    ${keptText(rule, kept)}${writerText(writers.kept)}`,
    `lost    ${lostText(lost)}${writerText(writers.lost)}`,
    ...(appliedAt === null ? [] : [`applied ${appliedAt}`]),
  ];
  return lines.map((line) => `${line}\n`).join('');
}

function writerText(writer: Writer | undefined): string {
  return writer === undefined ? '' : `, by ${writer.name} at ${writer.at} (transaction ${writer.tx} of the hub)`;
}

function addApply(group: Command, context: CommandContext): void {
  const command = group
    .command('apply <database> <id>')
    .description(
      'Write the lost values again, unless the row has changed since. This is a new change, which reaches all members.',
    )
    .option('--transaction', 'Apply all conflicts of the same transaction, or none')
    .option('--force', 'Overwrite later changes of the row, or apply a conflict again');
  const examples = ['conflicts apply shop 7', 'conflicts apply shop 7 --transaction', 'conflicts apply shop 7 --force'];
  onServer(context, command, {}, examples).run(
    async ({ client, json }, database: string, id: string, options: ApplyOptions) => {
      const conflict = await find(client, database, id);
      const isForced = options.force === true;
      const conflicts = options.transaction ? await sameTransaction(client, database, conflict, isForced) : [conflict];
      const txId = await applyConflicts(client, database, conflicts, isForced);
      const ids = conflicts.map((one) => one.id);
      context.print(json, { database, id: conflict.id, ids, txId }, () =>
        ids.length === 1
          ? `applied conflict ${ids[0]} in transaction ${txId}\n`
          : `applied the conflicts ${ids.join(', ')} in transaction ${txId}\n`,
      );
    },
  );
}

interface ApplyOptions {
  readonly force?: true;
  readonly transaction?: true;
}

/** All conflicts of a transaction that were not applied yet, or all. */
async function sameTransaction(
  client: NodeClient,
  database: string,
  { member, at, ...conflict }: Conflict,
  isForced: boolean,
): Promise<Conflict[]> {
  const sql = `${conflictsSql} WHERE member = ? AND at = ? ORDER BY id`;
  const all = (await query(client, database, sql, [member, at])).rows.map(conflictOf);
  const open = all.filter(({ appliedAt }) => isForced || appliedAt === null);
  return open.length === 0 ? [{ member, at, ...conflict }] : open;
}

async function find(client: NodeClient, database: string, id: string): Promise<Conflict> {
  if (!/^\d{1,15}$/.test(id)) {
    throw new QuorateError('INVALID_ARGUMENT', `invalid conflict: ${JSON.stringify(id)}`, {
      hint: `Use a number from: quorate conflicts list ${database}`,
    });
  }
  const sql = `${conflictsSql} WHERE id = ${id}`;
  const [row] = (await query(client, database, sql)).rows;
  if (row === undefined) {
    throw new QuorateError('INVALID_ARGUMENT', `${database} has no conflict ${id}`, {
      hint: `Only the newest 100,000 are kept. List them with: quorate conflicts list ${database}`,
    });
  }
  return conflictOf(row);
}

/** Queries a table of multi-primary replication. @throws QuorateError WRONG_ROLE if the database takes no part in it */
export async function query(client: NodeClient, database: string, sql: string, parameters: readonly SqlValue[] = []) {
  const { results } = await client.execute(database, [{ sql, parameters }]).catch((error: unknown) => {
    const isMissing = error instanceof QuorateError && error.message.includes('no such table: quorate_');
    throw isMissing
      ? new QuorateError('WRONG_ROLE', `${database} takes no part in multi-primary replication`, {
          cause: error,
          hint: `To make it a hub: quorate multi create ${database}`,
        })
      : error;
  });
  return { columns: results[0]?.columns ?? [], rows: results[0]?.rows ?? [], changes: results[0]?.changes ?? 0n };
}

type SqlClient = Pick<NodeClient, 'execute'>;

/**
 * Writes the lost values of conflicts again, in one transaction: changes the rows, or inserts them if they are deleted. Returns its id.
 * @param isForced overwrite later changes, or apply conflicts again
 * @throws QuorateError INVALID_ARGUMENT if a row has changed since, or if a conflict was applied; then nothing has changed
 */
export async function applyConflicts(
  client: SqlClient,
  database: string,
  conflicts: readonly Conflict[],
  isForced: boolean,
): Promise<number> {
  const read = async (sql: string) => (await client.execute(database, [{ sql }])).results[0]?.rows ?? [];
  const { statements, obstacles } = await restorationOf(read, database, conflicts, isForced);
  const [obstacle] = obstacles;
  if (obstacle !== undefined) {
    throw new QuorateError('INVALID_ARGUMENT', obstacle.message, { hint: obstacle.hint });
  }
  try {
    return (
      await client.execute(
        database,
        statements.map((sql) => ({ sql })),
      )
    ).txId;
  } catch (error) {
    const isChanged = error instanceof QuorateError && isConcurrentChangeError(error);
    throw isChanged
      ? new QuorateError('INVALID_ARGUMENT', 'a row has changed at the same time, so nothing was applied', {
          cause: error,
          hint: 'Try again, and see what has changed.',
        })
      : error;
  }
}
