import assert from 'node:assert/strict';
import { once } from 'node:events';
import type { AddressInfo } from 'node:net';
import { type TestContext, test } from 'node:test';
import { type WebSocket, WebSocketServer } from 'ws';
import { createNodeRuntime } from '../runtime/interface.ts';
import { HranaConnection } from './hrana-connection.ts';

interface Request {
  readonly type: string;
  readonly request_id?: number;
}

/** Connects to a node that accepts every request, and answers a binary message with `answer`. */
async function connected(t: TestContext, hello: object, answer: (socket: WebSocket, message: Buffer) => void) {
  const server = new WebSocketServer({ port: 0, host: '127.0.0.1' });
  server.on('connection', (socket) =>
    socket.on('message', (data: Buffer, isBinary) => {
      if (isBinary) {
        return answer(socket, data);
      }
      const { type, request_id: id } = JSON.parse(data.toString()) as Request;
      const response = type === 'hello' ? { type: 'hello_ok', ...hello } : { type: 'response_ok', request_id: id };
      socket.send(JSON.stringify({ ...response, response: {} }));
    }),
  );
  await once(server, 'listening');
  const ended = Promise.withResolvers<Error>();
  const connection = await HranaConnection.open({
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    database: 'shop',
    token: '',
    connectTimeoutMs: 10_000,
    pingIntervalMs: 10_000,
    runtime: createNodeRuntime(),
    onClose: ended.resolve,
  });
  t.after(() => {
    connection.close();
    server.close();
  });
  const read = { streamId: 1, sql: 'SELECT 1', position: { txId: 0, term: 0 }, waitMs: 0, values: [] };
  /** Reads as soon as the text is stored. */
  const ask = async () => {
    void connection.read(read);
    void connection.read(read);
    await connection.request({ type: 'get_autocommit' });
    return await connection.read(read);
  };
  return { ask, ended: ended.promise };
}

test('a node gets binary reads only if it has offered them', async (t) => {
  let messages = 0;
  const count = (socket: WebSocket, message: Buffer) => {
    messages += 1;
    const error = { message: 'no', code: 'SQL_ERROR' };
    socket.send(JSON.stringify({ type: 'response_error', request_id: message.readUInt32LE(1), error }));
  };
  for (const hello of [{}, { quorate: {} }, { quorate: { max_request_bytes: 1_000 } }]) {
    const { ask } = await connected(t, hello, count);
    assert.equal(await ask(), undefined);
  }
  assert.equal(messages, 0);
  const { ask } = await connected(t, { quorate: { binary_reads: true } }, count);
  await assert.rejects(ask(), { code: 'SQL_ERROR' });
  assert.equal(messages, 1);
});

test('a binary message that is no answer ends the connection', async (t) => {
  for (const answer of [Buffer.alloc(0), Buffer.from('nonsense'), Buffer.alloc(100, 0xff)]) {
    const { ask, ended } = await connected(t, { quorate: { binary_reads: true } }, (socket) => socket.send(answer));
    await assert.rejects(ask());
    assert.equal(((await ended) as { readonly code?: string }).code, 'PROTOCOL_ERROR');
  }
});
