/** Change streams from real servers. */
import assert from 'node:assert/strict';
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { createConnection } from 'node:net';
import { createInterface } from 'node:readline';
import { Readable } from 'node:stream';
import type { ReadableStream } from 'node:stream/web';
import { after, before, test } from 'node:test';
import { connect } from 'quorate/client';
import { quorate } from '../command-line.ts';
import { assertPromised, runPage } from '../docs-page.ts';
import { nodeFlags, program, publicClient } from '../program.ts';
import { adminPassword, ServerFixture, type ServerProcess } from '../server-process.ts';
import { until } from '../until.ts';

test('docs/change-streams.md prints changes in Node.js and over HTTP', async (t) => {
  assertPromised('change-streams.md', await runPage(t, 'change-streams.md'));
});

const fixture = new ServerFixture({ after });
let server: ServerProcess;

before(async () => {
  const log = ['--log-segment-bytes=1MiB', '--log-retention-bytes=64MiB', '--log-retention-max-bytes=64MiB'];
  server = await fixture.start('server', '--max-change-streams=4', ...log);
  await server.execute('defaultdb', 'CREATE TABLE job (id INTEGER PRIMARY KEY)');
});

/** Opens a stream, by default with a token of the administrator. */
async function open(query: string, token?: string): Promise<Response> {
  const valid = token ?? (await (await server.client()).login('admin', adminPassword)).token;
  const headers = { authorization: `Bearer ${valid}` };
  return await fetch(`${server.httpUrl}/v1/changes/defaultdb?${query}`, { headers });
}

test('a browser, which cannot set headers, sends its token first and gets changes over WebSocket', async () => {
  const { token } = await (await server.client()).login('admin', adminPassword);
  const address = `${server.httpUrl.replace('http', 'ws')}/v1/changes/defaultdb`;
  const messagesOf = async (query: string, first: object, count: number) => {
    const socket = new WebSocket(`${address}?${query}`);
    socket.addEventListener('open', () => socket.send(JSON.stringify(first)));
    const messages: { token: string; changes: unknown[]; error?: { code: string } }[] = [];
    const ended = Promise.withResolvers<void>();
    socket.addEventListener('close', () => ended.resolve());
    socket.addEventListener('message', ({ data }) => {
      messages.push(JSON.parse(String(data)));
      if (messages.length === count) {
        socket.close();
      }
    });
    await ended.promise;
    return messages;
  };
  await server.execute('defaultdb', 'INSERT INTO job DEFAULT VALUES', 'DELETE FROM job');
  const [start, change] = await messagesOf('after=q1-0-0', { token }, 2);
  assert.deepEqual([start?.changes, change?.changes.length], [[], 2]);
  const [refused] = await messagesOf('', { token: 'wrong' }, 2);
  assert.equal(refused?.error?.code, 'UNAUTHENTICATED');
  const [invalid] = await messagesOf('where=nonsense(', { token }, 2);
  assert.equal(invalid?.error?.code, 'INVALID_ARGUMENT');
  const [noText] = await messagesOf('where={"job":1}', { token }, 2);
  assert.equal(noText?.error?.code, 'INVALID_ARGUMENT');
});

test('a consumer that does not read holds up neither the server nor other consumers, and misses nothing', async () => {
  await server.execute('defaultdb', 'CREATE TABLE big (id INTEGER PRIMARY KEY, v)');
  const slow = await open('tables=big');
  const quick = await open('tables=big');
  const count = 40;
  for (let i = 0; i < count; i += 1) {
    await server.execute('defaultdb', 'INSERT INTO big (v) VALUES (hex(zeroblob(500000)))');
  }
  const idsOf = async ({ body }: Response) => {
    const ids: number[] = [];
    const input = Readable.fromWeb(body as ReadableStream);
    for await (const line of createInterface({ input })) {
      ids.push(...transactionOf(line).changes.map(({ after: row }) => row.id));
      if (ids.length === count) {
        break;
      }
    }
    input.destroy();
    return ids;
  };
  const all = Array.from({ length: count }, (_, i) => i + 1);
  assert.deepEqual(await idsOf(quick), all);
  const [, unread] = /^quorate_unread_bytes (\d+)/m.exec(await server.metrics()) ?? [];
  assert.ok(Number(unread) > 0 && Number(unread) < 8 * 2 ** 20, `${unread} bytes are unread`);
  assert.deepEqual(await idsOf(slow), all);
});

