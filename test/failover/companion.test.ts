/** The companion of a node tells an exit from a busy event loop. */
import assert from 'node:assert/strict';
import { existsSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { LocalCoordinator } from '../../src/cluster/local-coordinator.ts';
import { createNodeRuntime } from '../../src/runtime/interface.ts';
import { etcdMissing } from '../coordinators/etcd-cluster.ts';
import { type ServerProcess, serverCommand } from '../server-process.ts';
import { until } from '../until.ts';
import { companionOf } from './companions.ts';
import {
  assertKept,
  database,
  GroupFixture,
  SteadyWriter,
  shortLease,
  untilGroup,
  untilLeader,
} from './group-fixture.ts';
import { startManagedGroup } from './managed-group.ts';

const names = ['one', 'two', 'three'] as const;
const skip = process.platform !== 'linux' && 'needs /proc';

const [node = '', ...program] = serverCommand;
const blocker = fileURLToPath(new URL('../faults/blocked-event-loop.cjs', import.meta.url));

/** For how many milliseconds the last primary had been silent when it was replaced. */
async function silenceBeforeElection(server: ServerProcess): Promise<number> {
  const { groups } = await server.client();
  const won = async () =>
    (await groups.explain(database).catch(() => [])).map((text) => JSON.parse(text)).find(({ refusal }) => !refusal);
  await until('the election is recorded', async () => (await won()) !== undefined);
  return (await won()).silentMs;
}

test('a killed primary is replaced before its lease has expired', { skip: skip || etcdMissing }, async (t) => {
  const leaseMs = 8_000;
  const [one, two, three] = await (await startManagedGroup(t)).group(names, { leaseMs });
  // A node replaces nobody during its own first lease.
  for (const server of [two, three]) {
    const client = await server.client();
    const { uptimeMs } = await client.status();
    await until('a lease has passed', async () => (await client.status()).uptimeMs > uptimeMs + leaseMs / 2);
  }
  const writer = new SteadyWriter(t, two, 1);
  await writer.more(10);
  await one.stop('SIGKILL');
  const primary = await untilLeader([two, three]);
  await writer.more(10);
  await writer.stop();
  await assertKept(primary, writer);
  assert.ok((await silenceBeforeElection(primary)) < leaseMs);
});

test('a busy primary keeps its role, also with a new companion, and a hung one loses it', { skip }, async (t) => {
  const fixture = new GroupFixture(t, undefined, () => ({ command: [node, '--require', blocker, ...program] }));
  const [one, two, three] = await fixture.group(names, shortLease);
  const directory = path.join(fixture.root, 'coordinator');
  await using coordinator = await LocalCoordinator.open({ directory, timeoutMs: 10_000 }, createNodeRuntime());
  const beatsOfCompanion = new Set<number>();
  using _watch = coordinator.mirror(`beats/${one.ready.nodeId}`, {
    wantsKey: () => true,
    update({ entries, isComplete }) {
      for (const { changedRevision } of entries.filter(({ value }) => value === '0' && !isComplete)) {
        beatsOfCompanion.add(changedRevision);
      }
    },
  });
  const first = await companionOf(one);
  process.kill(first, 'SIGKILL');
  await until('there is a new companion', async () => (await companionOf(one)) !== first);
  beatsOfCompanion.clear();
  await until('it has reached the coordinator', () => beatsOfCompanion.size > 0);
  const before = await untilGroup(two, ({ leader }) => leader === one.ready.nodeId);

  const blocked = path.join(one.directory, 'blocked');
  writeFileSync(blocked, '');
  await until('four leases have passed', () => beatsOfCompanion.size > 16);
  rmSync(blocked);
  await one.execute(database, "INSERT INTO items VALUES (1, 'after the work')");
  assert.equal((await untilGroup(two, () => true)).term, before.term);

  writeFileSync(blocked, '');
  await untilLeader([two, three]);
  await two.execute(database, "INSERT INTO items VALUES (2, 'after the hang')");

  const last = await companionOf(three);
  await three.stop();
  await until('the companion has ended with its node', () => !existsSync(`/proc/${last}/exe`));
});
