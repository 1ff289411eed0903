/** A row is its primary key, whatever its hidden rowid is. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { conflictOf, conflictsSql, isConcurrentChangeError, restorationOf } from '../../admin/interface.ts';
import { Trio } from '../merge/testing/merge-trio.ts';

const conflicts = 'SELECT key, rule, kept, lost FROM quorate_conflicts';
const rows = "('old', 'open'), ('ada', 'open'), ('bob', 'open'), ('cy', 'open'), ('di', 'open')";
const invoices = (columns: string) => [
  `CREATE TABLE "invoice" ${columns}`,
  `INSERT INTO invoice (id, state) VALUES ${rows}`,
  "DELETE FROM invoice WHERE id = 'old'",
];
const withKey = '(id TEXT PRIMARY KEY, state TEXT)';
const withoutKey = '(id TEXT, state TEXT)';
const states = "SELECT id || ' ' || state FROM invoice ORDER BY 1";
const allOpen = [['ada open'], ['bob open'], ['cy open'], ['di open']];

const rebuild = (columns: string) => [
  `CREATE TABLE new_invoice ${columns}`,
  'INSERT INTO new_invoice (id, state) SELECT id, state FROM invoice',
  'DROP TABLE invoice',
  'ALTER TABLE new_invoice RENAME TO invoice',
];

/** Ways to build the table again: each is a list of transactions. */
const rebuilds = (columns: string) => ({
  'with another definition': [rebuild(columns.replace('state TEXT', 'state TEXT NOT NULL'))],
  'with the same definition': [rebuild(columns)],
  'statement by statement': rebuild(columns).map((sql) => [sql]),
  twice: [rebuild(columns.replace('state TEXT', 'note TEXT, state TEXT')), rebuild(columns)],
  'through a TEMP table': [
    [
      `CREATE TEMPORARY TABLE ainvoice ${columns}`,
      'INSERT INTO ainvoice SELECT * FROM invoice',
      'DROP TABLE invoice',
      `CREATE TABLE "invoice" ${columns}`,
      'INSERT INTO invoice SELECT * FROM ainvoice',
      'DROP TABLE ainvoice',
    ],
  ],
  'after renaming the old table': [
    [
      'ALTER TABLE invoice RENAME TO old_invoice',
      `CREATE TABLE "invoice" ${columns}`,
      'INSERT INTO invoice SELECT * FROM old_invoice',
      'DROP TABLE old_invoice',
    ],
  ],
});

function payAndDelete(group: Trio): void {
  group.write(group.berlin, "UPDATE invoice SET state = 'paid' WHERE id = 'ada'");
  group.write(group.berlin, "DELETE FROM invoice WHERE id = 'cy'");
  group.write(group.berlin, "INSERT INTO invoice (id, state) VALUES ('ed', 'new')");
}

function assertEverywhere(group: Trio, sql: string, expected: unknown): void {
  for (const node of [group.hub, group.berlin, group.paris]) {
    assert.deepEqual(group.read(sql, node), expected);
  }
}

/** Makes a primary log updates as released versions do. */
function logsNoKeys(node: Trio['hub']): void {
  node.connection.mergeConnection.capture.buffer.logsPrimaryKeys = false;
}

for (const [way, transactions] of Object.entries(rebuilds(withKey))) {
  test(`changes find their rows in a table that was rebuilt ${way}`, () => {
    using group = new Trio(invoices(withKey));
    payAndDelete(group);
    for (const statements of transactions) {
      group.write(group.hub, ...statements);
    }
    group.exchange();
    assertEverywhere(group, states, [['ada paid'], ['bob open'], ['di open'], ['ed new']]);
    assert.deepEqual(group.read(conflicts), []);
  });

  test(`updates without their key become conflicts in a table that was rebuilt ${way}`, () => {
    using group = new Trio(invoices(withKey));
    logsNoKeys(group.berlin);
    payAndDelete(group);
    for (const statements of transactions) {
      group.write(group.hub, ...statements);
    }
    group.exchange();
    assertEverywhere(group, states, [['ada open'], ['bob open'], ['di open'], ['ed new']]);
    assert.deepEqual(group.read(conflicts), [
      ['{"rowid":2,"id":"ada","state":"open"}', 'rebuilt', null, '{"state":"paid"}'],
    ]);
  });
}

