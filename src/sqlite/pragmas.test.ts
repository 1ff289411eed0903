import assert from 'node:assert/strict';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { ReadConnection } from './connections/read-connection.ts';
import { pragmaRules } from './sql/pragmas.ts';
import { ReplicatedPair } from './testing/replicated-pair.ts';

test('every pragma of SQLite has a rule', () => {
  using db = new DatabaseSync(':memory:');
  const names = db
    .prepare('PRAGMA pragma_list')
    .all()
    .map(({ name }) => String(name));
  assert.deepEqual(
    names.filter((name) => !pragmaRules.has(name)),
    [],
  );
});

const legacySchema = [
  'CREATE TABLE parent (id INTEGER PRIMARY KEY, up REFERENCES parent (id))',
  'CREATE TABLE child (p REFERENCES parent (id) ON DELETE CASCADE)',
  'CREATE TABLE log (a)',
  'CREATE TRIGGER g AFTER INSERT ON log BEGIN INSERT INTO parent (id) VALUES (NEW.a); END',
  'CREATE VIEW v AS SELECT * FROM parent',
  'INSERT INTO parent VALUES (1, 1)',
  'INSERT INTO child VALUES (1)',
];
const rebuild = [
  'PRAGMA legacy_alter_table = ON',
  'ALTER TABLE parent RENAME TO old_parent',
  'CREATE TABLE parent (id INTEGER PRIMARY KEY, up REFERENCES parent (id), added)',
  'INSERT INTO parent SELECT id, up, 2 FROM old_parent',
];
const schemaSql = "SELECT name, sql FROM sqlite_schema WHERE name NOT LIKE '\\_quorate%' ESCAPE '\\' ORDER BY name";

for (const foreignKeys of [true, false]) {
  test(`PRAGMA legacy_alter_table = ON renames as SQLite does, on replicas too, with foreign_keys = ${foreignKeys}`, () => {
    using plain = new DatabaseSync(':memory:', { enableForeignKeyConstraints: foreignKeys });
    plain.exec([...legacySchema, ...rebuild].join(';'));
    using pair = new ReplicatedPair();
    pair.run(...legacySchema);
    pair.runWith({ foreignKeys }, ...rebuild);
    const expected = plain
      .prepare(schemaSql)
      .all()
      .map((row) => ({ ...row }));
    assert.deepEqual(pair.queryPrimary(schemaSql), expected);
    pair.run('DROP VIEW v', 'ALTER TABLE child RENAME TO kid', 'INSERT INTO log VALUES (7)');
    pair.assertEqual();
    assert.deepEqual(pair.queryPrimary('PRAGMA legacy_alter_table'), [{ legacy_alter_table: 0 }]);
  });
}

/** Pragmas that drivers, frameworks and their guides set when they connect, as they write them. */
const onConnect = [
  'PRAGMA journal_mode = WAL',
  'PRAGMA journal_mode=DELETE',
  'PRAGMA synchronous = NORMAL',
  'PRAGMA synchronous = FULL',
  'PRAGMA synchronous=OFF',
  'PRAGMA synchronous = 2',
  'PRAGMA busy_timeout = 5000',
  'PRAGMA cache_size = -64000',
  'PRAGMA cache_size(2000)',
  'PRAGMA main.cache_size = 1000000000',
  'PRAGMA temp_store = MEMORY',
  'PRAGMA mmap_size = 134217728',
  'PRAGMA journal_size_limit = 67108864',
  'PRAGMA wal_autocheckpoint = 1000',
  'PRAGMA locking_mode = NORMAL',
  'PRAGMA page_size = 4096',
  'PRAGMA auto_vacuum = NONE',
  'PRAGMA max_page_count = 2147483646',
  'PRAGMA encoding = "UTF-8"',
  'PRAGMA foreign_keys = ON',
  'PRAGMA foreign_keys = 1',
  'PRAGMA defer_foreign_keys = OFF',
  'PRAGMA recursive_triggers = OFF',
  'PRAGMA case_sensitive_like = OFF',
  'PRAGMA writable_schema = OFF',
  'PRAGMA writable_schema = RESET',
  'PRAGMA legacy_alter_table = OFF',
  'PRAGMA query_only = 0',
  'PRAGMA read_uncommitted = true',
  'PRAGMA trusted_schema = ON',
  'PRAGMA cell_size_check = ON',
  'PRAGMA automatic_index = OFF',
  'PRAGMA analysis_limit = 400',
  'PRAGMA threads = 4',
  'PRAGMA soft_heap_limit = 0',
  'PRAGMA hard_heap_limit = 0',
  'PRAGMA secure_delete = OFF',
  'PRAGMA shrink_memory',
  'PRAGMA foreign_key_check',
  'PRAGMA data_version',
];

