import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { clusterDefaults, nodeDefaults } from '../../../test/node-options.ts';
import { patienceMs } from '../../../test/until.ts';
import { NodeClient, RemoteWriter } from '../../grpc-client/interface.ts';
import { Node } from '../../node/interface.ts';
import { createNodeRuntime } from '../../runtime/interface.ts';
import { keyWithOwner } from '../../sqlite/interface.ts';
import { GrpcServer } from './grpc-server.ts';
import { rpcContext } from './rpc.ts';

const runtime = createNodeRuntime();
const database = 'defaultdb';
const password = 'a password of this test';
const clusterSecret = 'the secret that all nodes of this test share';

/** A primary in this process, and connections of its users. */
async function primary(t: TestContext) {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-forwarded-'));
  const node = await Node.open(
    {
      ...nodeDefaults,
      directory,
      adminPassword: password,
      cluster: { ...clusterDefaults, clusterSecret },
    },
    runtime,
  );
  await node.start(undefined);
  const server = await GrpcServer.listen(rpcContext(node), { host: '127.0.0.1', port: 0 });
  t.after(async () => {
    await server.close(0);
    await node[Symbol.asyncDispose]();
    rmSync(directory, { recursive: true, force: true });
  });
  const loggedIn = async (user: string, secret = password) => {
    const client = new NodeClient({ host: '127.0.0.1', port: server.address.port });
    t.after(() => client[Symbol.dispose]());
    const { token } = await client.login(user, secret);
    return { client, token };
  };
  /** Forwards writes with the login of this user, as a replica does. */
  const forwarder = async (user: string, secret?: string) => {
    const { token } = await loggedIn(user, secret);
    const connect = () => new NodeClient({ host: '127.0.0.1', port: server.address.port, token });
    const connection = async () => ({ client: connect(), database, tokenRefused: () => {} });
    return new RemoteWriter(connection, { ...node.runtime, waitMs: patienceMs });
  };
  return { node, loggedIn, forwarder };
}

test('a forwarded write counts for its user if a member of the cluster forwards it, and else for the user who sent it', async (t) => {
  const { node, loggedIn, forwarder } = await primary(t);
  const { client: admin } = await loggedIn('admin');
  await admin.execute(database, [{ sql: 'CREATE TABLE t (id INTEGER PRIMARY KEY)' }]);
  for (const user of ['ada', 'eve']) {
    await admin.users.create({ user, password, sysadmin: false, permissions: [{ permission: 'write', database }] });
  }
  const { client: ada } = await loggedIn('ada');
  const member = await forwarder('$cluster', clusterSecret);
  const eve = await forwarder('eve');
  const { writer } = node.databases.require(database);
  const transact = t.mock.method(writer, 'transact');
  const begin = t.mock.method(writer, 'begin');
  const insert = [{ sql: 'INSERT INTO t DEFAULT VALUES' }];
  const keyOf = (user: string) => ({ user, key: keyWithOwner('order-1', user) });

  const { txId } = await ada.execute(database, insert, { key: 'order-1' });
  assert.equal((await member.transact(insert, keyOf('ada'))).position.txId, txId);
  assert.equal((await member.transact(insert, keyOf('bob'))).position.txId, txId + 1);
  assert.equal((await eve.transact(insert, keyOf('ada'))).position.txId, txId + 2);
  assert.equal((await eve.transact(insert, keyOf('eve'))).position.txId, txId + 3);
  assert.deepEqual(
    transact.mock.calls.map(({ arguments: [, options] }) => options?.user),
    ['ada', 'ada', 'bob', 'eve', 'eve'],
  );

  for (const forwarding of [member, eve]) {
    const transaction = await forwarding.begin({ user: 'bob' });
    await transaction.run({ sql: 'INSERT INTO t DEFAULT VALUES' });
    const commit = transaction.commit(keyWithOwner('order-1', 'bob'));
    await (forwarding === member ? assert.rejects(commit, { code: 'TRANSACTION_CLOSED' }) : commit);
  }
  assert.deepEqual(
    begin.mock.calls.map(({ arguments: [options] }) => options?.user),
    ['bob', 'eve'],
  );
});
