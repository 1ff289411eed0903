/** A write can leave a value as it is on the hub. It must still count against the earlier writes that are merged after it. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Trio } from './testing/merge-trio.ts';

const tables = {
  'an integer key': 'CREATE TABLE t (k INTEGER PRIMARY KEY, state, amount)',
  'a hidden rowid': 'CREATE TABLE t (k INT PRIMARY KEY, state, amount)',
  'no rowid': 'CREATE TABLE t (k INT PRIMARY KEY, state, amount) WITHOUT ROWID',
};
const conflicts = "SELECT rule, kept ->> 'amount', lost ->> 'amount' FROM quorate_conflicts";

for (const [kind, table] of Object.entries(tables)) {
  for (const restarts of [false, true]) {
    const setting = `in a table with ${kind}${restarts ? ', after a restart' : ''}`;

    /** Merges the writes of Paris, and then the earlier ones of Berlin. */
    const mergeLaterFirst = (group: Trio) => {
      group.exchange([group.paris]);
      if (restarts) {
        group.hub.restart();
      }
      group.exchange();
    };

    test(`an insert that equals a newer row of the hub wins over an earlier update, ${setting}`, () => {
      using group = new Trio([table]);
      const { hub, berlin, paris } = group;
      group.write(hub, "INSERT INTO t VALUES (1, 'open', 1)");
      berlin.pull(hub);
      group.write(berlin, 'UPDATE t SET amount = 0');
      group.write(paris, "INSERT INTO t VALUES (1, 'paid', 1)");
      group.write(hub, "UPDATE t SET state = 'paid'");
      mergeLaterFirst(group);
      assert.deepEqual(group.read('SELECT * FROM t'), [[1, 'paid', 1]]);
      assert.deepEqual(group.read(conflicts), [['later', 1, 0]]);
    });

    for (const state of ['open', 'paid']) {
      test(`a row that is deleted and inserted again as ${state} wins over an earlier update, ${setting}`, () => {
        using group = new Trio([table, "INSERT INTO t VALUES (1, 'open', 1)"]);
        const { berlin, paris } = group;
        group.write(berlin, 'UPDATE t SET amount = 0');
        group.write(paris, 'DELETE FROM t', `INSERT INTO t VALUES (1, '${state}', 1)`);
        mergeLaterFirst(group);
        assert.deepEqual(group.read('SELECT * FROM t'), [[1, state, 1]]);
        assert.deepEqual(group.read(conflicts), [['later', 1, 0]]);
      });
    }

    test(`a row that is inserted again beside a change of the hub wins over an earlier update, ${setting}`, () => {
      using group = new Trio([table, "INSERT INTO t VALUES (1, 'open', 1)"]);
      const { hub, berlin, paris } = group;
      group.write(berlin, 'UPDATE t SET amount = 0');
      group.write(paris, 'DELETE FROM t', "INSERT INTO t VALUES (1, 'paid', 1)");
      group.write(hub, "UPDATE t SET state = 'paid'");
      mergeLaterFirst(group);
      assert.deepEqual(group.read('SELECT * FROM t'), [[1, 'paid', 1]]);
      assert.deepEqual(group.read(conflicts), [['later', 1, 0]]);
    });

    test(`a new row under a key that its transaction has freed is not changed by an earlier update, ${setting}`, () => {
      using group = new Trio([table, "INSERT INTO t VALUES (1, 'open', 1)"]);
      const { berlin, paris } = group;
      group.write(berlin, 'UPDATE t SET amount = 0');
      group.write(paris, 'UPDATE t SET k = 2', "INSERT INTO t VALUES (1, 'open', 1)");
      mergeLaterFirst(group);
      assert.deepEqual(group.read('SELECT * FROM t WHERE k = 1'), [[1, 'open', 1]]);
      assert.deepEqual(group.read("SELECT lost ->> 'amount' FROM quorate_conflicts"), [[0]]);
    });

    test(`a new row that its transaction inserts twice is not changed by an update of the deleted one, ${setting}`, () => {
      using group = new Trio([table, "INSERT INTO t VALUES (1, 'open', 1)"]);
      const { hub, berlin, paris } = group;
      // This merge makes the hub read its log before the deletion.
      group.write(paris, 'UPDATE t SET amount = 2');
      group.exchange();
      group.write(hub, 'DELETE FROM t');
      paris.pull(hub);
      group.write(paris, "INSERT INTO t VALUES (1, 'new', 1)", 'DELETE FROM t', "INSERT INTO t VALUES (1, 'newer', 1)");
      group.write(berlin, 'UPDATE t SET amount = 0');
      mergeLaterFirst(group);
      assert.deepEqual(group.read('SELECT * FROM t'), [[1, 'newer', 1]]);
      assert.deepEqual(group.read(conflicts), [['deleted', null, 0]]);
    });

    test(`a member that deletes its own equal row leaves the newer row of the hub, ${setting}`, () => {
      using group = new Trio([table]);
      const { hub, paris } = group;
      group.write(hub, "INSERT INTO t VALUES (1, 'open', 1)");
      group.write(paris, "INSERT INTO t VALUES (1, 'paid', 1)");
      const inserts = paris.records(paris.lastTxId);
      group.write(paris, 'DELETE FROM t');
      group.write(hub, "UPDATE t SET state = 'paid'");
      hub.merge(paris, ...inserts);
      if (restarts) {
        hub.restart();
      }
      group.exchange();
      assert.deepEqual(group.read('SELECT * FROM t'), [[1, 'paid', 1]]);
      assert.deepEqual(group.read(conflicts), [['later', 1, null]]);
    });
  }
}

test('rows that are inserted again with exchanged unique values win over an earlier update', () => {
  using group = new Trio([
    'CREATE TABLE t (k INT PRIMARY KEY, name UNIQUE, amount)',
    "INSERT INTO t VALUES (1, 'ada', 1), (2, 'bob', 1)",
  ]);
  group.write(group.berlin, 'UPDATE t SET amount = 0 WHERE k = 1');
  group.write(group.paris, 'DELETE FROM t', "INSERT INTO t VALUES (2, 'ada', 1), (1, 'bob', 1)");
  group.exchange([group.paris, group.berlin]);
  assert.deepEqual(group.read('SELECT * FROM t WHERE k = 1'), [[1, 'bob', 1]]);
  assert.deepEqual(group.read(conflicts), [['later', 1, 0]]);
});
