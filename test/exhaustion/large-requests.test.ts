/** What a request may become when it is decoded, on a server with a small heap, and that others are served meanwhile. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { after, type TestContext, test } from 'node:test';
import { Client, compressionAlgorithms, credentials, Metadata, type ServiceError } from '@grpc/grpc-js';
import { createClient } from '@libsql/client';
import { WebSocket } from 'ws';
import { encodeRead } from '../../src/api/interface.ts';
import {
  AdminService,
  MultiService,
  QueryService,
  ReplicationService,
  VerificationService,
} from '../../src/proto/interface.ts';
import { errorFromGrpc } from '../../src/replication/interface.ts';
import { execute, RawHttp, RawSocket } from '../hrana/raw-client.ts';
import { HranaServer, loginToken, transports } from '../hrana-server.ts';
import { follow, ServerFixture, type ServerProcess, serverCommand, streams } from '../server-process.ts';

const fixture = new ServerFixture({ after });
const command = serverCommand.toSpliced(1, 0, '--max-old-space-size=256');
const server = await fixture.startWith('server', { command });
const admin = new HranaServer(server, await loginToken(server));
await server.execute('defaultdb', 'CREATE TABLE t (a)');

const login = { user: 'ada', password: 'the password of a reader' };
const permissions = [{ database: 'defaultdb', permission: 'read' }];
await new RawHttp(admin).send('POST', '/v1/users/createUser', { ...login, permissions });
/** The server as a user sees it who may only read. */
const reader = new HranaServer(server, (await new RawHttp(admin).send('POST', '/v1/login', login)).body.token);
const http = new RawHttp(reader);

/** Runs work while another user reads without a pause. Each of these reads must succeed. */
async function whileOthersRead<Result>(t: TestContext, work: () => Promise<Result>): Promise<Result> {
  let isOver = false;
  let longestMs = 0;
  const read = async () => {
    const startMs = performance.now();
    assert.deepEqual(await server.query('defaultdb', 'SELECT 1'), [[1n]]);
    longestMs = Math.max(longestMs, performance.now() - startMs);
  };
  const keepReading = async () => {
    while (!isOver) {
      await read();
    }
    await read();
  };
  const [result] = await Promise.all([
    work().finally(() => {
      isOver = true;
    }),
    keepReading(),
  ]);
  t.diagnostic(`longest read: ${Math.round(longestMs)} ms`);
  return result;
}

const list = (element: string, count: number) => `[${`${element},`.repeat(count - 1)}${element}]`;
const nested = (depth: number) => '['.repeat(depth) + ']'.repeat(depth);
const numbered = (count: number, make: (i: number) => string) =>
  Array.from({ length: count }, (_, i) => make(i)).join();

/** JSON beyond each limit, and the words that name the limit. */
const beyondLimits: readonly (readonly [json: string, message: RegExp])[] = [
  [nested(7_000_000), /500 levels of nesting/],
  [list('{}', 5_000_000), /\d+ values/],
  [`{${numbered(500_000, (i) => `"k${i}":0`)}}`, /\d+ distinct fields/],
  [list('{"34":0}', 1_000_000), /\d+ distinct fields/],
];

/** A pipeline that reads, with a field that the server ignores. */
const pipelineWith = (json: string) => `{"requests":[${JSON.stringify(execute('SELECT 1'))}],"more":${json}}`;
const requestWith = (id: number, json: string) =>
  `{"type":"request","request_id":${id},"request":{"type":"execute","stream_id":0,"stmt":{"sql":"SELECT 1"},"more":${json}}}`;

test('JSON beyond a limit is refused on each route of HTTP', (t) =>
  whileOthersRead(t, async () => {
    const paths = ['/v2/pipeline', '/v3/cursor', '/v1/execute', '/v1/batch', '/', '/v1/users/createUser'];
    for (const [index, path] of paths.entries()) {
      // All routes share the scan, so only the first and the last get each kind.
      for (const [json, message] of beyondLimits.slice(0, index % 5 === 0 ? undefined : 1)) {
        const { status, text } = await http.send('POST', path, pipelineWith(json));
        assert.equal(status, 413, `${path}: ${text}`);
        assert.match(text, message);
      }
    }
  }));

test('a WebSocket request beyond a limit is refused, and those around it are answered in order', (t) =>
  whileOthersRead(t, async () => {
    const socket = await RawSocket.ready(reader);
    for (const [json, message] of beyondLimits) {
      socket.sendText(requestWith(100, json));
      const next = socket.send({ type: 'get_autocommit', stream_id: 0 });
      const { request_id: id, error } = await socket.next();
      assert.deepEqual([id, error.code], [100, 'MESSAGE_TOO_LARGE']);
      assert.match(error.message, message);
      assert.equal((await socket.next()).request_id, next);
    }
    socket.sendText(nested(1_000_000));
    assert.equal((await socket.closed()).code, 1009);
  }));

