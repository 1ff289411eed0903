import type { Command } from 'commander';
import type { Event, EventsResponse } from '../../proto/interface.ts';
import { isoTime } from '../../runtime/interface.ts';
import { type CommandContext, onServer } from '../command-context.ts';

export function addEventsCommand(program: Command, context: CommandContext): void {
  const command = program
    .command('events [database]')
    .description('Show cluster events such as failovers, problems, starts and stops, newest last.');
  onServer(context, command, {}, ['events', 'events shop', 'events --json']).run(
    async ({ client, json }, database: string | undefined) => {
      const answer = await client.activity.events(database ?? '');
      if (database !== undefined && answer.events.length === 0) {
        // Fails if there is no such database. One that was deleted can still have events.
        await client.status(database);
      }
      context.print(json, answer, () => eventsText(answer));
    },
  );
}

/** Newest last, where people look in a terminal. */
export function eventsText({ events, missing }: EventsResponse): string {
  const lines = events.toReversed().map(eventText);
  const gaps = missing.map((text) => `MISSING: ${text}\n`);
  return [...(lines.length === 0 ? ['nothing has happened\n'] : lines), ...gaps].join('');
}

function eventText({ node, lastAtMs, times, level, text, detail, databases, count }: Event): string {
  const more = count > databases.length ? ` and ${count - databases.length} more` : '';
  const about = databases.length === 0 ? '' : `${databases.join(', ')}${more}: `;
  const repeated = times > 1 && count < times ? ` (${times} times)` : '';
  const mark = level === 'broken' ? 'PROBLEM ' : '';
  const time = isoTime(lastAtMs).replace(/\.\d+Z$/, 'Z');
  return `${time}  ${node}  ${mark}${about}${text}${repeated}${detail === '' ? '' : `\n${' '.repeat(time.length + 2)}${detail}`}\n`;
}
