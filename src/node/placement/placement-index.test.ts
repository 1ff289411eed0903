import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { GroupConfig } from '../../cluster/interface.ts';
import { beginMove, exchangeMembers } from '../group-config/placement-rules.ts';
import { PlacementIndex } from './placement-index.ts';
import { groupConfig, groupMember, ledBy } from './testing/groups.ts';

const group = groupConfig('abc');
const moving = beginMove(group, { joining: ['d'], leaving: ['c'] }, groupConfig('abcd').members);
const moved = exchangeMembers(moving, { nodeId: 'a', term: 1 });

/** For each of four nodes, the digits are its copies, primaries, incoming and outgoing copies. */
function countsOf(index: PlacementIndex): string {
  const counts = [...'abcd'].map((id) => index.countsOf(id));
  return counts
    .map(({ copies, primaries, incoming, outgoing }) => `${copies}${primaries}${incoming}${outgoing}`)
    .join(' ');
}

test('the totals follow a database through a move and a failover', () => {
  const index = new PlacementIndex();
  index.update('other', ledBy('a', groupConfig('a')));
  const after = (config: GroupConfig, primary: string) => {
    index.update('shop', ledBy(primary, config));
    return [countsOf(index), [...index.moving], [...index.releasing]];
  };
  assert.deepEqual(after(group, 'a'), ['2200 1000 1000 0000', [], []]);
  assert.deepEqual(after(moving, 'a'), ['2200 1000 1001 1010', ['shop'], []]);
  assert.deepEqual(after(moved, 'a'), ['2200 1000 0001 1000', [], ['shop']]);
  assert.deepEqual(after(moved, 'd'), ['2100 1000 0001 1100', [], ['shop']]);
  assert.deepEqual(after({ ...moved, released: undefined }, 'c'), ['2100 1000 0000 1000', [], []]);
});

test('a database that is deleted or cannot be read leaves nothing behind', () => {
  for (const state of [ledBy('a', { ...moving, deleted: true }), { config: undefined, leader: undefined }, undefined]) {
    const index = new PlacementIndex();
    index.update('shop', ledBy('a', { ...moving, released: moved.released }));
    index.update('shop', state);
    assert.deepEqual(
      [countsOf(index), index.groups.size, index.moving.size, index.releasing.size],
      ['0000 0000 0000 0000', 0, 0, 0],
    );
  }
});

test('built-in databases, witnesses and members whose acknowledgements never count are left out', () => {
  const index = new PlacementIndex();
  index.update('systemdb', ledBy('a', group));
  index.update('defaultdb', ledBy('a', group));
  index.update(
    'shop',
    ledBy('a', groupConfig(['a', groupMember('b', { witness: true }), groupMember('c', { nosync: true })])),
  );
  assert.equal(countsOf(index), '1100 0000 0000 0000');
});

test('a heartbeat does not change the version, but a new primary does', () => {
  const index = new PlacementIndex();
  const versions = ['a', 'a', 'b'].map((primary) => {
    index.update('shop', ledBy(primary, group));
    return index.version;
  });
  assert.deepEqual(versions, [1, 1, 2]);
});

test('databases with the same members and primary are one kind, in whichever order the members are listed', () => {
  const index = new PlacementIndex();
  const put = (database: string, members: string, primary: string) =>
    index.update(database, ledBy(primary, groupConfig(members, { database })));
  const kinds = () => Array.from(index.kinds, (kind) => [...kind].join());
  put('one', 'abc', 'a');
  put('two', 'cba', 'a');
  put('three', 'abc', 'b');
  assert.deepEqual(kinds(), ['one,two', 'three']);
  put('three', 'abc', 'a');
  index.update('one', undefined);
  assert.deepEqual(kinds(), ['two,three']);
});

test('a learner outside a move counts as a running copy until it has its vote', () => {
  const index = new PlacementIndex();
  const copyingAfter = (config: GroupConfig) => {
    index.update('shop', ledBy('a', config));
    return [...index.copying];
  };
  assert.deepEqual(copyingAfter(groupConfig(['a', groupMember('b', { learner: true })])), ['shop']);
  assert.deepEqual(copyingAfter(moving), []);
  assert.deepEqual(copyingAfter(group), []);
});
