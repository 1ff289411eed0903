/** A primary that is stopped gives up its role before it waits for its clients. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import http from 'node:http';
import { test } from 'node:test';
import { loginToken } from '../hrana-server.ts';
import type { ServerProcess } from '../server-process.ts';
import { assertKept, database, GroupFixture, SteadyWriter, untilLeader } from './group-fixture.ts';

/** Begins a request whose body does not arrive, so that the server cannot finish stopping. */
async function beginSlowRequest(server: ServerProcess): Promise<Disposable> {
  const headers = { authorization: `Bearer ${await loginToken(server)}`, expect: '100-continue' };
  const request = http.request(`${server.httpUrl}/${database}/v2/pipeline`, { method: 'POST', headers });
  request.on('error', () => {});
  await once(request, 'continue');
  return { [Symbol.dispose]: () => request.destroy() };
}

const leases = { 'the lease of its node': '--node-lease=true', 'a heartbeat': '--node-lease=false' };

for (const [lease, flag] of Object.entries(leases)) {
  test(`a stopping primary with ${lease} is replaced while it waits for a client, and no write fails`, async (t) => {
    const args = [flag, '--drain-timeout=10m', '--group-write-wait=2m'];
    const [one, two, three] = await new GroupFixture(t, undefined, () => ({ args })).group(['one', 'two', 'three']);
    const writers = [two, three, two, three].map((server, index) => new SteadyWriter(t, server, index * 1_000_000));
    await Promise.all(writers.map((writer) => writer.more(20)));
    using slowRequest = await beginSlowRequest(one);

    const stopped = one.stop();
    const successor = await untilLeader([two, three]);
    await Promise.all(writers.map((writer) => writer.more(20)));
    assert.equal(await Promise.race([stopped, 'still stopping']), 'still stopping');

    slowRequest[Symbol.dispose]();
    assert.equal(await stopped, 0);
    await Promise.all(writers.map((writer) => writer.stop()));
    await assertKept(successor, ...writers);
    assert.deepEqual(
      writers.flatMap(({ failures }) => [...failures]),
      [],
    );
  });
}
