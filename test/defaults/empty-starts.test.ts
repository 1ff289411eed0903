/** A node without data and without a coordinator restores its backups, or does not start. */
import assert from 'node:assert/strict';
import fs from 'node:fs';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { Quorate } from '../../src/embedded/interface.ts';
import { insert, selectNotes, usePlain, Workplace } from '../application-files/workplace.ts';
import { quorate } from '../command-line.ts';
import { command, createItems, database, GroupFixture } from '../failover/group-fixture.ts';
import { nodeSqlite } from '../program.ts';
import { adminPassword, follow, ServerFixture, type ServerProcess } from '../server-process.ts';
import { until } from '../until.ts';

/** Adds a note to a file in a program of its own, and returns all notes, or the error. */
async function addNote(place: Workplace, file: string, text: string, env: Record<string, string> = {}) {
  const program = `const db = new Database('${place.file(file)}');
    console.log(db.exec("${insert(text)}").prepare("${selectNotes}").pluck().get());
    db.close();`;
  const { stdout, stderr, end } = await place.run(program, { env: { QUORATE_BACKUP_TO: place.backupUrl, ...env } });
  return end === 0 ? stdout + stderr : `failed: ${stderr}`;
}

function loseDisk(place: Workplace): void {
  fs.rmSync(place.file('disk'), { recursive: true });
}

test('a file follows its data over several lost disks, with both drop-ins', async (t) => {
  const place = new Workplace(t);
  assert.equal(await addNote(place, 'disk/app.db', 'a'), 'a');
  loseDisk(place);
  assert.equal(await addNote(place, 'disk/app.db', 'b'), 'a,b');
  loseDisk(place);
  const program = `import { DatabaseSync } from '${import.meta.resolve(nodeSqlite)}';
    using db = new DatabaseSync('${place.file('disk/app.db')}');
    console.log(db.prepare("${selectNotes}").get().notes);`;
  const { stdout, stderr } = await place.run(program, { env: { QUORATE_BACKUP_TO: place.backupUrl } });
  assert.equal(stdout, 'a,b', stderr);
  assert.equal(usePlain(await place.restore()), 'a,b');
});

test('a file gets neither the backup of another path, nor one beside content of its own', async (t) => {
  const place = new Workplace(t);
  await addNote(place, 'disk/app.db', 'a');
  loseDisk(place);
  assert.match(await addNote(place, 'other/app.db', 'b'), /^failed: .*the backup of app was made of/s);
  usePlain(place.file('disk/app.db'), insert('seed'));
  assert.match(await addNote(place, 'disk/app.db', 'b'), /^failed: .*app has a backup already/s);
  assert.equal(usePlain(place.file('disk/app.db')), 'seed');
  fs.rmSync(place.file('disk/app.db'));
  assert.equal(await addNote(place, 'disk/app.db', 'b'), 'a,b');
});

test('a file does not start empty after QUORATE_ROOT was added', async (t) => {
  const place = new Workplace(t);
  const env = { QUORATE_ROOT: place.file('disk') };
  await addNote(place, 'disk/app.db', 'a');
  assert.equal(await addNote(place, 'disk/app.db', 'b', env), 'a,b');
  assert.equal(await addNote(place, 'disk/tenant/app.db', 'x', env), 'x');
  loseDisk(place);
  assert.match(await addNote(place, 'disk/app.db', 'c', env), /^failed: .*outside of a root as app/s);
  fs.writeFileSync(place.file('disk/app.db-quorate.json'), '{}');
  assert.equal(await addNote(place, 'disk/app.db', 'c', env), 'a,b,c');
  assert.equal(await addNote(place, 'disk/tenant/app.db', 'y', env), 'x,y');
});

test('a file does not start empty after QUORATE_ROOT was forgotten', async (t) => {
  const place = new Workplace(t);
  const env = { QUORATE_ROOT: place.file('disk') };
  await addNote(place, 'disk/users/bob.db', 'a', env);
  loseDisk(place);
  assert.match(await addNote(place, 'disk/users/bob.db', 'b'), /^failed: .*backed up under a root/s);
  assert.equal(await addNote(place, 'disk/users/bob.db', 'b', env), 'a,b');
});

