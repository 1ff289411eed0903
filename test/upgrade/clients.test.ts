/** Programs that use `quorate/client` of one version, with servers of another one. */
import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { pathToFileURL } from 'node:url';
import {
  type ConnectOptions,
  connect,
  type FollowingClient,
  type Row,
  type SqlParameters,
  type StatementOutcome,
} from 'quorate/client';
import { main } from '../../src/cli/main.ts';
import { runHere } from '../command-in-process.ts';
import { database, GroupFixture, shortLease } from '../failover/group-fixture.ts';
import { adminPassword, type ServerProcess, serverCommand } from '../server-process.ts';
import { patienceMs } from '../until.ts';
import { type Release, releaseMissing, releases, unpackRelease } from './released-version.ts';

/** What programs call differently in the oldest version. */
const earlierNames = { all: 'query', run: 'execute', readBigInts: 'bigint', args: 'parameters' };
const names: typeof earlierNames = { all: 'all', run: 'run', readBigInts: 'readBigInts', args: 'args' };

interface Version {
  readonly name: string;
  readonly names: typeof names;
  readonly hasBackups: boolean;
  /** What runs its servers. */
  readonly command: readonly string[];
  readonly connect: (options: ConnectOptions) => Promise<FollowingClient>;
  readonly main: typeof main;
}

async function released(root: string, release: Release): Promise<Version> {
  const folder = path.join(root, release);
  const command = unpackRelease(folder, release);
  const { exports } = JSON.parse(readFileSync(path.join(folder, 'package.json'), 'utf8'));
  const load = (file: string) => import(pathToFileURL(path.join(folder, file)).href);
  const { connect } = await load(exports['./client']['quorate-source']);
  const { main } = await load('src/cli/main.ts');
  // The oldest one listens to it in each command.
  process.stdout.setMaxListeners(0);
  const isOldest = release === releases[0];
  return {
    name: release.slice(0, 8),
    names: isOldest ? earlierNames : names,
    hasBackups: !isOldest,
    command,
    connect,
    main,
  };
}

const thisVersion: Version = { name: 'today', names, hasBackups: true, command: serverCommand, connect, main };

type Call<Result> = (sql: string, args?: SqlParameters, options?: object) => Promise<Result>;

/** The calls of a client or a transaction, by today's names. */
function callsOf(db: object, { names }: Version): { readonly all: Call<Row[]>; readonly run: Call<StatementOutcome> } {
  const methods = db as Record<string, Call<never>>;
  return {
    all: (...values) => (methods[names.all] as Call<Row[]>).apply(db, values),
    run: (...values) => (methods[names.run] as Call<StatementOutcome>).apply(db, values),
  };
}

/** Runs commands that succeed; returns what they print. */
function commandsOf({ main }: Version, { port }: ServerProcess): (...args: string[]) => Promise<string> {
  return async (...args) => {
    const { exitCode, stdout, stderr } = await runHere([...args, `--port=${port}`], main);
    assert.equal(exitCode, 0, `${args.join(' ')}: ${stderr}`);
    return stdout;
  };
}

/** Does what all versions can do on the command line, with a database of its own. */
async function useCommandLine(version: Version, server: ServerProcess, folder: string): Promise<void> {
  const { name, main } = version;
  const shop = `of-${name}`;
  const run = commandsOf(version, server);
  await run('login', 'admin', `--password=${adminPassword}`);
  await run('database', 'create', shop);
  await run('query', shop, 'CREATE TABLE item (id INTEGER PRIMARY KEY, price)');
  await run('query', shop, 'INSERT INTO item (price) VALUES (?)', '--param=9007199254740993');
  assert.match(await run('query', shop, 'SELECT price FROM item', '--json'), /\[\[9007199254740993\]\]/);
  const failed = await runHere(['query', shop, 'SELECT * FROM nothing', '--json', `--port=${server.port}`], main);
  assert.deepEqual([failed.exitCode, JSON.parse(failed.stderr).error.code], [3, 'SQL_ERROR']);

  const { databases } = JSON.parse(await run('status', '--json'));
  assert.ok(
    databases.some(
      (status: { database: string; role: string }) => status.database === shop && status.role === 'primary',
    ),
  );
  assert.match(await run('status', shop), /primary/);
  assert.match(await run('group', 'list', database), /three/);
  assert.match(await run('outcome', shop, '2'), /committed/);
  const file = path.join(folder, `${shop}.sqlite`);
  await run('database', 'export', shop, file);
  await run('database', 'import', `${shop}-copy`, file);
  assert.match(await run('query', `${shop}-copy`, 'SELECT price FROM item'), /9007199254740993/);
  await run('user', 'create', `user-${name}`, '--new-password=a password of a user', `--grant=read:${shop}`);
  assert.match(await run('user', 'list'), new RegExp(`user-${name} .*read:${shop}`));
  await run('database', 'delete', `${shop}-copy`, '--yes');
}

