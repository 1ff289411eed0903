/** A copy of a database can be read only by its owner, or by those who could read the file that it replaces. */
import assert from 'node:assert/strict';
import { chmodSync, globSync, statSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { Quorate } from 'quorate';
import Database from 'quorate/better-sqlite3';
import { backup, DatabaseSync } from 'quorate/sqlite';
import { loggedIn } from '../command-line.ts';
import { adminPassword, ServerFixture } from '../server-process.ts';

// Servers and commands inherit the mask, which would otherwise hide a careless mode.
process.umask(0);

const modeOf = (file: string) => (statSync(file).mode & 0o777).toString(8);

/** Checks a way to write a copy, first to a new file and then over it. */
async function assertReplaces(file: string, write: (file: string) => Promise<unknown>): Promise<void> {
  await write(file);
  assert.equal(modeOf(file), '600', file);
  for (const mode of ['600', '640']) {
    chmodSync(file, mode);
    await write(file);
    assert.equal(modeOf(file), mode, file);
  }
}

test('exports, backups in a folder and restored databases are private', async (t) => {
  const fixture = new ServerFixture(t);
  const at = (name: string) => path.join(fixture.root, name);
  const backups = pathToFileURL(at('backups')).href;
  const server = await fixture.start('server', '--backup-to', backups);
  await server.execute('defaultdb', 'CREATE TABLE note (text)');
  const commands = await loggedIn(fixture.root, server.port, adminPassword);
  const run = async (...args: string[]) => {
    const { exitCode, stderr } = await commands.run(args);
    assert.equal(exitCode, 0, stderr);
  };
  writeFileSync(at('export.db.partial'), 'the rest of an earlier export', { mode: 0o666 });
  await assertReplaces(at('export.db'), (file) => run('database', 'export', 'defaultdb', file, '--overwrite'));

  await run('backup', 'status', '--wait');
  await run('restore', '--all', '--from', backups, '--data-dir', at('restored'));
  await server.stop();
  const files = globSync(['backups/**', 'restored/**/*.{sqlite,db}'], { cwd: fixture.root }).map(at);
  assert.deepEqual(
    [...files, at('restored')].filter((file) => !modeOf(file).endsWith('00')),
    [],
  );
});

test('an export of the library is private', async (t) => {
  const { root } = new ServerFixture(t);
  await using quorate = await Quorate.open({ directory: path.join(root, 'node') });
  const database = await quorate.openOrCreate('shop');
  await database.exportTo(path.join(root, 'export.db'));
  assert.equal(modeOf(path.join(root, 'export.db')), '600');
});

for (const place of ['a file', 'memory']) {
  test(`the copies that the drop-ins make of a database in ${place} are private`, async (t) => {
    const { root } = new ServerFixture(t);
    const at = (name: string) => path.join(root, name);
    const better = new Database(place === 'memory' ? ':memory:' : at('better.db'));
    const native = new DatabaseSync(place === 'memory' ? ':memory:' : at('native.db'));
    try {
      for (const [name, db] of Object.entries({ better, native })) {
        db.exec('CREATE TABLE note (text)');
        db.exec(`SELECT 1; VACUUM INTO '${at(`${name}-executed`)}'`);
        db.prepare('VACUUM INTO ?').run(at(`${name}-prepared`));
        assert.deepEqual([modeOf(at(`${name}-executed`)), modeOf(at(`${name}-prepared`))], ['600', '600'], name);
      }
      await assertReplaces(at('better-backup'), (file) => better.backup(file));
      await assertReplaces(at('native-backup'), (file) => backup(native, file));
    } finally {
      better.close();
      native.close();
    }
  });
}