test('a root does not start a file empty beside its database in a bucket', async (t) => {
  const place = new Workplace(t);
  const env = { QUORATE_COORDINATOR: 'bucket' };
  await addNote(place, 'disk/app.db', 'a', { ...env, QUORATE_BUCKET_MUST_EXIST: 'false' });
  loseDisk(place);
  const refusal = await addNote(place, 'disk/app.db', 'b', { ...env, QUORATE_ROOT: place.file('disk') });
  assert.match(refusal, /^failed: .*a file without a root/s);
  fs.rmSync(place.file('disk/quorate-files'), { recursive: true });
  assert.equal(await addNote(place, 'disk/app.db', 'b', env), 'a,b');
});

test('a file in a renamed folder follows its data to a new disk', async (t) => {
  const place = new Workplace(t);
  await addNote(place, 'before/app.db', 'a');
  fs.renameSync(place.file('before'), place.file('disk'));
  assert.equal(await addNote(place, 'disk/app.db', 'b'), 'a,b');
  loseDisk(place);
  assert.equal(await addNote(place, 'disk/app.db', 'c'), 'a,b,c');
});

test('a root gets its files back, except deleted ones, and completes an interrupted restore', async (t) => {
  const place = new Workplace(t);
  const env = { QUORATE_ROOT: place.file('disk') };
  place.file('disk/users/ada.db');
  const program = `for (const name of ['ada', 'bob', 'eve']) {
      new Database('disk/users/' + name + '.db').exec("${insert('a')}").close();
    }
    fs.rmSync('disk/users/eve.db');`;
  await place.run(program, { env: { ...env, QUORATE_BACKUP_TO: place.backupUrl } });
  assert.equal(await addNote(place, 'outside/app.db', 'a'), 'a');
  loseDisk(place);
  usePlain(place.file('disk/users/bob.db'), insert('seed'));
  assert.match(await addNote(place, 'disk/users/ada.db', 'b', env), /^failed: .*bob\.db is new to this node/s);
  fs.rmSync(place.file('disk/users/bob.db'));
  assert.equal(await addNote(place, 'disk/users/ada.db', 'b', env), 'a,b');
  assert.equal(usePlain(place.file('disk/users/bob.db')), 'a');
  assert.equal(fs.existsSync(place.file('disk/users/eve.db')), false);
  assert.equal(fs.readdirSync(place.file('backups/app')).length, 1, 'the file outside of the root is left alone');
});

test('the name of a deleted file is used again between two lost disks', async (t) => {
  const place = new Workplace(t);
  const env = { QUORATE_ROOT: place.file('disk') };
  const program = `new Database('${place.file('disk/users/eve.db')}').exec("${insert('old')}").close();
    fs.rmSync('disk/users/eve.db');`;
  await place.run(program, { env: { ...env, QUORATE_BACKUP_TO: place.backupUrl } });
  loseDisk(place);
  assert.equal(await addNote(place, 'disk/users/eve.db', 'a', env), 'a');
  loseDisk(place);
  assert.equal(await addNote(place, 'disk/users/eve.db', 'b', env), 'a,b');
});

test('the library does not start while its store fails, and restores afterwards', async (t) => {
  const place = new Workplace(t);
  const open = (name: string) => Quorate.open({ directory: place.file(name), backup: { to: place.backupUrl } });
  {
    await using node = await open('first');
    await (await node.createDatabase('app')).exec(insert('a'));
  }
  fs.renameSync(place.file('backups'), place.file('away'));
  fs.writeFileSync(place.file('backups'), '');
  await assert.rejects(open('second'), /does not start until it can read its backups/);
  fs.rmSync(place.file('backups'));
  fs.renameSync(place.file('away'), place.file('backups'));
  await using node = await open('second');
  assert.equal((await (await node.database('app')).get(selectNotes))?.['notes'], 'a');
});

