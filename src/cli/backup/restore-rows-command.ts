import type { Command } from 'commander';
import { type DifferentRow, valuesText } from '../../admin/interface.ts';
import { defineOptions, type OptionValues, option } from '../../config/interface.ts';
import { isQuorateError, QuorateError } from '../../errors/interface.ts';
import { type NodeClient, type Receiver, RemoteTransaction } from '../../grpc-client/interface.ts';
import { copyRowsBack } from '../../node/interface.ts';
import type {
  CompareRowsRequest,
  CompareRowsResponse,
  PastRowsRequest,
  TableDifferences,
} from '../../proto/interface.ts';
import { isoTime } from '../../runtime/interface.ts';
import { type RowKind, rowKinds } from '../../sqlite/interface.ts';
import { type CommandContext, collect, onServer } from '../command-context.ts';
import { parseMoment } from '../terminal/moment.ts';
import { ProgressLine } from '../terminal/progress-line.ts';
import { sqlCell } from '../terminal/sql-values.ts';
import { stopSignal } from '../terminal/stop-signal.ts';
import { type CellContent, renderTable } from '../terminal/text-table.ts';

const rowOptions = defineOptions('Rows', {
  toTime: option.string(
    { placeholder: 'TIME' },
    'Compare with the state at this time, such as 2026-01-31T14:05Z or 10m ago. Needs no restored copy.',
  ),
  toTx: option.integer({ min: 1 }, 'Compare with the state after this transaction.'),
  beforeTx: option.integer({ min: 1 }, 'Compare with the state before this transaction.'),
  undoTx: option.integer(
    { min: 1 },
    'Like --before-tx, but only for rows that this transaction changed. Later changes are kept.',
  ),
  overwrite: option.boolean({ default: false }, 'With --undo-tx: also restore rows that later transactions changed.'),
  source: option.string(
    { placeholder: 'NAME' },
    'Compare with this restored copy, on the same server (default: the name of the database with "-restored").',
  ),
  where: option.string({ placeholder: 'SQL' }, 'Only rows that meet this condition, in the database or in the copy.'),
  limit: option.integer({ default: 20, min: 0, max: 100_000 }, 'Maximum number of differing rows to show.'),
  dryRun: option.boolean({ default: false }, 'With --apply: only show what would be restored.'),
});

type Values = OptionValues<typeof rowOptions>;

interface Flags {
  readonly table: readonly string[];
  readonly column: readonly string[];
  readonly apply?: string;
}

export function addRestoreRowsCommand(program: Command, context: CommandContext): void {
  const command = program
    .command('restore-rows <database>')
    .description('Compare a database with an earlier state, and restore tables or rows.')
    .option(
      '--table <table>',
      'Only this table, including dependent rows that were deleted with its rows; repeatable.',
      collect,
      [],
    )
    .option('--column <column>', 'Only this column of changed rows; repeatable.', collect, [])
    .option(
      '--apply <kinds>',
      'Rows to restore: changed, missing (deleted since), or changed,missing. With new, also delete rows that were added since.',
    );
  onServer(context, command, rowOptions, [
    'restore-rows shop --to-time "yesterday 14:05"',
    'restore-rows shop --undo-tx 1042 --apply changed,missing,new --dry-run',
    'restore-rows shop --table orders',
    'restore-rows shop --table orders --apply missing',
    'restore-rows shop --table customer --where "id IN (7, 8)" --column name --apply changed',
  ]).run(async (values, database: string, flags: Flags) => {
    const { client, json } = values;
    const past = pastOf(values, context.runtime.clock.nowMs());
    const copy = values.source ?? `${database}-restored`;
    const again = past === undefined ? restoreRows(database, copy) : `quorate restore-rows ${database} ${past.flags}`;
    const request = requestOf(values, flags, { database, copy, again });
    const report = await (past === undefined
      ? run(context, client, request).catch((error: unknown) => {
          throw values.source === undefined ? withoutCopy(error, request) : error;
        })
      : runPast(context, client, { request, past, json }));
    context.print(json, report, () => differencesText(request, report, again));
  });
}

/** Whoever has named no earlier state and has no restored copy learns how to name one. */
function withoutCopy(error: unknown, { database, copy }: CompareRowsRequest): unknown {
  return isQuorateError(error) && error.code === 'DATABASE_NOT_FOUND' && error.message.includes(`"${copy}"`)
    ? new QuorateError('DATABASE_NOT_FOUND', `there is no restored copy ${copy}, and no earlier state was named`, {
        hint: `Add --undo-tx N, --before-tx N or --to-time TIME. List transactions with: quorate transactions ${database}`,
        cause: error,
      })
    : error;
}

interface Compared {
  readonly database: string;
  readonly copy: string;
  /** The command that compares them. */
  readonly again: string;
}

