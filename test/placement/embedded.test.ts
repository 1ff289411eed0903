/** The node of an application gets and keeps the databases that the application opens. */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { Quorate } from '../../src/embedded/interface.ts';
import { NodeClient } from '../../src/grpc-client/interface.ts';
import { ServerFixture } from '../server-process.ts';
import { eventually } from '../until.ts';

test('the node of an application', async (t) => {
  const servers = new ServerFixture(t);
  const shared = {
    coordinator: 'local',
    'coordinator-dir': path.join(servers.root, 'coordinator'),
    'cluster-secret': randomBytes(32).toString('hex'),
  };
  const flags = Object.entries(shared).map(([name, value]) => `--${name}=${value}`);
  const server = await servers.start('server', ...flags, '--join', '--zone=a', '--node-name=server');
  const admin = await server.client();
  const create = async (database: string, zone?: string) => {
    const placement = zone === undefined ? undefined : { database, zones: { names: [zone] } };
    await admin.createDatabase({ database, role: '', placement });
    await server.execute(database, 'CREATE TABLE notes (name)', `INSERT INTO notes VALUES ('${database}')`);
  };
  await create('early');

  await t.test('is in a cluster in which only a super-admin can turn placement on', async () => {
    const scope = [{ database: 'tenant', permission: 'admin' }];
    const { token } = await admin.users.createToken({ user: '', scope, ttlMs: 0 });
    using tenant = new NodeClient({ host: '127.0.0.1', port: server.port, token });
    const request = { database: 'tenant', role: '', placement: { database: '', copies: 1, zones: undefined } };
    await assert.rejects(tenant.createDatabase(request), { code: 'PERMISSION_DENIED' });
    await assert.rejects(tenant.importDatabase(request, admin.exportDatabase('early')), { code: 'PERMISSION_DENIED' });
    assert.ok((await admin.clusterStatus()).databases.every(({ nodes }) => nodes === undefined));
  });

  const directory = path.join(servers.root, 'application');
  mkdirSync(directory);
  const options = { ...shared, join: true, zone: 'b', 'node-name': 'application', port: 0, 'http-port': 0 };
  writeFileSync(path.join(directory, 'quorate.json'), JSON.stringify(options), { mode: 0o600 });
  await using node = await Quorate.open({ directory });

  await t.test('keeps a database that it has opened before placement was turned on', async () => {
    await eventually(
      () => admin.groups.list('early'),
      ([group]) => group?.members.filter(({ learner }) => !learner).length === 2,
    );
    await node.database('early');
    await admin.nodes.changePlacement({ copies: 1, paused: true });
    // Until the copy of the application is pinned, the plan is to remove it and to keep that of the primary.
    await eventually(
      () => admin.nodes.placement({ plan: true }),
      ({ plan }) => plan?.moves[0]?.leaving.join() === 'server',
    );
    await admin.nodes.changePlacement({ paused: false });
  });

  await t.test('gets a copy of the database that it opens, unless its zone must not have one', async () => {
    await create('shop', 'a');
    await assert.rejects(node.database('shop'), { code: 'INVALID_ARGUMENT', message: /restricted to the zones a/ });
    await admin.nodes.changePlacement({ database: { database: 'shop', zones: { names: ['a', 'b'] } } });
    const shop = await eventually(
      () => node.database('shop').catch(() => undefined),
      (opened) => opened !== undefined,
    );
    assert.equal((await shop?.get('SELECT name FROM notes'))?.['name'], 'shop');
  });

  await t.test('keeps the copy of a template in the zones of that', async () => {
    await node.createDatabase('copy', { template: 'shop' });
    const change = { database: { database: 'copy', copies: 3, zones: undefined }, dryRun: true };
    await assert.rejects(admin.nodes.changePlacement(change), { message: /a, b has 2 nodes/ });
  });
});