test('nested JSON is refused before a login', async () => {
  const json = nested(5_000);
  const stranger = new RawHttp(reader, { authorization: '' });
  for (const path of ['/v1/login', '/v1/join']) {
    assert.match((await stranger.send('POST', path, json)).text, /levels of nesting/, path);
  }
  const socket = await RawSocket.open(reader.url('ws'));
  socket.sendText(`{"type":"hello","more":${json}}`);
  assert.match((await socket.closed()).reason, /levels of nesting/);
  const changes = new WebSocket(`${server.httpUrl.replace('http', 'ws')}/v1/changes/defaultdb`);
  await once(changes, 'open');
  changes.send(json);
  assert.match(String((await once(changes, 'message'))[0]), /levels of nesting/);
});

/** Asserts that some of many requests at once have succeeded, and that the others were told to wait. */
function assertSomeSucceed(outcomes: readonly string[]): void {
  assert.deepEqual([...new Set(outcomes).difference(new Set(['OVERLOADED']))], ['ok']);
}

const together = <Result>(count: number, send: () => Promise<Result>) =>
  Promise.all(Array.from({ length: count }, send));

test('several JSON requests just within the limits do not fill the heap', (t) =>
  whileOthersRead(t, async () => {
    const bodies = [
      list('{}', 1_700_000),
      list(nested(490), 3_500),
      `[${numbered(99_000, (i) => `{"k${i}":0}`)}]`,
      `"ā${'x'.repeat(16_000_000)}"`,
    ];
    for (const body of bodies.map(pipelineWith)) {
      const answers = await together(4, () => http.send('POST', '/v2/pipeline', body));
      assertSomeSucceed(answers.map(({ body: answer }) => answer.code ?? answer.results[0].type));
    }
    const { text } = await http.send('POST', '/v2/pipeline', pipelineWith(list('{}', 2_090_000)));
    assert.match(text, /MESSAGE_TOO_LARGE.*--max-old-space-size/);
    const ranges = await together(4, () =>
      http.send('POST', '/v1/verification/measure', `{"ranges":${list('{}', 49_000)}}`),
    );
    assert.deepEqual([...new Set(ranges.map(({ body }) => body.error.code))], ['PERMISSION_DENIED']);
  }));

test('open cursors and queued binary reads count towards the heap until they end', (t) =>
  whileOthersRead(t, async () => {
    const socket = await RawSocket.ready(reader);
    const batch = { steps: [{ stmt: { sql: 'SELECT ?', args: [{ type: 'text', value: 'x'.repeat(16_000_000) }] } }] };
    const open = async (id: number) => {
      await socket.ask({ type: 'open_stream', stream_id: id });
      return (await socket.ask({ type: 'open_cursor', stream_id: id, cursor_id: id, batch })).error?.code ?? 'ok';
    };
    assert.deepEqual([await open(1), await open(2), await open(3)], ['ok', 'ok', 'OVERLOADED']);
    await socket.ask({ type: 'close_cursor', cursor_id: 1 });
    assert.equal(await open(4), 'ok');
    await socket.ask({ type: 'close_stream', stream_id: 2 });
    await socket.ask({ type: 'close_stream', stream_id: 4 });

    await socket.ask({ type: 'store_sql', sql_id: 1, sql: 'SELECT 1' });
    const values = Array.from({ length: 65_535 }, () => new Uint8Array());
    // The reads wait for a transaction that never comes.
    const read = { streamId: 0, sqlId: 1, position: { txId: 1_000_000, term: 1 }, waitMs: 10_000, values };
    for (let requestId = 100; requestId < 130; requestId += 1) {
      socket.sendBinary(encodeRead({ ...read, requestId }));
    }
    assert.equal((await socket.next()).error.code, 'OVERLOADED');
    socket.send({ type: 'close_stream', stream_id: 0, quorate: { at_once: true } });
    // The answers to the other reads, and that to the last request.
    for (let count = 0; count < 30; count += 1) {
      await socket.next();
    }
    assert.equal(await open(5), 'ok');
    await socket.ask({ type: 'close_stream', stream_id: 5 });
    socket.close();
  }));