function servers(t: TestContext) {
  const fixture = new ServerFixture(t);
  const folder = path.join(fixture.root, 'backups');
  const url = pathToFileURL(folder).href;
  const start = (name: string, ...flags: string[]) => fixture.start(name, `--backup-to=${url}`, ...flags);
  const restoreAll = (name: string, ...flags: string[]) =>
    quorate(['restore', '--all', '--from', url, '--data-dir', path.join(fixture.root, name), ...flags]);
  return { fixture, folder, start, restoreAll };
}

async function addItem(server: ServerProcess, id: number): Promise<unknown> {
  await server.execute(database, `INSERT INTO items VALUES (${id}, 'item')`);
  await command(server, 'backup', 'status', '--wait');
  return (await server.query(database, 'SELECT group_concat(id) FROM items'))[0]?.[0];
}

test('a server restores its users too, and refuses once the original has grown, until somebody chooses', async (t) => {
  const { folder, start, restoreAll } = servers(t);
  const original = await start('original');
  await createItems(original);
  const ada = { user: 'ada', password: adminPassword, sysadmin: false, permissions: [] };
  await (await original.client()).users.create(ada);
  await addItem(original, 1);
  const [originalId = ''] = fs.readdirSync(path.join(folder, 'systemdb'));
  const second = await start('second');
  assert.equal(await addItem(second, 2), '1,2');
  assert.equal((await (await second.client()).users.list()).length, 2);
  await second.stop();
  assert.equal(await addItem(original, 3), '1,3');
  await original.stop();

  await assert.rejects(start('third'), /none of which has all that the others have written/);
  assert.match((await restoreAll('third')).stderr, /several servers/);
  assert.equal((await restoreAll('third', '--database-id', originalId)).exitCode, 0);
  const third = await start('third');
  assert.equal(await addItem(third, 4), '1,3,4');
  await third.stop();
  assert.equal(await addItem(await start('fourth'), 5), '1,3,4,5');
});

test('a start continues a database that was replaced by an earlier state', async (t) => {
  const { start } = servers(t);
  const first = await start('first');
  await createItems(first);
  await addItem(first, 1);
  const { commitTxId } = await first.database(database);
  await addItem(first, 2);
  await command(first, 'restore', database, '--to-tx', String(commitTxId), '--as', database, '--yes');
  await first.stop();
  assert.equal(await addItem(await start('second'), 3), '1,3');
});

test('a deleted database comes back neither with a start nor with --all, also after its backup has expired', async (t) => {
  const { fixture, folder, start, restoreAll } = servers(t);
  const first = await start('first');
  await createItems(first);
  await first.stop();
  const [firstId = ''] = fs.readdirSync(path.join(folder, 'systemdb'));
  const second = await start('second', '--backup-retention=1s');
  const beforeDeletion = new Date().toISOString();
  await command(second, 'database', 'delete', database, '--yes');
  await until('only the older backup is left', () => fs.readdirSync(path.join(folder, database)).length === 1);
  await second.stop();

  const { exitCode, stderr } = await restoreAll('all');
  assert.equal(exitCode, 0, stderr);
  assert.match(stderr, /shop is left out, because it was deleted/);
  await restoreAll('earlier', '--to-time', beforeDeletion, '--database-id', firstId);
  await (await start('third')).stop();
  const hasShop = (name: string) => fs.existsSync(path.join(fixture.root, name, 'databases', database));
  assert.deepEqual(['all', 'earlier', 'third'].map(hasShop), [false, true, false]);
});

