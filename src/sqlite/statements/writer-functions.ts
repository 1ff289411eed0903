/**
 * Gives each client of a shared connection only its own functions.
 *
 * node:sqlite can replace a function, but not remove it. So the function of an earlier client is replaced by one that fails, and the
 * authorizer refuses its name. That does not work if the name has another meaning for the next client: a function of SQLite, or one of its
 * own with another number of arguments. Then only a new connection helps.
 */
import type { DatabaseSync } from 'node:sqlite';
import { QuorateError } from '../../errors/interface.ts';
import { isBuiltIn } from './built-in-functions.ts';
import { hasSameSignature, noFunctions, type ProgramFunction, scalarFunction } from './program-functions.ts';

/** Capture triggers and the audit call these functions of SQLite. Other functions in their place would put wrong values into the log. */
const usedByCapture = new Set(['typeof', 'octet_length', 'iif', 'changes', 'total_changes', 'last_insert_rowid']);

/** The functions of programs on the connection of a primary. */
export class WriterFunctions {
  readonly #db: DatabaseSync;
  readonly #refused: Map<string, QuorateError>;
  #current = noFunctions;
  /** Each signature that was ever registered on the connection. */
  #registered = noFunctions;

  /** @param refused filled with the errors for the names that statements must not use */
  constructor(db: DatabaseSync, refused: Map<string, QuorateError>) {
    this.#db = db;
    this.#refused = refused;
  }

  get current(): readonly ProgramFunction[] {
    return this.#current;
  }

  /** Whether every name would mean the same as on a new connection with these functions. */
  canSwitchTo(functions: readonly ProgramFunction[]): boolean {
    const isNeeded = ({ name }: ProgramFunction) => isBuiltIn(name) || functions.some((own) => own.name === name);
    return functions === this.#current || !this.#leftOverBy(functions).some(isNeeded);
  }

  switchTo(functions: readonly ProgramFunction[]): void {
    const leftOver = this.#leftOverBy(functions).map(failing);
    const allowed = functions.filter((own) => !isReserved(own));
    for (const registered of [...leftOver, ...allowed]) {
      // Replicas lack the function, so indexes, constraints and the rest of the schema must not need it.
      registered.register(this.#db, { directOnly: true });
    }
    this.#registered = [...leftOver, ...allowed];
    this.#current = functions;
    this.#refused.clear();
    for (const { name } of leftOver.filter((left) => !allowed.some((own) => own.name === left.name))) {
      this.#refused.set(name, noSuchFunction(name));
    }
    for (const { name } of functions.filter(isReserved)) {
      this.#refused.set(name, onlyInQueries(name, 'replication needs the function of SQLite with this name'));
    }
  }

  #leftOverBy(functions: readonly ProgramFunction[]): readonly ProgramFunction[] {
    return this.#registered.filter((earlier) => !functions.some((own) => hasSameSignature(own, earlier)));
  }
}

/** Internal statements use many of SQLite's aggregates. */
function isReserved({ name, isAggregate }: ProgramFunction): boolean {
  return usedByCapture.has(name) || (isAggregate && isBuiltIn(name));
}

function failing({ name, length }: ProgramFunction): ProgramFunction {
  return scalarFunction({
    name,
    length,
    call: () => {
      throw noSuchFunction(name);
    },
  });
}

/** The same error as from SQLite itself. */
function noSuchFunction(name: string): QuorateError {
  return new QuorateError('SQL_ERROR', `no such function: ${name}`, { details: { sqliteErrorNumber: 1 } });
}

/** The error for a function of the program that the writer cannot call. */
export function onlyInQueries(name: string, reason: string): QuorateError {
  return new QuorateError('UNSUPPORTED_STATEMENT', `no such function: ${name} in writes, because ${reason}`, {
    hint: 'Use it only in queries before the first write of a transaction, or pass its result as a parameter.',
  });
}
