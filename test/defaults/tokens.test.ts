/** Tokens end with the databases of their scopes, and stay known across restarts. */
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { asQuorateError } from '../../src/errors/interface.ts';
import { NodeClient } from '../../src/grpc-client/interface.ts';
import type { CreateTokenResponse } from '../../src/proto/interface.ts';
import { loggedIn } from '../command-line.ts';
import { GroupFixture, patientWrites, untilGroup } from '../failover/group-fixture.ts';
import { adminPassword, follow, ServerFixture, type ServerProcess } from '../server-process.ts';
import { until } from '../until.ts';

async function createDatabase(server: ServerProcess, database: string): Promise<void> {
  await (await server.client()).createDatabase({ database, role: '', replication: undefined });
  await server.execute(database, 'CREATE TABLE note (text)');
}

async function tokenFor(server: ServerProcess, ...databases: string[]): Promise<CreateTokenResponse> {
  const scope = databases.map((database) => ({ database, permission: 'write' }));
  return await (await server.client()).users.createToken({ user: '', scope, ttlMs: 0 });
}

/** "ok", or the code with which a read is refused. */
async function read({ port }: ServerProcess, { token }: CreateTokenResponse, database: string): Promise<string> {
  using client = new NodeClient({ host: '127.0.0.1', port, token });
  return await client.execute(database, [{ sql: 'SELECT * FROM note' }]).then(
    () => 'ok',
    (error: unknown) => asQuorateError(error).code,
  );
}

async function listedIds(server: ServerProcess): Promise<string[]> {
  return (await (await server.client()).users.listTokens()).map(({ id }) => id);
}

test('a scope survives a restore in place, and ends with the deletion of its database', async (t) => {
  const fixture = new ServerFixture(t);
  const backups = pathToFileURL(path.join(fixture.root, 'backups')).href;
  const server = await fixture.start('server', '--backup-to', backups);
  const { run } = await loggedIn(fixture.root, server.port, adminPassword);
  await createDatabase(server, 'acme');
  await createDatabase(server, 'other');
  const first = await tokenFor(server, 'acme', 'other');
  const everything = await tokenFor(server, '*');
  await server.execute('acme', "INSERT INTO note VALUES ('a mistake')");
  assert.equal((await run(['backup', 'status', 'acme', '--wait'])).stderr, '');
  assert.equal((await run(['restore', 'acme', '--to-tx', '1', '--as', 'acme', '--yes'])).exitCode, 0);
  assert.equal(await read(server, first, 'acme'), 'ok');

  await (await server.client()).deleteDatabase('acme');
  const second = await tokenFor(server, 'acme');
  await createDatabase(server, 'acme');
  await server.stop();
  const restarted = await fixture.start('server');
  const reads = [first, second, everything].map((token) => read(restarted, token, 'acme'));
  assert.deepEqual(await Promise.all(reads), ['PERMISSION_DENIED', 'ok', 'ok']);
  assert.equal(await read(restarted, first, 'other'), 'ok');

  await (await restarted.client()).deleteDatabase('acme');
  await createDatabase(restarted, 'acme');
  assert.equal(await read(restarted, second, 'acme'), 'PERMISSION_DENIED');
  assert.equal((await listedIds(restarted)).includes(second.id), false);
});

test('tokens are listed after a restart, also those that a replica was asked for, and an unknown id is no success', async (t) => {
  const fixture = new ServerFixture(t);
  const primary = await fixture.start('primary');
  await createDatabase(primary, 'acme');
  const replica = await fixture.start('replica', ...follow(primary));
  await until('the replica has its users', () => replica.client().then(Boolean, () => false));
  const kept = await tokenFor(primary, 'acme');
  const revoked = await tokenFor(replica, 'acme');
  using visitor = new NodeClient({ host: '127.0.0.1', port: replica.port });
  await visitor.login('admin', adminPassword);
  const [login] = await visitor.users.listTokens();
  await visitor.users.revokeToken(login?.id ?? '');
  await assert.rejects(visitor.users.listTokens(), { code: 'UNAUTHENTICATED' });
  await replica.stop();
  const unrecorded = await tokenOfLogin(primary);
  await primary.stop();

  const restarted = await fixture.start('primary');
  const { users } = await restarted.client();
  assert.ok((await listedIds(restarted)).includes(revoked.id));
  await users.revokeToken(revoked.id);
  const listed = await listedIds(restarted);
  assert.deepEqual([listed.includes(kept.id), listed.includes(revoked.id)], [true, false]);
  for (const id of [randomUUID(), unrecorded.id]) {
    await assert.rejects(users.revokeToken(id), { code: 'TOKEN_NOT_FOUND' });
    await assert.rejects(users.revokeToken(id), { code: 'TOKEN_NOT_FOUND' });
  }
  assert.equal(await read(restarted, unrecorded, 'acme'), 'UNAUTHENTICATED');
});

