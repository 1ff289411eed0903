import type { Command } from 'commander';
import { forgetConsumerSql } from '../../admin/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import type { NodeClient } from '../../grpc-client/interface.ts';
import { bytesText } from '../../node/interface.ts';
import type { ConsumerHold } from '../../proto/interface.ts';
import { isoTime } from '../../runtime/interface.ts';
import type { Statement } from '../../sqlite/interface.ts';
import { type CommandContext, onServer } from '../command-context.ts';
import { sqlCell } from '../terminal/sql-values.ts';
import { renderTable } from '../terminal/text-table.ts';
import { ifCreated } from './if-created.ts';

export function addConsumerCommands(program: Command, context: CommandContext): void {
  const group = program.command('consumer').description('Manage the consumers whose positions a database stores.');
  addList(group, context);
  addForget(group, context);
}

function addList(group: Command, context: CommandContext): void {
  const command = group.command('list <database>').description('List consumers, and how far each one is behind.');
  onServer(context, command, {}, ['consumer list shop']).run(async ({ client, json }, database: string) => {
    const [status] = (await client.status(database)).databases;
    const consumers = (status?.storage?.consumers ?? []).map((consumer) => ({
      ...consumer,
      error: errorText(consumer),
    }));
    const hints = consumers.map(({ name, failure }) => (failure?.hint ? `hint for ${name}: ${failure.hint}\n` : ''));
    context.print(json, consumers, () =>
      consumers.length === 0
        ? 'no consumers\n'
        : renderTable(
            ['consumer', 'stored', 'behind', 'log kept', 'error'],
            consumers.map(({ name, storedAt, behind, behindBytes, lost, error }) => [
              name,
              storedAt,
              `${behind} tx`,
              lost ? 'TOO SHORT: it has lost changes' : bytesText(behindBytes),
              sqlCell(error),
            ]),
          ) + hints.join(''),
    );
  });
}

/** Since when a consumer makes no progress, and why. */
function errorText({ failure, blocked }: ConsumerHold): string {
  if (failure !== undefined) {
    return `${isoTime(failure.atMs)}: cannot continue: ${failure.message}`;
  }
  return blocked === undefined ? '' : `${isoTime(blocked.atMs)}: ${blocked.message}`;
}

function addForget(group: Command, context: CommandContext): void {
  const command = group
    .command('forget <database> <name>')
    .description('Permanently delete the position of a consumer, so that no log is retained for it.');
  onServer(context, command, {}, ['consumer forget shop mail']).run(
    async ({ client, json }, database: string, name: string) => {
      const [status] = (await client.status(database)).databases;
      const parameters = [name, Buffer.from(status?.databaseId ?? []).toString('hex')];
      const result = await runIfCreated(client, database, { sql: forgetConsumerSql, parameters });
      if (!result?.changes) {
        throw new QuorateError('INVALID_ARGUMENT', `${database} has no consumer ${JSON.stringify(name)}`, {
          hint: `List them with: quorate consumer list ${database}`,
        });
      }
      context.print(json, { database, name }, () => `forgot the consumer ${name}\n`);
    },
  );
}

/** Undefined if there has never been a consumer. */
async function runIfCreated(client: NodeClient, database: string, statement: Statement) {
  return (await ifCreated(client.execute(database, [statement])))?.results[0];
}
