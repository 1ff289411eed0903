/** Any node of a cluster takes the commands, lists and change streams for any database, also if it has no copy. */
import assert from 'node:assert/strict';
import { on } from 'node:events';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { pathToFileURL } from 'node:url';
import Database from 'quorate/better-sqlite3';
import { WebSocket } from 'ws';
import { Quorate } from '../../src/embedded/interface.ts';
import { NodeClient } from '../../src/grpc-client/interface.ts';
import type { DatabasePermission, SummaryResponse } from '../../src/proto/interface.ts';
import { runHere } from '../command-in-process.ts';
import { quorate } from '../command-line.ts';
import { adminPassword, streams as isStreaming, type ServerProcess } from '../server-process.ts';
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

/** Each zone has one node, so only a database that is restricted to one cannot have two copies. */
async function requireRestricted(cluster: PlacedCluster, database: string): Promise<void> {
  const twoCopies = cluster.change({ database: { database, copies: 2, zones: undefined }, dryRun: true });
  await assert.rejects(twoCopies, { message: /too few for 2 copies/ });
}

/** Runs a command as the administrator, and returns all that it prints. */
async function command({ token }: Scene, { port }: ServerProcess, line: string): Promise<string> {
  const { stdout, stderr } = await runHere([...line.split(' '), '--port', String(port), '--token', token]);
  return stdout + stderr;
}

function temporaryPath({ entry }: Scene, name: string): string {
  return path.join(entry.directory, '..', name);
}

async function creates({ cluster, entry, client, token }: Scene): Promise<void> {
  const left = cluster.server('left');
  await client.createDatabase({ database: 'shop', role: '', placement: inZone('l') });
  await left.execute('shop', 'CREATE TABLE notes (name)', "INSERT INTO notes VALUES ('first')");
  const outside = await post(entry, token, 'databases/copy', { template: 'shop', copies: 1, zones: ['r'] });
  assert.match(await outside.text(), /shop has no copy in r/);
  const copy = await post(entry, token, 'databases/copy', { template: 'shop', copies: 1 });
  assert.equal(copy.status, 200, await copy.text());
  assert.deepEqual(await left.query('copy', 'SELECT name FROM notes'), [['first']]);
  await requireRestricted(cluster, 'copy');
  await assert.rejects(client.createDatabase({ database: 'shop', role: '', placement: inZone('r') }), {
    code: 'DATABASE_EXISTS',
  });
  await assert.rejects(client.createDatabase({ database: 'lost', role: '', placement: inZone('nowhere') }), {
    code: 'INVALID_ARGUMENT',
  });
  assert.deepEqual(cluster.running.flatMap(stored), ['copy', 'shop']);
}

