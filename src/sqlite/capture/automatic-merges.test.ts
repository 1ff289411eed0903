import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ReplicatedPair, type Sql, statementOf } from '../testing/replicated-pair.ts';

/** FTS3 and FTS4 only merge after a transaction that has written many pages of the index. */
function largeDocument(number: number, words = 4000): Sql {
  return [
    'INSERT INTO doc VALUES (?)',
    [Array.from({ length: words }, (_, word) => `w${number}x${word}`.padEnd(100, 'y')).join(' ')],
  ];
}

/** They also need an index with several levels. Each savepoint writes a segment, and 16 segments make one of the next level. */
const twoLevels = Array.from({ length: 18 }, (_, i) => [largeDocument(100 + i, 500), 'SAVEPOINT segment']).flat();

const automerge = "INSERT INTO doc (doc) VALUES ('automerge=2')";

for (const module of ['fts3', 'fts4', 'fts5']) {
  test(`an ${module} table that merges automatically writes nothing that the log lacks`, () => {
    using pair = new ReplicatedPair();
    pair.run(`CREATE VIRTUAL TABLE doc USING ${module}(text)`);
    pair.run(
      ...(module === 'fts5' ? ["INSERT INTO doc (doc, rank) VALUES ('automerge', 2)"] : [...twoLevels, automerge]),
    );
    for (let number = 0; number < 4; number++) {
      if (number === 2) {
        pair.swapRoles();
      }
      pair.run(largeDocument(number));
      pair.assertEqual(`after document ${number}`);
    }
  });
}

test('a setting that was rolled back merges nothing', () => {
  using pair = new ReplicatedPair();
  pair.run('CREATE VIRTUAL TABLE doc USING fts4(text)', ...twoLevels);
  assert.throws(() => pair.run(automerge, 'SELECT * FROM missing'));
  for (let number = 0; number < 3; number++) {
    pair.run(largeDocument(number));
  }
  pair.assertEqual();
});

test('a merge that cannot be switched off fails the commit of SQLite, and the record reproduces the transaction', () => {
  using pair = new ReplicatedPair();
  pair.run('CREATE VIRTUAL TABLE doc USING fts4(text)', 'CREATE TABLE t (a)', ...twoLevels, automerge);
  for (let number = 0; number < 2; number++) {
    pair.run(largeDocument(number));
  }
  pair.swapRoles();
  const { primary } = pair;
  primary.begin();
  primary.beginClient();
  for (const sql of [largeDocument(5), 'ALTER TABLE t RENAME TO u']) {
    primary.run(statementOf(sql));
  }
  const captured = primary.endClient();
  assert.throws(() => primary.commit(), { code: 'READ_ONLY_QUERY' });
  primary.rollback();
  pair.assertEqual();
  pair.apply(captured);
  assert.deepEqual(pair.queryReplica("SELECT docid FROM doc WHERE doc MATCH 'w5x7y*'"), [{ docid: 21 }]);
});
