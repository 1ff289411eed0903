/** Programs on a bucket whose uploads of the log are stopped at chosen moments. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import http from 'node:http';
import http2 from 'node:http2';
import type { AddressInfo } from 'node:net';
import { type TestContext, test } from 'node:test';
import { maxHoldMs } from '../../src/database/interface.ts';
import { Application } from '../application-files/outside-world/application.ts';
import { createTable, selectNotes, usePlain, Workplace } from '../application-files/workplace.ts';
import { s3ServerMissing } from '../backup/s3-server.ts';
import { BucketFixture } from '../bucket/bucket-fixture.ts';
import { adapter, nodeSqlite } from '../program.ts';
import { until, within } from '../until.ts';

const options = { skip: s3ServerMissing };
const read = `db.prepare("${selectNotes}").get().notes`;
const write = (value: string) => `db.exec("INSERT INTO note VALUES (${value})"); 0;`;
const define = "db.function('twice', (n) => String(2 * n));";
const builtin = (name: string) => `process.getBuiltinModule('node:${name}')`;

/** Serves the notes of the last read from memory. Returns its URL. */
const serve = `new Promise((resolve) => {
  globalThis.server = ${builtin('http')}.createServer((request, response) => {
    globalThis.answered = true;
    response.write('notes ');
    response.end(globalThis.notes);
  });
  server.listen(0, '127.0.0.1', () => resolve('http://127.0.0.1:' + server.address().port));
})`;

async function machines(t: TestContext) {
  const apps: Application[] = [];
  t.after(() => Promise.all(apps.map((app) => app.kill())));
  const fixture = await BucketFixture.open(t);
  const place = new Workplace(t);
  return async (name: string, { hasGate = true, prelude = '', driver = 'Database', isOpened = true } = {}) => {
    const { toBucket } = await fixture.links(name);
    const settings = { 'backup-to': await fixture.urlFor(name), coordinator: 'bucket', 'output-gate': hasGate };
    const file = place.file(`${name}/app.db`, settings);
    const app = new Application({ cwd: place.root, env: process.env });
    apps.push(app);
    const open = `db = new ${driver}('${file}'); db.exec('${createTable}'); await db.durable();`;
    await app.run(`(async () => { ${prelude}; ${isOpened ? open : ''} })()`);
    const isUpload = (request: string) => /^PUT .*\/app\/.*\/log\//.test(request);
    const stopUploads = () => {
      const { promise, resolve } = Promise.withResolvers<void>();
      toBucket.beforeRequest = async (request) => (isUpload(request) ? await promise : undefined);
      return resolve;
    };
    const untilUploading = () => until('an upload waits', () => toBucket.heldRequests.some(isUpload));
    return { app, file, toBucket, stopUploads, untilUploading };
  };
}

/** Returns when the program has given its answer to the socket. */
async function ask(app: Application) {
  const url = `${await app.run(`globalThis.answered = false; globalThis.notes = ${read}; ${serve}`)}`;
  const answer = fetch(url)
    .then((response) => response.text())
    .catch(() => 'failed');
  await until('the program has answered', async () => (await app.run('answered')) === true);
  assert.equal(await Promise.race([answer, app.run('"held"')]), 'held');
  return { answer, url };
}

const drivers = {
  'better-sqlite3': 'Database',
  'node:sqlite': `(await import('${import.meta.resolve(nodeSqlite)}')).DatabaseSync`,
};

for (const [name, driver] of Object.entries(drivers)) {
  test(`with ${name}, writes return, and answers, requests and durable() wait for the upload`, options, async (t) => {
    const { app, stopUploads } = await (await machines(t))('one', { driver });
    await using receiver = http.createServer((_request, response) => response.end()).listen(0, '127.0.0.1');
    await once(receiver, 'listening');
    const called = once(receiver, 'request');
    const resume = stopUploads();
    await app.run(`${write('1')} db.durable().then(() => { globalThis.isDurable = true });
      fetch('http://127.0.0.1:${(receiver.address() as AddressInfo).port}'); 0`);
    const { answer, url } = await ask(app);
    assert.equal(await Promise.race([called, app.run('globalThis.isDurable')]), undefined);
    await app.run(`db.exec('BEGIN'); ${write('2')}`);
    resume();
    assert.equal(await app.run(`fetch('${url}').then((response) => response.text())`), 'notes 1');
    assert.deepEqual([await answer, await app.run('isDurable')], ['notes 1', true]);
    await called;
  });
}

