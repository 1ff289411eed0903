/** Random programs do to their file what programs do, with Quorate and with better-sqlite3. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import fs from 'node:fs';
import { test } from 'node:test';
import { findFreePorts } from '../../demo/free-port.ts';
import { createSeededRandom } from '../../src/runtime/simulation.ts';
import { seedRange } from '../seeds.ts';
import { adminPassword } from '../server-process.ts';
import { until } from '../until.ts';
import { createTable, Database, insert, kill, replicaSettings, selectNotes, usePlain, Workplace } from './workplace.ts';

const skip = spawnSync('sqlite3', ['-version']).status !== 0 && 'no sqlite3 here';

const programCount = 6;
const sessionsPerProgram = 6;

const prelude = `import { execFileSync } from 'node:child_process';
  const shell = (file, sql) => execFileSync('sqlite3', ['-cmd', '.timeout 60000', file, "${createTable};" + sql], { encoding: 'utf8' });
  const exists = fs.existsSync;
  let db;`;

/** What SQLite supports also after a kill, when the file may have a WAL. */
const shellSteps = (text: string) => [
  '',
  `shell('app.db', "${insert(text)}");`,
  `console.log(shell('app.db', "${selectNotes}"));`,
];

const closedSteps = (text: string) => [
  ...shellSteps(text),
  `shell('app.db', "UPDATE note SET text = upper(text); VACUUM");`,
  `exists('app.db') && fs.copyFileSync('app.db', 'copy.db'); console.log(shell('copy.db', "${selectNotes}"));`,
  "exists('copy.db') && fs.copyFileSync('copy.db', 'app.db');",
  "exists('copy.db') && fs.renameSync('copy.db', 'app.db');",
  "exists('app.db') && fs.renameSync('app.db', 'copy.db');",
  "fs.rmSync('app.db', { force: true });",
];

const openSteps = (text: string) => [
  '',
  `db.exec("${insert(text)}");`,
  `db.transaction(() => db.exec("${insert(text)}; ${insert(text)}"))();`,
  `db.exec("DELETE FROM note WHERE rowid = (SELECT min(rowid) FROM note); VACUUM");`,
  `console.log(shell('app.db', "${selectNotes}"));`,
  `shell('app.db', "${insert(text)}");
   try { db.exec("${insert(text)}") } catch (error) { if (!/Try again/.test(error)) throw error; db.exec("${insert(text)}") }`,
];

/** better-sqlite3 leaves its WAL after all but the first two. */
const endings = [
  'db.close()',
  '',
  'process.exit(0)',
  "throw new Error('end')",
  kill,
  "process.kill(process.pid, 'SIGTERM')",
];

function* randomPrograms(seed: number): Generator<string> {
  const random = createSeededRandom(seed);
  const pick = (choices: readonly string[]) => choices[Math.floor(random.next() * choices.length)] as string;
  const text = () => `n${Math.floor(random.next() * 1e6)}`;
  const mode = pick(['', "db.pragma('journal_mode = WAL');"]);
  let isClosed = true;
  for (let count = 0; count < programCount; count += 1) {
    const sessions = Array.from({ length: sessionsPerProgram }, (_, index) => {
      const before = isClosed || index > 0 ? closedSteps : shellSteps;
      return `${pick(before(text()))} ${pick(before(text()))} console.log(exists('app.db'));
        db = new Database('app.db'); ${mode} db.exec('${createTable}'); ${pick(openSteps(text()))} ${pick(openSteps(text()))}
        console.log(db.prepare("${selectNotes}").pluck().get());`;
    });
    const ending = pick(endings);
    isClosed = endings.indexOf(ending) < 2;
    yield `${prelude}\n${sessions.join('\ndb.close();\n')}\n${ending}`;
  }
}

for (const seed of seedRange(Number(process.env['QUORATE_FILE_SEEDS'] ?? 6))) {
  test(`seed ${seed}: the file behaves like a plain one, and its replica and backup agree with it`, {
    skip,
  }, async (t) => {
    t.mock.method(process, 'emitWarning', () => {});
    const ours = new Workplace(t);
    const plain = new Workplace(t);
    const [port = 0] = await findFreePorts('127.0.0.1', [0]);
    const backup = { 'backup-to': ours.backupUrl, 'admin-password': adminPassword };
    const file = ours.file('app.db', { ...backup, port });
    const first = new Database(file).exec(createTable);
    const replica = new Database(
      ours.file('replica/app.db', { ...replicaSettings(port, adminPassword), 'replication-backoff-max': '200ms' }),
    );
    t.after(() => replica.close());
    first.close();
    usePlain(plain.file(), createTable);
    // Without a port, the node keeps running between a close and the next open.
    ours.file('app.db', seed % 2 === 0 ? backup : { ...backup, port });
    for (const program of randomPrograms(seed)) {
      const from = import.meta.resolve('original-better-sqlite3');
      const [actual, expected] = await Promise.all([ours.run(program), plain.run(program, { from })]);
      assert.deepEqual(
        [actual.stdout, actual.end],
        [expected.stdout, expected.end],
        `${actual.stderr}\n${expected.stderr}\n${program}`,
      );
    }
    const notes = usePlain(plain.file(), insert('last'));
    const last = new Database(ours.file('app.db', { ...backup, port })).exec(insert('last'));
    const hasTable = () => replica.prepare("SELECT 1 FROM sqlite_schema WHERE name = 'note'").get() !== undefined;
    await until(
      () => `the replica agrees: ${JSON.stringify(replica.health())}`,
      () => hasTable() && replica.prepare(selectNotes).pluck().get() === notes,
    );
    replica.close();
    last.close();
    assert.deepEqual(
      [usePlain(file), usePlain(await ours.restore()), usePlain(ours.file('replica/app.db'))],
      [notes, notes, notes],
    );
    assert.equal(fs.readdirSync(ours.file('backups/app')).length, 1);
  });
}
