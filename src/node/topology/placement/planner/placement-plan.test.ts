import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { RandomSource } from '../../../../../test/random-source.ts';
import { hasDefaultSeeds, seedRange } from '../../../../../test/seeds.ts';
import { equalNodes, ModelCluster, plannedDatabase, plannedNode } from '../testing/model-cluster.ts';
import { planPlacement } from './placement-plan.ts';
import type { Move, PlannedDatabase, PlannedNode } from './types.ts';

const gibibyte = 2 ** 30;
const firstThree = ['n0', 'n1', 'n2'];

function manyDatabases(count: number, members: readonly string[], change: Partial<PlannedDatabase> = {}) {
  return Array.from({ length: count }, (_, index) => plannedDatabase(`db${index}`, members, change));
}

/** Plans for one database. The nodes are named by letters, and `changes` says how they differ from a running one. */
function planOne(
  ids: string,
  changes: Record<string, Partial<PlannedNode>>,
  members: string,
  rule: Partial<PlannedDatabase> = {},
) {
  const nodes = [...ids].map((id) => plannedNode(id, changes[id]));
  const { moves, obstacles } = planPlacement(nodes, [plannedDatabase('db', [...members], rule)]);
  const describeMove = ({ reason, joining, leaving, primary }: Move) =>
    [
      reason,
      ...joining.map((id) => `+${id}`),
      ...leaving.map((id) => `-${id}`),
      ...(primary ? [`>${primary}`] : []),
    ].join(' ');
  return [...moves.map(describeMove), ...obstacles.map(({ cause }) => cause)].join(', ');
}

function assertWithinTenPercent(loads: Iterable<number>): void {
  const all = [...loads];
  assert.ok(Math.max(...all) <= 1.1 * Math.min(...all), `uneven: ${all}`);
}

function assertEven(cluster: ModelCluster): void {
  assertWithinTenPercent(cluster.loads('copies').values());
  assertWithinTenPercent(cluster.loads('primaries').values());
}

function sum(numbers: Iterable<number>): number {
  return [...numbers].reduce((total, one) => total + one, 0);
}

function copiedBy(moves: readonly Move[]): number {
  return sum(moves.map(({ joining }) => joining.length));
}

/** No plan gets from one load to the other with fewer steps. */
function gainOf(before: ReadonlyMap<string, number>, after: ReadonlyMap<string, number>): number {
  return sum(after.entries().map(([id, load]) => Math.max(0, load - (before.get(id) ?? 0))));
}

