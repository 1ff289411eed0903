/** Data folders of released versions, written by `make-data-folder.ts`. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdirSync, readdirSync } from 'node:fs';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { NodeClient } from '../../src/grpc-client/interface.ts';
import { systemTables } from '../../src/node/clients/auth/user-administration.ts';
import { command as runCommand, update } from '../replica-commands.ts';
import { follow, ServerFixture, shows, sqliteFile } from '../server-process.ts';
import { releaseMissing, unpackRelease } from './released-version.ts';

const folders = fileURLToPath(new URL('../golden/data-folder', import.meta.url));

for (const archive of readdirSync(folders)) {
  test(`the data folder of ${archive} opens with its databases, users and log`, async (t) => {
    const fixture = new ServerFixture(t);
    const directory = path.join(fixture.root, 'one');
    mkdirSync(directory);
    execFileSync('tar', ['-x', '-z', '-f', path.join(folders, archive), '-C', directory]);
    const server = await fixture.start('one');

    const items = await server.query('shop', 'SELECT id, name, cents, changes FROM item');
    assert.deepEqual(items, [
      [1n, 'teapot', 49, 1n],
      [2n, 'cup', 6, 1n],
    ]);
    assert.deepEqual(await server.query('shop', "SELECT rowid FROM note WHERE note MATCH 'teapot'"), [[1n]]);
    assert.deepEqual(await server.query('shop', 'SELECT item, shelf FROM stock'), [
      [1n, 'a'],
      [2n, 'a'],
    ]);

    using login = new NodeClient({ host: '127.0.0.1', port: server.port });
    const { token } = await login.login('ann', 'the password of ann');
    using ann = new NodeClient({ host: '127.0.0.1', port: server.port, token });
    const { results } = await ann.execute('shop', [{ sql: 'SELECT count(*) FROM item' }]);
    assert.deepEqual(results[0]?.rows, [[2n]]);
    await assert.rejects(ann.execute('shop', [{ sql: 'DELETE FROM item' }]), { code: 'PERMISSION_DENIED' });

    // A new replica repeats the log from its first transaction.
    assert.equal((await server.database('shop')).storage?.firstTxId, 1);
    const txId = await server.execute('shop', "INSERT INTO item (name) VALUES ('spoon')", 'UPDATE item SET cents = 5');
    const replica = await fixture.start('two', ...follow(server));
    for (const name of ['shop', 'systemdb']) {
      const { tipTxId } = await server.database(name);
      await replica.until(name, shows(tipTxId));
      assert.equal(await replica.digest(name), await server.digest(name));
    }
    assert.deepEqual(await replica.query('shop', 'SELECT max(id) FROM item', txId), [[4n]]);
  });
}

test('systemdb is upgraded when a node takes it over from the released version', {
  skip: releaseMissing,
}, async (t) => {
  const fixture = new ServerFixture(t);
  const command = unpackRelease(path.join(fixture.root, 'release'));
  const former = await fixture.startWith('former', { command });
  const replica = await fixture.start('replica', ...follow(former));
  const version = () => {
    using db = new DatabaseSync(sqliteFile(replica.directory, 'systemdb'), { readOnly: true });
    return db.prepare('PRAGMA user_version').get()?.['user_version'];
  };
  const { tipTxId } = await former.database('systemdb');
  await replica.until('systemdb', shows(tipTxId));
  assert.equal(version(), 0);
  await (await replica.client()).updateDatabase({ ...update({ role: 'primary', force: true }), database: 'systemdb' });
  assert.equal(version(), systemTables.steps.length);
});

test('a server starts for its upgrade although systemdb waits for a replica that is away', {
  skip: releaseMissing,
}, async (t) => {
  const fixture = new ServerFixture(t);
  const former = await fixture.startWith('server', { command: unpackRelease(path.join(fixture.root, 'release')) });
  const flags = ['--replication-sync-enabled', '--replication-sync-acks=1'];
  assert.equal((await runCommand(fixture, former, 'database', 'update', 'systemdb', ...flags)).exitCode, 0);
  await former.stop();
  const server = await fixture.start('server');
  await server.execute('defaultdb', 'CREATE TABLE note (text)');
});