for (const [way, transactions] of Object.entries(rebuilds(withoutKey))) {
  test(`changes of rows without a key become conflicts in a table that was rebuilt ${way}`, () => {
    using group = new Trio(invoices(withoutKey));
    payAndDelete(group);
    for (const statements of transactions) {
      group.write(group.hub, ...statements);
    }
    group.exchange();
    assertEverywhere(group, states, [...allOpen, ['ed new']]);
    assert.deepEqual(group.read(conflicts), [
      ['{"rowid":2,"id":"ada","state":"open"}', 'rebuilt', null, '{"state":"paid"}'],
      ['{"rowid":4,"id":"cy","state":"open"}', 'rebuilt', null, null],
    ]);

    group.write(group.berlin, "UPDATE invoice SET state = 'paid' WHERE id = 'bob'");
    group.exchange();
    assertEverywhere(group, "SELECT id FROM invoice WHERE state = 'paid'", [['bob']]);
  });
}

test('a member that learns of a rebuild before the hub has its writes changes no other rows afterwards', () => {
  using group = new Trio(invoices(withoutKey));
  const { hub, berlin } = group;
  group.write(berlin, "UPDATE invoice SET state = 'paid' WHERE id = 'ada'");
  group.write(hub, ...rebuild(withoutKey));
  berlin.pull(hub);
  group.write(berlin, "UPDATE invoice SET state = 'late' WHERE id = 'ada'");
  group.exchange();
  assertEverywhere(group, states, [['ada late'], ...allOpen.slice(1)]);
});

test('a conflict of a renumbered row is not applied, not even by force', async () => {
  using group = new Trio(invoices(withoutKey));
  payAndDelete(group);
  group.write(group.hub, ...rebuild(withoutKey));
  group.exchange();
  const read = async (sql: string) => group.read(sql) as unknown[][];
  const { obstacles } = await restorationOf(read, 'shop', (await read(conflictsSql)).map(conflictOf), true);
  assert.deepEqual(
    obstacles.map(({ yieldsToForce }) => yieldsToForce),
    [false, false],
  );
});

test('the conflict of a renumbered row has the values that its member saw, as far as the log of the hub has them', () => {
  using group = new Trio(invoices('(id TEXT, state TEXT, note TEXT)'));
  const { hub, berlin } = group;
  group.write(hub, "UPDATE invoice SET note = 'seen' WHERE id = 'ada'");
  group.exchange();
  hub.log.splice(0, 1);
  hub.firstTxId += 1;
  group.write(hub, "UPDATE invoice SET note = 'unseen'");
  group.write(berlin, "UPDATE invoice SET state = 'paid' WHERE id IN ('ada', 'bob')");
  group.write(hub, ...rebuild(withoutKey));
  group.exchange();
  assert.deepEqual(group.read('SELECT key FROM quorate_conflicts'), [
    ['{"rowid":2,"note":"seen","state":"open"}'],
    ['{"rowid":3,"state":"open"}'],
  ]);
});

test('the conflict of a renumbered row has no values of the row that had its rowid before an earlier rebuild', () => {
  using group = new Trio(invoices(withoutKey));
  group.write(group.hub, ...rebuild(withoutKey));
  group.exchange();
  group.write(group.berlin, "UPDATE invoice SET state = 'paid' WHERE id = 'bob'");
  group.write(group.hub, ...rebuild(withoutKey));
  group.exchange();
  assert.deepEqual(group.read('SELECT key FROM quorate_conflicts'), [['{"rowid":2,"state":"open"}']]);
});

test('with a rule for its table, the conflict of a renumbered row has all values without the log of the hub', () => {
  using group = new Trio([...invoices(withoutKey), "INSERT INTO quorate_resolvers VALUES ('invoice', '*', 'later')"]);
  const { hub, berlin } = group;
  hub.log.splice(0, 1);
  hub.firstTxId += 1;
  group.write(berlin, "UPDATE invoice SET state = 'paid' WHERE id = 'ada'");
  group.write(hub, ...rebuild(withoutKey));
  group.exchange();
  assert.deepEqual(group.read('SELECT key FROM quorate_conflicts'), [['{"rowid":2,"id":"ada","state":"open"}']]);
});

