import { aggregateFunction, type ProgramFunction, type SqlValue, scalarFunction } from '../../sqlite/interface.ts';
import type { Connection } from './connection.ts';
import { programValue, rounded } from './rows.ts';

interface CommonOptions {
  /** Whether it takes any number of arguments. Default false: as many as the function has. */
  varargs?: boolean;
  /** Whether it always returns the same for the same arguments. Default false. */
  deterministic?: boolean;
  /** Whether triggers, views and the schema cannot use it. Default false. */
  directOnly?: boolean;
  /** Whether integers are passed as `bigint`. Default: as for the results of the connection. */
  safeIntegers?: boolean;
}

export type FunctionOptions = CommonOptions;

export interface AggregateOptions extends CommonOptions {
  /** The initial value, or a function that returns it. */
  start?: unknown;
  /** Returns the next value; undefined keeps the present one. */
  step: (total: never, ...values: never[]) => unknown;
  /** Undoes a step. With it, the function can be used as a window function. */
  inverse?: (dropped: never, ...values: never[]) => unknown;
  /** Converts the last value to the result. */
  result?: (total: never) => unknown;
}

/** What functions need from their connection. */
type FunctionOwner = Pick<Connection, 'safeIntegers' | 'functionErrors'>;

type AnyFunction = (...values: unknown[]) => unknown;

/** The value of an option that must be a boolean. */
export function booleanOption(options: object, name: string): boolean {
  const value = name in options ? (options as Readonly<Record<string, unknown>>)[name] : false;
  if (typeof value !== 'boolean') {
    throw new TypeError(`Expected the "${name}" option to be a boolean`);
  }
  return value;
}

function requireName(name: unknown): asserts name is string {
  if (typeof name !== 'string') {
    throw new TypeError('Expected first argument to be a string');
  }
}

/** @param count number of arguments, without those that SQLite does not pass */
function requireCount(count: unknown): number {
  if (typeof count !== 'number' || !Number.isInteger(count) || count < 0) {
    throw new TypeError('Expected function.length to be a positive integer');
  }
  return count;
}

function limitCount(count: number): number {
  if (count > 100) {
    throw new RangeError('User-defined functions cannot have more than 100 arguments');
  }
  return count;
}

/** Converts arguments and results between SQLite and the program. */
class Conversion {
  readonly #name: string;
  readonly #bigints: boolean;

  constructor(name: string, bigints: boolean) {
    this.#name = name;
    this.#bigints = bigints;
  }

  readonly given = (value: SqlValue) => programValue(this.#bigints ? value : rounded(value));

  returned(value: unknown): SqlValue {
    if (value === undefined || value === null) {
      return null;
    }
    if (typeof value === 'bigint' && BigInt.asIntN(64, value) !== value) {
      throw new RangeError(`User-defined function ${this.#name}() returned a bigint that was too big`);
    }
    if (ArrayBuffer.isView(value)) {
      return new Uint8Array(value.buffer, value.byteOffset, value.byteLength);
    }
    if (!['number', 'string', 'bigint'].includes(typeof value)) {
      throw new TypeError(`User-defined function ${this.#name}() returned an invalid value`);
    }
    return value as SqlValue;
  }
}

/** The function for the arguments of `Database.function`. */
export function programFunction(args: readonly unknown[], owner: FunctionOwner): ProgramFunction {
  const [name, second, third] = args;
  const hasOptions = typeof second !== 'function';
  const call = hasOptions ? third : second;
  requireName(name);
  if (typeof call !== 'function') {
    throw new TypeError('Expected last argument to be a function');
  }
  const options = (hasOptions ? second : undefined) ?? {};
  requireDefinition(name, options);
  const { conversion, deterministic, directOnly, varargs } = readSettings(name, options, owner);
  return scalarFunction({
    name,
    length: varargs ? undefined : limitCount(requireCount(call.length)),
    deterministic,
    directOnly,
    call: owner.functionErrors.guard((...values) => conversion.returned(call(...values.map(conversion.given)))),
  });
}

function requireDefinition(name: string, options: unknown): asserts options is object {
  if (typeof options !== 'object' || options === null) {
    throw new TypeError('Expected second argument to be an options object');
  }
  if (name === '') {
    throw new TypeError('User-defined function name cannot be an empty string');
  }
}

function readSettings(name: string, options: object, { safeIntegers }: FunctionOwner) {
  const bigints = 'safeIntegers' in options ? booleanOption(options, 'safeIntegers') : safeIntegers;
  return {
    conversion: new Conversion(name, bigints),
    deterministic: booleanOption(options, 'deterministic'),
    directOnly: booleanOption(options, 'directOnly'),
    varargs: booleanOption(options, 'varargs'),
  };
}

function functionOption(options: object, name: string): AnyFunction | undefined {
  const value = (options as Readonly<Record<string, unknown>>)[name] ?? undefined;
  if (value !== undefined && typeof value !== 'function') {
    throw new TypeError(`Expected the "${name}" option to be a function`);
  }
  return value as AnyFunction | undefined;
}

/** The function for the arguments of `Database.aggregate`. */
export function programAggregate(name: unknown, options: unknown, owner: FunctionOwner): ProgramFunction {
  requireName(name);
  requireDefinition(name, options);
  const start = 'start' in options ? options.start : null;
  const step = functionOption(options, 'step');
  if (step === undefined) {
    throw new TypeError('Missing required option "step"');
  }
  const inverse = functionOption(options, 'inverse');
  const result = functionOption(options, 'result') ?? ((total: unknown) => total);
  const { conversion, directOnly, varargs } = readSettings(name, options, owner);
  const errors = owner.functionErrors;
  const stepping = (action: AnyFunction) =>
    errors.guard((state: unknown, ...values: readonly SqlValue[]) => {
      const returned = action(state, ...values.map(conversion.given));
      return returned === undefined ? state : returned;
    });
  return aggregateFunction<unknown>({
    name,
    length: varargs ? undefined : aggregateLength(step, inverse),
    directOnly,
    start: errors.guard(() => (typeof start === 'function' ? start() : start)),
    step: stepping(step),
    inverse: inverse && stepping(inverse),
    result: errors.guard((state) => conversion.returned(result(state))),
  });
}

/** The first argument of a step is the value so far, which SQL does not pass. */
function aggregateLength(step: AnyFunction, inverse: AnyFunction | undefined): number {
  const count = Math.max(requireCount(step.length), requireCount(inverse?.length ?? 0));
  return limitCount(Math.max(0, count - 1));
}
