/** Features that work on any server, on machines whose disks do not last. */
import assert from 'node:assert/strict';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { s3ServerMissing } from '../backup/s3-server.ts';
import { quorate } from '../command-line.ts';
import { command, createItems, database } from '../failover/group-fixture.ts';
import { BucketFixture, destroy, insertItem, itemIds } from './bucket-fixture.ts';

test('imports, copies of templates, idempotency keys and a second backup outlast their machine', {
  skip: s3ServerMissing,
}, async (t) => {
  const fixture = await BucketFixture.open(t);
  const folder = pathToFileURL(path.join(fixture.root, 'second-backup')).href;
  const start = (name: string) => fixture.start(name, `--backup-to=${fixture.url},${folder}`, '--group-write-wait=2m');
  const file = path.join(fixture.root, 'import.sqlite');
  {
    using source = new DatabaseSync(file);
    source.exec("CREATE TABLE items (id INTEGER PRIMARY KEY, name TEXT); INSERT INTO items VALUES (7, 'imported')");
  }
  const keyedInsert = ['query', database, "INSERT INTO items (name) VALUES ('once')", '--key=order-1'];
  const first = await start('first');
  await createItems(first);
  await command(first, ...keyedInsert);
  await command(first, 'database', 'import', 'imported', file);
  await command(first, 'database', 'import', 'defaultdb', file);
  await command(first, 'database', 'create', 'copy', '--from-template=imported');
  await destroy(first);

  const second = await start('second');
  for (const name of ['imported', 'defaultdb', 'copy']) {
    assert.deepEqual(await itemIds(second, name), [7], name);
  }
  await command(second, ...keyedInsert);
  await insertItem(second, 5);
  assert.deepEqual(await itemIds(second), [1, 5]);
  await destroy(second, 'SIGTERM');

  const directory = path.join(fixture.root, 'restored');
  const { exitCode, stderr } = await quorate(['restore', database, '--from', folder, '--data-dir', directory]);
  assert.equal(exitCode, 0, stderr);
  assert.deepEqual(await itemIds(await fixture.startPlain('restored')), [1, 5]);
});