describe('copies', () => {
  test('a database gets as many copies as its rule says, and without a rule it stays', () => {
    assert.equal(planOne('abcd', {}, 'a', { copies: 3 }), 'repair +b +c');
    assert.equal(planOne('abcd', {}, 'dabc', { copies: 3, isPrimaryPinned: true }), 'copies -a');
    assert.equal(planOne('abcd', {}, 'ab', { copies: 'all' }), 'copies +c +d');
    assert.equal(planOne('abcd', {}, 'ab', { copies: 'unchanged' }), '');
    assert.equal(planOne('ab', {}, 'ab', { copies: 3 }), 'no-node');
  });

  test('copies go to different zones where possible', () => {
    const zones = { a: { zone: 'x' }, b: { zone: 'x' }, c: { zone: 'y' }, d: { zone: 'y' }, e: { zone: 'z' } };
    assert.equal(planOne('abcde', zones, 'a', { copies: 3 }), 'repair +c +e');
    assert.equal(planOne('abcde', zones, 'cab'), 'zones +e -a');
    assert.equal(planOne('abcd', zones, 'cab'), '');
  });

  test('a restriction to zones moves copies there, and is not broken for a repair', () => {
    const zones = { a: { zone: 'eu' }, b: { zone: 'eu' }, c: { zone: 'us' }, d: { zone: 'us' } };
    assert.equal(planOne('abcd', zones, 'ac', { zones: ['eu'] }), 'zones +b -c');
    assert.equal(planOne('abcd', zones, 'abcd', { zones: ['eu'], copies: 'all' }), 'zones -c -d');
    assert.equal(
      planOne('abcd', { ...zones, b: { zone: 'eu', presence: 'lost' } }, 'ab', { zones: ['eu'] }),
      'no-node',
    );
    assert.equal(planOne('abcd', zones, 'ab', { zones: ['asia'], copies: 'all' }), 'no-node');
  });

  test('an embedded node gets and keeps the databases that its application opens', () => {
    assert.equal(planOne('abcd', {}, 'bac', { pinnedNodes: ['d', 'b'] }), 'copies +d -a');
    const cluster = new ModelCluster(equalNodes(6), manyDatabases(60, firstThree, { pinnedNodes: ['n1'] }));
    cluster.settle();
    assert.equal(cluster.loads('copies').get('n1'), 60);
  });

  test('a database that is linked, unavailable or moving keeps its copies', () => {
    const drained = { b: { drain: 'copies' } } as const;
    assert.equal(planOne('abcd', drained, 'abc', { hold: 'linked' }), 'linked');
    assert.equal(planOne('abcd', drained, 'bac', { hold: 'linked' }), 'drain >a, linked');
    assert.equal(planOne('abcd', drained, 'bac', { hold: 'unavailable' }), 'unavailable');
    assert.equal(planOne('abcd', drained, 'bac', { hold: 'moving' }), '');
  });

  test('a new node gets its share of the bytes, but no large database while small ones suffice', () => {
    const growing = manyDatabases(1_000, firstThree).map((database, index) => ({ ...database, bytes: index }));
    const large = plannedDatabase('large', firstThree, { bytes: 5 * gibibyte });
    const moves = new ModelCluster(equalNodes(4), [large, ...growing]).settle();
    assertWithinTenPercent([sum(moves.map(({ bytes }) => bytes)), 0.75 * sum(growing.map(({ bytes }) => bytes))]);
  });

  test('a new node gets a copy even if there are only two databases', () => {
    assert.equal(copiedBy(new ModelCluster(equalNodes(4), manyDatabases(2, firstThree)).settle()), 1);
  });
});

describe('primaries', () => {
  for (const copies of ['all', 'unchanged', 3] as const) {
    test(`they are spread with ${copies} copies, and again after a node has returned`, () => {
      const cluster = new ModelCluster(equalNodes(3), manyDatabases(60, firstThree, { copies }));
      assert.equal(cluster.settle().length, 40);
      cluster.changeNode('n1', { drain: 'primaries' });
      const moves = cluster.settle();
      assert.deepEqual([moves.length, copiedBy(moves), ...cluster.loads('primaries').values()], [20, 0, 30, 30]);
      cluster.changeNode('n1', { drain: undefined });
      assert.equal(cluster.settle().length, 20);
      assertEven(cluster);
    });
  }

  test('they are spread although a lost node is still a member', () => {
    const cluster = new ModelCluster(equalNodes(3), manyDatabases(60, firstThree, { copies: 'all' }));
    cluster.changeNode('n2', { presence: 'lost' });
    cluster.settle();
    assertEven(cluster);
  });

  test('a chosen primary and one with a higher priority keep their copy and their role when nodes join', () => {
    for (const rule of [{ isPrimaryPinned: true }, { priorities: new Map([['n0', 5]]) }]) {
      const cluster = new ModelCluster(equalNodes(6), manyDatabases(60, firstThree, rule));
      assert.notEqual(cluster.settle().length, 0);
      assert.equal(cluster.loads('primaries').get('n0'), 60);
    }
  });

  test('a chosen primary stays when the copies become fewer or are spread over zones', () => {
    assert.equal(planOne('abc', {}, 'abc', { copies: 1, isPrimaryPinned: true }), 'copies -b -c');
    assert.equal(planOne('abc', { c: { zone: 'x' } }, 'ab', { isPrimaryPinned: true }), 'zones +c -b');
  });

  test('a node with a priority for all databases gives up copies, and leads those that it keeps', () => {
    const cluster = new ModelCluster(
      equalNodes(6),
      manyDatabases(60, firstThree, { priorities: new Map([['n0', 5]]) }),
    );
    cluster.changeNode('n0', { priority: 5 });
    cluster.settle();
    assert.deepEqual([cluster.loads('copies').get('n0'), cluster.loads('primaries').get('n0')], [30, 30]);
  });

  test('primaries are evened out through a third node if the fullest shares no database with the emptiest', () => {
    const groups = ['ab', 'ab', 'ab', 'ab', 'bc', 'bc', 'bc', 'cb'];
    const cluster = new ModelCluster(
      [...'abc'].map((id) => plannedNode(id)),
      groups.map((members, index) => plannedDatabase(`db${index}`, [...members], { copies: 'unchanged' })),
    );
    cluster.settle();
    assert.deepEqual([...cluster.loads('primaries').values()], [3, 3, 2]);
  });

  test('a new node that must not lead gets copies, but no primary', () => {
    const cluster = new ModelCluster(equalNodes(4), manyDatabases(60, firstThree));
    cluster.changeNode('n3', { priority: -Infinity });
    cluster.settle();
    assert.deepEqual([cluster.loads('copies').get('n3'), cluster.loads('primaries').get('n3')], [45, 0]);
  });
});

