import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { test } from 'node:test';
import { createNodeRuntime } from '../runtime/interface.ts';
import { maxCoordinatorEntries, maxPendingCalls } from './coordinator.ts';
import { CoordinatorClient } from './coordinator-client.ts';
import { continueAlone, continueWithMembers, moveGroups, withdrawVotes } from './group-recovery.ts';
import { GroupStore, recoveryTermGap } from './group-store.ts';
import { LocalCoordinator } from './local-coordinator.ts';
import type { GroupConfig, GroupMember } from './types.ts';

const runtime = createNodeRuntime();

async function coordinatorIn(directory: string): Promise<CoordinatorClient> {
  return new CoordinatorClient(await LocalCoordinator.open({ directory, timeoutMs: 20_000 }, runtime), runtime);
}

function member(name: string): GroupMember {
  const place = { nodeId: name, name, host: name, port: 1, httpUrl: '', zone: '' };
  return { ...place, priority: 0, nofailover: false, nosync: false, witness: false, learner: false };
}

function configOf(database: string, members: readonly string[]): GroupConfig {
  return {
    database,
    databaseId: '',
    termBase: 0,
    members: members.map(member),
    acks: { level: { kind: 'quorum' }, whenShort: 'block', degradeAfterMs: 1_000, timeoutMs: 1_000 },
    failover: { automatic: true, leaseMs: 1_000 },
  };
}

test('more groups than a coordinator serves at once are moved, and recovered by one node', async (t) => {
  const root = mkdtempSync(path.join(os.tmpdir(), 'quorate-group-recovery-'));
  t.after(() => rmSync(root, { recursive: true, force: true }));
  await using from = await coordinatorIn(path.join(root, 'from'));
  await using to = await coordinatorIn(path.join(root, 'to'));
  const count = Math.max(maxPendingCalls, maxCoordinatorEntries) + 100;
  const names = Array.from({ length: count }, (_, index) => `tenant-${index}`).sort();
  for (const name of names) {
    await new GroupStore(from, name).create(configOf(name, ['one', 'two']), 'two');
  }
  assert.deepEqual(await moveGroups(from, to, runtime), names);

  await new GroupStore(to, 'elsewhere').create(configOf('elsewhere', ['two']), 'two');
  assert.deepEqual(await continueAlone(to, 'one'), { databases: names, mayLoseWrites: names, lost: ['elsewhere'] });
  for (const name of names) {
    const { config, leader } = await new GroupStore(to, name).read();
    assert.deepEqual([config?.members, leader], [[member('one')], undefined]);
  }
});

test('a node from an old disk image is recovered with the databases that the image has', async (t) => {
  const root = mkdtempSync(path.join(os.tmpdir(), 'quorate-group-recovery-'));
  t.after(() => rmSync(root, { recursive: true, force: true }));
  await using coordinator = await coordinatorIn(root);
  const early = configOf('early', ['one', 'two']);
  const late = configOf('late', ['one', 'two']);
  for (const config of [early, late]) {
    await new GroupStore(coordinator, config.database).create(config, 'two');
  }
  assert.deepEqual(await withdrawVotes(coordinator, 'one'), ['early', 'late']);

  // Since its start, the node also remembers the group whose database it lacks.
  const { config: learned = late } = await new GroupStore(coordinator, 'late').read();
  const recovery = await continueAlone(coordinator, 'one', [early, learned]);
  assert.deepEqual(recovery, { databases: ['early'], mayLoseWrites: ['early'], lost: ['late'] });
  assert.deepEqual((await new GroupStore(coordinator, 'early').read()).config?.members, [member('one')]);
});

test('a node from an old disk image keeps its vote only where no other member has the data', async (t) => {
  const root = mkdtempSync(path.join(os.tmpdir(), 'quorate-group-recovery-'));
  t.after(() => rmSync(root, { recursive: true, force: true }));
  await using coordinator = await coordinatorIn(root);
  for (const role of ['nofailover', 'witness', 'learner']) {
    const members = [member('one'), { ...member('two'), [role]: true }];
    await new GroupStore(coordinator, role).create({ ...configOf(role, []), members }, 'one');
  }
  assert.deepEqual(await withdrawVotes(coordinator, 'one'), ['nofailover']);
});

test('a recovery that keeps the members prefers the groups of the coordinator, and names those that may be outdated', async (t) => {
  const root = mkdtempSync(path.join(os.tmpdir(), 'quorate-group-recovery-'));
  t.after(() => rmSync(root, { recursive: true, force: true }));
  await using coordinator = await coordinatorIn(root);
  const target = { joining: [], leaving: ['two'] };
  await new GroupStore(coordinator, 'stored').create(configOf('stored', ['two', 'three']), 'two');
  await new GroupStore(coordinator, 'moving').create({ ...configOf('moving', ['two', 'three']), target }, 'two');
  const report = await continueWithMembers(coordinator, {
    remembered: [configOf('stored', ['one']), configOf('remembered', ['two', 'three'])],
    unremembered: [configOf('stored', ['one']), configOf('new', ['one'])],
    withoutMove: (config) => ({ ...config, target: undefined }),
  });
  assert.deepEqual(report, { databases: ['moving', 'new', 'remembered', 'stored'], mayLoseWrites: ['moving', 'new'] });
  for (const name of ['moving', 'remembered', 'stored']) {
    const { config } = await new GroupStore(coordinator, name).read();
    assert.deepEqual([config?.members, config?.target], [[member('two'), member('three')], undefined]);
    assert.ok((config?.termBase ?? 0) >= recoveryTermGap);
  }
});
