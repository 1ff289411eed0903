/** Nodes on the oldest Node.js on which Quorate starts, whose SQLite is older, beside nodes on the Node.js of this clone. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import path from 'node:path';
import { after, before, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { isQuorateError } from '../../src/errors/interface.ts';
import { versions } from '../../src/node/interface.ts';
import { ReplicatedPair } from '../../src/sqlite/testing/replicated-pair.ts';
import { command as text } from '../failover/group-fixture.ts';
import { minimumNode, nodeFolderOf } from '../package-project.ts';
import { command, lines, verify } from '../replica-commands.ts';
import {
  adminPassword,
  follow,
  ServerFixture,
  type ServerProcess,
  serverCommand,
  shows,
  streams,
} from '../server-process.ts';
import { eventually } from '../until.ts';
import { createEmpty, createTable, outcomeOf, schemaCases } from './schema-cases.ts';

const name = 'defaultdb';
const shared = new ServerFixture({ after });
let oldNode = '';
let oldSqlite = '';

before(() => {
  oldNode = path.join(nodeFolderOf(minimumNode, path.join(shared.root, 'node')), 'node');
  oldSqlite = onOldNode('--print', 'process.versions.sqlite').trim();
});

function onOldNode(...args: string[]): string {
  return execFileSync(oldNode, ['--no-warnings', ...args], { encoding: 'utf8', env: {} });
}

function startOld(fixture: ServerFixture, nodeName: string, ...args: string[]): Promise<ServerProcess> {
  const oldCommand = [oldNode, ...serverCommand.slice(1)];
  return fixture.startWith(nodeName, { command: oldCommand, args: [`--node-name=${nodeName}`, ...args] });
}

const fileOf = (relative: string) => fileURLToPath(new URL(relative, import.meta.url));

test('a schema statement is refused exactly if the older SQLite fails at it or computes other values', () => {
  const outcomes: readonly string[] = JSON.parse(onOldNode(fileOf('schema-cases.ts')));
  using pair = new ReplicatedPair({ readers: () => [{ replicaName: 'old', versions: { sqlite: oldSqlite } }] });
  pair.run(createTable, createEmpty);
  const isRefused = (sql: string) => {
    try {
      pair.capture('SAVEPOINT attempt', sql, 'ROLLBACK TO attempt', 'RELEASE attempt');
      return false;
    } catch (error) {
      assert.ok(isQuorateError(error) && /^Upgrade Node.js on old first/.test(error.hint ?? ''), `${sql}: ${error}`);
      return true;
    }
  };
  const wrong = schemaCases.filter((one, i) => isRefused(one.sql) !== (outcomeOf(one) !== outcomes[i]));
  assert.deepEqual(wrong, []);
});

test('queries read text whole', () => {
  assert.match(onOldNode('--test-reporter=tap', fileOf('../../src/sqlite/driver/whole-text.test.ts')), /^# fail 0$/m);
});

const setNotNull = 'ALTER TABLE item ALTER COLUMN weight SET NOT NULL';
const createItem = "CREATE TABLE item (id INTEGER PRIMARY KEY, weight REAL, label TEXT AS (weight || ' kg') STORED)";

test('an older replica of a replica is protected, also while it is away, and verify finds what it computed before', async (t) => {
  const fixture = new ServerFixture(t);
  const primary = await fixture.start('one', '--node-name=one');
  const middle = await fixture.start('two', '--node-name=two', ...follow(primary));
  const txId = await primary.execute(name, createItem, 'INSERT INTO item VALUES (1, 0.5)');
  await middle.until(name, shows(txId));
  const old = await startOld(fixture, 'three', ...follow(middle));
  await old.until(name, streams);
  assert.match(old.log, /cuts text at a NUL character/);
  assert.doesNotMatch(middle.log, /NUL/);

  const attempt = (sql: string) => primary.execute(name, 'SAVEPOINT attempt', sql, 'ROLLBACK TO attempt').catch(String);
  await eventually(
    () => attempt(setNotNull),
    (outcome) => String(outcome).includes(`three (a replica of two) has ${oldSqlite}`),
  );
  for (const server of [middle, old]) {
    const status = await text(server, 'status');
    assert.match(status, /^WARNING +SQLite differs: .* on three/m);
    assert.match(status, new RegExp(` ${versions.quorate} +${minimumNode} +${oldSqlite}$`, 'm'));
    assert.match(status, new RegExp(` ${versions.quorate} +${versions.node} +${versions.sqlite}$`, 'm'));
  }

  await old.until(name, shows(await primary.execute(name, 'INSERT INTO item VALUES (2, 0.1 + 0.2)')));
  const repair = await verify(fixture, old, primary, '--repair');
  const difference = { kind: 'row', table: 'item', what: 'generated', key: { id: 2 } };
  const comparisons = lines(repair).flatMap(({ differences }) => (differences === undefined ? [] : [differences]));
  assert.deepEqual(comparisons, [[difference], [difference]]);
  assert.match(repair.stdout + repair.stderr, /Run both nodes with the same version of Node.js/);

  await old.stop();
  await assert.rejects(primary.execute(name, setNotNull), /three/);
  const upgraded = await fixture.start('three', '--node-name=three', ...follow(middle));
  await eventually(
    () => attempt(setNotNull),
    (outcome) => typeof outcome === 'number',
  );
  await upgraded.until(name, shows(await primary.execute(name, setNotNull)));
  assert.equal((await verify(fixture, upgraded, primary, '--repair')).exitCode, 0);
  assert.deepEqual(await upgraded.query(name, 'SELECT label FROM item WHERE id = 2'), [['0.30000000000000004 kg']]);
  assert.deepEqual(lines(await command(fixture, middle, 'status'))[0].versionWarnings, []);
});

test('an idle database learns the versions of a replica that was upgraded meanwhile', async (t) => {
  const fixture = new ServerFixture(t);
  const closesSoon = '--max-open-databases=1';
  const primary = await fixture.start('one', closesSoon);
  await (await primary.client()).createDatabase({ database: 'shop', role: 'primary' });
  const txId = await primary.execute('shop', 'CREATE TABLE item (weight REAL)');
  const old = await startOld(fixture, 'two', ...follow(primary), closesSoon);
  await eventually(
    () => old.database('shop').catch(() => undefined),
    (status) => status?.appliedTxId === txId && status.state === 'idle',
  );
  await primary.until('shop', ({ state }) => state === 'idle');
  await old.stop();
  const upgraded = await fixture.start('two', '--node-name=two', ...follow(primary), closesSoon);
  const waiting = await primary.until('shop', ({ replicas }) => replicas[0]?.versions?.node === versions.node);
  assert.deepEqual([waiting.state, waiting.storage?.holds[0]?.versions?.sqlite], ['idle', oldSqlite]);
  await upgraded.until('shop', ({ replicator }) => replicator?.upstreamVersions?.node === versions.node);
  await upgraded.until('shop', shows(await primary.execute('shop', setNotNull)));
});

test('a replica that connects too late says why it stops, and an older primary names itself', async (t) => {
  const fixture = new ServerFixture(t);
  const primary = await fixture.start('one', '--node-name=one');
  await primary.execute(name, 'CREATE TABLE item (weight REAL)', setNotNull);
  const old = await startOld(fixture, 'two', ...follow(primary));
  const stopped = await old.until(name, ({ replicator }) => replicator?.state === 'diverged');
  assert.match(stopped.replicator?.lastError?.hint ?? '', /Run this node with the version of Node.js/);
  assert.equal(stopped.differences, undefined);

  await (await old.client()).createDatabase({ database: 'shop', role: 'primary' });
  const replication = {
    enabled: true,
    primaryHost: '127.0.0.1',
    primaryPort: old.port,
    primaryDatabase: 'shop',
    primaryUsername: 'admin',
    primaryPassword: adminPassword,
  };
  await (await primary.client()).createDatabase({ database: 'copy', role: 'replica', replication });
  await primary.until('copy', streams);
  await assert.rejects(old.execute('shop', createItem), { hint: /^Upgrade Node.js on this node first/ });

  await old.stop();
  const upgraded = await fixture.start('two', '--node-name=two', ...follow(primary));
  await upgraded.until(name, shows(await primary.execute(name, 'INSERT INTO item VALUES (1)')));
});
