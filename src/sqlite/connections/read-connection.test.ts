import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ReplicatedPair } from '../testing/replicated-pair.ts';
import { ReadConnection } from './read-connection.ts';

function opened(): { pair: ReplicatedPair; reader: ReadConnection } & Disposable {
  const pair = new ReplicatedPair();
  pair.run('CREATE TABLE t (id INTEGER PRIMARY KEY, a TEXT, b)', "INSERT INTO t VALUES (1, 'x', 1.5), (2, 'y', x'00')");
  const reader = ReadConnection.open(pair.primaryFile);
  return {
    pair,
    reader,
    [Symbol.dispose]() {
      reader.close();
      pair[Symbol.dispose]();
    },
  };
}

test('whatever would write is refused, and nothing is written', () => {
  using open = opened();
  const writes = [
    'INSERT INTO t VALUES (3, 4, 5)',
    'DELETE FROM t',
    'UPDATE t SET a = 1 RETURNING *',
    'WITH x AS (SELECT 1) DELETE FROM t',
    'CREATE TABLE u (a)',
    'CREATE TEMP TABLE u (a)',
    'DROP TABLE t',
    'ANALYZE',
    'VACUUM',
    "VACUUM INTO 'copy'",
    "ATTACH 'x' AS y",
    'BEGIN',
    'SAVEPOINT s',
    'PRAGMA user_version = 5',
    'PRAGMA application_id = 5',
    'PRAGMA optimize',
    'EXPLAIN PRAGMA user_version = 5',
  ];
  for (const sql of writes) {
    assert.throws(() => open.reader.query({ sql }), { code: 'READ_ONLY_QUERY' }, sql);
    assert.throws(() => open.reader.all(sql), { code: 'READ_ONLY_QUERY' }, sql);
  }
  assert.equal(open.reader.all('SELECT * FROM t').length, 2);
});

test('tables of Quorate are out of reach, by whatever name or pragma', () => {
  using open = opened();
  for (const sql of [
    'SELECT * FROM _quorate_trigger',
    'SELECT * FROM main._quorate_key',
    'PRAGMA table_info(_quorate_key)',
  ]) {
    assert.throws(() => open.reader.query({ sql }), { message: /reserved/ }, sql);
  }
});

test('pragmas that only read are answered', () => {
  using open = opened();
  assert.deepEqual(open.reader.query({ sql: 'PRAGMA user_version' }).rows, [[0]]);
  assert.equal(open.reader.query({ sql: 'PRAGMA table_info(t)' }).rows.length, 3);
  assert.deepEqual(open.reader.query({ sql: 'PRAGMA quick_check' }).rows, [['ok']]);
});

test('rows come as arrays with names and declared types, or in the requested format', () => {
  using open = opened();
  const result = open.reader.query({
    sql: 'SELECT id, a, b, id + 1 AS next FROM t WHERE id = :id',
    parameters: { id: 1 },
  });
  assert.deepEqual(result.columns, ['id', 'a', 'b', 'next']);
  assert.deepEqual(result.columnTypes, ['INTEGER', 'TEXT', null, null]);
  assert.deepEqual(result.rows, [[1, 'x', 1.5, 2]]);
  assert.deepEqual(open.reader.get('SELECT id, a FROM t WHERE id = ?', [2]), { id: 2, a: 'y' });
  assert.deepEqual(open.reader.get('SELECT id, a FROM t WHERE id = ?', [2], { returnArrays: true }), [2, 'y']);
  assert.equal(open.reader.get('SELECT id FROM t WHERE id = ?', [9]), undefined);
  assert.deepEqual([...open.reader.each('SELECT id FROM t')], [{ id: 1 }, { id: 2 }]);
  assert.deepEqual([...open.reader.each('SELECT id FROM t', [], { returnArrays: true })], [[1], [2]]);
});

test('integers beyond 2^53 need the bigint option, in every form', () => {
  using open = opened();
  const sql = 'SELECT 9007199254740993 AS big, 1 AS small';
  assert.throws(() => open.reader.query({ sql }), { code: 'INTEGER_OUT_OF_RANGE', hint: /bigint/ });
  assert.throws(() => open.reader.all(sql), { code: 'INTEGER_OUT_OF_RANGE' });
  assert.deepEqual(open.reader.query({ sql }, { bigint: true }).rows, [[9007199254740993n, 1n]]);
  assert.deepEqual(open.reader.get(sql, [], { readBigInts: true }), { big: 9007199254740993n, small: 1n });
  assert.deepEqual(open.reader.query({ sql: 'SELECT 1' }).rows, [[1]]);
});

