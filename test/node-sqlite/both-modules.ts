/** Runs the same calls with `node:sqlite` and with `quorate/sqlite`. */
import path from 'node:path';
import original from 'node:sqlite';
import { after } from 'node:test';
import { createMemoryFolder } from '../paths/memory-folder.ts';
import { nodeSqlite } from '../program.ts';

// biome-ignore lint/suspicious/noExplicitAny: programs pass wrong values, too
export type Any = any;

export interface Subject {
  readonly sqlite: Any;
  /** A connection with the table `t`, whose column `a` has 1, 2 and 3. */
  readonly db: Any;
  readonly file: string;
  /** Opens another connection, which is closed afterwards. */
  readonly open: (options?: unknown, location?: unknown) => Any;
}

export type Call = (subject: Subject) => unknown;

const replicated = await import(nodeSqlite);
const folder = createMemoryFolder();
const keepsNode = new replicated.DatabaseSync(path.join(folder.path, 'replicated.db'));
after(() => {
  keepsNode.close();
  folder[Symbol.dispose]();
});

function described(error: Any): unknown {
  return { ...error, thrown: error.name, message: error.message };
}

/** The result of an action, or what it has thrown. */
export function attempt(action: () => unknown): unknown {
  try {
    return action();
  } catch (error) {
    return described(error);
  }
}

async function run(sqlite: Any, name: string, call: Call): Promise<Any> {
  using connections = new DisposableStack();
  const file = path.join(folder.path, name);
  const open: Subject['open'] = (options = {}, location = file) =>
    connections.use(new sqlite.DatabaseSync(location, options));
  const db = open();
  db.exec(
    'PRAGMA journal_mode = WAL; DROP TABLE IF EXISTS t; CREATE TABLE t (a UNIQUE); INSERT INTO t VALUES (1), (2), (3)',
  );
  return await Promise.try(call, { sqlite, db, file, open }).catch(described);
}

/** What a call returns or throws with each module. */
export async function outcomesOf(call: Call): Promise<{ readonly expected: Any; readonly actual: Any }> {
  return { expected: await run(original, 'original.db', call), actual: await run(replicated, 'replicated.db', call) };
}