/** The hub wins against Berlin in the row of Ada. */
function loseOnAda(group: Trio): void {
  group.write(group.berlin, "UPDATE invoice SET state = 'paid' WHERE id = 'ada'");
  group.write(group.hub, "UPDATE invoice SET state = 'late'");
  group.exchange();
}

async function forcedRestoration(group: Trio) {
  const read = async (sql: string) => group.read(sql) as unknown[][];
  return await restorationOf(read, 'shop', (await read(conflictsSql)).map(conflictOf), true);
}

const replacements = {
  ...rebuilds(withoutKey),
  'without its rows': [['DROP TABLE invoice'], invoices(withoutKey)],
  'beside the renamed one': [['ALTER TABLE invoice RENAME TO bill'], invoices(withoutKey)],
};

for (const [way, transactions] of Object.entries(replacements)) {
  test(`an older conflict that names a rowid is not applied to a table that was rebuilt ${way}`, async () => {
    using group = new Trio(invoices(withoutKey));
    loseOnAda(group);
    const prepared = await forcedRestoration(group);
    assert.deepEqual(prepared.obstacles, []);
    for (const statements of transactions) {
      group.write(group.hub, ...statements);
    }
    group.exchange();
    assertEverywhere(group, 'SELECT key, rule FROM quorate_conflicts', [['{"former rowid":2}', 'later']]);
    const { obstacles } = await forcedRestoration(group);
    assert.match(obstacles[0]?.message ?? '', /conflict 1 no longer identifies its row/);
    assert.equal(obstacles[0]?.yieldsToForce, false);
    assert.throws(() => group.write(group.hub, ...prepared.statements), isConcurrentChangeError);
  });
}

for (const [columns, migration] of [
  [withKey, rebuild(withKey)],
  [withoutKey, ['ALTER TABLE invoice RENAME COLUMN id TO name']],
  [withoutKey, ['SAVEPOINT s', 'DROP TABLE invoice', 'ROLLBACK TO s', 'CREATE TABLE other (a)']],
] as const) {
  test(`an older conflict in ${columns} is applied after ${migration.join('; ')}`, async () => {
    using group = new Trio(invoices(columns));
    loseOnAda(group);
    group.write(group.hub, ...migration);
    group.exchange();
    group.write(group.hub, ...(await forcedRestoration(group)).statements);
    assert.deepEqual(group.read("SELECT * FROM invoice WHERE state = 'paid'", group.hub), [['ada', 'paid']]);
  });
}

test('a change of a dropped table is not applied to the row with its rowid in a new one', async () => {
  using group = new Trio(invoices(withoutKey));
  group.write(group.berlin, "DELETE FROM invoice WHERE id = 'ada'");
  group.write(group.hub, 'DROP TABLE invoice');
  group.write(group.hub, ...invoices(withoutKey));
  group.exchange();
  assert.match((await forcedRestoration(group)).obstacles[0]?.message ?? '', /no longer identifies its row/);
});

for (const columns of [withKey, `${withKey} WITHOUT ROWID`]) {
  test(`a deletion is a conflict if a rebuild of ${columns} has rewritten the key of its row`, () => {
    using group = new Trio(invoices(columns));
    const { hub, berlin } = group;
    group.write(berlin, "DELETE FROM invoice WHERE id IN ('ada', 'bob')");
    group.write(hub, "DELETE FROM invoice WHERE id = 'bob'");
    group.write(hub, ...rebuild(columns).map((sql) => sql.replace('SELECT id', 'SELECT upper(id)')));
    group.exchange();
    assertEverywhere(group, states, [['ADA open'], ['CY open'], ['DI open']]);
    assert.deepEqual(group.read(conflicts), [['{"id":"ada","state":"open"}', 'rebuilt', null, null]]);
  });
}

const layouts = {
  'a hidden rowid': '(state TEXT, id INT PRIMARY KEY, note TEXT)',
  'no rowid': '(id INTEGER PRIMARY KEY, note TEXT, state TEXT) WITHOUT ROWID',
  'the rowid as its key': '(id INTEGER PRIMARY KEY, state TEXT, note TEXT)',
};