interface CloudEvent {
  readonly id: string;
  readonly data: {
    readonly token: string;
    readonly isLast?: boolean;
    readonly changes: readonly { readonly transaction: { readonly id: string; readonly total_order: number } }[];
  };
}

test('a large transaction that comes twice has each change once, by the ids of its changes or of its events', async () => {
  const count = 60;
  await server.execute('defaultdb', 'CREATE TABLE parted (v)');
  const [start = ''] = /q1-[0-9-]+/.exec(await linesOf(await open(''), 1).then((lines) => lines.join())) ?? [];
  await server.execute('defaultdb', 'INSERT INTO job DEFAULT VALUES');
  const numbers = `WITH n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ${count})`;
  await server.execute('defaultdb', `${numbers} INSERT INTO parted SELECT hex(zeroblob(50000)) FROM n`);
  /** The events after a token: some of them, or all up to the end of the transaction. */
  const eventsAfter = async (token: string, most: number) => {
    const response = await open(`format=cloudevents&tables=parted&after=${token}`);
    return (await linesOf(response, most)).map((line) => JSON.parse(line) as CloudEvent);
  };
  const first = await eventsAfter(start, 3);
  const second = await eventsAfter(first.at(-1)?.data.token ?? '', 4);
  const events = [...first, ...second, ...(await eventsAfter(start, Number.POSITIVE_INFINITY))];
  const changes = events.flatMap(({ data }) => data.changes.map(({ transaction }) => transaction));
  assert.ok(changes.length > count, 'some came twice');
  const ids = changes.map(({ id, total_order: order }) => `${id} ${order}`);
  assert.equal(new Set(ids).size, count);
  const distinct = new Map(events.toReversed().map((event) => [event.id, event.data.changes]));
  const orders = [...distinct.values()].flat().map(({ transaction }) => transaction.total_order);
  assert.deepEqual(
    orders.toSorted((a, b) => a - b),
    Array.from({ length: count }, (_, i) => i + 1),
  );
  await server.execute('defaultdb', 'DROP TABLE parted');
});

/** The data of server-sent events, up to a number of them or the last part of a transaction. */
async function linesOf({ body }: Response, most: number): Promise<string[]> {
  const lines: string[] = [];
  const input = Readable.fromWeb(body as ReadableStream);
  for await (const line of createInterface({ input })) {
    if (line.startsWith('data: ')) {
      lines.push(line.slice(6));
      if (lines.length === most || line.slice(0, 1000).includes('"isLast":true')) {
        break;
      }
    }
  }
  input.destroy();
  return lines;
}

test('`quorate changes` prints every value as it comes over HTTP, also text that is not UTF-8', async () => {
  const values = "(cast(x'ff' AS text)), (x'ff'), ('é'), (25), (25.0), (9007199254740993), (9e999), (NULL)";
  await server.execute('defaultdb', 'CREATE TABLE typed (v)', `INSERT INTO typed VALUES ${values}`);
  const rowsOf = (json: string | undefined) => json?.match(/"after":\{.*?\}+/g);
  const sent = await linesOf(await open('rows=true&tables=typed'), 2);
  const { token } = await (await server.client()).login('admin', adminPassword);
  const command = spawn(process.execPath, [...nodeFlags, program, 'changes', 'defaultdb', '--rows', '--tables=typed'], {
    env: { ...process.env, QUORATE_PORT: String(server.port), QUORATE_TOKEN: token },
  });
  const [printed] = await once(createInterface({ input: command.stdout }), 'line');
  command.kill('SIGKILL');
  assert.equal(rowsOf(sent[1])?.[0], '"after":{"v":{"textBytes":"ff"}}');
  assert.deepEqual(rowsOf(printed), rowsOf(sent[1]));
  await server.execute('defaultdb', 'DROP TABLE typed');
});

