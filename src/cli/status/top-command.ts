import type { Command } from 'commander';
import { defineOptions, option } from '../../config/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import type { NodeClient } from '../../grpc-client/interface.ts';
import { type CommandContext, onServer } from '../command-context.ts';
import { stopSignal } from '../terminal/stop-signal.ts';
import { fitScreen } from '../terminal/text-table.ts';
import { longTransactionText } from './progress-text.ts';
import { clearScreen } from './status-command.ts';
import { topText } from './top-text.ts';

const options = defineOptions('Activity', {
  end: option.integer({ default: 0, min: 0 }, 'Roll back the transaction, or stop the statement, with this id.'),
});

const refreshMs = 2_000;

/** Number of statements that took the most time. */
const maxStatements = 20;

export function addTopCommand(program: Command, context: CommandContext): void {
  const command = program
    .command('top [database]')
    .description('Show running statements, lock waits and the most expensive statements. Refreshes in a terminal.');
  const examples = ['top', 'top defaultdb', 'top --end 4007', 'top --json'];
  onServer(context, command, options, examples).run(async ({ client, json, end }, database: string | undefined) => {
    if (end > 0) {
      await endOne(context, client, { json, id: end });
    } else {
      await watch(context, client, { json, database });
    }
  });
}

async function endOne(
  context: CommandContext,
  client: NodeClient,
  { json, id }: { readonly json: boolean; readonly id: number },
): Promise<void> {
  const outcome = await client.activity.end(id);
  if (outcome === 'gone') {
    throw new QuorateError('INVALID_ARGUMENT', `nothing with the id ${id} runs any more`);
  }
  const text = outcome === 'later' ? 'ends as soon as its statement can be interrupted' : 'ended';
  context.print(json, { id, outcome }, () => `${id} ${text}\n`);
}

/** Refreshes until Ctrl-C in a terminal, and prints once elsewhere. */
async function watch(
  context: CommandContext,
  client: NodeClient,
  { json, database = '' }: { readonly json: boolean; readonly database: string | undefined },
): Promise<void> {
  const { terminal } = context.streams;
  using stop = stopSignal();
  do {
    const running = await client.activity.list(database);
    const costs = await client.activity.statements(database, maxStatements);
    const progress = await client.activity.progress(database);
    const lines = progress.map((transaction) => `${longTransactionText(transaction)}\n`);
    const text = () => [...lines, topText(running, costs, terminal?.columns)].join('');
    context.print(json, { running, costs, progress }, () =>
      terminal === undefined ? text() : clearScreen + fitScreen(text(), terminal),
    );
    if (json || terminal === undefined) {
      return;
    }
    await context.runtime.timers.sleep(refreshMs, stop.signal).catch(() => {});
  } while (!stop.signal.aborted);
}
