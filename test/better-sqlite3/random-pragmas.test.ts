/**
 * Sets every pragma of SQLite to random values in both drop-ins and in the modules that they replace. Unless the drop-in refuses the
 * pragma, everything that a program can observe afterwards must be the same.
 */
import assert from 'node:assert/strict';
import fs from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import native from 'node:sqlite';
import { after, test } from 'node:test';
import Replicated from 'quorate/better-sqlite3';
import { DatabaseSync } from 'quorate/sqlite';
import { Original } from '../paths/packages.ts';
import { RandomSource } from '../random-source.ts';
import { seedRange } from '../seeds.ts';
import type { Any } from './both-packages.ts';

const root = fs.realpathSync(fs.mkdtempSync(path.join(os.tmpdir(), 'quorate-random-pragmas-')));
// Under a root, all files share one node.
process.env['QUORATE_ROOT'] = root;
after(() => process.on('exit', () => fs.rmSync(root, { recursive: true })));

const modules = [
  { name: 'better-sqlite3', classes: [Original, Replicated] },
  { name: 'node:sqlite', classes: [native.DatabaseSync, DatabaseSync] },
];

const switches = ['ON', 'OFF', '1', 'yes', '0x1', '2'];

/** Values for the pragmas that are no switches. */
const values: Readonly<Record<string, readonly string[]>> = {
  auto_vacuum: ['FULL', 'INCREMENTAL', '2', 'NONE'],
  busy_timeout: ['0'],
  encoding: ['UTF8', 'UTF16'],
  hard_heap_limit: ['1000000', '0'],
  incremental_vacuum: ['0', '100000'],
  journal_mode: ['WAL'],
  journal_size_limit: ['0', '100000'],
  locking_mode: ['NORMAL'],
  max_page_count: ['100', '100000'],
  soft_heap_limit: ['0'],
  wal_autocheckpoint: ['1000'],
  wal_checkpoint: ['TRUNCATE', 'RESTART', 'FULL', 'PASSIVE'],
};

const schema = `CREATE TABLE parent (id INTEGER PRIMARY KEY, name CHECK (name <> 'bad'));
  CREATE TABLE child (parent REFERENCES parent);
  CREATE TABLE filler (content);
  CREATE VIEW loud AS SELECT shout(name) AS name FROM parent;
  CREATE TRIGGER chain AFTER INSERT ON parent WHEN new.id BETWEEN 10 AND 12 BEGIN INSERT INTO parent VALUES (new.id + 1, 'c'); END;
  INSERT INTO parent VALUES (1, 'a'), (2, 'B')`;

const fill = 'INSERT INTO filler VALUES (zeroblob(1000000)); DELETE FROM filler';

/** Each of them shows the effect of some pragma. None changes the rows that the next round finds. */
const writes = [
  fill,
  'BEGIN; INSERT INTO child VALUES (7); INSERT INTO parent VALUES (7, 7); ROLLBACK',
  "BEGIN; INSERT INTO parent VALUES (3, 'bad'); ROLLBACK",
  'BEGIN; INSERT INTO filler SELECT name FROM loud; ROLLBACK',
  "DELETE FROM parent WHERE id >= 10; INSERT INTO parent VALUES (10, 'c')",
];

const queries = [
  'SELECT parent.name, hex(name) FROM parent',
  "SELECT 'a' LIKE 'A' AS ignores_case",
  'SELECT name FROM loud',
  'SELECT freelist_count > 100 AS has_free_pages, page_count > 200 AS is_large FROM pragma_freelist_count, pragma_page_count',
  ...['auto_vacuum', 'max_page_count', 'journal_size_limit', 'trusted_schema', 'user_version'].map(
    (name) => `PRAGMA ${name}`,
  ),
];

function attempt(action: () => unknown): string {
  try {
    return JSON.stringify(action()) ?? 'done';
  } catch (error) {
    return (error as Error).message;
  }
}

/** A connection to a new file. */
class Program implements Disposable {
  readonly file = path.join(fs.mkdtempSync(path.join(root, 'files-')), 'app.db');
  readonly db: Any;

  constructor(Database: Any, setup = '') {
    this.db = new Database(this.file, { timeout: 0 });
    this.db.function('shout', (text: unknown) => `${text}!`);
    this.db.exec(`${setup}; PRAGMA journal_mode = WAL; ${schema}`);
  }

  run(sql: string): string {
    const outcome = attempt(() => void this.db.exec(sql));
    if (this.db.inTransaction ?? this.db.isTransaction) {
      this.db.exec('ROLLBACK');
    }
    return outcome;
  }

  get walBytes(): number {
    return fs.statSync(`${this.file}-wal`).size;
  }

  read(): string[] {
    return queries.map((sql) => attempt(() => this.db.prepare(sql).all()));
  }

