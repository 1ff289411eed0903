import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { ClusterPlacement, GroupConfig, GroupMember, PlacementRule } from '../../../cluster/interface.ts';
import { chooseFirstPrimary, chooseMembers } from './new-members.ts';
import { NodePresence } from './node-presence.ts';
import { PlacementIndex } from './placement-index.ts';
import { describeMembers, groupConfig, groupMember, ledBy } from './testing/groups.ts';
import { equalNodes, ModelCluster, plannedDatabase } from './testing/model-cluster.ts';

/** The nodes of a cluster with three copies, on which databases are created. */
class Creator {
  readonly index = new PlacementIndex();
  readonly away = new Set<string>();
  readonly full = new Set<string>();
  readonly presence = new NodePresence({ nowMs: () => 0, monotonicMs: () => 0 }, (id) => !this.away.has(id));
  readonly systemGroup: GroupConfig;

  constructor(members: Iterable<string | GroupMember>, clusterPlacement: ClusterPlacement = { copies: 3 }) {
    this.systemGroup = groupConfig(members, { clusterPlacement });
  }

  isFull(nodeId: string): boolean {
    return this.full.has(nodeId);
  }

  /** Returns the ids of the members, with the primary first. */
  create(rule?: PlacementRule): string[] {
    const database = { name: `db${this.index.groups.size}`, rule };
    const { nodeId } = chooseFirstPrimary(this, this.systemGroup, database);
    const members = chooseMembers(this, this.systemGroup, database, nodeId);
    this.index.update(database.name, ledBy(nodeId, groupConfig(members)));
    return [nodeId, ...members.map((member) => member.nodeId).filter((id) => id !== nodeId)];
  }
}

const inZones = [...'abcde'].map((id, index) =>
  groupMember(id, { zone: ['eu', 'eu', 'us', 'us', 'asia'][index] ?? '' }),
);

function creatorFor(cluster: ModelCluster): Creator {
  return new Creator(cluster.nodes.values().map(({ id, zone }) => groupMember(id, { zone })));
}

test('new databases are spread so evenly that the planner moves nothing after any of them', () => {
  for (const zones of [1, 2, 3, 4]) {
    for (const size of [3, 4, 5, 6, 7, 9]) {
      const cluster = new ModelCluster(equalNodes(size, zones));
      const creator = creatorFor(cluster);
      for (let index = 0; index < 100; index++) {
        cluster.databases.set(`db${index}`, plannedDatabase(`db${index}`, creator.create()));
        assert.deepEqual(cluster.plan().moves, [], `database ${index} on ${size} nodes in ${zones} zones`);
      }
    }
  }
});

test('the planner evens out a cluster whose databases were created one by one, after a drain and a loss', () => {
  for (const size of [6, 7, 12, 31]) {
    const cluster = new ModelCluster(equalNodes(size));
    const creator = creatorFor(cluster);
    for (let index = 0; index < 50 * size; index++) {
      cluster.databases.set(`db${index}`, plannedDatabase(`db${index}`, creator.create()));
    }
    for (const [id, change] of [
      ['n0', { drain: 'copies' }],
      ['n4', { presence: 'lost' }],
    ] as const) {
      cluster.changeNode(id, change);
      cluster.settle();
      for (const kind of ['copies', 'primaries'] as const) {
        const loads = [...cluster.loads(kind).values()];
        assert.ok(Math.max(...loads) <= 1.1 * Math.min(...loads), `${kind}: ${loads}`);
      }
    }
  }
});

test('the copies are in different zones, and never outside the zones of the database', () => {
  assert.deepEqual(new Creator(inZones).create(), ['a', 'c', 'e']);
  assert.deepEqual(new Creator(inZones).create({ zones: ['us'] }), ['c', 'd']);
  assert.deepEqual(new Creator(inZones, {}).create({ zones: ['us', 'asia'] }), ['c', 'd', 'e']);
  assert.deepEqual(new Creator(inZones).create({ copies: 1 }), ['a']);
});

test('a node that is away, full or drained gets no new database while others can', () => {
  const creator = new Creator('abcdef', { copies: 3, drains: { c: 'primaries' } });
  creator.away.add('a');
  creator.full.add('b');
  assert.deepEqual(creator.create(), ['d', 'e', 'f']);
});

test('a node that is away gets a copy if too few others run', () => {
  const creator = new Creator('abc');
  creator.away.add('a');
  assert.deepEqual(creator.create(), ['b', 'a', 'c']);
});

test('where all nodes keep everything, only one whose copies are drained gets none', () => {
  assert.deepEqual(new Creator('abcd', { drains: { a: 'primaries', b: 'copies' } }).create(), ['c', 'a', 'd']);
});

test('the first primary has the highest priority, may lead, and is one of the candidates', () => {
  assert.equal(new Creator(['a', groupMember('b', { priority: 1 })]).create()[0], 'b');
  assert.equal(
    new Creator([groupMember('a', { nofailover: true }), groupMember('b', { nosync: true }), 'c']).create()[0],
    'c',
  );
  const creator = new Creator('abc');
  assert.equal(chooseFirstPrimary(creator, creator.systemGroup, { name: 'shop', rule: undefined }, ['c']).nodeId, 'c');
});

test('the node that creates a database has a copy, and is refused outside its zones', () => {
  const creator = new Creator(inZones);
  const membersOn = (nodeId: string, rule?: PlacementRule) =>
    describeMembers({ members: chooseMembers(creator, creator.systemGroup, { name: 'shop', rule }, nodeId) });
  assert.equal(membersOn('d'), 'a d e');
  assert.throws(() => membersOn('a', { zones: ['us'] }), { code: 'INVALID_ARGUMENT' });
  assert.throws(() => creator.create({ zones: ['africa'] }), { code: 'UNAVAILABLE' });
});
