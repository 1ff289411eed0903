import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { GroupFixture, shortLease, untilLeader } from '../failover/group-fixture.ts';
import { adminPassword, streams } from '../server-process.ts';
import { eventually, until } from '../until.ts';

test('a member follows its hub to another node of its group, and loses no write', async (t) => {
  const fixture = new GroupFixture(t);
  const [first, second, third] = await fixture.group(['first', 'second', 'third'], shortLease);
  await (await first.client()).multi.create('shop');
  const member = await fixture.start('member');
  const client = await member.client();
  const address = { primaryHost: '127.0.0.1', primaryPort: first.port, primaryDatabase: 'shop' };
  const replication = { enabled: true, ...address, primaryUsername: 'admin', primaryPassword: adminPassword };
  await client.createDatabase({ database: 'shop-hub', role: 'replica', replication });
  await member.until('shop-hub', streams);
  await client.multi.join({ database: 'shop', member: 'member' });
  await member.execute('shop', "INSERT INTO items (name) VALUES ('before')");
  const names = async () => (await second.query('shop', 'SELECT name FROM items ORDER BY name')).join();
  await eventually(names, (found) => found === 'before');

  const nodes = path.join(member.directory, 'databases', 'shop', 'hub-nodes.json');
  await until('the member knows the other nodes of the hub', () => existsSync(nodes));

  await first.stop('SIGKILL');
  await member.execute('shop', "INSERT INTO items (name) VALUES ('after')");
  await eventually(names, (found) => found === 'after,before');
  await third.execute('shop', "INSERT INTO items (name) VALUES ('hub')");
  await eventually(
    async () => (await member.query('shop', 'SELECT name FROM items ORDER BY name')).join(),
    (found) => found === 'after,before,hub',
  );
  assert.notEqual((await member.database('shop-hub')).replication?.primaryPort, first.port);
  // `quorate status` shows the new primary as the hub.
  const leader = await untilLeader([second, third]);
  assert.equal((await leader.database('shop')).multi?.hub, '');
});
