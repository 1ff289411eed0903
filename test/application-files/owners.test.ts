/** Root runs programs and commands on the files of another user, who must still own everything afterwards. */
import assert from 'node:assert/strict';
import fs from 'node:fs';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { quorate } from '../command-line.ts';
import { library } from '../program.ts';
import { Application } from './outside-world/application.ts';
import { insert, kill, usePlain, Workplace } from './workplace.ts';

const asRoot = { skip: process.geteuid?.() !== 0 && 'needs root' };
const user = { uid: 1234, gid: 4321 };

function workplaceOfUser(t: TestContext): { place: Workplace; home: string } {
  const place = new Workplace(t);
  const home = path.dirname(place.file('home/app.db'));
  fs.chownSync(home, user.uid, user.gid);
  return { place, home };
}

function assertUserOwnsAllIn(folder: string): void {
  const names = fs.readdirSync(folder, { recursive: true, encoding: 'utf8' });
  const ofOthers = names.filter((name) => {
    const { uid, gid } = fs.lstatSync(path.join(folder, name));
    // The socket for the processes of root must stay closed to the user.
    return path.basename(name) === 'root' ? uid !== 0 : uid !== user.uid || gid !== user.gid;
  });
  assert.notDeepEqual(names, []);
  assert.deepEqual(ofOthers, []);
}

const write = (file: string) => `const db = new Database('${file}').exec("${insert('a')}");`;

test('files, copies, backups and restores of root belong to the owner of their folder', asRoot, async (t) => {
  const { place, home } = workplaceOfUser(t);
  const backup = `file://${home}/backups`;
  const env = { QUORATE_BACKUP_TO: backup };
  const copies = `await db.backup('home/copy.db'); db.exec("VACUUM INTO 'home/vacuumed.db'").close()`;
  assert.equal((await place.run(`${write('home/app.db')} ${copies}`, { env })).end, 0);
  assertUserOwnsAllIn(home);
  usePlain(`${home}/app.db`, insert('b'));
  assert.equal((await place.run(write('home/app.db'), { env })).end, 0);
  assertUserOwnsAllIn(home);
  for (const directory of ['restored/app.db-quorate', 'server']) {
    const restored = await quorate(['restore', 'app', '--from', backup, '--data-dir', path.join(home, directory)]);
    assert.equal(restored.exitCode, 0, restored.stderr);
  }
  assertUserOwnsAllIn(home);
});

test('the sockets and WALs of a running program of root belong to the user', asRoot, async (t) => {
  const { place, home } = workplaceOfUser(t);
  // The socket of the second file does not fit into its data directory.
  const { end } = await place.run(`new Database('home/app.db'); ${write(`home/${'a'.repeat(60)}.db`)} ${kill}`, {
    env: { TMPDIR: path.dirname(place.file('tmp/socket')) },
  });
  assert.equal(end, 'SIGKILL');
  assertUserOwnsAllIn(home);
  assertUserOwnsAllIn(path.join(place.root, 'tmp'));
});

test("in a folder of root, a file and its data directory keep the file's owner", asRoot, async (t) => {
  const place = new Workplace(t);
  const file = place.file('shared/app.db');
  // A file with this page size is converted, and so replaced.
  usePlain(file, `PRAGMA page_size = 1024; ${insert('a')}`);
  fs.chownSync(file, user.uid, user.gid);
  assert.equal((await place.run(write(file))).end, 0);
  assertUserOwnsAllIn(path.dirname(file));
  fs.rmSync(file);
  assert.equal((await place.run(write(file))).end, 0);
  assertUserOwnsAllIn(path.dirname(file));
});

test('a file of root and its log are not given to the owner of their folder', asRoot, async (t) => {
  const { place, home } = workplaceOfUser(t);
  usePlain(`${home}/app.db`, insert('a'));
  assert.equal((await place.run(write('home/app.db'))).end, 0);
  assert.equal(fs.statSync(`${home}/app.db`).uid, 0);
  assert.equal(fs.statSync(`${home}/app.db-quorate`).uid, 0);
});

test('a node of root uses only those paths for the user that the user could use', asRoot, async (t) => {
  t.after(() => Promise.all([ofRoot.kill(), ofUser.kill()]));
  const { place, home } = workplaceOfUser(t);
  const env = { ...process.env, QUORATE_ROOT: home };
  const ofRoot = new Application({ cwd: place.root, env });
  const ofUser = new Application({ cwd: place.root, env, ...user });
  fs.chmodSync(place.root, 0o755);
  for (const file of ['closed/app.db', 'system/app.db', 'home/private.db']) {
    usePlain(place.file(file), insert('of root'));
  }
  fs.chmodSync(place.file('closed'), 0o700);
  fs.chmodSync(`${home}/private.db`, 0o600);
  fs.mkdirSync(`${home}/of-root`);
  fs.symlinkSync(place.file('system'), `${home}/link`);
  await ofRoot.run(`db = new Database('home/app.db').exec("${insert('a')}"); 0`);
  await ofUser.run("db = new Database('home/app.db'); db.backup('home/copy.db')");
  await ofUser.run("new Database('home/second.db').close(); 0");
  const importFile = (file: string) => `import('${import.meta.resolve(library)}').then(async ({ Quorate }) => {
    await using node = await Quorate.open({ directory: 'home/quorate-files' });
    await node.importDatabase('imported', '${file}');
  })`;
  for (const code of [
    "db.backup('system/copy.db')",
    "db.backup('home/link/copy.db')",
    "new Database('home/of-root/new.db')",
    importFile('closed/app.db'),
    importFile('home/private.db'),
  ]) {
    await assert.rejects(ofUser.run(code), /user 1234 may not/, code);
  }
  assert.deepEqual(fs.readdirSync(place.file('system')), ['app.db']);
  await ofUser.run(importFile('system/app.db'));
  const script = await place.run("await new Database('home/app.db').backup('closed/copy.db')");
  assert.equal(script.end, 0, script.stderr);
});