test('a token whose changes are no longer in the log is refused with a remedy, also for a consumer of a restored database', async () => {
  const start = await open('consumer=late');
  await start.body?.cancel();
  // A restored database has a new id.
  await server.execute('defaultdb', "UPDATE quorate_consumers SET token = 'q1-1-1', tx_id = 1, database_id = x'00'");
  await until('old log is deleted', async () => {
    await server.execute('defaultdb', 'INSERT INTO big (v) VALUES (zeroblob(4000000))');
    return ((await server.database('defaultdb')).storage?.firstTxId ?? 0) > 2;
  });
  for (const [query, message, hint] of [
    ['after=q1-1-1', /oldest/, /rows/],
    ['consumer=late', /^consumer late/, /quorate_consumers/],
  ] as const) {
    const refused = await open(query);
    assert.equal(refused.status, 410);
    const { error } = (await refused.json()) as { error: { code: string; message: string; hint: string } };
    assert.equal(error.code, 'CHANGES_EXPIRED');
    assert.match(error.message, message);
    assert.match(error.hint, hint);
  }
  const nodes = [server.httpUrl];
  await using db = await connect({ nodes, database: 'defaultdb', user: 'admin', password: adminPassword });
  await assert.rejects(db.changes({ after: 'q1-1-1' })[Symbol.asyncIterator]().next(), { code: 'CHANGES_EXPIRED' });
});

test('a token of a transaction that does not exist is refused with a remedy, instead of waiting for it for ever', async () => {
  const { token } = await (await server.client()).login('admin', adminPassword);
  const env = { QUORATE_PORT: String(server.port), QUORATE_TOKEN: token };
  const { exitCode, stderr } = await quorate(['changes', 'defaultdb', '--after', 'q1-1-zzzz'], { env });
  assert.notEqual(exitCode, 0);
  assert.match(
    stderr,
    /transaction 1679615 .* is not in defaultdb: .* from another database \(DIVERGED\)\nhint: .*--rows/,
  );
  const txId = await server.execute('defaultdb', 'INSERT INTO job DEFAULT VALUES');
  const latest = await open(`after=q1-1-${txId.toString(36)}`);
  assert.equal(latest.status, 200);
  await latest.body?.cancel();
});

test('a stream needs permission to read, one of a named consumer to write, and both end with the token', async () => {
  const { users } = await server.client();
  const scope = [{ permission: 'read', database: 'defaultdb' }];
  const { token, id } = await users.createToken({ user: 'admin', scope, ttlMs: 0 });
  assert.equal((await open('consumer=reader', token)).status, 403);
  assert.equal((await open('', 'expired')).status, 401);
  const stream = await open('', token);
  await users.revokeToken(id);
  assert.match(await stream.text(), /event: error\ndata: .*"UNAUTHENTICATED"/);
});

test('streams beyond the limit are refused, until others end', async () => {
  await until('earlier streams have ended', async () => /^quorate_change_streams 0$/m.test(await server.metrics()));
  const streams = await Promise.all(Array.from({ length: 4 }, () => open('')));
  assert.deepEqual(
    streams.map(({ ok }) => ok),
    [true, true, true, true],
  );
  const refused = await open('');
  assert.equal(refused.status, 503);
  assert.match(await refused.text(), /max-change-streams/);
  await Promise.all(streams.map(({ body }) => body?.cancel()));
  await until('another stream is accepted', async () => {
    const { ok, body } = await open('');
    await body?.cancel();
    return ok;
  });
});

test('clients that disconnect while their stream is being opened leave no stream behind', async () => {
  const { token } = await (await server.client()).login('admin', adminPassword);
  const { hostname, port } = new URL(server.httpUrl);
  const upgrade = 'connection: upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\n';
  for (const [number, more] of ['', `${upgrade}sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n`].entries()) {
    for (const id of [1, 2, 3]) {
      const socket = createConnection({ host: hostname, port: Number(port) });
      // Each condition has to be prepared.
      const path = `/v1/changes/defaultdb?consumer=gone${number}${id}&tables=job&where=id%3E${id}`;
      const request = `GET ${path} HTTP/1.1\r\nhost: test\r\nauthorization: Bearer ${token}\r\n${more}\r\n`;
      await new Promise((resolve) => socket.write(request, resolve));
      socket.destroy();
    }
    await until('no stream is open', async () => /^quorate_change_streams 0$/m.test(await server.metrics()));
  }
});

interface Consumer {
  readonly start: () => ChildProcess;
  /** Numbers of the jobs in a line that it prints. */
  readonly jobsOf: (line: string) => readonly number[];
  /** Called after each line but the last. */
  readonly confirm?: (line: string) => Promise<unknown>;
}