test('a start refuses a backup that its database has left, and names the new location', async (t) => {
  const { fixture, start, restoreAll } = servers(t);
  const other = pathToFileURL(path.join(fixture.root, 'other')).href;
  const first = await start('first');
  await createItems(first);
  await addItem(first, 1);
  await command(first, 'database', 'update', database, '--backup-to', 'none');
  await assert.rejects(start('second'), /backup of shop is outdated, because that backup was turned off/);
  await command(first, 'database', 'update', database, '--backup-to', other);
  await addItem(first, 2);
  await first.stop();
  await assert.rejects(start('second'), /backup of shop is outdated, because that backup has moved to \S+other/);

  await quorate(['restore', database, '--from', other, '--data-dir', path.join(fixture.root, 'second')]);
  const { exitCode, stderr } = await restoreAll('second');
  assert.equal(exitCode, 0, stderr);
  const second = await start('second');
  assert.equal(await addItem(second, 3), '1,2,3');
  await command(second, 'database', 'update', database, '--backup-to', 'none');
  await command(second, 'database', 'update', database, '--backup-to', 'default');
  await second.stop();
  assert.equal(await addItem(await start('third'), 4), '1,2,3,4');
});

test('an old disk that leaves a backup does not mark that of the original', async (t) => {
  const { fixture, start } = servers(t);
  const first = await start('original');
  await createItems(first);
  await addItem(first, 1);
  await first.stop();
  fs.cpSync(path.join(fixture.root, 'original'), path.join(fixture.root, 'old'), { recursive: true });
  // Nothing tells an image of a disk from the original.
  fs.rmSync(path.join(fixture.root, 'old', 'backup-owner.json'));
  const original = await start('original');
  await addItem(original, 2);
  await original.stop();
  const old = await start('old');
  await old.execute(database, "INSERT INTO items VALUES (9, 'other')");
  await command(old, 'database', 'update', database, '--backup-to', 'none');
  await old.stop();
  assert.equal(await addItem(await start('second'), 3), '1,2,3');
});

async function promoteCopy(replica: ServerProcess): Promise<void> {
  await until(
    'it has a copy',
    async () => (await replica.query(database, 'SELECT * FROM items').catch(() => [])).length === 1,
  );
  await command(replica, 'database', 'update', database, '--role', 'primary');
}

test('a demoted primary does not come back as a second one', async (t) => {
  const { fixture, start, restoreAll } = servers(t);
  const former = await start('former');
  await createItems(former);
  await addItem(former, 1);
  await promoteCopy(await fixture.start('successor', '--backup-to=none', ...follow(former)));
  await former.stop();
  await assert.rejects(start('second'), /shop would come back as a second primary/);
  const { exitCode, stderr } = await restoreAll('second');
  assert.equal(exitCode, 0, stderr);
  assert.equal(fs.existsSync(path.join(fixture.root, 'second', 'databases', database)), false);
});

test('a start continues the successor of a demoted primary with the same location', async (t) => {
  const { start } = servers(t);
  const former = await start('former');
  await createItems(former);
  await addItem(former, 1);
  const successor = await start('successor', ...follow(former));
  await promoteCopy(successor);
  await addItem(successor, 2);
  await Promise.all([former.stop(), successor.stop()]);
  assert.equal(await addItem(await start('second'), 3), '1,2,3');
});

test('a new replica restores nothing from the location of its primary', async (t) => {
  const { folder, start } = servers(t);
  const primary = await start('primary');
  await createItems(primary);
  await addItem(primary, 1);
  const replica = await start('replica', ...follow(primary));
  assert.equal((await replica.database('systemdb')).role, 'replica');
  assert.equal(fs.readdirSync(path.join(folder, database)).length, 1);
});

test('a database that a program follows is a replica, although its start has found a backup', async (t) => {
  const { fixture, folder, start } = servers(t);
  const primary = await start('primary');
  await createItems(primary);
  await addItem(primary, 1);
  const backup = { to: pathToFileURL(folder).href };
  await using node = await Quorate.open({ directory: path.join(fixture.root, 'program'), backup });
  const replica = await node.replica(database, {
    host: '127.0.0.1',
    port: primary.port,
    username: 'admin',
    password: adminPassword,
  });
  await addItem(primary, 2);
  await until('it follows', async () => (await replica.all('SELECT * FROM items').catch(() => [])).length === 2);
  assert.equal(fs.readdirSync(path.join(folder, database)).length, 1);
});

