import assert from 'node:assert/strict';
import fs from 'node:fs';
import { test } from 'node:test';
import { library } from '../program.ts';
import { createTable, insert, usePlain, Workplace } from './workplace.ts';

const endings = {
  'runs out of work': '',
  'calls process.exit in a transaction': `db.exec("BEGIN; ${insert('open')}"); process.exit(0)`,
  throws: "throw new Error('bug')",
  'writes in its own exit listener': `db.exec('DELETE FROM note'); process.on('exit', () => db.exec("${insert('a')}"))`,
};

for (const [name, ending] of Object.entries(endings)) {
  test(`the file and the backup are complete when a program ${name}`, async (t) => {
    const place = new Workplace(t);
    const file = place.file('app.db', { 'backup-to': place.backupUrl, 'backup-interval': '1m' });
    await place.run(`const db = new Database('app.db').exec("PRAGMA journal_mode = WAL; ${insert('a')}"); ${ending}`);
    assert.equal(fs.existsSync(`${file}-wal`), false);
    assert.deepEqual([usePlain(file), usePlain(await place.restore())], ['a', 'a']);
  });
}

test('the backup is complete when a program with the library ends without closing it', async (t) => {
  const place = new Workplace(t);
  const { stderr } = await place.run(`import { Quorate } from '${import.meta.resolve(library)}';
    const node = await Quorate.open({ directory: 'data', backup: { to: '${place.backupUrl}', intervalMs: 60_000 } });
    const db = await node.createDatabase('app');
    await db.run('${createTable}');
    await db.run("INSERT INTO note VALUES ('a')");`);
  assert.equal(stderr, '');
  assert.equal(usePlain(await place.restore()), 'a');
});

test('a program ends with a warning if its backup cannot be written', async (t) => {
  const place = new Workplace(t);
  place.file('app.db', { 'backup-to': place.backupUrl });
  const { stderr, end } = await place.run(`new Database('app.db').exec("${insert('a')}").close();
    fs.renameSync('backups/app', 'away'); fs.writeFileSync('backups/app', '');
    new Database('app.db').exec("${insert('b')}");`);
  assert.equal(end, 0);
  assert.match(stderr, /the backup of app lacks its last writes/);
});
