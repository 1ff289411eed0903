import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { fc } from '../../../test/fast-check.ts';
import { splitStatements } from '../../sql-text/interface.ts';
import { ReplicatedPair } from '../testing/replicated-pair.ts';
import { type RowChoice, RowComparison, type RowKind, rowKinds } from './row-comparison.ts';
import { rowWrites, triggerPause } from './row-writes.ts';

const schema = `
  CREATE TABLE item (id INTEGER PRIMARY KEY, code TEXT UNIQUE, rank INTEGER NOT NULL UNIQUE, data, size AS (length(data)) STORED);
  CREATE TABLE line (id INTEGER PRIMARY KEY, item REFERENCES item ON DELETE CASCADE,
    code REFERENCES item (code) ON UPDATE CASCADE ON DELETE SET NULL, data);
  CREATE TABLE part (id INTEGER PRIMARY KEY, part REFERENCES part ON DELETE CASCADE, data);
  CREATE TABLE pair (a TEXT COLLATE NOCASE, b, data, PRIMARY KEY (a, b)) WITHOUT ROWID;
  CREATE TABLE tag (name TEXT PRIMARY KEY, data REAL);
  CREATE TABLE keyless (a, data);
  CREATE TABLE log (text);
  CREATE TRIGGER touched AFTER UPDATE ON item BEGIN UPDATE item SET data = 'touched' WHERE id = new.id; END;
  CREATE TRIGGER logged AFTER INSERT ON line BEGIN INSERT INTO log VALUES (new.id); END;`;

const rows = `
  INSERT INTO item (id, code, rank) VALUES (1, 'a', 1), (2, 'b', 2), (3, NULL, 3), (4, 'c', 4);
  INSERT INTO line VALUES (1, 1, 'a', 0), (2, 2, 'b', 0), (3, 2, 'a', 0), (4, 4, 'c', 0);
  INSERT INTO part VALUES (1, NULL, 0), (2, 1, 0), (3, 2, 0), (4, 3, 0);
  INSERT INTO pair VALUES ('a', 1, 0), ('b', 2, 0);
  INSERT INTO tag VALUES ('a', 0), ('b', 1.5);
  INSERT INTO keyless VALUES (1, 0), (1, 0);`;

const tables = ['item', 'line', 'part', 'pair', 'tag', 'keyless', 'log'];

const small = fc.integer({ min: 1, max: 6 }).map(String);

const value = fc.constantFrom(
  ...['NULL', '1', '1.0', '0.1', '9223372036854775807', "'1'", "'a'", "'A'", "x'00ff'", "'it''s'"],
  ...["CAST(x'ff41' AS TEXT)", "CAST(x'610062' AS TEXT)", '9e999', "''", "x''"],
);

const key = fc.constantFrom("'a'", "'A'", "'b'", "'c'", "'ä'");

const data = fc.record({ id: small, other: small, key, value, more: value });

/** Statements that can fail, for example because a unique value is taken. */
const statement = data.chain(({ id, other, key: text, value: one, more }) =>
  fc.constantFrom(
    `INSERT INTO item (id, code, rank, data) VALUES (${id}, ${text}, ${other}, ${one})`,
    `UPDATE item SET code = ${text}, data = ${one} WHERE id = ${id}`,
    // Rows exchange their unique values.
    'UPDATE item SET rank = -rank; UPDATE item SET rank = 7 + rank',
    `UPDATE item SET code = '_' || code;
     UPDATE item SET code = CASE code WHEN '_a' THEN 'b' WHEN '_b' THEN 'a' ELSE substr(code, 2) END`,
    `DELETE FROM item WHERE id = ${id}`,
    `INSERT INTO line SELECT ${id}, id, code, ${one} FROM item WHERE id = ${other}`,
    `UPDATE line SET item = (SELECT max(id) FROM item), data = ${one} WHERE id = ${id}`,
    `DELETE FROM line WHERE id = ${id}`,
    `INSERT INTO part SELECT ${id}, max(id), ${one} FROM part WHERE id < ${other}`,
    `DELETE FROM part WHERE id = ${id}`,
    `INSERT INTO pair VALUES (${text}, ${id}, ${one})`,
    `UPDATE pair SET a = ${text}, data = ${one} WHERE b = ${id}`,
    `DELETE FROM pair WHERE a = ${text}`,
    `INSERT INTO tag VALUES (${text}, ${one})`,
    `INSERT INTO tag VALUES (NULL, ${one})`,
    `UPDATE tag SET data = ${one} WHERE name = ${text}`,
    `DELETE FROM tag WHERE name IS ${text}`,
    `INSERT INTO keyless VALUES (${one}, ${more})`,
    `UPDATE keyless SET data = ${more} WHERE a IS ${one}`,
    `DELETE FROM keyless WHERE rowid = ${id}`,
  ),
);

