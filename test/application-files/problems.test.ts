/** Writes that are not where the user expects them show in the health and on stderr, however short the program is. */
import assert from 'node:assert/strict';
import fs from 'node:fs';
import { test } from 'node:test';
import { Database, insert, Workplace } from './workplace.ts';

const open = `const db = new Database('data/app.db').exec("${insert('a')}");`;
const printHealth = 'console.log(JSON.stringify(db.health().problems));';

/** Runs a program with and without `close()`. Neither reaches its event loop. */
async function assertReported(place: Workplace, problem: RegExp, program = open): Promise<void> {
  const closed = await place.run(`${program} ${printHealth} db.close(); process.exit()`);
  assert.match(closed.stdout, problem);
  for (const { stderr, end } of [closed, await place.run(`${program} process.exit()`)]) {
    assert.equal(end, 0, stderr);
    assert.equal(stderr.split('\n').filter((line) => problem.test(line)).length, 1, stderr);
  }
}

test('a backup in conflict is reported, also to a process that does not run the node', async (t) => {
  t.mock.method(process, 'emitWarning', () => {});
  const place = new Workplace(t);
  const file = place.file('data/app.db', { 'backup-to': place.backupUrl });
  await place.run(open);
  place.clone('data', 'copy');
  await place.run(open.replace('data/', 'copy/'));
  await assertReported(place, /backup of app with another history/);
  const db = new Database(file);
  await assertReported(place, /backup of app with another history/);
  db.close();
});

test('a database that is not in its file is reported at each start', async (t) => {
  const place = new Workplace(t);
  place.file('volume/directory/x');
  fs.symlinkSync(place.file('volume/directory'), place.file('data/app.db-quorate'));
  await assertReported(place, /the file is not used or updated/);
});

test('a backup that the running node does not make is reported', async (t) => {
  const place = new Workplace(t);
  const db = new Database(place.file('data/app.db'));
  place.file('data/app.db', { 'backup-to': place.backupUrl });
  await assertReported(place, /is not backed up as backup-to says/);
  assert.equal(db.health().isHealthy, false);
  db.close();
});

test('a link that leaves the root is reported, and refused if it would miss the settings of that root', async (t) => {
  const place = new Workplace(t);
  place.file('data/other.db');
  await place.run("new Database('data/other.db').close()", { env: { QUORATE_ROOT: place.file('data') } });
  fs.symlinkSync(place.file('outside.db'), place.file('data/app.db'));
  await assertReported(place, /leads out of the root/);
  fs.writeFileSync(place.file('data/quorate-files.json'), JSON.stringify({ 'backup-to': place.backupUrl }));
  assert.throws(() => new Database(place.file('data/app.db')), /leads out of the root/);
  place.file('outside.db', {});
  new Database(place.file('data/app.db')).close();
});

test('the write of another program is reported without a further write, and an open transaction is not', async (t) => {
  const place = new Workplace(t);
  const db = new Database(place.file('data/app.db', { 'backup-to': place.backupUrl }));
  db.exec('BEGIN; CREATE TABLE large AS SELECT zeroblob(30000000)');
  assert.deepEqual(db.health().problems, []);
  db.exec('ROLLBACK').close();
  const program = `import { DatabaseSync } from 'node:sqlite'; ${open}
    const plain = new DatabaseSync('data/app.db'); plain.exec("${insert('x')}"); plain.close();`;
  await assertReported(place, /backups and replicas may have other rows/, program);
});
