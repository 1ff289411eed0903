/** Finds the parameters of a statement, checks a client's values against them, and converts the values for node:sqlite. */

import { unsupportedValue } from '../../api/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import { cachedByText } from '../../runtime/interface.ts';
import { firstKeyword, nextToken } from '../../sql-text/interface.ts';
import type { SqlParameters, SqlValue } from './types.ts';

/** Values for node:sqlite, which binds a `bigint` as INTEGER and a `number` as REAL. */
export type BoundParameters = readonly SqlValue[] | readonly [Readonly<Record<string, SqlValue>>];

/** The parameters of a statement, in SQLite's numbering. */
export interface ParameterList {
  /** Name of each parameter with its prefix, including `?` and `?3`, or null for a plain `?`. */
  readonly names: readonly (string | null)[];
  /** Some parameter is not a plain `?` or `?NNN`. */
  readonly hasNamedParameters: boolean;
  /** EXPLAIN runs nothing, so missing values are NULL. */
  readonly allowsMissingValues: boolean;
}

const minimumInteger = -(2n ** 63n);
const maximumInteger = 2n ** 63n - 1n;

/** SQLITE_MAX_VARIABLE_NUMBER: SQLite refuses a statement with more parameters, or with one of a higher number. */
const maxParameters = 32_766;

/** Lists the parameters of a statement in SQLite's numbering, up to the first invalid one, which SQLite reports. */
export const listParameters: (sql: string) => ParameterList = cachedByText(parseParameters, hasFewParameters);

/** False if a text may have far more parameters than characters, as `SELECT ?32766` has. A cache of such texts would fill the heap. */
export function hasFewParameters(sql: string): boolean {
  return !/\?\d{3}/.test(sql);
}

function parseParameters(sql: string): ParameterList {
  const names: (string | null)[] = [];
  const seenNames = new Set<string>();
  const hasParameters = sql.includes('?') || /[:@$]/.test(sql);
  let token = hasParameters ? nextToken(sql, 0) : undefined;
  for (; token !== undefined; token = nextToken(sql, token.end)) {
    const { kind, text } = token;
    if (kind !== 'parameter' || seenNames.has(text)) {
      continue;
    }
    const number = text.startsWith('?') && text.length > 1 ? Number(text.slice(1)) : names.length + 1;
    if (number < 1 || number > maxParameters) {
      break;
    }
    addParameter(names, number, text);
    if (text !== '?') {
      seenNames.add(text);
    }
  }
  return {
    names,
    hasNamedParameters: names.some((name) => name !== null && !name.startsWith('?')),
    allowsMissingValues: hasParameters && firstKeyword(sql) === 'EXPLAIN',
  };
}

/** A number may skip parameters, or refer to one that already has a name. */
function addParameter(names: (string | null)[], number: number, text: string): void {
  while (names.length < number) {
    names.push(null);
  }
  if (text !== '?') {
    names[number - 1] ??= text;
  }
}

/** Converts a value for binding. @throws QuorateError INVALID_ARGUMENT for unsupported types */
export function bindValue(value: SqlValue): SqlValue {
  if (typeof value === 'number') {
    return Number.isSafeInteger(value) && !Object.is(value, -0) ? BigInt(value) : value;
  }
  if (value === null || typeof value === 'string' || value instanceof Uint8Array) {
    return value;
  }
  if (typeof value === 'bigint' && value >= minimumInteger && value <= maximumInteger) {
    return value;
  }
  throw unsupportedValue(value);
}

type ValueConverter = (value: SqlValue) => SqlValue;

/** Binds a number as REAL. */
function bindNumberAsReal(value: SqlValue): SqlValue {
  return typeof value === 'number' ? value : bindValue(value);
}

function wrongCountError(expected: number, given: number): QuorateError {
  return new QuorateError('INVALID_ARGUMENT', `the statement has ${expected} parameters, but got ${given} values`, {
    hint: 'Pass one value for each parameter, or null.',
    details: { expected, given },
  });
}

