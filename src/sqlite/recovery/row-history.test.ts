import assert from 'node:assert/strict';
import { copyFileSync } from 'node:fs';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { fc } from '../../../test/fast-check.ts';
import { checkpointFile } from '../files/database-file.ts';
import { ReplicatedPair } from '../testing/replicated-pair.ts';
import { type PresentNames, renameToPresentNames } from './present-names.ts';
import { type RowChoice, RowComparison, rowKinds } from './row-comparison.ts';
import { rowWrites, triggerPause } from './row-writes.ts';

/** A database and a copy of it, with the log since the copy. */
class CopiedPair extends ReplicatedPair {
  readonly #copied: number;
  readonly copyFile = path.join(this.directory, 'copy.sqlite');
  readonly #names: PresentNames;

  /** @param before transactions */
  constructor(before: readonly (readonly string[])[], since: readonly (readonly string[])[]) {
    super();
    this.#runAll(before);
    this.#copied = this.captured.length;
    checkpointFile(this.primaryFile);
    copyFileSync(this.primaryFile, this.copyFile);
    this.#runAll(since);
    this.#names = renameToPresentNames(this.primaryFile, this.copyFile);
  }

  /** Transactions that fail have no effect. */
  #runAll(transactions: readonly (readonly string[])[]): void {
    for (const statements of transactions) {
      try {
        this.run(...statements);
      } catch (error) {
        assert.match((error as Error).message, /constraint/);
      }
    }
  }

  /** @param undoes only what the first transaction since the copy has changed, unless a later one has changed it again */
  restore(choice: Partial<RowChoice>, undoes = false): void {
    const { before, writes, after } = this.#planned(choice, undoes);
    this.run('PRAGMA defer_foreign_keys = ON', ...before, ...writes, ...after);
    this.assertEqual();
  }

  #planned(choice: Partial<RowChoice>, undoes: boolean) {
    using comparison = RowComparison.open(this.primaryFile, this.copyFile, this.#names);
    const since = this.captured.slice(this.#copied);
    for (const { operations } of since) {
      comparison.traceRowIdentities(operations);
    }
    for (const [i, { operations }] of undoes ? since.entries() : []) {
      assert.ok(comparison.trackConflicts({ txId: i + 1, operations }, i === 0 ? 'undone' : 'later'));
    }
    comparison.chooseRows({ tables: [], columns: [], kinds: rowKinds, ...choice });
    return { ...triggerPause(comparison), writes: [...rowWrites(comparison)].map(({ sql }) => sql) };
  }

  /** Reads the database, with the copy as `old`. */
  rows(sql: string): unknown[][] {
    using db = new DatabaseSync(this.primaryFile, { readOnly: true });
    db.prepare('ATTACH ? AS old').run(this.copyFile);
    return db.prepare(sql, { returnArrays: true }).all() as unknown as unknown[][];
  }
}

const tree = [
  'CREATE TABLE tree (id TEXT PRIMARY KEY, up REFERENCES tree ON DELETE CASCADE ON UPDATE CASCADE, pos, UNIQUE (up, pos))',
  'CREATE TABLE leaf (tree REFERENCES tree ON DELETE CASCADE ON UPDATE CASCADE, number, PRIMARY KEY (tree, number)) WITHOUT ROWID',
  "INSERT INTO tree VALUES ('r', NULL, 1), ('x', 'r', 1), ('y', 'x', 1), ('z', 'r', 2)",
  "INSERT INTO leaf VALUES ('x', 1), ('y', 2)",
];

test('a mistaken UPDATE of a primary key is undone, and later children follow', () => {
  for (const choice of [{}, { tables: ['tree'] }, { tables: ['tree'], where: "id = 'Q'" }]) {
    for (const kinds of [['changed'], ['changed', 'missing']] as const) {
      using pair = new CopiedPair(
        [tree],
        [
          [
            "UPDATE tree SET id = 'Q' WHERE id = 'x'",
            "INSERT INTO tree VALUES ('later', 'Q', 2)",
            "INSERT INTO leaf VALUES ('Q', 3)",
          ],
        ],
      );
      pair.restore({ ...choice, kinds });
      const rows = pair.rows("SELECT id || ifnull(up, '') || pos FROM tree ORDER BY rowid").flat();
      assert.deepEqual(rows, ['r1', 'xr1', 'yx1', 'zr2', 'laterx2']);
      assert.deepEqual(pair.rows('SELECT tree || number FROM leaf ORDER BY number').flat(), ['x1', 'y2', 'x3']);
    }
  }
});