  observe(): unknown {
    return [this.walBytes === 0, this.read(), writes.map((sql) => this.run(sql)), this.read()];
  }

  [Symbol.dispose](): void {
    this.db.close();
  }
}

function pragmaNames(): string[] {
  using db = new native.DatabaseSync(':memory:');
  return db
    .prepare('PRAGMA pragma_list')
    .all()
    .map(({ name }) => String(name));
}

/** The statements for one pragma. The last ones give it its default again, so that it hides no later effect. */
function randomSteps(random: RandomSource, name: string): string[] {
  const value = random.pick(values[name] ?? switches);
  const set = random.pick([
    `PRAGMA ${name} = ${value}`,
    `PRAGMA main.${name}(${value})`,
    `PRAGMA "${name}" = '${value}'`,
  ]);
  const after: Readonly<Record<string, readonly string[]>> = {
    auto_vacuum: ['VACUUM'],
    foreign_keys: ['PRAGMA foreign_keys = ON'],
    query_only: ['PRAGMA query_only = OFF'],
    trusted_schema: ['PRAGMA trusted_schema = OFF', 'PRAGMA trusted_schema = ON'],
    wal_checkpoint: ['PRAGMA wal_checkpoint(TRUNCATE)'],
  };
  // The limit concerns only new pages, so the free ones must go first.
  return name === 'max_page_count'
    ? [
        `VACUUM; ${set}`,
        'PRAGMA max_page_count = 100000',
        'VACUUM; PRAGMA max_page_count = 100',
        'PRAGMA max_page_count = 100000',
      ]
    : [set, ...(after[name] ?? [])];
}

for (const { name, classes } of modules) {
  test(`every pragma has the effect that it has in ${name}, or is refused`, (t) => {
    t.mock.method(process, 'emitWarning', () => {});
    for (const seed of seedRange(1, name.length)) {
      const random = new RandomSource(seed);
      using expected = new Program(classes[0], 'PRAGMA auto_vacuum = INCREMENTAL');
      using actual = new Program(classes[1], 'PRAGMA auto_vacuum = INCREMENTAL');
      const shuffled = pragmaNames()
        .map((pragma) => ({ pragma, order: random.next() }))
        .sort((a, b) => a.order - b.order);
      const steps = shuffled.flatMap(({ pragma }) => randomSteps(random, pragma));
      for (const sql of [fill, 'PRAGMA incremental_vacuum', ...steps]) {
        const outcome = actual.run(sql);
        if (!/is not allowed/.test(outcome)) {
          assert.deepEqual(
            [outcome, actual.observe()],
            [expected.run(sql), expected.observe()],
            `seed ${seed}: ${sql}`,
          );
        }
      }
    }
  });

  test(`a WAL that a reader has let grow shrinks to journal_size_limit, as in ${name}`, () => {
    for (const Database of classes as Any[]) {
      using program = new Program(Database, 'PRAGMA journal_size_limit = 5000000');
      const reader = new Database(program.file);
      reader.exec('BEGIN; SELECT * FROM parent');
      program.db.exec('INSERT INTO filler VALUES (zeroblob(8000000))');
      assert.equal(program.db.prepare('PRAGMA wal_checkpoint(TRUNCATE)').get().busy, 1);
      reader.close();
      assert.ok(program.walBytes > 8_000_000);
      for (let count = 0; count < 3; count++) {
        program.db.exec('INSERT INTO child VALUES (1)');
      }
      assert.ok(program.walBytes <= 5_000_000, `${program.walBytes} bytes`);
    }
  });

  test(`locking_mode = EXCLUSIVE keeps other writers out until the connection closes, as in ${name}`, () => {
    for (const Database of classes as Any[]) {
      const program = new Program(Database);
      program.db.exec('PRAGMA locking_mode = EXCLUSIVE; INSERT INTO child VALUES (1)');
      assert.equal(program.db.prepare('PRAGMA locking_mode').get().locking_mode, 'exclusive');
      const other = new Database(program.file, { timeout: 1 });
      assert.throws(() => other.exec('INSERT INTO child VALUES (2)'), /database is locked/);
      program.db.close();
      other.exec('INSERT INTO child VALUES (2)');
      other.close();
    }
  });

  test(`a file keeps its mode of auto-vacuum when it is adopted from ${name}, and after a VACUUM`, (t) => {
    t.mock.method(process, 'emitWarning', () => {});
    const program = new Program(classes[0], 'PRAGMA auto_vacuum = INCREMENTAL');
    program.db.close();
    const db = new (classes[1] as Any)(program.file);
    db.exec('VACUUM');
    assert.equal(db.prepare('PRAGMA auto_vacuum').get().auto_vacuum, 2);
    db.close();
  });
}