const noValues: readonly SqlValue[] = [];

/**
 * Checks and converts the parameters of one execution.
 *
 * @param exactNumbers bind numbers as REAL, even integers
 * @throws QuorateError INVALID_ARGUMENT if the values do not match the statement's parameters
 */
export function bindParameters(
  list: ParameterList,
  parameters: SqlParameters | undefined,
  { exactNumbers = false }: { readonly exactNumbers?: boolean | undefined } = {},
): BoundParameters {
  if (parameters === undefined) {
    if (list.names.length > 0 && !list.allowsMissingValues) {
      throw wrongCountError(list.names.length, 0);
    }
    return noValues;
  }
  const convert = exactNumbers ? bindNumberAsReal : bindValue;
  return Array.isArray(parameters)
    ? bindPositional(list, parameters as readonly SqlValue[], convert)
    : bindNamed(list, parameters as Readonly<Record<string, SqlValue>>, convert);
}

/** Whether a statement accepts this number of values. */
export function acceptsValueCount({ names, allowsMissingValues }: ParameterList, valueCount: number): boolean {
  return valueCount === names.length || (allowsMissingValues && valueCount < names.length);
}

function bindPositional(list: ParameterList, values: readonly SqlValue[], convert: ValueConverter): BoundParameters {
  if (!acceptsValueCount(list, values.length)) {
    throw wrongCountError(list.names.length, values.length);
  }
  const bound = new Array<SqlValue>(values.length);
  for (let i = 0; i < values.length; i++) {
    bound[i] = convert(values[i] as SqlValue);
  }
  return list.hasNamedParameters ? positionalToNamed(list, bound) : bound;
}

/** Values in SQLite's numbering as node:sqlite takes them, without a conversion. */
export function boundValues(list: ParameterList, values: readonly SqlValue[]): readonly SqlValue[] {
  return (list.hasNamedParameters ? positionalToNamed(list, values) : values) as readonly SqlValue[];
}

/** node:sqlite binds arrays to plain `?` and `?NNN` only. */
function positionalToNamed(list: ParameterList, values: readonly SqlValue[]): BoundParameters {
  const named: Record<string, SqlValue> = {};
  const plain: SqlValue[] = [];
  for (const [i, name] of list.names.entries()) {
    if (name === null || name.startsWith('?')) {
      plain.push(values[i] ?? null);
    } else {
      named[name] = values[i] ?? null;
    }
  }
  return [named, ...plain] as unknown as BoundParameters;
}

function bindNamed(
  list: ParameterList,
  values: Readonly<Record<string, SqlValue>>,
  convert: ValueConverter,
): BoundParameters {
  const bound: Record<string, SqlValue> = {};
  for (const name of list.names) {
    if (name === null && list.allowsMissingValues) {
      continue;
    }
    if (name === null) {
      throw new QuorateError('INVALID_ARGUMENT', 'the statement has unnamed parameters', {
        hint: 'Pass the values as an array, or name all parameters.',
      });
    }
    const passedValue = Object.hasOwn(values, name) ? values[name] : values[name.slice(1)];
    const value = passedValue === undefined && list.allowsMissingValues ? null : passedValue;
    if (value === undefined) {
      throw new QuorateError('INVALID_ARGUMENT', `missing value for parameter ${name}`);
    }
    bound[name] = convert(value);
  }
  refuseUnknownNames(list, values);
  return [bound];
}

function refuseUnknownNames(list: ParameterList, values: Readonly<Record<string, SqlValue>>): void {
  const validNames = new Set(list.names.flatMap((name) => (name === null ? [] : [name, name.slice(1)])));
  for (const key of Object.keys(values)) {
    if (!validNames.has(key)) {
      throw new QuorateError('INVALID_ARGUMENT', `the statement has no parameter named ${key}`);
    }
  }
}
