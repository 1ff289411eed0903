import assert from 'node:assert/strict';
import dns from 'node:dns';
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import process from 'node:process';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { Server, ServerCredentials } from '@grpc/grpc-js';
import type { GroupMember } from '../../../cluster/interface.ts';
import { type MembershipServer, MembershipService, MemberView } from '../../../proto/interface.ts';
import type { GrpcReplicationTransport } from '../../../replication/interface.ts';
import { GrpcGroupPeers } from './group-peers.ts';

/** Milliseconds that a call takes at most here. */
const limitMs = 200;

test('a member that has moved answers at the address that its name has now', {
  skip: process.platform === 'linux' ? false : 'needs a second address of this machine',
}, async (t) => {
  // Like the address of a container that is gone: it neither answers nor refuses.
  const former = createServer().listen(0, '127.0.0.2');
  former.on('connection', (socket) => t.after(() => socket.destroy()));
  t.after(() => former.close());
  await once(former, 'listening');
  const { port } = former.address() as AddressInfo;
  const server = new Server();
  const views: MembershipServer['views'] = (_, answer) =>
    answer(null, { nodeId: 'two', views: [{ ...MemberView.decode(Buffer.of()), nodeId: 'two' }] });
  server.addService(MembershipService, { views });
  await promisify(server.bindAsync.bind(server))(`127.0.0.1:${port}`, ServerCredentials.createInsecure());
  t.after(() => server.forceShutdown());

  let address = '127.0.0.2';
  t.mock.method(dns.promises, 'lookup', async () => [{ address, family: 4 }]);
  const transport = {
    tokens: { get: async () => 'token' },
    security: { kind: 'plain', beyondLoopback: true },
  } as unknown as GrpcReplicationTransport;
  // Calls may take 3 s.
  const clock = { nowMs: () => Date.now() - 3_000 + limitMs, monotonicMs: () => performance.now() };
  using peers = new GrpcGroupPeers(transport, clock, 'secret');
  const member = { nodeId: 'two', name: 'two', host: 'two.test', port } as GroupMember;
  await assert.rejects(peers.view(member, 'shop'), { code: 'UNAVAILABLE' });
  address = '127.0.0.1';
  assert.equal((await peers.view(member, 'shop')).nodeId, 'two');
});