describe('repair', () => {
  test('the copies of a node are replaced when it is lost or removed, and not while it is away', () => {
    assert.equal(planOne('abcd', { b: { presence: 'away' } }, 'abc'), '');
    assert.equal(planOne('abcd', { b: { presence: 'lost' } }, 'abc'), 'repair +d -b');
    assert.equal(planOne('acd', {}, 'bac'), 'repair +d -b >a');
  });

  test('nothing moves while more than a third of the nodes are away', () => {
    const cluster = new ModelCluster(equalNodes(6), manyDatabases(30, firstThree));
    cluster.changeNode('n0', { presence: 'lost' });
    cluster.changeNode('n5', { presence: 'away' });
    assert.equal(cluster.plan().moves.length, 30);
    cluster.changeNode('n4', { presence: 'away' });
    assert.deepEqual(cluster.plan(), { moves: [], obstacles: [], isSuspended: true });
  });

  test('the databases of a lost node for which there is no room are obstacles', () => {
    for (const room of [{ roomBytes: 4_500 }, { roomDatabases: 4 }]) {
      const cluster = new ModelCluster(equalNodes(4), manyDatabases(10, firstThree, { isPrimaryPinned: true }));
      cluster.changeNode('n1', { presence: 'lost' });
      cluster.changeNode('n3', room);
      assert.equal(cluster.settle().length, 4);
      assert.deepEqual(
        cluster.plan().obstacles.map(({ cause }) => cause),
        Array(6).fill('no-node'),
      );
    }
  });

  test('a repair gets scarce room before a drain, and comes first in the plan', () => {
    const nodes = [
      plannedNode('a'),
      plannedNode('b', { drain: 'copies' }),
      plannedNode('c', { presence: 'lost' }),
      plannedNode('d', { roomDatabases: 1 }),
    ];
    const { moves } = planPlacement(nodes, [plannedDatabase('one', ['b', 'a']), plannedDatabase('two', ['a', 'c'])]);
    assert.deepEqual(
      moves.map(({ database, joining }) => [database, joining]),
      [
        ['two', ['d']],
        ['one', []],
      ],
    );
  });

  test('a node that has not deleted its former copy gets no new one', () => {
    assert.equal(planOne('abcde', { b: { presence: 'lost' } }, 'abc', { excludedNodes: ['d'] }), 'repair +e -b');
  });

  test('a full disk gives up its largest databases, and no more than it must', () => {
    const sizes = [1, 5, 2].map((size) => plannedDatabase(`db${size}`, ['a'], { bytes: size * gibibyte }));
    const cluster = new ModelCluster([plannedNode('a', { roomBytes: -6 * gibibyte }), plannedNode('b')], sizes);
    assert.deepEqual(
      cluster.settle().map(({ database, reason }) => `${database} ${reason}`),
      ['db5 disk', 'db2 disk'],
    );
  });

  test('a full disk keeps its small databases if a large one can leave in the next plan', () => {
    const nodes = [
      plannedNode('a', { roomBytes: -gibibyte }),
      plannedNode('b', { roomBytes: gibibyte }),
      plannedNode('c', { roomBytes: 0 }),
    ];
    const cluster = new ModelCluster(nodes, [
      plannedDatabase('surplus', ['c', 'b'], { copies: 1, bytes: 2 * gibibyte, isPrimaryPinned: true }),
      plannedDatabase('large', ['a'], { bytes: 2 * gibibyte }),
      ...manyDatabases(100, ['a']),
    ]);
    const { returns } = converge(cluster, new RandomSource(1), 1);
    assert.equal(returns.copies, 0);
    assert.deepEqual(cluster.databases.get('large')?.members, ['b']);
  });

  test('a move for balance leaves room on the disk', () => {
    const nodes = [plannedNode('a'), plannedNode('b', { roomBytes: 2.1 * gibibyte })];
    assert.equal(new ModelCluster(nodes, manyDatabases(10, ['a'], { bytes: gibibyte })).settle().length, 1);
  });
});

