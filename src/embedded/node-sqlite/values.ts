/** Converts parameters, results and the values of functions by the rules of `node:sqlite`. */
import type { AggregateOptions, FunctionOptions } from 'node:sqlite';
import { types } from 'node:util';
import {
  aggregateFunction,
  type ParameterList,
  type ProgramFunction,
  type SqlValue,
  scalarFunction,
} from '../../sqlite/interface.ts';
import type { FunctionErrors } from '../better-sqlite3/function-errors.ts';
import { nodeError, resultError } from './errors.ts';

/** How a statement takes its parameters and returns its rows. */
export interface ValueOptions {
  readBigInts: boolean;
  returnArrays: boolean;
  allowBareNamedParameters: boolean;
  allowUnknownNamedParameters: boolean;
}

/** A value for the program. @throws RangeError for an integer that would be rounded */
export function programValue(value: SqlValue, { readBigInts }: Pick<ValueOptions, 'readBigInts'>): SqlValue {
  if (typeof value !== 'bigint' || readBigInts) {
    // A blob from another node is a `Buffer` inside its message.
    return Buffer.isBuffer(value) ? new Uint8Array(value) : value;
  }
  const number = Number(value);
  if (!Number.isSafeInteger(number)) {
    throw nodeError('ERR_OUT_OF_RANGE', `Value is too large to be represented as a JavaScript number: ${value}`);
  }
  return number;
}

/** Undefined for a type that SQLite lacks. */
function sqlValue(value: unknown): SqlValue | undefined {
  if (typeof value === 'number' || typeof value === 'string' || typeof value === 'bigint') {
    return value;
  }
  if (value === null || value === undefined) {
    return null;
  }
  if (ArrayBuffer.isView(value)) {
    return new Uint8Array(value.buffer, value.byteOffset, value.byteLength);
  }
  return types.isAnyArrayBuffer(value) ? new Uint8Array(value) : undefined;
}

function isTooLarge(value: unknown): boolean {
  return typeof value === 'bigint' && BigInt.asIntN(64, value) !== value;
}

function parameterValue(given: unknown, index: number): SqlValue {
  const value = typeof given === 'boolean' ? BigInt(given) : sqlValue(given);
  if (value === undefined) {
    throw nodeError('ERR_INVALID_ARG_TYPE', `Provided value cannot be bound to SQLite parameter ${index + 1}.`);
  }
  if (isTooLarge(value)) {
    throw nodeError('ERR_INVALID_ARG_VALUE', 'BigInt value is too large to bind.');
  }
  return value;
}

/** Assigns the arguments of calls to the parameters of one statement. */
export class Binder {
  readonly #names: ParameterList['names'];
  #bareNames: Map<string, number> | undefined;

  constructor({ names }: ParameterList) {
    this.#names = names;
  }

  /** The values in SQLite's numbering. Those that are missing are NULL. */
  bind(args: readonly unknown[], options: ValueOptions): SqlValue[] {
    const values = new Array<SqlValue>(this.#names.length).fill(null);
    const [first] = args;
    const hasNamed = (typeof first === 'object' || typeof first === 'function') && sqlValue(first) === undefined;
    if (hasNamed) {
      this.#bindNamed(values, first as object, options);
    }
    let index = 0;
    for (const given of hasNamed ? args.slice(1) : args) {
      while (this.#names[index]?.startsWith('?') === false) {
        index += 1;
      }
      values[index] = parameterValue(given, index);
      index += 1;
      if (index > this.#names.length) {
        throw resultError('SQLITE_RANGE');
      }
    }
    return values;
  }

  #bindNamed(values: SqlValue[], named: object, options: ValueOptions): void {
    if (options.allowBareNamedParameters) {
      this.#bareNames ??= indexesOfBareNames(this.#names);
    }
    const bareNames = options.allowBareNamedParameters ? this.#bareNames : undefined;
    for (const [name, given] of Object.entries(named)) {
      const index = bareNames?.get(name) ?? this.#names.indexOf(name);
      if (index >= 0) {
        values[index] = parameterValue(given, index);
      } else if (!options.allowUnknownNamedParameters) {
        throw nodeError('ERR_INVALID_STATE', `Unknown named parameter '${name}'`);
      }
    }
  }
}

function indexesOfBareNames(names: ParameterList['names']): Map<string, number> {
  const indexes = new Map<string, number>();
  for (const [index, name] of names.entries()) {
    if (name === null) {
      continue;
    }
    const bare = name.slice(1);
    const other = indexes.get(bare);
    if (other !== undefined) {
      throw nodeError(
        'ERR_INVALID_STATE',
        `Cannot create bare named parameter '${bare}' because of conflicting names '${names[other]}' and '${name}'.`,
      );
    }
    indexes.set(bare, index);
  }
  return indexes;
}

function returnedValue(returned: unknown): SqlValue {
  const value = sqlValue(returned);
  if (types.isPromise(returned)) {
    throw resultError('SQLITE_ERROR', 'Asynchronous user-defined functions are not supported');
  }
  if (value === undefined) {
    throw resultError('SQLITE_ERROR', 'Returned JavaScript value cannot be converted to a SQLite value');
  }
  if (isTooLarge(value)) {
    throw resultError('SQLITE_ERROR', 'BigInt value is too large for SQLite');
  }
  return value;
}

/** A function that SQL calls. */
export type Callback = (...values: never[]) => unknown;

function argumentsOf(
  values: readonly SqlValue[],
  { useBigIntArguments: readBigInts = false }: FunctionOptions,
): never[] {
  return values.map((value) => programValue(value, { readBigInts })) as never[];
}

/** The function for valid arguments of `DatabaseSync.function`. */
export function programFunction(
  name: string,
  options: FunctionOptions,
  call: Callback,
  errors: FunctionErrors,
): ProgramFunction {
  return scalarFunction({
    name,
    length: options.varargs ? undefined : call.length,
    deterministic: options.deterministic,
    directOnly: options.directOnly,
    call: errors.guard((...values) => returnedValue(call(...argumentsOf(values, options)))),
  });
}

/** The function for valid arguments of `DatabaseSync.aggregate`. */
export function programAggregate(name: string, options: AggregateOptions, errors: FunctionErrors): ProgramFunction {
  const { start, step, inverse, result, varargs, directOnly } = options;
  const stepping = (action: Callback) =>
    errors.guard((state: unknown, ...values: readonly SqlValue[]) =>
      action(state as never, ...argumentsOf(values, options)),
    );
  return aggregateFunction<unknown>({
    name,
    length: varargs ? undefined : Math.max(step.length, inverse?.length ?? 0, 1) - 1,
    directOnly,
    start: errors.guard(() => (typeof start === 'function' ? start() : start)),
    step: stepping(step),
    inverse: inverse && stepping(inverse),
    result: errors.guard((state) => returnedValue(typeof result === 'function' ? result(state as never) : state)),
  });
}
