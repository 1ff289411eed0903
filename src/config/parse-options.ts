import path from 'node:path';
import { QuorateError } from '../errors/interface.ts';
import { decodeText } from '../formats/interface.ts';
import type { FileSystem } from '../runtime/interface.ts';
import { ambiguityWarning } from './ambiguous-values.ts';
import {
  flagNames,
  formatOptionValue,
  type NamedOption,
  namedOptions,
  type OptionDeclarations,
  type OptionValue,
  type OptionValues,
  parseOptionValue,
  withoutCredentials,
} from './option.ts';

/** Sources of values, in order of precedence: flags, environment, config file, default. */
export interface OptionSources {
  /** Raw values by flag, as `readFlags` returns them. */
  readonly flags?: ReadonlyMap<string, unknown>;
  readonly env?: Readonly<Record<string, string | undefined>>;
  /** To read the config file (option `config`, if declared) and secret files. */
  readonly files: FileSystem;
}

/** An option with its value and source, for display. Secrets are hidden. */
export interface OptionReport {
  readonly flag: string;
  readonly value: string | undefined;
  /** `--port`, `QUORATE_PORT`, the path of the config file, or `default`. */
  readonly source: string;
}

export interface ParsedOptions<D extends OptionDeclarations> {
  readonly values: OptionValues<D>;
  /** Every option in the order of its declaration, with its source. */
  readonly report: readonly OptionReport[];
  /** Options that were set explicitly. An update command sends only these. */
  readonly given: ReadonlySet<keyof D>;
  /** About values that are valid, but easily meant otherwise. The caller shows them. */
  readonly warnings: readonly string[];
}

interface Found {
  readonly value: OptionValue;
  readonly source: string;
  readonly warning?: string | undefined;
}

interface Layer {
  /** The raw value of an option, and its name in this source. */
  lookUp(option: NamedOption): { raw: unknown; origin: string } | undefined;
  readonly source: (origin: string) => string;
}

/**
 * Finds and validates the value of every declared option.
 * @throws QuorateError INVALID_ARGUMENT, naming the option and the source of its value; IO_ERROR
 */
export function parseOptions<D extends OptionDeclarations>(declarations: D, sources: OptionSources): ParsedOptions<D> {
  const options = namedOptions(declarations);
  const layers = sourceLayers(options, sources);
  const companions = new Map(
    options.flatMap((option) => (option.secretKey === undefined ? [] : [[option.secretKey, option] as const])),
  );
  const values: Record<string, OptionValue | undefined> = {};
  const report: OptionReport[] = [];
  const given = new Set<string>();
  const warnings: string[] = [];
  for (const option of options.filter(({ secretKey }) => secretKey === undefined)) {
    const found = findValue(option, companions.get(option.key), layers, sources.files);
    values[option.key] = found?.value ?? option.declaration.default;
    if (found !== undefined) {
      given.add(option.key);
    }
    if (found?.warning !== undefined) {
      warnings.push(found.warning);
    }
    report.push(reportOf(option, values[option.key], found?.source ?? 'default'));
  }
  // The loop above set each key from its own declaration, which the compiler cannot infer.
  return { values: values as OptionValues<D>, report, given, warnings };
}

function reportOf(option: NamedOption, value: OptionValue | undefined, source: string): OptionReport {
  return {
    flag: option.flag,
    value: value === undefined ? undefined : withoutCredentials(formatOptionValue(option, value)),
    source,
  };
}

function sourceLayers(options: readonly NamedOption[], sources: OptionSources): Layer[] {
  const named = [flagLayer(sources.flags ?? new Map()), envLayer(sources.env ?? {})];
  const config = options.find((option) => option.key === 'config');
  const found = config && (findIn(named, config) ?? configInFolder(named, options, sources.files));
  if (config === undefined || found === undefined) {
    return named;
  }
  const filePath = String(parseOptionValue(config, found.raw, found.origin));
  const entries = readConfigFile(sources.files, filePath, options);
  return [...named, fileLayer(filePath, entries)];
}

/** Name of the config file in the folder of a node, which is used if no other one is given. */
export const folderConfigName = 'quorate.json';

function configInFolder(
  named: readonly Layer[],
  options: readonly NamedOption[],
  files: FileSystem,
): { raw: unknown; origin: string } | undefined {
  const dir = options.find((option) => option.key === 'dir');
  const found = dir && findIn(named, dir);
  const folder =
    dir && (found === undefined ? dir.declaration.default : parseOptionValue(dir, found.raw, found.origin));
  const file = folder === undefined ? undefined : path.resolve(String(folder), folderConfigName);
  return file !== undefined && files.existsSync(file) ? { raw: file, origin: file } : undefined;
}

function flagLayer(flags: ReadonlyMap<string, unknown>): Layer {
  return {
    source: (origin) => origin,
    lookUp(option) {
      const given = flagNames(option).filter((name) => flags.has(name));
      const [name, other] = given;
      if (other !== undefined) {
        throw new QuorateError('INVALID_ARGUMENT', `--${name} and --${other} are the same option`, {
          hint: `Use only --${flagNames(option)[0]}.`,
        });
      }
      return name === undefined ? undefined : { raw: flags.get(name), origin: `--${name}` };
    },
  };
}

function envLayer(env: Readonly<Record<string, string | undefined>>): Layer {
  return {
    source: (origin) => origin,
    lookUp(option) {
      const names = [option.env, ...(option.declaration.variables ?? [])];
      const origin = names.find((name) => env[name] !== undefined && env[name] !== '');
      return origin === undefined ? undefined : { raw: env[origin], origin };
    },
  };
}

