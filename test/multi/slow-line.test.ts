import assert from 'node:assert/strict';
import { test } from 'node:test';
import { quorate } from '../command-line.ts';
import { linkTo } from '../faults/tcp-proxy.ts';
import { loginToken } from '../hrana-server.ts';
import { adminPassword, ServerFixture } from '../server-process.ts';
import { eventually, until } from '../until.ts';

/** The hub corrects clocks that differ by more than a second. */
const delayMs = 1_500;

test('a slow line does not make an earlier change win, in either direction', async (t) => {
  // To save a server, the hub and its member are two databases of one.
  const server = await new ServerFixture(t).start('both');
  const client = await server.client();
  await client.createDatabase({ database: 'shop', role: '' });
  await server.execute(
    'shop',
    'CREATE TABLE item (id INTEGER PRIMARY KEY, name TEXT)',
    "INSERT INTO item VALUES (1, '')",
  );
  await client.multi.create('shop');
  const link = await linkTo(t, server);
  const from = ['--from', `127.0.0.1:${link.port}/shop`, '--from-password', adminPassword];
  const env = { QUORATE_PORT: String(server.port), QUORATE_TOKEN: await loginToken(server) };
  const { exitCode, stderr } = await quorate(['multi', 'join', 'berlin', '--member', 'berlin', ...from], { env });
  assert.equal(exitCode, 0, stderr);
  const write = (database: string, name: string) => server.execute(database, `UPDATE item SET name = '${name}'`);
  const shows = (database: string, name: string) =>
    eventually(
      () => server.query(database, 'SELECT name FROM item'),
      (rows) => rows.join() === name,
    );
  await write('berlin', 'connected');
  await shows('shop', 'connected');

  const cases = [
    { direction: 'toTarget', earlier: 'berlin', later: 'shop' },
    { direction: 'toClient', earlier: 'shop', later: 'berlin' },
  ] as const;
  for (const [i, { direction, earlier, later }] of cases.entries()) {
    link.block(direction);
    await write(earlier, `earlier ${i}`);
    const writtenMs = Date.now();
    // Real time is under test: the order of the two timestamps, and how late the first one arrives.
    await until('the clock has moved', () => Date.now() > writtenMs);
    await write(later, `later ${i}`);
    await until('messages are late enough to look like a wrong clock', () => Date.now() > writtenMs + delayMs);
    link.heal();
    const lost = await eventually(
      () => server.query('shop', "SELECT lost ->> 'name' FROM quorate_conflicts ORDER BY id"),
      (rows) => rows.length > i,
    );
    assert.deepEqual(lost[i], [`earlier ${i}`]);
    await shows('berlin', `later ${i}`);
    await server.until('berlin', ({ multi }) => multi?.pendingTransactions === 0);
  }
});
