import type { Command } from 'commander';
import { QuorateError } from '../../errors/interface.ts';
import { clientOptions } from '../client-options.ts';
import { type CommandContext, describe } from '../command-context.ts';
import { shortCell } from '../terminal/sql-values.ts';
import { renderTable } from '../terminal/text-table.ts';
import { connectTo } from './change-client.ts';
import { DeadLetters } from './dead-letters.ts';
import { openSink, sinkOptions } from './sink-options.ts';

export function addDeadLetterCommands(program: Command, context: CommandContext): void {
  const group = program
    .command('dead-letters')
    .description('List, resend or delete messages that "quorate changes" could not deliver.');
  addList(group, context);
  addSend(group, context);
  addDelete(group, context);
}

function addList(group: Command, context: CommandContext): void {
  const command = group.command('list <database>').description('List undelivered messages, oldest first.');
  describe(command, clientOptions, ['dead-letters list shop']).action(async (name: string) => {
    const { json, ...connection } = context.parse(command, clientOptions).values;
    await using database = await connectTo(name, context, connection);
    const letters = await new DeadLetters(database).list();
    context.print(json, letters, () =>
      letters.length === 0
        ? 'no dead letters\n'
        : renderTable(
            ['number', 'time', 'consumer', 'message', 'error'],
            letters.map(({ number, at, consumer, id, error }) => [
              number,
              ...[at, consumer, id, error || 'waits to be sent again'].map(shortCell),
            ]),
          ),
    );
  });
}

function addSend(group: Command, context: CommandContext): void {
  const options = { ...sinkOptions, ...clientOptions } as const;
  const command = group
    .command('send <database> [numbers...]')
    .description(
      'Resend messages (default: all) and delete those that are delivered. If no receiver is given, the running "quorate changes" sends them.',
    );
  describe(command, options, [
    'dead-letters send shop',
    'dead-letters send shop --webhook https://example.com/changes --secret-file ./secret',
    'dead-letters send shop 7 8 --nats tls://nats.example.com --stream SHOP',
  ]).action(async (name: string, given: string[]) => {
    const { json, ...values } = context.parse(command, options).values;
    await using sink = await openSink(name, context, values);
    await using database = await connectTo(name, context, values);
    const letters = new DeadLetters(database);
    const numbers = given.length > 0 ? given.map(parseNumber) : (await letters.list()).map(({ number }) => number);
    if (sink === undefined) {
      const requested = numbers.length === 0 ? [] : await letters.request(numbers);
      return context.print(json, { requested }, () => requestedText(requested.length));
    }
    await letters.send(numbers, sink);
    context.print(json, { sent: numbers }, () => `sent: ${numbers.length}\n`);
  });
}

function requestedText(count: number): string {
  const what =
    'The running quorate changes sends them within 10 seconds. If there is none, name the receiver, such as --webhook URL.\n';
  return `requested: ${count}\n${count === 0 ? '' : what}`;
}

function addDelete(group: Command, context: CommandContext): void {
  const command = group.command('delete <database> <numbers...>').description('Delete messages without sending them.');
  describe(command, clientOptions, ['dead-letters delete shop 7 8']).action(async (name: string, given: string[]) => {
    const { json, ...connection } = context.parse(command, clientOptions).values;
    await using database = await connectTo(name, context, connection);
    const letters = new DeadLetters(database);
    const numbers = given.map(parseNumber);
    for (const number of numbers) {
      await letters.delete(number);
    }
    context.print(json, { deleted: numbers }, () => `deleted: ${numbers.length}\n`);
  });
}

function parseNumber(text: string): number {
  if (!/^\d{1,15}$/.test(text)) {
    throw new QuorateError('INVALID_ARGUMENT', `invalid number of a dead letter: ${JSON.stringify(text)}`, {
      hint: 'Use a number from: quorate dead-letters list DATABASE',
    });
  }
  return Number(text);
}
