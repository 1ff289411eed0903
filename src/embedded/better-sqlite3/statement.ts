import { type ParameterList, type SqlValue, sqlWithValues } from '../../sqlite/interface.ts';
import { bindArguments, type Parameters, parametersOf } from './arguments.ts';
import type { Connection } from './connection.ts';
import type { EngineStatement, ResultColumn } from './engine.ts';
import { type RowMode, shapeRow, shapeRows } from './rows.ts';
import { converted } from './sqlite-error.ts';

export interface RunResult {
  changes: number;
  lastInsertRowid: number | bigint;
}

interface StatementParts {
  readonly connection: Connection;
  readonly database: object;
  readonly source: string;
  readonly statement: EngineStatement;
  /** Those of the source. The text that runs may refer to a `?` by its number. */
  readonly parameters: ParameterList;
  /** Of `pragma()`, which may return no columns, or of `explain()`, which needs no values. */
  readonly kind: 'pragma' | 'explain' | undefined;
}

/** The values of a statement: one after the other, or in an object. */
export type BindParameters = unknown[] | object;

type Given<Bound extends BindParameters> = Bound extends unknown[] ? Bound : [Bound];

/** Leads from a proxy, which has no private fields, to its statement. */
const unwrapped = Symbol('statement');

/** A prepared statement with the methods of better-sqlite3. */
export class Statement<Bound extends BindParameters = unknown[], Row = unknown> {
  /** All statements share this getter. With one of its own, V8 would store the fields of each statement in a slow dictionary. */
  static readonly #busyProperty = {
    get(this: Statement): boolean {
      return this[unwrapped].#isLocked;
    },
    enumerable: true,
  };

  declare readonly reader: boolean;
  declare readonly readonly: boolean;
  declare readonly source: string;
  declare readonly database: object;
  declare readonly busy: boolean;
  declare private readonly [unwrapped]: Statement;
  readonly #connection: Connection;
  readonly #statement: EngineStatement;
  readonly #list: ParameterList;
  readonly #parameters: Parameters;
  #bound: readonly SqlValue[] | undefined;
  #mode: RowMode = 'flat';
  #safeIntegers: boolean;
  #isLocked = false;

  constructor({ connection, database, source, statement, parameters, kind }: StatementParts) {
    this.#connection = connection;
    this.#statement = statement;
    this.#list = parameters;
    this.#parameters = parametersOf(parameters);
    this.#safeIntegers = connection.safeIntegers;
    this.#bound = kind === 'explain' ? new Array<null>(this.#parameters.count).fill(null) : undefined;
    Object.defineProperties(this, {
      reader: { value: kind === 'pragma' || statement.isReader, enumerable: true },
      readonly: { value: statement.isReadOnly, enumerable: true },
      source: { value: source, enumerable: true },
      database: { value: database, enumerable: true },
      [unwrapped]: { value: this, configurable: true },
      busy: Statement.#busyProperty,
    });
  }

  run(...args: Given<Bound>): RunResult {
    const connection = this.#connection;
    connection.requireOpen();
    connection.requireFree();
    this.#requireUnlocked();
    connection.requireNoIteratorsUnlessUnsafe();
    const values = this.#bind(args);
    const { changes, lastInsertRowid } = this.#execute(values, () => this.#statement.run(values));
    return { changes, lastInsertRowid: this.#safeIntegers ? lastInsertRowid : Number(lastInsertRowid) };
  }

  get(...args: Given<Bound>): Row | undefined {
    const values = this.#begin(args);
    const row = this.#execute(values, () => this.#statement.get(values, this.#safeIntegers));
    return row && (shapeRow(this.#mode, this.#statement, row) as Row);
  }

  all(...args: Given<Bound>): Row[] {
    const values = this.#begin(args);
    const rows = this.#execute(values, () => this.#statement.all(values, this.#safeIntegers));
    return shapeRows(this.#mode, this.#statement, rows) as Row[];
  }

  iterate(...args: Given<Bound>): StatementIterator<Row> {
    const values = this.#begin(args);
    const rows = converted(() => this.#statement.iterate(values, this.#safeIntegers));
    this.#isLocked = true;
    this.#connection.iterators += 1;
    const mode = this.#mode;
    let isLogged = false;
    return new StatementIterator<Row>(this, {
      requireFree: () => this.#connection.requireFree(),
      next: () => {
        const { value, done } = this.#execute(isLogged ? undefined : values, () => rows.next());
        isLogged = true;
        return done ? undefined : { value: shapeRow(mode, this.#statement, value) as Row };
      },
      end: () => {
        this.#isLocked = false;
        this.#connection.iterators -= 1;
        rows.return?.();
      },
    });
  }

  bind(...args: Given<Bound>): this {
    if (this.#bound !== undefined) {
      throw new TypeError('The bind() method can only be invoked once per statement object');
    }
    this.#connection.requireOpen();
    this.#requireFree();
    this.#bound = bindArguments(this.#parameters, args).map((value) =>
      value instanceof Uint8Array ? Uint8Array.from(value) : value,
    );
    return this;
  }

  pluck(...toggle: [toggle?: boolean]): this {
    return this.#setMode('pluck', toggle);
  }

  expand(...toggle: [toggle?: boolean]): this {
    return this.#setMode('expand', toggle);
  }

  raw(...toggle: [toggle?: boolean]): this {
    return this.#setMode('raw', toggle);
  }

  safeIntegers(...toggle: [toggle?: boolean]): this {
    this.#requireFree();
    this.#safeIntegers = isOn(toggle);
    return this;
  }

  columns(): ResultColumn[] {
    this.#requireReader('The columns() method is only for statements that return data');
    this.#connection.requireOpen();
    this.#connection.requireFree();
    return converted(() => this.#statement.describe().map(columnDefinition));
  }

  /** The SQL with the values of `bind`. */
  toString(): string {
    return this.#bound === undefined ? this.source : sqlWithValues(this.source, this.#list, this.#bound);
  }

  #begin(args: readonly unknown[]): readonly SqlValue[] {
    this.#requireReader('This statement does not return data. Use run() instead');
    this.#connection.requireOpen();
    this.#requireFree();
    return this.#bind(args);
  }

  #bind(args: readonly unknown[]): readonly SqlValue[] {
    if (this.#bound === undefined) {
      return bindArguments(this.#parameters, args);
    }
    if (args.length > 0) {
      throw new TypeError('This statement already has bound parameters');
    }
    return this.#bound;
  }

  /** @param values undefined: they were already logged */
  #execute<Result>(values: readonly SqlValue[] | undefined, action: () => Result): Result {
    const text = values && this.#connection.isVerbose ? sqlWithValues(this.source, this.#list, values) : undefined;
    return this.#connection.run(text, action);
  }

  #setMode(mode: RowMode, toggle: readonly unknown[]): this {
    this.#requireReader(`The ${mode}() method is only for statements that return data`);
    this.#requireFree();
    if (isOn(toggle)) {
      this.#mode = mode;
    } else if (this.#mode === mode) {
      this.#mode = 'flat';
    }
    return this;
  }

  #requireReader(message: string): void {
    if (!this.reader) {
      throw new TypeError(message);
    }
  }

  #requireFree(): void {
    this.#connection.requireFree();
    this.#requireUnlocked();
  }

  #requireUnlocked(): void {
    if (this.#isLocked) {
      throw new TypeError('This statement is busy executing a query');
    }
  }
}