/** @throws QuorateError INVALID_ARGUMENT */
function requestOf(
  { where = '', limit, undoTx, dryRun }: Values,
  { table, column, apply }: Flags,
  { database, copy, again }: Compared,
): CompareRowsRequest {
  const isChosen = table.length > 0 || undoTx !== undefined;
  if (apply !== undefined && !isChosen) {
    throw new QuorateError('INVALID_ARGUMENT', 'name the tables to copy back', {
      hint: `Add --table TABLE. List those that differ with: ${again}`,
    });
  }
  const kinds = apply === undefined ? [...rowKinds] : parseKinds(apply);
  const writes = apply !== undefined && !dryRun;
  return {
    database,
    copy,
    where,
    tables: [...table],
    columns: [...column],
    writes,
    kinds: column.length === 0 ? kinds : kinds.filter((kind) => kind === 'changed'),
    maxRows: isChosen && !writes ? limit : 0,
  };
}

function parseKinds(text: string): string[] {
  const kinds = text.split(',').map((kind) => kind.trim());
  const unknown = kinds.find((kind) => !rowKinds.some((known) => known === kind));
  if (unknown !== undefined) {
    throw new QuorateError('INVALID_ARGUMENT', `invalid value for --apply: ${JSON.stringify(unknown)}`, {
      hint: `Use one or several of: ${rowKinds.join(', ')}`,
    });
  }
  return kinds;
}

/** An earlier state that needs no restored copy. */
interface Past extends Pick<PastRowsRequest, 'until' | 'unchangedSince'> {
  /** What chooses it on the command line. */
  readonly flags: string;
  readonly name: string;
}

/** @throws QuorateError INVALID_ARGUMENT if several states are named */
function pastOf(values: Values, nowMs: number): Past | undefined {
  const { toTime, toTx, beforeTx, undoTx, overwrite, source } = values;
  if ([toTime, toTx, beforeTx, undoTx, source].filter((value) => value !== undefined).length > 1) {
    throw new QuorateError(
      'INVALID_ARGUMENT',
      'use only one of --to-time, --to-tx, --before-tx, --undo-tx and --source',
    );
  }
  if (undoTx !== undefined) {
    const flags = `--undo-tx ${undoTx}${overwrite ? ' --overwrite' : ''}`;
    const unchangedSince = overwrite ? Number.MAX_SAFE_INTEGER : 0;
    return {
      until: { $case: 'undoneTxId', value: undoTx },
      unchangedSince,
      flags,
      name: `before transaction ${undoTx}`,
    };
  }
  if (overwrite) {
    throw new QuorateError('INVALID_ARGUMENT', '--overwrite needs --undo-tx');
  }
  if (toTime !== undefined) {
    const value = parseMoment('to-time', toTime, nowMs);
    return {
      until: { $case: 'timeMs', value },
      unchangedSince: 0,
      flags: `--to-time ${isoTime(value)}`,
      name: isoTime(value),
    };
  }
  return pastTransaction('before', beforeTx) ?? pastTransaction('to', toTx);
}

function pastTransaction(side: 'before' | 'to', txId: number | undefined): Past | undefined {
  return txId === undefined
    ? undefined
    : {
        until: { $case: 'txId', value: side === 'before' ? txId - 1 : txId },
        unchangedSince: 0,
        flags: `--${side}-tx ${txId}`,
        name: `${side === 'before' ? 'before' : 'after'} transaction ${txId}`,
      };
}

interface PastRun {
  readonly request: CompareRowsRequest;
  readonly past: Past;
  readonly json: boolean;
}

/** The same with an earlier state, which the server prepares first. */
async function runPast(
  { streams, runtime }: CommandContext,
  { recovery }: NodeClient,
  { request, past: { name, until, unchangedSince }, json }: PastRun,
): Promise<RowsReport> {
  const { database, tables, where, columns, kinds, maxRows, writes } = request;
  const wanted = { database, until, unchangedSince, tables, where, columns, kinds, maxRows, skipRows: 0 };
  using line = new ProgressLine(streams, runtime.clock);
  for (;;) {
    const answer = await (writes ? recovery.restoreRows(wanted) : recovery.compareRows(wanted));
    if (answer.progress === undefined) {
      line.end();
      const rows = answer.rowsJson.map((row) => JSON.parse(row) as DifferentRow);
      return { database, source: name, tables: answer.tables, rows, txId: answer.restoredTxId || undefined };
    }
    const { phase, fraction } = answer.progress;
    if (!json) {
      line.show(phase, `preparing the earlier state: ${phase} ${Math.round(fraction * 100)} %`);
    }
  }
}

