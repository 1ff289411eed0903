/** The texts with which commands for many databases end. */
import { QuorateError } from '../../errors/interface.ts';
import type { DatabaseFailures, DatabaseNotes, RolloutReport } from '../../migrations/interface.ts';
import { printable } from '../terminal/sql-values.ts';

/** Names in one line of a text; `--json` has all. */
const maxNames = 10;

export function countText(count: number, noun = 'database'): string {
  return `${count} ${noun}${count === 1 ? '' : 's'}`;
}

export function databasesText(names: readonly string[]): string {
  const more = names.length > maxNames ? ` and ${names.length - maxNames} more` : '';
  return names.slice(0, maxNames).join(', ') + more;
}

export function failuresText(failures: readonly DatabaseFailures[]): string {
  return failures
    .map(({ code, message, hint, databases }) => {
      const remedy = hint ? `  hint: ${printable(hint)}\n` : '';
      return `failed in ${countText(databases.length)}: ${printable(message)} (${code})\n  ${databasesText(databases)}\n${remedy}`;
    })
    .join('');
}

export function notesText(label: string, notes: readonly DatabaseNotes[]): string {
  return notes
    .map(
      ({ message, databases }) =>
        `${label} ${countText(databases.length)}: ${printable(message)}\n  ${databasesText(databases)}\n`,
    )
    .join('');
}

export function rolloutText({ migrated, current, failures, remaining, skipped, warnings }: RolloutReport): string {
  const counts = [
    `${migrated} migrated`,
    `${current} already up to date`,
    `${countFailed(failures)} failed`,
    ...(remaining.length > 0 ? [`${remaining.length} not reached`] : []),
  ];
  return `${notesText('skipped', skipped)}${notesText('warning for', warnings)}${failuresText(failures)}${counts.join(', ')}\n`;
}

export function countFailed(failures: readonly DatabaseFailures[]): number {
  return failures.reduce((sum, { databases }) => sum + databases.length, 0);
}

/** @throws QuorateError PARTIAL_FAILURE if there are any */
export function requireNoFailures(failures: readonly DatabaseFailures[], total: number, hint?: string): void {
  if (failures.length > 0) {
    throw new QuorateError('PARTIAL_FAILURE', `${countFailed(failures)} of ${countText(total)} failed`, { hint });
  }
}
