/** A read that begins after a write has returned sees it, also in another thread or process that reads without a pause. */
import assert from 'node:assert/strict';
import { fork } from 'node:child_process';
import { type EventEmitter, once } from 'node:events';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import process from 'node:process';
import { test } from 'node:test';
import { Worker } from 'node:worker_threads';
import { connect } from 'quorate/client';
import { adminPassword, ServerProcess } from '../server-process.ts';
import type { ContenderOptions } from './contender.ts';
import { createMemoryFolder } from './memory-folder.ts';

/** The number of writes between threads, and between processes. */
const totalWrites = Number(process.env['QUORATE_WRITES'] ?? 20_000);

/** For each of the two interfaces, by who runs the node. Writes that pass through the reader are slow. */
const writesByOwner = { writer: Math.ceil(0.46 * totalWrites), reader: Math.ceil(0.04 * totalWrites) };

const script = new URL('contender.ts', import.meta.url);
const execArgv = process.execArgv.filter((flag) => flag.startsWith('--conditions'));

interface Contender extends AsyncDisposable {
  /** Lets it do its next part, and returns its report. */
  proceed(): Promise<unknown>;
}

async function start(kind: 'threads' | 'processes', options: ContenderOptions): Promise<Contender> {
  const argv = [JSON.stringify(options)];
  const child = kind === 'threads' ? new Worker(script, { argv }) : fork(script, argv, { execArgv });
  const events: EventEmitter = child;
  const ended = new Promise((resolve) => events.once('exit', resolve));
  const failed = ended.then(() => Promise.reject(new Error(`the ${options.role} has ended`)));
  const report = async () => (await Promise.race([once(events, 'message'), failed]))[0];
  await report();
  return {
    proceed: () => {
      child instanceof Worker ? child.postMessage('proceed') : child.send('proceed');
      return report();
    },
    async [Symbol.asyncDispose]() {
      child instanceof Worker ? await child.terminate() : child.kill('SIGKILL');
      await ended;
    },
  };
}

for (const kind of ['threads', 'processes'] as const) {
  for (const api of ['adapter', 'library'] as const) {
    // The one that opens the folder first runs the node.
    for (const roles of [
      ['reader', 'writer'],
      ['writer', 'reader'],
    ] as const) {
      test(`${api}: no read is stale between ${kind}, when the ${roles[0]} runs the node`, async () => {
        const writes = writesByOwner[roles[0]];
        using folder = createMemoryFolder();
        writeFileSync(path.join(folder.path, 'turns'), new Uint8Array(2));
        await using first = await start(kind, { role: roles[0], api, folder: folder.path, writes });
        await using second = await start(kind, { role: roles[1], api, folder: folder.path, writes });
        const [reader, writer] = roles[0] === 'reader' ? [first, second] : [second, first];
        const read = reader.proceed();
        const written = writer.proceed();
        assert.deepEqual(await Promise.race([read, written.then(() => read)]), { checked: writes });
        await written;
        await second.proceed();
        await first.proceed();
      });
    }
  }
}

test("no lookup on a server's own thread is stale", async () => {
  const serverWrites = 1_000;
  using folder = createMemoryFolder();
  await using resources = new AsyncDisposableStack();
  const server = await ServerProcess.start({ directory: folder.path });
  resources.defer(async () => void (await server.stop('SIGKILL')));
  const options = { nodes: [server.httpUrl], database: 'defaultdb', user: 'admin', password: adminPassword };
  const writer = resources.use(await connect(options));
  // Without a session, the server waits for no position.
  const reader = resources.use(await connect({ ...options, consistency: 'any' }));
  await writer.exec('CREATE TABLE counter (id INTEGER PRIMARY KEY, n); INSERT INTO counter VALUES (1, 0)');
  const read = async () => {
    const written = acknowledged;
    const found = await reader.get<{ n: number }>('SELECT n FROM counter WHERE id = ?', [1]);
    assert.ok(Number(found?.n) >= written, `${found?.n} was read after ${written} was written`);
  };
  const burst = () => Promise.all(Array.from({ length: 12 }, read));
  let acknowledged = 0;
  const write = async (number: number) => {
    await writer.run('UPDATE counter SET n = ? WHERE id = 1', [number]);
    acknowledged = number;
    await read();
  };
  for (let number = 1; number <= serverWrites; number++) {
    // The first burst makes reads share a snapshot, and the second one meets the write.
    await burst();
    await Promise.all([write(number), burst()]);
  }
  const lookups = Number(/^quorate_short_reads_total (\d+)/m.exec(await server.metrics())?.[1]);
  assert.ok(lookups > serverWrites, `only ${lookups} reads have run on the thread of the server`);
});
