import os from 'node:os';
import { assertInvariant, QuorateError } from '../errors/interface.ts';
import { formatBytes, formatDuration, parseBytes, parseDurationMs } from './units.ts';

interface CommonDeclaration {
  /** One sentence for `--help` and docs/options.md. */
  readonly help: string;
  /** Name of the flag without its dashes; by default the key in kebab-case without the unit `Ms`. */
  readonly flag?: string;
  /** A second name of the flag, which the help shows instead. The variable and the key in a config file keep their names. */
  readonly preferredFlag?: string;
  /** Older names of the flag, which still work but are not shown. */
  readonly aliases?: readonly string[];
  /** Environment variables of other programs that also set it; `QUORATE_X` has precedence. */
  readonly variables?: readonly string[];
  /** Placeholder for the value in `--help`. */
  readonly placeholder?: string;
  /** Overrides the heading of its group. */
  readonly group?: string;
}

interface TextDeclaration extends CommonDeclaration {
  /** `address` is a host name or an IP address without a port; `path` is a file or folder, where `~/` is the home folder. */
  readonly type: 'string' | 'address' | 'path';
  readonly default?: string;
  /** Never printed. Also declares `--x-file` and `QUORATE_X_FILE`. Only for `string`. */
  readonly secret?: true;
}

interface NumberDeclaration extends CommonDeclaration {
  /** `bytes` and `duration` are written with a unit (`16MiB`, `30s`); their values are bytes and milliseconds. */
  readonly type: 'integer' | 'bytes' | 'duration';
  readonly default?: number;
  /** Inclusive range. Default: 0 to 2^53 - 1, for durations 0 to 24 days. */
  readonly min?: number;
  readonly max?: number;
  /** For a duration after which data is deleted for good: `6m` causes a warning. */
  readonly isRetention?: true;
}

interface FractionDeclaration extends CommonDeclaration {
  /** A number from 0 to 1. */
  readonly type: 'fraction';
  readonly default?: number;
}

interface BooleanDeclaration extends CommonDeclaration {
  readonly type: 'boolean';
  readonly default?: boolean;
}

interface ChoiceDeclaration extends CommonDeclaration {
  readonly type: 'choice';
  readonly choices: readonly string[];
  readonly default?: string;
}

/** The declaration of one option. */
export type OptionDeclaration =
  TextDeclaration | NumberDeclaration | FractionDeclaration | BooleanDeclaration | ChoiceDeclaration;

/** Options by their name in the code: camelCase, ending in the unit (`queryTimeoutMs`, `maxResultBytes`). */
export type OptionDeclarations = Readonly<Record<string, OptionDeclaration>>;

type BaseValue<D extends OptionDeclaration> = D extends { type: 'boolean' }
  ? boolean
  : D extends { type: 'choice'; choices: readonly (infer Choice)[] }
    ? Choice
    : D extends NumberDeclaration | FractionDeclaration
      ? number
      : string;

/** The values of declared options. Those without a default may be undefined. */
export type OptionValues<D extends OptionDeclarations> = {
  readonly [K in keyof D]: D[K] extends { default: string | number | boolean }
    ? BaseValue<D[K]>
    : BaseValue<D[K]> | undefined;
};

export function defaultValues<D extends OptionDeclarations>(declarations: D): OptionValues<D> {
  const defaults = Object.entries(declarations).map(([key, declaration]) => [key, declaration.default]);
  return Object.fromEntries(defaults) as OptionValues<D>;
}

/** An option with its derived names. */
export interface NamedOption {
  readonly key: string;
  readonly declaration: OptionDeclaration;
  /** Without dashes; also its name in a config file. */
  readonly flag: string;
  readonly env: string;
  /** For the companion `--x-file` of a secret: the key of the secret. */
  readonly secretKey?: string;
}

type TypeName = OptionDeclaration['type'];
type Declared<Type extends TypeName> = { readonly type: Type; readonly help: string };

interface Declare<Type extends TypeName> {
  (help: string): Declared<Type>;
  <const Details extends object>(details: Details, help: string): Declared<Type> & Details;
}

function declare<Type extends TypeName>(type: Type): Declare<Type> {
  return (...given: readonly [string] | readonly [object, string]) => {
    const [details, help] = given.length === 1 ? [{}, ...given] : given;
    return { type, ...details, help };
  };
}