test('a short request cannot multiply stored SQL or parameters', (t) =>
  whileOthersRead(t, async () => {
    const batchOf = (count: number, stmt: (i: number) => object) => ({
      type: 'batch',
      batch: { steps: Array.from({ length: count }, (_, i) => ({ stmt: stmt(i) })) },
    });
    const named = [{ name: 'a', value: { type: 'null' } }];
    const { results } = await new RawHttp(admin).pipeline([
      { type: 'store_sql', sql_id: 1, sql: `SELECT '${'x'.repeat(1_000_000)}'` },
      batchOf(10_000, () => ({ sql_id: 1 })),
      batchOf(10_000, (i) => ({ sql: `EXPLAIN SELECT ${i}, ?32766`, named_args: named })),
      { type: 'sequence', sql: 'SELECT ?32766;'.repeat(10_000) },
      { type: 'close' },
    ]);
    assert.match(results[1].error.message, /characters of SQL/);
    assert.match(results[2].error.message, /1048576 parameters/);
    assert.match(results[3].error.message, /1048576 parameters/);
    await http.pipeline(Array.from({ length: 1_000 }, (_, i) => execute(`SELECT ${i}, ?32766`)));
    const requests = Array.from({ length: 11 }, () => batchOf(10_000, () => ({ sql_id: 1 })));
    assert.match((await http.send('POST', '/v2/pipeline', { requests })).text, /100000 steps in all batches/);
    const statements = Array.from({ length: 10_000 }, (_, i) => ({
      q: `EXPLAIN SELECT ${i}, ?32766`,
      params: { a: null },
    }));
    assert.match((await http.send('POST', '/', { statements })).text, /1048576 parameters/);
  }));

/** Whether a large request of the reader is accepted, which needs half of the share to be free. */
const hasRoom = async () =>
  (await http.send('POST', '/v2/pipeline', pipelineWith(`"${'x'.repeat(1_000_000)}"`))).status === 200;

test('a cursor that is closed before the end of its batch gives its memory back', async () => {
  const socket = await RawSocket.ready(reader);
  await socket.ask({ type: 'store_sql', sql_id: 1, sql: `SELECT length('${'x'.repeat(100_000)}')` });
  const batch = { steps: Array(400).fill({ stmt: { sql_id: 1 } }) };
  for (let id = 1; id <= 6; id += 1) {
    const requests = [
      { type: 'open_stream', stream_id: id },
      { type: 'open_cursor', stream_id: id, cursor_id: id, batch },
      { type: 'fetch_cursor', cursor_id: id, max_count: 1 },
      id <= 3
        ? { type: 'close_stream', stream_id: id, quorate: { at_once: true } }
        : { type: 'close_cursor', cursor_id: id },
    ];
    for (const _ of socket.sendTogether(requests)) {
      await socket.next();
    }
    assert.ok(await hasRoom(), `after cursor ${id}`);
  }
  socket.close();
});

test('the stored SQL of many connections and streams counts towards the heap until they end', async () => {
  const store = (id: number) => ({ type: 'store_sql', sql_id: id, sql: `SELECT 'ā${'x'.repeat(400_000)}'` });
  const stores = Array.from({ length: 10 }, (_, id) => store(id));
  const sockets: RawSocket[] = [];
  const batons: string[] = [];
  const codes = new Set<string>();
  for (let count = 0; count < 30 && !codes.has('OVERLOADED'); count += 1) {
    batons.push((await http.send('POST', '/v2/pipeline', { requests: stores })).body.baton);
    const socket = await RawSocket.ready(reader);
    sockets.push(socket);
    for (const request of stores) {
      codes.add((await socket.ask(request)).error?.code ?? 'ok');
    }
  }
  assert.deepEqual([...codes], ['ok', 'OVERLOADED']);
  for (const socket of sockets) {
    socket.close();
  }
  for (const baton of batons.filter((each) => each !== undefined)) {
    await http.pipeline([{ type: 'close' }], baton);
  }
  // This request needs nearly all of the share.
  const { status, text } = await http.send('POST', '/v2/pipeline', pipelineWith(list('{}', 1_700_000)));
  assert.equal(status, 200, text);
});

/** A protobuf field with a length. */
function field(number: number, content: Buffer | string = ''): Buffer {
  const bytes = Buffer.from(content);
  const head = [number * 8 + 2];
  let rest = bytes.length;
  for (; rest >= 0x80; rest >>>= 7) {
    head.push((rest & 0x7f) | 0x80);
  }
  return Buffer.concat([Buffer.from([...head, rest]), bytes]);
}

const repeated = (bytes: Buffer, count: number) => Buffer.alloc(bytes.length * count, bytes);

/** A read with parameters that are given as their fields. */
const readWith = (parameters: Buffer) =>
  Buffer.concat([field(1, 'defaultdb'), field(2, Buffer.concat([field(1, 'SELECT 1'), parameters]))]);

