import type { Command, Option } from 'commander';
import { QuorateError } from '../errors/interface.ts';
import {
  flagNames,
  formatOptionValue,
  isSecret,
  type NamedOption,
  namedOptions,
  type OptionDeclarations,
  optionGroup,
} from './option.ts';

export interface FlagOptions {
  /** Whether the help shows environment variables; false for commands that do not read them. Default: true. */
  readonly showEnv?: boolean;
}

/** Kept here and not in commander, which would validate them too and show them twice in the help. */
const choices = new WeakMap<Option, readonly string[]>();

/** The allowed values of a flag; empty if it takes other values. */
export function choicesOf(flag: Option): readonly string[] {
  return choices.get(flag) ?? [];
}

/**
 * Adds the flags of the declared options to a command, including hidden ones: older names and `--no-x`. Defaults and
 * validation are left to `parseOptions`, which also reads the other sources.
 */
export function addFlags(
  command: Command,
  declarations: OptionDeclarations,
  { showEnv = true }: FlagOptions = {},
): Command {
  const options = namedOptions(declarations);
  for (const option of options) {
    const help = describeOption(option, showEnv);
    for (const [index, name] of flagNames(option).entries()) {
      const flag = command.createOption(flagText(option, name), help).helpGroup(`${optionGroup(option)}:`);
      flag.hideHelp(index > 0);
      command.addOption(isList(option) ? flag.argParser(joined) : flag);
      if (option.declaration.type === 'choice') {
        choices.set(flag, option.declaration.choices);
      }
    }
  }
  for (const name of booleanFlags(options)) {
    command.addOption(command.createOption(`--no-${name}`).hideHelp());
  }
  return acceptBooleanValues(command, new Set(booleanFlags(options)));
}

/** The raw values from the command line, by flag as it was written. Call it after parsing. */
export function readFlags(command: Command, declarations: OptionDeclarations): ReadonlyMap<string, unknown> {
  const raw = new Map<string, unknown>();
  for (const option of namedOptions(declarations)) {
    for (const name of flagNames(option)) {
      const attribute = command.createOption(`--${name}`).attributeName();
      if (command.getOptionValueSource(attribute) === 'cli') {
        raw.set(name, command.getOptionValue(attribute));
      }
    }
  }
  return raw;
}

function booleanFlags(options: readonly NamedOption[]): string[] {
  return options.filter(({ declaration }) => declaration.type === 'boolean').flatMap(flagNames);
}

function isList({ declaration }: NamedOption): boolean {
  return declaration.placeholder === 'LIST';
}

/** A list may be spread over several flags. */
function joined(value: string, earlier: string | undefined): string {
  return earlier === undefined ? value : `${earlier},${value}`;
}

function flagText(option: NamedOption, name: string): string {
  return option.declaration.type === 'boolean' ? `--${name}` : `--${name} <${placeholderOf(option)}>`;
}

/** The placeholder for a value: `integer` in `--port <integer>`. */
export function placeholderOf({ declaration }: NamedOption): string {
  if (declaration.placeholder !== undefined) {
    return declaration.placeholder;
  }
  return declaration.type === 'choice' ? declaration.choices.join('|') : declaration.type;
}

function describeOption(option: NamedOption, showEnv: boolean): string {
  const { default: fallback } = option.declaration as { default?: string | number | boolean };
  const hasDefault = fallback !== undefined && fallback !== '' && !isSecret(option.declaration);
  const notes = [
    ...(option.declaration.preferredFlag === undefined ? [] : [`also: --${option.flag}`]),
    ...(hasDefault ? [`default: ${formatOptionValue(option, fallback)}`] : []),
    ...(showEnv ? [`env: ${option.env}`] : []),
  ];
  return notes.length === 0 ? option.declaration.help : `${option.declaration.help} (${notes.join(', ')})`;
}

/**
 * Commander supports either `--x` or `--x VALUE`. Here `--x`, `--x=true` and `--x=false` are valid, and in `--x NAME`, NAME is
 * the next argument. So `--x=true` and `--x=false` are rewritten before commander sees them.
 */
function acceptBooleanValues(command: Command, names: ReadonlySet<string>): Command {
  const parse = command.parseOptions.bind(command);
  command.parseOptions = (args) => parse(args.map((argument) => rewriteBoolean(argument, names)));
  return command;
}

function rewriteBoolean(argument: string, names: ReadonlySet<string>): string {
  const [, name = '', value] = /^--([a-z0-9-]+)=(.*)$/s.exec(argument) ?? [];
  if (!names.has(name)) {
    return argument;
  }
  if (value !== 'true' && value !== 'false') {
    throw new QuorateError('INVALID_ARGUMENT', `invalid value for --${name}: ${JSON.stringify(value)}`, {
      hint: 'Use true or false.',
      details: { option: name },
    });
  }
  return value === 'true' ? `--${name}` : `--no-${name}`;
}
