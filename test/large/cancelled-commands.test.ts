/** Cancelling a migration, an import or a wait, and closing the library, report what has become of the write. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { globSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import process from 'node:process';
import { DatabaseSync } from 'node:sqlite';
import { type TestContext, test } from 'node:test';
import { Quorate, type Transaction } from 'quorate';
import { temporaryFolder } from '../../examples/temporary-folder.ts';
import { executeCancellably } from '../../src/cli/shell/cancellable-sql.ts';
import { FaultyDisk, faultyDiskMissing } from '../faults/faulty-disk.ts';
import { loginToken } from '../hrana-server.ts';
import { nodeFlags, program } from '../program.ts';
import { ServerFixture, type ServerProcess } from '../server-process.ts';
import { until } from '../until.ts';
import { countItems, endlessInsert, insertRows } from './workloads.ts';

const database = 'defaultdb';
const createItems = 'CREATE TABLE items (id INTEGER PRIMARY KEY, name TEXT)';

async function startCommand(t: TestContext, server: ServerProcess, ...args: string[]) {
  const env = { ...process.env, QUORATE_PORT: String(server.port), QUORATE_TOKEN: await loginToken(server) };
  const child = spawn(process.execPath, [...nodeFlags, program, ...args], { env });
  t.after(() => child.kill('SIGKILL'));
  let output = '';
  for (const stream of [child.stdout, child.stderr]) {
    stream.on('data', (piece: Buffer) => {
      output += piece.toString();
    });
  }
  return {
    exitCode: once(child, 'close').then(() => child.exitCode),
    async pressCtrlC(answer: RegExp): Promise<void> {
      child.kill('SIGINT');
      const description = () => `${answer} in: ${output}`;
      await until(description, () => answer.test(output));
    },
  };
}

async function untilSecondMigration(server: ServerProcess): Promise<void> {
  const { activity } = await server.client();
  await until('the second migration runs', async () => {
    const [[tables] = []] = await server.query(database, "SELECT count(*) FROM sqlite_schema WHERE name = 'items'");
    return Number(tables) === 1 && (await activity.progress(database)).length > 0;
  });
}

function fileContains(file: string, text: string): boolean {
  try {
    return readFileSync(file).includes(text);
  } catch {
    // The path is a folder, or a temporary file that is gone.
    return false;
  }
}

test('a second Ctrl-C rolls back the running migration and keeps the earlier ones', async (t) => {
  const server = await new ServerFixture(t).start('server');
  using folder = temporaryFolder();
  writeFileSync(path.join(folder.path, '0001_items.sql'), `${createItems};`);
  writeFileSync(path.join(folder.path, '0002_fill.sql'), `${endlessInsert};`);
  const command = await startCommand(t, server, 'migrate', folder.path, '--databases', database);
  await untilSecondMigration(server);
  await command.pressCtrlC(/waiting for the running migrations/);
  await command.pressCtrlC(/0002_fill.*no effect.*QUERY_STOPPED/);
  assert.equal(await command.exitCode, 22);
  await server.execute(database, insertRows(1));
  assert.equal(await countItems(server, database), 1);
});

test('Ctrl-C after the upload of an import warns and reports the outcome', { skip: faultyDiskMissing }, async (t) => {
  const fixture = new ServerFixture(t);
  const disk = new FaultyDisk(fixture.root);
  const server = await fixture.startWith('server', { command: disk.serverCommand });
  const file = path.join(fixture.root, 'items.sqlite');
  const source = new DatabaseSync(file);
  source.exec(`${createItems}; INSERT INTO items (name) VALUES ('uploaded row')`);
  source.close();
  await server.query(database, 'SELECT 1');
  disk.set({ database, call: 'fdatasyncSync', effect: 'hang' });
  const command = await startCommand(t, server, 'database', 'import', database, file);
  const isUploaded = () => globSync(`${server.directory}/**/*`).some((one) => fileContains(one, 'uploaded row'));
  await until('the server has the file', isUploaded);
  await command.pressCtrlC(/too late to cancel/);
  disk.repair();
  assert.equal(await command.exitCode, 0);
  assert.equal(await countItems(server, database), 1);
});

test('a write that is cancelled while it waits for a position is not in doubt', async (t) => {
  const server = await new ServerFixture(t).start('server');
  const client = await server.client();
  const waitFor = { txId: (await server.execute(database, createItems)) + 1, term: 0 };
  const write = (signal: AbortSignal, timeoutMs?: number) =>
    executeCancellably(client, database, [{ sql: insertRows(1) }], { waitFor, signal, timeoutMs });
  const patience = new AbortController();
  const cancelled = assert.rejects(write(patience.signal), { code: 'CANCELLED', hint: /not started/ });
  await assert.rejects(write(t.signal, 100), { code: 'WAIT_TIMEOUT' });
  patience.abort();
  await cancelled;
  await Promise.all([write(t.signal), server.execute(database, insertRows(10))]);
  assert.equal(await countItems(server, database), 11);
});

for (const deferred of [false, true]) {
  test(`close() stops a runaway statement of an open ${deferred ? 'deferred' : 'immediate'} transaction`, async () => {
    using folder = temporaryFolder();
    await using quorate = await Quorate.open({ directory: folder.path });
    const db = await quorate.openOrCreate(database);
    await db.run(createItems);
    const submitted = Promise.withResolvers<void>();
    const runAway = async (tx: Transaction) => {
      await tx.run(insertRows(1));
      const running = tx.run(endlessInsert);
      submitted.resolve();
      await running;
    };
    const stopped = assert.rejects(db.transaction(runAway, { deferred }), { code: 'QUERY_STOPPED' });
    await submitted.promise;
    await db.close();
    await stopped;
    assert.deepEqual(await (await quorate.database(database)).all('SELECT id FROM items'), []);
  });
}

test('the signal of a runaway write still stops it while close() waits', async () => {
  using folder = temporaryFolder();
  await using quorate = await Quorate.open({ directory: folder.path });
  const db = await quorate.openOrCreate(database);
  await db.run(createItems);
  const write = db.run(endlessInsert, [], { signal: AbortSignal.timeout(200) });
  await Promise.all([assert.rejects(write, { code: 'QUERY_STOPPED' }), quorate.close()]);
});
