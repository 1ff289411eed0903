import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { quorate } from '../command-line.ts';
import { loginToken } from '../hrana-server.ts';
import { adminPassword, ServerFixture, type ServerProcess } from '../server-process.ts';
import { eventually } from '../until.ts';
import { affordableReleases, releaseMissing, unpackRelease } from './released-version.ts';

const eager = ['--replication-refused-retry=100ms', '--replication-backoff-max=100ms'];

/** Writes a row on both servers, and waits until both have all rows. */
async function exchange(servers: readonly ServerProcess[], expectedRows: number): Promise<void> {
  for (const server of servers) {
    await server.execute('shop', 'INSERT INTO item DEFAULT VALUES');
  }
  for (const server of servers) {
    await eventually(
      () => server.query('shop', 'SELECT id FROM item'),
      (rows) => rows.length === expectedRows,
    );
  }
}

/** 17e947ba wrote the format first. */
const upgrades = affordableReleases
  .slice(1)
  .flatMap((release) => (['hub', 'member'] as const).map((first) => ({ release, first })));

for (const { release, first } of upgrades) {
  test(`a hub and its member of ${release.slice(0, 8)} exchange writes while they are upgraded, the ${first} first`, {
    skip: releaseMissing,
  }, async (t) => {
    const fixture = new ServerFixture(t);
    const command = unpackRelease(path.join(fixture.root, 'release'), release);
    const startEarlier = (name: string) =>
      fixture.startWith(name, { command, args: [...eager, `--node-name=${name}`] });
    const [hub, member] = await Promise.all([startEarlier('hub'), startEarlier('member')]);
    const client = await hub.client();
    await client.createDatabase({ database: 'shop', role: '' });
    await hub.execute('shop', 'CREATE TABLE item (id INTEGER PRIMARY KEY)');
    await client.multi.create('shop');
    const env = { QUORATE_PORT: String(member.port), QUORATE_TOKEN: await loginToken(member) };
    const from = ['--from', `127.0.0.1:${hub.port}`, '--from-password', adminPassword];
    const { exitCode, stderr } = await quorate(['multi', 'join', 'shop', ...from], { env });
    assert.equal(exitCode, 0, stderr);

    const servers = { hub, member };
    let rows = 2;
    await exchange([hub, member], rows);
    for (const name of [first, first === 'hub' ? 'member' : 'hub'] as const) {
      await servers[name].stop();
      servers[name] = await fixture.start(name, ...eager, `--port=${servers[name].port}`);
      // The second time, the hub has stored the position with its present version.
      for (let round = 0; round < 2; round += 1) {
        rows += 2;
        await exchange([servers.hub, servers.member], rows);
      }
    }
    assert.deepEqual(await servers.hub.query('shop', 'SELECT * FROM quorate_conflicts'), []);
  });
}
