/**
 * Interrupts statements that do not call into JavaScript by themselves, such as CREATE INDEX. node:sqlite has no progress handler, and Node.js
 * exports no symbol of SQLite that `node:ffi` could call, so this needs the extension `progress-handler.c`. A package has it only for the
 * platform on which it was built. Elsewhere, such statements run to their end.
 */
import process from 'node:process';
import { DatabaseSync, type StatementSync } from 'node:sqlite';
import { fileURLToPath } from 'node:url';
import { siblingModule } from '../../runtime/interface.ts';

/** The name of the compiled extension, which is beside the built modules. */
export const progressExtensionName = `progress-handler.${process.platform}-${process.arch}.so`;

interface RunningStatement {
  readonly db: DatabaseSync;
  readonly onProgress: () => void;
}

/** The innermost call of `runInterruptibly` on this thread. */
let running: RunningStatement | undefined;

/** The extension calls `mustStop` through this connection. Undefined while it is not open; null without the extension. */
let callbackConnection: DatabaseSync | null | undefined;

function extensionPath(): string {
  const module = siblingModule('main', import.meta.url);
  const directory = module.pathname.endsWith('.ts') ? '../../../dist/' : './';
  return fileURLToPath(new URL(directory + progressExtensionName, module));
}

function mustStop(file: unknown): number {
  try {
    // A function of a program can use another database in the middle of a statement.
    if (running?.db.location() === file) {
      running?.onProgress();
    }
    return 0;
  } catch {
    return 1;
  }
}

function openCallbackConnection(): DatabaseSync | null {
  try {
    const db = new DatabaseSync(':memory:', { allowExtension: true });
    db.function('must_stop', mustStop);
    db.loadExtension(extensionPath());
    return db;
  } catch {
    // The file is missing, or the permission model of Node.js forbids extensions.
    return null;
  }
}

function connectHandler(): void {
  if (callbackConnection === undefined) {
    callbackConnection = openCallbackConnection();
  }
}

/** Whether the extension is available. */
export function hasProgressHandler(): boolean {
  connectHandler();
  return callbackConnection !== null;
}

/** The file name of the extension if it is not available. */
export function missingExtension(): string | undefined {
  return hasProgressHandler() ? undefined : progressExtensionName;
}

/**
 * A connection whose SQL functions can throw although it has the progress handler. SQLite may call the handler once more after a statement
 * has failed. If that call entered JavaScript, V8 would drop the pending exception, and node:sqlite would report no error at all. So a
 * function that throws disconnects the handler from JavaScript until the next `runInterruptibly`.
 */
export class InterruptibleDatabase extends DatabaseSync {
  override function(...parameters: unknown[]): void {
    Reflect.apply(super.function, this, parameters.map(disconnectingOnError));
  }

  override aggregate(name: string, options: object): void {
    const entries = Object.entries(options).map(([key, value]) => [key, disconnectingOnError(value)]);
    super.aggregate(name, Object.fromEntries(entries));
  }
}

/** Wraps a callback, and returns any other value as it is. */
function disconnectingOnError(callback: unknown): unknown {
  if (typeof callback !== 'function') {
    return callback;
  }
  const wrapped = (...values: unknown[]): unknown => {
    try {
      return callback(...values);
    } catch (error) {
      callbackConnection?.close();
      callbackConnection = undefined;
      throw error;
    }
  };
  // SQLite learns the number of arguments from the length of a function.
  return Object.defineProperty(wrapped, 'length', { value: callback.length });
}

/** Prepares an `InterruptibleDatabase` that was opened with `allowExtension` for `runInterruptibly`. It can load no further extension. */
export function installProgressHandler(db: DatabaseSync): void {
  try {
    if (db.location() !== null) {
      db.loadExtension(extensionPath());
    }
  } finally {
    db.enableLoadExtension(false);
  }
}

/**
 * Calls `onProgress` regularly while `action` runs statements of `db`. If it throws, the statement fails with SQLITE_INTERRUPT, and SQLite
 * may roll back the whole transaction. So `action` must not run statements that clean up after an error.
 */
export function runInterruptibly<Result>(statement: RunningStatement, action: () => Result): Result {
  connectHandler();
  const outer = running;
  running = statement;
  try {
    return action();
  } finally {
    running = outer;
  }
}

/** Runs an action whose statements fail with SQLITE_INTERRUPT once it has taken `limitMs`. */
export type TimeLimiter = <Result>(limitMs: number, action: () => Result) => Result;

/** Sets the time limit of this thread, in microseconds. It has a connection of its own, which no limit interrupts. */
let limitStatement: StatementSync | undefined;

/** Loads the extension through another function than its usual one. */
export function loadEntryPoint(db: DatabaseSync, name: string): void {
  Reflect.apply(db.loadExtension, db, [extensionPath(), name]);
}

function loadTimeLimits(db: DatabaseSync): void {
  loadEntryPoint(db, 'sqlite3_time_limit_init');
}

function prepareLimitStatement(): StatementSync {
  const db = new DatabaseSync(':memory:', { allowExtension: true });
  loadTimeLimits(db);
  // Node.js does not document the entry point. If it were ignored, this function would be missing.
  return db.prepare('SELECT quorate_time_limit(?)');
}

/**
 * Gives time limits to a connection that was opened with `allowExtension`, which can then load no further extension. Returns undefined if
 * that is impossible.
 */
export function installTimeLimiter(db: DatabaseSync): TimeLimiter | undefined {
  try {
    limitStatement ??= prepareLimitStatement();
    const setLimit = limitStatement;
    loadTimeLimits(db);
    return (limitMs, action) => {
      setLimit.run(limitMs * 1_000);
      try {
        return action();
      } finally {
        setLimit.run(0);
      }
    };
  } catch {
    return undefined;
  } finally {
    db.enableLoadExtension(false);
  }
}