function fileLayer(filePath: string, entries: ReadonlyMap<string, unknown>): Layer {
  return {
    source: () => filePath,
    lookUp(option) {
      return entries.has(option.flag)
        ? { raw: entries.get(option.flag), origin: `"${option.flag}" in ${filePath}` }
        : undefined;
    },
  };
}

function findIn(layers: readonly Layer[], option: NamedOption) {
  for (const layer of layers) {
    const found = layer.lookUp(option);
    if (found !== undefined) {
      return found;
    }
  }
  return undefined;
}

/** The value from the first source that has the option or, for a secret, its file. */
function findValue(
  option: NamedOption,
  companion: NamedOption | undefined,
  layers: readonly Layer[],
  files: FileSystem,
): Found | undefined {
  for (const layer of layers) {
    const direct = layer.lookUp(option);
    const viaFile = companion === undefined ? undefined : layer.lookUp(companion);
    if (direct !== undefined && viaFile !== undefined) {
      throw new QuorateError('INVALID_ARGUMENT', `${direct.origin} and ${viaFile.origin} are both set`, {
        hint: 'Use either the secret or its file, not both.',
      });
    }
    if (direct !== undefined) {
      const { raw, origin } = direct;
      const value = parseOptionValue(option, raw, origin);
      return { value, source: layer.source(origin), warning: ambiguityWarning(option, raw, origin) };
    }
    if (companion !== undefined && viaFile !== undefined) {
      const filePath = String(parseOptionValue(companion, viaFile.raw, viaFile.origin));
      return { value: readSecretFile(files, filePath, viaFile.origin), source: layer.source(viaFile.origin) };
    }
  }
  return undefined;
}

const maxConfigFileBytes = 1024 * 1024;

/**
 * Reads a JSON object of options, named like the flags: `{"port": 3322, "query-timeout": "30s"}`.
 * @throws QuorateError INVALID_ARGUMENT if it is not a JSON object or has an unknown option; IO_ERROR
 */
function readConfigFile(
  files: FileSystem,
  filePath: string,
  options: readonly NamedOption[],
): ReadonlyMap<string, unknown> {
  const entries = parseObject(files, filePath);
  requireKnown(entries.keys(), options, filePath);
  return entries;
}

function requireKnown(names: Iterable<string>, options: readonly NamedOption[], origin: string): void {
  const known = new Set(options.map((option) => option.flag));
  for (const name of names) {
    if (!known.has(name)) {
      throw new QuorateError('INVALID_ARGUMENT', `${origin}: unknown option "${name}"`, {
        hint: 'Name options like the flags, without the leading dashes; see docs/options.md.',
        details: { option: name },
      });
    }
  }
}

/**
 * Does the same for options that a program has as an object, named as in a config file.
 * @throws QuorateError INVALID_ARGUMENT, IO_ERROR
 */
export function parseEntries<D extends OptionDeclarations>(
  declarations: D,
  entries: Readonly<Record<string, unknown>>,
  { origin, files }: { readonly origin: string; readonly files: FileSystem },
): ParsedOptions<D> {
  requireKnown(Object.keys(entries), namedOptions(declarations), origin);
  return parseOptions(declarations, { flags: new Map(Object.entries(entries)), files });
}

function parseObject(files: FileSystem, filePath: string): ReadonlyMap<string, unknown> {
  if (!files.existsSync(filePath)) {
    throw new QuorateError('IO_ERROR', `the config file ${filePath} does not exist`, {
      hint: 'Check the path. If this machine has lost its disk, let it join its cluster again: quorate cluster join ADDRESS',
      details: { path: filePath },
    });
  }
  const content = files.readFileSync(filePath);
  if (content.length > maxConfigFileBytes) {
    throw new QuorateError('INVALID_ARGUMENT', `${filePath} is too large: ${content.length} bytes`, {
      hint: `A config file may have up to ${maxConfigFileBytes} bytes.`,
    });
  }
  const parsed = parseJson(decodeText(content), filePath);
  if (typeof parsed !== 'object' || parsed === null || Array.isArray(parsed)) {
    throw new QuorateError('INVALID_ARGUMENT', `${filePath} does not contain a JSON object`, {
      hint: 'Example: {"port": 3322, "query-timeout": "30s"}',
    });
  }
  return new Map(Object.entries(parsed));
}

function parseJson(text: string, filePath: string): unknown {
  try {
    return JSON.parse(text);
  } catch (cause) {
    // The parser's message may quote a secret, so only the position is reported.
    const place =
      cause instanceof Error ? (/position \d+( \(line \d+ column \d+\))?/.exec(cause.message)?.[0] ?? '') : '';
    throw new QuorateError('INVALID_ARGUMENT', `${filePath} is not valid JSON${place === '' ? '' : ` at ${place}`}`, {
      hint: 'Check commas and quotes. JSON has no comments, and no comma after the last value.',
    });
  }
}

/**
 * Reads a secret from the first line of a file.
 * @throws QuorateError INVALID_ARGUMENT if the line is empty; IO_ERROR
 */
function readSecretFile(files: FileSystem, filePath: string, origin: string): string {
  if (!files.existsSync(filePath)) {
    throw new QuorateError('IO_ERROR', `${origin}: the file ${path.resolve(filePath)} does not exist`, {
      hint: 'Relative paths begin in the current folder.',
    });
  }
  const text = decodeText(files.readFileSync(filePath));
  const line = text.split(/\r?\n/, 1)[0] ?? '';
  if (line === '') {
    throw new QuorateError('INVALID_ARGUMENT', `${origin}: the first line of ${filePath} is empty`, {
      hint: 'Put the secret on the first line of the file.',
    });
  }
  return line;
}
