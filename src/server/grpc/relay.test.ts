import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { test } from 'node:test';
import { clusterDefaults, nodeDefaults } from '../../../test/node-options.ts';
import { Node } from '../../node/interface.ts';
import { ListUsersRequest, ListUsersResponse } from '../../proto/interface.ts';
import { createNodeRuntime } from '../../runtime/interface.ts';
import { perform, rpcContext } from './rpc.ts';
import { nodeServices } from './services.ts';

const runtime = createNodeRuntime();
const clusterSecret = 'the secret that all nodes of this test share';

test('what a node passes on runs with the permissions that the same user has here, and only for that user', async (t) => {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-relay-'));
  const node = await Node.open(
    {
      ...nodeDefaults,
      directory,
      adminPassword: 'a password of this test',
      cluster: { ...clusterDefaults, clusterSecret },
    },
    runtime,
  );
  t.after(async () => {
    await node[Symbol.asyncDispose]();
    rmSync(directory, { recursive: true, force: true });
  });
  await node.start(undefined);
  const { security } = node;
  await security.users.create({ name: 'eve', password: 'another password', isSysadmin: false, grants: [] });
  const context = rpcContext(node);
  const { relay } = nodeServices(context).membership;
  const identityOf = (token: string) => security.authenticator.authenticate(`Bearer ${token}`);
  const logIn = async (user: string, password: string) =>
    identityOf((await security.logIn(user, password, '127.0.0.1')).token);
  const member = await logIn('$cluster', clusterSecret);
  const admin = await logIn('admin', 'a password of this test');
  const eve = await logIn('eve', 'another password');
  const listUsers = async (user: ReturnType<typeof security.relayedUser>, caller = member) => {
    const request = Buffer.from(ListUsersRequest.encode({}).finish());
    const call = { member: node.identity.nodeId, service: 'users', method: 'listUsers', request, user, address: '' };
    const signal = new AbortController().signal;
    const { response } = await perform(context, relay, call, { identity: caller, address: '', signal });
    return ListUsersResponse.decode(response).users.map(({ user: name }) => name);
  };

  assert.deepEqual(await listUsers(security.relayedUser(admin)), ['admin', 'eve']);
  await assert.rejects(listUsers(security.relayedUser(eve)), { code: 'PERMISSION_DENIED' });
  await assert.rejects(listUsers(security.relayedUser(admin), eve), { code: 'PERMISSION_DENIED' });
  const other = { ...security.relayedUser(admin), tokenGeneration: 'of another admin' };
  await assert.rejects(listUsers(other), { code: 'PERMISSION_DENIED', message: /has users of its own/ });
  const scoped = await security.createToken(
    { user: 'admin', ttlMs: 0, scope: [{ database: '*', permission: 'read' }] },
    admin,
  );
  assert.throws(() => security.relayedUser(identityOf(scoped.token)), { code: 'PERMISSION_DENIED' });
});
