/** Two inserts whose keys are equal only under a collation are one row, with the same later conflicts as for identical keys. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Trio } from './testing/merge-trio.ts';

const tables = {
  'a hidden rowid': 'CREATE TABLE t (k TEXT COLLATE NOCASE PRIMARY KEY, v)',
  'no rowid': 'CREATE TABLE t (k TEXT COLLATE NOCASE PRIMARY KEY, v) WITHOUT ROWID',
};
const removals = { deletes: 'DELETE FROM t', 'changes the key of': "UPDATE t SET k = 'cy'" };

for (const [kind, table] of Object.entries(tables)) {
  for (const key of ['bob', 'Bob']) {
    for (const restarts of [false, true]) {
      const setting = `with the key ${key} and ${kind}${restarts ? ', after a restart' : ''}`;

      /** Merges what Berlin has written so far, without sending it the result. */
      const mergeLastOfBerlin = ({ hub, berlin }: Trio) => {
        for (const record of berlin.records(berlin.lastTxId)) {
          hub.merge(berlin, record);
        }
        if (restarts) {
          hub.restart();
        }
      };

      for (const [removes, removal] of Object.entries(removals)) {
        test(`a value that a member never saw is logged when it ${removes} its joined row, ${setting}`, () => {
          using group = new Trio([table]);
          group.write(group.hub, 'ALTER TABLE t ADD COLUMN note');
          group.write(group.hub, "INSERT INTO t VALUES ('bob', 1, 'call back')");
          group.write(group.berlin, `INSERT INTO t VALUES ('${key}', 1)`);
          mergeLastOfBerlin(group);
          group.write(group.berlin, removal);
          group.exchange();
          assert.deepEqual(group.read("SELECT * FROM t WHERE k = 'bob'"), []);
          assert.deepEqual(group.read("SELECT lost ->> 'note' FROM quorate_conflicts WHERE rule = 'deleted'"), [
            ['call back'],
          ]);
        });
      }

      for (const value of [2, 3]) {
        test(`a joined insert of ${value} wins over an earlier update that is merged after it, ${setting}`, () => {
          using group = new Trio([table]);
          const { hub, berlin, paris } = group;
          group.write(hub, "INSERT INTO t VALUES ('bob', 1)");
          paris.pull(hub);
          // After this statement, the hub captures net effects, so that its log shows a new key as a deletion and an insert.
          group.write(hub, 'UPDATE OR REPLACE t SET v = 2');
          group.write(paris, 'UPDATE t SET v = 5');
          group.write(berlin, `INSERT INTO t VALUES ('${key}', ${value})`);
          mergeLastOfBerlin(group);
          group.exchange();
          assert.deepEqual(group.read('SELECT * FROM t'), [[key, value]]);
          // A known limit: from such a log alone, the hub cannot tell another spelling from another row.
          const rule = restarts && key === 'Bob' ? 'deleted' : 'later';
          assert.deepEqual(group.read("SELECT rule FROM quorate_conflicts WHERE lost ->> 'v' = 5"), [[rule]]);
        });
      }
    }
  }
}