/** No row has its key as its hidden rowid. */
const numbered = (columns: string) => [
  `CREATE TABLE invoice ${columns}`,
  "INSERT INTO invoice (id, state) VALUES (4, 'open'), (3, 'open'), (2, 'open'), (1, 'open')",
];

const layoutChanges = Object.entries(layouts).flatMap(([from, before]) =>
  Object.entries(layouts).flatMap(([to, after]) =>
    from === to ? [] : [{ way: `from ${from} to ${to}`, before, after }],
  ),
);

for (const { way, before, after } of layoutChanges) {
  test(`changes find their rows in a table that was rebuilt ${way}`, () => {
    using group = new Trio(numbered(before));
    const { hub, berlin, paris } = group;
    group.write(berlin, "UPDATE invoice SET state = 'paid' WHERE id = 1", 'UPDATE invoice SET id = 7 WHERE id = 2');
    group.write(
      berlin,
      'DELETE FROM invoice WHERE id = 3',
      "INSERT INTO invoice (id, state, note) VALUES (5, 'new', 'x')",
    );
    group.write(paris, "UPDATE invoice SET note = 'paris' WHERE id = 1");
    group.write(hub, ...rebuild(after));
    paris.pull(hub);
    group.exchange();
    assertEverywhere(group, 'SELECT id, state, note FROM invoice ORDER BY id', [
      [1, 'paid', 'paris'],
      [4, 'open', null],
      [5, 'new', 'x'],
      [7, 'open', null],
    ]);
    assert.deepEqual(group.read(conflicts), []);
  });

  for (const isRestarted of [false, true]) {
    test(`the later write wins in a table that was rebuilt ${way}${isRestarted ? ', also after a restart' : ''}`, () => {
      using group = new Trio(numbered(before));
      const { hub, berlin, paris } = group;
      group.write(hub, "UPDATE invoice SET state = 'early' WHERE id < 3");
      group.write(paris, "UPDATE invoice SET state = 'paris' WHERE id = 2");
      group.write(berlin, "UPDATE invoice SET state = 'berlin' WHERE id <> 3");
      group.write(hub, "UPDATE invoice SET state = 'late' WHERE id = 4");
      group.write(hub, "UPDATE invoice SET state = 'open' WHERE id = 4");
      group.exchange([paris]);
      group.write(hub, ...rebuild(after));
      if (isRestarted) {
        hub.restart();
      }
      group.exchange();
      assertEverywhere(group, states, [['1 berlin'], ['2 berlin'], ['3 open'], ['4 open']]);
      assert.deepEqual(group.read('SELECT key, lost FROM quorate_conflicts ORDER BY key, id'), [
        ['{"id":1}', '{"state":"early"}'],
        ['{"id":2}', '{"state":"early"}'],
        ['{"id":2}', '{"state":"paris"}'],
        ['{"id":4}', '{"state":"berlin"}'],
      ]);
    });
  }

  test(`only the values of a dropped column are lost in a table that was rebuilt ${way}`, () => {
    using group = new Trio(numbered(before));
    group.write(group.berlin, "UPDATE invoice SET state = 'paid', note = 'x' WHERE id = 1");
    group.write(group.berlin, "INSERT INTO invoice (id, state) VALUES (5, 'new')");
    group.write(group.hub, ...rebuild(after.replace(', note TEXT', '')));
    group.write(group.hub, 'ALTER TABLE invoice RENAME COLUMN id TO number');
    group.exchange();
    assertEverywhere(group, "SELECT number FROM invoice WHERE state <> 'open' ORDER BY 1", [[1], [5]]);
    assert.deepEqual(group.read(conflicts), [['{"number":1}', 'dropped column', '{}', '{"note":"x"}']]);
  });
}

for (const [way, transactions] of Object.entries(rebuilds(`${withKey} WITHOUT ROWID`))) {
  test(`changes find their rows in a table that was rebuilt WITHOUT ROWID ${way}`, () => {
    using group = new Trio(invoices(withKey));
    payAndDelete(group);
    for (const statements of transactions) {
      group.write(group.hub, ...statements);
    }
    group.exchange();
    assertEverywhere(group, states, [['ada paid'], ['bob open'], ['di open'], ['ed new']]);
    assert.deepEqual(group.read(conflicts), []);
  });
}

