import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { readdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { after, before, describe, test } from 'node:test';
import Libsql from 'libsql';
import { exitCodeOf } from '../src/errors/interface.ts';
import { type CommandResult, type LoggedInCommands, loggedIn } from './command-line.ts';
import { linkTo } from './faults/tcp-proxy.ts';
import { program } from './program.ts';
import { adminPassword, ServerFixture, type ServerProcess } from './server-process.ts';

const skip = spawnSync('sqlite3', ['--version']).error === undefined ? false : 'there is no sqlite3 shell';

const schema = `
  CREATE TABLE child (id INTEGER PRIMARY KEY AUTOINCREMENT, p INTEGER REFERENCES parent (id), text TEXT);
  CREATE TABLE parent (id INTEGER PRIMARY KEY, name TEXT);
  CREATE VIRTUAL TABLE docs USING fts5(body);
  CREATE TABLE log (n);
  CREATE TRIGGER seen AFTER INSERT ON parent BEGIN
    INSERT INTO log VALUES (CASE WHEN new.id > 1 THEN 'many; ' ELSE 'one' END);
  END;
  INSERT INTO parent VALUES (1, 'it''s'), (2, 'a;' || char(10) || 'b' || char(13) || char(8232));
  INSERT INTO child (p, text) VALUES (1, 'x'), (2, NULL), (99, 'an orphan');
  DELETE FROM child WHERE id = 2;
  INSERT INTO docs VALUES ('hello world');`;

describe('SQL dumps', () => {
  const fixture = new ServerFixture({ after });
  let server: ServerProcess;
  let temporary: string;
  let run: LoggedInCommands['run'];
  let env: LoggedInCommands['env'];

  before(async () => {
    server = await fixture.start('server', '--port=0');
    ({ run, temporary, env } = await loggedIn(fixture.root, server.port, adminPassword));
  });

  async function database(name: string, ...statements: string[]): Promise<string> {
    await (await server.client()).createDatabase({ database: name, role: '', replication: undefined, acks: undefined });
    if (statements.length > 0) {
      await server.execute(name, ...statements);
    }
    return name;
  }

  function succeeded({ exitCode, stderr, stdout }: CommandResult): string {
    assert.equal(exitCode, 0, stderr);
    assert.equal(stderr, '');
    return stdout;
  }

  test('a dump of the shell of SQLite is loaded by shell and query with all its content', { skip }, async () => {
    const file = path.join(fixture.root, 'app.db');
    const db = new DatabaseSync(file, { enableForeignKeyConstraints: false });
    db.exec(schema);
    db.close();
    const dump = spawnSync('sqlite3', [file, '.dump'], { encoding: 'utf8' }).stdout;
    assert.match(dump, /^PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\n.*writable_schema/s);
    succeeded(await run(['database', 'import', 'original', file]));
    const digest = async (of: string) => (await server.digest(of)).split(' ')[1];
    assert.equal(succeeded(await run(['shell', await database('piped')], { input: dump })), '');
    const tuned = `PRAGMA synchronous = OFF;\nPRAGMA journal_mode = MEMORY;\n${dump}`;
    assert.match(
      succeeded(await run(['query', await database('queried'), '-'], { input: tuned })),
      /^\d+ statements, /,
    );
    for (const name of ['piped', 'queried']) {
      assert.deepEqual(await server.query(name, "SELECT body FROM docs WHERE docs MATCH 'hello'"), [['hello world']]);
      assert.equal(await digest(name), await digest('original'), name);
    }
    assert.deepEqual(readdirSync(temporary), []);
  });

  /** Checks the rows of a query in a database, in an import of its export, and in a load of its dump. */
  async function assertCopiesHave(name: string, query: string, rows: unknown): Promise<void> {
    const file = path.join(fixture.root, `${name}.sqlite`);
    succeeded(await run(['database', 'export', name, file]));
    succeeded(await run(['database', 'import', `${name}-imported`, file]));
    const input = succeeded(await run(['shell', name, '-c', '.dump']));
    succeeded(await run(['shell', await database(`${name}-loaded`)], { input }));
    for (const copy of [name, `${name}-imported`, `${name}-loaded`]) {
      assert.deepEqual(await server.query(copy, query), rows, copy);
    }
  }

  test('vectors from a file or a dump of libSQL can be exported and imported again', { skip }, async () => {
    const file = path.join(fixture.root, 'libsql.db');
    const db = new Libsql(file);
    db.exec(`CREATE TABLE note (text, v F32_BLOB(2)); CREATE INDEX near ON note (libsql_vector_idx(v));
      INSERT INTO note VALUES ('east', vector('[1,0]')), ('north', vector('[0,1]'));
      CREATE VIEW found AS SELECT text FROM note WHERE rowid IN vector_top_k('near', '[0,1]', 1);
      CREATE TRIGGER kept INSTEAD OF DELETE ON found BEGIN SELECT 1; END`);
    db.close();
    const input = spawnSync('sqlite3', [file, '.dump'], { encoding: 'utf8' }).stdout;
    succeeded(await run(['database', 'import', 'libsql-file', file]));
    succeeded(await run(['shell', await database('libsql-dump')], { input }));
    const query = 'SELECT text, (SELECT group_concat(name ORDER BY name) FROM sqlite_schema) FROM found';
    for (const name of ['libsql-file', 'libsql-dump']) {
      await assertCopiesHave(name, query, [['north', 'found,kept,near,note']]);
    }
    // A database with content keeps the tables of libSQL. Its own table only has the name of one.
    const own = ['CREATE TABLE own_shadow (v F32_BLOB(1))', 'CREATE INDEX own ON own_shadow (libsql_vector_idx(v))'];
    succeeded(await run(['shell', await database('libsql-added', ...own)], { input }));
    await assertCopiesHave('libsql-added', 'SELECT text FROM found LEFT JOIN own_shadow', [['north']]);
  });

  test('a dump loads with comments after definitions, an indexed view, and rows that violate a CHECK', async () => {
    const file = path.join(fixture.root, 'odd.db');
    const db = new DatabaseSync(file);
    db.exec(`PRAGMA ignore_check_constraints = ON;
      CREATE TABLE t (id INTEGER PRIMARY KEY, body CHECK (body <> 'old')); INSERT INTO t VALUES (1, 'old');
      CREATE TABLE j (body CHECK (body ->> 'x' > 0)); INSERT INTO j VALUES ('no JSON');
      CREATE VIEW v AS SELECT * FROM t -- all rows
      ;
      CREATE VIRTUAL TABLE f USING fts5(body, content = v, content_rowid = id); INSERT INTO f (f) VALUES ('rebuild');
      CREATE INDEX i ON t (body) /* not closed`);
    db.close();
    succeeded(await run(['database', 'import', 'odd', file]));
    await assertCopiesHave('odd', "SELECT body FROM f('old')", [['old']]);
  });

  test('a script of any length is loaded, also into a database that is not empty', async () => {
    const rows = Array.from({ length: 30_000 }, (_, i) => `INSERT INTO t VALUES (${i});`);
    const script = ['CREATE TABLE t (a);', ...rows].join('\n');
    const empty = await database('long');
    assert.equal(
      succeeded(await run(['query', empty, '-'], { input: script })),
      '30001 statements, 30000 rows changed\n',
    );
    const filled = await database('filled', 'CREATE TABLE other (a)', 'CREATE TABLE t (a)');
    const loaded = await run(['query', filled, '-', '--json'], { input: rows.slice(0, 10_500).join('\n') });
    assert.deepEqual(JSON.parse(succeeded(loaded)), { statements: 10_500, changes: 10_500 });
    assert.deepEqual(await server.query(empty, 'SELECT count(*), sum(a) FROM t'), [[30_000n, 449_985_000n]]);
    assert.deepEqual(await server.query(filled, 'SELECT count(*) FROM t'), [[10_500n]]);
  });

  test('a dump does not take a round trip for each row', async (t) => {
    const link = await linkTo(t, server);
    link.set({ delayMs: 60 });
    const rows = Array.from({ length: 1500 }, (_, i) => `INSERT INTO t VALUES (${i});`);
    const dump = ['PRAGMA foreign_keys=OFF;', 'BEGIN TRANSACTION;', 'CREATE TABLE t (a);', ...rows, 'COMMIT;'];
    const name = await database('far');
    const far = { QUORATE_PORT: String(link.port) };
    assert.equal((await run(['login', 'admin'], { input: `${adminPassword}\n`, env: far })).exitCode, 0);
    succeeded(await run(['shell', name], { input: dump.join('\n'), env: far }));
    assert.deepEqual(await server.query(name, 'SELECT count(*), sum(a) FROM t'), [[1500n, 1_124_250n]]);
  });

  test('an error is reported with its line when later statements were sent before its answer', async () => {
    const name = await database('ahead', 'CREATE TABLE t (a UNIQUE)');
    const rows = [
      'INSERT INTO t VALUES (1);',
      'INSERT INTO t',
      ' VALUES (1);',
      ...new Array(9).fill('INSERT INTO no;'),
    ];
    for (const args of [
      ['shell', name],
      ['query', name, '-'],
    ]) {
      const { exitCode, stderr } = await run(args, { input: ['BEGIN;', ...rows, 'COMMIT;'].join('\n') });
      assert.equal(exitCode, exitCodeOf('CONSTRAINT_VIOLATION'), stderr);
      assert.match(stderr, /^error: line 3: UNIQUE constraint failed: t\.a/);
    }
    assert.deepEqual(await server.query(name, 'SELECT * FROM t'), []);
  });

  test('a statement that fails is named by its line, and nothing of the dump is there', async () => {
    const dump =
      'PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\nCREATE TABLE t (a UNIQUE);\nINSERT INTO t VALUES (1);\nINSERT INTO t\n VALUES (1);\nCOMMIT;\n';
    const name = await database('failing');
    for (const args of [
      ['shell', name],
      ['query', name, '-'],
    ]) {
      const { exitCode, stderr } = await run(args, { input: dump });
      assert.equal(exitCode, exitCodeOf('CONSTRAINT_VIOLATION'), stderr);
      assert.match(stderr, /^error: line 5: UNIQUE constraint failed: t\.a/);
      assert.deepEqual(await server.query(name, "SELECT name FROM sqlite_schema WHERE name = 't'"), []);
    }
    assert.deepEqual(readdirSync(temporary), []);
  });

  test('a user who may write but not import loads a dump, too', async () => {
    const name = await database('granted');
    const { token } = await (await server.client()).users.createToken({
      user: 'admin',
      scope: [{ database: name, permission: 'write' }],
      ttlMs: 0,
    });
    const dump =
      "PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\nCREATE TABLE t (a);\nINSERT INTO t VALUES ('x');\nCOMMIT;\n";
    succeeded(await run(['shell', name], { input: dump, env: { QUORATE_TOKEN: token } }));
    assert.deepEqual(await server.query(name, 'SELECT a FROM t'), [['x']]);
  });

  test('without foreign keys a parent table is rebuilt and keeps its children', async () => {
    const name = await database(
      'rebuilt',
      'CREATE TABLE parent (id INTEGER PRIMARY KEY)',
      'CREATE TABLE child (p REFERENCES parent ON DELETE CASCADE)',
      'INSERT INTO parent VALUES (1)',
      'INSERT INTO child VALUES (1)',
    );
    const script = `PRAGMA foreign_keys = OFF; PRAGMA foreign_keys; BEGIN;
      CREATE TABLE next (id INTEGER PRIMARY KEY, more); INSERT INTO next (id) SELECT id FROM parent;
      DROP TABLE parent; ALTER TABLE next RENAME TO parent; COMMIT; PRAGMA foreign_keys = ON;`;
    assert.match(succeeded(await run(['shell', name, '--mode', 'list'], { input: script })), /^foreign_keys\n0\n$/);
    assert.deepEqual(await server.query(name, 'SELECT p FROM child'), [[1n]]);
  });

  test('an argument that is not UTF-8 is refused', () => {
    const command = `exec "$0" "$1" query defaultdb 'SELECT ?' --param "$(printf 'M\\374ller')"`;
    const { status, stderr } = spawnSync('sh', ['-c', command, process.execPath, program], {
      env: { ...process.env, ...env },
      encoding: 'utf8',
    });
    assert.equal(status, exitCodeOf('INVALID_ARGUMENT'), stderr);
    assert.match(stderr, /argument is not valid UTF-8/);
  });

  test('a password without a line end is refused before it fills the memory', async () => {
    const { exitCode, stderr } = await run(['login', 'admin'], { input: 'x'.repeat(10_000) });
    assert.equal(exitCode, exitCodeOf('INVALID_ARGUMENT'), stderr);
    assert.match(stderr, /the password has more than 4096 bytes/);
  });

  test('text arrives as it was given, or is refused with its line', async () => {
    const name = await database('texts', 'CREATE TABLE t (a)');
    const input = "\ufeffINSERT INTO t VALUES ('a\r\nb\u2028c\rd');\r\nINSERT INTO t VALUES ('ü');\r\n";
    succeeded(
      await run(['query', name, 'INSERT INTO t VALUES (?), (?)', '--param', '01234', '--param', '+4930123456']),
    );
    for (const args of [
      ['shell', name],
      ['query', name, '-'],
    ]) {
      succeeded(await run(args, { input }));
    }
    succeeded(await run(['shell', name], { input: Buffer.from(input, 'utf16le') }));
    const pair = [['a\r\nb\u2028c\rd'], ['ü']];
    assert.deepEqual(await server.query(name, 'SELECT a FROM t'), [
      ['01234'],
      ['+4930123456'],
      ...pair,
      ...pair,
      ...pair,
    ]);
    const latin = Buffer.from("SELECT 1;\nINSERT INTO t VALUES ('M\u00fcller');\n", 'latin1');
    const csv = path.join(fixture.root, 'latin.csv');
    writeFileSync(csv, Buffer.from('name\nM\u00fcller\n', 'latin1'));
    for (const [args, given] of [
      [['shell', name], latin],
      [['query', name, '-'], latin],
      [['shell', name, '-c', `.import ${csv} people`], ''],
    ] as const) {
      const { exitCode, stderr } = await run(args, { input: given });
      assert.equal(exitCode, exitCodeOf('INVALID_ARGUMENT'), stderr);
      assert.match(stderr, /line 2, byte \d+: 0xfc is not valid UTF-8.*\nhint: .*iconv/);
    }
    writeFileSync(csv, '\ufeffname\nMüller\n');
    const { exitCode, stderr } = await run(['shell', name, '-c', `.import ${csv} people`]);
    assert.deepEqual([exitCode, stderr], [0, '1 row imported into the new table people; line 1 names the columns\n']);
    assert.deepEqual(await server.query(name, 'SELECT name FROM people'), [['Müller']]);
  });
});
