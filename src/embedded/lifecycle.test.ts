import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import path from 'node:path';
import { test } from 'node:test';
import { until, within } from '../../test/until.ts';
import { Quorate } from './interface.ts';
import { temporaryFolder, temporaryNode } from './testing/temporary-node.ts';

const door = new URL('./interface.ts', import.meta.url).href;

/** Runs a program in a process of its own; `directory` is the folder of its node. */
function runProgram(folder: string, body: string, killOn?: string): Promise<{ code: number | null; output: string }> {
  const file = path.join(folder, 'program.ts');
  const directory = JSON.stringify(path.join(folder, 'node'));
  writeFileSync(file, `import { Quorate } from '${door}';\nconst directory = ${directory};\n${body}`);
  const child = spawn(process.execPath, [file], { stdio: ['ignore', 'pipe', 'inherit'], timeout: 120_000 });
  let output = '';
  child.stdout.setEncoding('utf8').on('data', (text: string) => {
    output += text;
    if (killOn !== undefined && output.includes(killOn)) {
      child.kill('SIGKILL');
    }
  });
  return new Promise((resolve) => {
    child.on('close', (code) => resolve({ code, output }));
  });
}

async function rowsAfterwards(folder: string, sql: string) {
  await using quorate = await Quorate.open({ directory: path.join(folder, 'node') });
  const db = await quorate.database('db');
  return db.allSync(sql);
}

test('a node that nobody closes keeps no process alive, and what was acknowledged is there afterwards', async () => {
  using folder = temporaryFolder();
  const { code, output } = await runProgram(
    folder.path,
    `const db = await (await Quorate.open({ directory, listen: { port: 0 } })).openOrCreate('db');
     await db.run('CREATE TABLE t (x)');
     await db.run('INSERT INTO t VALUES (1)');
     await db.all('SELECT * FROM t', [], { timeoutMs: 10_000 });
     console.log('acknowledged');`,
  );
  assert.deepEqual([code, output], [0, 'acknowledged\n']);
  assert.deepEqual(await rowsAfterwards(folder.path, 'SELECT x FROM t'), [{ x: 1 }]);
});

test('what was acknowledged survives the end of the process at any moment', async () => {
  using folder = temporaryFolder();
  const { output } = await runProgram(
    folder.path,
    `const db = await (await Quorate.open({ directory })).openOrCreate('db');
     await db.run('CREATE TABLE t (x INTEGER PRIMARY KEY)');
     for (let x = 1; ; x += 1) {
       await db.run('INSERT INTO t VALUES (?)', [x]);
       console.log(String(x));
     }`,
    '\n200\n',
  );
  const [row] = await rowsAfterwards(folder.path, 'SELECT max(x) AS last, count(*) AS count FROM t');
  const acknowledged = Number(output.trim().split('\n').at(-1));
  assert.ok(Number(row?.last) >= acknowledged, `${row?.last} is there, ${acknowledged} were acknowledged`);
  assert.equal(row?.last, row?.count);
});

test('closing waits for the writes that were sent and not waited for', async () => {
  await using own = await temporaryNode();
  const db = await own.node.openOrCreate('db');
  await db.run('CREATE TABLE t (x)');
  const writes = Array.from({ length: 100 }, (_, x) => db.run('INSERT INTO t VALUES (?)', [x]));
  const settled = Promise.allSettled(writes);
  await own.node[Symbol.asyncDispose]();
  assert.deepEqual(new Set((await settled).map(({ status }) => status)), new Set(['fulfilled']));
  await using again = await Quorate.open({ directory: own.folder });
  assert.equal((await again.database('db')).allSync('SELECT x FROM t').length, 100);
});

test('closing waits for large writes, too, of which the writer gets few at once', async () => {
  await using own = await temporaryNode();
  const db = await own.node.openOrCreate('db');
  await db.run('CREATE TABLE t (size)');
  const large = Buffer.alloc(20 * 1024 * 1024);
  const writes = Array.from({ length: 4 }, () => db.run('INSERT INTO t VALUES (length(?))', [large]));
  const settled = Promise.allSettled(writes);
  await db.close();
  assert.deepEqual(new Set((await settled).map(({ status }) => status)), new Set(['fulfilled']));
});