/** Makes declarations: `option.integer({ default: 1 }, 'One sentence.')`. The sentence can be the only argument. */
export const option = {
  string: declare('string'),
  address: declare('address'),
  path: declare('path'),
  integer: declare('integer'),
  bytes: declare('bytes'),
  duration: declare('duration'),
  fraction: declare('fraction'),
  boolean: declare('boolean'),
  choice: declare('choice'),
};

/** Declares options under a heading, and checks that their names end in the right unit. */
export function defineOptions<const D extends OptionDeclarations>(group: string, declarations: D): D {
  for (const [key, declaration] of Object.entries(declarations)) {
    const { type } = declaration;
    assertInvariant(type !== 'duration' || key.endsWith('Ms'), `the duration ${key} must end in "Ms"`);
    assertInvariant(type !== 'bytes' || key.endsWith('Bytes'), `the size ${key} must end in "Bytes"`);
    groupOf.set(declaration, declaration.group ?? group);
  }
  return declarations;
}

const groupOf = new WeakMap<OptionDeclaration, string>();

/** The heading under which an option is shown. */
export function optionGroup(option: NamedOption): string {
  return groupOf.get(option.declaration) ?? 'Options';
}

/** All options of the declarations in order, each secret followed by its `-file` companion. */
export function namedOptions(declarations: OptionDeclarations): NamedOption[] {
  return Object.entries(declarations).flatMap(([key, declaration]) => {
    const flag = declaration.flag ?? flagOf(key, declaration);
    const option: NamedOption = { key, declaration, flag, env: envOf(flag) };
    return isSecret(declaration) ? [option, fileCompanion(option)] : [option];
  });
}

/** All names of the flag of an option. The help shows the first. */
export function flagNames({ flag, declaration: { preferredFlag, aliases = [] } }: NamedOption): [string, ...string[]] {
  return preferredFlag === undefined ? [flag, ...aliases] : [preferredFlag, flag, ...aliases];
}

export function isSecret(declaration: OptionDeclaration): boolean {
  return 'secret' in declaration && declaration.secret === true;
}

function fileCompanion(option: NamedOption): NamedOption {
  const flag = `${option.flag}-file`;
  const declaration: OptionDeclaration = {
    type: 'path',
    help: `File whose first line is the value of --${option.flag}.`,
    placeholder: 'FILE',
    aliases: (option.declaration.aliases ?? []).map((alias) => `${alias}-file`),
  };
  groupOf.set(declaration, optionGroup(option));
  return { key: `${option.key}File`, declaration, flag, env: envOf(flag), secretKey: option.key };
}