describe('drain', () => {
  test('it moves the primaries alone or with the copies, also chosen ones, and by priority', () => {
    assert.equal(planOne('abcd', { a: { drain: 'primaries' } }, 'abc', { isPrimaryPinned: true }), 'drain >b');
    const priorities = new Map([
      ['a', 9],
      ['c', 1],
    ]);
    assert.equal(planOne('abcd', { a: { drain: 'copies' } }, 'abc', { priorities }), 'drain +d -a >c');
  });

  test('the plan has the bytes that are copied', () => {
    const { moves } = planPlacement(equalNodes(3), [plannedDatabase('db', ['n0'], { copies: 3, bytes: 700 })]);
    assert.deepEqual(
      moves.map(({ bytes }) => bytes),
      [1_400],
    );
  });

  test('a copy stays if no node can replace it, but the primary moves', () => {
    assert.equal(planOne('abc', { a: { drain: 'copies' } }, 'abc'), 'drain >b, no-node');
  });

  test('a member that is away does not take the place of a drained one', () => {
    assert.equal(
      planOne('abcd', { b: { drain: 'copies' }, c: { presence: 'away' } }, 'abc', { copies: 2 }),
      'drain +d -b',
    );
  });

  test('a primary stays if no other member may lead', () => {
    const priorities = new Map([['b', undefined]]);
    assert.equal(planOne('abc', { a: { drain: 'primaries' } }, 'ab', { priorities }), 'no-primary');
    assert.equal(
      planOne('abc', { a: { drain: 'copies' }, c: { priority: -Infinity } }, 'ab', { priorities }),
      'no-primary',
    );
  });
});

function pickSome<Item>(random: RandomSource, items: readonly Item[], count: number): Item[] {
  const remaining = [...items];
  return Array.from({ length: count }, () => remaining.splice(random.int(0, remaining.length - 1), 1)).flat();
}

/** Records whether a cluster meets a goal of economy. The planner is a heuristic, and misses these in rare clusters (../DESIGN.md). */
type Goal = (isMet: boolean, miss: string) => void;

/** How many clusters of one test may miss a goal. Those of the default seeds are known to meet all. */
const maxMissingClusters = hasDefaultSeeds ? 0 : 2;

/** Runs a check for many seeds, and names those that fail. Its assertions must hold for every seed, its goals for nearly all. */
function forSeeds(seeds: readonly number[], check: (random: RandomSource, goal: Goal) => void): void {
  const misses = new Map<number, string>();
  for (const seed of seeds) {
    try {
      check(new RandomSource(seed), (isMet, miss) => {
        if (!isMet) {
          misses.set(seed, `seed ${seed}: ${miss}`);
        }
      });
    } catch (cause) {
      throw new Error(`seed ${seed}: ${(cause as Error).message}`, { cause });
    }
  }
  assert.ok(misses.size <= maxMissingClusters, [...misses.values()].join('; '));
}