for (const after of [layouts['no rowid'], layouts['the rowid as its key']]) {
  test(`a hidden rowid is not taken for a key of ${after}`, () => {
    using group = new Trio(numbered(layouts['a hidden rowid']));
    logsNoKeys(group.berlin);
    group.write(group.berlin, "UPDATE invoice SET state = 'paid' WHERE id = 1");
    group.write(group.paris, "INSERT INTO invoice (id, state) VALUES (NULL, 'none'), (5, 'new')");
    group.write(group.paris, 'UPDATE invoice SET id = NULL WHERE id = 2');
    group.write(group.hub, ...rebuild(after));
    group.exchange();
    assertEverywhere(group, states, [['1 open'], ['2 open'], ['3 open'], ['4 open'], ['5 new']]);
    assert.deepEqual(group.read('SELECT lost FROM quorate_conflicts'), [
      ['{"state":"paid"}'],
      ['{"state":"none","id":null,"note":null}'],
      ['{"id":null}'],
    ]);
  });
}

for (const [from, to] of [
  ['', 'WITHOUT ROWID'],
  ['WITHOUT ROWID', ''],
]) {
  test(`members take a table with a key of two columns that was rebuilt from ${from || 'rowids'} to ${to || 'rowids'}`, () => {
    const columns = '(id INTEGER, state TEXT, PRIMARY KEY (id, state))';
    using group = new Trio([`CREATE TABLE invoice ${columns} ${from}`]);
    group.write(group.berlin, "INSERT INTO invoice VALUES (1, 'berlin')");
    group.write(group.hub, "INSERT INTO invoice VALUES (2, 'before')");
    group.write(group.hub, ...rebuild(`${columns} ${to}`));
    group.write(group.hub, "INSERT INTO invoice VALUES (3, 'after')");
    group.exchange();
    assertEverywhere(group, states, [['1 berlin'], ['2 before'], ['3 after']]);
    assert.deepEqual(group.read(conflicts), []);
  });
}

test('deletions and inserts are not taken for new keys in a table that has got a hidden rowid', () => {
  using group = new Trio(invoices(`${withKey} WITHOUT ROWID`));
  group.write(group.berlin, "DELETE FROM invoice WHERE id < 'c'", "INSERT INTO invoice VALUES ('ed', 'open')");
  group.write(group.hub, "UPDATE invoice SET state = 'paid' WHERE id < 'c'");
  group.write(group.hub, ...rebuild(withKey));
  group.exchange();
  assertEverywhere(group, states, [['cy open'], ['di open'], ['ed open']]);
});

test('a conflict does not claim that its row has changed if a rebuild has changed the key', async () => {
  using group = new Trio(invoices('(id TEXT, state TEXT, note TEXT, PRIMARY KEY (id, state))'));
  group.write(group.berlin, "UPDATE invoice SET note = 'x' WHERE id = 'ada'");
  group.write(group.hub, ...rebuild('(id TEXT, state TEXT, note TEXT, PRIMARY KEY (state, id)) WITHOUT ROWID'));
  group.exchange();
  const read = async (sql: string) => group.read(sql) as unknown[][];
  const { obstacles } = await restorationOf(read, 'shop', (await read(conflictsSql)).map(conflictOf), false);
  assert.match(obstacles[0]?.message ?? '', /exists, but a migration has replaced the table or its key/);
  group.write(group.hub, ...(await forcedRestoration(group)).statements);
  assert.deepEqual(group.read("SELECT id FROM invoice WHERE note = 'x'", group.hub), [['ada']]);
});

test('the deletion of a row that the hub has refused is no further conflict after a rebuild', () => {
  const columns = '(id TEXT PRIMARY KEY, state TEXT, number UNIQUE)';
  using group = new Trio(invoices(columns));
  const { hub, berlin } = group;
  group.write(hub, ...rebuild(columns), "UPDATE invoice SET number = 1 WHERE id = 'ada'");
  group.write(berlin, "INSERT INTO invoice VALUES ('ed', 'new', 1)");
  group.write(berlin, "DELETE FROM invoice WHERE id = 'ed'");
  group.exchange();
  assert.deepEqual(group.read('SELECT rule FROM quorate_conflicts'), [['UNIQUE constraint failed: invoice.number']]);
});

