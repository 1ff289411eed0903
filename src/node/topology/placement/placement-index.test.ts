import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { GroupConfig } from '../../../cluster/interface.ts';
import { beginMove, exchangeMembers } from '../../basics/group-config/placement-rules.ts';
import { PlacementIndex } from './placement-index.ts';
import { groupConfig, groupMember, ledBy } from './testing/groups.ts';

const group = groupConfig('abc');
const moving = beginMove(group, { joining: ['d'], leaving: ['c'] }, groupConfig('abcd').members);
const moved = exchangeMembers(moving, { nodeId: 'a', term: 1 });

/** The counts of the nodes a to d, without zeros and without nodes that have nothing. */
function countsOf(index: PlacementIndex) {
  const nodes = [...'abcd'].flatMap((id) => {
    const counts = Object.entries(index.countsOf(id)).filter(([, count]) => count !== 0);
    return counts.length === 0 ? [] : [[id, Object.fromEntries(counts)]];
  });
  return Object.fromEntries(nodes);
}

test('the totals follow a database through a move and a failover', async (t) => {
  const index = new PlacementIndex();
  index.update('other', ledBy('a', groupConfig('a')));
  const leadsBoth = { copies: 2, primaries: 2 };
  const leadsOther = { copies: 2, primaries: 1 };
  const replica = { copies: 1 };

  await t.test('before the move, each member has a copy', () => {
    index.update('shop', ledBy('a', group));
    assert.deepEqual(countsOf(index), { a: leadsBoth, b: replica, c: replica });
    assert.deepEqual([...index.moving], []);
    assert.deepEqual([...index.releasing], []);
  });

  await t.test('during the move, the old and the new copy both count', () => {
    index.update('shop', ledBy('a', moving));
    assert.deepEqual(countsOf(index), {
      a: leadsBoth,
      b: replica,
      c: { copies: 1, outgoing: 1 },
      d: { copies: 1, incoming: 1 },
    });
    assert.deepEqual([...index.moving], ['shop']);
    assert.deepEqual([...index.releasing], []);
  });

  await t.test('a released copy is only outgoing', () => {
    index.update('shop', ledBy('a', moved));
    assert.deepEqual(countsOf(index), { a: leadsBoth, b: replica, c: { outgoing: 1 }, d: replica });
    assert.deepEqual([...index.moving], []);
    assert.deepEqual([...index.releasing], ['shop']);
  });

  await t.test('a failover moves the primary to the new member', () => {
    index.update('shop', ledBy('d', moved));
    assert.deepEqual(countsOf(index), {
      a: leadsOther,
      b: replica,
      c: { outgoing: 1 },
      d: { copies: 1, primaries: 1 },
    });
    assert.deepEqual([...index.moving], []);
    assert.deepEqual([...index.releasing], ['shop']);
  });

  await t.test('a former member without a copy does not count, even as primary', () => {
    index.update('shop', ledBy('c', { ...moved, released: undefined }));
    assert.deepEqual(countsOf(index), { a: leadsOther, b: replica, d: replica });
    assert.deepEqual([...index.moving], []);
    assert.deepEqual([...index.releasing], []);
  });
});

test('a database that is deleted or cannot be read leaves nothing behind', () => {
  for (const state of [ledBy('a', { ...moving, deleted: true }), { config: undefined, leader: undefined }, undefined]) {
    const index = new PlacementIndex();
    index.update('shop', ledBy('a', { ...moving, released: moved.released }));
    index.update('shop', state);
    assert.deepEqual([countsOf(index), index.groups.size, index.moving.size, index.releasing.size], [{}, 0, 0, 0]);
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
  assert.deepEqual(countsOf(index), { a: { copies: 1, primaries: 1 } });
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
