/** Each refusal of `quorate migrate` changes nothing, and its hint leads to success. */
import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { runHere } from '../command-in-process.ts';
import { adminPassword, ServerFixture } from '../server-process.ts';
import { createUsers, type Files, folderWith, journalOf, requireNames } from './folders.ts';

const server = await new ServerFixture({ after }).start('server');
const client = await server.client();
const { token } = await client.login('admin', adminPassword);
const run = (...words: string[]) => runHere([...words, '--port', String(server.port), '--token', token]);

/** What a user does before a run. Without files, those of the previous step stay. */
interface Step {
  readonly files?: Files;
  readonly sql?: string;
  readonly flags?: string;
}

interface Story extends Step {
  /** Has run without an error, before `sql`. */
  readonly before?: Files;
  /** Absent if the run succeeds. */
  readonly hint?: RegExp;
  /** Each is tried on a database of its own. */
  readonly remedies?: readonly Step[];
  /** Gives 1 in the end. */
  readonly check?: string;
}

const item = 'CREATE TABLE IF NOT EXISTS item (price); INSERT INTO item VALUES (5);';
const cents = 'UPDATE item SET price = price * 100;';
const note = 'ALTER TABLE item ADD note;';
const first = { '1.sql': item };
const both = { ...first, '2.sql': cents };
const inCents = 'SELECT sum(price) = 500 FROM item';
const users = { '1.sql': createUsers };
const withUsers = (sql: string) => ({ before: users, files: { ...users, '2.sql': sql } });
const orphan = 'PRAGMA foreign_keys = OFF; INSERT INTO posts VALUES (2, 9)';
const drizzle = (times: Record<string, number>) => {
  const texts: Record<string, string> = {
    '0_a': item,
    '1_b': cents,
    '2_c': note,
    '0_all': 'CREATE TABLE item (price, note)',
  };
  return {
    'meta/_journal.json': journalOf(times),
    ...Object.fromEntries(Object.keys(times).map((tag) => [`${tag}.sql`, texts[tag] ?? ''])),
  };
};
const prisma = { '1/migration.sql': item };
const rows = 'INSERT INTO item VALUES (0);'.repeat(5_001);

