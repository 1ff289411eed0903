/** Compares the pragmas of both drop-ins with those of the modules that they replace. */
import assert from 'node:assert/strict';
import fs from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import native from 'node:sqlite';
import { after, test } from 'node:test';
import { isDeepStrictEqual } from 'node:util';
import Replicated from 'quorate/better-sqlite3';
import { DatabaseSync } from 'quorate/sqlite';
import { Original } from '../paths/packages.ts';
import type { Any } from './both-packages.ts';

const root = fs.realpathSync(fs.mkdtempSync(path.join(os.tmpdir(), 'quorate-pragmas-')));
// Under a root, all files share one node.
process.env['QUORATE_ROOT'] = root;
after(() => process.on('exit', () => fs.rmSync(root, { recursive: true })));

const modules = [
  { name: 'better-sqlite3', classes: [Original, Replicated] },
  { name: 'node:sqlite', classes: [native.DatabaseSync, DatabaseSync] },
];

function newFile(): string {
  return path.join(fs.mkdtempSync(path.join(root, 'files-')), 'app.db');
}

/** Runs statements on a new connection, and returns the rows or the error of each. */
function answersOf(Database: Any, file: string, statements: readonly string[], options = {}): string[] {
  const db = new Database(file, options);
  const answers = statements.map((sql) => `${sql}: ${answerOf(db, sql).replace(file, 'FILE')}`);
  db.close();
  return answers;
}

function answerOf(db: Any, sql: string): string {
  let statement: Any;
  try {
    statement = db.prepare(sql);
    if (statement.reader === false) {
      statement.run();
      return '';
    }
    const columns = statement.columns().map(({ name }: Any) => name);
    return `${columns} ${[...statement.iterate()].map((row) => JSON.stringify(row)).sort()}`;
  } catch (error) {
    return `cannot ${statement === undefined ? 'prepare' : 'run'}: ${(error as Error).message}`;
  }
}

function compare(classes: readonly Any[], program: (Database: Any, file: string) => unknown): void {
  const [expected, seen] = classes.map((Database) => program(Database, newFile()));
  assert.deepEqual(seen, expected);
}

/** The pragmas that the manual lists as different from those of a module. */
function documentedDifferences(moduleName: string): string[] {
  const page = fs.readFileSync(new URL('../../docs/better-sqlite3.md', import.meta.url), 'utf8');
  const rows = (page.split('## Pragmas')[1] as string).split('\n').map((line) => line.split(' | '));
  const relevant = rows.filter(([, from]) => from === 'both' || from === moduleName);
  return relevant.flatMap(([names]) => names?.match(/\w+/g) ?? []).sort();
}

const ofTables = [
  'integrity_check',
  'quick_check',
  'foreign_key_check',
  'foreign_key_list',
  'index_list',
  'table_info',
  'table_xinfo',
  'table_list',
];
const objectPragmas = [...ofTables.map((name) => [name, 't']), ['index_info', 'by_v'], ['index_xinfo', 'by_v']];
const createObjects = ['CREATE TABLE t (id INTEGER PRIMARY KEY, v REFERENCES t)', 'CREATE INDEX by_v ON t (v)'];
const readMode = 'PRAGMA journal_mode';