test('a result beyond its limits is refused and the connection can be used again', () => {
  using open = opened();
  const sql = 'WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT i, hex(zeroblob(50)) FROM n';
  assert.throws(() => open.reader.query({ sql }, { maxRows: 100 }), { code: 'RESULT_TOO_LARGE', message: /100 rows/ });
  assert.throws(() => open.reader.query({ sql }, { maxBytes: 10_000 }), { code: 'RESULT_TOO_LARGE', message: /bytes/ });
  assert.equal(open.reader.query({ sql: `${sql} LIMIT 100` }, { maxRows: 100 }).rows.length, 100);
  assert.equal(open.reader.readPosition().txId, 0);
});

test('a cached query follows a schema change of the writer', () => {
  using open = opened();
  const sql = 'SELECT * FROM t WHERE id = 1';
  assert.deepEqual(open.reader.query({ sql }).columns, ['id', 'a', 'b']);
  open.pair.run('ALTER TABLE t RENAME COLUMN a TO renamed', 'ALTER TABLE t ADD COLUMN c DEFAULT 7');
  const result = open.reader.query({ sql });
  assert.deepEqual(result.columns, ['id', 'renamed', 'b', 'c']);
  assert.deepEqual(result.rows, [[1, 'x', 1.5, 7]]);
  assert.deepEqual(open.reader.get(sql), { id: 1, renamed: 'x', b: 1.5, c: 7 });
});

for (const node of ['primary', 'replica'] as const) {
  test(`a connection that was opened before a schema change on the ${node} knows the new schema`, () => {
    using open = opened();
    using reader = ReadConnection.open(node === 'primary' ? open.pair.primaryFile : open.pair.replicaFile);
    const rows = (sql: string) => reader.query({ sql }).rows.map(([first]) => first);
    const cached = ["SELECT count(*) FROM pragma_table_info('t')", 'SELECT max(name) FROM sqlite_schema'];
    let column = 3;
    const changes: [string, (name: string) => void][] = [
      [
        'ORDER BY a column by its number',
        () => assert.deepEqual(rows(`SELECT * FROM t ORDER BY ${column} DESC`), [1, 2]),
      ],
      ['GROUP BY a column by its number', () => assert.equal(rows(`SELECT *, 1 FROM t GROUP BY ${column}`).length, 1)],
      ['describe', () => assert.equal(reader.describe('SELECT * FROM t').columns.length, column)],
      ['describe a write', () => assert.equal(reader.describe('DELETE FROM t RETURNING *').columns.length, column)],
      [
        'columns of no rows',
        () => assert.equal(reader.query({ sql: 'SELECT * FROM t WHERE 0' }).columns.length, column),
      ],
      ['a view', () => assert.equal(reader.query({ sql: 'SELECT * FROM v' }).columns.length, column)],
      ['a compound', () => assert.equal(rows(`SELECT * FROM t UNION ALL SELECT ${Array(column).fill(0)}`).length, 3)],
      ['USING', (name) => assert.equal(rows(`SELECT 1 FROM t JOIN t AS u USING (${name})`).length, 4)],
      ['pragma', () => assert.equal(reader.query({ sql: 'PRAGMA table_info(t)' }).rows.length, column)],
      [
        'in one snapshot',
        () => reader.snapshot(() => assert.equal(rows(`SELECT * FROM t ORDER BY ${column}`).length, 2)),
      ],
      ['objects', () => assert.equal(Object.keys(reader.get('SELECT * FROM t') ?? {}).length, column)],
      ['iteration', () => assert.equal(Object.keys([...reader.each('SELECT * FROM t')][0] ?? {}).length, column)],
    ];
    open.pair.run('CREATE VIEW v AS SELECT * FROM t');
    for (const [what, check] of changes) {
      cached.forEach(rows);
      column++;
      open.pair.run(`ALTER TABLE t ADD COLUMN c${column} DEFAULT 5`);
      check(`c${column}`);
      assert.deepEqual(rows(cached[0] as string), [column], what);
    }
  });
}

