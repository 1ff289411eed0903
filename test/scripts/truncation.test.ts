/** Scripts that break off have the effect that they have in SQLite, or fail without writing. `SCRIPT_SEEDS=100` runs more of them. */
import assert from 'node:assert/strict';
import path from 'node:path';
import { Readable } from 'node:stream';
import { after, before, describe, test } from 'node:test';
import { linesOf } from '../../src/cli/shell/script-lines.ts';
import { ShellScripts } from '../../src/cli/shell/shell-scripts.ts';
import { type Rows, ShellSession } from '../../src/cli/shell/shell-session.ts';
import { connect } from '../../src/client/interface.ts';
import { migrate, Quorate } from '../../src/embedded/interface.ts';
import { exitCodeOf, QuorateError } from '../../src/errors/interface.ts';
import type { NodeClient } from '../../src/grpc-client/interface.ts';
import { Script, ScriptRunner } from '../../src/sql-script/interface.ts';
import { type LoggedInCommands, loggedIn } from '../command-line.ts';
import { addFiles } from '../schema-migrations/folders.ts';
import { adminPassword, ServerFixture, type ServerProcess } from '../server-process.ts';
import { contentSql, effectInSqlite, randomCuts, randomScript, setup } from './random-script.ts';

const seeds = Number(process.env['SCRIPT_SEEDS'] ?? 6);
const cutsPerScript = 6;
const { signal } = new AbortController();
const untouched = effectInSqlite('').content;

interface Database {
  all(sql: string): Promise<readonly Record<string, unknown>[]>;
  batch(statements: readonly string[]): Promise<unknown>;
}

interface Way {
  /** Runs a script. */
  readonly run: (bytes: Uint8Array) => Promise<unknown>;
  /** Whether a failure must leave nothing. Otherwise it must leave what SQLite does. */
  readonly isAtomic: boolean;
  /** Scripts that may fail although SQLite runs them. */
  readonly refuses?: RegExp;
}

async function compareWithSqlite(database: Database, { run, isAtomic, refuses }: Way): Promise<void> {
  let content: unknown;
  for (let seed = 1; seed <= seeds; seed += 1) {
    for (const bytes of randomCuts(randomScript(seed), seed, cutsPerScript)) {
      if (content !== untouched) {
        await database.batch(setup);
      }
      const text = Buffer.from(bytes).toString();
      const error = await run(bytes).then(
        () => undefined,
        (thrown) => (thrown instanceof QuorateError ? thrown : Promise.reject(thrown)),
      );
      content = (await database.all(contentSql))[0]?.['content'];
      const expected = effectInSqlite(text);
      const about = `seed ${seed}: ${JSON.stringify(text)}: ${error?.message}`;
      // Half a character makes its line unreadable, and the shell of SQLite drops the line feed after the opening of a comment.
      if (/(?:\ufffd|\/\*\n)$/.test(text) && error !== undefined && !isAtomic) {
        continue;
      }
      assert.equal(content, error !== undefined && isAtomic ? untouched : expected.content, about);
      if (error === undefined || !(refuses?.test(text) || text.endsWith('/*\n'))) {
        assert.equal(error === undefined, expected.isComplete, about);
      }
    }
  }
}

