/** Whoever follows the advice of a warning or an error gets what it promises, and loses nothing else. */
import assert from 'node:assert/strict';
import fs from 'node:fs';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { quorate } from '../command-line.ts';
import { insert, kill, usePlain, Workplace } from './workplace.ts';

const write = (text: string, file = 'live/app.db') => `new Database('${file}').exec("${insert(text)}").close();`;

/** Creates a file with the note `a`. Only the returned `run` has the backup. */
async function backedUp(t: TestContext) {
  const place = new Workplace(t);
  const file = place.file('live/app.db');
  const run = async (code: string, target = place.backupUrl) =>
    (await place.run(code, { env: { QUORATE_BACKUP_TO: target } })).stderr;
  const restore = (directory: string, ...flags: string[]) =>
    quorate(['restore', 'app', '--from', place.backupUrl, '--data-dir', directory, ...flags]);
  const replace = async () => {
    const { stdout, stderr } = await restore(`${file}-quorate`, '--as', 'app', '--yes');
    return /are kept in (.*)/.exec(stdout)?.[1] ?? assert.fail(stdout + stderr);
  };
  await run(write('a'));
  return { place, file, run, restore, replace };
}

test('a restore keeps and names the file that it replaces, whether that was closed, killed or changed', async (t) => {
  const { place, file, replace } = await backedUp(t);
  const writers = [
    () => place.run(write('b')),
    () => place.run(`new Database('${file}').exec("PRAGMA journal_mode = WAL; ${insert('b')}"); ${kill}`),
    () => usePlain(file, insert('b')),
  ];
  const kept: string[] = [];
  for (const writer of writers) {
    await writer();
    kept.push(await replace());
    assert.equal(usePlain(file), 'a');
  }
  assert.deepEqual(
    kept.map((folder) => usePlain(path.join(folder, 'data.sqlite'))),
    ['a,b', 'a,b', 'a,b'],
  );
});

test('a restore keeps the log of a file that was deleted after a kill', async (t) => {
  const { place, file, run, replace } = await backedUp(t);
  await place.run(`new Database('${file}').exec("${insert('only in the log')}"); ${kill}`);
  fs.rmSync(file);
  assert.match(await run(write('b')), /restore a backup, which may lack the last ones/);
  const segments = fs.globSync(`${await replace()}/log/*.qlog`);
  assert.ok(segments.some((segment) => fs.readFileSync(segment).includes('only in the log')));
});

test('an adoption offers no restore from the backup of another copy, or from one that began later', async (t) => {
  const { place, file, run } = await backedUp(t);
  place.clone('live', 'staging');
  await run(write('test', 'staging/app.db'));
  await place.run(write('b'));
  const reasons = new Map([
    [place.backupUrl, /has the history of another copy/],
    [`${place.backupUrl}-new`, /lacks that state/],
  ]);
  for (const [target, reason] of reasons) {
    usePlain(file, 'VACUUM');
    const printed = await run(write('c'), target);
    assert.match(printed, reason);
    assert.doesNotMatch(printed, /quorate restore/);
  }
});

test('an adoption says that it could not check an unreachable backup', async (t) => {
  const { place, file, run } = await backedUp(t);
  fs.rmSync(place.file('backups'), { recursive: true });
  fs.writeFileSync(place.file('backups'), '');
  fs.rmSync(file);
  assert.match(await run(write('b')), /could not be checked/);
});

test('the offered command restores this database, although a restored copy has a newer backup', async (t) => {
  const { place, file, run } = await backedUp(t);
  const staging = await place.restore();
  await run(write('b'));
  await run(write('test', staging));
  fs.rmSync(file);
  const [, command = ''] = /run: npx --no quorate (.*)/.exec(await run(write('c'))) ?? [];
  await run(write('newest', staging));
  const { stderr } = await quorate(command.split(' '));
  assert.equal(usePlain(file), 'a,b', stderr);
});

test('a restore for a renamed file says which name that file needs', async (t) => {
  const { place, restore } = await backedUp(t);
  const file = place.file('new/shop.db');
  assert.match((await restore(`${file}-quorate`)).stderr, /--as shop/);
  assert.doesNotMatch((await restore(`${file}-quorate`, '--as', 'shop')).stderr, /--as shop/);
  assert.equal(usePlain(file), 'a');
});
