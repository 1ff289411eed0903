/** The variables of a company's proxy are meant for the internet. Nodes, the command line and etcd reach each other directly. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { type TestContext, test } from 'node:test';
import { etcdMissing } from '../coordinators/etcd-cluster.ts';
import { ManagedCluster } from '../coordinators/managed-cluster.ts';
import { follow, ServerFixture, shows } from '../server-process.ts';

/** Gives this process and those that it starts a proxy that refuses everything. Returns the number of its connections. */
async function useProxy(t: TestContext): Promise<() => number> {
  let connections = 0;
  const proxy = createServer((socket) => {
    connections += 1;
    socket.destroy();
  }).listen(0, '127.0.0.1');
  await once(proxy, 'listening');
  t.after(() => proxy.close());
  const url = `http://127.0.0.1:${(proxy.address() as AddressInfo).port}`;
  Object.assign(process.env, { http_proxy: url, https_proxy: url, HTTPS_PROXY: url, no_proxy: '', NO_PROXY: '' });
  return () => connections;
}

test('clients and replicas reach their server directly', async (t) => {
  const connections = await useProxy(t);
  const fixture = new ServerFixture(t);
  const primary = await fixture.start('primary');
  const replica = await fixture.start('replica', ...follow(primary));
  await replica.until('defaultdb', shows(await primary.execute('defaultdb', 'CREATE TABLE item (id)')));
  assert.equal(connections(), 0);
});

test('members of the managed etcd and their clients do too', { skip: etcdMissing }, async (t) => {
  const connections = await useProxy(t);
  const cluster = new ManagedCluster(t);
  const two = await cluster.join('two', await cluster.start('one', { found: true }));
  assert.equal(connections(), 0);
  // etcd makes an exception for loopback addresses, so only its environment shows what it would do between machines.
  if (process.platform === 'linux') {
    assert.doesNotMatch(readFileSync(`/proc/${two.processId}/environ`, 'utf8'), /https?_proxy=/i);
  }
});
