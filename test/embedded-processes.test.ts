/** Several processes that use one data folder. */
import assert from 'node:assert/strict';
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { registerHooks } from 'node:module';
import os from 'node:os';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { Quorate } from 'quorate';
import { until } from './until.ts';

const conditions = process.execArgv.filter((arg) => arg.startsWith('--conditions'));

function temporaryFolder(t: TestContext): string {
  const folder = mkdtempSync(path.join(os.tmpdir(), 'quorate-processes-'));
  t.after(() => rmSync(folder, { recursive: true, force: true }));
  return folder;
}

interface Program {
  readonly child: ChildProcess;
  /** What it has printed. */
  readonly lines: readonly string[];
}

function store(t: TestContext, program: string): string {
  const file = path.join(temporaryFolder(t), 'program.mjs');
  writeFileSync(file, program);
  return file;
}

/** Runs a program in a process of its own. */
function run(t: TestContext, program: string): Program {
  const file = store(t, program);
  const child = spawn(process.execPath, [...conditions, file], { stdio: ['ignore', 'pipe', 'inherit'] });
  t.after(() => child.kill('SIGKILL'));
  let text = '';
  child.stdout.setEncoding('utf8').on('data', (chunk: string) => {
    text += chunk;
  });
  return {
    child,
    get lines() {
      return text.split('\n').slice(0, -1);
    },
  };
}

const source = (file: string) => new URL(`../src/embedded/${file}`, import.meta.url).href;

const schema = 'CREATE TABLE IF NOT EXISTS entry (id INTEGER PRIMARY KEY, writer INTEGER, number INTEGER)';
const insert = 'INSERT INTO entry (writer, number) VALUES (?, ?)';

/** Programs that define `write`, by what they import. */
const writers = {
  quorate: (directory: string) => `
    import { Quorate } from '${source('interface.ts')}';
    const db = await (await Quorate.open({ directory: ${JSON.stringify(directory)} })).openOrCreate('app');
    await db.run('${schema}');
    const write = (number) => db.run('${insert}', [process.pid, number]);`,
  'quorate/better-sqlite3': (directory: string) => `
    import Database from '${source('better-sqlite3/entry.ts')}';
    const db = new Database(${JSON.stringify(path.join(directory, 'app.db'))});
    db.exec('${schema}');
    const insert = db.prepare('${insert}');
    const write = db.transaction((number) => insert.run(process.pid, number));`,
};

/** Writes, and prints what was acknowledged. */
const writing = `
  for (let number = 1; ; number += 1) {
    const { lastInsertRowid } = await write(number);
    console.log([process.pid, number, lastInsertRowid].join(' '));
    await new Promise(setImmediate);
  }`;

const cluster = (worker: string) => `
  import cluster from 'node:cluster';
  cluster.setupPrimary({ exec: ${JSON.stringify(worker)} });
  for (let i = 0; i < 4; i += 1) {
    cluster.fork();
  }`;

function acknowledged({ lines }: Program): number[][] {
  return lines.map((line) => line.split(' ').map(Number));
}

for (const [name, open] of Object.entries(writers)) {
  test(`${name}: when workers are killed, the others continue, and each acknowledged write is there once`, async (t) => {
    const folder = temporaryFolder(t);
    const program = run(t, cluster(store(t, open(folder) + writing)));
    const counts = () => Map.groupBy(acknowledged(program), ([pid = 0]) => pid);
    await until('four workers write', () => [...counts().values()].filter((rows) => rows.length > 10).length === 4);
    const workers = [...counts().keys()];
    const last = workers.pop();
    // One of them runs the node, and later another one.
    for (const worker of workers) {
      process.kill(worker, 'SIGKILL');
      const before = counts().get(last ?? 0)?.length ?? 0;
      await until('the others continue', () => (counts().get(last ?? 0)?.length ?? 0) > before + 10);
    }
    program.child.kill('SIGKILL');
    try {
      process.kill(last ?? 0, 'SIGKILL');
    } catch (error) {
      // A worker ends by itself with its parent.
      assert.equal((error as NodeJS.ErrnoException).code, 'ESRCH');
    }
    await once(program.child, 'close');

    await using quorate = await Quorate.open({
      directory: name === 'quorate' ? folder : path.join(folder, 'app.db-quorate'),
    });
    const db = await quorate.database('app');
    const rows = db.allSync('SELECT writer, number, id FROM entry', [], {
      returnArrays: true,
    }) as unknown as number[][];
    const keys = rows.map((row) => row.join(' '));
    assert.equal(
      new Set(rows.map(([writer, number]) => `${writer} ${number}`)).size,
      rows.length,
      'none is there twice',
    );
    const stored = new Set(keys);
    assert.deepEqual(
      acknowledged(program).filter((row) => !stored.has(row.join(' '))),
      [],
    );
  });
}

