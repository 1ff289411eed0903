import path from 'node:path';
import type { Command } from 'commander';
import { defineOptions, option } from '../../config/interface.ts';
import { ResolverFunction } from '../../database/interface.ts';
import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import type { NodeClient } from '../../grpc-client/interface.ts';
import type { Timers } from '../../runtime/interface.ts';
import type { PlainRow, RowConflict, SqlValue } from '../../sqlite/interface.ts';
import { clientOptions } from '../client-options.ts';
import { type CommandContext, describe, onServer } from '../command-context.ts';
import { sqlCell, valuesTable } from '../terminal/sql-values.ts';
import { renderTable } from '../terminal/text-table.ts';
import { query } from './conflict-commands.ts';
import { findColumns, requireColumns, requireMembers } from './merged-tables.ts';

export function addResolverCommands(program: Command, context: CommandContext): void {
  const group = program.command('resolver').description('Configure how the hub resolves conflicts.');
  addSet(group, context);
  addList(group, context);
  addRemove(group, context);
  addTest(group, context);
}

/** Whole rows, not their columns, are kept or deleted. */
const rowRule = 'update-wins';

interface Target {
  readonly table: string;
  /** `*` for all. */
  readonly columns: string;
}

/** Parses `products`, `products.stock`, `customers.street,city` or `*`. @throws QuorateError INVALID_ARGUMENT */
function parseTarget(text: string): Target {
  const [, table = '', columns = '*'] = /^([^.]+)(?:\.(.*\S.*))?$/.exec(text) ?? [];
  if (table === '') {
    throw new QuorateError('INVALID_ARGUMENT', `invalid target of a rule: ${text}`, {
      hint: 'Examples: products, products.stock, customers.street,city, or * for all tables',
    });
  }
  return { table, columns };
}

function addSet(group: Command, context: CommandContext): void {
  const command = group
    .command('set <database> <table[.columns]> <rule...>')
    .description(
      'Set the rule for a table, some of its columns, or "*" for all tables: later, earlier, together, sum, min, max, update-wins, priority with a list of members, or a file with a function, such as merge.ts.',
    );
  onServer(context, command, {}, [
    'resolver set shop products.stock sum',
    'resolver set shop customers.street,city together',
    'resolver set shop prices priority hub,berlin',
    'resolver set shop "*" update-wins',
    'resolver set shop notes merge.ts',
  ]).run(async ({ client, json }, database: string, text: string, words: string[]) => {
    const rule = words.join(' ');
    const target = parseTarget(text);
    await checkRule(client, database, target, rule);
    const columns = rule === rowRule ? '' : target.columns;
    const sql = 'INSERT OR REPLACE INTO quorate_resolvers ("table", columns, rule) VALUES (?, ?, ?)';
    await query(client, database, sql, [target.table, columns, rule]).catch((error: unknown) => {
      throw asQuorateError(error).code === 'CONSTRAINT_VIOLATION' ? unknownRule(rule, error) : error;
    });
    context.print(json, { database, ...target, rule }, () => `${text}: ${rule}\n${fileNote(rule)}`);
  });
}

function unknownRule(rule: string, cause: unknown): QuorateError {
  return new QuorateError('INVALID_ARGUMENT', `unknown rule: ${rule}`, {
    cause,
    hint: 'Use later, earlier, together, sum, min, max, update-wins, priority with a list of members, or a file with a function, such as merge.ts.',
  });
}

/** Declared types whose values are text: https://sqlite.org/datatype3.html#determination_of_column_affinity */
const textType = /CHAR|CLOB|TEXT/i;

/** Refuses a rule that would have no effect. */
async function checkRule(
  client: NodeClient,
  database: string,
  { table, columns }: Target,
  rule: string,
): Promise<void> {
  const members = rule.startsWith('priority ') ? rule.slice(9).split(',') : [];
  await requireMembers(
    client,
    database,
    members.map((name) => name.trim()),
  );
  const names = columns === '*' ? [] : columns.split(',');
  if (table === '*') {
    return await requireColumns(client, database, names);
  }
  const found = await findColumns(client, database, table, names);
  const other = found.columns.find(({ isMerged }) => !isMerged);
  if (other !== undefined) {
    throw new QuorateError('INVALID_ARGUMENT', `a rule for ${table}.${other.name} would have no effect`, {
      hint: 'Two rows with the same primary key are one row, and generated columns follow others. Name other columns.',
    });
  }
  const text = found.columns.find(({ type }) => textType.test(type));
  if (rule === 'sum' && text !== undefined) {
    throw new QuorateError('INVALID_ARGUMENT', `${table}.${text.name} contains text, which has no sum`, {
      hint: 'Use sum for columns with numbers.',
    });
  }
}

/** The hub may be another server, so this cannot check the file. */
function fileNote(rule: string): string {
  return rule.endsWith('.ts')
    ? `Copy ${rule} to the folder databases/NAME/resolvers of the hub's server, if it is not there yet.\n`
    : '';
}

function addList(group: Command, context: CommandContext): void {
  const command = group.command('list <database>').description('List the rules. Without one, the later change wins.');
  onServer(context, command, {}, ['resolver list shop']).run(async ({ client, json }, database: string) => {
    const sql = `SELECT "table", iif(rule = '${rowRule}', '*', columns), rule FROM quorate_resolvers`;
    const { rows } = await query(client, database, sql);
    const rules = rows.map(([table, columns, rule]) => ({ table, columns, rule }));
    context.print(json, rules, () =>
      rows.length === 0 ? 'no rules: the later change wins\n' : valuesTable(['table', 'columns', 'rule'], rows),
    );
  });
}

