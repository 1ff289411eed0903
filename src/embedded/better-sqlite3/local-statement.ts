import { boundValues, type ParameterList, type PreparedStatement, type SqlValue } from '../../sqlite/interface.ts';
import type { ResultColumn } from './engine.ts';
import { rounded } from './rows.ts';

type Values = readonly SqlValue[];

/** Runs a statement on a connection of this thread. */
export class LocalStatement {
  readonly #prepared: PreparedStatement;
  readonly #isRepeatable: () => boolean;
  /** Whether a result had an integer that does not fit into a number. */
  #hasLarge = false;

  /** @param isRepeatable whether nobody notices if it runs twice: it writes nothing, and calls no function of the program */
  constructor(prepared: PreparedStatement, isRepeatable: () => boolean) {
    this.#prepared = prepared;
    this.#isRepeatable = isRepeatable;
  }

  get parameters(): ParameterList {
    return this.#prepared.parameters;
  }

  get columns(): readonly string[] {
    return this.#prepared.description.columns;
  }

  describe(): readonly ResultColumn[] {
    return this.#prepared.statement.columns();
  }

  run(values: Values): { readonly changes: number | bigint; readonly lastInsertRowid: number | bigint } {
    this.#prepared.readsBigInts = true;
    return this.#prepared.statement.run(...this.#bind(values));
  }

  get(values: Values, bigints: boolean): Values | undefined {
    const bound = this.#bind(values);
    return this.#read(
      bigints,
      () => this.#prepared.statement.get(...bound) as Values | undefined,
      (row) => row?.map(rounded),
    );
  }

  all(values: Values, bigints: boolean): readonly Values[] {
    const bound = this.#bind(values);
    return this.#read(
      bigints,
      () => this.#prepared.statement.all(...bound) as unknown as readonly Values[],
      (rows) => rows.map((row) => row.map(rounded)),
    );
  }

  *iterate(values: Values, bigints: boolean): Generator<Values, undefined> {
    this.#prepared.readsBigInts = true;
    const rows = this.#prepared.statement.iterate(...this.#bind(values)) as Iterable<unknown> as Iterable<Values>;
    for (const row of rows) {
      yield bigints ? row : row.map(rounded);
    }
    return undefined;
  }

  #bind(values: Values): SqlValue[] {
    return boundValues(this.#prepared.parameters, values) as SqlValue[];
  }

  /** node:sqlite refuses to round integers. Reading them as `bigint` is slower, so a repeatable statement does so only after it has failed. */
  #read<Result>(bigints: boolean, read: () => Result, round: (exact: Result) => Result): Result {
    const isExact = bigints || this.#hasLarge || !this.#isRepeatable();
    this.#prepared.readsBigInts = isExact;
    try {
      const result = read();
      return isExact && !bigints ? round(result) : result;
    } catch (error) {
      if (isExact || (error as NodeJS.ErrnoException).code !== 'ERR_OUT_OF_RANGE') {
        throw error;
      }
      this.#hasLarge = true;
      return this.#read(bigints, read, round);
    }
  }
}