/** Kills a consumer again and again after it has printed one to three new jobs, which have consecutive numbers. */
async function killOften(rounds: number, { start, jobsOf, confirm }: Consumer): Promise<void> {
  let last = 0;
  for (let round = 0; round < rounds; round += 1) {
    await Promise.all([1, 2, 3].map(() => server.execute('defaultdb', 'INSERT INTO job DEFAULT VALUES')));
    const consumer = start();
    const closed = once(consumer, 'close');
    const end = last + 1 + (round % 3);
    for await (const line of createInterface({ input: consumer.stdout as NodeJS.ReadableStream })) {
      for (const job of jobsOf(line)) {
        assert.ok(job <= last + 1, `in round ${round}, job ${job} came after ${last}`);
        last = Math.max(last, job);
      }
      if (last >= end) {
        break;
      }
      await confirm?.(line);
    }
    consumer.kill('SIGKILL');
    await closed;
  }
}

test('a consumer over HTTP that is killed 200 times misses no change', async () => {
  const { token } = await (await server.client()).login('admin', adminPassword);
  const authorization = `Bearer ${token}`;
  const url = `${server.httpUrl}/v1/changes/defaultdb?consumer=curl`;
  await killOften(200, {
    start: () => spawn('curl', ['-sN', '--header', `authorization: ${authorization}`, `${url}&rows=true`]),
    jobsOf: (line) => transactionOf(line).changes.map(({ after: job }) => job.id),
    async confirm(line) {
      const { token: processed, changes } = transactionOf(line);
      if (changes.length > 0) {
        await fetch(`${url}&after=${processed}`, { method: 'POST', headers: { authorization } });
      }
    },
  });
});

interface WireTransaction {
  readonly token: string;
  readonly changes: readonly { readonly after: { readonly id: number } }[];
}

/** The transaction in a line of server-sent events. */
function transactionOf(line: string): WireTransaction {
  const [, json] = /^data: (.*)/.exec(line) ?? [];
  return json === undefined ? { token: '', changes: [] } : (JSON.parse(json) as WireTransaction);
}

/** Prints the numbers of jobs. */
const consumer = `
  import { writeSync } from 'node:fs';
  const [client, url, password] = process.argv.slice(1);
  const { connect } = await import(client);
  const db = await connect({ nodes: [url], database: 'defaultdb', user: 'admin', password });
  for await (const { changes } of db.changes({ consumer: 'program', rows: true, tables: ['job'] })) {
    for (const { after } of changes) {
      writeSync(1, after.id + '\\n');
    }
  }`;

test('a program with a named consumer that is killed misses no change', async () => {
  const args = ['--input-type=module', '--eval', consumer, publicClient, server.httpUrl, adminPassword];
  const start = () => spawn(process.execPath, [...nodeFlags, '--conditions=quorate-source', ...args]);
  await killOften(5, { start, jobsOf: (line) => [Number(line)] });
});

test('named consumers can be listed and forgotten, and status warns when one has lost changes', async () => {
  const client = await server.client();
  const { token } = await client.login('admin', adminPassword);
  assert.equal((await open('consumer=mail')).status, 200);
  await until('the server knows the consumer', async () => {
    await server.execute('defaultdb', 'INSERT INTO job DEFAULT VALUES');
    const { databases } = await client.status('defaultdb');
    return databases[0]?.storage?.consumers.some(({ name }) => name === 'mail') === true;
  });
  const env = { QUORATE_PORT: String(server.port), QUORATE_TOKEN: token };
  const list = await quorate(['consumer', 'list', 'defaultdb'], { env });
  assert.match(list.stdout, /^mail +\S+ +\d+ tx +\S+ /m, list.stderr);
  await until('it has lost changes', async () => {
    await server.execute('defaultdb', 'INSERT INTO big (v) VALUES (zeroblob(8000000))');
    const { storage } = await server.database('defaultdb');
    return storage?.consumers.find(({ name }) => name === 'mail')?.lost === true;
  });
  assert.match((await quorate(['status'], { env })).stdout, /^defaultdb .*LOST CHANGES: .*mail/m);
  assert.match((await quorate(['status', 'defaultdb'], { env })).stdout, /^consumer mail .*has lost changes/m);
  const forget = () => quorate(['consumer', 'forget', 'defaultdb', 'mail'], { env });
  assert.equal((await forget()).exitCode, 0);
  assert.match((await forget()).stderr, /has no consumer "mail"/);
});