const stories: Record<string, Story> = {
  'tables without a history': {
    sql: item + cents,
    files: both,
    hint: /--baseline\. .*--baseline none/,
    remedies: [{ flags: '--baseline=2' }, { sql: 'DELETE FROM item', flags: '--baseline=none' }],
    check: inCents,
  },
  'unrelated tables without a history': { sql: 'CREATE TABLE sessions (id)', files: both, check: inCents },
  'the history of another tool': {
    sql: `${item} CREATE TABLE d1 AS SELECT '1.sql' AS name`,
    files: both,
    flags: '--table=d1',
    hint: /Omit --table/,
    remedies: [{ flags: '--baseline=1' }],
    check: inCents,
  },
  'a history without its tables': {
    before: first,
    sql: 'DROP TABLE item',
    hint: /delete all rows of quorate_migrations.*--baseline none/,
    remedies: [{ sql: 'DELETE FROM quorate_migrations' }, { flags: '--baseline=none' }],
  },
  'a history that ends too early': {
    before: first,
    sql: note,
    files: { ...first, '2.sql': note, '3.sql': cents },
    hint: /--baseline/,
    remedies: [{ flags: '--baseline=2' }],
    check: inCents,
  },
  'a database that is behind the baseline': {
    before: first,
    files: { ...both, '3.sql': note },
    flags: '--baseline=3',
    check: inCents,
  },
  'a baseline that the schema cannot confirm': {
    before: first,
    files: both,
    flags: '--baseline=2',
    hint: /Omit the baseline.*delete all rows/,
    remedies: [{}, { sql: `${cents} DELETE FROM quorate_migrations`, flags: '--baseline=2' }],
    check: inCents,
  },
  'a mistyped baseline': {
    sql: item,
    files: both,
    flags: '--baseline=01',
    hint: /Use the name of the file/,
    remedies: [{ flags: '--baseline=1.sql' }],
    check: inCents,
  },
  'squashed migrations': {
    before: drizzle({ '0_a': 1, '2_c': 2 }),
    files: drizzle({ '0_all': 3, '1_b': 4 }),
    hint: /--baseline/,
    remedies: [{ flags: '--baseline=0_all' }],
    check: inCents,
  },
  'a database that was behind when the migrations were squashed': {
    before: drizzle({ '0_a': 1 }),
    files: drizzle({ '0_all': 3 }),
    flags: '--baseline=0_all',
    hint: /before the squash.*delete all rows/,
    remedies: [
      { files: drizzle({ '0_a': 1, '2_c': 2 }) },
      { sql: 'DELETE FROM __drizzle_migrations', flags: '--baseline=0_all' },
    ],
  },
  'a baseline with an index of a temporary table': {
    before: first,
    sql: note,
    files: { ...first, '2.sql': `CREATE TEMP TABLE t (n); CREATE INDEX i ON t (n); DROP TABLE t; ${note}` },
    flags: '--baseline=2',
  },
  'a migration that Drizzle would skip': {
    before: drizzle({ '0_a': 1, '2_c': 3 }),
    files: drizzle({ '0_a': 1, '1_b': 2, '2_c': 3 }),
    hint: /move it to the end.*--baseline 1_b.*--ignore-files 1_b\.sql/,
    remedies: [
      { files: drizzle({ '0_a': 1, '2_c': 3, '1_b': 4 }) },
      { sql: cents, flags: '--baseline=1_b' },
      { sql: cents, flags: '--ignore-files=1_b.sql' },
    ],
    check: inCents,
  },
  'a file that the journal lacks': {
    files: { ...drizzle({ '0_a': 1 }), '1_b.sql': cents },
    hint: /Add it there/,
    remedies: [{ files: drizzle({ '0_a': 1, '1_b': 2 }) }],
    check: inCents,
  },
  'a script': {
    files: { ...first, '2.js': '' },
    hint: /as a \.sql file.*--ignore-files '2\.js'/,
    remedies: [{ files: both }, { flags: '--ignore-files=2.js' }],
  },
  'a nested file': {
    files: { ...first, 'new/2.sql': cents },
    hint: /Move it to the other/,
    remedies: [{ files: both }, { flags: '--ignore-files=new/' }],
  },
  'a file beside subfolders': {
    files: { ...prisma, '2.sql': cents },
    hint: /as migration\.sql/,
    remedies: [{ files: { ...prisma, '2/migration.sql': cents } }],
    check: inCents,
  },
  'a file without a number': {
    files: { ...first, 'cents.sql': cents },
    hint: /Rename it/,
    remedies: [{ files: both }],
  },
  'a possible undo file': {
    files: { ...first, '1_round_down.sql': cents },
    hint: /number of its own/,
    remedies: [{ files: { ...first, '2_round_down.sql': cents } }],
    check: inCents,
  },
  'the folder above': { files: { 'migrations/1.sql': item }, hint: /Name the folder/, remedies: [{ files: first }] },
  'a copy': {
    before: both,
    files: { ...both, '2_again.sql': cents },
    hint: /Delete the copy.*number of its own/,
    remedies: [{ files: both }, { files: { ...both, '3_again.sql': cents } }],
  },
  'a possible undo section': {
    files: { '1.sql': `${item}\n-- Down: remark\n${cents}` },
    hint: /migrate:down/,
    remedies: [
      { files: { '1.sql': `${item}\n-- Down: remark\n${cents}\n-- migrate:down` } },
      { files: { '1.sql': `${item}\n-- Down: remark\n-- migrate:down\n${cents}`, '2.sql': cents } },
    ],
    check: inCents,
  },
  'an edited file': {
    before: first,
    files: { '1.sql': item + cents },
    hint: /Restore the file.*--allow-edited/,
    remedies: [{ files: both }, { flags: '--allow-edited' }],
  },
  'a renamed file': {
    before: both,
    files: { ...first, '3.sql': cents },
    hint: /Undo the renaming/,
    remedies: [
      { files: both },
      { sql: "UPDATE quorate_migrations SET name = '3' WHERE name = '2'" },
      { files: { ...first, '3.sql': `${cents} -- again` } },
    ],
  },
  'a migration that Prisma has not finished': {
    before: prisma,
    sql: 'UPDATE _prisma_migrations SET finished_at = NULL',
    hint: /rolled_back_at or finished_at/,
    remedies: [
      { sql: 'UPDATE _prisma_migrations SET finished_at = 1' },
      { sql: 'DROP TABLE item; UPDATE _prisma_migrations SET rolled_back_at = 1' },
    ],
  },
  'a mistyped exclusion': {
    files: first,
    flags: '--exclude=gone',
    hint: /'gone\*'/,
    remedies: [{ flags: '--exclude=gone*' }],
  },
  VACUUM: {
    ...withUsers('VACUUM'),
    hint: /Remove VACUUM from the file/,
    remedies: [{ ...withUsers(''), sql: 'VACUUM' }],
  },
  'ALTER COLUMN of libSQL': {
    ...withUsers('ALTER TABLE users ALTER COLUMN name TO name TEXT NOT NULL'),
    hint: /Rebuild the table/,
    remedies: [withUsers(requireNames)],
  },
  'a reference with a default': {
    ...withUsers('ALTER TABLE posts ADD editor DEFAULT 1 REFERENCES users'),
    hint: /foreign_keys = OFF/,
    remedies: [withUsers('PRAGMA foreign_keys = OFF; ALTER TABLE posts ADD editor DEFAULT 1 REFERENCES users')],
  },
  'too many statements': {
    before: first,
    files: { ...first, '2.sql': rows + rows },
    hint: /several files/,
    remedies: [{ files: { ...first, '2.sql': rows, '3.sql': rows } }],
  },
  'an old orphan of a rebuilt table': {
    ...withUsers(`${requireNames} ALTER TABLE posts RENAME TO articles`),
    sql: orphan,
  },
  'a new orphan instead of an old one': {
    ...withUsers(`${requireNames} UPDATE users SET id = 9`),
    sql: orphan,
    hint: /change the children itself/,
    remedies: [withUsers(`${requireNames} UPDATE users SET id = 9; UPDATE posts SET user_id = 9`)],
  },
  'an old faulty foreign key': {
    ...withUsers(requireNames),
    sql: 'CREATE TABLE unused (name REFERENCES users (name))',
  },
  'a new faulty foreign key': {
    ...withUsers(`${requireNames} CREATE TABLE tags (name REFERENCES users (name));`),
    hint: /unique index/,
    remedies: [
      withUsers(
        `${requireNames} CREATE TABLE tags (name REFERENCES users (name)); CREATE UNIQUE INDEX names ON users (name)`,
      ),
    ],
  },
  'cascades beside dropped tables without children': {
    ...withUsers('CREATE TEMP TABLE a (n); CREATE TABLE b (n); DELETE FROM users; DROP TABLE a; DROP TABLE b'),
    check: 'SELECT count(*) = 0 FROM posts',
  },
};

