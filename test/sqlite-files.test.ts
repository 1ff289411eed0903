import assert from 'node:assert/strict';
import { existsSync, readdirSync, renameSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { after, before, describe, test } from 'node:test';
import { exitCodeOf } from '../src/errors/interface.ts';
import { abandonedFile, committedRows } from '../src/sqlite/testing/abandoned-file.ts';
import { type LoggedInCommands, loggedIn } from './command-line.ts';
import { adminPassword, ServerFixture, type ServerProcess } from './server-process.ts';

describe('SQLite files of other applications', () => {
  const fixture = new ServerFixture({ after });
  let server: ServerProcess;
  let temporary: string;
  let run: LoggedInCommands['run'];

  before(async () => {
    server = await fixture.start('server', '--port=0');
    ({ run, temporary } = await loggedIn(fixture.root, server.port, adminPassword));
  });

  for (const mode of ['wal', 'delete'] as const) {
    test(`an import has what a killed application committed, an export replaces all it left (${mode})`, async () => {
      const file = abandonedFile(path.join(fixture.root, `${mode}.db`), mode);
      const imported = await run(['database', 'import', mode, file]);
      assert.equal(imported.exitCode, 0, imported.stderr);
      assert.deepEqual(await server.query(mode, "SELECT count(*), sum(a = 'lost') FROM t"), [
        [BigInt(committedRows), 0n],
      ]);
      await server.execute(mode, 'DELETE FROM t WHERE id > 1');
      renameSync(file, `${file}.moved`);
      const refused = await run(['database', 'export', mode, file]);
      assert.equal(refused.exitCode, exitCodeOf('INVALID_ARGUMENT'));
      assert.match(refused.stderr, /would apply it to the new file.*\nhint: .*--overwrite/);
      const exported = await run(['database', 'export', mode, file, '--overwrite']);
      assert.equal(exported.exitCode, 0, exported.stderr);
      using db = new DatabaseSync(file);
      assert.equal(db.prepare('SELECT count(*) AS n FROM t').get()?.['n'], 1);
      assert.deepEqual(readdirSync(temporary), []);
    });
  }

  test('what is no SQLite file is refused before a database is made', async () => {
    const dump = path.join(fixture.root, 'dump.sql');
    writeFileSync(dump, 'CREATE TABLE t (a);\n'.repeat(100));
    for (const [file, code, text] of [
      [
        dump,
        'DATABASE_CORRUPT',
        /text, not a SQLite database.*\nhint: .*create wrong\. .*quorate shell wrong -c "\.import FILE TABLE".* quorate query wrong - < FILE/,
      ],
      [fixture.root, 'INVALID_ARGUMENT', /is a folder/],
    ] as const) {
      const { exitCode, stderr } = await run(['database', 'import', 'wrong', file]);
      assert.equal(exitCode, exitCodeOf(code));
      assert.match(stderr, text);
    }
    await assert.rejects(server.database('wrong'), /wrong/);
    assert.ok(!existsSync(path.join(temporary, 'copy.sqlite')));
  });
});