/** Sends bytes as the only message of a call, and returns the code and message of its error. */
async function call(
  { path }: { readonly path: string },
  bytes: Buffer,
  { token = reader.token, isCompressed = false } = {},
) {
  const options = isCompressed ? { 'grpc.default_compression_algorithm': compressionAlgorithms.gzip } : {};
  const client = new Client(`127.0.0.1:${server.port}`, credentials.createInsecure(), options);
  const metadata = new Metadata();
  metadata.set('authorization', `Bearer ${token}`);
  const same = (message: Buffer) => message;
  const error = await new Promise<ServiceError | null>((resolve) => {
    client.makeUnaryRequest(path, same, same, bytes, metadata, resolve);
  });
  client.close();
  const { code, message } = error === null ? { code: 'ok', message: '' } : errorFromGrpc(error);
  return { code, message };
}

test('protobuf beyond a limit is refused, in calls and in streams', (t) =>
  whileOthersRead(t, async () => {
    const empties = (number: number) => repeated(field(number), 7_000_000);
    const messages = [
      [QueryService.execute, empties(2), /250000 fields/],
      [QueryService.execute, readWith(empties(2)), /2097152 values/],
      [QueryService.execute, empties(15), /250000 fields/],
      [QueryService.transaction, field(2, empties(3)), /2097152 values/],
      [ReplicationService.awaitChanges, empties(1), /250000 fields/],
      [ReplicationService.link, empties(1), /250000 fields/],
      [VerificationService.positions, field(2, Buffer.alloc(14_000_000)), /250000 fields/],
      [MultiService.push, field(1, empties(6)), /250000 fields/],
      [AdminService.importDatabase, empties(1), /250000 fields/],
    ] as const;
    for (const [method, bytes, words] of messages) {
      const { code, message } = await call(method, bytes);
      assert.equal(code, 'MESSAGE_TOO_LARGE', `${method.path}: ${message}`);
      assert.match(message, words);
    }
    const push = field(1, Buffer.concat([field(1, 'defaultdb'), field(5, nested(7_000_000))]));
    assert.match((await call(MultiService.push, push, { token: admin.token })).message, /levels of nesting/);
  }));

test('several protobuf messages just within the limits do not fill the heap, nor do compressed ones', (t) =>
  whileOthersRead(t, async () => {
    const messages = [
      [QueryService.execute, readWith(repeated(field(2), 2_090_000)), 'PROTOCOL_ERROR'],
      [QueryService.execute, readWith(repeated(field(2, field(5)), 350_000)), 'INVALID_ARGUMENT'],
      [VerificationService.measure, repeated(field(4), 240_000), 'PERMISSION_DENIED'],
    ] as const;
    for (const [method, bytes, expected] of messages) {
      const answers = await together(4, () => call(method, bytes));
      assertSomeSucceed(answers.map(({ code }) => (code === expected ? 'ok' : code)));
    }
    const large = Buffer.concat([readWith(Buffer.alloc(0)), field(15, Buffer.alloc(16_000_000))]);
    const answers = await together(20, () => call(QueryService.execute, large, { isCompressed: true }));
    assertSomeSucceed(answers.map(({ code }) => code));
  }));

/** Inserts with the most parameters that SQLite allows. */
const bulkInserts = (count: number, value: (i: number) => number | null) =>
  Array.from({ length: count }, () => ({
    sql: `INSERT INTO t VALUES ${numbered(32_766, () => '(?)')}`,
    args: Array.from({ length: 32_766 }, (_, i) => value(i)),
  }));

async function changesOf(
  target: ServerProcess,
  transport: 'http' | 'ws',
  batch: { sql: string; args: (number | null)[] }[],
) {
  const hrana = target === server ? admin : new HranaServer(target, await loginToken(target));
  const client = createClient({ url: hrana.url(transport), authToken: hrana.token });
  const results = await client.batch(batch, 'write').finally(() => client.close());
  return results.reduce((sum, { rowsAffected }) => sum + rowsAffected, 0);
}

test('bulk inserts and long batches pass with the small heap, also through a replica', async (t) => {
  const replica = await fixture.startWith('replica', { command, args: follow(server) });
  await replica.until('defaultdb', streams);
  await (await replica.client()).updateDatabase({ database: 'defaultdb', replicationForwardWrites: true });
  await whileOthersRead(t, async () => {
    const row = {
      sql: `INSERT INTO t VALUES (max(${numbered(30, () => '?')}))`,
      args: Array.from({ length: 30 }, (_, i) => i),
    };
    assert.equal(await changesOf(server, 'ws', Array(9_990).fill(row)), 9_990);
    assert.equal(
      await changesOf(
        replica,
        'http',
        bulkInserts(12, (i) => i),
      ),
      12 * 32_766,
    );
  });
});

test('the densest batch that fits into a request passes with the default heap', async () => {
  const usual = await fixture.start('usual');
  await usual.execute('defaultdb', 'CREATE TABLE t (a)');
  for (const transport of transports) {
    assert.equal(
      await changesOf(
        usual,
        transport,
        bulkInserts(25, () => null),
      ),
      25 * 32_766,
    );
  }
});
