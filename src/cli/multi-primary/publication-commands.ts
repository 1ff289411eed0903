import type { Command } from 'commander';
import { QuorateError } from '../../errors/interface.ts';
import type { NodeClient } from '../../grpc-client/interface.ts';
import type { PublishedTable } from '../../proto/interface.ts';
import { type ColumnList, parseColumnList, parsePublishedTable, subscriberTables } from '../../sqlite/interface.ts';
import { type CommandContext, collect, onServer } from '../command-context.ts';
import { waitForPublication } from '../databases/replica-wait.ts';
import { printDatabase } from '../status/status-text.ts';
import { writeProblems } from '../terminal/output.ts';
import { renderTable } from '../terminal/text-table.ts';
import { query } from './conflict-commands.ts';
import { findColumns } from './merged-tables.ts';

/** The database of a publication. */
export function databaseOf(source: string, publication: string): string {
  return `${source}-${publication}`;
}

export function addPublicationCommands(program: Command, context: CommandContext): void {
  const group = program
    .command('publication')
    .description('Publish a part of a database: the rows and columns that other servers may have.');
  addDefinition(group, context, {
    verb: 'create',
    description: 'Create the database DATABASE-NAME with the published part of a database, and keep it up to date.',
  });
  addDefinition(group, context, {
    verb: 'change',
    description: 'Change the contents of a publication. The new definition replaces the old one.',
  });
  addList(group, context);
  addDelete(group, context);
}

interface Definition {
  readonly table: readonly string[];
  readonly columns: readonly string[];
}

function addDefinition(
  group: Command,
  context: CommandContext,
  { verb, description }: { readonly verb: 'create' | 'change'; readonly description: string },
): void {
  const command = group
    .command(`${verb} <database> <name>`)
    .description(description)
    .option('--table <table>', 'TABLE [through PARENT] [where CONDITION]; repeatable.', collect, [])
    .option(
      '--columns <columns>',
      'TABLE:A,B for only these columns, TABLE:-A,-B for all others; repeatable.',
      collect,
      [],
    );
  onServer(context, command, {}, [
    `publication ${verb} shop eu --table "customer where region = 'eu'" --table "orders through customer"`,
    `publication ${verb} shop public --table product --columns product:-cost`,
  ]).run(async ({ client, json }, source: string, name: string, definition: Definition) => {
    const tables = await publishedTables(client, source, definition);
    const database = databaseOf(source, name);
    const created = await client.publications[verb]({ database, source, tables });
    // A change is complete already.
    const copied = verb === 'create' ? await waitForPublication(context, client, database, json) : undefined;
    printDatabase(context, json, copied ?? created);
  });
}

async function publishedTables(
  client: NodeClient,
  source: string,
  { table, columns }: Definition,
): Promise<PublishedTable[]> {
  const tables = table.map((text) => ({ ...parsePublishedTable(text), columns: [] }));
  const lists = columns.map(parseColumnList);
  const unused = lists.find((list) => !tables.some(({ name }) => isSame(name, list.table)));
  if (unused !== undefined) {
    throw new QuorateError('INVALID_ARGUMENT', `--columns names a table that is not published: ${unused.table}`, {
      hint: 'Publish it with --table, too.',
    });
  }
  const repeated = lists.find((list) => lists.find((one) => isSame(one.table, list.table)) !== list);
  if (repeated !== undefined) {
    throw new QuorateError('INVALID_ARGUMENT', `there are two lists of columns for ${repeated.table}`, {
      hint: 'Write all columns of a table into one --columns, such as customer:-passport,-phone',
    });
  }
  return await Promise.all(
    tables.map(async (published) => {
      const list = lists.find((one) => isSame(one.table, published.name));
      return { ...published, columns: list === undefined ? [] : await columnsOf(client, source, list) };
    }),
  );
}

const isSame = (one: string, other: string) => one.toLowerCase() === other.toLowerCase();

/** Columns that are added later are not published, so that a renamed one is not published by mistake. */
async function columnsOf(
  client: NodeClient,
  source: string,
  { table, names, isExcluded }: ColumnList,
): Promise<string[]> {
  const listed = (await findColumns(client, source, table, names)).columns.map(({ name }) => name);
  if (!isExcluded) {
    return listed;
  }
  const sql = 'SELECT name FROM pragma_table_xinfo(?)';
  const { rows } = await query(client, source, sql, [table]);
  const others = rows.map(([name]) => String(name)).filter((name) => !listed.includes(name));
  if (others.length === 0) {
    // An empty list means all columns.
    throw new QuorateError('INVALID_ARGUMENT', `--columns leaves out all columns of ${table}`, {
      hint: 'Leave out fewer columns, or do not publish the table.',
    });
  }
  return others;
}

function addList(group: Command, context: CommandContext): void {
  const command = group.command('list <database>').description('List the publications of a database on this server.');
  onServer(context, command, {}, ['publication list shop']).run(async ({ client, json }, source: string) => {
    const { databases } = await client.status();
    const publications = databases.filter(({ publication }) => publication?.source === source);
    const names: string[] = [];
    for (const { database, publication } of publications) {
      if (publication?.isIncomplete) {
        // It refuses reads, also of its definition.
        writeProblems(context.streams, [`${database} is not listed, because it is still copying its rows`]);
      } else {
        names.push(database);
      }
    }
    const sql = `SELECT "table", columns, through, "where" FROM quorate_publication ORDER BY "table"`;
    const lists = await Promise.all(names.map(async (name) => ({ name, ...(await query(client, name, sql)) })));
    const rows = lists.flatMap(({ name, rows: tables }) =>
      tables
        .filter(([table]) => !subscriberTables.has(String(table)))
        .map((row) => [name, ...row.map((value) => (value === null ? '' : String(value)))]),
    );
    const published = rows.map(([database = '', table = '', columns, through = '', where = '']) => ({
      database,
      table,
      through,
      where,
      columns: columns ? (JSON.parse(columns) as string[]) : [],
    }));
    context.print(json, published, () =>
      renderTable(
        ['publication', 'table', 'columns', 'through', 'where'],
        published.map((one) => [one.database, one.table, one.columns.join(', ') || 'all', one.through, one.where]),
      ),
    );
  });
}

function addDelete(group: Command, context: CommandContext): void {
  const command = group
    .command('delete <database> <name>')
    .description('Delete a publication. Its subscribers keep their data.');
  onServer(context, command, {}, ['publication delete shop eu']).run(
    async ({ client, json }, source: string, name: string) => {
      const database = databaseOf(source, name);
      const { databases } = await client.status(database);
      if (databases[0]?.publication?.source !== source) {
        throw new QuorateError('WRONG_ROLE', `${database} is not a publication of ${source}`, {
          hint: `List them with: quorate publication list ${source}`,
        });
      }
      await client.deleteDatabase(database);
      context.print(json, { database, deleted: true }, () => `deleted ${database}\n`);
    },
  );
}