test('a row with NULL in its key merges by its rowid, which is not taken for the key of another row', () => {
  using group = new Trio(['CREATE TABLE t (k INT PRIMARY KEY, v)', "INSERT INTO t VALUES (NULL, 'a'), (1, 'a')"]);
  group.write(group.berlin, "UPDATE t SET v = 'b' WHERE k IS NULL");
  group.write(group.hub, 'DELETE FROM t WHERE k = 1');
  group.write(group.hub, "INSERT INTO t VALUES (1, 'c')");
  group.exchange();
  assertEverywhere(group, 'SELECT v FROM t ORDER BY k', [['b'], ['c']]);
  assert.deepEqual(group.read(conflicts), []);
});

test('a deletion is a conflict if a rebuild has converted the keys', () => {
  using group = new Trio([
    'CREATE TABLE invoice (id INT PRIMARY KEY, state TEXT)',
    "INSERT INTO invoice VALUES (7, 'open')",
  ]);
  group.write(group.berlin, 'DELETE FROM invoice');
  group.write(group.hub, ...rebuild(withKey));
  group.exchange();
  assert.deepEqual(group.read(conflicts), [['{"id":7}', 'schema', null, null]]);
});

test('conflicts name the primary key', () => {
  using group = new Trio(invoices('(id TEXT PRIMARY KEY, state TEXT, note TEXT)'));
  group.write(group.hub, "DELETE FROM invoice WHERE id = 'ada'", 'ALTER TABLE invoice DROP COLUMN note');
  group.write(group.berlin, "UPDATE invoice SET state = 'paid' WHERE id = 'ada'");
  group.write(group.berlin, "UPDATE invoice SET note = 'x' WHERE id = 'bob'");
  group.exchange();
  group.write(group.berlin, "UPDATE invoice SET state = 'paid' WHERE id = 'cy'");
  group.write(group.hub, 'DROP TABLE invoice');
  group.exchange();
  assert.deepEqual(group.read('SELECT key, rule FROM quorate_conflicts'), [
    ['{"id":"ada"}', 'deleted'],
    ['{"id":"bob"}', 'dropped column'],
    ['{"id":"cy"}', 'schema'],
  ]);
});

test('updates without their key are merged with those of others, also after their member has replaced the row', () => {
  using group = new Trio(invoices('(id TEXT PRIMARY KEY, state TEXT, note TEXT)'));
  const { hub, berlin } = group;
  logsNoKeys(berlin);
  logsNoKeys(hub);
  group.write(berlin, "UPDATE invoice SET state = 'paid', note = 'berlin' WHERE id = 'ada'");
  group.write(hub, "UPDATE invoice SET note = 'hub' WHERE id = 'ada'");
  group.write(
    berlin,
    "REPLACE INTO invoice VALUES ('bob', 'new', NULL)",
    "UPDATE invoice SET note = 'a' WHERE id = 'bob'",
  );
  group.write(berlin, "UPDATE invoice SET state = 'paid' WHERE id = 'bob'");
  group.exchange();
  assertEverywhere(group, "SELECT * FROM invoice WHERE state = 'paid' ORDER BY id", [
    ['ada', 'paid', 'hub'],
    ['bob', 'paid', 'a'],
  ]);
  assert.deepEqual(group.read(conflicts), [['{"id":"ada"}', 'later', '{"note":"hub"}', '{"note":"berlin"}']]);
});

test('a new key of a parent moves the children whose key contains it', () => {
  using group = new Trio([
    'CREATE TABLE post (id TEXT PRIMARY KEY)',
    'CREATE TABLE tag (post TEXT REFERENCES post ON UPDATE CASCADE, name TEXT, PRIMARY KEY (post, name))',
    "INSERT INTO post VALUES ('a')",
    "INSERT INTO tag VALUES ('a', 'x')",
  ]);
  group.write(group.berlin, "UPDATE post SET id = 'b'");
  group.exchange();
  assertEverywhere(group, 'SELECT * FROM tag', [['b', 'x']]);
  assert.deepEqual(group.read(conflicts), []);
});

