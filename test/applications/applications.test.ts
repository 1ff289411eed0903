/** Whole applications that have many databases, or treat one as a file, run unchanged and survive the loss of their disk. */
import assert from 'node:assert/strict';
import { copyFileSync, globSync } from 'node:fs';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { text } from 'node:stream/consumers';
import { before, test } from 'node:test';
import { Workplace } from '../application-files/workplace.ts';
import { quorate } from '../command-line.ts';
import { installApplications, onOriginal, Pds, startApplication } from './applications.ts';

before(() => void installApplications());

/** The schema and all rows of the application, as plain SQLite reads them. */
function contentOf(file: string) {
  using db = new DatabaseSync(file, { readBigInts: true });
  assert.equal(db.prepare('PRAGMA integrity_check').get()?.['integrity_check'], 'ok');
  const schema = db
    .prepare("SELECT type, name, sql FROM sqlite_schema WHERE tbl_name NOT GLOB '_quorate*' ORDER BY name")
    .all();
  assert.notEqual(schema.length, 0, file);
  return schema.map((one) => ({
    ...one,
    rows: one['type'] === 'table' ? db.prepare(`SELECT * FROM "${one['name']}"`).all() : [],
  }));
}

function databasesOf(root: string): string[] {
  return globSync('**/*.{sqlite,db}', { cwd: root, exclude: ['quorate-files'] }).sort();
}

/** Restores the backup of `data` into `restored`, compares all databases, and adds the files that are not databases. */
async function restoreAndCompare(place: Workplace, otherFiles: string): Promise<string> {
  const original = place.file('data');
  const restored = place.file('restored');
  const target = place.file('restored/quorate-files');
  const { exitCode, stderr } = await quorate(['restore', '--all', '--from', place.backupUrl, '--data-dir', target]);
  assert.equal(exitCode, 0, stderr);
  // The PDS renames the closed file of a deleted account, and never opens it again. Such a file is no longer a database of Quorate.
  const expected = databasesOf(original).filter((name) => !name.startsWith('actors/deleted/'));
  assert.deepEqual(databasesOf(restored), expected);
  for (const name of expected) {
    assert.deepEqual(contentOf(path.join(restored, name)), contentOf(path.join(original, name)));
  }
  for (const name of globSync(otherFiles, { cwd: original })) {
    copyFileSync(path.join(original, name), path.join(restored, name));
  }
  return restored;
}

test("Bluesky's PDS continues on a restored backup, in which a deleted account stays deleted", async (t) => {
  const place = new Workplace(t);
  const env = { QUORATE_BACKUP_TO: place.backupUrl };
  const textsOf = (name: string) => Array.from({ length: 10 }, (_, index) => `${name} ${index}`);
  {
    await using pds = await Pds.open(place.file('data'), env);
    const join = async (name: string) => {
      const account = await pds.createAccount(name);
      // Each request has a connection of its own, so these compete for the lock of one file.
      await Promise.all(textsOf(name).flatMap((post) => [pds.post(account, post), pds.posts(account)]));
      assert.deepEqual((await pds.posts(account)).sort(), textsOf(name));
      return account;
    };
    const [carol] = await Promise.all([join('carol'), join('alice'), join('bob')]);
    await pds.deleteAccount(carol);
    await assert.rejects(pds.posts(carol), /Could not find repo/);
  }

  const restored = await restoreAndCompare(place, 'actors/??/*/{key,kem_key}');
  const names = databasesOf(restored).map((file) => path.basename(file, '.sqlite'));
  assert.deepEqual(names, ['account', 'store', 'store', 'did_cache', 'sequencer']);
  await using pds = await Pds.open(restored, env);
  for (const name of ['alice', 'bob']) {
    const account = await pds.logIn(name);
    await pds.post(account, 'restored');
    assert.deepEqual((await pds.posts(account)).sort(), [...textsOf(name), 'restored']);
  }
  await assert.rejects(pds.logIn('carol'), /Invalid identifier or password/);
  assert.deepEqual(await pds.posts(await pds.createAccount('carol')), []);
});

test('Actual uploads, exports and replaces its file, and continues on a restored backup', async (t) => {
  const place = new Workplace(t);
  const backedUp = { QUORATE_BACKUP_TO: place.backupUrl };
  const run = async (name: string, steps: string[], env: NodeJS.ProcessEnv, expectedWarning?: RegExp) => {
    const root = place.file(name);
    const args = ['actual.mjs', place.file('budget.zip'), ...steps];
    const { child, finish } = startApplication(root, args, { ...env, ACTUAL_DATA_DIR: root });
    t.after(() => child.kill('SIGKILL'));
    const [output] = await Promise.all([text(child.stdout), finish(expectedWarning)]);
    return JSON.parse(output.trim().split('\n').at(-1) ?? '');
  };
  const afterPayments = (count: number) => ({ count: 100 + count, balance: -5050 - 1000 * count });

  assert.deepEqual(await run('data', ['create', 'pay'], backedUp), afterPayments(1));
  assert.deepEqual(await run('uploaded', ['import'], onOriginal), afterPayments(0));
  assert.deepEqual(await run('data', ['load', 'pay', 'export', 'pay', 'pay'], backedUp), afterPayments(4));
  assert.deepEqual(await run('exported', ['import'], onOriginal), afterPayments(2));
  // The import replaces the file with the older one from the export.
  const replaced = /^.*db\.sqlite was replaced by an older copy.*$/m;
  assert.deepEqual(await run('data', ['load', 'import', 'pay'], backedUp, replaced), afterPayments(3));

  await restoreAndCompare(place, '*/metadata.json');
  assert.deepEqual(await run('restored', ['load', 'pay'], backedUp), afterPayments(4));
});
