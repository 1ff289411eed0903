import type { Command } from 'commander';
import { valuesText } from '../../admin/interface.ts';
import { defineOptions, option } from '../../config/interface.ts';
import type { NodeClient } from '../../grpc-client/interface.ts';
import type { TransactionsRequest, TransactionsResponse } from '../../proto/interface.ts';
import type { ReadableChange } from '../../sqlite/interface.ts';
import { type CommandContext, onServer } from '../command-context.ts';
import { parseTxId } from '../status/status-command.ts';
import { parseMoment } from '../terminal/moment.ts';
import { sqlCell } from '../terminal/sql-values.ts';
import { renderTable } from '../terminal/text-table.ts';
import { logHeading, logLine } from './backup-text.ts';

const options = defineOptions('Transactions', {
  until: option.string({ placeholder: 'TIME' }, 'Only transactions up to this time, such as "yesterday 14:05".'),
  table: option.string({ default: '' }, 'Only transactions that changed this table.'),
  deletions: option.boolean({ default: false }, 'Only transactions that deleted rows or dropped a table.'),
  limit: option.integer({ default: 20, min: 1, max: 1_000 }, 'Maximum number of transactions, or of rows.'),
});

type RowChange = Extract<ReadableChange, { readonly table: string }>;

export function addTransactionsCommand(program: Command, context: CommandContext): void {
  const command = program
    .command('transactions <database> [transaction]')
    .description('List recent transactions and their changes, or the rows changed by one transaction.');
  const examples = [
    'transactions shop --until "yesterday 14:05"',
    'transactions shop --table customer --deletions',
    'transactions shop 1042',
  ];
  onServer(context, command, options, examples).run(
    async ({ client, json, until, table, deletions, limit }, database: string, transaction?: string) => {
      if (transaction !== undefined) {
        const txId = parseTxId(transaction, `Use a number from: quorate transactions ${database}`);
        const request = { database, txId, table, skipRows: 0, maxRows: limit };
        const { changesJson, more, ...answer } = await client.recovery.changes(request);
        const changes = changesJson.map((change) => JSON.parse(change) as RowChange);
        const next = `\nto take it back: quorate restore-rows ${database} --undo-tx ${transaction}\n`;
        const rest = more ? `… and more; --limit shows up to ${options.limit.max}\n` : '';
        context.print(json, { ...answer, changes, more }, () => `${changesText(changes)}${rest}${next}`);
        return;
      }
      const untilMs = until === undefined ? 0 : parseMoment('until', until, context.runtime.clock.nowMs());
      const answer = await find(client, { database, beforeTxId: 0, untilMs, table, deletions, limit });
      const lines = answer.transactions.map((one) => `${logLine(one)}\n`);
      const what = deletions ? 'deleted rows of' : 'changed';
      const nothing = table === '' ? 'no transactions\n' : `no transaction has ${what} a table ${table}\n`;
      context.print(json, answer, () => (lines.length === 0 ? nothing : `${logHeading}\n${lines.join('')}`));
    },
  );
}

/** The server answers a long search in parts. */
async function find(
  { recovery }: Pick<NodeClient, 'recovery'>,
  request: TransactionsRequest,
): Promise<TransactionsResponse> {
  const found = await recovery.transactions(request);
  const limit = request.limit - found.transactions.length;
  if (limit === 0 || found.nextTxId === 0) {
    return found;
  }
  const older = await find({ recovery }, { ...request, beforeTxId: found.nextTxId, limit });
  return { ...older, transactions: [...found.transactions, ...older.transactions] };
}

function changesText(changes: readonly RowChange[]): string {
  const side = (values: RowChange['before']) => (values === undefined ? 'no such row' : sqlCell(valuesText(values)));
  const rows = changes.map((one) => [one.table, sqlCell(valuesText(one.key)), side(one.before), side(one.after)]);
  return renderTable(['table', 'row', 'before', 'after'], rows);
}