test('an empty node begins no cluster beside backups, but joins one', async (t) => {
  const fixture = new GroupFixture(t);
  const flag = `--backup-to=${pathToFileURL(path.join(fixture.root, 'backups'))}`;
  const first = await fixture.start('first', flag);
  await createItems(first);
  await first.stop();
  await assert.rejects(fixture.start('lone', flag), /no group to join, but its backups have shop/);
  await assert.rejects(fixture.start('second', flag, '--join'), /no group to join/);
  await fixture.start('first', flag, '--join');
  await fixture.start('second', flag, '--join');
});

test('nothing starts empty while the volume of its backups is absent', async (t) => {
  const place = new Workplace(t);
  const env = { QUORATE_BACKUP_TO: pathToFileURL(place.file('volume/backups')).href };
  assert.equal(await addNote(place, 'disk/app.db', 'a', env), 'a');
  loseDisk(place);
  fs.renameSync(place.file('volume'), place.file('away'));
  const refusal = /volume, which does not exist/;
  assert.match(await addNote(place, 'disk/app.db', 'b', env), refusal);
  fs.symlinkSync('volume/backups', place.file('backups'));
  await assert.rejects(Quorate.open({ directory: place.file('library'), backup: { to: place.backupUrl } }), refusal);
  await assert.rejects(new ServerFixture(t).start('server', `--backup-to=${env.QUORATE_BACKUP_TO}`), refusal);
  fs.renameSync(place.file('away'), place.file('volume'));
  assert.equal(await addNote(place, 'disk/app.db', 'b', env), 'a,b');
});

test('a renamed file does not start empty beside the backup of its former name', async (t) => {
  const place = new Workplace(t);
  await addNote(place, 'disk/app.db', 'a');
  for (const suffix of ['', '-quorate']) {
    fs.renameSync(place.file(`disk/app.db${suffix}`), place.file(`disk/data.db${suffix}`));
  }
  assert.equal(await addNote(place, 'disk/data.db', 'b'), 'a,b');
  loseDisk(place);
  assert.match(await addNote(place, 'disk/data.db', 'c'), /^failed: .*quorate restore app --as data /s);
  const directory = place.file('disk/data.db-quorate');
  await quorate(['restore', 'app', '--as', 'data', '--from', place.backupUrl, '--data-dir', directory]);
  assert.equal(await addNote(place, 'disk/data.db', 'c'), 'a,b,c');
  loseDisk(place);
  assert.equal(await addNote(place, 'disk/data.db', 'd'), 'a,b,c,d');
});

for (const option of ['readonly', 'fileMustExist']) {
  for (const isRoot of [false, true]) {
    test(`${option} restores a missing file${isRoot ? ' of a root' : ''}, and fails without a backup`, async (t) => {
      const place = new Workplace(t);
      const env = { QUORATE_BACKUP_TO: place.backupUrl, ...(isRoot && { QUORATE_ROOT: place.file('disk') }) };
      const read = async (file: string) => {
        const program = `try {
          console.log(new Database('${place.file(file)}', { ${option}: true }).prepare("${selectNotes}").pluck().get());
        } catch ({ code }) { console.log(code); }`;
        return (await place.run(program, { env })).stdout;
      };
      assert.equal(await read('disk/app.db'), 'SQLITE_CANTOPEN');
      assert.deepEqual(
        ['disk/app.db', 'backups'].map((name) => fs.existsSync(place.file(name))),
        [false, false],
      );
      assert.equal(await addNote(place, 'disk/app.db', 'a', env), 'a');
      loseDisk(place);
      assert.equal(await read('disk/other.db'), 'SQLITE_CANTOPEN');
      assert.equal(await read('disk/app.db'), 'a');
    });
  }
}

test('the name of a deleted file is used again after restore --all', async (t) => {
  const place = new Workplace(t);
  const env = { QUORATE_ROOT: place.file('disk') };
  const program = `new Database('${place.file('disk/eve.db')}').exec("${insert('old')}").close();
    fs.rmSync('disk/eve.db');`;
  await place.run(program, { env: { ...env, QUORATE_BACKUP_TO: place.backupUrl } });
  loseDisk(place);
  const directory = place.file('disk/quorate-files');
  const { stderr } = await quorate(['restore', '--all', '--from', place.backupUrl, '--data-dir', directory]);
  assert.match(stderr, /eve\.db is left out/);
  assert.equal(await addNote(place, 'disk/eve.db', 'a', env), 'a');
  loseDisk(place);
  assert.equal(await addNote(place, 'disk/eve.db', 'b', env), 'a,b');
});