/** Programs also see the order of the properties, for example in JSON. */
function columnDefinition({ name, column, table, database, type }: ResultColumn): ResultColumn {
  return { name, column, table, database, type };
}

/** The value of an optional switch, which is on by default. */
export function isOn(toggle: readonly unknown[]): boolean {
  const [value = true] = toggle;
  if (typeof value !== 'boolean' || (toggle.length > 0 && toggle[0] === undefined)) {
    throw new TypeError('Expected first argument to be a boolean');
  }
  return value;
}

interface IteratedRows<Row> {
  /** @throws TypeError while a statement is running */
  requireFree(): void;
  /** Undefined after the last row. */
  next(): { readonly value: Row } | undefined;
  end(): void;
}

/** The rows of a statement, one by one. The connection cannot write until it has ended. */
export class StatementIterator<Row> implements IterableIterator<Row> {
  declare readonly statement: object;
  #rows: IteratedRows<Row> | undefined;

  constructor(statement: object, rows: IteratedRows<Row>) {
    Object.defineProperty(this, 'statement', { value: statement, enumerable: true });
    this.#rows = rows;
  }

  next(): IteratorResult<Row> {
    this.#rows?.requireFree();
    try {
      const row = this.#rows?.next();
      return row === undefined ? this.#end() : { value: row.value, done: false };
    } catch (error) {
      this.#end();
      throw error;
    }
  }

  return(): IteratorResult<Row> {
    this.#rows?.requireFree();
    return this.#end();
  }

  #end(): IteratorResult<Row> {
    const rows = this.#rows;
    this.#rows = undefined;
    rows?.end();
    return { value: undefined, done: true };
  }

  [Symbol.iterator](): this {
    return this;
  }
}