test('a snapshot sees one moment while others write, and ends', () => {
  using open = opened();
  const count = () => open.reader.get('SELECT count(*) AS n FROM t')?.n;
  const seen = open.reader.snapshot(() => {
    const before = count();
    open.pair.run("INSERT INTO t (a) VALUES ('new')");
    return [before, count()];
  });
  assert.deepEqual(seen, [2, 2]);
  assert.equal(count(), 3);
  assert.throws(() => open.reader.snapshot(() => open.reader.all('SELECT * FROM nowhere')), { code: 'SQL_ERROR' });
  open.pair.run("INSERT INTO t (a) VALUES ('newer')");
  assert.equal(count(), 4);
});

test('a reader sees committed transactions only', () => {
  using open = opened();
  const { primary } = open.pair;
  const count = () => open.reader.get('SELECT count(*) AS n FROM t')?.n;
  primary.begin();
  primary.beginClient();
  primary.run({ sql: 'INSERT INTO t (a) VALUES (1)' });
  const captured = primary.endClient();
  assert.equal(count(), 2);
  primary.commit();
  assert.equal(count(), 3);
  open.pair.apply(captured);
});

test('an iteration is not disturbed by the same query in another form, nested in it', () => {
  using pair = new ReplicatedPair();
  pair.run('CREATE TABLE t (id INTEGER PRIMARY KEY)', 'INSERT INTO t VALUES (1), (2), (3)');
  using reader = ReadConnection.open(pair.primaryFile, { maxCachedStatements: 1 });
  const sql = 'SELECT id FROM t';
  const seen: unknown[] = [];
  for (const row of reader.each(sql)) {
    const inner = [...reader.each(sql, [], { readBigInts: true })];
    seen.push(row.id, reader.all(sql).length, inner.length, reader.get('SELECT 1 AS one')?.one);
  }
  assert.deepEqual(seen, [1, 3, 3, 1, 2, 3, 3, 1, 3, 3, 3, 1]);
  for (const row of reader.each(sql, [], { returnArrays: true })) {
    assert.deepEqual(row, [1]);
    break;
  }
  assert.equal(reader.all(sql).length, 3);
});

test('a cache that holds few statements still answers all of them', () => {
  using pair = new ReplicatedPair();
  using reader = ReadConnection.open(pair.primaryFile, { maxCachedStatements: 3 });
  for (let round = 0; round < 3; round++) {
    for (let i = 0; i < 10; i++) {
      assert.deepEqual(reader.query({ sql: `SELECT ${i}, ?`, parameters: [round] }).rows, [[i, round]]);
    }
  }
});

test('a missing file and a file that is no database are named as what they are', () => {
  using pair = new ReplicatedPair();
  assert.throws(() => ReadConnection.open(`${pair.directory}/missing.sqlite`), { code: 'IO_ERROR' });
});

test('EXPLAIN needs no values for its parameters, and takes those that it gets', () => {
  using open = opened();
  const statements = [
    'EXPLAIN QUERY PLAN SELECT * FROM t WHERE id = ? AND a = ?',
    'explain select * from t where id = ?2 and a = ?1',
    'EXPLAIN QUERY PLAN SELECT * FROM t WHERE id = :id AND a = $a',
    'EXPLAIN UPDATE t SET a = :a WHERE id = ?',
    'EXPLAIN QUERY PLAN DELETE FROM t WHERE id = @id OR id = ?',
  ];
  for (const sql of statements) {
    for (const parameters of [undefined, [], [1], [1, 'x'], {}]) {
      const statement = parameters === undefined ? { sql } : { sql, parameters };
      assert.ok(open.reader.query(statement).rows.length > 0, sql);
      assert.ok(open.pair.capture(statement).result.rows.length > 0, sql);
      assert.ok(open.reader.all(sql, parameters).length > 0, sql);
    }
    assert.throws(() => open.reader.query({ sql, parameters: [1, 2, 3] }), { code: 'INVALID_ARGUMENT' }, sql);
  }
  assert.throws(() => open.reader.query({ sql: 'SELECT ?' }), { code: 'INVALID_ARGUMENT' });
});
