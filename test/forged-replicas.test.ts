/** Users with a permission on one database who say that they are replicas, members and nodes which they are not. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { credentials, Metadata } from '@grpc/grpc-js';
import { NodeClient, unary } from '../src/grpc-client/interface.ts';
import { ExportSnapshotRequest, type MemberPosition, MembershipClient } from '../src/proto/interface.ts';
import { errorFromGrpc } from '../src/replication/interface.ts';
import { database, GroupFixture } from './failover/group-fixture.ts';
import { codeOf, ForgedReplica } from './forged-replica.ts';
import { loginToken } from './hrana-server.ts';
import { ServerFixture, type ServerProcess, streams } from './server-process.ts';

const password = 'a password of this test';

/** A client of a new user, which ends with the test. */
async function userOf(t: TestContext, server: ServerProcess, user: string, grant: string): Promise<NodeClient> {
  const [permission = '', on = ''] = grant.split(':');
  const permissions = [{ permission, database: on }];
  await (await server.client()).users.create({ user, password, sysadmin: false, permissions });
  const client = new NodeClient({ host: '127.0.0.1', port: server.port });
  t.after(() => client[Symbol.dispose]());
  await client.login(user, password);
  return client;
}

/** How a snapshot for a replica of that id is refused. */
async function snapshotRefusal(client: NodeClient, on: string, replicaId: string): Promise<string> {
  const versions = { protocolMin: 1, protocolMax: 1 };
  const request = { ...ExportSnapshotRequest.decode(new Uint8Array()), ...versions, database: on, replicaId };
  const stream = client.openExportSnapshot(request).resume();
  const [error] = await Promise.race([once(stream, 'error'), once(stream, 'end')]);
  return error === undefined ? 'none' : errorFromGrpc(error).code;
}

test('nobody but the members of a group confirms its writes, directs them elsewhere, or joins with their rights', async (t) => {
  const fixture = new GroupFixture(t);
  const [one, two, three] = await fixture.group(['one', 'two', 'three']);
  const eve = await userOf(t, one, 'eve', `replication:${database}`);
  const owner = await userOf(t, one, 'owner', `admin:${database}`);
  const admin = await one.client();
  const acks = { level: '', acks: 0, whenShort: '', degradeAfterMs: 0, timeoutMs: 1_500 };
  const change = { database, remove: '', clearMaxLag: false, leaseMs: 0 };
  await admin.groups.update({ ...change, acks });

  await t.test('a member is where it says itself, so that the secret of the cluster goes nowhere else', async () => {
    const [group] = await admin.groups.list(database);
    const member = { ...group!.members[1]!, host: '127.0.0.1', port: 1 };
    assert.equal(await codeOf(owner.groups.update({ ...change, member })), 'INVALID_ARGUMENT');
    assert.deepEqual((await admin.groups.list(database))[0]?.members, group?.members);
  });

  await t.test('a user who may read one database does not see the groups of others', async () => {
    assert.equal(await codeOf(owner.groups.list(database, true)), 'PERMISSION_DENIED');
  });

  await t.test('a node does not speak for another one whose address it has', async () => {
    const client = new MembershipClient(`127.0.0.1:${two.port}`, credentials.createInsecure());
    t.after(() => client.close());
    const metadata = new Metadata();
    metadata.set('authorization', `Bearer ${await loginToken(two)}`);
    const request = { database, term: 1, candidate: one.ready.nodeId, member: three.ready.nodeId };
    const promise = unary<MemberPosition>((callback) => client.promise(request, metadata, callback));
    assert.equal(await codeOf(promise), 'UNAVAILABLE');
  });

  await t.test('a user of one node alone does not let it join a group of others', async () => {
    const four = await fixture.start('four');
    const local = await userOf(t, four, 'local', `admin:${database}`);
    assert.equal(await codeOf(local.groups.join({ database, self: undefined })), 'PERMISSION_DENIED');
    assert.ok(!(await (await four.client()).status()).databases.some(({ database: name }) => name === database));
    await (await four.client()).groups.join({ database, self: undefined });
    await (await four.client()).groups.leave({ database, member: '' });
    const settings = readFileSync(path.join(four.directory, 'databases', database, 'settings.json'), 'utf8');
    assert.doesNotMatch(settings, /\$cluster|password/);
  });

  await t.test('a write that the members do not have is not held by a majority', async () => {
    await Promise.all([two.stop('SIGKILL'), three.stop('SIGKILL')]);
    const forged = [two, three].map(({ ready: { nodeId } }) => {
      const replicaId = `${nodeId}/${database}`;
      return { replicaId, replica: new ForgedReplica(eve, { database, replicaId, replicaName: 'forged' }) };
    });
    const write = codeOf(one.execute(database, "INSERT INTO items VALUES (1, 'on one disk')"));
    // In doubt when it was logged before the primary noticed that they are gone.
    assert.match(String(await write), /^(QUORUM_UNAVAILABLE|COMMIT_IN_DOUBT)$/);
    for (const { replica, replicaId } of forged) {
      assert.equal(await replica.outcome(), 'PERMISSION_DENIED');
      assert.equal(await snapshotRefusal(eve, database, replicaId), 'PERMISSION_DENIED');
    }
  });
});

