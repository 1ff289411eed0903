/** Reads as binary messages, which `quorate/client` uses for statements that it repeats. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { connect } from 'quorate/client';
import { decodeRows, encodeRead } from '../../src/api/interface.ts';
import { fc } from '../fast-check.ts';
import { startHranaServer } from '../hrana-server.ts';
import { execute, type Json, RawHttp, RawSocket } from './raw-client.ts';

const hrana = await startHranaServer('--hrana-max-response-bytes=64KiB', '--hrana-position-wait=100ms');
const http = new RawHttp(hrana);
await http.execute('CREATE TABLE item (id INTEGER PRIMARY KEY, value)');
const values = [null, 1, -7, 2 ** 40, 1.5, 'text ä 🙂', '', new Uint8Array([0, 255])];

const noPosition = { txId: 0, term: 0 };
const plain = { requestId: 9, streamId: 0, sqlId: 1, position: noPosition, waitMs: 0, values: [] };

async function storing(sql: string): Promise<RawSocket> {
  const socket = await RawSocket.ready(hrana);
  await socket.ask({ type: 'store_sql', sql_id: 1, sql });
  return socket;
}

async function answerTo(socket: RawSocket, read: object): Promise<Json> {
  socket.sendBinary(encodeRead({ ...plain, ...read }));
  const answer = await socket.next();
  if (!Buffer.isBuffer(answer)) {
    assert.equal(answer.request_id, 9);
    return answer.error.code;
  }
  const { rows, columns } = decodeRows(answer);
  return { columns, rows: rows(false) };
}

test('a repeated read gives the same as the first one, also after a change of the schema', async () => {
  await using db = await connect({ nodes: [hrana.server.httpUrl], database: 'defaultdb', token: hrana.token });
  for (const value of values) {
    await db.run('INSERT INTO item (value) VALUES (?)', [value]);
  }
  const read = async () => [
    await db.all('SELECT * FROM item'),
    await db.all('SELECT * FROM item WHERE id = ?', [3], { readBigInts: true }),
    await db.all('SELECT id, id FROM item WHERE id IN (?, ?)', [1, 2], { returnArrays: true }),
    await db.all('SELECT typeof(?) a, typeof(?) b, typeof(?) c', [1, 1.5, 2n]),
    await Promise.all(values.map((value) => db.get('SELECT ? AS v', [value]))),
  ];
  const first = await read();
  assert.deepEqual(
    first[4],
    values.map((v) => ({ v })),
  );
  for (let i = 0; i < 5; i += 1) {
    assert.deepEqual(await read(), first);
  }
  await db.exec(
    'ALTER TABLE item RENAME COLUMN value TO content; INSERT INTO item (content) VALUES (9007199254740993)',
  );
  assert.deepEqual(await db.get('SELECT * FROM item WHERE id = ?', [2]), { id: 2, content: 1 });
  await assert.rejects(db.all('SELECT * FROM item'), { code: 'INTEGER_OUT_OF_RANGE' });
  assert.equal((await db.all('SELECT * FROM item', [], { readBigInts: true })).at(-1)?.['content'], 9007199254740993n);
  for (let i = 0; i < 5; i += 1) {
    await assert.rejects(db.all('DELETE FROM item'), { code: 'READ_ONLY_QUERY' });
    await assert.rejects(db.all('SELECT ?', []), { code: 'INVALID_ARGUMENT' });
  }
});

test('the columns come once, and again when they change', async () => {
  await http.execute('CREATE TABLE wide (a)');
  const socket = await storing('SELECT * FROM wide');
  const read = async () => (await answerTo(socket, {})).columns;
  assert.deepEqual([await read(), await read(), await read()], [['a'], undefined, undefined]);
  await http.execute('ALTER TABLE wide ADD COLUMN b');
  assert.deepEqual([await read(), await read()], [['a', 'b'], undefined]);
  await socket.ask({ type: 'store_sql', sql_id: 1, sql: 'SELECT 1 AS c' });
  assert.deepEqual([await read(), await read()], [['c'], undefined]);
  socket.close();
});

test('a read that cannot run is answered with its error, and the connection stays open', async () => {
  const socket = await storing('SELECT zeroblob(?) AS b');
  assert.equal(await answerTo(socket, { sqlId: 2 }), 'SQL_NOT_STORED');
  assert.equal(await answerTo(socket, { streamId: 2 }), 'STREAM_NOT_OPEN');
  assert.equal(await answerTo(socket, {}), 'ARGS_INVALID');
  assert.equal(await answerTo(socket, { values: [70_000] }), 'RESULT_TOO_LARGE');
  assert.equal(await answerTo(socket, { values: [1], position: { txId: 1_000_000, term: 0 } }), 'WAIT_TIMEOUT');
  await socket.ask({ type: 'store_sql', sql_id: 3, sql: 'CREATE TABLE never (a)' });
  assert.equal(await answerTo(socket, { sqlId: 3 }), 'READ_ONLY_QUERY');
  socket.sendBinary(encodeRead({ ...plain, values: ['x'] }).subarray(0, -1));
  assert.equal((await socket.next()).error.code, 'PROTOCOL_ERROR');
  assert.deepEqual((await answerTo(socket, { values: [2] })).rows, [[new Uint8Array(2)]]);
  socket.close();
});

test('random binary messages get an answer each, or end only their own connection', async () => {
  const change = fc.tuple(fc.nat(60), fc.nat(255));
  const message = fc.tuple(fc.array(change, { maxLength: 4 }), fc.integer({ min: 5, max: 60 }));
  await fc.assert(
    fc.property(fc.array(message, { minLength: 1, maxLength: 20 }), async (messages) => {
      const socket = await storing('SELECT ? AS a, ? AS b');
      for (const [changes, length] of messages) {
        const bytes = encodeRead({ ...plain, values: ['text', 1] });
        for (const [at, byte] of changes) {
          // The first byte marks a read; others are refused at once.
          bytes[1 + (at % (bytes.length - 1))] = byte;
        }
        socket.sendBinary(bytes.subarray(0, length));
        await socket.next();
      }
      assert.equal((await socket.ask({ ...execute('SELECT 1'), stream_id: 0 })).type, 'execute');
      socket.close();
      await socket.closed();
    }),
    { numRuns: 50 },
  );
  assert.ok(!/code="INTERNAL"/.test((await http.send('GET', '/metrics')).text));
});
