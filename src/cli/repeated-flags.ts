/**
 * Of a flag that is given twice, Commander keeps the last value. That suits a setting, which a script may override. But a list or a selection
 * would silently lose a part, and the command would work on other data than the user has named.
 */
import type { Command, Option } from 'commander';
import { QuorateError } from '../errors/interface.ts';

/** Flags that select one thing to work on. */
const selections = new Set([
  'baseline',
  'by',
  'column',
  'consumer',
  'from',
  'member',
  'nats',
  'publication',
  'row',
  'source',
  'table',
  'target',
  'to',
  'trust',
  'undo-tx',
  'webhook',
  'where',
  'with',
]);

function isList({ flags, description }: Option): boolean {
  return /<(LIST|NAMES|PATTERNS|ZONES|KINDS|COLUMNS)>/i.test(flags) || description.includes('comma-separated');
}

/** Makes the lists of a command and its subcommands add up, and refuses a second value for a selection. */
export function handleRepeatedFlags(command: Command): void {
  for (const option of command.options.filter(({ required, parseArg }) => required && parseArg === undefined)) {
    if (isList(option)) {
      option.argParser((value: string, earlier?: string) => (earlier === undefined ? value : `${earlier},${value}`));
    } else if (selections.has(option.name())) {
      option.argParser((value: string, earlier?: string) => requireSingle(option, value, earlier));
    }
  }
  for (const subcommand of command.commands) {
    handleRepeatedFlags(subcommand);
  }
}

function requireSingle(option: Option, value: string, earlier: string | undefined): string {
  if (earlier !== undefined && earlier !== value) {
    throw new QuorateError('INVALID_ARGUMENT', `${option.long} is given twice, but takes one value`, {
      hint: option.name() === 'where' ? 'Join the conditions with AND.' : 'Run the command once for each value.',
    });
  }
  return value;
}
