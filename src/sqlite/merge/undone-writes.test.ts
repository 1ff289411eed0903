/** Writes that their member undoes or repeats remove nothing of others without a conflict entry, with every kind of key. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { Trio } from './testing/merge-trio.ts';

const tables = {
  'an integer key': '(k INTEGER PRIMARY KEY, v)',
  'a hidden rowid': '(k INT PRIMARY KEY, v)',
  'no rowid': '(k INT PRIMARY KEY, v) WITHOUT ROWID',
};
const insert = (value: string, key = 1) => `INSERT INTO t VALUES (${key}, '${value}')`;
const set = (value: string) => `UPDATE t SET v = '${value}' WHERE k = 1`;
const remove = 'DELETE FROM t WHERE k = 1';

/** Runs transactions while the members are disconnected. Returns the rows, and the rule and lost values of each conflict. */
function merged(columns: string, before: readonly string[], writes: readonly (readonly string[])[]) {
  using group = new Trio([`CREATE TABLE t ${columns}`, ...before]);
  for (const [node, ...statements] of writes) {
    group.write(group[node as 'hub' | 'berlin' | 'paris'], ...statements);
  }
  group.exchange();
  const rows = group.read("SELECT k || ' ' || v FROM t ORDER BY k").flat();
  for (const node of [group.hub, group.berlin]) {
    assert.deepEqual(group.read("SELECT k || ' ' || v FROM t ORDER BY k", node).flat(), rows);
  }
  const conflicts = "SELECT key ->> 'k' || ' ' || rule || ' ' || ifnull(lost ->> 'v', '-') FROM quorate_conflicts";
  return { rows, lost: group.read(conflicts).flat() };
}

for (const [kind, columns] of Object.entries(tables)) {
  describe(`with ${kind}`, () => {
    test('an undone insert leaves a later row with the same key', () => {
      const writes = [
        ['berlin', insert('a')],
        ['berlin', remove],
        ['hub', insert('a')],
      ];
      assert.deepEqual(merged(columns, [], writes), { rows: ['1 a'], lost: ['1 later -'] });
    });

    test('an undone insert logs the earlier row that it removes', () => {
      const writes = [
        ['hub', insert('a')],
        ['berlin', insert('a')],
        ['berlin', remove],
      ];
      assert.deepEqual(merged(columns, [], writes), { rows: [], lost: ['1 deleted a'] });
    });

    test('an insert that its own transaction undoes changes nothing', () => {
      const writes = [
        ['hub', insert('a')],
        ['berlin', insert('b'), set('c'), remove],
      ];
      assert.deepEqual(merged(columns, [], writes), { rows: ['1 a'], lost: [] });
    });

    test('an insert that its own transaction undoes leaves an unmerged row that a migration has hidden', () => {
      using group = new Trio([`CREATE TABLE t ${columns}`]);
      const { hub, berlin } = group;
      group.write(berlin, insert('a'));
      group.write(hub, 'ALTER TABLE t RENAME TO u');
      berlin.pull(hub);
      group.write(berlin, "INSERT INTO u VALUES (1, 'b')", 'DELETE FROM u');
      group.exchange();
      for (const node of [hub, berlin]) {
        assert.deepEqual(group.read('SELECT v FROM u', node), [['a']]);
      }
      assert.deepEqual(group.read('SELECT rule FROM quorate_conflicts'), []);
    });

    test('a new key logs the row of another that it moves away', () => {
      const writes = [
        ['berlin', insert('a')],
        ['berlin', 'UPDATE t SET k = 2'],
        ['hub', insert('a')],
      ];
      assert.deepEqual(merged(columns, [], writes), { rows: ['2 a'], lost: ['1 deleted a'] });
    });

    test('a deletion logs the equal row that another member has inserted meanwhile', () => {
      using group = new Trio([`CREATE TABLE t ${columns}`]);
      const { hub, berlin, paris } = group;
      group.write(paris, insert('a'));
      group.write(berlin, insert('a'));
      group.exchange([berlin]);
      group.write(berlin, remove);
      group.exchange([paris]);
      group.exchange();
      assert.deepEqual(group.read("SELECT rule, lost ->> 'v' FROM quorate_conflicts", hub), [['deleted', 'a']]);
    });

    test('a deletion logs an update that was changed back', () => {
      const writes = [
        ['berlin', remove],
        ['hub', set('b')],
        ['hub', set('a')],
      ];
      assert.deepEqual(merged(columns, [insert('a')], writes), { rows: [], lost: ['1 deleted a'] });
    });

    test('a deletion logs a row that was replaced by an equal one', () => {
      const writes = [
        ['berlin', remove],
        ['hub', remove, insert('a')],
      ];
      assert.deepEqual(merged(columns, [insert('a')], writes), { rows: [], lost: ['1 deleted a'] });
    });

    test('a row that was replaced by an equal one is inserted again if the hub has deleted it', () => {
      const writes = [
        ['hub', remove],
        ['berlin', remove, insert('a')],
      ];
      assert.deepEqual(merged(columns, [insert('a')], writes), { rows: ['1 a'], lost: [] });
    });

    test('a replacement writes its unchanged values, too', () => {
      const writes = [
        ['hub', set('b')],
        ['berlin', remove, insert('a')],
      ];
      assert.deepEqual(merged(columns, [insert('a')], writes), { rows: ['1 a'], lost: ['1 later b'] });
    });

    test('a replacement after a changed key is merged', () => {
      const writes = [
        ['berlin', 'UPDATE t SET k = 9 WHERE k = 2'],
        ['berlin', remove, insert('b')],
      ];
      assert.deepEqual(merged(columns, [insert('a'), insert('a', 2)], writes), { rows: ['1 b', '9 a'], lost: [] });
    });
  });
}

test('a failed write on the hub does not make it forget an equal insert of a member', () => {
  using group = new Trio(['CREATE TABLE t (k INTEGER PRIMARY KEY, v)']);
  const { hub, berlin, paris } = group;
  group.write(berlin, insert('a'));
  group.exchange([berlin]);
  group.write(berlin, set('b'));
  group.write(paris, insert('a'));
  group.exchange([paris]);
  assert.throws(() => group.write(hub, insert('c')), { code: 'CONSTRAINT_VIOLATION' });
  group.exchange();
  assert.deepEqual(group.read('SELECT v, lost FROM t, quorate_conflicts'), [['a', '{"v":"b"}']]);
});
