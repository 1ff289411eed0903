/**
 * Compares how better-sqlite3, node:sqlite and their replacements have built and set up SQLite. A new difference fails until its effect
 * is copied or explained here. `pragmas.test.ts` compares the default of each pragma.
 */
import assert from 'node:assert/strict';
import path from 'node:path';
import native from 'node:sqlite';
import { test } from 'node:test';
import { createMemoryFolder } from '../paths/memory-folder.ts';
import { Adapter, DatabaseSync, Original } from '../paths/packages.ts';
import { RandomSource } from '../random-source.ts';
import { seedRange } from '../seeds.ts';

interface Connection {
  prepare(sql: string): { all(...values: never[]): unknown[] };
  exec(sql: string): unknown;
  close(): unknown;
}

/** Why a compile option that only better-sqlite3 or only Quorate has gives no statement another effect. */
const explainedOptions: Readonly<Record<string, string>> = {
  COMPILER: 'no effect',
  DEFAULT_CACHE_SIZE: 'speed',
  DEFAULT_FOREIGN_KEYS: 'on in both',
  DEFAULT_MEMSTATUS: 'speed',
  DEFAULT_WAL_SYNCHRONOUS: 'the log makes each write durable',
  DQS: 'copied: quoted-names.test.ts',
  ENABLE_FTS4: 'ENABLE_FTS3 includes it',
  ENABLE_PREUPDATE_HOOK: 'only for C',
  ENABLE_RBU: 'only for C',
  ENABLE_SESSION: 'only for C',
  ENABLE_STAT4: 'other query plans; statements that name sqlite_stat4 fail',
  ENABLE_UPDATE_DELETE_LIMIT: 'copied: limited-writes.test.ts',
  LIKE_DOESNT_MATCH_BLOBS: 'copied: like.test.ts',
  OMIT_DEPRECATED: 'deprecated pragmas cannot be set',
  OMIT_PROGRESS_CALLBACK: 'only for C',
  OMIT_SHARED_CACHE: 'never switched on',
  OMIT_TCL_VARIABLE: 'a parameter such as $a::b is a syntax error there, and needs a value here',
  SOUNDEX: 'copied: below',
  THREADSAFE: 'only for C',
  USE_URI: 'off: a name is a path in both',
};

const listings = {
  options: 'PRAGMA compile_options',
  functions: 'SELECT DISTINCT name FROM pragma_function_list',
  modules: 'PRAGMA module_list',
  collations: 'SELECT name FROM pragma_collation_list',
};

function firstValues(db: Connection, sql: string, ...values: unknown[]): unknown[] {
  const rows = db.prepare(sql).all(...(values as never[]));
  return rows.map((row) => Object.values(row as object)[0]);
}

const pairs: Readonly<Record<string, readonly (new (file: string) => Connection)[]>> = {
  'better-sqlite3': [Original, Adapter],
  'node:sqlite': [native.DatabaseSync, DatabaseSync],
};

/** The results of an action with the original and with its replacement. */
function withBoth<Result>(name: string, action: (db: Connection) => Result): [Result, Result] {
  using folder = createMemoryFolder();
  const results = pairs[name]?.map((Database, i) => {
    const db = new Database(path.join(folder.path, `${i}.db`));
    try {
      return action(db);
    } finally {
      db.close();
    }
  });
  return results as [Result, Result];
}

const repeated = (text: string, count: number, separator: string) => Array(count).fill(text).join(separator);

/** Statements that reach a limit of SQLite with this size. */
const limited: readonly (readonly [limit: number, sql: (size: number) => string])[] = [
  [2000, (size) => `SELECT ${repeated('1', size, ', ')}`],
  [500, (size) => repeated('SELECT 1', size, ' UNION ')],
  [1000, (size) => `SELECT ${repeated('1', size, ' + ')}`],
  [1000, (size) => `SELECT max(${repeated('1', size, ', ')})`],
  [32_766, (size) => `SELECT ?${size}`],
  [50_000, (size) => `SELECT 'a' LIKE '${'a'.repeat(size)}'`],
];

/** Settings that no pragma shows: defensive mode, triggers, views, comments, and extensions. */
const settings = [
  'CREATE TABLE t (a); CREATE VIEW v AS SELECT * FROM t /* comment */',
  "CREATE TRIGGER refusing BEFORE INSERT ON t BEGIN SELECT RAISE(ABORT, 'fired'); END; INSERT INTO t VALUES (1)",
  'SELECT * FROM v',
  'SELECT rowid FROM v',
  "UPDATE sqlite_schema SET sql = ''",
  'CREATE VIRTUAL TABLE f USING fts4 (a); DELETE FROM f_content',
  "SELECT load_extension('missing')",
];

function succeeds(db: Connection, sql: string): boolean {
  try {
    db.exec(sql);
    return true;
  } catch {
    return false;
  }
}

for (const name of Object.keys(pairs)) {
  test(`each compile option that differs from ${name} is explained, and no function, module or collation is missing`, () => {
    const [theirs, ours] = withBoth(name, (db) => {
      const list = (sql: string) => new Set(firstValues(db, sql).map(String));
      return {
        options: list(listings.options),
        features: list(listings.functions).union(list(listings.modules)).union(list(listings.collations)),
      };
    });
    const differing = [...theirs.options.symmetricDifference(ours.options)];
    const explained = name === 'node:sqlite' ? {} : explainedOptions;
    assert.deepEqual(
      differing.filter((option) => !Object.hasOwn(explained, option.replace(/=.*/, ''))),
      [],
    );
    assert.deepEqual([...theirs.features.difference(ours.features)], []);
  });

  test(`limits and settings are those of ${name}`, () => {
    const [expected, actual] = withBoth(name, (db) => {
      const atLimits = () => limited.map(([limit, sql]) => [limit, limit + 1].map((size) => succeeds(db, sql(size))));
      const inReads = atLimits();
      db.exec('BEGIN IMMEDIATE');
      return { inReads, inWrites: atLimits(), settings: settings.map((sql) => [sql, succeeds(db, sql)]) };
    });
    assert.deepEqual(actual, expected);
    assert.deepEqual(expected.inReads, Array(limited.length).fill([true, false]));
  });
}

test('soundex() has the results of better-sqlite3, also in an index', () => {
  const words = seedRange(300).map((seed) => {
    const random = new RandomSource(seed);
    return Array.from({ length: random.int(0, 8) }, () => random.pick([...'aBbcDhlmNprwZ 1[@éß語\0'])).join('');
  });
  const values = [
    ...words,
    null,
    12n,
    1.5,
    1e16,
    1e20,
    1e-5,
    Infinity,
    Buffer.from('Robert'),
    Buffer.of(0xc2, 65, 0xc2),
  ];
  const [expected, actual] = withBoth('better-sqlite3', (db) => {
    db.exec("CREATE TABLE t (a); CREATE INDEX by_sound ON t (soundex(a)); INSERT INTO t VALUES ('Robert'), ('Rubin')");
    const similar = firstValues(db, "SELECT a FROM t WHERE soundex(a) = soundex('Rupert')");
    return [similar, values.map((value) => [value, firstValues(db, 'SELECT soundex(?)', value)])];
  });
  assert.deepEqual(actual, expected);
});