const statements = fc.array(statement, { maxLength: 40 });

/** The statements that copy rows back. */
function planned(live: string, copy: string, choice: Partial<RowChoice>) {
  using comparison = RowComparison.open(live, copy);
  comparison.chooseRows({ tables: [], columns: [], kinds: rowKinds, ...choice });
  return { ...triggerPause(comparison), writes: [...rowWrites(comparison)] };
}

function asWrite(write: string | { readonly sql: string; readonly rows?: number }) {
  return typeof write === 'string' ? { sql: write, rows: undefined } : { rows: undefined, ...write };
}

class Files implements Disposable {
  readonly #folder = mkdtempSync(path.join(os.tmpdir(), 'quorate-rows-'));
  readonly live = path.join(this.#folder, "the live one's");
  readonly copy = path.join(this.#folder, 'copy');

  constructor(before: readonly string[], since: readonly string[]) {
    write(this.copy, before);
    write(this.live, [...before, ...since]);
  }

  static random(before: readonly string[], since: readonly string[]): Files {
    return new Files([schema, rows, ...before], since);
  }

  query(sql: string): unknown {
    using db = new DatabaseSync(this.live);
    return db.prepare(sql, { returnArrays: true }).all();
  }

  /** Copies rows back, as one transaction. */
  restore(choice: Partial<RowChoice>): void {
    const { before, writes, after } = planned(this.live, this.copy, choice);
    using db = new DatabaseSync(this.live);
    db.exec('PRAGMA synchronous = OFF; BEGIN; PRAGMA defer_foreign_keys = ON');
    for (const { sql, rows: expected } of [...before, ...writes, ...after].map(asWrite)) {
      const { changes } = db.prepare(sql).run();
      assert.ok(expected === undefined || changes === expected, `${changes} instead of ${expected} changes: ${sql}`);
    }
    db.exec('COMMIT');
    assert.deepEqual(db.prepare('PRAGMA foreign_key_check').all(), []);
  }

  [Symbol.dispose](): void {
    rmSync(this.#folder, { recursive: true });
  }
}

/** Statements that fail have no effect. */
function write(file: string, sql: readonly string[]): void {
  using db = new DatabaseSync(file);
  db.exec('PRAGMA synchronous = OFF');
  for (const text of sql) {
    try {
      db.exec(text);
    } catch (error) {
      assert.match((error as Error).message, /constraint/);
    }
  }
}

/** All rows with their rowids, types and bytes. */
function content(file: string, names: readonly string[] = tables): unknown {
  using db = new DatabaseSync(file, { readOnly: true });
  const schemaOf = db.prepare("SELECT sql FROM sqlite_schema WHERE type = 'trigger'").all();
  const stored = names.map((name) => {
    const columns = db.prepare('SELECT name FROM pragma_table_xinfo(?)').all(name);
    const cells = columns.map(({ name: column }) => `typeof(${column}) || hex(${column}) || quote(${column})`);
    return db.prepare(`SELECT ${cells} AS cells FROM ${name} ORDER BY 1`, { returnArrays: true }).all();
  });
  return { schemaOf, stored };
}

test('copying all differences back makes any database equal to its copy', async () => {
  await fc.assert(
    fc.property(statements, statements, (before, since) => {
      using files = Files.random(before, since);
      files.restore({});
      assert.deepEqual(content(files.live), content(files.copy));
    }),
    { numRuns: 200 },
  );
});

interface PlainChoice {
  readonly keyed: readonly [table: string, key: string, columns: string];
  readonly where: string;
  readonly kinds: readonly RowKind[];
}

/** Does the same as a choice with plain SQL. */
function restoreWithSql(files: Files, { keyed: [table, key, columns], where, kinds }: PlainChoice): void {
  using db = new DatabaseSync(files.live);
  db.prepare('ATTACH ? AS old').run(files.copy);
  const met = [`main.${table}`, `old.${table}`]
    .map((place) => `SELECT ${key} FROM ${place} WHERE (${where}\n)`)
    .join(' UNION ');
  const isIn = (place: string) => `(${key}) IN (SELECT ${key} FROM ${place}.${table})`;
  const chosen = {
    changed: `${isIn('main')} AND ${isIn('old')}`,
    missing: `NOT ${isIn('main')}`,
    new: `NOT ${isIn('old')}`,
  };
  const anyOf = (...wanted: RowKind[]) =>
    wanted
      .filter((kind) => kinds.includes(kind))
      .map((kind) => `(${chosen[kind]})`)
      .join(' OR ') || 'false';
  db.exec(`
    CREATE TEMP TABLE met AS ${met};
    CREATE TEMP TABLE added AS SELECT ${key} FROM met WHERE ${anyOf('changed', 'missing')};
    CREATE TEMP TABLE removed AS SELECT ${key} FROM met WHERE ${anyOf('changed', 'new')};
    DELETE FROM main.${table} WHERE (${key}) IN (SELECT * FROM removed);
    INSERT INTO main.${table} (${columns}) SELECT ${columns} FROM old.${table} WHERE (${key}) IN (SELECT * FROM added);`);
}

test('chosen rows become what plain SQL makes of them, and no other row changes', async () => {
  // The key names its collation, because the temporary tables of `restoreWithSql` do not inherit it.
  const pair = ['pair', 'a COLLATE NOCASE, b', 'a, b, data'] as const;
  const choice = fc.record<PlainChoice>({
    keyed: fc.constantFrom(pair, ['keyless', 'rowid', 'rowid, a, data'] as const),
    where: fc.constantFrom(
      'true',
      'data IS NULL',
      "typeof(data) = 'text'",
      'data = 1 -- or not',
      "data > 'a' OR data < 1",
    ),
    kinds: fc.subarray([...rowKinds]),
  });
  await fc.assert(
    fc.property(statements, statements, choice, (before, since, plain) => {
      using files = Files.random(before, since);
      using expected = Files.random(before, since);
      restoreWithSql(expected, plain);
      files.restore({ tables: [plain.keyed[0]], where: plain.where, kinds: plain.kinds });
      assert.deepEqual(content(files.live), content(expected.live));
    }),
    {
      numRuns: 201,
      examples: [
        [[], ["UPDATE pair SET a = 'A', data = 1 WHERE b = 1"], { keyed: pair, where: 'true', kinds: ['changed'] }],
      ],
    },
  );
});

test('a restore on a primary reaches its replica, from random states', async () => {
  const single = (sql: readonly string[]) => sql.flatMap((text) => text.split(/;\s+(?=UPDATE)/));
  await fc.assert(
    fc.property(statements, statements, (before, since) => {
      using files = Files.random(single(before), []);
      using pair = new ReplicatedPair();
      for (const sql of splitStatements(schema + rows)) {
        pair.run(sql);
      }
      for (const sql of single([...before, ...since])) {
        try {
          pair.run(sql);
        } catch (error) {
          assert.match((error as Error).message, /constraint/);
        }
      }
      const { before: first, writes, after } = planned(pair.primaryFile, files.copy, {});
      pair.run('PRAGMA defer_foreign_keys = ON', ...first, ...writes.map(({ sql }) => sql), ...after);
      assert.deepEqual(content(pair.primaryFile), content(files.copy));
      pair.assertEqual();
    }),
    { numRuns: 50 },
  );
});

const customers = `
  CREATE TABLE customer (id INTEGER PRIMARY KEY, code TEXT UNIQUE, name TEXT);
  CREATE TABLE orders (id INTEGER PRIMARY KEY, code TEXT REFERENCES customer (code) ON UPDATE CASCADE ON DELETE CASCADE);
  INSERT INTO customer VALUES (1, 'a', 'Ada'), (2, 'g', 'Grace');
  INSERT INTO orders VALUES (1, 'a'), (2, 'g')`;

test('children follow parents that get their old unique values back', () => {
  const exchange = `UPDATE customer SET code = 'x' WHERE id = 1; UPDATE customer SET code = 'a' WHERE id = 2;
    UPDATE customer SET code = 'g' WHERE id = 1; INSERT INTO orders VALUES (3, 'g')`;
  using files = new Files([customers], [exchange]);
  files.restore({ tables: ['customer'] });
  assert.deepEqual(files.query('SELECT * FROM orders'), [
    [1, 'a'],
    [2, 'g'],
    [3, 'a'],
  ]);
});

/** Changes after which another customer has the code 'a'. */
const codeTransfers = {
  'an exchange': `UPDATE customer SET code = 'x' WHERE id = 1; UPDATE customer SET code = 'a' WHERE id = 2;
    UPDATE customer SET code = 'g' WHERE id = 1`,
  'an insert': "UPDATE customer SET code = 'x' WHERE id = 1; INSERT INTO customer VALUES (3, 'a', 'New')",
  'a deletion': "DELETE FROM customer WHERE id = 1; UPDATE customer SET code = 'a' WHERE id = 2",
};

for (const [transfer, sql] of Object.entries(codeTransfers)) {
  for (const action of ['CASCADE', 'SET NULL']) {
    test(`references with ON UPDATE ${action} keep a value that another parent has taken in ${transfer}`, () => {
      const before = `${customers.replace('ON UPDATE CASCADE', `ON UPDATE ${action}`)};
        ALTER TABLE orders ADD COLUMN note; INSERT INTO orders VALUES (3, 'a', 'old')`;
      for (const note of ['NULL', "'new'"]) {
        using files = new Files([before], [sql, `REPLACE INTO orders VALUES (1, 'a', ${note}), (3, 'a', 'new')`]);
        files.restore({});
        assert.deepEqual(content(files.live, ['customer', 'orders']), content(files.copy, ['customer', 'orders']));
      }
    });
  }
}

test('a reference that is not compared follows its current parent', () => {
  for (const choice of [{ tables: ['customer'] }, { where: 'id < 3' }]) {
    using files = new Files(
      [customers, "INSERT INTO orders VALUES (3, 'a')"],
      [codeTransfers['an exchange'], "UPDATE orders SET code = 'a' WHERE id = 3"],
    );
    files.restore(choice);
    assert.deepEqual(files.query('SELECT code FROM orders ORDER BY id'), [['a'], ['g'], ['g']]);
  }
});

test('children follow their parents if the foreign key spells the column in another case', () => {
  using files = new Files([customers.replace('customer (code)', 'customer (CODE)')], [codeTransfers['an exchange']]);
  files.restore({ tables: ['customer'] });
  assert.deepEqual(files.query('SELECT code FROM orders ORDER BY id'), [['a'], ['g']]);
});

test('a unique reference that only follows its parent gets no temporary value, which a CHECK could refuse', () => {
  const before = customers.replace('TEXT REFERENCES', 'TEXT NOT NULL UNIQUE CHECK (length(code) = 1) REFERENCES');
  for (const unrelated of [[], ['DELETE FROM orders WHERE id = 2']]) {
    using files = new Files([before], ["UPDATE customer SET code = 'x' WHERE id = 1", ...unrelated]);
    files.restore({});
    assert.deepEqual(files.query('SELECT code FROM orders ORDER BY id'), [['a'], ['g']]);
  }
});

test('among many combinations of changed columns, parents whose unique value is unchanged keep their children', () => {
  const before = `CREATE TABLE parent (id INTEGER PRIMARY KEY, code INT UNIQUE, a, b, c, d, e);
    CREATE TABLE child (id INTEGER PRIMARY KEY, code REFERENCES parent (code) ON UPDATE SET NULL);
    WITH n (i) AS (SELECT 1 UNION SELECT i + 1 FROM n LIMIT 31) INSERT INTO parent SELECT i, i, 0, 0, 0, 0, 0 FROM n;
    INSERT INTO child SELECT id, code FROM parent`;
  const since = `UPDATE parent SET a = id & 1, b = id & 2, c = id & 4, d = id & 8, e = id & 16;
    UPDATE parent SET code = 99 WHERE id = 1; UPDATE parent SET code = 1 WHERE id = 2`;
  using files = new Files([before], [since]);
  files.restore({});
  assert.deepEqual(content(files.live, ['parent', 'child']), content(files.copy, ['parent', 'child']));
});

test('a restore is refused if it would move the primary key of a compared child to another parent', () => {
  const before = customers.replace(
    '(id INTEGER PRIMARY KEY, code TEXT REFERENCES',
    '(id, code TEXT PRIMARY KEY REFERENCES',
  );
  using files = new Files([before], [codeTransfers['an exchange'], 'UPDATE orders SET id = 3 - id']);
  assert.throws(() => files.restore({}), {
    code: 'INVALID_ARGUMENT',
    message: /primary key of selected rows of orders/,
  });
  files.restore({ tables: ['customer'] });
  files.restore({});
  assert.deepEqual(content(files.live, ['customer', 'orders']), content(files.copy, ['customer', 'orders']));
});

test('composite, chained and recursive references to unique columns are restored', async () => {
  const before = `CREATE TABLE seat (id INTEGER PRIMARY KEY, a, b, UNIQUE (a, b));
    CREATE TABLE ticket (id INTEGER PRIMARY KEY, a, b, UNIQUE (a, b), FOREIGN KEY (a, b) REFERENCES seat (a, b) ON UPDATE CASCADE);
    CREATE TABLE scan (id INTEGER PRIMARY KEY, a, b, FOREIGN KEY (a, b) REFERENCES ticket (a, b) ON UPDATE CASCADE);
    CREATE TABLE staff (id INTEGER PRIMARY KEY, a UNIQUE, b REFERENCES staff (a) ON UPDATE CASCADE);
    INSERT INTO seat VALUES (1, 1, 1), (2, 1, 2), (3, 2, 1); INSERT INTO ticket VALUES (1, 1, 1), (2, 1, 2);
    INSERT INTO scan SELECT * FROM ticket; INSERT INTO staff VALUES (1, 1, 2), (2, 2, 2)`;
  const names = ['seat', 'ticket', 'scan', 'staff'];
  const number = fc.integer({ min: 1, max: 3 });
  const update = fc
    .tuple(fc.constantFrom(...names), fc.constantFrom('a', 'b'), number, number)
    .map(([table, column, to, id]) => `UPDATE ${table} SET ${column} = ${to} WHERE id = ${id}`);
  await fc.assert(
    fc.property(fc.array(update, { maxLength: 200, size: 'max' }), (since) => {
      using files = new Files([before], since);
      files.restore({});
      assert.deepEqual(content(files.live, names), content(files.copy, names));
    }),
    { numRuns: 200 },
  );
});

test('later columns keep their values, and columns that are gone are reported', () => {
  const migration = `ALTER TABLE customer RENAME COLUMN name TO full_name; ALTER TABLE customer ADD COLUMN city TEXT DEFAULT 'Rome';
    UPDATE customer SET city = 'Oslo', code = 'z' WHERE id = 1; DELETE FROM customer WHERE id = 2`;
  using files = new Files([customers], [migration]);
  {
    using comparison = RowComparison.open(files.live, files.copy);
    comparison.chooseRows({ tables: ['Customer'], columns: [], kinds: rowKinds });
    assert.deepEqual(comparison.differences()[0]?.lostColumns, ['name']);
  }
  files.restore({ tables: ['customer'] });
  assert.deepEqual(files.query('SELECT * FROM customer'), [
    [1, 'a', 'Ada', 'Oslo'],
    [2, 'g', null, 'Rome'],
  ]);
});

test('rows are restored under a unique index on an added or generated column', () => {
  const generated = 'ALTER TABLE customer ADD COLUMN folded AS (lower(name))';
  for (const columns of ['mail', 'name, mail', 'folded']) {
    const since = `UPDATE customer SET name = 'oops' WHERE id = 1; DELETE FROM customer WHERE id = 2;
      ALTER TABLE customer ADD COLUMN mail; CREATE UNIQUE INDEX later ON customer (${columns})`;
    using files = new Files([customers, generated], [since]);
    files.restore({});
    assert.deepEqual(files.query('SELECT name FROM customer ORDER BY id'), [['Ada'], ['Grace']]);
  }
});

const people = `CREATE TABLE person (id INTEGER PRIMARY KEY, name TEXT, team DEFAULT 1, folded AS (lower(name)));
  INSERT INTO person (name) VALUES ('a'), ('b')`;

const takenNames = {
  exchanged: "UPDATE person SET name = iif(id = 1, 'B', 'A')",
  'taken by a new row': "DELETE FROM person WHERE id = 1; INSERT INTO person (id, name) VALUES (3, 'A')",
};

for (const index of [
  '(lower(name))',
  '(name COLLATE NOCASE)',
  '(folded)',
  '(tenant, lower(name) DESC)',
  '(upper(folded)) WHERE person.team = 1 -- comment',
]) {
  for (const [how, change] of Object.entries(takenNames)) {
    test(`a value that was ${how} returns under a unique index on ${index}`, () => {
      const migration = `ALTER TABLE person ADD tenant DEFAULT acme; CREATE UNIQUE INDEX names ON person ${index}`;
      using files = new Files([people], [change, migration]);
      files.restore({});
      assert.deepEqual(files.query('SELECT id || name FROM person ORDER BY id'), [['1a'], ['2b']]);
    });
  }
}

for (const [name, index, since, columns] of [
  ['outside a partial index', "(desc ->> 'k') WHERE json_valid(desc)", 'UPDATE note SET place = place + 5', []],
  ['beside a plain column', "(place, '' || desc)", 'UPDATE note SET id = 3 WHERE id = 1', []],
  [
    'that is not restored',
    '(place, lower(desc))',
    "UPDATE note SET place = 3 - place; UPDATE note SET desc = 'z'",
    ['place'],
  ],
] as const) {
  test(`an index expression gets no other value for a column ${name}`, () => {
    const before = `CREATE TABLE note (id INTEGER PRIMARY KEY, place, desc TEXT NOT NULL CHECK (length(desc) = 1));
      CREATE UNIQUE INDEX notes ON note ${index}; INSERT INTO note VALUES (1, 1, 'x'), (2, 2, 'y')`;
    using files = new Files([before], [since]);
    files.restore({ tables: ['note'], columns });
    assert.deepEqual(files.query('SELECT id || place FROM note ORDER BY id'), [['11'], ['22']]);
  });
}

test('the live value of a generated column causes no conflict for a row that gets another one', () => {
  const before = [people, 'CREATE UNIQUE INDEX names ON person (team, folded)'];
  using files = new Files(before, ["UPDATE person SET name = 'b', team = 2 WHERE id = 1"]);
  files.restore({});
  assert.deepEqual(content(files.live, ['person']), content(files.copy, ['person']));
});

test('a moved reference to a generated column is refused, and restored after the remedy', () => {
  const pets = `CREATE UNIQUE INDEX names ON person (folded);
    CREATE TABLE pet (owner REFERENCES person (folded) ON UPDATE CASCADE); INSERT INTO pet VALUES ('b')`;
  const since = `UPDATE person SET name = 'z' WHERE id = 2; UPDATE person SET name = 'b' WHERE id = 1;
    UPDATE pet SET owner = 'b'`;
  using files = new Files([people, pets], [since]);
  assert.throws(() => files.restore({}), { code: 'INVALID_ARGUMENT', message: /generated value that pet refers to/ });
  write(files.live, ["UPDATE person SET name = 'y' WHERE id = 1"]);
  files.restore({});
  assert.deepEqual(content(files.live, ['person', 'pet']), content(files.copy, ['person', 'pet']));
});

test('a parent returns although a foreign key refers to its added column', () => {
  const since = `ALTER TABLE person ADD code; CREATE UNIQUE INDEX codes ON person (code); DROP TABLE pet;
    CREATE TABLE pet (owner REFERENCES person (code) ON DELETE CASCADE); DELETE FROM person WHERE id = 1`;
  using files = new Files([people, 'CREATE TABLE pet (owner)'], [since]);
  files.restore({ tables: ['person'] });
  assert.deepEqual(files.query('SELECT name FROM person ORDER BY id'), [['a'], ['b']]);
});

test('a dropped table returns with its indexes, triggers, counter and the children that were deleted with it', () => {
  const before = `CREATE TABLE customer (id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT);
    CREATE INDEX names ON customer (name); CREATE TABLE orders (id INTEGER PRIMARY KEY, customer REFERENCES customer ON DELETE CASCADE);
    CREATE TRIGGER upper AFTER INSERT ON customer BEGIN UPDATE customer SET name = upper(name); END;
    INSERT INTO customer (name) VALUES ('Ada'), ('Grace'), ('Edsger'); DELETE FROM customer WHERE id = 3; INSERT INTO orders VALUES (1, 1)`;
  using files = new Files([before], ['DROP TABLE customer']);
  assert.deepEqual(files.query('SELECT * FROM orders'), []);
  files.restore({ tables: ['customer'] });
  assert.deepEqual(files.query('SELECT name FROM sqlite_schema ORDER BY name'), [
    ['customer'],
    ['names'],
    ['orders'],
    ['sqlite_sequence'],
    ['upper'],
  ]);
  assert.deepEqual(files.query('SELECT * FROM customer, orders ON customer = customer.id'), [[1, 'ADA', 1, 1]]);
  assert.deepEqual(files.query('SELECT seq FROM sqlite_sequence'), [[3]]);
});

test('only chosen tables are created again, and only for missing rows', () => {
  const create = ['one', 'two'].map(
    (name) => `CREATE TABLE ${name} (id INTEGER PRIMARY KEY AUTOINCREMENT); INSERT INTO ${name} VALUES (1)`,
  );
  using files = new Files(create, ['DROP TABLE one; DROP TABLE two']);
  files.restore({ kinds: ['changed'] });
  files.restore({ tables: ['one'] });
  assert.deepEqual(files.query('SELECT name FROM sqlite_schema'), [['sqlite_sequence'], ['one']]);
  assert.deepEqual(files.query('SELECT name FROM sqlite_sequence'), [['one']]);
});

test('a full-text index that triggers maintain finds restored rows', () => {
  const before = `CREATE TABLE note (id INTEGER PRIMARY KEY, text); CREATE VIRTUAL TABLE found USING fts5 (text, content = note, content_rowid = id);
    CREATE TRIGGER added AFTER INSERT ON note BEGIN INSERT INTO found (rowid, text) VALUES (new.id, new.text); END;
    CREATE TRIGGER changed AFTER UPDATE ON note BEGIN
      INSERT INTO found (found, rowid, text) VALUES ('delete', old.id, old.text); INSERT INTO found (rowid, text) VALUES (new.id, new.text); END;
    CREATE TRIGGER removed AFTER DELETE ON note BEGIN INSERT INTO found (found, rowid, text) VALUES ('delete', old.id, old.text); END;
    INSERT INTO note VALUES (1, 'tea'), (2, 'coffee')`;
  using files = new Files([before], ["UPDATE note SET text = 'oops' WHERE id = 1; DELETE FROM note WHERE id = 2"]);
  files.restore({ tables: ['note'] });
  assert.deepEqual(files.query("SELECT rowid FROM found ('tea OR coffee OR oops')"), [[1], [2]]);
  files.query("INSERT INTO found (found, rank) VALUES ('integrity-check', 1)");
});

test('a restored row does not replace another one that has its unique value', () => {
  const before = `CREATE TABLE user (id INTEGER PRIMARY KEY, mail UNIQUE ON CONFLICT REPLACE); INSERT INTO user VALUES (1, 'a')`;
  using files = new Files([before], ["DELETE FROM user; INSERT INTO user VALUES (2, 'a')"]);
  assert.throws(() => files.restore({ kinds: ['missing'] }), {
    code: 'CONSTRAINT_VIOLATION',
    message: 'UNIQUE constraint failed: user.mail: the row id = 2 has the value that id = 1 gets back',
  });
  assert.deepEqual(files.query('SELECT * FROM user'), [[2, 'a']]);
});

test('a child whose key another row has now is reported instead of overwriting that row', () => {
  const before = `CREATE TABLE buyer (id INTEGER PRIMARY KEY); INSERT INTO buyer VALUES (1), (2);
    CREATE TABLE bill (id INTEGER PRIMARY KEY, buyer REFERENCES buyer ON DELETE CASCADE); INSERT INTO bill VALUES (1, 1), (2, 2), (3, 2)`;
  const since = 'PRAGMA foreign_keys = ON; DELETE FROM buyer WHERE id = 2; INSERT INTO bill VALUES (2, 1)';
  using files = new Files([before], [since]);
  const choice = { tables: ['buyer'], columns: [], kinds: ['missing'] } as const;
  {
    using comparison = RowComparison.open(files.live, files.copy);
    comparison.chooseRows(choice);
    const counts = comparison.differences().map(({ table, missing, changed, kept }) => [table, missing, changed, kept]);
    assert.deepEqual(counts, [
      ['buyer', 1, 0, 0],
      ['bill', 1, 0, 1],
    ]);
  }
  files.restore(choice);
  assert.deepEqual(files.query('SELECT * FROM bill'), [
    [1, 1],
    [2, 1],
    [3, 2],
  ]);
});

test('a new row is not deleted if an older child would go with it', () => {
  const since =
    "INSERT INTO customer VALUES (3, 'n', 'New'); UPDATE orders SET code = 'n' WHERE id = 1; INSERT INTO orders VALUES (4, 'n')";
  using files = new Files([customers], [since]);
  assert.throws(() => files.restore({ tables: ['customer'] }), {
    code: 'INVALID_ARGUMENT',
    message: /orders refer to new rows/,
  });
  files.restore({ tables: ['customer', 'orders'] });
  assert.deepEqual(files.query('SELECT * FROM orders'), [
    [1, 'a'],
    [2, 'g'],
  ]);
});

test('long values are restored, and compared by their length', () => {
  const create = 'CREATE TABLE file (id INTEGER PRIMARY KEY, data, text TEXT)';
  const insert = "INSERT INTO file VALUES (1, zeroblob(100000), printf('%.*c', 100000, 'ä'))";
  using files = new Files([create, insert], ["UPDATE file SET data = zeroblob(200000), text = 'short' || text"]);
  files.restore({ kinds: ['changed'] });
  assert.deepEqual(content(files.live, ['file']), content(files.copy, ['file']));
});