function addRemove(group: Command, context: CommandContext): void {
  const command = group
    .command('remove <database> <table[.columns]>')
    .description('Remove the rules for a table or its columns.');
  onServer(context, command, {}, ['resolver remove shop products.stock']).run(
    async ({ client, json }, database: string, text: string) => {
      const { table, columns } = parseTarget(text);
      const sql = `DELETE FROM quorate_resolvers WHERE "table" = ?1 AND (columns = ?2 OR ?2 = '*' AND rule = '${rowRule}')`;
      const { changes } = await query(client, database, sql, [table, columns]);
      if (changes === 0n) {
        throw new QuorateError('INVALID_ARGUMENT', `${database} has no rule for ${text}`, {
          hint: `List them with: quorate resolver list ${database}`,
        });
      }
      context.print(json, { database, table, columns }, () => `removed the rule for ${text}\n`);
    },
  );
}

const testOptions = {
  ...defineOptions('Test', {
    row: option.string(
      { default: '{"name":"Cup","stock":10}' },
      'The row that both sides change, as JSON with the columns that the function needs.',
    ),
  }),
  json: clientOptions.json,
} as const;

function addTest(group: Command, context: CommandContext): void {
  const command = group
    .command('test <file>')
    .description('Run the function in a TypeScript file on generated conflicts, and show what it decides.');
  describe(command, testOptions, ['resolver test merge.ts', `resolver test merge.ts --row '{"text":"Hello"}'`]).action(
    async (file: string) => {
      const { json, row } = context.parse(command, testOptions).values;
      const conflicts = await testResolver(file, parseRow(row), context.runtime.timers);
      context.print(json, conflicts, () => testedText(conflicts));
    },
  );
}

/** How long the function may take for one conflict, in milliseconds. A hub waits for less. */
const answerMs = 10_000;

interface TestedConflict extends RowConflict {
  readonly what: string;
  /** What the function has returned, or why it has failed. */
  readonly result: PlainRow | string;
}

/** Parses the row for which conflicts are generated. @throws QuorateError INVALID_ARGUMENT */
function parseRow(text: string): PlainRow {
  try {
    const row: unknown = JSON.parse(text);
    const isRow = typeof row === 'object' && row !== null && !Array.isArray(row);
    if (isRow && Object.values(row).every((value) => value === null || ['string', 'number'].includes(typeof value))) {
      return row as PlainRow;
    }
  } catch {
    // The error below has an example.
  }
  throw new QuorateError('INVALID_ARGUMENT', `invalid row: ${text}`, {
    hint: `Use a JSON object with texts, numbers and null: --row '{"name":"Cup","stock":10}'`,
  });
}

/** Calls the function in a file for conflicts of each kind. @throws QuorateError INVALID_ARGUMENT if it cannot be loaded */
async function testResolver(file: string, row: PlainRow, timers: Timers): Promise<TestedConflict[]> {
  const tested: TestedConflict[] = [];
  for (const { what, ...conflict } of conflictsOf(row)) {
    // One that is too slow has ended.
    using resolver = await ResolverFunction.start(path.resolve(file), timers);
    tested.push({ what, ...conflict, result: resultOf(() => resolver.resolve(conflict, answerMs)) });
  }
  return tested;
}

function resultOf(resolve: () => PlainRow): PlainRow | string {
  try {
    return resolve();
  } catch (error) {
    return asQuorateError(error).message;
  }
}

function conflictsOf(before: PlainRow): (RowConflict & { readonly what: string })[] {
  const names = Object.keys(before);
  const changed = (columns: readonly string[], by: number) => {
    const values = columns.map((name) => [name, changedValue(before[name] ?? null, by)]);
    return { ...before, ...Object.fromEntries(values) };
  };
  const conflict = { table: 'example', key: { id: 1 }, before };
  return [
    ...names.map((name) => ({
      ...conflict,
      what: `both changed ${name}`,
      current: changed([name], 1),
      incoming: changed([name], 2),
    })),
    { ...conflict, what: 'both changed everything', current: changed(names, 1), incoming: changed(names, 2) },
    { ...conflict, what: 'both inserted it', before: null, current: changed(names, 1), incoming: changed(names, 2) },
  ];
}

function changedValue(value: SqlValue, by: number): SqlValue {
  return typeof value === 'number' ? value + by : `${value ?? 'new'} ${by === 1 ? 'A' : 'B'}`;
}

function testedText(conflicts: readonly TestedConflict[]): string {
  return renderTable(
    ['conflict', 'before', 'on the hub', 'from the member', 'result'],
    conflicts.map(({ what, before, current, incoming, result }) => [
      what,
      ...[before, current, incoming, result].map((row) => sqlCell(typeof row === 'string' ? row : rowText(row))),
    ]),
  );
}

function rowText(row: PlainRow | null): string {
  const values = Object.entries(row ?? {}).map(([name, value]) => {
    return `${name} = ${typeof value === 'number' ? value : sqlCell(value).text}`;
  });
  return row === null ? 'no row' : values.join(', ');
}