test('close() and the end of the process let held answers leave', options, async (t) => {
  const start = await machines(t);
  const endings = { '2': 'db.close(); process.exit()', '2,2': 'process.exit()' };
  for (const [notes, ending] of Object.entries(endings)) {
    const { app, stopUploads } = await start(`disk-${notes.length}`);
    const resume = stopUploads();
    await app.run(define + write('twice(1)'));
    const { answer } = await ask(app);
    const ended = app.run(`console.error('ending'); ${ending}`);
    await until('the program is ending', () => app.takePrinted().includes('ending'));
    resume();
    await ended;
    assert.equal(await answer, `notes ${notes}`);
  }
});

test('a held connection fails after the time limit, and the program continues with its bucket', options, async (t) => {
  const { app, toBucket } = await (await machines(t))('one');
  toBucket.set({ outage: 'refusing' });
  await app.run(write('1'));
  const { answer, url } = await ask(app);
  await assert.rejects(app.run('db.durable()'), /COMMIT_IN_DOUBT/);
  assert.equal(await answer, 'failed');
  await within(maxHoldMs / 2, assert.rejects(fetch(url)));
  toBucket.set({ outage: 'none' });
  await until('the write is durable', async () => (await app.run('db.durable()').catch(String)) === undefined);
  assert.equal(await (await fetch(url)).text(), 'notes 1');
});

test('a program exits, and has sent nothing, if a transaction that it has seen is undone', options, async (t) => {
  const start = await machines(t);
  const { app, toBucket } = await start('one');
  toBucket.set({ outage: 'refusing' });
  await app.run(write("'lost'"));
  const { answer } = await ask(app);
  await (await start('two')).app.run(`${write("'kept'")} db.close(); process.exit()`);
  toBucket.set({ outage: 'none' });
  await assert.rejects(app.run('new Promise(() => {})'), /exit 1: .*values in memory/s);
  assert.equal(await answer, 'failed');
  assert.equal(await (await start('one')).app.run(read), 'kept');
});

test(
  'a restart without the gate serves no provisional transaction that a successor has replaced',
  options,
  async (t) => {
    const start = await machines(t);
    const { app, toBucket } = await start('one');
    toBucket.set({ outage: 'refusing' });
    await app.run(write("'lost'"));
    await app.kill();
    await (await start('two')).app.run(`${write("'kept'")} db.close(); process.exit()`);
    toBucket.set({ outage: 'none' });
    assert.equal(await (await start('one', { hasGate: false })).app.run(read), 'kept');
  },
);

for (const hasGate of [false, true]) {
  test(`writes call functions of the program, also after a failover; output-gate is ${hasGate}`, options, async (t) => {
    const start = await machines(t);
    const { app, file } = await start('one', { hasGate });
    const child = `import Database from '${import.meta.resolve(adapter)}'; const db = new Database('${file}'); ${write('3')}`;
    // The program's thread blocks while it has the writer, and a provisional transaction.
    const runChild = `${builtin('child_process')}.execFileSync(process.execPath, ['--conditions=quorate-source', '--input-type=module', '-e', ${JSON.stringify(child)}]);`;
    await app.run(`${define} ${write('twice(1)')} ${runChild} db.transaction(() => { ${write('twice(2)')} })()`);
    await (await start('two', { hasGate })).app.run(`${define} ${write('twice(3)')} db.close(); process.exit()`);
    await until('the first instance is back', async () => (await app.run(read).catch(String)) === '2,3,4,6');
    assert.equal(await app.run(write('twice(4)') + read), '2,3,4,6,8');
  });
}

test('an HTTP/2 session from before the first open makes writes block only while it is used', options, async (t) => {
  const server = http2.createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  t.after(() => server.close());
  const prelude = `await new Promise((resolve) => {
    globalThis.session = ${builtin('http2')}.connect('http://127.0.0.1:${(server.address() as AddressInfo).port}', resolve);
  })`;
  const { app, file, stopUploads, untilUploading } = await (await machines(t))('one', { prelude });
  let resume = stopUploads();
  await app.run(write('1'));
  const arrived = once(server, 'stream');
  const requested = app.run(
    `globalThis.closed = new Promise((resolve) => session.request().resume().on('close', resolve)); 0`,
  );
  await untilUploading();
  assert.equal(await Promise.race([arrived, requested, 'held']), 'held');
  resume();
  const [[stream]] = await Promise.all([arrived, requested]);

  resume = stopUploads();
  const written = app.run(write('2'));
  await untilUploading();
  assert.equal(usePlain(file), '1');
  resume();
  await written;

  stream.respond({}, { endStream: true });
  await app.run('closed');
  stopUploads();
  assert.equal(await app.run(write('3') + read), '1,2,3');
  assert.doesNotMatch(app.takePrinted(), /Writes block/);
});

