import assert from 'node:assert/strict';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { ReadConnection } from '../connections/read-connection.ts';
import { ReplicatedPair } from '../testing/replicated-pair.ts';
import { testFunction } from '../testing/test-function.ts';

const columnsWithFunctions = [
  'DEFAULT CURRENT_TIMESTAMP',
  "DEFAULT (datetime('now'))",
  'DEFAULT (lower(hex(randomblob(16))))',
  'DEFAULT (RANDOM())',
  "AS (date('2026-01-01', rank || ' days')) STORED",
];

/** Their results depend on the order in which SQLite finds the rows. */
const orderedUpdates = [
  'UPDATE item SET position = position - 1 WHERE rank > 1',
  'UPDATE item SET position = position - (rank > 1) WHERE rank > 0',
  'UPDATE OR IGNORE item SET position = position - 1 WHERE rank > 1',
  'UPDATE item SET position = (SELECT max(position) FROM item AS other WHERE other.rank <> item.rank) + 1 WHERE rank > 1',
];

for (const column of columnsWithFunctions) {
  test(`an UPDATE gives the result of SQLite beside a column with ${column}`, () => {
    for (const update of orderedUpdates) {
      const statements = [
        `CREATE TABLE item (id INTEGER PRIMARY KEY, note ${column}, rank, position INTEGER UNIQUE)`,
        'CREATE INDEX by_rank ON item (rank)',
        'INSERT INTO item (rank, position) VALUES (4, 4), (3, 3), (2, 2), (1, 0)',
        update,
      ];
      using plain = new DatabaseSync(':memory:');
      plain.exec(statements.join(';'));
      using pair = new ReplicatedPair();
      pair.run(...statements);
      pair.assertEqual();
      const query = 'SELECT group_concat(position ORDER BY id) AS positions FROM item';
      assert.equal(pair.queryPrimary(query)[0]?.['positions'], plain.prepare(query).get()?.['positions'], update);
    }
  });
}

test('a client without the function of a default can use the table, unless it needs that default', () => {
  using pair = new ReplicatedPair();
  pair.run(
    'CREATE TABLE item (uuid TEXT DEFAULT (uuid()), stock, changes)',
    'CREATE TRIGGER counting AFTER UPDATE OF stock ON item BEGIN UPDATE item SET changes = 1 WHERE uuid = new.uuid; END',
    'CREATE TABLE other (id)',
    'CREATE TRIGGER unrelated AFTER INSERT ON other BEGIN UPDATE other SET id = uuid(); END',
  );
  pair.primary.useFunctions([testFunction('uuid', () => 'a')]);
  pair.run('INSERT INTO item (stock) VALUES (1)');
  pair.primary.useFunctions([]);

  pair.run('SELECT uuid FROM item', 'UPDATE item SET stock = 2', "INSERT INTO item (uuid) VALUES ('b')");
  pair.run("DELETE FROM item WHERE uuid = 'b'");
  assert.throws(() => pair.run('INSERT INTO item (stock) VALUES (3)'), /no such function: uuid/);
  assert.throws(() => pair.run('UPDATE item SET uuid = uuid()'), /no such function: uuid/);
  pair.assertEqual();
  assert.equal(pair.queryReplica("SELECT * FROM item WHERE uuid = 'a' AND stock = 2 AND changes = 1").length, 1);
});

test('a statement calls the functions of its text, its views and its triggers, but not those of defaults', () => {
  using pair = new ReplicatedPair();
  pair.run(
    'CREATE TABLE item (token DEFAULT (hex(random())), at DEFAULT CURRENT_TIMESTAMP, body)',
    'CREATE TABLE journal (body)',
    'CREATE VIEW plain AS SELECT token, at FROM item',
    'CREATE VIEW nested AS WITH sample AS (SELECT random() AS value) SELECT value FROM sample',
    "CREATE VIEW 'Quoted' AS SELECT random() AS value",
    'CREATE VIEW joined AS SELECT 1 FROM item JOIN journal ON unicode(item.body)',
    'CREATE VIEW namesake AS SELECT last_insert_rowid() AS id',
    'CREATE TRIGGER namesake INSTEAD OF INSERT ON namesake BEGIN SELECT 1; END',
    'CREATE TRIGGER noting AFTER DELETE ON item BEGIN INSERT INTO journal VALUES (quote(old.token)); END',
  );
  using reader = ReadConnection.open(pair.primaryFile);
  const cases = {
    'SELECT * FROM item': [],
    'SELECT DISTINCT * FROM plain': [],
    'INSERT INTO item (body) VALUES (1)': [],
    'UPDATE item SET body = 1': [],
    'UPDATE item SET body = "HEX"(token), at = current_timestamp': ['current_timestamp', 'hex'],
    "SELECT body -> 'a', body ->> 'b', at LIKE 'c' FROM item": ['->', '->>', 'like'],
    'UPDATE journal SET body = (SELECT value FROM nested)': ['random'],
    'SELECT 1 FROM QUOTED': ['random'],
    'SELECT * FROM joined': ['unicode'],
    'INSERT INTO journal SELECT id FROM namesake': ['last_insert_rowid'],
    'DELETE FROM item WHERE token = 1': ['quote'],
  };
  for (const [sql, expected] of Object.entries(cases)) {
    assert.deepEqual([...reader.functionsCalledBy(sql)].sort(), expected, sql);
  }
});
