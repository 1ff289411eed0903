import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { Readable } from 'node:stream';
import type { ReadableStream } from 'node:stream/web';
import { test } from 'node:test';
import { encodePosition } from '../../src/position/interface.ts';
import {
  assertKept,
  command,
  createItems,
  formGroup,
  GroupFixture,
  longLeaseMs,
  SteadyWriter,
  shortLease,
  untilEqual,
  untilLeader,
} from '../failover/group-fixture.ts';
import { loginToken } from '../hrana-server.ts';
import { adminPassword, type ServerProcess, streams } from '../server-process.ts';
import { eventually } from '../until.ts';

/** All rows, with their columns. */
const items = async (server: ServerProcess, name: string) =>
  (await server.query(name, 'SELECT * FROM items ORDER BY id')).join('\n');

/** The ids of the first event after a position, and of its first change. */
async function idsAfter(server: ServerProcess, token: string): Promise<readonly string[]> {
  const headers = { authorization: `Bearer ${await loginToken(server)}` };
  const { body } = await fetch(`${server.httpUrl}/v1/changes/shop?format=cloudevents&after=${token}`, { headers });
  const input = Readable.fromWeb(body as ReadableStream);
  for await (const line of createInterface({ input })) {
    const { id, data } = line.startsWith('data: ') ? JSON.parse(line.slice(6)) : { id: '', data: undefined };
    if (data?.changes.length > 0) {
      input.destroy();
      return [id, data.changes[0].transaction.id];
    }
  }
  return [];
}

test('a member with automatic failover loses no acknowledged write, and its new primary continues with the hub', async (t) => {
  const fixture = new GroupFixture(t);
  const [one, two, three] = await Promise.all([fixture.start('one'), fixture.start('two'), fixture.start('three')]);
  // To save a server, the hub is another database of the third one.
  await createItems(three, 'main');
  await command(three, 'multi', 'create', 'main');
  const from = ['--from', `127.0.0.1:${three.port}/main`, '--from-password', adminPassword];
  await command(one, 'multi', 'join', 'shop', ...from);
  await formGroup([one, two, three], 'shop', [], shortLease.leaseMs);
  for (const server of [two, three]) {
    await eventually(
      () => server.database('shop-hub').then(streams, () => false),
      (isStreaming) => isStreaming,
    );
  }

  const writer = new SteadyWriter(t, two, 1);
  await writer.more(10);
  await one.stop('SIGKILL');
  await writer.more(10);
  await writer.stop();
  // The schema belongs to the hub, where this runs.
  await two.execute('shop', 'ALTER TABLE items ADD COLUMN stock INTEGER DEFAULT 7');
  const all = [await fixture.start('one', `--port=${one.port}`), two, three];
  for (const server of all) {
    await eventually(
      async () => (await items(server, 'shop')) === (await items(three, 'main')),
      (isEqual) => isEqual,
    );
  }
  await untilEqual(all);
  await assertKept(two, writer);
  // Programs recognize what comes again by the ids of changes, also from another node.
  const { appliedTxId, term, databaseId } = await two.database('shop');
  await two.execute('shop', 'UPDATE items SET stock = 8');
  const position = encodePosition({ txId: appliedTxId, term });
  const changeIds = await Promise.all(all.map((server) => idsAfter(server, position)));
  assert.match(changeIds.join(), new RegExp(`^(${Buffer.from(databaseId).toString('hex')}-q1-\\w+-\\w+,?){6}$`));
  assert.equal(new Set(changeIds.flat()).size, 1);

  // From here on, a busy machine must not change the primary.
  await (await two.client()).groups.update({ database: 'shop', remove: '', clearMaxLag: false, leaseMs: longLeaseMs });
  const leader = await untilLeader(all);
  await leader.until('shop', ({ multi }) => multi?.state === 'connected');
  await command(leader, 'multi', 'leave', 'shop');
  for (const server of all) {
    await assert.rejects(server.database('shop-hub'), { code: 'DATABASE_NOT_FOUND' });
  }
});

test('a join does not remove the member of an interrupted one from the hub if that member has a group', async (t) => {
  const fixture = new GroupFixture(t);
  const [one, two] = await Promise.all([fixture.start('one'), fixture.start('two')]);
  await createItems(one, 'main');
  await command(one, 'multi', 'create', 'main');
  await command(one, 'multi', 'join', 'shop', '--from', `127.0.0.1:${one.port}/main`, '--from-password', adminPassword);
  await formGroup([one], 'shop');
  // The second node gets the files of one that was killed at the end of that join, and has left the group since.
  const client = await two.client();
  const upstream = { primaryHost: '127.0.0.1', primaryPort: one.port, primaryDatabase: 'main' };
  const replication = { enabled: true, ...upstream, primaryUsername: 'admin', primaryPassword: adminPassword };
  await client.createDatabase({ database: 'shop-hub', role: 'replica', replication });
  await two.until('shop-hub', streams);
  const memberId = Buffer.from((await one.database('shop')).databaseId).toString('hex');
  writeFileSync(path.join(two.directory, 'databases', 'shop-hub', 'new-member.json'), JSON.stringify(memberId));

  await client.multi.join({ database: 'shop', member: 'second' });
  assert.deepEqual(await one.query('main', 'SELECT name FROM quorate_members ORDER BY name'), [['one'], ['second']]);
});