test('pragmas that applications set when they connect are accepted on every connection and change nothing', () => {
  using pair = new ReplicatedPair();
  using plain = new DatabaseSync(path.join(pair.directory, 'plain.sqlite'));
  plain.exec('PRAGMA journal_mode = WAL');
  using reader = ReadConnection.open(pair.primaryFile);
  const settings = () => onConnect.map((sql) => reader.query({ sql: sql.replace(/ *[=(].*/, '') }).rows);
  const before = settings();
  for (const sql of onConnect) {
    const statement = plain.prepare(sql);
    const expected = { columns: statement.columns().map(({ name }) => name), rows: statement.all().length };
    const { captured, result } = pair.capture(sql);
    assert.equal(captured.operations.length, 0, sql);
    for (const { columns, rows } of [result, reader.query({ sql })]) {
      assert.deepEqual({ columns, rows: rows.length }, expected, sql);
    }
  }
  assert.deepEqual(settings(), before);
  assert.deepEqual(reader.query({ sql: 'PRAGMA journal_mode = DELETE' }).rows, [['wal']]);
});

test('the limits and the distrust of one client do not hold for the next one', () => {
  using pair = new ReplicatedPair();
  pair.run('CREATE TABLE t (a)', "CREATE VIEW columns AS SELECT name FROM pragma_table_info('t')");
  const insert = 'INSERT INTO t VALUES (zeroblob(100000))';
  const copy = 'INSERT INTO t SELECT name FROM columns';
  assert.throws(() => pair.run('PRAGMA max_page_count = 20', insert), {
    code: 'DATABASE_FULL',
    hint: /max_page_count/,
  });
  pair.run(insert);
  assert.throws(() => pair.run('PRAGMA trusted_schema = OFF', copy), /unsafe use of virtual table/);
  pair.run(copy);
  pair.run('PRAGMA trusted_schema = OFF', 'PRAGMA max_page_count = 1', 'UPDATE t SET a = 1');
  pair.assertEqual();
});

test('a schema that needs trust is refused without it, and not reported as corrupt', () => {
  using pair = new ReplicatedPair();
  const distrust = 'PRAGMA trusted_schema = OFF';
  const refusal = { code: 'UNSUPPORTED_STATEMENT', message: /trusted_schema = OFF/ };
  pair.run('CREATE TABLE t (a)', 'CREATE VIEW v AS SELECT soundex(a) FROM t');
  assert.throws(() => pair.run(distrust, 'INSERT INTO t SELECT * FROM v'), refusal);
  pair.run('CREATE INDEX i ON t (soundex(a))');
  assert.throws(() => pair.run(distrust, 'CREATE TABLE u (a)', 'ALTER TABLE u RENAME TO w'), refusal);
  using reader = ReadConnection.open(pair.primaryFile);
  pair.run('CREATE TABLE u (a)');
  const read = 'SELECT * FROM u';
  assert.throws(() => reader.query({ sql: read, distrustsSchema: true }), refusal);
  assert.deepEqual(reader.query({ sql: read }).rows, []);
  pair.assertEqual();
});

test('a pragma of one client never holds for the next one, however it was sent', () => {
  using pair = new ReplicatedPair();
  const { primary } = pair;
  const settings = ['legacy_alter_table', 'defer_foreign_keys'];
  const ways: Readonly<Record<string, (pragma: string) => unknown>> = {
    described: (pragma) => primary.describe(`PRAGMA ${pragma} = ON`),
    explained: (pragma) => primary.run({ sql: `EXPLAIN PRAGMA ${pragma} = ON` }),
    'as a number': (pragma) => primary.run({ sql: `PRAGMA ${pragma} = +1` }),
    'with a value too many': (pragma) => primary.run({ sql: `PRAGMA ${pragma} = ON`, parameters: [1] }),
  };
  for (const [how, send] of Object.entries(ways)) {
    for (const end of ['committed', 'aborted']) {
      primary.begin();
      primary.beginClient();
      for (const pragma of settings) {
        try {
          send(pragma);
        } catch (error) {
          assert.match(String(error), /value/);
        }
      }
      if (end === 'committed') {
        primary.endClient();
      } else {
        primary.abortClient();
      }
      primary.beginClient();
      const values = settings.map((pragma) => primary.run({ sql: `PRAGMA ${pragma}` }).rows[0]?.[0]);
      assert.deepEqual(values, [0, 0], `${how}, ${end}`);
      primary.rollback();
    }
  }
});

test('a deferral that is only explained leaves immediate foreign keys immediate', () => {
  using pair = new ReplicatedPair();
  pair.run('CREATE TABLE parent (id INTEGER PRIMARY KEY)', 'CREATE TABLE child (p INTEGER REFERENCES parent)');
  assert.throws(() => pair.run('EXPLAIN PRAGMA defer_foreign_keys = ON', 'INSERT INTO child VALUES (77)'), {
    code: 'CONSTRAINT_VIOLATION',
  });
});

test('no connection tells where the file of the database is', () => {
  using pair = new ReplicatedPair();
  pair.run('CREATE TABLE t (a)', 'CREATE VIEW paths AS SELECT * FROM pragma_database_list');
  using reader = ReadConnection.open(pair.primaryFile);
  using replica = ReadConnection.open(pair.replicaFile);
  const questions = [
    'PRAGMA database_list',
    'PRAGMA main.database_list',
    'PRAGMA "database_list"(1)',
    'EXPLAIN PRAGMA database_list',
    'SELECT * FROM pragma_database_list',
    'SELECT "FILE" FROM main.Pragma_Database_List() AS l WHERE l.file IS NOT 1',
    'EXPLAIN SELECT * FROM pragma_database_list',
    'SELECT * FROM paths',
    'WITH l AS (SELECT * FROM pragma_database_list) SELECT max(file), group_concat(file) FROM l',
  ];
  const ask = () =>
    questions.flatMap((sql) => [pair.run(sql), reader.query({ sql }), replica.query({ sql })].map(({ rows }) => rows));
  const before = ask();
  // SQLite prepares cached statements again by itself.
  pair.run('ALTER TABLE t ADD b');
  const answers = [...before, ...ask(), pair.run('INSERT INTO t SELECT file, 1 FROM paths RETURNING *').rows];
  const values = answers.flat(2).filter((value) => typeof value === 'string');
  assert.deepEqual(
    values.filter((value) => value.includes('/')),
    [],
  );
  assert.deepEqual(reader.query({ sql: 'PRAGMA database_list' }).rows, [[0, 'main', '']]);
  assert.deepEqual(reader.query({ sql: 'PRAGMA database_list' }).columns, ['seq', 'name', 'file']);
});