test('a follower ends the grants and scopes on a database of its own, but not on a copy', async (t) => {
  const fixture = new ServerFixture(t);
  const primary = await fixture.start('primary');
  await createDatabase(primary, 'shared');
  const { run } = await loggedIn(fixture.root, primary.port, adminPassword);
  const password = 'a password of a user';
  await run(['user', 'create', 'ada', '--new-password', password, '--grant', 'read:acme,read:shared']);
  const flags = [...follow(primary), '--replication-exclude', 'acme'];
  let follower = await fixture.start('follower', ...flags);
  await until('the follower has its users', () => follower.client().then(Boolean, () => false));
  await createDatabase(follower, 'acme');
  const ada = await tokenOfLogin(follower, { user: 'ada', password });
  const scoped = await tokenFor(primary, 'acme');
  const reads = () => Promise.all([ada, scoped].map((token) => read(follower, token, 'acme')));
  assert.deepEqual(await reads(), ['ok', 'ok']);

  await (await follower.client()).deleteDatabase('acme');
  await createDatabase(follower, 'acme');
  assert.deepEqual(await reads(), ['PERMISSION_DENIED', 'PERMISSION_DENIED']);
  await follower.stop();
  follower = await fixture.start('follower', ...flags);
  assert.deepEqual(await reads(), ['PERMISSION_DENIED', 'PERMISSION_DENIED']);
  assert.equal(await read(follower, await tokenFor(primary, 'acme'), 'acme'), 'ok');
  await run(['user', 'revoke', 'ada', 'read', 'acme']);
  await run(['user', 'grant', 'ada', 'read', 'acme']);
  await until('the new grant counts', async () => (await read(follower, ada, 'acme')) === 'ok');

  await until('the copy is there', async () => (await read(follower, ada, 'shared')) === 'ok');
  await (await follower.client()).deleteDatabase('shared');
  await until('the copy is back', async () => (await read(follower, ada, 'shared')) === 'ok');
});

async function tokenOfLogin(
  { httpUrl }: ServerProcess,
  login = { user: 'admin', password: adminPassword },
): Promise<CreateTokenResponse> {
  const body = JSON.stringify(login);
  return (await (await fetch(`${httpUrl}/v1/login`, { method: 'POST', body })).json()) as CreateTokenResponse;
}

test('a scope ends on all members, also if the primary of the users never had the database', async (t) => {
  const fixture = new GroupFixture(t, undefined, patientWrites);
  const one = await fixture.start('one', '--join');
  const two = await fixture.start('two', '--join');
  await untilGroup(one, ({ members }) => members.filter(({ learner }) => !learner).length === 2, 'systemdb');
  const { run } = await loggedIn(two.directory, two.port, adminPassword);
  assert.equal((await run(['group', 'update', 'systemdb', '--no-new-databases'])).stderr, '');
  await createDatabase(two, 'acme');
  const token = await tokenFor(two, 'acme');
  assert.equal(await read(two, token, 'acme'), 'ok');

  await (await two.client()).deleteDatabase('acme');
  await createDatabase(one, 'acme');
  assert.equal(await read(one, token, 'acme'), 'PERMISSION_DENIED');
  await until('the other member knows it', async () => (await read(two, token, 'acme')) === 'PERMISSION_DENIED');
});
