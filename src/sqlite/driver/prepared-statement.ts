import type { StatementSync } from 'node:sqlite';
import { descriptionOf } from './sqlite-statement.ts';
import type { StatementDescription } from './types.ts';
import { listParameters, type ParameterList } from './value-binding.ts';

/** node:sqlite has `stat` since Node 26; the counter shows whether the columns may have changed. */
interface StatementWithStatistics {
  stat?: (counter: 'reprepare') => number;
}

/** A prepared statement that caches its list of parameters and the description of its columns, for repeated runs. Rows are arrays. */
export class PreparedStatement {
  readonly statement: StatementSync;
  readonly parameters: ParameterList;
  #readsBigInts = false;
  #description: StatementDescription | undefined;
  #reprepareCount = 0;

  constructor(statement: StatementSync, sql: string) {
    this.statement = statement;
    statement.setReturnArrays(true);
    this.parameters = listParameters(sql);
  }

  /** Whether integers are returned as bigint. */
  set readsBigInts(value: boolean) {
    if (this.#readsBigInts !== value) {
      this.statement.setReadBigInts(value);
      this.#readsBigInts = value;
    }
  }

  /** The columns at the last execution: SQLite prepares a statement again when the schema has changed. */
  get description(): StatementDescription {
    const reprepareCount = (this.statement as StatementWithStatistics).stat?.('reprepare');
    if (this.#description === undefined || reprepareCount === undefined || reprepareCount !== this.#reprepareCount) {
      this.#description = descriptionOf(this.statement);
      this.#reprepareCount = reprepareCount ?? 0;
    }
    return this.#description;
  }
}
