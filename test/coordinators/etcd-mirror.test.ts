/** What a mirror of etcd does when its watch breaks. */
import assert from 'node:assert/strict';
import { after, before, describe, type TestContext, test } from 'node:test';
import { type Coordinator, maxCoordinatorValueBytes, openCoordinator } from '../../src/cluster/interface.ts';
import { createNodeRuntime, nullLogger, type Timers } from '../../src/runtime/interface.ts';
import { linkTo } from '../faults/tcp-proxy.ts';
import { Relay, relayHost } from '../relay.ts';
import { until } from '../until.ts';
import { freshPrefix, opened } from './contract.ts';
import { EtcdCluster, etcdMissing } from './etcd-cluster.ts';
import { Mirrored } from './mirrored.ts';
import { coordinatorSettings } from './settings.ts';

describe('a mirror of etcd', { skip: etcdMissing }, () => {
  let cluster: EtcdCluster;
  let port: number;
  before(async () => {
    cluster = await EtcdCluster.start({ size: 1 });
    port = cluster.members[0]?.clientPort ?? 0;
  });
  after(() => cluster.stop());

  const settingsFor = (etcdEndpoints: string, coordinatorTimeoutMs = 20_000) =>
    coordinatorSettings({ coordinator: 'etcd', etcdEndpoints, coordinatorTimeoutMs });

  /** A writer, and a mirror whose watch has delivered the key `watched`. */
  async function mirrorOf(t: TestContext, reader: Coordinator) {
    const prefix = freshPrefix();
    const writer = await opened(t, settingsFor(cluster.endpoints));
    const write = (key: string, value?: string) => writer.commit([], [{ key: prefix + key, value }]);
    await write('read', '');
    const mirrored = new Mirrored(t, reader, prefix);
    await mirrored.until('read');
    await write('watched', '');
    await mirrored.until('watched');
    return { prefix, write, mirrored };
  }

  /** The same behind a link that `during` breaks while it runs. */
  async function mirrorBehindLink(t: TestContext) {
    const link = await linkTo(t, { port });
    const during = async (action: () => Promise<unknown>) => {
      link.refuse();
      link.reset();
      await action();
      link.heal();
    };
    return { during, ...(await mirrorOf(t, await opened(t, settingsFor(`127.0.0.1:${link.port}`)))) };
  }

  test('resumes a broken watch, and reads everything again only after a compaction', async (t) => {
    const { write, mirrored, during } = await mirrorBehindLink(t);
    await during(async () => {
      await write('read', undefined);
      await write('missed', '');
    });
    await mirrored.until('missed');
    assert.deepEqual([mirrored.values(), mirrored.completeUpdates], [{ watched: '', missed: '' }, 1]);

    await during(async () => {
      await write('watched', undefined);
      cluster.control(['compact', String((await write('compacted', '')).revision)]);
    });
    await mirrored.until('compacted');
    assert.deepEqual([mirrored.values(), mirrored.completeUpdates], [{ missed: '', compacted: '' }, 2]);
  });

  test('reads more than fits into one response, whether as missed events or as entries', async (t) => {
    const { write, mirrored, during } = await mirrorBehindLink(t);
    await during(async () => {
      for (let index = 0; index < 130; index += 1) {
        await write(`${index}-unwanted`, 'x'.repeat(maxCoordinatorValueBytes));
      }
      await write('last', '');
    });
    await mirrored.until('last');
    assert.deepEqual(mirrored.values(), { read: '', watched: '', last: '' });
  });

  for (const cause of ['a renewal that it does not deliver', 'a call that moves to another member'] as const) {
    test(`replaces a silent watch after ${cause}, without waiting for its liveness check`, async (t) => {
      await using relay = await Relay.open(port);
      const warnings: string[] = [];
      const runtime = createNodeRuntime({ ...nullLogger, warn: (_fields, message) => warnings.push(message) });
      const timers: Timers = {
        sleep: (delayMs, signal) => runtime.timers.sleep(delayMs, signal),
        after: (delayMs, action) => runtime.timers.after(delayMs, delayMs === 1_000 ? () => {} : action),
      };
      const settings = settingsFor(`${relayHost}:${port},${cluster.endpoints}`, 4_000);
      await using reader = await openCoordinator(settings, { ...runtime, timers });
      assert.ok(reader !== undefined);
      const { prefix, write, mirrored } = await mirrorOf(t, reader);
      relay.stall();
      if (cause === 'a call that moves to another member') {
        await write('beat', '');
        await reader.get('any');
      } else {
        // The connection for renewals is new, so the session has no reason to leave the member.
        await reader.renew([], [{ key: `${prefix}beat`, value: '' }]);
      }
      await mirrored.until('beat');
      // The keepalive of gRPC would end the watch, too, but with a warning.
      assert.deepEqual([warnings, mirrored.completeUpdates], [[], 1]);
    });
  }

  test('notices that etcd has another history, whether its revision is lower or already higher', async (t) => {
    const { write, mirrored, during } = await mirrorBehindLink(t);
    for (const [value, writes] of [
      ['lower', 1],
      ['higher', 10],
    ] as const) {
      await during(async () => {
        await cluster.startAgainEmpty();
        for (let index = 0; index < writes; index += 1) {
          await write(index === 0 ? value : 'unwanted', '');
        }
      });
      await until(`only ${value} is mirrored`, () => Object.keys(mirrored.values()).join() === value);
    }
  });
});