let created = 0;

for (const [title, story] of Object.entries(stories)) {
  test(title, async (t) => {
    for (const remedy of story.remedies ?? [undefined]) {
      created += 1;
      const database = `db-${created}`;
      await client.createDatabase({ database, role: '' });
      let folder = '';
      const take = async ({ files, sql, flags }: Step, hint?: RegExp) => {
        await (sql && server.execute(database, sql));
        folder = files === undefined ? folder : folderWith(t, files);
        const { commitTxId } = await server.database(database);
        const { exitCode, stdout, stderr } = await run(
          'migrate',
          folder,
          `--databases=${database}`,
          ...(flags ? [flags] : []),
        );
        assert.equal(exitCode === 0, hint === undefined, stdout + stderr);
        if (hint !== undefined) {
          assert.match(stdout + stderr, hint);
          assert.doesNotMatch(stdout + stderr, /json_extract|earlier_violations/);
          assert.equal((await server.database(database)).commitTxId, commitTxId);
        }
      };
      await (story.before && take({ files: story.before }));
      await take(story, story.hint);
      await (remedy && take(remedy));
      if (story.check !== undefined) {
        assert.deepEqual(await server.query(database, story.check), [[1n]]);
      }
    }
  });
}

test('lists in several flags add up, SQL may begin with a comment, and JSON has each column', async () => {
  for (const database of ['one-a', 'one-b', 'two-a']) {
    await client.createDatabase({ database, role: '' });
  }
  const lists = ['--databases=one-*', '--databases=two-*', '--exclude=one-a', '--exclude=two-a'];
  const { stdout, stderr } = await run('query', ...lists, '-- both\nSELECT 1 AS id, 2 AS id', '--json');
  assert.deepEqual(JSON.parse(stdout || stderr).rows, [{ database: 'one-b', id: 1, 'id:1': 2 }]);
  assert.match((await run('query', 'one-a', 'SELECT 1', '--nothing')).stderr, /unknown option/);
  assert.match((await run('restore-rows', 'one-a', '--where=a', '--where=b')).stderr, /--where is given twice/);
});