test('two new keys that differ only in letter case are one row, and the lost spelling is logged', () => {
  using group = new Trio(['CREATE TABLE t (k TEXT COLLATE NOCASE PRIMARY KEY, v)']);
  group.write(group.hub, "INSERT INTO t VALUES ('ADA', 1)");
  group.write(group.berlin, "INSERT INTO t VALUES ('ada', 1)");
  group.exchange();
  assertEverywhere(group, 'SELECT * FROM t', [['ada', 1]]);
  assert.deepEqual(group.read(conflicts), [['{"k":"ada"}', 'later', '{"k":"ada"}', '{"k":"ADA"}']]);
});

test('an update of the fifth and sixth column is not mistaken for one of the first', () => {
  using group = new Trio([
    'CREATE TABLE t (id INTEGER PRIMARY KEY, a, b, c, d, e, f)',
    'INSERT INTO t (id) VALUES (1)',
  ]);
  group.write(group.hub, 'UPDATE t SET a = 1');
  group.write(group.berlin, 'UPDATE t SET e = 5, f = 6');
  group.write(group.berlin, 'UPDATE t SET a = 2');
  group.exchange();
  assertEverywhere(group, 'SELECT a, e, f FROM t', [[2, 5, 6]]);
});

for (const [migration, name] of [
  [rebuild('(id TEXT, state TEXT NOT NULL)'), 'invoice'],
  [['ALTER TABLE invoice RENAME TO bill'], 'bill'],
] as const) {
  test(`a new row of ${name} does not get the automatic key of one that a migration has hidden on its member`, () => {
    using group = new Trio(invoices(withoutKey));
    const { hub, berlin } = group;
    group.write(hub, ...migration);
    group.write(berlin, "INSERT INTO invoice VALUES ('ed', 'new')");
    berlin.pull(hub);
    group.write(berlin, `INSERT INTO ${name} VALUES ('flo', 'new')`);
    group.exchange();
    assertEverywhere(group, states.replace('invoice', name), [...allOpen, ['ed new'], ['flo new']]);
  });
}

for (const isRestarted of [false, true]) {
  test(`a member shows its pending writes although the hub has their keys under other rowids${isRestarted ? ', also after a restart' : ''}`, () => {
    using group = new Trio(invoices(withKey));
    const { hub, berlin } = group;
    group.write(
      berlin,
      "INSERT INTO invoice VALUES ('ed', 'berlin')",
      "UPDATE invoice SET state = 'paid' WHERE id = 'ada'",
    );
    group.write(hub, "INSERT INTO quorate_resolvers VALUES ('invoice', '*', 'update-wins')");
    group.write(berlin, "DELETE FROM invoice WHERE id = 'bob'");
    group.write(hub, "REPLACE INTO invoice VALUES ('ada', 'hub'), ('bob', 'hub'), ('ed', 'hub')");
    berlin.pull(hub);
    assert.deepEqual(group.read(states, berlin), [['ada paid'], ['cy open'], ['di open'], ['ed berlin']]);
    if (isRestarted) {
      berlin.restart();
    }
    // All three writes lose, so the hub's log does not name these rows again.
    group.exchange();
    assertEverywhere(group, states, [['ada hub'], ['bob hub'], ['cy open'], ['di open'], ['ed hub']]);
  });
}

test('a pending row that a row of the hub has displaced follows the hub, also after a restart', () => {
  using group = new Trio(['CREATE TABLE t (k TEXT COLLATE NOCASE PRIMARY KEY, v) WITHOUT ROWID']);
  const { hub, berlin } = group;
  group.write(hub, "INSERT INTO t VALUES ('bob', 'hub')");
  group.write(berlin, "INSERT INTO t VALUES ('Bob', 'berlin')");
  berlin.pull(hub);
  berlin.restart();
  group.write(hub, "UPDATE t SET k = 'Bob'");
  berlin.pull(hub);
  assert.deepEqual(group.read('SELECT * FROM t', berlin), [['Bob', 'hub']]);
});
