/** What a primary refuses or says while a replica runs an earlier version that could not follow. */
import assert from 'node:assert/strict';
import { globSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { command } from '../failover/group-fixture.ts';
import { follow, ServerFixture, type ServerProcess, shows } from '../server-process.ts';
import { releaseMissing, releases, unpackRelease } from './released-version.ts';

const [db6cda1, commit17e947ba] = releases;
const name = 'defaultdb';

/** A write with a key, whose results are logged. */
async function keyedInsert(server: ServerProcess, key: string) {
  const statements = [{ sql: 'INSERT INTO item DEFAULT VALUES RETURNING rowid, state' }];
  const { results } = await (await server.client()).transact(name, statements, { key, keepsResults: true });
  return results.map(({ rows }) => rows);
}

/** Whether the log has results in format 1; see docs/internals/operations-format.md. */
function hasOwnResults({ directory }: ServerProcess): boolean {
  const segments = globSync(path.join(directory, 'databases', name, 'content-*', 'log', '*'));
  return segments.some((file) => readFileSync(file).includes('ff0f410024000001', 0, 'hex'));
}

test('what an earlier replica cannot follow is refused until its node is upgraded, and the status names it', {
  skip: releaseMissing,
}, async (t) => {
  const fixture = new ServerFixture(t);
  const released = unpackRelease(path.join(fixture.root, 'release'), db6cda1);
  let primary = await fixture.start('one', '--node-name=one');
  const args = [...follow(primary), '--node-name=two'];
  const former = await fixture.startWith('two', { command: released, args });
  const missing = {
    replicas: ['two'],
    refused: [
      'multi-primary replication',
      'strings in double quotes in a schema',
      'transactions in chunks',
      'vector functions in a schema',
      'soundex() in a schema',
    ],
  };
  assert.deepEqual((await primary.until(name, ({ upgrade }) => upgrade !== undefined)).upgrade, missing);
  assert.match(
    await command(primary, 'status', name),
    /^ *to upgrade +two; until then, this is refused: multi-primary/m,
  );

  assert.match(await command(primary, 'status'), /^WARNING +versions of Node.js and SQLite are unknown on two$/m);

  await primary.execute(name, 'CREATE TABLE item (state TEXT DEFAULT "new")');
  // Its SQLite is unknown, which refuses nothing.
  await former.until(name, shows(await primary.execute(name, 'ALTER TABLE item ALTER state SET NOT NULL')));
  const index = 'CREATE INDEX open ON item (state) WHERE state = "open"';
  const refused = { code: 'UNSUPPORTED_STATEMENT', message: /two/ };
  await assert.rejects(primary.execute(name, index), refused);
  await assert.rejects((await primary.client()).multi.create(name), refused);
  await primary.execute(name, 'CREATE TABLE note (embedding F32_BLOB(2))');
  const vectorIndex = 'CREATE INDEX near ON note (libsql_vector_idx(embedding))';
  await assert.rejects(primary.execute(name, vectorIndex), refused);
  const results = await keyedInsert(primary, 'before');
  // Also while the replica is away.
  await former.stop();
  await primary.stop();
  primary = await fixture.start('one', '--node-name=one', `--port=${primary.port}`);
  await assert.rejects(primary.execute(name, index), refused);
  await keyedInsert(primary, 'away');
  assert.equal(hasOwnResults(primary), false);

  const upgraded = await fixture.start('two', ...args);
  await primary.until(name, ({ upgrade }) => upgrade === undefined);
  assert.deepEqual(await keyedInsert(primary, 'before'), results);
  assert.deepEqual(await keyedInsert(primary, 'after'), await keyedInsert(primary, 'after'));
  assert.equal(hasOwnResults(primary), true);
  await upgraded.until(name, shows(await primary.execute(name, index, vectorIndex)));
  assert.equal(await upgraded.digest(name), await primary.digest(name));
});

test('a replica that is too old for the log learns which node to upgrade', { skip: releaseMissing }, async (t) => {
  const fixture = new ServerFixture(t);
  const later = unpackRelease(path.join(fixture.root, 'later'), commit17e947ba);
  const released = unpackRelease(path.join(fixture.root, 'release'), db6cda1);
  const former = await fixture.startWith('one', { command: later });
  const args = [...follow(former), '--node-name=two'];
  const replica = await fixture.startWith('two', { command: released, args });
  await replica.until(
    name,
    shows(await former.execute(name, 'CREATE TABLE item (id INTEGER PRIMARY KEY AUTOINCREMENT)')),
  );
  await replica.stop();
  const migration = ['INSERT INTO item DEFAULT VALUES', 'ALTER TABLE item ADD COLUMN name'];
  const txId = await former.execute(name, ...migration);
  await former.stop();

  const primary = await fixture.start('one', `--port=${former.port}`);
  const again = await fixture.startWith('two', { command: released, args });
  const { replicator } = await again.until(name, (status) => status.replicator?.state === 'refused');
  assert.match(replicator?.reason ?? '', /replica two has an earlier version/);
  assert.match(primary.log, /Upgrade the node of the replica: two/);
  await again.stop();
  const upgraded = await fixture.start('two', ...args);
  await upgraded.until(name, shows(txId));
  assert.equal(await upgraded.digest(name), await primary.digest(name));
});