async function useBackups(version: Version, server: ServerProcess): Promise<void> {
  const run = commandsOf(version, server);
  assert.match(await run('backup', 'status', '--wait'), /current/);
  assert.match(await run('backup', 'list'), new RegExp(`of-${version.name}`));
}

/** Does what the docs of all versions promise of a client, in a table of its own. */
async function useClient(version: Version, db: FollowingClient): Promise<void> {
  const { all, run } = callsOf(db, version);
  const table = `by_${version.name}`;
  const insert = `INSERT INTO ${table} (value) VALUES (?)`;
  const large = 2n ** 60n + 1n;
  await run(`CREATE TABLE ${table} (id INTEGER PRIMARY KEY, value UNIQUE)`);
  const { changes, lastInsertRowid } = await run(insert, [large]);
  assert.deepEqual([changes, Number(lastInsertRowid)], [1, 1]);
  const read = `SELECT value FROM ${table} WHERE id = :id`;
  assert.deepEqual(await all(read, { id: 1 }, { [version.names.readBigInts]: true }), [{ value: large }]);
  await assert.rejects(all(read, { id: 1 }), { code: 'INTEGER_OUT_OF_RANGE' });
  await assert.rejects(run(insert, [large]), { code: 'CONSTRAINT_VIOLATION' });
  await assert.rejects(all('SELECT * FROM nothing'), { code: 'SQL_ERROR' });

  const { results } = await db.batch([
    `UPDATE ${table} SET value = 'one'`,
    { sql: insert, [version.names.args]: ['two'] } as never,
  ]);
  assert.deepEqual(
    results.map((result) => result.changes),
    [1, 1],
  );
  await db.transaction(async (tx) => {
    const inside = callsOf(tx, version);
    const [count] = await inside.all(`SELECT count(*) AS rows FROM ${table}`);
    await inside.run(insert, [`after ${count?.['rows']}`]);
  });
  const undone = db.transaction(async (tx) => {
    await callsOf(tx, version).run(`DELETE FROM ${table}`);
    throw new Error('undo it');
  });
  await assert.rejects(undone, /undo it/);
  assert.deepEqual(await all(`SELECT value FROM ${table} ORDER BY id`), [
    { value: 'one' },
    { value: 'two' },
    { value: 'after 2' },
  ]);
}

/** A client that knows one node and has to find the others. */
async function connectTo({ httpUrl }: ServerProcess, { connect }: Version): Promise<FollowingClient> {
  const login = { nodes: [httpUrl], database, user: 'admin' };
  await assert.rejects(connect({ ...login, password: 'a wrong password' }), { code: 'UNAUTHENTICATED' });
  return await connect({ ...login, password: adminPassword });
}

async function checkClients(t: TestContext, server: Release | undefined, clients: readonly (Release | undefined)[]) {
  const folder = mkdtempSync(path.join(os.tmpdir(), 'quorate-versions-'));
  t.after(() => rmSync(folder, { recursive: true }));
  process.env['XDG_CONFIG_HOME'] = folder;
  const load = (release: Release | undefined) => (release === undefined ? thisVersion : released(folder, release));
  const { command, hasBackups } = await load(server);
  const backups = hasBackups ? [`--backup-to=file://${path.join(folder, 'backups')}`] : [];
  const fixture = new GroupFixture(t, undefined, (name) => ({ command, args: name === 'one' ? backups : [] }));
  const [first, second, third] = await fixture.group(['one', 'two', 'three'], shortLease);

  const programs: { readonly version: Version; readonly db: FollowingClient }[] = [];
  for (const version of await Promise.all(clients.map(load))) {
    const db = await connectTo(third, version);
    t.after(() => db.close());
    programs.push({ version, db });
    await useClient(version, db);
    assert.equal(db.topology.primary, first.ready.nodeId);
    await useCommandLine(version, first, folder);
    if (hasBackups && version.hasBackups) {
      await useBackups(version, first);
    }
  }

  await first.stop('SIGKILL');
  for (const { version, db } of programs) {
    const { all, run } = callsOf(db, version);
    const table = `by_${version.name}`;
    await run(`INSERT INTO ${table} (value) VALUES ('later')`, [], { timeoutMs: patienceMs });
    assert.deepEqual(await all(`SELECT count(*) AS rows FROM ${table}`), [{ rows: 4 }]);
    assert.ok([second, third].some(({ ready }) => ready.nodeId === db.topology.primary));
  }
}

test(
  'clients and command lines of earlier versions work with servers of this one, and follow a failover',
  {
    skip: releaseMissing,
  },
  (t) => checkClients(t, undefined, releases),
);

for (const release of releases) {
  test(
    `the client and the command line of this version work with servers of ${release.slice(0, 8)}, and follow a failover`,
    {
      skip: releaseMissing,
    },
    (t) => checkClients(t, release, [undefined]),
  );
}
