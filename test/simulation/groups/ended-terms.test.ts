/** Tests rare orders of events after which a primary must not continue in its term, and similar ones after which it must. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Testbed } from '../testbed.ts';
import type { GroupClients } from './group-clients.ts';
import { buildCluster, type GroupCluster } from './group-cluster.ts';
import { planGroups, planSystemDatabase } from './group-plan.ts';
import { sleep, until } from './group-world.ts';
import type { MemberCopy } from './member-copy.ts';
import { MemberNode } from './member-node.ts';
import { OpenReaders } from './open-readers.ts';
import { SimulatedGroup } from './simulated-group.ts';

const leaseMs = 1_500;
const foreverMs = 1_000_000;

interface Scene extends GroupCluster {
  readonly clients: GroupClients;
  /** The copy of the first primary. */
  readonly first: MemberCopy;
  readonly firstTerm: number;
  /** Called after every event. */
  onEvent?: () => void;
}

/** Runs a script on a group of three that has a write, under all checks of the simulation. */
async function play(nodeLeaseShare: number, script: (scene: Scene) => Promise<void>): Promise<void> {
  const names = ['anna', 'bert', 'cleo'];
  const database = { ...planSystemDatabase(names, leaseMs), name: 'red' };
  const plan = { ...planGroups(1), nodes: names, databases: [database], nodeLeaseShare, maxOpenDatabases: 100 };
  const testbed = new Testbed('ended-terms', { seed: 1 }, 1);
  using readers = new OpenReaders();
  const cluster = buildCluster(testbed, 1, plan, readers);
  const { groupWorld, nodes } = cluster;
  using _watched = MemberNode.watchDatabases(nodes);
  const group = new SimulatedGroup(groupWorld, database);
  const { clients } = group;
  assert.ok(clients);
  let scene: Scene | undefined;
  const watch = async () => {
    scene?.onEvent?.();
    await group.watch();
  };
  const describe = () => group.copies.map((copy) => copy.describe());
  try {
    await testbed.complete({ what: 'the script ends', limitMs: 120_000, watch, describe }, async () => {
      for (const node of nodes) {
        node.heal();
        node.start();
      }
      await until(groupWorld, () => nodes.every(({ isHealthy }) => isHealthy));
      await group.operator.createGroup();
      await clients.createTables();
      await sleep(groupWorld, 2 * leaseMs);
      const { term } = await clients.probeWrite();
      await until(groupWorld, () => group.isLevel);
      assert.ok(group.primary);
      scene = { ...cluster, clients, first: group.primary, firstTerm: term };
      await script(scene);
    });
    assert.deepEqual(testbed.result().defects, []);
  } finally {
    await testbed.end(nodes);
  }
}

function isolateFirst({ groupWorld, nodes, network, first }: Scene): void {
  const others = nodes.filter((node) => node !== first.node);
  for (const other of others) {
    network.part(first.node, other, foreverMs);
  }
  for (const { name } of [...others, groupWorld.coordinator]) {
    groupWorld.calls.cut(first.node.name, name, foreverMs);
    groupWorld.calls.cut(name, first.node.name, foreverMs);
  }
}

function closeFirst({ groupWorld, first }: Scene): Promise<void> {
  return until(groupWorld, () => {
    first.closeIfUnused();
    return first.managed?.state === 'idle';
  });
}

/** Replaces the first primary, and restores a copy of the coordinator from before that. Only the first primary reaches it afterwards. */
async function forgetFailover(scene: Scene): Promise<void> {
  const { groupWorld, clients, first, nodes } = scene;
  const { coordinator, calls } = groupWorld;
  isolateFirst(scene);
  await sleep(groupWorld, leaseMs / 4);
  const restore = coordinator.copy();
  const others = nodes.filter((node) => node !== first.node);
  assert.ok((await clients.probeWrite(others[0])).term > scene.firstTerm);
  scene.onEvent = () => {
    if (first.leads && first.database?.settings.term === scene.firstTerm) {
      groupWorld.nodes.onDefect('the former primary has its lease again');
    }
  };
  coordinator.fail(3 * leaseMs);
  restore();
  await sleep(groupWorld, 3 * leaseMs);
  calls.heal();
  for (const { name } of others) {
    calls.cut(name, coordinator.name, 3 * leaseMs);
    calls.cut(coordinator.name, name, 3 * leaseMs);
  }
  await sleep(groupWorld, leaseMs);
  scene.network.heal();
}

for (const [kind, nodeLeaseShare] of Object.entries({ 'a node lease': 1, 'a heartbeat': 0 })) {
  test(`a restored coordinator does not bring back a former primary with ${kind}`, () =>
    play(nodeLeaseShare, async (scene) => {
      await forgetFailover(scene);
      await scene.clients.probeAll();
    }));

  test(`a primary with ${kind} keeps its term after an outage of the coordinator, although no member answers`, () =>
    play(nodeLeaseShare, async ({ groupWorld, nodes, first, firstTerm }) => {
      for (const node of nodes.filter((one) => one !== first.node)) {
        node.pause(foreverMs);
      }
      groupWorld.coordinator.fail(5 * leaseMs);
      await until(groupWorld, () => !first.leads);
      await until(groupWorld, () => first.leads);
      assert.equal(first.database?.settings.term, firstTerm);
    }));
}

test('a restored coordinator does not bring back a former primary whose database was idle', () =>
  play(1, async (scene) => {
    await closeFirst(scene);
    await forgetFailover(scene);
    await scene.clients.probeAll();
  }));

test('an idle primary whose lease has not lapsed may commit as soon as it is open', () =>
  play(1, async (scene) => {
    await closeFirst(scene);
    await sleep(scene.groupWorld, 5 * leaseMs);
    const database = await scene.first.managed?.wake();
    assert.deepEqual([scene.first.leads, database?.settings.term], [true, scene.firstTerm]);
  }));

test('a primary gives up its term if its writer crashes while the database closes as idle', () =>
  play(1, async (scene) => {
    const { first, clients, firstTerm } = scene;
    first.stallWriter(leaseMs / 4);
    await closeFirst(scene);
    first.crashWriter();
    assert.ok((await clients.probeWrite()).term > firstTerm);
  }));

test('a primary that confirms a later term gives up its lease at once', () =>
  play(0, async ({ first, firstTerm }) => {
    const membership = first.node.requireServer().node.requireGroups().get(first.name);
    assert.equal(first.leads, true);
    membership.confirmPrimary(firstTerm + 1, leaseMs);
    assert.equal(first.leads, false);
  }));