describe('a script that breaks off', () => {
  const fixture = new ServerFixture({ after });
  let server: ServerProcess;
  let client: NodeClient;
  let run: LoggedInCommands['run'];

  before(async () => {
    server = await fixture.start('server', '--port=0');
    client = await server.client();
    ({ run } = await loggedIn(fixture.root, server.port, adminPassword));
  });

  const served: Database = {
    all: async (sql) => [{ content: (await server.query('defaultdb', sql))[0]?.[0] }],
    batch: (statements) => server.execute('defaultdb', ...statements),
  };
  const lines = (bytes: Uint8Array) => linesOf(Readable.from([bytes]));
  const streams = { out: () => {}, err: () => {} };
  const newSession = () =>
    new ShellSession({ client, streams, database: 'defaultdb', mode: 'csv', isInteractive: false });
  const rollback = /ROLLBACK(?: TRANSACTION(?: T)?)? ?(?:$|;(?!\n END))/;
  const refusedByExec = /^$|(?:^|; |\n)BEGIN/i;

  test('in the shell', () =>
    compareWithSqlite(served, {
      isAtomic: false,
      run: async (bytes) => {
        using session = newSession();
        await new ShellScripts(session).runInput([lines(bytes)], signal);
      },
    }));

  test('as one transaction', () =>
    compareWithSqlite(served, {
      isAtomic: true,
      refuses: rollback,
      run: async (bytes) => {
        using session = newSession();
        await new Script(new ScriptRunner<Rows>(session), { isAtomicFrom: () => true }).runLines(lines(bytes), signal);
      },
    }));

  test('in exec() of the client', async () => {
    const nodes = [server.httpUrl];
    await using db = await connect({ nodes, database: 'defaultdb', user: 'admin', password: adminPassword });
    const exec = (bytes: Uint8Array) => db.exec(Buffer.from(bytes).toString());
    await compareWithSqlite(served, { isAtomic: true, refuses: refusedByExec, run: exec });
  });

  test('in exec() and migrate() of the library', async () => {
    await using node = await Quorate.open({ directory: path.join(fixture.root, 'library') });
    const db = await node.createDatabase('library');
    const exec = (bytes: Uint8Array) => db.exec(Buffer.from(bytes).toString());
    await compareWithSqlite(db, { isAtomic: true, refuses: refusedByExec, run: exec });
    await compareWithSqlite(db, {
      isAtomic: true,
      refuses: new RegExp(`${rollback.source}|/\\*(?![^]*\\*/)`),
      run: async (bytes) => {
        await db.exec('DROP TABLE IF EXISTS history');
        const folder = addFiles(path.join(fixture.root, 'migrations'), { '1_cut.sql': bytes });
        await migrate(db, folder, { table: 'history', baseline: 'none' });
      },
    });
  });

  test('a piped script can begin with pragmas that SQLite refuses or ignores in a transaction', async () => {
    await client.createDatabase({ database: 'piped', role: '' });
    const input = 'PRAGMA auto_vacuum = INCREMENTAL; PRAGMA wal_checkpoint; BEGIN; CREATE TABLE t (a); COMMIT;';
    const { exitCode, stderr } = await run(['query', 'piped', '-'], { input });
    assert.equal(exitCode, 0, stderr);
    assert.equal(Number((await server.query('piped', 'PRAGMA auto_vacuum'))[0]?.[0]), 2);
  });

  test('each command names the missing COMMIT or RELEASE, and changes nothing', async () => {
    await served.batch(setup);
    const begun = 'BEGIN;\nDELETE FROM t;\n';
    const folder = addFiles(path.join(fixture.root, 'cut'), { '1_cut.sql': begun });
    const query = ['query', 'defaultdb'];
    for (const [args, input, cause] of [
      [[...query, '-'], `${begun}INSERT INTO t VALUES (1, 'hal`, /BEGIN on line 1 has no COMMIT/],
      [[...query, begun], '', /BEGIN on line 1 has no COMMIT/],
      [[...query, 'SAVEPOINT a; DELETE FROM t'], '', /SAVEPOINT a has no RELEASE a/],
      [['shell', '-c', `.read ${folder}/1_cut.sql`, '-c', 'COMMIT'], '', /1_cut.sql: .*BEGIN on line 1 has no COMMIT/],
    ] as const) {
      const { exitCode, stderr } = await run(args, { input });
      assert.equal(exitCode, exitCodeOf('TRANSACTION_CLOSED'), stderr);
      assert.match(stderr, cause);
    }
    assert.equal((await served.all(contentSql))[0]?.['content'], untouched);
  });
});
