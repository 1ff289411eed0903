/** A node that joins the group of a multi-primary member while the hub is away can still deliver the writes that the hub lacks. */
import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { command, formGroup, GroupFixture } from '../failover/group-fixture.ts';
import { adminPassword, ServerFixture, type ServerProcess, shows } from '../server-process.ts';
import { eventually } from '../until.ts';

const eager = ['--replication-refused-retry=100ms', '--replication-backoff-max=100ms'];

async function untilNames(server: ServerProcess, expected: string): Promise<void> {
  await eventually(
    async () => (await server.query('shop', 'SELECT name FROM item ORDER BY name')).join(),
    (found) => found === expected,
  );
}

for (const [kind, join] of Object.entries({
  'member, from a backup': ['multi', 'join', 'shop'],
  subscriber: ['subscription', 'create', 'shop', '--publication', 'eu', '--writable'],
})) {
  test(`a new node of a ${kind} gets the log of the unmerged writes`, async (t) => {
    const group = new GroupFixture(t);
    const backups = pathToFileURL(path.join(group.root, 'backups')).href;
    const [hub, one, two] = await Promise.all([
      new ServerFixture(t).start('hub'),
      group.start('one', ...eager, `--backup-to=${backups}`),
      group.start('two', ...eager, `--backup-to=${backups}`, `--seed-from=${backups}`),
    ]);
    const client = await hub.client();
    await client.createDatabase({ database: 'shop', role: '' });
    await hub.execute('shop', 'CREATE TABLE item (id INTEGER PRIMARY KEY, name TEXT)');
    await client.multi.create('shop');
    await client.publications.create({ database: 'shop-eu', source: 'shop', tables: [{ name: 'item', columns: [] }] });
    await command(one, ...join, '--from', `127.0.0.1:${hub.port}`, '--from-password', adminPassword);
    await one.execute('shop', "INSERT INTO item (name) VALUES ('first')");
    await untilNames(hub, 'first');

    await client.unloadDatabase('shop');
    await one.execute('shop', "INSERT INTO item (name) VALUES ('unmerged')");
    await command(one, 'backup', 'snapshot', 'shop');
    await formGroup([one, two], 'shop');
    await eventually(
      () => two.database('shop-hub').then(Boolean, () => false),
      (hasHubReplica) => hasHubReplica,
    );
    if (kind === 'subscriber') {
      // A subscriber can lead only with the rows of its publication.
      const { appliedTxId } = await one.database('shop-hub');
      await two.until('shop-hub', shows(appliedTxId));
    }
    await command(one, 'switchover', 'shop', '--to', 'two');
    await client.loadDatabase('shop');
    await untilNames(hub, 'first,unmerged');
    assert.deepEqual(await hub.query('shop', 'SELECT * FROM quorate_conflicts'), []);
  });
}
