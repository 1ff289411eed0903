/** Runs a program with the package better-sqlite3 and with `quorate/better-sqlite3`, and compares what it sees. */
import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { createRequire } from 'node:module';
import os from 'node:os';
import path from 'node:path';
import { after } from 'node:test';
import Replicated from 'quorate/better-sqlite3';

// biome-ignore lint/suspicious/noExplicitAny: programs pass wrong values, too
export type Any = any;

export interface Subject {
  readonly Database: Any;
  /** Opens another connection to the same database, which is closed after the program. */
  readonly connect: (options?: object) => Any;
  /** A connection with the table `item`, which has the rows 1, 2 and 3. */
  readonly db: Any;
  /** An empty folder. */
  readonly folder: string;
}

type Program = (subject: Subject) => unknown;

const Original = createRequire(import.meta.url)('original-better-sqlite3');

const schema = "CREATE TABLE item (n INTEGER, name TEXT); INSERT INTO item VALUES (1, 'a'), (2, 'b'), (3, 'c')";

/** The result of an action, or what it has thrown. */
export function attempt(action: () => unknown): unknown {
  try {
    return action();
  } catch (error) {
    return described(error);
  }
}

export function described(error: unknown): unknown {
  return error instanceof Error
    ? { name: error.name, code: (error as Any).code, message: error.message }
    : { thrown: error };
}

/** The first value of a statement. */
export function firstValue(db: Any, sql: string, ...values: unknown[]): unknown {
  return attempt(() =>
    db
      .prepare(sql)
      .pluck()
      .get(...values),
  );
}

/** The databases of one test file. All of its programs share a node, which takes a while to start. */
export class BothPackages {
  readonly #root = mkdtempSync(path.join(os.tmpdir(), 'quorate-both-'));
  readonly #keepsNode = new Replicated(path.join(this.#root, 'replicated.db'));

  constructor() {
    after(() => {
      this.#keepsNode.close();
      rmSync(this.#root, { recursive: true });
    });
  }

  /** Returns what both have seen. */
  async compare(program: Program, { inMemory = false } = {}): Promise<Any> {
    const expected = await this.#run(Original, inMemory ? ':memory:' : path.join(this.#root, 'original.db'), program);
    assert.deepStrictEqual(await this.replicated(program, { inMemory }), expected);
    return expected;
  }

  /** Runs a program with `quorate/better-sqlite3` alone. */
  replicated(program: Program, { inMemory = false } = {}): Promise<Any> {
    return this.#run(Replicated, inMemory ? ':memory:' : this.#keepsNode.name, program);
  }

  async #run(Database: Any, file: string, program: Program): Promise<unknown> {
    const connections: Any[] = [];
    const connect = (options = {}) => {
      connections.push(new Database(file, options));
      return connections.at(-1);
    };
    const db = connect();
    const objects = db.prepare("SELECT type, name FROM sqlite_schema WHERE type IN ('table', 'view')").all();
    db.exec(`${objects.map(({ type, name }: Any) => `DROP ${type} ${name};`).join('')} ${schema}`);
    try {
      return await program({ Database, connect, db, folder: mkdtempSync(path.join(this.#root, 'files-')) });
    } finally {
      for (const connection of connections) {
        connection.close();
      }
    }
  }
}