function randomNode(random: RandomSource, zones: readonly string[], shortage: number): PlannedNode {
  return plannedNode(random.name('n'), {
    zone: random.pick(zones),
    presence: random.chance(0.15) ? random.pick(['away', 'lost']) : 'up',
    drain: random.chance(0.15) ? random.pick(['primaries', 'copies']) : undefined,
    roomBytes: (random.chance(shortage) ? random.int(-3, 10) : 1_000) * gibibyte,
    roomDatabases: random.chance(shortage / 3) ? random.int(0, 5) : 1_000,
    priority: random.chance(0.1) ? random.pick([-Infinity, 1]) : undefined,
  });
}

function randomDatabase(random: RandomSource, ids: readonly string[], zones: readonly string[]): PlannedDatabase {
  const sometimes = <Value>(value: Value) => (random.chance(0.12) ? value : undefined);
  const members = pickSome(random, ids, random.int(1, 4));
  return plannedDatabase(random.name('db'), members, {
    bytes: random.pick([0, 1e3, 1e6, 1e8, 2e9]),
    copies: random.pick([1, 2, 3, 3, 3, 3, 5, 'all', 'unchanged'] as const),
    zones: sometimes(pickSome(random, zones, random.int(1, 2))),
    pinnedNodes: sometimes([random.pick(ids)]),
    excludedNodes: sometimes([random.pick(ids)].filter((id) => !members.includes(id))),
    priorities: sometimes(new Map(members.map((id) => [id, random.pick([0, 1, 2, undefined])]))),
    isPrimaryPinned: sometimes(true),
    hold: sometimes(random.pick(['moving', 'unavailable', 'linked'] as const)),
  });
}

/** A cluster in which anything may be wrong. @param shortage the probability that a disk is short of room */
function randomCluster(random: RandomSource, shortage = 0.3): ModelCluster {
  const zones = ['x', 'y', 'z', 'w'].slice(0, random.int(1, 4));
  const nodes = Array.from({ length: random.int(3, 10) }, () => randomNode(random, zones, shortage));
  const ids = nodes.map(({ id }) => id).slice(0, random.int(3, 10));
  return new ModelCluster(
    nodes,
    Array.from({ length: random.int(1, 80) }, () => randomDatabase(random, ids, zones)),
  );
}

/** Counts the copies and primaries that return to a node that they have left. */
class Returns {
  copies = 0;
  primaries = 0;
  readonly #left = new Set<string>();

