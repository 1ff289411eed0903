import process from 'node:process';
import type { Command } from 'commander';
import type { ChangedTransaction, ChangeOptions } from '../../api/interface.ts';
import { defineOptions, formatDuration, option } from '../../config/interface.ts';
import { isQuorateError, QuorateError } from '../../errors/interface.ts';
import { clientOptions } from '../client-options.ts';
import { type CommandContext, describe } from '../command-context.ts';
import { toJson } from '../terminal/output.ts';
import { stopSignal } from '../terminal/stop-signal.ts';
import { connectTo } from './change-client.ts';
import { DeadLetters } from './dead-letters.ts';
import type { ChangeSource, DeliveryEvent } from './delivery.ts';
import { transactionJson } from './delivery.ts';
import { openSink, required, sinkOptions } from './sink-options.ts';
import { deliverInTurns } from './turns.ts';

const changeOptions = defineOptions('Changes', {
  after: option.string({ placeholder: 'TOKEN' }, 'Continue after this token (default: from now on).'),
  tables: option.string({ placeholder: 'LIST' }, 'Only changes of these tables (default: all).'),
  where: option.string(
    { placeholder: 'SQL' },
    `Only rows that match a condition on their own columns before or after the change: one for all tables, or JSON with one for each, such as '{"orders":"total > 100"}'.`,
  ),
  rows: option.boolean({ default: false }, 'Send all existing rows first, then the changes.'),
  ignoreDrops: option.boolean(
    'Send nothing when a table was dropped, renamed or rebuilt (default: send a change with op "t", or end a stream that began with --rows). With --no-ignore-drops, it always ends.',
  ),
  consumer: option.string(
    { placeholder: 'NAME' },
    'Store the position under this name in the database, and continue there next time.',
  ),
});

const deliveryOptions = defineOptions('Receiver', {
  retryForMs: option.duration(
    { default: 15 * 60_000 },
    'How long to retry failed requests before a standby takes over or, with --dead-letters, they become dead letters.',
  ),
  deadLetters: option.boolean(
    { default: false },
    'Set changes aside after --retry-for, so that later ones overtake them. Otherwise requests are retried until the receiver accepts them.',
  ),
});

const options = { ...changeOptions, ...sinkOptions, ...deliveryOptions, ...clientOptions } as const;

export function addChangesCommand(program: Command, context: CommandContext): void {
  const command = program
    .command('changes <database>')
    .description(
      'Print the changes of a database, one transaction per line in JSON, or deliver them to a webhook or NATS.',
    );
  describe(command, options, [
    'changes shop',
    'changes shop --tables orders --where "total > 100" --rows',
    'changes shop --consumer search --webhook https://example.com/changes --secret-file ./secret',
    'changes shop --consumer events --nats tls://nats.example.com --stream SHOP',
  ]).action(async (name: string) => {
    const { values } = context.parse(command, options);
    const { after, tables, where, rows, ignoreDrops, consumer, json, retryForMs, ...rest } = values;
    using stop = stopSignal();
    await using sink = await openSink(name, context, rest);
    await using database = await connectTo(name, context, rest);
    // Standard output is for changes.
    const report = (event: StreamEvent) => context.streams.err(json ? `${toJson(event)}\n` : eventText(event));
    const started = () => report({ kind: 'streaming', database: name });
    const hint = (error: QuorateError) => restartHint(error, name, consumer);
    const source = { changes: (given: ChangeOptions) => announced(database.changes(given), started, hint) };
    const changes = { after, tables: tables?.split(','), where, rows, ignoreDrops, consumer };
    if (sink === undefined) {
      return await print(source, changes, context, stop.signal);
    }
    const letters = new DeadLetters(database);
    await letters.create().catch((error: unknown) => {
      // The database then refuses the named consumer, too, and says where it can be.
      if (!isQuorateError(error) || (error.code !== 'UNSUPPORTED_STATEMENT' && error.code !== 'READ_ONLY_REPLICA')) {
        throw error;
      }
    });
    const databaseId = await databaseIdOf(name, context, rest);
    const named = required(rest.nats === undefined ? '--webhook' : '--nats', '--consumer', consumer);
    const noting = letters.noteErrors(databaseId, named, sink);
    await deliverInTurns(
      {
        database: source,
        client: database,
        changes: { ...changes, consumer: named },
        sink: noting,
        betweenBatches: async () => {
          // The refused changes may have become dead letters, or the consumer was forgotten and has started after them.
          await noting.clearError();
          // Without the database, the next changes say so.
          await letters.sendRequested(named, sink, databaseId).catch(() => {});
        },
        deadLetters: rest.deadLetters ? letters : undefined,
        retryForMs,
        runtime: context.runtime,
        report,
      },
      stop.signal,
    );
  });
}