const schema = [
  'CREATE TABLE note (born, data)',
  'CREATE TABLE item (id INTEGER PRIMARY KEY, born, data)',
  'CREATE TABLE tag (name TEXT PRIMARY KEY, born, data)',
  'CREATE TABLE link (a, b, born, data, PRIMARY KEY (a, b)) WITHOUT ROWID',
];

/** Tables with their keys, if they have one, as SQL for a number. */
const tables = [
  ['note', []],
  ['item', ['id']],
  ['tag', ['name']],
  ['link', ['a', 'b']],
] as const;

const small = fc.integer({ min: 1, max: 5 });

/** Changes of one row; `?` is a number that no other row gets. */
const change = fc
  .record({ table: fc.constantFrom(...tables), key: small, other: small })
  .chain(({ table: [name, columns], key, other }) => {
    const isRow = `rowid = ${key}`;
    const match = columns.length === 0 ? isRow : columns.map((column) => `${column} = '${key}'`).join(' AND ');
    const keys = columns.map(() => `'${key}'`);
    return fc.constantFrom(
      `INSERT INTO ${name} VALUES (${[...keys, '?', 0]})`,
      ...(name === 'item' ? ['INSERT INTO item (born, data) VALUES (?, 0)'] : []),
      `DELETE FROM ${name} WHERE ${match}`,
      `UPDATE ${name} SET data = data + 1`,
      ...columns.map((column) => `UPDATE ${name} SET ${column} = '${other}' WHERE ${match}`),
    );
  });

const transactions = fc.array(fc.array(change, { minLength: 1, maxLength: 3 }), { maxLength: 15 });

test('changed rows get their old values back, and no row that was inserted since is lost', async () => {
  await fc.assert(
    fc.property(transactions, transactions, (before, since) => {
      const born = [0];
      const numbered = (list: readonly string[][]) =>
        list.map((all) => all.map((sql) => sql.replace('?', () => String(born.push(0)))));
      using pair = new CopiedPair([...schema.map((sql) => [sql]), ...numbered(before)], numbered(since));
      const bornIn = (table: string) => pair.rows(`SELECT born FROM ${table} ORDER BY born`);
      const rows = tables.map(([name]) => bornIn(name));
      pair.restore({ kinds: ['changed'] });
      assert.deepEqual(
        tables.map(([name]) => bornIn(name)),
        rows,
      );
      for (const [name, columns] of tables) {
        const isSame = ['born', ...columns].map((column) => `now.${column} = old.${column}`).join(' AND ');
        const changed = `SELECT * FROM ${name} AS now JOIN old.${name} AS old ON ${isSame} WHERE now.data <> old.data`;
        assert.deepEqual(pair.rows(changed), []);
      }
      pair.restore({ kinds: ['missing'] });
      for (const [i, [name]] of tables.entries()) {
        const now = bornIn(name).flat();
        assert.ok((rows[i] ?? []).flat().every((one) => now.includes(one)));
      }
      pair.restore({ kinds: ['changed', 'missing', 'new'] });
      for (const [name] of tables) {
        assert.deepEqual(
          pair.rows(`SELECT * FROM ${name} ORDER BY born`),
          pair.rows(`SELECT * FROM old.${name} ORDER BY born`),
        );
      }
    }),
    { numRuns: 40 },
  );
});