for (const hasSnapshot of [true, false]) {
  const moment = `${hasSnapshot ? 'after' : 'before'} its first snapshot`;
  test(`a backup that has moved ${moment} stops a start and --all, until it is restored or deleted`, async (t) => {
    const { fixture, start, restoreAll } = servers(t);
    const other = pathToFileURL(path.join(fixture.root, 'other')).href;
    let first = await (hasSnapshot ? start('first') : fixture.start('first'));
    await createItems(first);
    if (hasSnapshot) {
      await command(first, 'backup', 'status', '--wait');
    }
    await command(first, 'database', 'update', database, '--backup-to', other);
    await first.stop();
    first = await start('first');
    // This waits for the record of the move.
    await command(first, 'database', 'update', database, '--backup-to', other);
    await addItem(first, 1);
    await assert.rejects(start('second'), /has moved to \S+other/);
    assert.match((await restoreAll('all')).stderr, /has moved to \S+other.*quorate restore shop --from \S+other/s);
    await quorate(['restore', database, '--from', other, '--data-dir', path.join(fixture.root, 'all')]);
    assert.equal((await restoreAll('all')).exitCode, 0);

    await command(first, 'database', 'delete', database, '--yes');
    await first.stop();
    assert.match((await restoreAll('later')).stderr, /shop is left out, because it was deleted/);
    const second = await start('second');
    assert.equal(fs.existsSync(path.join(second.directory, 'databases', database)), false);
  });
}

test('--all gives a demoted primary no earlier database of its name', async (t) => {
  const { fixture, start, restoreAll } = servers(t);
  const former = await start('former');
  await createItems(former);
  await addItem(former, 1);
  await command(former, 'restore', database, '--as', database, '--yes');
  await command(former, 'backup', 'status', '--wait');
  await promoteCopy(await fixture.start('successor', '--backup-to=none', ...follow(former)));
  await former.stop();
  assert.match((await restoreAll('second')).stderr, /shop is left out, because it was a replica/);
  assert.equal(fs.existsSync(path.join(fixture.root, 'second', 'databases', database)), false);
});

test('a demotion during an outage of the location is marked after a restart', async (t) => {
  const { folder, start } = servers(t);
  const former = await start('former');
  await createItems(former);
  await addItem(former, 1);
  fs.renameSync(folder, `${folder}-away`);
  fs.writeFileSync(folder, '');
  await command(former, 'database', 'update', database, '--role', 'replica');
  await former.stop('SIGKILL');
  fs.rmSync(folder);
  fs.renameSync(`${folder}-away`, folder);
  const again = await start('former');
  // This waits for the marks that are owed.
  await command(again, 'database', 'update', database, '--backup-to', 'default');
  await again.stop();
  await assert.rejects(start('second'), /shop would come back as a second primary/);
});

test('the users of a program that only follows do not keep its primary from being restored', async (t) => {
  const { fixture, folder, start } = servers(t);
  const primary = await start('primary');
  await createItems(primary);
  await addItem(primary, 1);
  {
    const backup = { to: pathToFileURL(folder).href };
    await using node = await Quorate.open({ directory: path.join(fixture.root, 'program'), backup });
    await node.replica(database, { host: '127.0.0.1', port: primary.port, username: 'admin', password: adminPassword });
  }
  await (await primary.client()).users.create({
    user: 'ada',
    password: adminPassword,
    sysadmin: false,
    permissions: [],
  });
  await addItem(primary, 2);
  await primary.stop();
  const second = await start('second');
  assert.equal(await addItem(second, 3), '1,2,3');
  assert.equal((await (await second.client()).users.list()).length, 2);
});