  record({ databases }: ModelCluster, moves: readonly Move[]): void {
    for (const { database, joining, leaving, primary } of moves) {
      this.copies += joining.filter((id) => this.#left.has(`${database} on ${id}`)).length;
      this.primaries += Number(this.#left.has(`${database} led by ${primary}`));
      for (const id of leaving) {
        this.#left.add(`${database} on ${id}`);
      }
      primary && this.#left.add(`${database} led by ${databases.get(database)?.primary}`);
    }
  }
}

/** Plans until nothing is left, and carries out about `share` of the moves of each plan. */
function converge(cluster: ModelCluster, random: RandomSource, share: number) {
  const returns = new Returns();
  const applied: Move[] = [];
  let plans = 0;
  for (let { moves } = cluster.plan(); moves.length > 0; { moves } = cluster.plan()) {
    assert.ok(++plans <= (share === 1 ? 6 : 100), 'the plans do not end');
    const some = pickSome(random, moves, Math.ceil(share * moves.length));
    returns.record(cluster, some);
    cluster.apply(some);
    applied.push(...some);
  }
  return { plans, returns, moves: applied };
}

/** Equal nodes whose databases are spread at random, and then balanced. */
function balancedCluster(random: RandomSource, nodes: readonly PlannedNode[], count: number): ModelCluster {
  const zones = [...Map.groupBy(nodes, ({ zone }) => zone).values()];
  const members = () =>
    zones.length < 3 ? pickSome(random, nodes, 3) : pickSome(random, zones, 3).map((zone) => random.pick(zone));
  const databases = Array.from({ length: count }, (_, index) =>
    plannedDatabase(
      `db${index}`,
      members().map(({ id }) => id),
      { bytes: random.int(1e4, 1e7) },
    ),
  );
  const cluster = new ModelCluster(nodes, databases);
  cluster.settle();
  return cluster;
}

describe('random clusters', () => {
  // A surplus copy that leads the database may have to give up its role in one plan, and leave in the next.
  test('no move breaks a rule, and with enough room two plans leave nothing to move and nothing returns', () => {
    forSeeds(seedRange(400), (random, goal) => {
      const { plans, returns } = converge(randomCluster(random, 0), random, 1);
      goal(plans <= 2, `${plans} plans`);
      goal(returns.copies + returns.primaries === 0, JSON.stringify(returns));
    });
  });

  test('a drained node does not keep a surplus copy for a pinned primary that it gives up', () => {
    const random = new RandomSource(611_819_480);
    assert.equal(converge(randomCluster(random, 0), random, 1).returns.copies, 0);
  });

  // A node that has got room by one plan takes part in the next, and may then get back a database that it has given up.
  test('with full disks, three plans leave nothing to move, and hardly any database returns', () => {
    forSeeds(seedRange(400), (random, goal) => {
      const { plans, returns } = converge(randomCluster(random), random, 1);
      goal(plans <= 3, `${plans} plans`);
      goal(returns.copies + returns.primaries <= 3, JSON.stringify(returns));
    });
  });

  test('a primary that keeps its copy after all does not yield to a lower priority', () => {
    const random = new RandomSource(986_401_132);
    assert.doesNotThrow(() => converge(randomCluster(random), random, 1));
  });

  test('clusters that are known to miss a goal miss it by only one return or one plan', () => {
    const withRoom = new RandomSource(1_002_331);
    const { returns } = converge(randomCluster(withRoom, 0), withRoom, 1);
    assert.ok(returns.copies + returns.primaries <= 1);
    const withFullDisks = new RandomSource(1_005_169);
    assert.ok(converge(randomCluster(withFullDisks), withFullDisks, 1).plans <= 4);
  });

  test('the plans end also if only some moves of each are made', () => {
    forSeeds(seedRange(200), (random, goal) => {
      const { returns } = converge(randomCluster(random), random, 0.3);
      goal(returns.copies + returns.primaries <= 3, JSON.stringify(returns));
    });
  });

  test('each database with too few copies or a lost one is an obstacle in the end', () => {
    forSeeds(seedRange(200), (random) => {
      const cluster = randomCluster(random);
      converge(cluster, random, 1);
      const { obstacles, isSuspended } = cluster.plan();
      for (const { name, members, copies, hold } of isSuspended ? [] : cluster.databases.values()) {
        const kept = members.filter((id) => cluster.nodes.get(id)?.presence !== 'lost');
        const lacksCopy = typeof copies === 'number' && kept.length < copies && hold !== 'moving';
        assert.ok(!lacksCopy || obstacles.some(({ database }) => database === name), name);
      }
    });
  });

  for (const share of [1, 0.3]) {
    test(`equal nodes end even with few moves after growth, a drain and a loss, making ${share} of each plan`, () => {
      // The added seeds tempt the planner to return a copy, to take too many primaries from a node, and to give nodes the same databases.
      forSeeds([...seedRange(share === 1 ? 30 : 12), 117, 209, 319], (random, goal) => {
        const zones = random.pick([1, 1, 3, 100]);
        const size = zones === 3 ? random.pick([6, 9]) : random.int(5, 9);
        const cluster = balancedCluster(
          random,
          equalNodes(zones === 3 ? size - 3 : random.int(3, size - 1), zones),
          random.int(400, 1_000),
        );
        const changes = [
          () => cluster.growTo(equalNodes(size, zones)),
          () => cluster.changeNode('n0', { drain: 'copies' }),
          () => cluster.changeNode('n1', { presence: 'lost' }),
        ];
        for (const change of changes) {
          change();
          const copiesBefore = cluster.loads('copies');
          const primariesBefore = cluster.loads('primaries');
          const { plans, returns, moves } = converge(cluster, random, share);
          const primaryMoves = moves.filter(({ primary }) => primary !== undefined).length;
          goal(share < 1 || plans === 1, `${plans} plans`);
          goal(returns.copies === 0, `${returns.copies} copies return`);
          goal(returns.primaries <= 0.01 * moves.length, `${returns.primaries} primaries return`);
          goal(copiedBy(moves) <= 1.1 * gainOf(copiesBefore, cluster.loads('copies')), 'too many copies move');
          goal(primaryMoves <= 1.25 * gainOf(primariesBefore, cluster.loads('primaries')), 'too many primaries move');
          assertEvenInZones(cluster, zones);
        }
      });
    });
  }

  test('three nodes that grow to four, five or six end even', () => {
    forSeeds(seedRange(30), (random) => {
      const cluster = new ModelCluster(equalNodes(3), manyDatabases(random.int(150, 500), firstThree));
      cluster.growTo(equalNodes(random.int(4, 6)));
      cluster.settle();
      assertEven(cluster);
    });
  });

  test('a new database on any nodes of a balanced cluster moves nothing, also if the zones are unequal', () => {
    forSeeds(seedRange(40), (random, goal) => {
      const cluster = new ModelCluster(
        equalNodes(random.int(3, 8), random.pick([1, 3])),
        manyDatabases(random.int(30, 300), firstThree),
      );
      cluster.settle();
      const { members } = random.pick([...cluster.databases.values()]);
      cluster.databases.set('new', plannedDatabase('new', pickSome(random, members, 3)));
      const { moves } = converge(cluster, random, 1);
      goal(moves.length === 0, `${moves.length} moves`);
    });
  });
});

/** Three zones each have one copy of every database, so the nodes of a smaller zone have more. */
function assertEvenInZones(cluster: ModelCluster, zones: number): void {
  const zoneOf = ([id]: [string, number]) => (zones === 3 ? cluster.nodes.get(id)?.zone : '');
  for (const loads of Map.groupBy(cluster.loads('copies'), zoneOf).values()) {
    assertWithinTenPercent(loads.map(([, load]) => load));
  }
  assertWithinTenPercent(cluster.loads('primaries').values());
}

describe('100 nodes', () => {
  const count = Number(process.env['QUORATE_PLANNED_DATABASES'] ?? 20_000);

  for (const zones of [1, 3]) {
    test(`${count} databases in ${zones} zones converge after growth from 80 nodes and after a loss, and stay`, (context) => {
      const cluster = balancedCluster(new RandomSource(zones), equalNodes(80, zones), count);
      const timedPlan = (name: string) => {
        const startMs = performance.now();
        const { moves, obstacles } = cluster.plan();
        context.diagnostic(`${name}: ${moves.length} moves in ${Math.round(performance.now() - startMs)} ms`);
        assert.equal(obstacles.length, 0);
        return moves;
      };
      const changes = {
        growth: () => cluster.growTo(equalNodes(100, zones)),
        loss: () => cluster.changeNode('n7', { presence: 'lost' }),
      };
      for (const [name, change] of Object.entries(changes)) {
        change();
        const before = cluster.loads('copies');
        const moves = timedPlan(name);
        cluster.apply(moves);
        assert.equal(timedPlan('at rest').length, 0);
        assertEven(cluster);
        assert.ok(copiedBy(moves) <= 1.05 * gainOf(before, cluster.loads('copies')));
      }
      context.diagnostic(`peak memory with the model: ${Math.round(process.resourceUsage().maxRSS / 1024)} MiB`);
    });
  }
});