/** Compares, and copies back what the request asks for. */
async function run({ runtime }: CommandContext, client: NodeClient, request: CompareRowsRequest): Promise<RowsReport> {
  const { database, copy: source } = request;
  const tables: TableDifferences[] = [];
  const rows: DifferentRow[] = [];
  const note = ({ message }: CompareRowsResponse) => {
    if (message?.$case === 'table') {
      tables.push(message.value);
    } else if (message?.$case === 'rowJson') {
      rows.push(JSON.parse(message.value) as DifferentRow);
    }
  };
  using stop = stopSignal();
  const compare = (receive: Receiver<CompareRowsResponse>) => client.backups.compareRows(request, receive, stop.signal);
  const begin = () => RemoteTransaction.begin({ client }, database, { deferForeignKeys: true });
  const position = await copyRowsBack(compare, { begin, clock: runtime.clock, onResponse: note });
  return { database, source, tables, rows, txId: position?.txId };
}

/** What `quorate restore-rows --json` prints. */
interface RowsReport {
  readonly database: string;
  readonly source: string;
  readonly tables: readonly TableDifferences[];
  readonly rows: readonly DifferentRow[];
  /** The transaction that copied the rows back; the last one if there were several. */
  readonly txId: number | undefined;
}

/** Length of the values of a row, in characters. */
const maxLength = 60;

/** The same as text, with the next command. */
function differencesText(
  request: CompareRowsRequest,
  { database, source, tables, rows, txId }: RowsReport,
  again: string,
): string {
  const counts = tables.map((table) => [table.table, table.changed, table.missing, table.new]);
  const compared = renderTable(['table', 'changed', 'missing', 'new'], counts);
  const kept = tables.flatMap((table) => [...keptNotes(table, again), ...conflictNotes(table)]);
  if (request.writes) {
    const done = txId === undefined ? 'nothing to copy back' : `${compared}copied back in transaction ${txId}`;
    return `${[done, ...kept].join('\n')}\n`;
  }
  if (tables.length === 0) {
    return `no differences between ${database} and ${source}\n`;
  }
  const heading = ['table', 'row', database, source, ...(rows.some(isConflict) ? ['changed again by'] : [])];
  const shown = rows.length === 0 ? '' : `\n${renderTable(heading, rows.map(rowCells))}`;
  const notes = [
    ...kept,
    ...tables.flatMap((table) => tableNotes(table, source)),
    ...nextCommands(request, tables, again),
  ];
  return `${compared}${shown}\n${notes.map((note) => `${note}\n`).join('')}`;
}

/** The command that compares a database with its restored copy. */
export function restoreRows(database: string, source: string): string {
  return `quorate restore-rows ${database}${source === `${database}-restored` ? '' : ` --source ${source}`}`;
}

function isConflict({ changedBy }: DifferentRow): boolean {
  return changedBy !== undefined;
}

function rowCells({ table, key, live, copy, changedBy }: DifferentRow): CellContent[] {
  const side = (values: DifferentRow['live']) => {
    const { text } = sqlCell(values === null ? 'no such row' : valuesText(values));
    return text.length > maxLength ? `${text.slice(0, maxLength)}…` : text;
  };
  const conflict = changedBy === undefined ? [] : [`transaction ${changedBy}`];
  return [table, sqlCell(valuesText(key)), side(live), side(copy), ...conflict];
}

function keptNotes({ table, kept }: TableDifferences, command: string): string[] {
  return kept === 0
    ? []
    : [
        `NOT COPIED BACK: ${kept} rows of ${table}. Other rows have their keys now, or they had got another parent. Look at both versions: ${command} --table ${table}`,
        'To put them in the place of later rows, add new to --apply, and choose the rows with --where',
      ];
}

function conflictNotes({ table, conflicts }: TableDifferences): string[] {
  return conflicts === 0
    ? []
    : [
        `CONFLICTS: ${conflicts} rows of ${table} stay as they are, because later transactions have changed them. Use --overwrite to copy them back, too`,
      ];
}

function tableNotes({ table, isDropped, lostColumns }: TableDifferences, source: string): string[] {
  return [
    ...(isDropped ? [`${table} was dropped, and is created again with its missing rows`] : []),
    ...(lostColumns.length > 0
      ? [`only ${source} has these columns of ${table}; to copy them back, add them first: ${lostColumns.join(', ')}`]
      : []),
  ];
}

function nextCommands(
  { tables: chosen, maxRows }: CompareRowsRequest,
  tables: readonly TableDifferences[],
  again: string,
): string[] {
  if (chosen.length === 0 && maxRows === 0) {
    return [`to see the rows of a table: ${again} --table ${tables[0]?.table}`];
  }
  const isCounted = (kind: RowKind) =>
    tables.some((table) => table[kind] > 0 || (kind === 'missing' && table.isDropped));
  if (chosen.length === 0) {
    return [`to take it back, repeat this command with: --apply ${rowKinds.filter(isCounted)}`];
  }
  const kinds = (['changed', 'missing'] as const).filter(isCounted);
  return kinds.map((kind) => `to copy ${kind} rows back, repeat this command with: --apply ${kind}`);
}