function flagOf(key: string, declaration: OptionDeclaration): string {
  const name = declaration.type === 'duration' ? key.replace(/Ms$/, '') : key;
  return name.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`);
}

function envOf(flag: string): string {
  return `QUORATE_${flag.toUpperCase().replaceAll('-', '_')}`;
}

export type OptionValue = string | number | boolean;

const maxTextLength = 4096;

/** Node's timers fire immediately for delays above 2^31 - 1 ms, which is between 24 and 25 days. */
const maxTimerMs = 24 * 24 * 60 * 60 * 1000;

/**
 * Validates a raw value and converts it to the type of its option.
 * @param origin where it came from, for error messages: `--port` or `QUORATE_PORT`
 * @throws QuorateError INVALID_ARGUMENT
 */
export function parseOptionValue(option: NamedOption, raw: unknown, origin: string): OptionValue {
  const value = parseByType(option.declaration, raw, origin);
  if (value === undefined) {
    throw invalid(option, raw, origin, expectation(option.declaration));
  }
  if (typeof value === 'number') {
    requireRange(option, value, raw, origin);
  }
  return value;
}

function parseByType(declaration: OptionDeclaration, raw: unknown, origin: string): OptionValue | undefined {
  switch (declaration.type) {
    case 'boolean':
      return parseBoolean(raw);
    case 'integer':
      return parseInteger(raw);
    case 'fraction':
      return parseFraction(raw);
    case 'bytes':
      return parseBytes(String(raw));
    case 'duration':
      return parseDurationMs(String(raw), origin);
    case 'choice':
      return declaration.choices.find((choice) => choice === raw);
    case 'address':
      return typeof raw === 'string' && isAddress(raw) ? raw : undefined;
    case 'string':
      return parseText(raw);
    case 'path':
      return parseText(raw)?.replace(/^~(?=\/|$)/, os.homedir);
  }
}

function parseText(raw: unknown): string | undefined {
  return typeof raw === 'string' && raw.length > 0 && raw.length <= maxTextLength ? raw : undefined;
}

function parseBoolean(raw: unknown): boolean | undefined {
  if (raw === true || raw === 'true' || raw === '1') {
    return true;
  }
  return raw === false || raw === 'false' || raw === '0' ? false : undefined;
}

function parseInteger(raw: unknown): number | undefined {
  const text = typeof raw === 'number' ? String(raw) : raw;
  return typeof text === 'string' && /^-?\d+$/.test(text) && Number.isSafeInteger(Number(text))
    ? Number(text)
    : undefined;
}

function parseFraction(raw: unknown): number | undefined {
  const text = String(raw);
  return /^(0|1|[01]?\.\d+)$/.test(text) && Number(text) <= 1 ? Number(text) : undefined;
}

/** A host name, an IPv4 or an IPv6 address, without port or scheme. */
function isAddress(text: string): boolean {
  const hostName = /^[A-Za-z0-9_]([A-Za-z0-9._-]{0,252})$/;
  const version6 = /^[0-9A-Fa-f:.]*:[0-9A-Fa-f:.]*:[0-9A-Fa-f:.%a-z]*$/;
  return hostName.test(text) || version6.test(text);
}

function requireRange(option: NamedOption, value: number, raw: unknown, origin: string): void {
  const { min, max } = rangeOf(option.declaration);
  if (value < min || value > max) {
    const hint = `Use a value from ${formatOptionValue(option, min)} to ${formatOptionValue(option, max)}.`;
    throw invalid(option, raw, origin, hint);
  }
}

/** Smallest and largest value of a numeric option; no limits for the other types. */
export function rangeOf(declaration: OptionDeclaration): { min: number; max: number } {
  const widest = { min: 0, max: declaration.type === 'duration' ? maxTimerMs : Number.MAX_SAFE_INTEGER };
  if (declaration.type === 'integer' || declaration.type === 'bytes' || declaration.type === 'duration') {
    return { min: declaration.min ?? widest.min, max: declaration.max ?? widest.max };
  }
  return widest;
}

function expectation(declaration: OptionDeclaration): string {
  switch (declaration.type) {
    case 'boolean':
      return 'Use true or false.';
    case 'integer':
      return 'Use a whole number.';
    case 'fraction':
      return 'Use a number from 0 to 1, such as 0.05.';
    case 'bytes':
      return 'Use a size with its unit, such as 512KiB, 16MiB or 1GiB.';
    case 'duration':
      return 'Use a duration with its unit, such as 500ms, 30s, 10m, 24h or 365d.';
    case 'choice':
      return `Use one of: ${declaration.choices.join(', ')}.`;
    case 'address':
      return 'Use a host name or an IP address, without a port.';
    case 'string':
    case 'path':
      return `Use 1 to ${maxTextLength} characters.`;
  }
}

function invalid(option: NamedOption, raw: unknown, origin: string, hint: string): QuorateError {
  const shown = isSecret(option.declaration) ? '' : `: ${withoutCredentials(JSON.stringify(raw) ?? '')}`;
  return new QuorateError('INVALID_ARGUMENT', `invalid value for ${origin}${shown}`, {
    hint,
    details: { option: option.flag },
  });
}

/** Hides the user and password of the URLs in a text. */
export function withoutCredentials(text: string): string {
  return text.replaceAll(/:\/\/\S*@/g, '://(hidden)@');
}

/** The value as a user would write it. Secrets are hidden. */
export function formatOptionValue(option: NamedOption, value: OptionValue): string {
  if (isSecret(option.declaration)) {
    return '(hidden)';
  }
  switch (option.declaration.type) {
    case 'bytes':
      return formatBytes(Number(value));
    case 'duration':
      return formatDuration(Number(value));
    default:
      return String(value);
  }
}
