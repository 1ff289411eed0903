/**
 * Gives each client of a primary's shared connection only its own user-defined functions, and keeps them out of what replicas compute.
 *
 * node:sqlite can replace a function, but not remove it. So the function of an earlier client is replaced by one that fails, and statements
 * with its name are refused. That does not work if the name has another meaning for the next client: a function of SQLite, or one of its
 * own with another number of arguments. Then only a new connection helps.
 *
 * Statements, views and triggers may call the functions, because the log has their results. But each replica computes indexes and
 * generated columns itself, with SQLite's functions. A primary that used the program's `lower` for an index would get other entries,
 * although two copies at the same position must have the same content (invariant I7).
 */

import type { DatabaseSync } from 'node:sqlite';
import { QuorateError } from '../../errors/interface.ts';
import { firstKeyword } from '../../sql-text/interface.ts';
import {
  calledFunctions,
  createsViewOrTrigger,
  functionsCalledByReplicas,
  hasSameSignature,
  noFunctions,
  type ProgramFunction,
  scalarFunction,
} from '../driver/program-functions.ts';
import { sqlError } from '../driver/sqlite-errors.ts';
import type { SchemaSnapshot, TableCatalogue } from '../tables/table-catalogue.ts';
import { vectorFunctionNames } from '../vectors/vector-functions.ts';
import { isBuiltIn } from './built-in-functions.ts';
import type { StatementEffects } from './statement-authorizer.ts';

/** The code that captures changed rows for the log calls these functions of SQLite. Replacing them would put wrong values into the log. */
const usedByCapture = new Set(['typeof', 'octet_length', 'iif', 'changes', 'total_changes', 'last_insert_rowid']);

/** Manages the user-defined functions on the writer's connection as clients change. */
export class WriterFunctions {
  readonly #db: DatabaseSync;
  readonly #catalogue: TableCatalogue;
  #clientFunctions = noFunctions;
  /** The functions of the current client that the writer can call. */
  #usableFunctions = noFunctions;
  /** Each signature that was ever registered on the connection. */
  #registeredFunctions = noFunctions;
  /** For each table whose index or generated column calls one of the usable functions, the name of that function. */
  #dependentTablesCache: { readonly schema: SchemaSnapshot; readonly tables: ReadonlyMap<string, string> } | undefined;

  constructor(db: DatabaseSync, catalogue: TableCatalogue) {
    this.#db = db;
    this.#catalogue = catalogue;
  }

  get current(): readonly ProgramFunction[] {
    return this.#clientFunctions;
  }

  /** Whether every name would mean the same as on a new connection with these functions. */
  canSwitchTo(functions: readonly ProgramFunction[]): boolean {
    const isNeeded = ({ name }: ProgramFunction) =>
      isBuiltIn(name) || functions.some((candidate) => candidate.name === name);
    return functions === this.#clientFunctions || !this.#staleFunctions(this.#selectUsable(functions)).some(isNeeded);
  }

  switchTo(functions: readonly ProgramFunction[]): void {
    this.#usableFunctions = this.#selectUsable(functions);
    this.#registeredFunctions = [
      ...this.#staleFunctions(this.#usableFunctions).map(throwingStub),
      ...this.#usableFunctions,
    ];
    this.#clientFunctions = functions;
    this.#dependentTablesCache = undefined;
    for (const registered of this.#registeredFunctions) {
      registered.register(this.#db);
    }
  }

  /** Call this for each statement that was prepared. @throws QuorateError SQL_ERROR, UNSUPPORTED_STATEMENT */
  check(sql: string, effects: StatementEffects): void {
    if (this.#registeredFunctions.length === 0 && this.#clientFunctions.length === 0) {
      return;
    }
    for (const called of effects.functions) {
      this.#requireCallable(called);
    }
    const storesDefinition =
      effects.changesSchema && effects.tableFromSelect === undefined && !createsViewOrTrigger(sql);
    const inDefinition = storesDefinition ? this.#firstUsableAmong(calledFunctions(sql)) : undefined;
    if (inDefinition !== undefined) {
      throw missingOnReplicasError(`the definition of a table or index cannot call ${inDefinition}() of this program`);
    }
    const rebuildsIndexes = firstKeyword(sql) === 'REINDEX';
    for (const [table, name] of this.#dependentTables) {
      const isChanged = effects.writtenTables.has(table) || effects.alteredTables.has(table);
      if (rebuildsIndexes || isChanged || effects.indexedTable === table) {
        throw missingOnReplicasError(
          `table ${table} cannot be changed while this connection replaces ${name}(), which it uses`,
        );
      }
    }
  }