test('outside of a group, the id and the name of a replica are only good for the user who followed with them first', async (t) => {
  const fixture = new ServerFixture(t);
  const primary = await fixture.start('primary');
  await primary.execute('defaultdb', 'CREATE TABLE items (id INTEGER PRIMARY KEY)');
  await userOf(t, primary, 'follower', 'replication:defaultdb');
  const eve = await userOf(t, primary, 'eve', 'replication:defaultdb');
  const replica = await fixture.start('replica', '--node-name=berlin');
  await (await replica.client()).createDatabase({
    database: 'copy',
    role: '',
    replication: {
      enabled: true,
      primaryHost: '127.0.0.1',
      primaryPort: primary.port,
      primaryDatabase: 'defaultdb',
      primaryUsername: 'follower',
      primaryPassword: password,
    },
  });
  await replica.until('copy', streams);
  const replicaId = `${replica.ready.nodeId}/copy`;
  const acks = { level: 'sync', acks: 1, members: ['berlin'], whenShort: '', degradeAfterMs: 0, timeoutMs: 20_000 };
  await (await primary.client()).updateDatabase({ database: 'defaultdb', acks });

  const attack = async (port: ServerProcess) => {
    const client = port === primary ? eve : new NodeClient({ host: '127.0.0.1', port: port.port });
    t.after(() => client[Symbol.dispose]());
    await client.login('eve', password);
    for (const [id, name] of [
      [replicaId, 'berlin'],
      [replicaId, 'paris'],
      ['0123456789abcdef/copy', 'berlin'],
    ] as const) {
      const forged = new ForgedReplica(client, { database: 'defaultdb', replicaId: id, replicaName: name });
      assert.equal(await forged.outcome(), 'PERMISSION_DENIED', `${id} ${name}`);
    }
    assert.equal(await snapshotRefusal(client, 'defaultdb', replicaId), 'PERMISSION_DENIED');
  };
  await attack(primary);
  assert.equal((await replica.database('copy')).replicator?.retries, 0);
  await primary.execute('defaultdb', 'INSERT INTO items VALUES (1)');

  await replica.stop();
  await primary.stop('SIGKILL');
  const again = await fixture.start('primary');
  await attack(again);
  assert.equal(await codeOf(again.execute('defaultdb', 'INSERT INTO items VALUES (2)')), 'QUORUM_UNAVAILABLE');
  // An administrator of the database decides whose replica it is.
  const { storage } = await (await again.client()).forgetReplica('defaultdb', 'berlin');
  assert.deepEqual(storage?.holds, []);
  const taken = new ForgedReplica(await again.client(), { database: 'defaultdb', replicaId, replicaName: 'berlin' });
  assert.equal(await taken.outcome(), undefined);
  taken.end();
});

test('the user of a replica can be changed, also when the former one may no longer follow', async (t) => {
  const fixture = new ServerFixture(t);
  const primary = await fixture.start('primary');
  await primary.execute('defaultdb', 'CREATE TABLE items (id INTEGER PRIMARY KEY)');
  for (const user of ['first', 'second', 'third']) {
    await userOf(t, primary, user, 'replication:defaultdb');
  }
  const eve = await userOf(t, primary, 'eve', 'replication:defaultdb');
  const replica = await fixture.start('replica');
  const client = await replica.client();
  const follow = { primaryHost: '127.0.0.1', primaryPort: primary.port, primaryDatabase: 'defaultdb' };
  const as = (user: string) => ({ ...follow, primaryUsername: user, primaryPassword: password });
  await client.createDatabase({ database: 'copy', role: '', replication: { enabled: true, ...as('first') } });
  await replica.until('copy', streams);

  const { users } = await primary.client();
  await client.updateDatabase({ database: 'copy', ...as('second') });
  await replica.until('copy', streams);
  assert.equal((await primary.database('defaultdb')).storage?.holds.length, 1);
  const stolen = eve.handOverReplica('defaultdb', `${replica.ready.nodeId}/copy`, 'eve');
  assert.equal(await codeOf(stolen), 'INVALID_ARGUMENT');

  await users.revoke({ user: 'second', permission: 'replication', database: 'defaultdb' });
  await client.updateDatabase({ database: 'copy', ...as('third') });
  await replica.until('copy', streams);
});