for (const { name, classes } of modules) {
  test(`every pragma reads as in ${name} by default, except those that the manual lists`, () => {
    const db = new Original(':memory:');
    // `optimize` reads no value, and would change what later pragmas read.
    const pragmas = db
      .prepare("SELECT name FROM pragma_pragma_list WHERE name <> 'optimize'")
      .pluck()
      .all() as string[];
    db.close();
    // Only the SQLite build of Node.js has this pragma.
    pragmas.push('default_cache_size');
    const [expected, seen] = classes.map((Database) => {
      const file = newFile();
      answersOf(Database, file, createObjects);
      const reads = pragmas.map((pragma) => `PRAGMA ${pragma}`);
      const outside = answersOf(Database, file, reads);
      const inside = answersOf(Database, file, ['BEGIN IMMEDIATE', ...reads]).slice(1);
      return pragmas.map((_pragma, index) => [outside[index], inside[index]]);
    });
    const different = pragmas.filter((_pragma, index) => !isDeepStrictEqual(seen?.[index], expected?.[index]));
    assert.deepEqual(different.sort(), documentedDifferences(name));
  });

  test(`pragmas see the tables and indexes of the open transaction, as in ${name}`, () => {
    const reads = objectPragmas.flatMap(([pragma, object]) => [
      `PRAGMA ${pragma}(${object})`,
      `PRAGMA main.${pragma} = '${object}'`,
      `SELECT * FROM pragma_${pragma}('${object}')`,
    ]);
    const steps = [
      ['PRAGMA foreign_keys = OFF', 'BEGIN IMMEDIATE', ...createObjects, 'INSERT INTO t VALUES (1, 2)'],
      ['SAVEPOINT s', 'DROP TABLE t'],
      ['ROLLBACK TO s'],
      ['COMMIT'],
      ['BEGIN', 'ALTER TABLE t ADD COLUMN w'],
      ['ROLLBACK'],
    ];
    const statements = steps.flatMap((step) => [...step, ...reads]);
    compare(classes, (Database, file) => answersOf(Database, file, statements));
  });

  test(`a pragma that is the first read after a commit sees the new schema, as in ${name}`, () => {
    const statements = objectPragmas.flatMap(([pragma, object]) =>
      [`PRAGMA ${pragma}(${object})`, `SELECT * FROM pragma_${pragma}('${object}')`].flatMap((read) => [
        'BEGIN',
        ...createObjects,
        'COMMIT',
        read,
        'DROP TABLE t',
        read,
      ]),
    );
    compare(classes, (Database, file) => answersOf(Database, file, [`${readMode} = WAL`, ...statements]));
  });

  test(`journal_mode answers as in ${name}, in transactions and in later connections`, () => {
    const modes = ['TRUNCATE', 'off', 'unknown', 'wal', 'unknown', 'Memory', "'persist'", 'w', 'DELETE'];
    const changes = modes.flatMap((mode) => [`${readMode} = ${mode}`, 'PRAGMA main.journal_mode']);
    const inTransactions = [['BEGIN'], ['BEGIN IMMEDIATE'], ['BEGIN', 'INSERT INTO t (v) VALUES (NULL)']].flatMap(
      (start) => [...start, ...changes, 'COMMIT'],
    );
    const connections = [
      [readMode, ...createObjects, ...changes, ...inTransactions, `${readMode} = TRUNCATE`],
      [readMode, 'PRAGMA temp.journal_mode = WAL', readMode, `${readMode} = WAL`],
      [readMode, ...inTransactions, 'PRAGMA temp.journal_mode = DELETE', readMode, `${readMode} = MEMORY`],
      [readMode],
    ];
    compare(classes, (Database, file) => connections.map((statements) => answersOf(Database, file, statements)));
  });
}

for (const mode of ['DELETE', 'WAL']) {
  test(`adoptions keep the journal mode ${mode}`, (t) => {
    t.mock.method(process, 'emitWarning', () => {});
    compare([Original, Replicated], (Database, file) => {
      const modeAfter = (...statements: string[]) => {
        answersOf(native.DatabaseSync, file, statements);
        return answersOf(Database, file, [readMode]);
      };
      const modes = [
        modeAfter(`${readMode} = ${mode}`, ...createObjects),
        modeAfter('CREATE TABLE other (v)'),
        modeAfter('VACUUM'),
        modeAfter(`${readMode} = DELETE`),
      ];
      fs.renameSync(file, `${file}.old`);
      return [...modes, modeAfter('PRAGMA page_size = 1024', `${readMode} = ${mode}`, ...createObjects)];
    });
  });
}

test('a read-only connection does not change the journal mode', () => {
  const file = newFile();
  const before = answersOf(Replicated, file, [readMode]);
  answersOf(Replicated, file, [`${readMode} = WAL`], { readonly: true });
  assert.deepEqual(answersOf(Replicated, file, [readMode]), before);
});