test('a program that is loaded again shares the node, and each copy closes only its own part', async (t) => {
  const directory = temporaryFolder(t);
  const first = await Quorate.open({ directory });
  const second = await Quorate.open({ directory });
  await (await first.openOrCreate('app')).run(schema);
  await first.close();
  await assert.rejects(first.status(), { code: 'DATABASE_UNLOADED' });
  const db = await second.database('app');
  assert.equal((await db.run(insert, [1, 1])).lastInsertRowid, 1);
  await second.close();
  await using again = await Quorate.open({ directory });
  assert.equal((await again.database('app')).allSync('SELECT * FROM entry').length, 1);
});

test('two bundles in one process, each with a copy of the package, read and write the same folder', async (t) => {
  const directory = temporaryFolder(t);
  const door = source('interface.ts');
  // Whatever the second copy imports is a copy, too.
  const hooks = registerHooks({
    resolve(specifier, context, next) {
      const resolved = next(specifier, context);
      const isCopied = context.parentURL?.endsWith('?copy') && /^file:.*\/src\//.test(resolved.url);
      return isCopied ? { ...resolved, url: `${resolved.url}?copy` } : resolved;
    },
  });
  t.after(() => hooks.deregister());
  const copies = (await Promise.all([import(door), import(`${door}?copy`)])) as { Quorate: typeof Quorate }[];
  const nodes = await Promise.all(copies.map((copy) => copy.Quorate.open({ directory })));
  const databases = await Promise.all(nodes.map((node) => node.openOrCreate('app')));
  const [one, other] = databases;
  assert.ok(one !== undefined && other !== undefined);
  assert.notEqual(one.constructor, other.constructor);
  await one.run(schema);
  const changes = other.changes()[Symbol.asyncIterator]();
  const change = changes.next();
  for (const [index, db] of databases.entries()) {
    const { position } = await db.run(insert, [index, 1]);
    assert.ok(databases.every((each) => each.allSync('SELECT * FROM entry').length === index + 1));
    assert.equal(other.position(), position, 'a position has everything that reads see');
  }
  assert.equal((await change).value?.changes.length, 1);
  await changes.return?.();
  await nodes[0]?.deleteDatabase('app');
  await until('handles to a deleted database end', () =>
    other.run(insert, [2, 1]).then(
      () => false,
      ({ code }) => code === 'DATABASE_UNLOADED',
    ),
  );
  await Promise.all(nodes.map((node) => node.close()));
});

test('a killed process leaves no open transaction behind that others would wait for', async (t) => {
  const directory = temporaryFolder(t);
  const longMs = 10 * 60_000;
  const limits = { transactionIdleTimeoutMs: longMs, transactionTotalTimeoutMs: longMs };
  await using quorate = await Quorate.open({ directory, limits });
  const db = await quorate.openOrCreate('app');
  await db.run(schema);
  const program = `
    import { Quorate } from '${source('interface.ts')}';
    const db = await (await Quorate.open({ directory: ${JSON.stringify(directory)} })).database('app');
    await db.transaction(async (tx) => {
      await tx.run('${insert}', [1, 1]);
      console.log('open');
      await new Promise((resolve) => setTimeout(resolve, ${longMs}));
    });`;
  const other = run(t, program);
  await until('the transaction is open', () => other.lines.includes('open'));
  const write = db.run(insert, [2, 1]);
  other.child.kill('SIGKILL');
  await write;
  assert.deepEqual(db.allSync('SELECT writer FROM entry'), [{ writer: 2 }]);
});
