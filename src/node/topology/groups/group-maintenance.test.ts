import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import type { GroupConfig, GroupMember } from '../../../cluster/interface.ts';
import { ManualTimers } from '../../../database/testing/manual-timers.ts';
import { GroupMaintenance, type GroupMaintenanceOptions } from './group-maintenance.ts';
import { maxWakeCalls, wakePauseMs } from './member-waker.ts';

const names = Array.from({ length: 100 }, (_, index) => `tenant-${index}`);
const members = ['self', 'two', 'three'].map((nodeId) => ({ nodeId }));
const config = { members, failover: { automatic: true } } as unknown as GroupConfig;

/** The primary of many groups, to which no member is connected at first. */
function lonelyPrimary() {
  let nowMs = 0;
  const timers = new ManualTimers();
  const calls: { readonly nodeId: string; readonly name: string; readonly fail: (error: Error) => void }[] = [];
  const connected = new Set<string>();
  const requestView = ({ nodeId }: GroupMember, name: string) =>
    new Promise((_, fail) => calls.push({ nodeId, name, fail }));
  const maintenance = new GroupMaintenance({
    identity: { nodeId: 'self' },
    runtime: { timers, clock: { monotonicMs: () => nowMs } },
    databases: { has: () => true },
    peers: { requestView },
    local: (name: string) => ({ replicaDurableTxId: () => Number(connected.has(name)) }),
    isAlive: () => true,
    onCheck: () => {},
  } as unknown as GroupMaintenanceOptions);
  const checkAll = () => {
    nowMs += 2_000;
    for (const name of names) {
      maintenance.run(name, config);
    }
  };
  const failCalls = async (nodeId: string) => {
    for (const { fail } of calls.filter((call) => call.nodeId === nodeId)) {
      fail(new Error('no answer'));
    }
    await nextTurn();
  };
  const calledOn = (nodeId: string) => calls.filter((call) => call.nodeId === nodeId).map(({ name }) => name);
  checkAll();
  return { maintenance, connected, checkAll, failCalls, calledOn, endPause: () => timers.fire(wakePauseMs) };
}

test('a node that lacks many databases gets a few calls at a time, and a pause after each', async () => {
  const { checkAll, failCalls, calledOn, endPause } = lonelyPrimary();
  checkAll();
  checkAll();
  assert.equal(calledOn('two').length, maxWakeCalls);
  await failCalls('two');
  checkAll();
  assert.equal(calledOn('two').length, maxWakeCalls);
  endPause();
  assert.equal(calledOn('two').length, 2 * maxWakeCalls);
  assert.equal(calledOn('three').length, maxWakeCalls);
});

test('each database is woken before any is woken again', async () => {
  const { checkAll, failCalls, calledOn, endPause } = lonelyPrimary();
  while (calledOn('two').length <= names.length) {
    checkAll();
    await failCalls('two');
    endPause();
  }
  assert.deepEqual(calledOn('two').slice(0, names.length), names);
});

test('a member is not woken if it has connected, or the database was closed, while it waited for its turn', async () => {
  const { maintenance, connected, checkAll, failCalls, calledOn, endPause } = lonelyPrimary();
  checkAll();
  for (const name of names.slice(0, 50)) {
    connected.add(name);
  }
  for (const name of names.slice(50, 99)) {
    maintenance.forget(name);
  }
  await failCalls('two');
  endPause();
  assert.deepEqual(calledOn('two').slice(maxWakeCalls), ['tenant-99']);
});
