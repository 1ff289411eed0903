/** The node of an application gets and keeps the databases that the application opens. */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { Quorate } from '../../src/embedded/interface.ts';
import { ServerFixture } from '../server-process.ts';

test('an application gets a copy of the database that it opens, unless its zone must not have one', async (t) => {
  const servers = new ServerFixture(t);
  const shared = {
    coordinator: 'local',
    'coordinator-dir': path.join(servers.root, 'coordinator'),
    'cluster-secret': randomBytes(32).toString('hex'),
  };
  const flags = Object.entries(shared).map(([name, value]) => `--${name}=${value}`);
  const server = await servers.start('server', ...flags, '--join', '--zone=a');
  const admin = await server.client();
  await admin.nodes.changePlacement({ copies: 1 });
  for (const database of ['shop', 'private']) {
    await admin.createDatabase({ database, role: '' });
    await server.execute(database, 'CREATE TABLE notes (name)', `INSERT INTO notes VALUES ('${database}')`);
  }
  await admin.nodes.changePlacement({ database: { database: 'private', zones: { names: ['a'] } } });

  const directory = path.join(servers.root, 'application');
  mkdirSync(directory);
  const options = { ...shared, join: true, zone: 'b', 'node-name': 'application', port: 0, 'http-port': 0 };
  writeFileSync(path.join(directory, 'quorate.json'), JSON.stringify(options), { mode: 0o600 });
  await using node = await Quorate.open({ directory });
  const shop = await node.database('shop');
  assert.equal((await shop.get('SELECT name FROM notes'))?.['name'], 'shop');
  await assert.rejects(node.database('private'), { code: 'INVALID_ARGUMENT', message: /restricted to the zones a/ });
});
