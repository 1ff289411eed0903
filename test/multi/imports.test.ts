import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { command } from '../failover/group-fixture.ts';
import { adminPassword, ServerFixture } from '../server-process.ts';

test("a member's shell imports a file into a table of the hub, whole or not at all", async (t) => {
  const fixture = new ServerFixture(t);
  const [hub, member] = await Promise.all([fixture.start('hub'), fixture.start('member')]);
  await (await hub.client()).createDatabase({ database: 'shop', role: '' });
  await hub.execute('shop', 'CREATE TABLE products (id INTEGER PRIMARY KEY, name TEXT)');
  await command(hub, 'multi', 'create', 'shop');
  await command(hub, 'multi', 'own', 'shop', 'products', '--by', 'hub');
  await command(member, 'multi', 'join', 'shop', '--from', `127.0.0.1:${hub.port}`, '--from-password', adminPassword);
  const file = path.join(fixture.root, 'products.csv');
  const importFile = () => command(member, 'shell', 'shop', '-c', `.import ${file} products`);

  writeFileSync(file, 'id,name\n1,tea\n2,rice\n');
  await importFile();
  writeFileSync(file, 'id,name\n3,salt\n2,again\n');
  await assert.rejects(importFile(), /line 3: UNIQUE/);

  for (const server of [hub, member]) {
    assert.deepEqual(await server.query('shop', 'SELECT name FROM products'), [['tea'], ['rice']]);
  }
});