test('a program ends after closing its node, although a write waits for a primary on a machine that never answers', async (t) => {
  using folder = temporaryFolder();
  const silent = createServer().listen(0, '127.0.0.1');
  t.after(() => silent.close());
  await once(silent, 'listening');
  const { port } = silent.address() as AddressInfo;
  const ended = runProgram(
    folder.path,
    `const quorate = await Quorate.open({ directory, limits: { groupWriteWaitMs: 500 } });
     const upstream = { host: '127.0.0.1', port: ${port}, username: 'admin', password: 'secret', forwardWrites: true };
     const db = await quorate.replica('db', upstream);
     db.run('CREATE TABLE t (x)').catch(({ code }) => console.log(code));
     await quorate.close();`,
  );
  // Each attempt to log in takes up to 10 s.
  assert.deepEqual(await within(40_000, ended), { code: 0, output: 'UNAVAILABLE\n' });
});

test('a closed node says so, can be closed again, and gives its folder to the next one', async () => {
  await using own = await temporaryNode({ name: 'first' });
  await own.node[Symbol.asyncDispose]();
  await own.node[Symbol.asyncDispose]();
  await assert.rejects(own.node.openOrCreate('db'), { code: 'DATABASE_UNLOADED' });
  await using again = await Quorate.open({ directory: own.folder });
  assert.deepEqual([again.nodeId, again.nodeName], [own.node.nodeId, 'first']);
});

test('a node that cannot listen refuses to open, says why, and leaves its folder to the next attempt', async () => {
  await using other = await temporaryNode({ listen: { port: 0 } });
  using folder = temporaryFolder();
  const listen = { port: other.node.address?.port };
  await assert.rejects(Quorate.open({ directory: folder.path, listen }), { code: 'ADDRESS_IN_USE' });
  await using quorate = await Quorate.open({ directory: folder.path });
  assert.equal(quorate.address, undefined);
});

test('the first node that listens tells the password that it made up, and no later one does', async () => {
  await using own = await temporaryNode({ listen: { port: 0 } });
  assert.match(own.node.generatedPassword ?? '', /^[\w-]{20,}$/);
  await own.node[Symbol.asyncDispose]();
  await using again = await Quorate.open({ directory: own.folder, listen: { port: 0 } });
  assert.equal(again.generatedPassword, undefined);
});

test('what the node has to say reaches the logger of the application', async () => {
  const messages: string[] = [];
  const log = (_fields: unknown, message: string) => messages.push(message);
  await using own = await temporaryNode({ logger: { debug: log, info: log, warn: log, error: log } });
  const upstream = { host: '127.0.0.1', port: 1, username: 'admin', password: 'none' };
  const replica = await own.node.replica('far', upstream);
  await until(
    () => `the application is told that the replica has no upstream: ${messages}`,
    () => messages.some((message) => message.includes('backing-off')),
  );
  await assert.rejects(replica.waitFor('q1-1-1', { timeoutMs: 600 }), {
    code: 'WAIT_TIMEOUT',
    message: /Its upstream 127\.0\.0\.1:1\/far: .*ECONNREFUSED/,
  });
});

test('a node that was closed leaves no thread and no process behind', {
  skip: process.platform !== 'linux',
}, async () => {
  const threads = () => readdirSync('/proc/self/task').length;
  const children = () => readFileSync(`/proc/self/task/${process.pid}/children`, 'utf8');
  const useOne = async () => {
    await using own = await temporaryNode({ listen: { port: 0 } });
    const db = await own.node.openOrCreate('db');
    await db.run('CREATE TABLE t (x)');
    await db.all('SELECT * FROM t', [], { timeoutMs: 10_000 });
  };
  // The first one starts what Node.js itself keeps.
  await useOne();
  const before = threads();
  await useOne();
  // Linux lists a thread for a moment after its end.
  await until('its threads have ended', () => threads() <= before);
  assert.equal(children().trim(), '');
});
