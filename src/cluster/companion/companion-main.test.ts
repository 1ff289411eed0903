/** When its link closes, the real companion process ends only the epoch of a node that has exited. */
import assert from 'node:assert/strict';
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { test } from 'node:test';
import { temporaryFolder } from '../../embedded/testing/temporary-node.ts';
import { createNodeRuntime } from '../../runtime/interface.ts';
import { NodeStore } from '../leases/node-store.ts';
import { LocalCoordinator } from '../local-coordinator.ts';

const lease = { nodeId: 'one', leaseMs: 60_000 };

// The companion takes a node for exited if that process is not its parent.
const cases = [
  { name: 'the epoch of a node that has exited ends', nodeProcessId: process.ppid, holder: 'first', isHeld: false },
  { name: 'a closed link alone ends no epoch', nodeProcessId: process.pid, holder: 'first', isHeld: true },
  { name: 'the epoch of a later start of the node stays', nodeProcessId: process.ppid, holder: 'second', isHeld: true },
];

for (const { name, nodeProcessId, holder, isHeld } of cases) {
  test(name, async (t) => {
    using folder = temporaryFolder();
    const runtime = createNodeRuntime();
    await using coordinator = await LocalCoordinator.open({ directory: folder.path, timeoutMs: 10_000 }, runtime);
    const store = new NodeStore(coordinator);
    const entry = { state: 'held', host: 'one', port: 1, incarnation: holder } as const;
    const epoch = await store.replaceEpoch(lease, undefined, entry);

    const companion = fork(new URL('companion-main.ts', import.meta.url), { serialization: 'advanced' });
    t.after(() => companion.kill('SIGKILL'));
    const settings = { coordinator: 'local', coordinatorDir: folder.path, coordinatorTimeoutMs: 10_000 };
    companion.send({ kind: 'start', settings, nodeProcessId });
    const atMs = runtime.clock.monotonicMs();
    const notice = { ...lease, incarnation: 'first', epoch, atMs, renewedAtMs: atMs, beatRevision: 0 };
    companion.send({ kind: 'notice', notice });
    await once(companion, 'message');
    companion.disconnect();

    assert.deepEqual(await once(companion, 'exit'), [0, null]);
    assert.equal(await store.isHeldBy(lease, holder), isHeld);
  });
}
