import assert from 'node:assert/strict';
import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { after, before, describe, test } from 'node:test';
import {
  compiler,
  here,
  minimumNode,
  nodeFolderOf,
  PackageProject,
  pack,
  repository,
  requiredNode,
  run,
} from './package-project.ts';
import { adminPassword, ServerProcess } from './server-process.ts';

const manifest = JSON.parse(readFileSync(path.join(repository, 'package.json'), 'utf8'));
const temporary = mkdtempSync(path.join(os.tmpdir(), 'quorate-package-'));

/** More than the package has; reached, somebody looks at what has come into it. The dashboard takes 155 KiB, most of it its editor for SQL. */
const maxArchiveBytes = 2.25 * 1024 * 1024;

let archive = '';

before(() => {
  archive = pack();
});
after(() => rmSync(temporary, { recursive: true }));

const program = `import { isQuorateError, Quorate } from 'quorate';

await using quorate = await Quorate.open({ directory: './library' });
const shop = await quorate.openOrCreate('shop');
await shop.run('CREATE TABLE product (id INTEGER PRIMARY KEY, name TEXT)');
await shop.run('INSERT INTO product (name) VALUES (?)', ['Teapot']);
const code = await shop.run('ATTACH ? AS x', ['x']).then(() => 'none', (error) => isQuorateError(error) && error.code);
console.log(JSON.stringify([process.version, code, shop.allSync('SELECT * FROM product')]));
`;

const consumer = `import { type ErrorCode, isQuorateError, Quorate } from 'quorate';
import Database from 'quorate/better-sqlite3';
import 'quorate/better-sqlite3/register';
import { type LibsqlClient, libsqlClient } from 'quorate/libsql';
import { DatabaseSync, type StatementSync } from 'quorate/sqlite';
import 'quorate/sqlite/register';

export const prepared: StatementSync = new DatabaseSync(':memory:').prepare('SELECT 1');

await using quorate = await Quorate.open({ directory: './library' });
const shop = await quorate.openOrCreate('shop');
const rows: { id: number; name: string }[] = shop.allSync<{ id: number; name: string }>('SELECT * FROM product');
try {
  await shop.run('INSERT INTO product (name) VALUES (?)', [rows[0]?.name ?? null]);
} catch (error) {
  const code: ErrorCode | undefined = isQuorateError(error) ? error.code : undefined;
  console.log(code);
}
// @ts-expect-error a directory is a text
await Quorate.open({ directory: 1 });
const client: LibsqlClient = libsqlClient(shop);
const db: Database.Database = new Database(':memory:');
const statement: Database.Statement<[number], { id: number }> = db.prepare('SELECT ? AS id');
console.log(client.closed, statement.get(1)?.id);
`;

const clientProgram = `import { connect, isQuorateError } from 'quorate/client';

const nodes = ['http://127.0.0.1:1'];
await connect({ nodes, database: 'shop', token: 'x', limits: { timeoutMs: 1 } }).catch((error) =>
  console.log(isQuorateError(error) && error.code),
);
`;

const clientConsumer = `import { connect, type FollowingClient } from 'quorate/client';

const db: FollowingClient = await connect({ nodes: ['http://127.0.0.1:3380'], database: 'shop', token: 'x' });
const rows: { id: number }[] = await db.all<{ id: number }>('SELECT id FROM product', [], { consistency: { maxLagMs: 500 } });
// @ts-expect-error there is no such level
await db.all('SELECT 1', [], { consistency: 'best' });
console.log(rows);
`;