async function exportsAndImports(scene: Scene): Promise<void> {
  const { cluster, entry } = scene;
  const right = cluster.server('right');
  const file = temporaryPath(scene, 'shop.sqlite');
  assert.match(await command(scene, entry, `database export shop ${file}`), /wrote/);
  assert.match(await command(scene, entry, `database import shop ${file}`), /already exists, on left/);
  const importInZone = `database import imported ${file} --zones r`;
  assert.match(await command(scene, entry, importInZone), /not in the zones/);
  await command(scene, right, importInZone);
  await requireRestricted(cluster, 'imported');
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
  const backupTo = pathToFileURL(temporaryPath(scene, 'shop-backups')).href;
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

async function restores(scene: Scene): Promise<void> {
  const { cluster, entry, client } = scene;
  const left = cluster.server('left');
  const restore = (via: NodeClient, more: object = {}) =>
    via.backups.restore(
      { target: '', database: 'shop', databaseId: '', newName: '', replace: false, dryRun: false, ...more },
      async () => {},
    );
  const inPlace = { newName: 'shop', replace: true };
  await assert.rejects(restore(client), { code: 'INVALID_ARGUMENT', hint: /node in l/ });
  await assert.rejects(restore(client, inPlace), { code: 'WRONG_ROLE', hint: /left/ });
  await restore(await left.client());
  const moved = "SELECT name FROM notes WHERE name = 'moved'";
  assert.deepEqual(await entry.query('shop-restored', moved), [['moved']]);
  await requireRestricted(cluster, 'shop-restored');

  const { commitTxId } = await left.database('shop');
  await entry.execute('shop', 'DELETE FROM notes');
  await restore(await left.client(), { ...inPlace, until: { $case: 'txId', value: commitTxId } });
  assert.deepEqual(await entry.query('shop', moved), [['moved']]);
}

/** Starts replicas that follow `left`, and returns a check for the time after `shop` has moved to `right`. */
async function followLeft(t: TestContext, scene: Scene): Promise<() => Promise<void>> {
  const { cluster, entry, client } = scene;
  const { port } = cluster.server('left');
  const replication = { enabled: true, primaryHost: '127.0.0.1', primaryPort: port, primaryDatabase: 'shop' };
  const login = { primaryUsername: 'admin', primaryPassword: adminPassword };
  await client.createDatabase({ database: 'mirror', role: '', replication: { ...replication, ...login } });
  await entry.until('mirror', isStreaming);
  const application = await Quorate.open({ directory: temporaryPath(scene, 'application') });
  t.after(() => application.close());
  const embedded = await application.replica('shop', {
    host: '127.0.0.1',
    port,
    username: 'admin',
    password: adminPassword,
  });
  await eventually(
    () => embedded.all('SELECT name FROM sqlite_schema'),
    (tables) => tables.length > 0,
  );
  return async () => {
    const txId = await entry.execute('shop', "INSERT INTO notes VALUES ('followed')");
    const followed = "SELECT name FROM notes WHERE name = 'followed'";
    await eventually(
      () => embedded.get(followed),
      (row) => row !== undefined,
    );
    await application.close();

    await entry.until('mirror', ({ replicator }) => replicator?.lastError?.code === 'WRONG_ROLE');
    const status = await command(scene, entry, 'status mirror');
    assert.match(status, /no copy of shop, which is on right/);
    const [, remedy = ''] = /quorate (database update .*)/.exec(status) ?? assert.fail(status);
    const passwordFile = temporaryPath(scene, 'password');
    writeFileSync(passwordFile, adminPassword, { mode: 0o600 });
    await command(scene, entry, remedy.replace('REPLICA', 'mirror').replace('FILE', passwordFile));
    assert.deepEqual(await entry.query('mirror', followed, txId), [['followed']]);
    await client.deleteDatabase('mirror');
  };
}

async function replacesBetterSqlite3(scene: Scene): Promise<void> {
  const { entry } = scene;
  const file = temporaryPath(scene, 'shop.db');
  const upstream = { host: '127.0.0.1', port: entry.port, username: 'admin', password: adminPassword };
  const settings = Object.entries(upstream).map(([name, value]) => [`replication-primary-${name}`, value]);
  writeFileSync(`${file}-quorate.json`, JSON.stringify(Object.fromEntries(settings)), { mode: 0o600 });
  const db = new Database(file, { timeout: 60_000 });
  try {
    db.exec("INSERT INTO notes SELECT 'after ' || name FROM notes WHERE name = 'first'");
    assert.equal(db.prepare("SELECT name FROM notes WHERE name LIKE 'after %'").pluck().get(), 'after first');
  } finally {
    db.close();
  }
  assert.deepEqual(await entry.query('shop', "SELECT name FROM notes WHERE name LIKE 'after %'"), [['after first']]);
}

async function outlastsStall({ cluster, entry, client }: Scene): Promise<void> {
  const left = cluster.server('left');
  await entry.execute('shop', "INSERT INTO notes VALUES ('before the stall')");
  await left.suspend();
  const write = entry.execute('shop', "INSERT INTO notes VALUES ('stalled')");
  const resumeWhenAway = eventually(
    () => client.nodes.placement({ plan: false }),
    ({ nodes }) => nodes.some(({ name, presence }) => name === 'left' && presence === 'away'),
  ).finally(() => left.resume());
  await Promise.all([write, resumeWhenAway]);
  assert.deepEqual(await entry.query('shop', "SELECT count(*) FROM notes WHERE name = 'stalled'"), [[1n]]);
}

async function keepsScopes({ cluster, entry, client }: Scene): Promise<void> {
  // Like a node of an earlier version, this one counts as unable to take part in placement.
  const earlier = await cluster.add('earlier', '--no-node-lease');
  await eventually(
    () => cluster.holders('systemdb'),
    (names) => names.includes('earlier'),
  );
  const token = await tokenOf(client, 'admin', [{ database: 'defaultdb', permission: 'read' }]);
  const statusOf = async ({ ready }: ServerProcess) =>
    (await post(entry, token, `admin/status?node=${ready.nodeId}`, {})).text();
  assert.match(await statusOf(cluster.server('left')), /"nodeName":"left"/);
  assert.match(await statusOf(earlier), /only valid for requests to the node itself/);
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
  const checkReplicas = await followLeft(t, scene);
  await t.test('a named consumer continues after a move', () => streams(scene));
  await t.test('after a move, an embedded replica continues, and that of a server names the remedy', checkReplicas);
  await t.test('a replica of better-sqlite3 finds the database through any node', () => replacesBetterSqlite3(scene));
  await t.test('the backup targets of a database move with it', () => backsUp(scene));
  await t.test('a restore keeps the zones of the original, and can replace it', () => restores(scene));
  await t.test('a write without a key waits for a node that loses its lease for a moment', () => outlastsStall(scene));
  await t.test('a token with a scope is not relayed to a node that may ignore the scope', () => keepsScopes(scene));
});
