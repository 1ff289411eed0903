/**
 * Interrupts statements that do not call into JavaScript by themselves, such as CREATE INDEX. node:sqlite has no progress handler, and Node.js
 * exports no symbol of SQLite that `node:ffi` could call, so this needs the extension `progress-handler.c`. A package has it only for the
 * platform on which it was built. Elsewhere, such statements run to their end.
 */
import process from 'node:process';
import { DatabaseSync } from 'node:sqlite';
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

/** The extension calls `mustStop` through this connection. Undefined until the first use; null without the extension. */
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

/** Whether the extension is available. */
export function hasProgressHandler(): boolean {
  if (callbackConnection === undefined) {
    callbackConnection = openCallbackConnection();
  }
  return callbackConnection !== null;
}

/** Prepares a connection that was opened with `allowExtension` for `runInterruptibly`. It can load no further extension. */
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
  const outer = running;
  running = statement;
  try {
    return action();
  } finally {
    running = outer;
  }
}
