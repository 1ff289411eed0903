import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Upstream } from '../../../database/interface.ts';
import { createNodeRuntime } from '../../../runtime/interface.ts';
import type { OtherDatabase } from '../services/node-services.ts';
import { HubNodes, type HubNodesOptions } from './hub-nodes.ts';

test('a new primary of a member that has never reached the hub tries the nodes that the former primary knew', async () => {
  const upstream: Upstream = { host: 'first', port: 3322, database: 'shop', username: 'admin', password: 'secret' };
  let settings = { role: 'replica', replication: { enabled: true, upstream } };
  const hub = () => ({
    openDatabase: { settings },
    replicatorStatus: { state: 'backing-off', lastError: { code: 'UNAVAILABLE' } },
    update: async (change: (current: typeof settings) => typeof settings) => {
      settings = change(settings);
    },
  });
  let nowMs = 0;
  const nodes = new HubNodes({
    hub: hub as unknown as () => OtherDatabase,
    runtime: { ...createNodeRuntime(), clock: { nowMs: () => nowMs, monotonicMs: () => nowMs } },
    file: { read: () => ['first', 'second'].map((host) => ({ host, port: 3322 })) },
  } as unknown as HubNodesOptions);
  await nodes.check();
  assert.equal(settings.replication.upstream.host, 'first', 'a short interruption changes nothing');
  nowMs = 60_000;
  await nodes.check();
  assert.deepEqual(settings.replication.upstream, { ...upstream, host: 'second' });
});