const insert = "'INSERT INTO note VALUES (2)'";

/** Each writes to `db`, whose uploads are stopped, and then to another database. */
const laterWrites = {
  'a statement': `${write('1')} other.exec(${insert})`,
  'a transaction that began earlier': `other.exec('BEGIN'); other.exec(${insert}); ${write('1')} other.exec('COMMIT')`,
  'a function that a statement calls': `db.function('audit', () => other.exec(${insert}) && 3); ${write('1')} ${write('audit()')}`,
  'a statement whose function has written': `other.function('keep', () => db.exec('INSERT INTO note VALUES (1)') && 1);
    other.exec('INSERT INTO note VALUES (keep())')`,
  'the library from a function': `db.function('tell', () => library.run(${insert}) && 3); ${write('1')} ${write('tell()')}`,
  'the library': `${write('1')} await library.run(${insert})`,
  'a transaction of the library': `await library.transaction(async (tx) => { await tx.run(${insert}); ${write('1')} })`,
};

test('a write waits until the earlier ones to other files are acknowledged', options, async (t) => {
  const { app, file, toBucket, stopUploads } = await (await machines(t))('one');
  await app.run(`(async () => {
    globalThis.other = new Database('${file}-other.db').exec('PRAGMA journal_mode = WAL; ${createTable}');
    const { Quorate } = await import('${import.meta.resolve('../../src/embedded/interface.ts')}');
    globalThis.library = await (await Quorate.open({ directory: '${file}-library' })).openOrCreate('notes');
    await library.exec('${createTable}');
  })()`);
  for (const [name, code] of Object.entries(laterWrites)) {
    const resume = stopUploads();
    let isResumed = false;
    const written = app.run(`(async () => { ${code} })()`).then(() => isResumed);
    // A write that does not wait needs less time than the first attempt of the upload.
    await until('the upload is repeated', () => toBucket.heldRequests.length > 1);
    isResumed = true;
    resume();
    assert.equal(await written, true, name);
    await app.run('db.durable()');
  }
});

const obstacles = {
  'TLS bypasses the hook': `${builtin('tls')}.TLSSocket.prototype._writeGeneric = ${builtin('net')}.Socket.prototype._writeGeneric`,
  'another process has the file open': '',
};

for (const [reason, prelude] of Object.entries(obstacles)) {
  test(`writes block if ${reason}`, options, async (t) => {
    const start = await machines(t);
    const { app, file, stopUploads, untilUploading } = await start('one', { prelude });
    const other = prelude === '' ? await start('one') : undefined;
    const resume = stopUploads();
    const written = app.run(write('1') + read);
    await untilUploading();
    assert.equal(await (other?.app.run(read) ?? usePlain(file)), '');
    resume();
    assert.equal(await written, '1');
    assert.equal(app.takePrinted().includes(reason), other === undefined);
  });
}

test('writes block for a process that has outlived its node, and has not reached the next', options, async (t) => {
  const start = await machines(t);
  const first = await start('one');
  const pid = Number(await (await start('one')).app.run('process.pid'));
  process.kill(pid, 'SIGSTOP');
  await first.app.kill();
  const { app, file, stopUploads, untilUploading } = await start('one');
  const resume = stopUploads();
  const written = app.run(write('1') + read);
  await untilUploading();
  assert.equal(usePlain(file), '');
  resume();
  assert.equal(await written, '1');
});

test('a read-only connection from before the adoption sees nothing provisional', options, async (t) => {
  const start = await machines(t);
  const reader = await start('one', { isOpened: false });
  usePlain(reader.file, `PRAGMA journal_mode = WAL; ${createTable}`);
  await reader.app.run(`db = new Database('${reader.file}', { readonly: true }); ${read}`);
  const { app, stopUploads, untilUploading } = await start('one');
  assert.equal(await reader.app.run(read), '');
  const resume = stopUploads();
  const written = app.run(write('1'));
  await untilUploading();
  assert.equal(await reader.app.run(read), '');
  resume();
  await written;
  assert.equal(await reader.app.run(read), '1');
});