  #requireCallable(name: string): void {
    const sameNamed = this.#clientFunctions.filter((defined) => defined.name === name);
    if (sameNamed.some((defined) => !this.#usableFunctions.includes(defined))) {
      throw functionOnlyInQueriesError(name, 'replication needs the function of SQLite with this name');
    }
    if (sameNamed.length === 0 && this.#registeredFunctions.some((registered) => registered.name === name)) {
      throw noSuchFunctionError(name);
    }
  }

  get #dependentTables(): ReadonlyMap<string, string> {
    const schema = this.#catalogue.current;
    if (this.#dependentTablesCache?.schema !== schema) {
      this.#dependentTablesCache = { schema, tables: this.#findDependentTables() };
    }
    return this.#dependentTablesCache.tables;
  }

  #findDependentTables(): ReadonlyMap<string, string> {
    const tables = new Map<string, string>();
    for (const { table, called } of this.#callsOfSchema(this.#usableFunctions)) {
      const name = this.#firstUsableAmong(called);
      if (name !== undefined) {
        tables.set(table, name);
      }
    }
    return tables;
  }

  /**
   * Omits reserved functions, and those that would replace a function in an index or generated column without being allowed there: SQLite
   * could then not read the schema again.
   */
  #selectUsable(functions: readonly ProgramFunction[]): readonly ProgramFunction[] {
    const unreserved = functions.filter((candidate) => !isReserved(candidate));
    const calls = this.#callsOfSchema(unreserved.filter((candidate) => !candidate.isAllowedInIndex));
    return unreserved.filter(
      (candidate) => candidate.isAllowedInIndex || !calls.some(({ called }) => called.has(candidate.name)),
    );
  }

  /**
   * The functions that indexes and generated columns call, by table. They can only call built-in functions, so the search is skipped unless
   * one of `functions` replaces such a function.
   */
  #callsOfSchema(functions: readonly ProgramFunction[]): { table: string; called: ReadonlySet<string> }[] {
    const query = "SELECT tbl_name, sql FROM main.sqlite_schema WHERE type IN ('table', 'index') AND sql NOT NULL";
    const rows = functions.some(({ name }) => isBuiltIn(name)) ? this.#db.prepare(query).all() : [];
    return rows.map(({ tbl_name: table, sql }) => ({
      table: String(table),
      called: functionsCalledByReplicas(String(sql)),
    }));
  }

  /** The first of these names that is a usable function of the present client. */
  #firstUsableAmong(called: ReadonlySet<string>): string | undefined {
    return this.#usableFunctions.find(({ name }) => called.has(name))?.name;
  }

  #staleFunctions(functions: readonly ProgramFunction[]): readonly ProgramFunction[] {
    return this.#registeredFunctions.filter(
      (earlier) => !functions.some((candidate) => hasSameSignature(candidate, earlier)),
    );
  }
}

/** Whether a function would replace one that Quorate relies on: one that the capture calls, or any built-in aggregate. */
function isReserved({ name, isAggregate }: ProgramFunction): boolean {
  return usedByCapture.has(name) || (isAggregate && isBuiltIn(name) && !vectorFunctionNames.has(name));
}

function throwingStub({ name, length }: ProgramFunction): ProgramFunction {
  return scalarFunction({
    name,
    length,
    call: () => {
      throw noSuchFunctionError(name);
    },
  });
}

function noSuchFunctionError(name: string): QuorateError {
  return sqlError(`no such function: ${name}`);
}

function missingOnReplicasError(what: string): QuorateError {
  return new QuorateError('UNSUPPORTED_STATEMENT', `${what}: replicas do not have the function`, {
    hint: 'Store its result in an ordinary column, and give it a name that no function of SQLite has.',
  });
}

/** The error for a function of the program that the writer cannot call. */
export function functionOnlyInQueriesError(name: string, reason: string): QuorateError {
  return new QuorateError('UNSUPPORTED_STATEMENT', `no such function: ${name} in writes, because ${reason}`, {
    hint: 'Use it only in queries before BEGIN IMMEDIATE or the first write of a transaction, or pass its result as a parameter.',
  });
}
