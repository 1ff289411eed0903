/** HAProxy with the configuration of deploy/haproxy in front of real servers. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import http from 'node:http';
import { json } from 'node:stream/consumers';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { createClient } from '@libsql/client';
import { balancerMissing, startBalancer } from './balancer.ts';
import { follow, ServerFixture } from './server-process.ts';
import { patienceMs } from './until.ts';

/** The node to which a new connection leads; undefined when it leads nowhere. */
async function nodeBehind(port: number, token: string): Promise<string | undefined> {
  const headers = { authorization: `Bearer ${token}` };
  const request = http.get({ host: '127.0.0.1', port, path: '/status', headers, agent: false });
  try {
    const [response] = (await once(request, 'response')) as [http.IncomingMessage];
    return ((await json(response)) as { nodeId: string }).nodeId;
  } catch {
    return undefined;
  }
}

async function untilBehind(port: number, token: string, wanted: readonly (string | undefined)[]): Promise<void> {
  const seen = new Set<string | undefined>();
  for (const end = Date.now() + patienceMs; ; await sleep(50)) {
    // As many connections as there are nodes: in turn they lead to all of them.
    const found = new Set([
      await nodeBehind(port, token),
      await nodeBehind(port, token),
      await nodeBehind(port, token),
    ]);
    if (found.size === wanted.length && wanted.every((nodeId) => found.has(nodeId))) {
      return;
    }
    for (const nodeId of found) {
      seen.add(nodeId);
    }
    assert.ok(Date.now() < end, `connections lead to ${[...found]} and not to ${wanted}; seen were ${[...seen]}`);
  }
}

test('a balancer follows a primary and replicas that die and are promoted', {
  skip: balancerMissing,
}, async (t) => {
  const fixture = new ServerFixture(t);
  const first = await fixture.start('node1');
  const second = await fixture.start('node2', ...follow(first));
  const third = await fixture.start('node3', ...follow(first));
  for (const replica of [second, third]) {
    await replica.until('defaultdb', ({ replicator }) => replicator?.state === 'streaming');
  }
  const { users } = await first.client();
  const { token } = await users.createToken({ user: 'admin', scope: [], ttlMs: 0 });
  const { primaryPort, replicasPort } = await startBalancer(t, fixture.root, [first, second, third]);
  const ids = [first, second, third].map(({ ready }) => ready.nodeId);

  await untilBehind(primaryPort, token, [ids[0]]);
  await untilBehind(replicasPort, token, [ids[1], ids[2]]);

  await third.stop('SIGKILL');
  await untilBehind(replicasPort, token, [ids[1]]);

  await first.stop('SIGKILL');
  await untilBehind(primaryPort, token, [undefined]);
  await (await second.client()).updateDatabase({ database: 'defaultdb', role: 'primary', force: true });
  await untilBehind(primaryPort, token, [ids[1]]);
  await untilBehind(replicasPort, token, [undefined]);

  const client = createClient({ url: `http://127.0.0.1:${primaryPort}/defaultdb/`, authToken: token });
  t.after(() => client.close());
  await client.execute('CREATE TABLE after_failover (id INTEGER PRIMARY KEY)');
});
