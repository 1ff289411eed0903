import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { nodeDefaults } from '../../../test/node-options.ts';
import { until } from '../../../test/until.ts';
import { NodeClient } from '../../grpc-client/interface.ts';
import { Node } from '../../node/interface.ts';
import type { MultiStatus } from '../../proto/interface.ts';
import { createNodeRuntime } from '../../runtime/interface.ts';
import { GrpcServer } from './grpc-server.ts';
import { rpcContext } from './rpc.ts';

const runtime = createNodeRuntime();
const password = 'a password of this test';

/** A server in this process, and a client that is logged in. */
async function start(t: TestContext, name: string) {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-multi-'));
  t.after(() => rmSync(directory, { recursive: true, force: true }));
  const node = await Node.open(
    {
      ...nodeDefaults,
      directory,
      name,
      adminPassword: password,
      replicationLimits: { ...nodeDefaults.replicationLimits, refusedRetryMs: 100 },
    },
    runtime,
  );
  t.after(() => node[Symbol.asyncDispose]());
  await node.start(undefined);
  const server = await GrpcServer.listen(rpcContext(node), { host: '127.0.0.1', port: 0 });
  t.after(() => server.close(0));
  const { port } = server.address;
  const client = new NodeClient({ host: '127.0.0.1', port });
  t.after(() => client[Symbol.dispose]());
  await client.login('admin', password);
  const run = async (database: string, sql: string) => (await client.execute(database, [{ sql }])).results[0]?.rows;
  return { client, directory, port, run };
}

test('a hub accepts members with names of their own, refuses those that were removed, and they can leave', async (t) => {
  const [hub, member] = await Promise.all([start(t, 'hub'), start(t, 'berlin')]);
  await hub.client.createDatabase({ database: 'shop', role: '' });
  await hub.run('shop', 'CREATE VIRTUAL TABLE found USING fts5 (text)');
  await assert.rejects(hub.client.multi.create('shop'), { code: 'UNSUPPORTED_STATEMENT' });
  await hub.run('shop', 'DROP TABLE found');
  await hub.run('shop', 'CREATE TABLE item (id INTEGER PRIMARY KEY, name TEXT)');

  const upstream = { primaryHost: '127.0.0.1', primaryPort: hub.port, primaryDatabase: 'shop' };
  const replication = { enabled: true, ...upstream, primaryUsername: 'admin', primaryPassword: password };
  await member.client.createDatabase({ database: 'shop-hub', role: 'replica', replication });
  const stateOf = async (name: string) => (await member.client.status(name)).databases[0];
  await until('the member follows the hub', async () => (await stateOf('shop-hub'))?.replicator?.state === 'streaming');
  const join = (database: string, name: string) => member.client.multi.join({ database, member: name });
  await assert.rejects(join('shop', ''), { code: 'WRONG_ROLE', message: /not a hub/ });
  await hub.client.multi.create('shop');
  await join('shop', '');
  const nodes = [{ host: '127.0.0.1', port: hub.port }];
  await member.client.multi.setHubNodes('shop', nodes);
  const file = path.join(member.directory, 'databases', 'shop', 'hub-nodes.json');
  assert.deepEqual(JSON.parse(readFileSync(file, 'utf8')), nodes);
  await assert.rejects(member.client.deleteDatabase('shop-hub'), {
    code: 'WRONG_ROLE',
    message: /shop needs shop-hub/,
  });
  await member.client.createDatabase({ database: 'shop-2-hub', role: 'replica', replication });
  await assert.rejects(join('shop-2', ''), { code: 'INVALID_ARGUMENT', message: /already has a member named berlin/ });
  await assert.rejects(hub.client.multi.leave('shop'), { code: 'WRONG_ROLE', message: /still has members: berlin/ });

  const chained = { ...replication, primaryPort: member.port };
  await hub.client.createDatabase({ database: 'chain-hub', role: 'replica', replication: chained });
  const isCopied = async () => (await hub.client.status('chain-hub')).databases[0]?.replicator?.state === 'streaming';
  await until('the hub follows the member', isCopied);
  const chain = hub.client.multi.join({ database: 'chain', member: 'chain' });
  await assert.rejects(chain, { code: 'WRONG_ROLE', message: /itself a member/ });

  await member.client.unloadDatabase('shop-hub');
  await member.run('shop', "INSERT INTO item VALUES (2, 'Pot')");
  await until('one transaction is pending', async () => (await stateOf('shop'))?.multi?.pendingTransactions === 1);
  const leave = member.client.multi.leave('shop');
  await assert.rejects(leave, { code: 'UNAVAILABLE', message: /lacks 1 transaction/, hint: /remove shop berlin/ });
  await member.client.loadDatabase('shop-hub');
  await until(
    'the hub has merged the pending transaction',
    async () => (await hub.run('shop', 'SELECT name FROM item'))?.join() === 'Pot',
  );

  await hub.run('shop', 'DELETE FROM quorate_members');
  await member.run('shop', "INSERT INTO item VALUES (1, 'Cup')");
  let multi: MultiStatus | undefined;
  await until('the hub refuses the removed member', async () => {
    multi = (await stateOf('shop'))?.multi;
    // Rows of the hub that arrive now count until the next attempt.
    return multi?.state === 'refused' && multi.pendingTransactions === 1;
  });
  assert.equal(multi?.lastError?.code, 'PERMISSION_DENIED');
  assert.match(multi?.lastError?.hint ?? '', /quorate multi leave/);

  await until('the member knows that it is removed', async () => {
    return (await member.run('shop', 'SELECT name FROM quorate_members'))?.length === 0;
  });
  await assert.rejects(member.client.multi.leave('shop'), { message: /lacks 1 transaction/, hint: /--force/ });
  await member.client.multi.leave('shop', true);
  assert.equal((await stateOf('shop'))?.multi, undefined);
  await member.run('shop', 'CREATE TABLE own (id INTEGER PRIMARY KEY)');
  assert.deepEqual(await member.run('shop', 'SELECT name FROM item'), [['Cup'], ['Pot']]);
  await assert.rejects(stateOf('shop-hub'), { code: 'DATABASE_NOT_FOUND' });
  await hub.client.multi.leave('shop');
  assert.deepEqual(await hub.run('shop', "SELECT name FROM sqlite_schema WHERE name LIKE 'quorate%'"), []);
});