test('rows that a statement or an upsert has replaced count as changed', () => {
  const create = ['CREATE TABLE item (id INTEGER PRIMARY KEY, data)', 'CREATE TABLE tag (name TEXT PRIMARY KEY, data)'];
  using pair = new CopiedPair(
    [...create, "INSERT INTO item VALUES (1, 'a')", "INSERT INTO tag VALUES ('x', 'a'), ('y', 'a')"].map((sql) => [
      sql,
    ]),
    [["INSERT OR REPLACE INTO item VALUES (1, 'oops')"], ["REPLACE INTO tag VALUES ('x', 'oops')"]],
  );
  pair.restore({ kinds: ['changed'] });
  assert.deepEqual(pair.rows('SELECT data FROM item UNION ALL SELECT data FROM tag').flat(), ['a', 'a', 'a']);
});

test('a row that was deleted and restored is still the one that an UPDATE has changed', () => {
  for (const undoes of [false, true]) {
    using pair = new CopiedPair(
      [['CREATE TABLE item (id INTEGER PRIMARY KEY, data)'], ["INSERT INTO item VALUES (1, 'a'), (2, 'a'), (3, 'a')"]],
      [
        ["UPDATE item SET data = 'oops'"],
        ['DELETE FROM item WHERE id <= 2'],
        ["INSERT INTO item VALUES (1, 'oops'), (2, 'another')"],
      ],
    );
    pair.restore({ kinds: ['changed'] }, undoes);
    assert.deepEqual(pair.rows('SELECT data FROM item').flat(), ['a', 'another', 'a']);
  }
});

test('rows come back to tables and columns that were renamed since', () => {
  for (const undoes of [false, true]) {
    using pair = new CopiedPair(
      [
        [
          'CREATE TABLE customer (id INTEGER PRIMARY KEY, name, note, city)',
          'CREATE TABLE orders (id INTEGER PRIMARY KEY, customer REFERENCES customer ON DELETE CASCADE)',
          'CREATE TABLE old (id INTEGER PRIMARY KEY)',
          "INSERT INTO customer VALUES (1, 'Ada', 'kind', 'London'), (2, 'Grace', 'brief', 'New York')",
          'INSERT INTO orders VALUES (1, 1), (2, 2)',
        ],
      ],
      [
        ['DELETE FROM customer WHERE id = 1'],
        ['ALTER TABLE customer DROP COLUMN note'],
        ['ALTER TABLE customer RENAME COLUMN name TO note'],
        ['ALTER TABLE orders RENAME TO purchase'],
        // Two tables swap their names.
        ['ALTER TABLE customer RENAME TO tmp'],
        ['ALTER TABLE old RENAME TO customer'],
        ['ALTER TABLE tmp RENAME TO old'],
        ['INSERT INTO customer VALUES (1)'],
        ["UPDATE old SET city = 'Boston' WHERE id = 2"],
      ],
    );
    pair.restore({ tables: ['old'], kinds: ['missing'] }, undoes);
    assert.deepEqual(pair.rows('SELECT note, city FROM old ORDER BY id'), [
      ['Ada', 'London'],
      ['Grace', 'Boston'],
    ]);
    assert.deepEqual(pair.rows('SELECT id FROM purchase ORDER BY id').flat(), [1, 2]);
    assert.deepEqual(pair.rows('SELECT id FROM customer').flat(), [1]);
  }
});

for (const referenced of ['team', 'team (code)']) {
  test(`a new child whose key follows ${referenced} is refused, and the steps of the hint restore it`, () => {
    using pair = new CopiedPair(
      [
        [
          'CREATE TABLE team (id INTEGER PRIMARY KEY, code INT UNIQUE)',
          `CREATE TABLE member (team INT REFERENCES ${referenced} ON UPDATE CASCADE, name, note, PRIMARY KEY (team, name))`,
          'INSERT INTO team VALUES (1, 1)',
          "INSERT INTO member VALUES (1, 'Ada', 'old')",
        ],
      ],
      [
        ['UPDATE team SET id = 9, code = 9'],
        ["UPDATE member SET note = 'new'"],
        ["INSERT INTO member VALUES (9, 'Grace', 'new')"],
      ],
    );
    assert.throws(() => pair.restore({}), {
      code: 'INVALID_ARGUMENT',
      message: /primary key of selected rows of member/,
    });
    pair.restore({ tables: ['team'] });
    pair.restore({});
    assert.deepEqual(pair.rows('SELECT * FROM member'), [[1, 'Ada', 'old']]);
  });
}