/** Empty if the server has no copy of the database, and leads the client to others. */
async function databaseIdOf(
  database: string,
  context: CommandContext,
  connection: Parameters<typeof connectTo>[2],
): Promise<Uint8Array> {
  using node = context.connect(connection);
  const { databases } = await node.status();
  return databases.find((one) => one.database === database)?.databaseId ?? new Uint8Array();
}

/** What to do if a stream cannot continue. `--rows` comes last: a receiver without a copy would take every old row for news. */
function restartHint({ details }: QuorateError, database: string, consumer: string | undefined): string {
  const restart =
    consumer === undefined
      ? 'start again without --after'
      : `run quorate consumer forget ${database} ${consumer}, and start again`;
  return details?.['table'] === undefined
    ? `To continue with the changes from now on, ${restart}. If the receiver keeps a copy of the rows, add --rows.`
    : `If the receiver keeps no copy of the rows, add --ignore-drops. Otherwise ${restart} with --rows.`;
}

/** Reports that the stream has started. From then on, it has all changes. */
async function* announced(
  stream: AsyncIterable<ChangedTransaction>,
  started: () => void,
  hint: (error: QuorateError) => string,
) {
  let isStarted = false;
  try {
    for await (const transaction of stream) {
      if (!isStarted) {
        started();
        isStarted = true;
      }
      yield transaction;
    }
  } catch (error) {
    const isLost = isQuorateError(error) && (error.code === 'CHANGES_EXPIRED' || error.code === 'DIVERGED');
    throw isLost ? new QuorateError(error.code, error.message, { hint: hint(error), cause: error }) : error;
  }
}

/** Ends when `stop` aborts or the reader of the output ends. */
async function print(
  database: ChangeSource,
  changes: ChangeOptions,
  { streams }: CommandContext,
  stop: AbortSignal,
): Promise<void> {
  const closed = new AbortController();
  process.stdout.once('close', () => closed.abort());
  const signal = AbortSignal.any([stop, closed.signal]);
  try {
    for await (const transaction of database.changes({ ...changes, readBigInts: true, heartbeats: true, signal })) {
      if (transaction.changes.length > 0) {
        streams.out(`${transactionJson(transaction)}\n`);
        await streams.drained?.();
      }
    }
  } catch (error) {
    if (!signal.aborted) {
      throw error;
    }
  }
}

type StreamEvent = DeliveryEvent | { readonly kind: 'streaming'; readonly database: string };

function eventText(event: StreamEvent): string {
  if (event.kind === 'streaming') {
    return `streaming the changes of ${event.database}\n`;
  }
  if (event.kind === 'waiting') {
    return `another process delivers as consumer ${event.consumer}; waiting for it to end\n`;
  }
  const { message, hint } = event.error;
  const about = hint === undefined ? '' : `hint: ${hint}\n`;
  return event.kind === 'dead-letters'
    ? `not delivered in time, now dead letters (${event.messages}): ${message}\n`
    : `not delivered: ${message}; next attempt in ${formatDuration(event.delayMs)}\n${about}`;
}
