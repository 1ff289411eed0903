/** A copy of a data folder never takes over the backups of the original, even if it writes first. */
import assert from 'node:assert/strict';
import fs from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { insert, usePlain, Workplace } from '../application-files/workplace.ts';
import { attempt, command, createItems, database } from '../failover/group-fixture.ts';
import { ServerFixture } from '../server-process.ts';

const refusal = /is a copy, and the backups in .* belong to the original/;

/** Adds a note in a program of its own, and returns whether that is healthy afterwards. */
async function write(place: Workplace, folder: string, text: string, variables: Record<string, string> = {}) {
  const file = place.file(`${folder}/app.db`);
  const program = `new Database('${file}').exec("${insert(text)}").close();
    console.log(new Database('${file}').health().isHealthy);`;
  const env = { QUORATE_BACKUP_TO: place.backupUrl, ...variables };
  const { stdout, stderr, end } = await place.run(program, { env });
  assert.equal(end, 0, stderr);
  return { isHealthy: stdout === 'true', stderr };
}

const healthy = { isHealthy: true, stderr: '' };

function copy(place: Workplace, from: string, to: string): void {
  fs.cpSync(place.file(from), place.file(to), { recursive: true });
}

test('a copy of an application is unhealthy until it has a location of its own', async (t) => {
  const place = new Workplace(t);
  await write(place, 'live', 'a');
  copy(place, 'live', 'staging');
  const staging = await write(place, 'staging', 'test');
  assert.equal(staging.isHealthy, false);
  assert.match(staging.stderr, refusal);
  assert.deepEqual(await write(place, 'staging', 'test', { QUORATE_BACKUP_TO: `${place.backupUrl}-own` }), healthy);
  assert.deepEqual(await write(place, 'staging', 'test', { QUORATE_BACKUP_TO: `${place.backupUrl}-own` }), healthy);
  assert.match((await write(place, 'staging', 'test')).stderr, refusal);
  assert.deepEqual(await write(place, 'live', 'b'), healthy);
  assert.equal(usePlain(await place.restore()), 'a,b');
});

test('a copy of a root finds the backups of the original under another URL', async (t) => {
  const place = new Workplace(t);
  await write(place, 'live', 'a', { QUORATE_ROOT: place.file('live') });
  copy(place, 'live', 'staging');
  fs.symlinkSync(place.file('backups'), place.file('backups-link'));
  const variables = { QUORATE_ROOT: place.file('staging'), QUORATE_BACKUP_TO: `${place.backupUrl}-link` };
  assert.equal((await write(place, 'staging', 'test', variables)).isHealthy, false);
  assert.deepEqual(await write(place, 'live', 'b', { QUORATE_ROOT: place.file('live') }), healthy);
});

test('a folder continues its backup at another path, and on another volume once its record is deleted', async (t) => {
  const place = new Workplace(t);
  await write(place, 'live', 'a');
  fs.renameSync(place.file('live'), place.file('mounted'));
  assert.deepEqual(await write(place, 'mounted', 'b'), healthy);
  copy(place, 'mounted', 'moved');
  const [, record = ''] = /delete (\S+) and restart/.exec((await write(place, 'moved', 'c')).stderr) ?? [];
  fs.rmSync(record);
  assert.deepEqual(await write(place, 'moved', 'd'), healthy);
  assert.equal(usePlain(await place.restore()), 'a,b,c,d');
});

test('a copy of a server neither continues nor deletes the backups of the original', async (t) => {
  const fixture = new ServerFixture(t);
  const backups = path.join(fixture.root, 'backups');
  const flag = `--backup-to=${pathToFileURL(backups)}`;
  const first = await fixture.start('live', flag);
  await createItems(first);
  await first.stop();
  fs.cpSync(first.directory, path.join(fixture.root, 'staging'), { recursive: true });
  const objects = () => fs.readdirSync(backups, { recursive: true }).sort();
  const before = objects();

  const staging = await fixture.start('staging', flag);
  await staging.execute(database, "INSERT INTO items VALUES (1, 'test')");
  assert.match((await attempt(staging, 'backup', 'status', '--wait')).stderr, /BACKUP_CONFLICT/);
  assert.equal((await fetch(`${staging.httpUrl}/backup`)).status, 503);
  await command(staging, 'database', 'delete', database, '--yes');
  await staging.stop();
  assert.deepEqual(objects(), before);

  const live = await fixture.start('live', flag);
  await live.execute(database, "INSERT INTO items VALUES (1, 'real')");
  await command(live, 'backup', 'status', '--wait');
});

test('a copy on a new volume is recognized although it has the inode number of the original', async (t) => {
  const place = new Workplace(t);
  await write(place, 'live', 'a');
  copy(place, 'live', 'staging');
  const recordPath = place.file('staging/app.db-quorate/backup-owner.json');
  const record = JSON.parse(fs.readFileSync(recordPath, 'utf8'));
  record.folder.inode = String(fs.statSync(place.file('staging/app.db-quorate/databases'), { bigint: true }).ino);
  fs.writeFileSync(recordPath, JSON.stringify(record));
  assert.match((await write(place, 'staging', 'test')).stderr, refusal);
});