/** A program with the names of earlier versions. */
const earlierConsumer = `import { type BatchResult, Quorate, type QuorateDatabase, type Statement, type Transaction } from 'quorate';
import { connect, type FollowingClient, type OperationOptions } from 'quorate/client';

const add = async (tx: Transaction): Promise<bigint> => (await tx.execute('INSERT INTO product DEFAULT VALUES')).lastInsertRowid;
const statements: Statement[] = [{ sql: 'DELETE FROM product WHERE id = ?', parameters: [1] }];
async function use(db: QuorateDatabase): Promise<BatchResult> {
  const rows: { id: bigint }[] = db.query<{ id: bigint }>('SELECT id FROM product', [], { bigint: true });
  console.log(rows[0]?.id, db.queryOne('SELECT 1')?.['id'], await db.transaction(add), db.position(), (await db.status()).state);
  await db.executeScript('SELECT 1');
  return await db.batch(statements);
}
await using quorate = await Quorate.open({ directory: './library' });
await use(await quorate.openOrCreate('shop'));
const options: OperationOptions = { timeoutMs: 1_000, bigint: true };
const client: FollowingClient = await connect({ nodes: ['http://127.0.0.1:3380'], database: 'shop', token: 'x' });
const [row] = await client.query<{ id: bigint }>('SELECT id FROM product', [], options);
const { position, lastInsertRowid } = await client.execute('INSERT INTO product DEFAULT VALUES', [], options);
console.log(row?.id, position, lastInsertRowid + 1n, client.status().operations);
// @ts-expect-error a client has no files
client.exportTo('file');
`;

const compilerOptions = {
  target: 'ES2024',
  lib: ['ES2024', 'ESNext.Disposable'],
  module: 'nodenext',
  moduleResolution: 'nodenext',
  types: ['node'],
  strict: true,
  noEmit: true,
};

