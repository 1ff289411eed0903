/** A cluster as `quorate cluster` makes it, with default options, and a program with a client for each of 100 tenants. */
import assert from 'node:assert/strict';
import { mkdtempSync, readdirSync, readlinkSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { test } from 'node:test';
import { BenchCluster } from '../../bench/nodes/cluster.ts';
import { connect } from '../../src/client/interface.ts';
import { mapConcurrently } from '../../src/runtime/interface.ts';
import { etcdMissing } from '../coordinators/etcd-cluster.ts';
import { until } from '../until.ts';
import { ThreadWatch } from './thread-bounds.ts';

const names = Array.from({ length: 100 }, (_, index) => `tenant-${index}`);

/** The threads of a node that has nothing to do but serve and compare small databases, beside its data threads. */
const maxOtherThreads = 18;

function socketCount(processId: number): number {
  const targets = readdirSync(`/proc/${processId}/fd`).map((descriptor) => {
    try {
      return readlinkSync(`/proc/${processId}/fd/${descriptor}`);
    } catch {
      return 'closed meanwhile';
    }
  });
  return targets.filter((target) => target.startsWith('socket:')).length;
}

/** A node begins a comparison every two seconds, so all would take minutes. `thousand-databases.test.ts` waits for a whole round. */
const comparedCount = 15;

test('a hundred tenants need few threads and connections, and no lease expires while they are compared', {
  skip: process.platform !== 'linux' || etcdMissing,
}, async (t) => {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-tenants-'));
  t.after(() => rmSync(directory, { recursive: true, force: true }));
  await using cluster = await BenchCluster.start({ directory, flags: [], isProfiled: false });
  const expiredLeases = () =>
    cluster.nodes.flatMap((node) => node.logLines()).filter((line) => /lease.*expired/.test(line));
  const expiredBefore = expiredLeases();
  const socketsBefore = socketCount(process.pid);
  using watch = new ThreadWatch(cluster.nodes.map(({ processId }) => processId));
  await using clients = new AsyncDisposableStack();
  await mapConcurrently(names, 2, async (database) => {
    await cluster.node(0).client.createDatabase({ database, role: '' });
    const db = clients.use(await connect({ ...cluster.clientOptions, database }));
    await db.run('CREATE TABLE event (body TEXT)');
    assert.deepEqual(await db.all('SELECT body FROM event'), []);
  });
  for (const node of cluster.nodes) {
    await until(`${node.name} has compared ${comparedCount} of its replicas`, async () => {
      const { databases } = await node.client.status();
      return databases.filter(({ scrub }) => (scrub?.rounds ?? 0) > 0).length >= comparedCount;
    });
  }

  assert.deepEqual(expiredLeases(), expiredBefore);
  watch.assertWithinBounds();
  assert.equal(watch.most('slots'), 0);
  assert.ok(watch.most('threads') - watch.most('quorate data') <= maxOtherThreads, `${watch.most('threads')} threads`);
  const clientSockets = socketCount(process.pid) - socketsBefore;
  assert.ok(clientSockets <= 4 * cluster.nodes.length, `the clients have ${clientSockets} connections`);
  for (const { name, processId } of cluster.nodes) {
    assert.ok(socketCount(processId) < names.length, `${name} has ${socketCount(processId)} sockets`);
  }
});
