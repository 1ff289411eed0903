import type Database from 'quorate/better-sqlite3';
import type { DatabaseSync, StatementSync } from 'quorate/sqlite';
import { resultCodeName } from '../../src/embedded/better-sqlite3/result-codes.ts';
import { functions } from './functions.ts';
import { type Connection, type ConnectionStep, type Outcome, type SqlStep, sqlStepOf } from './program.ts';

type Callback = (...values: unknown[]) => never;

/** better-sqlite3 rounds large integers, which `node:sqlite` refuses, and returns a `Buffer` for a blob. */
function referenceValue(value: unknown, { bigints = false } = {}): unknown {
  if (value instanceof Uint8Array) {
    return Buffer.from(value);
  }
  return typeof value === 'bigint' && !bigints ? Number(value) : value;
}

function withReferenceValues(call: Callback, options?: { readonly bigints: boolean }): Callback {
  const converting = (...values: unknown[]) => call(...values.map((value) => referenceValue(value, options)));
  return Object.defineProperty(converting, 'length', { value: call.length });
}

/** A connection of `quorate/sqlite`, with its outcomes in the terms of better-sqlite3. `test/node-sqlite` checks what this translation hides. */
export class NodeSqliteConnection implements Connection {
  readonly #db: DatabaseSync;
  readonly #statements = new Map<string, StatementSync>();

  constructor(db: DatabaseSync) {
    this.#db = db;
  }

  take(step: Exclude<ConnectionStep, { kind: 'reopen' }>): Outcome {
    try {
      if (step.kind === 'define') {
        functions[step.name](this as unknown as Database, step.on);
        return {};
      }
      return { ...this.#execute(sqlStepOf(step)), inTransaction: this.#db.isTransaction };
    } catch (error) {
      const { name, code = name, errcode, message } = error as NodeJS.ErrnoException & { errcode?: number };
      return {
        code: errcode === undefined ? code : resultCodeName(errcode),
        message,
        inTransaction: this.#db.isTransaction,
      };
    }
  }

  function(name: string, ...args: [Callback] | [Database.RegistrationOptions, Callback]): void {
    const [options, call] = args.length === 1 ? [{}, args[0]] : args;
    const bigints = options.safeIntegers === true;
    this.#db.function(name, { ...options, useBigIntArguments: true }, withReferenceValues(call, { bigints }));
  }

  aggregate(name: string, { start, step }: { readonly start: number; readonly step: Callback }): void {
    this.#db.aggregate(name, { start, step: withReferenceValues(step), useBigIntArguments: true });
  }

  #execute({ kind, sql, args = [], bigints = false }: SqlStep): Outcome {
    const statement = this.#statements.get(sql) ?? this.#db.prepare(sql, { readBigInts: true });
    if (!sql.startsWith('PRAGMA')) {
      this.#statements.set(sql, statement);
    }
    const convert = (value: unknown) => referenceValue(value, { bigints });
    if (kind === 'write' && !sql.includes('RETURNING')) {
      const { changes, lastInsertRowid } = statement.run(...args);
      // After other statements, `node:sqlite` repeats the last number.
      const changesRows = /^(INSERT|REPLACE|UPDATE|DELETE|WITH)\b/.test(sql);
      return {
        rows: [],
        columns: [],
        changes: changesRows ? Number(changes) : 0,
        lastInsertRowid: convert(lastInsertRowid),
      };
    }
    const found = kind === 'get' ? [statement.get(...args)].filter((row) => row !== undefined) : statement.all(...args);
    const rows = found.map((row) =>
      Object.fromEntries(Object.entries(row).map(([name, value]) => [name, convert(value)])),
    );
    const origins = statement.columns().map((column) => ({ ...column }));
    const result = { rows, columns: origins.map(({ name }) => name), origins };
    if (kind !== 'write') {
      return result;
    }
    const { changes, lastInsertRowid } = this.#db.prepare('SELECT 1', { readBigInts: true }).run();
    return { ...result, changes: Number(changes), lastInsertRowid: convert(lastInsertRowid) };
  }

  close(): void {
    this.#db.close();
  }
}
