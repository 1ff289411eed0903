import { QuorateError } from '../errors/interface.ts';
import type { ChangeOptions } from './changes.ts';
import { currentOptions } from './deprecated-methods.ts';
import type { ReadOptions, TransactionOptions, WriteOptions } from './quorate-database.ts';
import { typeName } from './unsupported-value.ts';

/** The values that an option can have. */
export interface OptionRule {
  readonly accepts: (value: unknown) => boolean;
  /** Says what to pass. */
  readonly hint: string;
}

/** Has a rule for each option of a type, so that the compiler finds a missing one. */
export type OptionRules<Options> = { readonly [Name in keyof Options]-?: OptionRule };

const isText = (value: unknown) => typeof value === 'string';
const isObject = (value: unknown): value is Readonly<Record<string, unknown>> =>
  typeof value === 'object' && value !== null && !Array.isArray(value);
const isAmount = (value: unknown) => typeof value === 'number' && value >= 0;

export const flag: OptionRule = { accepts: (value) => typeof value === 'boolean', hint: 'Use true or false.' };
export const text: OptionRule = { accepts: isText, hint: 'Use a string.' };
export const texts: OptionRule = {
  accepts: (value) => Array.isArray(value) && value.every(isText),
  hint: 'Use an array of strings.',
};
export const milliseconds: OptionRule = { accepts: isAmount, hint: 'Use a number of milliseconds, at least 0.' };
export const object: OptionRule = { accepts: isObject, hint: 'Use an object.' };

export function oneOf(...names: readonly string[]): OptionRule {
  return { accepts: (value) => names.some((name) => name === value), hint: `Use ${names.join(', ')}.` };
}

const signal: OptionRule = { accepts: (value) => value instanceof AbortSignal, hint: 'Use an AbortSignal.' };

const ackLevel: OptionRule = {
  accepts: (value) => {
    const { kind, acks } = isObject(value) ? value : {};
    const isCounted = kind === 'sync' || kind === 'applied';
    return isCounted
      ? Number.isSafeInteger(acks) && Number(acks) > 0
      : kind === 'async' || kind === 'quorum' || kind === 'bucket';
  },
  hint: "Use { kind: 'async' }, { kind: 'quorum' }, { kind: 'bucket' }, { kind: 'sync', acks: 1 } or { kind: 'applied', acks: 1 }, with any number of replicas.",
};

export const consistencyLevel: OptionRule = {
  accepts: (value) => {
    if (!isObject(value)) {
      return value === 'any' || value === 'session' || value === 'linearizable';
    }
    const { position, maxLagMs, maxLagTransactions } = value;
    const limits = [maxLagMs, maxLagTransactions].filter((limit) => limit !== undefined);
    return 'position' in value ? isText(position) : limits.length > 0 && limits.every(isAmount);
  },
  hint: 'Use any, session, linearizable, or an object with maxLagMs, maxLagTransactions or position.',
};

/** Options of all methods of `QuorateDatabase`. */
const databaseOptions: OptionRules<ReadOptions & WriteOptions & TransactionOptions & ChangeOptions> = {
  readBigInts: flag,
  bigint: flag,
  returnArrays: flag,
  deferred: flag,
  rows: flag,
  ignoreDrops: flag,
  heartbeats: flag,
  key: text,
  after: text,
  consumer: text,
  tables: texts,
  timeoutMs: milliseconds,
  signal,
  acks: ackLevel,
  consistency: consistencyLevel,
  where: {
    accepts: (value) => isText(value) || (isObject(value) && Object.values(value).every(isText)),
    hint: 'Use a condition in SQL, or an object with one for each table.',
  },
  processed: { accepts: (value) => typeof value === 'function', hint: 'Use a function.' },
};

/**
 * Checks options, because JavaScript programs have no types. A misspelt one would have no effect, so unknown names are refused.
 * @param rules default: those of the methods of a database
 * @param required names of options that have no default
 * @returns the options, with the names of today
 * @throws QuorateError INVALID_ARGUMENT
 */
export function checkOptions<Options extends object | undefined>(
  options: Options,
  rules: Readonly<Record<string, OptionRule>> = databaseOptions,
  required: readonly string[] = [],
): Options {
  if (options === undefined && required.length === 0) {
    return options;
  }
  if (!isObject(options)) {
    throw invalid('options', options, object);
  }
  for (const name of [...Object.keys(options), ...required]) {
    const value = options[name];
    if (value === undefined && !required.includes(name)) {
      continue;
    }
    const rule = Object.hasOwn(rules, name) ? rules[name] : undefined;
    if (rule === undefined) {
      const hint = `The options are ${Object.keys(rules).join(', ')}.`;
      throw new QuorateError('INVALID_ARGUMENT', `unknown option: ${name}`, { hint });
    }
    if (!rule.accepts(value)) {
      throw invalid(name, value, rule);
    }
  }
  return currentOptions(options);
}

/** Does not show the value, which can be a password or a key. */
function invalid(name: string, value: unknown, { hint }: OptionRule): QuorateError {
  return new QuorateError('INVALID_ARGUMENT', `invalid value for ${name}: ${typeName(value)}`, { hint });
}
