import type { Command } from 'commander';
import { QuorateError } from '../../errors/interface.ts';
import type { NodeClient } from '../../grpc-client/interface.ts';
import { ownersTableSql, type Statement } from '../../sqlite/interface.ts';
import { type CommandContext, onServer } from '../command-context.ts';
import { printDatabase } from '../status/status-text.ts';
import { valuesTable } from '../terminal/sql-values.ts';
import { query } from './conflict-commands.ts';
import { addJoin } from './join-command.ts';
import { findColumns, requireMembers } from './merged-tables.ts';

export function addMultiCommands(program: Command, context: CommandContext): void {
  const group = program
    .command('multi')
    .description('Write to a database on several servers that merge their changes.');
  addCreate(group, context);
  addJoin(group, context);
  addList(group, context);
  addLeave(group, context);
  addRemove(group, context);
  addOwn(group, context);
}

function addCreate(group: Command, context: CommandContext): void {
  const command = group
    .command('create <database>')
    .description('Make a database the hub, which merges the changes of all members.');
  onServer(context, command, {}, ['multi create shop']).run(async ({ client, json }, database: string) => {
    printDatabase(context, json, await client.multi.create(database));
  });
}

function addList(group: Command, context: CommandContext): void {
  const command = group.command('list <database>').description('List the members of a hub.');
  onServer(context, command, {}, ['multi list shop']).run(async ({ client, json }, database: string) => {
    const sql = 'SELECT name, slot, joined_at FROM quorate_members ORDER BY slot';
    const { rows } = await query(client, database, sql);
    const members = rows.map(([name, slot, joinedAt]) => ({ name, slot, joinedAt }));
    context.print(json, members, () => valuesTable(['member', 'slot', 'joined'], rows));
  });
}

function addLeave(group: Command, context: CommandContext): void {
  const command = group
    .command('leave <database>')
    .description(
      'Turn a member, a hub without members, a publication or a subscriber into an ordinary database with the same content.',
    )
    .option(
      '--force',
      'Leave even if the hub lacks changes of this member, or cannot be reached; then also remove the member there',
    );
  onServer(context, command, {}, ['multi leave shop']).run(
    async ({ client, json }, database: string, options: LeaveOptions) => {
      printDatabase(context, json, await client.multi.leave(database, options.force));
    },
  );
}

interface LeaveOptions {
  readonly force?: true;
}

function addRemove(group: Command, context: CommandContext): void {
  const command = group
    .command('remove <database> <member>')
    .description('Permanently remove a member. Run this on the hub, which then refuses its changes.');
  onServer(context, command, {}, ['multi remove shop berlin']).run(
    async ({ client, json }, database: string, member: string) => {
      const sql = 'DELETE FROM quorate_members WHERE name = ?';
      const { changes } = await query(client, database, sql, [member]);
      if (changes === 0n) {
        throw new QuorateError('INVALID_ARGUMENT', `${database} has no member named ${member}`, {
          hint: `List them with: quorate multi list ${database}`,
        });
      }
      context.print(json, { database, removed: member }, () => `removed ${member}\n`);
    },
  );
}

interface OwnOptions {
  readonly by?: string;
  readonly column?: string;
  readonly anybody?: true;
}

function addOwn(group: Command, context: CommandContext): void {
  const command = group
    .command('own <database> [table]')
    .description(
      'Let only one member change a table, or certain rows. Changes of others run on the hub. Without a table: list the owners.',
    )
    .option('--by <member>', 'Name of the member, or: hub')
    .option('--column <name>', 'Column that contains the name of the member, which can differ for each row')
    .option('--anybody', 'Let all members change the table again');
  onServer(context, command, {}, [
    'multi own shop stock --by hub',
    'multi own shop orders --column store',
    'multi own shop',
  ]).run(async ({ client, json }, database: string, table: string | undefined, options: OwnOptions) => {
    const change = await ownerChange(client, database, table, options);
    if (change !== undefined) {
      await client.execute(database, [{ sql: ownersTableSql }, change]);
    }
    const exists = "SELECT count(*) FROM sqlite_schema WHERE name = 'quorate_owners'";
    const [found] = (await client.execute(database, [{ sql: exists }])).results;
    const sql = 'SELECT "table", owner, "column" FROM quorate_owners ORDER BY "table"';
    const hasOwners = Number(found?.rows[0]?.[0]) > 0;
    const rows = hasOwners ? ((await client.execute(database, [{ sql }])).results[0]?.rows ?? []) : [];
    const owners = rows.map(([name, owner, column]) => ({ table: name, owner, column }));
    context.print(json, owners, () =>
      valuesTable(
        ['table', 'owner', 'column with the owner'],
        rows.map((row) => row.map((value) => value ?? '')),
      ),
    );
  });
}

async function ownerChange(
  client: NodeClient,
  database: string,
  table: string | undefined,
  { by, column, anybody }: OwnOptions,
): Promise<Statement | undefined> {
  const given = [by, column, anybody].filter((option) => option !== undefined).length;
  if (given !== (table === undefined ? 0 : 1)) {
    throw new QuorateError('INVALID_ARGUMENT', 'give a table together with one of --by, --column and --anybody', {
      hint: 'Example: quorate multi own shop stock --by hub',
    });
  }
  await requireMembers(client, database, by === undefined ? [] : [by]);
  if (table === undefined) {
    return undefined;
  }
  if (anybody === true) {
    return { sql: 'DELETE FROM quorate_owners WHERE "table" = ? COLLATE NOCASE', parameters: [table] };
  }
  const { name, columns } = await findColumns(client, database, table, column === undefined ? [] : [column]);
  return {
    sql: 'INSERT OR REPLACE INTO quorate_owners ("table", owner, "column") VALUES (?, ?, ?)',
    parameters: [name, by ?? null, columns[0]?.name ?? null],
  };
}
