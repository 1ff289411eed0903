/** Replicas that were promoted by hand and then follow their upstream again. All databases are on one server. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import type { DatabaseStatus, UpdateDatabaseRequest } from '../src/proto/interface.ts';
import { command, createItems, lines, savedLines } from './replica-commands.ts';
import { adminPassword, ServerFixture, type ServerProcess, shows, streams } from './server-process.ts';

const insert = (name: string) => `INSERT INTO items (name) VALUES ('${name}')`;
const isStale = ({ replicator }: DatabaseStatus) => replicator?.lastError?.code === 'STALE_TERM';

/** What makes a database of the server a replica of another one. */
function following(database: string, upstream: string, primaryUsername = 'admin'): UpdateDatabaseRequest {
  const credentials = { primaryUsername, primaryPassword: adminPassword };
  return { database, role: 'replica', replicationEnabled: true, primaryDatabase: upstream, ...credentials };
}

async function createReplica(server: ServerProcess, settings: UpdateDatabaseRequest): Promise<void> {
  const client = await server.client();
  await client.createDatabase({ database: settings.database, role: 'replica', replication: undefined });
  await client.updateDatabase(settings);
}

/** A server whose database `copy` follows `defaultdb` and has the same content. */
async function startPair(t: TestContext, settings = following('copy', 'defaultdb')) {
  const fixture = new ServerFixture(t);
  const server = await fixture.start('server', '--replication-backoff-max=100ms');
  const common = await server.execute('defaultdb', createItems, insert('common'));
  const client = await server.client();
  // This user may replicate, but not compare histories.
  const permissions = [{ permission: 'replication', database: 'defaultdb' }];
  await client.users.create({ user: 'follower', password: adminPassword, sysadmin: false, permissions });
  await createReplica(server, settings);
  await server.until('copy', shows(common));
  return { fixture, server, client };
}

async function assertEqual(server: ServerProcess, database: string): Promise<void> {
  const expected = await server.digest('defaultdb');
  await server.until(database, shows(Number(expected.split(' ')[0])));
  assert.equal(await server.digest(database), expected);
  await server.until(database, (status) => streams(status) || status.replicator?.state === 'scheduled');
}

test('a replica that was promoted by mistake goes back and follows again, and so does its own replica', async (t) => {
  const { fixture, server, client } = await startPair(t);
  await createReplica(server, following('leaf', 'copy'));
  await client.updateDatabase({ database: 'copy', role: 'primary', force: true });
  await server.until('leaf', shows(await server.execute('copy', insert('mine'))));
  await server.execute('defaultdb', insert('theirs'));

  await client.updateDatabase(following('copy', 'defaultdb'));
  const { replicator } = await server.until('copy', isStale);
  assert.match(replicator?.lastError?.message ?? '', /promoted/);
  assert.match(replicator?.lastError?.hint ?? '', /quorate database rejoin copy/);
  const rejoined = await command(fixture, server, 'database', 'rejoin', 'copy');
  assert.equal(rejoined.exitCode, 0, rejoined.stderr);
  const [report] = lines(rejoined);
  assert.equal(report.snapshot, false);
  assert.deepEqual(
    savedLines(report.file).flatMap(({ kind, after }) => (kind === undefined ? [] : [[kind, after?.name]])),
    [
      ['term-start', undefined],
      ['insert', 'mine'],
    ],
  );
  await assertEqual(server, 'copy');

  await server.until('leaf', isStale);
  const copied = await command(fixture, server, 'database', 'rejoin', 'leaf', '--snapshot');
  assert.equal(copied.exitCode, 0, copied.stderr);
  await assertEqual(server, 'leaf');
  assert.deepEqual(await server.query('defaultdb', 'SELECT name FROM items'), [['common'], ['theirs']]);
});

test('a promoted replica that gets a schedule again reports why it cannot refresh, until it is copied again', async (t) => {
  const settings = { ...following('copy', 'defaultdb', 'follower'), replicationSnapshotSchedule: 'every 10d' };
  const { fixture, server, client } = await startPair(t, settings);
  await client.updateDatabase({ database: 'copy', role: 'primary', force: true });
  await server.execute('copy', insert('mine'));
  await client.updateDatabase(settings);
  const refreshed = await command(fixture, server, 'database', 'refresh', 'copy');
  const { code, hint } = JSON.parse(refreshed.stderr).error;
  assert.equal(code, 'STALE_TERM');
  assert.match(hint, /quorate database rejoin copy/);
  const copied = await command(fixture, server, 'database', 'rejoin', 'copy', '--snapshot');
  assert.equal(copied.exitCode, 0, copied.stderr);
  assert.equal(savedLines(lines(copied)[0].file).at(-1).after.name, 'mine');
  await assertEqual(server, 'copy');
});
