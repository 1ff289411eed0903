import { type ParameterList, type PragmaCall, pragmaColumns, type SqlValue } from '../../sqlite/interface.ts';
import type { ConnectionPragmas } from './connection-pragmas.ts';
import type { Changes, EngineStatement, ResultColumn } from './engine.ts';
import { rounded } from './rows.ts';

type Values = readonly SqlValue[];

/** The connection that such a pragma belongs to. */
export interface SettingOwner {
  readonly pragmas: ConnectionPragmas;
  readonly inTransaction: boolean;
  readonly lastChange: Changes;
  /** Runs a pragma that sets a value. */
  setPragma(pragma: PragmaCall, sql: string): void;
}

/** A pragma that sets or reads one of the `ConnectionPragmas`. */
export class SettingStatement implements EngineStatement {
  readonly isReadOnly = true;
  readonly parameters: ParameterList;
  readonly #owner: SettingOwner;
  readonly #pragma: PragmaCall;
  readonly #sql: string;
  readonly #columns: readonly ResultColumn[];

  constructor(
    owner: SettingOwner,
    pragma: PragmaCall,
    text: { readonly sql: string; readonly parameters: ParameterList },
  ) {
    this.#owner = owner;
    this.#pragma = pragma;
    this.#sql = text.sql;
    this.parameters = text.parameters;
    this.#columns = pragmaColumns(text.sql);
    if (!owner.inTransaction) {
      // SQLite applies these pragmas when it prepares them, and some programs never run the statement.
      owner.pragmas.set(pragma, { inTransaction: false });
    }
  }

  get isReader(): boolean {
    return this.#columns.length > 0;
  }

  get columns(): readonly string[] {
    return this.#columns.map(({ name }) => name);
  }

  describe(): readonly ResultColumn[] {
    return this.#columns;
  }

  run(values: Values): Changes {
    this.all(values, true);
    return { changes: 0, lastInsertRowid: this.#owner.lastChange.lastInsertRowid };
  }

  get(values: Values, bigints: boolean): Values | undefined {
    return this.all(values, bigints)[0];
  }

  all(_values: Values, bigints: boolean): readonly Values[] {
    if (this.#pragma.argument !== null) {
      this.#owner.setPragma(this.#pragma, this.#sql);
    }
    const value = this.#owner.pragmas.valueOf(this.#pragma.name);
    return this.isReader ? [[bigints ? value : rounded(value)]] : [];
  }

  iterate(values: Values, bigints: boolean): Iterator<Values> {
    return this.all(values, bigints)[Symbol.iterator]();
  }
}
