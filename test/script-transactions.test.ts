import assert from 'node:assert/strict';
import { type ChildProcess, spawn } from 'node:child_process';
import { readdirSync } from 'node:fs';
import path from 'node:path';
import { text } from 'node:stream/consumers';
import { after, before, describe, test } from 'node:test';
import { exitCodeOf } from '../src/errors/interface.ts';
import { RemoteTransaction } from '../src/grpc-client/interface.ts';
import { type LoggedInCommands, loggedIn } from './command-line.ts';
import { program } from './program.ts';
import { adminPassword, ServerFixture, type ServerProcess } from './server-process.ts';
import { eventually, until } from './until.ts';

/** More statements than a transaction runs on the server before it goes on in a file. */
const many = 1500;

/** One statement that inserts so many rows that their record would be larger than a transaction may be. */
const tooMuch = `INSERT INTO t WITH RECURSIVE n(v) AS (SELECT 1 UNION ALL SELECT v + 1 FROM n LIMIT 150000)
  SELECT v, printf('%.100c', 'x') FROM n;`;

const inserts = (count: number) =>
  Array.from({ length: count }, (_, i) => `INSERT INTO t VALUES (${i}, '');`).join('\n');

describe('a transaction of a script', () => {
  const fixture = new ServerFixture({ after });
  let server: ServerProcess;
  let run: LoggedInCommands['run'];
  let env: LoggedInCommands['env'];
  let temporary: string;

  before(async () => {
    server = await fixture.start('server', '--port=0', '--max-transaction-bytes=8MiB');
    ({ run, env, temporary } = await loggedIn(fixture.root, server.port, adminPassword));
  });

  async function database(name: string, on = server): Promise<string> {
    await (await on.client()).createDatabase({ database: name, role: '', replication: undefined, acks: undefined });
    return name;
  }

  const tables = async (name: string) =>
    (await server.query(name, "SELECT name FROM sqlite_schema WHERE name NOT GLOB '_quorate_*'")).flat();

  test('shows nothing before its COMMIT and leaves nothing when it fails, also when it is long', async () => {
    const name = await database('failing');
    const child = await beforeCommit(name);
    assert.deepEqual(await tables(name), []);
    child.stdin?.end('INSERT INTO t VALUES (1);\nCOMMIT;\n');
    assert.match(await text(child.stderr as NodeJS.ReadableStream), /^error: line 1503: table t has 2 columns/);
    assert.deepEqual(await tables(name), []);
    assert.deepEqual(readdirSync(temporary), []);
  });

  function shell(name: string): ChildProcess {
    return spawn(process.execPath, [program, 'shell', name], { env: { ...process.env, ...env }, stdio: 'pipe' });
  }

  test('fills an unused database also beyond the limit of one transaction', async () => {
    const name = await database('large');
    const script = `BEGIN;\nCREATE TABLE t (a, b);\n${inserts(many)}\n${tooMuch}\nCOMMIT;\n`;
    const { exitCode, stderr } = await run(['shell', name], { input: script });
    assert.equal(exitCode, 0, stderr);
    assert.deepEqual(await server.query(name, 'SELECT count(*) FROM t'), [[BigInt(many + 150_000)]]);
    await server.execute(name, 'INSERT INTO t VALUES (0, 0)');
  });

  test('that is too large for a database with a history leaves nothing', async () => {
    const name = await database('used');
    await server.execute(name, 'CREATE TABLE old (a)', 'DROP TABLE old');
    const script = `BEGIN;\nCREATE TABLE t (a, b);\n${inserts(many)}\n${tooMuch}\nCOMMIT;\n`;
    const { exitCode, stderr } = await run(['shell', name], { input: script });
    assert.equal(exitCode, exitCodeOf('TRANSACTION_TOO_LARGE'), stderr);
    assert.match(stderr, /hint: .*new database/);
    assert.deepEqual(await tables(name), []);
  });

  test('keeps pragmas that were set before it', async () => {
    const script = `PRAGMA user_version = 5;\nPRAGMA application_id = 77;\nBEGIN;\nCREATE TABLE t (a, b);\n${inserts(many)}
      COMMIT;\nPRAGMA user_version;\nPRAGMA application_id;`;
    const { stdout, stderr } = await run(['shell', await database('versions'), '--mode', 'list'], { input: script });
    assert.equal(stderr, '');
    assert.equal(stdout, 'user_version\n5\napplication_id\n77\n');
  });

  test('needs no changes, and may run twice at the same time', async () => {
    const name = await database('twice');
    assert.equal((await run(['shell', name], { input: 'BEGIN; SELECT 1; COMMIT;' })).exitCode, 0);
    const input = 'BEGIN IMMEDIATE;\nCREATE TABLE IF NOT EXISTS t (a);\nINSERT INTO t VALUES (1);\nCOMMIT;\n';
    const both = await Promise.all([run(['shell', name], { input }), run(['query', name, '-'], { input })]);
    assert.deepEqual(
      both.map(({ stderr }) => stderr),
      ['', ''],
    );
    assert.deepEqual(await server.query(name, 'SELECT count(*) FROM t'), [[2n]]);
  });

  /** Runs a long transaction on the empty database up to its COMMIT. */
  async function beforeCommit(name: string): Promise<ChildProcess> {
    const child = shell(name);
    child.stdin?.write(`BEGIN;\nCREATE TABLE t (a, b);\n${inserts(many)}\n`);
    await eventually(
      async () => readdirSync(temporary).length,
      (count) => count > 0,
    );
    return child;
  }

  test('waits at its COMMIT for a transaction that holds the writer', async () => {
    const name = await database('waiting');
    const child = await beforeCommit(name);
    const holder = await RemoteTransaction.begin({ client: await server.client() }, name);
    child.stdin?.end('COMMIT;\n');
    await eventually(
      async () => readdirSync(path.join(server.directory, 'work')).length,
      (count) => count > 0,
    );
    await holder.rollback();
    assert.equal(await text(child.stderr as NodeJS.ReadableStream), '');
    assert.deepEqual(await server.query(name, 'SELECT count(*) FROM t'), [[BigInt(many)]]);
  });

  test('does not overwrite what another client has written meanwhile', async () => {
    const name = await database('overtaken');
    const child = await beforeCommit(name);
    await server.execute(name, 'PRAGMA user_version = 9');
    child.stdin?.end('COMMIT;\n');
    assert.match(await text(child.stderr as NodeJS.ReadableStream), /another client has written.*DATABASE_LOCKED/);
    assert.deepEqual(await server.query(name, 'PRAGMA user_version'), [[9n]]);
    assert.deepEqual(await tables(name), []);
  });

  test('is in doubt when the server is killed during its COMMIT, and leaves all or nothing', async () => {
    const doomed = await fixture.start('doomed', '--port=0', '--max-transaction-bytes=8MiB');
    const name = await database('killed', doomed);
    const script = `BEGIN;\nCREATE TABLE t (a, b);\n${inserts(many)}\n${tooMuch}\nCOMMIT;\n`;
    const { token } = await (await doomed.client()).login('admin', adminPassword);
    const on = ({ port }: ServerProcess) => ({
      input: script,
      env: { QUORATE_PORT: String(port), QUORATE_TOKEN: token },
    });
    const load = run(['shell', name], on(doomed));
    // Before that, the client runs the whole script.
    await until('the server imports the transaction', async () => (await doomed.database(name)).state === 'importing');
    await doomed.stop('SIGKILL');
    const { exitCode, stderr } = await load;
    assert.equal(exitCode, exitCodeOf('COMMIT_IN_DOUBT'), stderr);
    const again = await fixture.start('doomed', '--port=0', '--max-transaction-bytes=8MiB');
    assert.deepEqual(await again.query(name, "SELECT name FROM sqlite_schema WHERE name = 't'"), []);
    const repeated = await run(['shell', name], on(again));
    assert.equal(repeated.exitCode, 0, repeated.stderr);
    assert.deepEqual(await again.query(name, 'SELECT count(*) FROM t'), [[BigInt(many + 150_000)]]);
  });

  test('refuses PRAGMA foreign_keys after its first statement, where it would delete rows', async () => {
    const name = await database('family');
    await server.execute(
      name,
      'CREATE TABLE pp (id INTEGER PRIMARY KEY)',
      'CREATE TABLE cc (p REFERENCES pp ON DELETE CASCADE)',
      'INSERT INTO pp VALUES (1)',
      'INSERT INTO cc VALUES (1)',
    );
    const rebuild = 'DROP TABLE pp;\nCREATE TABLE pp (id INTEGER PRIMARY KEY);\n';
    for (const input of [
      `INSERT INTO pp VALUES (2);\nPRAGMA foreign_keys=OFF;\n${rebuild}`,
      `BEGIN;\nINSERT INTO pp VALUES (2);\nCOMMIT;\nPRAGMA foreign_keys=OFF;\nBEGIN;\n${rebuild}COMMIT;\n`,
      `PRAGMA foreign_keys=OFF;\nINSERT INTO pp VALUES (2);\nPRAGMA foreign_keys=ON;\nDELETE FROM pp;`,
    ]) {
      const { exitCode, stderr } = await run(['query', name, '-'], { input });
      assert.equal(exitCode, exitCodeOf('INVALID_ARGUMENT'), stderr);
      assert.match(stderr, /PRAGMA foreign_keys has no effect/);
      assert.deepEqual(await server.query(name, 'SELECT (SELECT count(*) FROM pp), p FROM cc'), [[1n, 1n]]);
    }
    const allowed = `PRAGMA foreign_keys=OFF;\n${rebuild}PRAGMA foreign_keys=ON;\nCREATE INDEX i ON cc (p);`;
    assert.equal((await run(['query', name, '-'], { input: allowed })).exitCode, 0);
    assert.deepEqual(await server.query(name, 'SELECT p FROM cc'), [[1n]]);
  });
});
