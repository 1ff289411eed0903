/** Features that work on any server, on machines whose disks do not last. */
import assert from 'node:assert/strict';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { connect } from 'quorate/client';
import { s3ServerMissing } from '../backup/s3-server.ts';
import { quorate } from '../command-line.ts';
import { command, createItems, database, untilEqual } from '../failover/group-fixture.ts';
import { adminPassword, type ServerProcess, sqliteFile } from '../server-process.ts';
import { BucketFixture, destroy, insertItem, itemIds, untilVoters } from './bucket-fixture.ts';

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

test('a change stream continues on the next machine with the token of the last one', {
  skip: s3ServerMissing,
}, async (t) => {
  const fixture = await BucketFixture.open(t);
  const connectTo = ({ httpUrl }: ServerProcess) =>
    connect({ nodes: [httpUrl], database, user: 'admin', password: adminPassword });
  const first = await fixture.start('first');
  await createItems(first);
  await command(first, 'backup', 'status', '--wait');
  await using before = await connectTo(first);
  const { position } = await before.run("INSERT INTO items VALUES (1, 'processed')");
  await insertItem(first, 2);
  await destroy(first);

  const second = await fixture.start('second', '--group-write-wait=2m');
  await insertItem(second, 3);
  await using after = await connectTo(second);
  const ids: unknown[] = [];
  for await (const { changes } of after.changes({ after: position })) {
    ids.push(...changes.map((change) => change.after?.['id']));
    if (ids.includes(3)) {
      break;
    }
  }
  assert.deepEqual(ids, [2, 3]);
});

test('what a repair has given to the bucket reaches the next machines', { skip: s3ServerMissing }, async (t) => {
  const fixture = await BucketFixture.open(t);
  const start = (name: string) => fixture.start(name, '--group-write-wait=2m');
  const unedited = await start('first');
  await createItems(unedited);
  await insertItem(unedited, 1);
  await unedited.stop();
  {
    using file = new DatabaseSync(sqliteFile(unedited.directory, database));
    file.exec("INSERT INTO items VALUES (2, 'never logged')");
  }
  const first = await start('first');
  await insertItem(first, 3);
  const second = await start('second');
  await untilVoters([first, second]);
  await command(first, 'repair', database, '--trust=first', `--with-password=${adminPassword}`, '--yes');
  await first.execute(database, "UPDATE items SET name = 'changed' WHERE id = 2");
  await untilEqual([first, second]);
  await destroy(second, 'SIGTERM');
  await destroy(first, 'SIGTERM');

  const third = await start('third');
  await insertItem(third, 4);
  assert.deepEqual(await itemIds(third), [1, 2, 3, 4]);
});