/** The oldest Node on which Quorate starts, and the one that Quorate is developed on. */
for (const version of [minimumNode, manifest.devDependencies.node as string]) {
  describe(`in an empty project on Node ${version}`, () => {
    let project: PackageProject;

    before(() => {
      const nodeFolder = nodeFolderOf(version, path.join(temporary, `node-${version}`));
      project = new PackageProject(path.join(temporary, `project-${version}`), nodeFolder);
      project.install(archive);
    });

    test('the library is imported, writes, reads and refuses', () => {
      project.write('main.mjs', program);
      const expected = [`v${version}`, 'UNSUPPORTED_STATEMENT', [{ id: 1, name: 'Teapot' }]];
      assert.deepEqual(JSON.parse(run(project, 'node', 'main.mjs')), expected);
    });

    test('a program that uses better-sqlite3 only changes its import, also as CommonJS', () => {
      const use = `const db = new Database('app.db');
        db.exec('CREATE TABLE IF NOT EXISTS product (name TEXT)');
        db.prepare('INSERT INTO product VALUES (?)').run('Teapot');
        console.log(db.prepare('SELECT count(*) FROM product').pluck().get());
        db.close();`;
      project.write('sync.mjs', `import Database from 'quorate/better-sqlite3'; ${use}`);
      project.write('sync.cjs', `const Database = require('quorate/better-sqlite3'); ${use}`);
      assert.deepEqual(
        ['sync.mjs', 'sync.cjs'].map((file) => run(project, 'node', file).trim()),
        ['1', '2'],
      );
    });

    test('the hook replaces node:sqlite for a program, but not for Quorate', () => {
      project.write('hooked.mjs', readFileSync(new URL('node-sqlite/hooked-program.mjs', import.meta.url), 'utf8'));
      assert.equal(run(project, 'node', '--import', 'quorate/sqlite/register', 'hooked.mjs', '.').trim(), 'replicated');
    });

    test('CommonJS gets the class of better-sqlite3 with the names of Quorate', () => {
      project.write(
        'all.cjs',
        "const Database = require('quorate'); const { Quorate, SqliteError, isQuorateError } = Database;\n" +
          "console.log(new Database(':memory:').open, typeof Quorate.open, isQuorateError(new SqliteError('', 'SQLITE_BUSY')));",
      );
      assert.equal(run(project, 'node', 'all.cjs').trim(), 'true function false');
    });

    test('an older Node is told what is needed', () => {
      project.write('older.mjs', "Object.defineProperty(process, 'version', { value: 'v22.0.0' });");
      project.write('open.mjs', "await import('quorate').catch(({ message }) => console.log(message));");
      assert.match(
        run(project, 'node', '--import=./older.mjs', 'open.mjs'),
        /this is Node v22\.0\.0, but Quorate needs/,
      );
    });

    test('tools that copy what is imported find the files of all threads and processes', () => {
      const folder = path.join(project.installed, 'dist');
      const files = readdirSync(folder).filter((file) => /^(?!main).*(thread|main|watchdog|feed)\.js$/.test(file));
      assert.ok(files.length > 10);
      for (const name of ['embedded.js', 'better-sqlite3.js', 'sqlite.js']) {
        const text = readFileSync(path.join(folder, name), 'utf8');
        assert.deepEqual(
          files.filter((file) => !text.includes(`import('./${file}')`)),
          [],
        );
      }
    });

    test('the client that follows is imported', () => {
      project.write('client.mjs', clientProgram);
      assert.equal(run(project, 'node', 'client.mjs').trim(), 'UNAVAILABLE');
    });

    test('the declarations type-check', () => {
      project.write('consumer.ts', consumer);
      project.write('client-consumer.ts', clientConsumer);
      project.write('earlier-consumer.ts', earlierConsumer);
      const files = ['consumer.ts', 'client-consumer.ts', 'earlier-consumer.ts'];
      project.write('tsconfig.json', JSON.stringify({ compilerOptions, files }));
      run({ ...here, directory: project.directory }, compiler, '--noEmit', '-p', '.');
    });

    test('the command starts a server, writes and reads over it, and the server stops in order', async () => {
      const quorate = (...args: string[]) => run(project, project.linked('quorate'), ...args);
      assert.equal(
        quorate('--version')
          .trim()
          .replace(/ \(commit \S+\)$/, ''),
        manifest.version,
      );
      const command = [path.join(project.nodeFolder, 'node'), project.linked('quorate')] as const;
      const server = await ServerProcess.start({ directory: path.join(project.directory, 'data'), command });
      const port = ['--port', String(server.port)];
      project.write('password.txt', adminPassword);
      quorate('login', 'admin', '--password-file', 'password.txt', ...port);
      quorate('query', 'defaultdb', 'CREATE TABLE product (name TEXT)', ...port);
      quorate('query', 'defaultdb', "INSERT INTO product VALUES ('Teapot')", ...port);
      assert.match(quorate('query', 'defaultdb', 'SELECT name FROM product', ...port), /Teapot/);
      assert.equal(await server.stop(), 0);
    });
  });
}

test('the package says which Node it needs, as its launcher does', () => {
  assert.equal(manifest.engines.node, `>=${requiredNode}`);
});

test('the package holds what was built, its documents and nothing of the development', () => {
  const listed = run(here, 'tar', '-tzf', archive).trim().split('\n');
  const files = listed.map((name) => name.replace('package/', ''));
  const belongs =
    /^(bin\/|dist\/.*(\.js|\.js\.map|\.d\.ts)$|dist\/progress-handler\.[\w-]+\.so$|dist\/dashboard\/.*\.br$|docs\/|deploy\/|proto\/.*\.proto$|package\.json$|(README|CHANGELOG)\.md$|LICENSE$)/;
  assert.deepEqual(
    files.filter(
      (name) => !belongs.test(name) || /\.test\.|\/testing\/|^dist\/demo\/|^dist\/.*(?<!\.d)\.ts$/.test(name),
    ),
    [],
  );
  for (const name of ['LICENSE', 'README.md', 'bin/quorate', 'dist/embedded/interface.d.ts', 'docs/options.md']) {
    assert.ok(files.includes(name), name);
  }
  const sizeBytes = statSync(archive).size;
  console.log(`the package has ${files.length} files in ${Math.ceil(sizeBytes / 1024)} KiB`);
  assert.ok(sizeBytes < maxArchiveBytes, `${sizeBytes} bytes`);
});
