/** Any node of a cluster takes the commands, lists and change streams for any database, also if it has no copy. */
import assert from 'node:assert/strict';
import { on } from 'node:events';
import { readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { WebSocket } from 'ws';
import { NodeClient } from '../../src/grpc-client/interface.ts';
import type { DatabasePermission, SummaryResponse } from '../../src/proto/interface.ts';
import { quorate } from '../command-line.ts';
import type { ServerProcess } from '../server-process.ts';
import { eventually } from '../until.ts';
import { PlacedCluster } from './placed-cluster.ts';

/** `entry` is outside the zones of all databases here, so it never has a copy. It starts first, and so leads `systemdb`. */
interface Scene {
  readonly cluster: PlacedCluster;
  readonly entry: ServerProcess;
  readonly client: NodeClient;
  readonly token: string;
}

const inZone = (zone: string, database = '') => ({ database, copies: 1, zones: { names: [zone] } });

async function tokenOf(client: NodeClient, user: string, scope: DatabasePermission[] = []): Promise<string> {
  return (await client.users.createToken({ user, scope, ttlMs: 0, name: '' })).token;
}

function post({ httpUrl }: ServerProcess, token: string, route: string, body: object): Promise<Response> {
  const headers = { authorization: `Bearer ${token}` };
  return fetch(`${httpUrl}/v1/${route}`, { method: 'POST', headers, body: JSON.stringify(body) });
}

function stored({ directory }: ServerProcess): string[] {
  return readdirSync(path.join(directory, 'databases'))
    .filter((name) => !/^(system|default)db$/.test(name))
    .sort();
}

function auditCount({ directory }: ServerProcess, action: string): number {
  const folder = path.join(directory, 'audit');
  const lines = readdirSync(folder).flatMap((file) => readFileSync(path.join(folder, file), 'utf8').split('\n'));
  return lines.filter((line) => line.includes(`"${action}"`)).length;
}

async function creates({ cluster, entry, client, token }: Scene): Promise<void> {
  const left = cluster.server('left');
  await client.createDatabase({ database: 'shop', role: '', placement: inZone('l') });
  await left.execute('shop', 'CREATE TABLE notes (name)', "INSERT INTO notes VALUES ('first')");
  const copy = await post(entry, token, 'databases/copy', { template: 'shop', copies: 1, zones: ['l'] });
  assert.equal(copy.status, 200, await copy.text());
  assert.deepEqual(await left.query('copy', 'SELECT name FROM notes'), [['first']]);
  await assert.rejects(client.createDatabase({ database: 'shop', role: '', placement: inZone('r') }), {
    code: 'DATABASE_EXISTS',
  });
  await assert.rejects(client.createDatabase({ database: 'lost', role: '', placement: inZone('nowhere') }), {
    code: 'INVALID_ARGUMENT',
  });
  assert.deepEqual(cluster.running.flatMap(stored), ['copy', 'shop']);
}

async function exportsAndImports({ cluster, entry, client }: Scene): Promise<void> {
  const right = cluster.server('right');
  const content = () => client.exportDatabase('shop');
  const imported = { database: 'imported', role: '', placement: inZone('r') };
  await assert.rejects(client.importDatabase({ database: 'shop', role: '' }, content()), { code: 'DATABASE_EXISTS' });
  await assert.rejects(client.importDatabase(imported, content()), { message: /not in the zones/ });
  await (await right.client()).importDatabase(imported, content());
  assert.deepEqual(await right.query('imported', 'SELECT name FROM notes'), [['first']]);
  assert.deepEqual(stored(entry), []);
}

async function relays({ cluster, entry, client }: Scene): Promise<void> {
  assert.equal(await entry.digest('shop'), await cluster.server('left').digest('shop'));
  assert.equal((await client.status('shop')).nodeName, 'left');
  assert.equal((await client.groups.list('shop'))[0]?.database, 'shop');
  await assert.rejects(client.status('missing'), { code: 'DATABASE_NOT_FOUND' });
  await assert.rejects(
    client.backups.test({ database: 'shop' }, async () => {}),
    { code: 'WRONG_ROLE', hint: /left/ },
  );

  const token = await tokenOf(client, 'admin', [{ database: 'shop', permission: 'read' }]);
  using scoped = new NodeClient({ host: '127.0.0.1', port: entry.port, token });
  assert.equal((await scoped.status('shop')).databases[0]?.role, 'primary');
  await assert.rejects(scoped.status('copy'), { code: 'PERMISSION_DENIED' });
  await assert.rejects(scoped.deleteDatabase('shop'), { code: 'PERMISSION_DENIED' });
}

async function lists({ entry, client, token }: Scene): Promise<void> {
  const scoped = await tokenOf(client, 'admin', [{ database: 'shop', permission: 'read' }]);
  const env = { QUORATE_PORT: String(entry.port), QUORATE_TOKEN: scoped };
  const { stdout, stderr } = await quorate(['database', 'list'], { env });
  assert.match(stdout, /shop +left +left/, stderr);
  assert.doesNotMatch(stdout, /imported/);
  const summary = async (bearer: string) => {
    const { databases } = (await (
      await post(entry, bearer, 'admin/summary', { sort: 'name' })
    ).json()) as SummaryResponse;
    return databases.map(({ database }) => database);
  };
  assert.deepEqual(await summary(token), ['copy', 'defaultdb', 'imported', 'shop', 'systemdb']);
  assert.deepEqual(await summary(scoped), ['shop']);
  // A server that follows this node would delete its replica of a database that is not listed.
  assert.match(await (await post(entry, token, 'admin/listDatabases', {})).text(), /"shop","state":"elsewhere"/);
}

async function deletes({ cluster, client }: Scene): Promise<void> {
  const permissions = ['copy', 'shop'].map((database) => ({ database, permission: 'admin' }));
  await client.users.create({ user: 'ada', password: 'a password of this test', sysadmin: false, permissions });
  assert.deepEqual(await client.deleteDatabase('copy'), []);
  assert.deepEqual(stored(cluster.server('left')), ['shop']);
  const ada = (await client.users.list()).find(({ user }) => user === 'ada');
  assert.deepEqual(
    ada?.permissions.map(({ database }) => database),
    ['shop'],
  );
  // The entry node has the refusal of the token with a scope.
  assert.deepEqual(
    ['entry', 'left', 'right'].map((name) => auditCount(cluster.server(name), 'database.delete')),
    [1, 1, 0],
  );
}

async function moveShop({ cluster }: Scene, zone: string, node: string): Promise<void> {
  await cluster.change({ database: inZone(zone, 'shop') });
  await eventually(
    () => cluster.holders('shop'),
    (holders) => holders.join() === node,
  );
}

async function streams(scene: Scene): Promise<void> {
  const { cluster, entry, token } = scene;
  const url = `${entry.httpUrl}/v1/changes/shop?consumer=mailer`;
  const headers = { authorization: `Bearer ${token}` };
  const socket = new WebSocket(url, { headers });
  const messages = on(socket, 'message', { close: ['close'] });
  const next = async (pattern: RegExp): Promise<string> => {
    const { value } = await messages.next();
    const text = String(value?.[0] ?? assert.fail(`the stream ended before ${pattern}`));
    return pattern.test(text) ? text : await next(pattern);
  };
  await next(/"token"/);
  await cluster.server('left').execute('shop', "INSERT INTO notes VALUES ('processed')");
  const { token: position } = JSON.parse(await next(/processed/)) as { token: string };
  const acknowledged = await fetch(`${url}&after=${encodeURIComponent(position)}`, { method: 'POST', headers });
  assert.equal(acknowledged.status, 200, await acknowledged.text());
  await cluster.server('left').execute('shop', "INSERT INTO notes VALUES ('pending')");
  await moveShop(scene, 'r', 'right');
  assert.match(await next(/"error"/), /UNAVAILABLE/);

  let events = '';
  for await (const chunk of (await fetch(url, { headers })).body ?? []) {
    events += Buffer.from(chunk).toString();
    if (events.includes('pending')) {
      break;
    }
  }
  assert.match(events, /pending/);
  assert.doesNotMatch(events, /processed/);
}

async function backsUp(scene: Scene): Promise<void> {
  const { cluster, entry, client } = scene;
  const backupTo = pathToFileURL(path.join(entry.directory, '..', 'shop-backups')).href;
  await client.updateDatabase({ database: 'shop', backupTo });
  await moveShop(scene, 'l', 'left');
  const left = cluster.server('left');
  const txId = await left.execute('shop', "INSERT INTO notes VALUES ('moved')");
  await left.until(
    'shop',
    ({ backups: [backup] }) => backup?.target === backupTo && (backup.restorable?.lastTxId ?? 0) >= txId,
  );
  const token = await tokenOf(client, 'admin', [{ database: 'shop', permission: 'read' }]);
  using scoped = new NodeClient({ host: '127.0.0.1', port: entry.port, token });
  // Only super-admins see targets, so this shows that the scope reaches the other node.
  assert.equal((await scoped.status('shop')).databases[0]?.backups[0]?.target, '');
}

test('a node without a copy answers for a database', async (t) => {
  const nodes = { entry: ['--zone=e'], left: ['--zone=l'], right: ['--zone=r'] };
  const cluster = await PlacedCluster.start(t, nodes, { copies: 1 });
  const entry = cluster.server('entry');
  const client = await entry.client();
  const scene = { cluster, entry, client, token: await tokenOf(client, 'admin') };
  await t.test('a database is created in its zones, and only once in the cluster', () => creates(scene));
  await t.test('an export is passed on, and an import checks its name and zones', () => exportsAndImports(scene));
  await t.test('commands run on a member, within the scope of the token', () => relays(scene));
  await t.test('lists have the databases of all nodes that the user may read', () => lists(scene));
  await t.test('a deletion removes the grants, and is audited once', () => deletes(scene));
  await t.test('a named consumer continues after a move', () => streams(scene));
  await t.test('the backup targets of a database move with it', () => backsUp(scene));
});
