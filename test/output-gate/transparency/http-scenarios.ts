/** What programs do with HTTP/1, HTTP/2 and WebSocket. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import type http from 'node:http';
import { Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { pipeline } from 'node:stream/promises';
import { WebSocket, WebSocketServer } from 'ws';
import { type Address, dial, host, listen } from './connections.ts';
import { bodyOf, createHttp1Server, get, openClient, overHttp, overHttp1, serve } from './http-ends.ts';
import { type Choices, maxSizeBytes } from './plans.ts';
import type { Scenario, Side } from './side.ts';
import { check, contentOf, endless, headersOf, piecesOf, receiveBody, sendBody, zlibOptionsOf } from './transfers.ts';

const keepAliveTimeoutMs = 100;

async function respond(side: Side, { url }: http.IncomingMessage, response: http.ServerResponse): Promise<void> {
  const closed = side.watch(`response ${url}`, response, ['finish', 'error']);
  await sendBody(side, response.writeHead(200, headersOf(side.plan)));
  await closed;
}

/** HTTP/1 sends the responses one after the other on one connection, and HTTP/2 at the same time. */
function twoResponses(choices: Choices): Scenario {
  return {
    choices,
    program: (side) => serve(side, 2, (request, response) => respond(side, request, response)),
    async peer(side) {
      const client = await openClient(side);
      await Promise.all(['/1', '/2'].map(async (path) => await receiveBody(side, await get(side, client, path))));
    },
  };
}

/**
 * The client reads only when the server has closed the idle connection. If the response may be too large for the kernel, it also does so
 * when the timeout has passed several times.
 */
function pausingBeyondKeepAlive(sizeBytes: readonly number[], { fitsKernel = false } = {}): Scenario {
  return {
    choices: { ...overHttp1, sizeBytes, pieceBytes: [16_384, 2_000_000] },
    async program(side) {
      const server = Object.assign(createHttp1Server(side), {
        keepAliveTimeout: keepAliveTimeoutMs,
        keepAliveTimeoutBuffer: 0,
      });
      const served = Promise.withResolvers<unknown>();
      server.on('request', (request, response) => {
        const closed = new Promise((resolve) => request.socket.once('close', resolve));
        if (!fitsKernel) {
          setTimeout(() => side.tell('resume'), 6 * keepAliveTimeoutMs);
        }
        served.resolve(Promise.all([respond(side, request, response), closed]));
      });
      await listen(side, server);
      await served.promise;
      side.tell('resume');
    },
    async peer(side) {
      const body = await get(side, await openClient(side), '/');
      await side.hear('resume');
      await receiveBody(side, body);
    },
  };
}

function receiveUpload(side: Side): Promise<void> {
  return serve(side, 1, async (request, response) => {
    side.note('request', `${request.httpVersion} ${request.headers['content-length']}`);
    await receiveBody(side, request);
    response.end('stored');
  });
}

async function openWebSocket(side: Side): Promise<WebSocket> {
  const perMessageDeflate = side.plan.isCompressed && { zlibDeflateOptions: zlibOptionsOf(side.plan) };
  if (side.isServer) {
    const server = createHttp1Server(side);
    const accepted = once(new WebSocketServer({ server, perMessageDeflate }), 'connection');
    await listen(side, server);
    return (await accepted)[0];
  }
  const address = await side.hear<Address>('address');
  const socket = new WebSocket(`ws://${host}`, { perMessageDeflate, createConnection: () => dial(side, address) });
  await once(socket, 'open');
  return socket;
}

export const httpScenarios: Record<string, Scenario> = {
  'HTTP/1 responses': twoResponses(overHttp1),
  'streamed HTTP/1 responses': twoResponses({ ...overHttp1, writing: ['drain', 'pipeline'] }),
  'HTTP/2 responses': twoResponses({ ...overHttp, httpVersion: [2] }),
  'a client pauses beyond keep-alive in a small response': pausingBeyondKeepAlive([1, 30_000], { fitsKernel: true }),
  'a client pauses beyond keep-alive in a large response': pausingBeyondKeepAlive([900_000, 4_000_000, maxSizeBytes]),

  'an aborted download': {
    choices: { ...overHttp, sizeBytes: [300_000, maxSizeBytes] },
    program: (side) =>
      serve(side, 1, async (_request, response) => {
        const closed = side.watch('response', response, ['finish']);
        const source = Readable.from(endless(side.plan));
        side.commit();
        await Promise.allSettled([pipeline(source, response), closed]);
        assert.ok(source.destroyed);
      }),
    async peer(side) {
      const body = await get(side, await openClient(side), '/');
      await once(body, 'data');
      body.destroy();
    },
  },

  'an upload with request()': {
    choices: { ...overHttp, programIs: ['client'], httpVersion: [1, 1, 2] },
    async program(side) {
      const { request, answer } = (await openClient(side))('POST', '/', headersOf(side.plan));
      const closed = side.watch('request', request, ['finish', 'error']);
      const [body] = await Promise.all([bodyOf(side, answer), sendBody(side, request)]);
      side.note('answers', await text(body));
      await closed;
    },
    peer: receiveUpload,
  },

  'an upload with fetch()': {
    choices: { transport: ['tcp'], programIs: ['client'], httpVersion: [1], isCompressed: [false] },
    program: fetchUpload,
    peer: receiveUpload,
  },

  'an upload with fetch() over TLS': {
    choices: { transport: ['tls'], programIs: ['client'], isCompressed: [false] },
    program: fetchUpload,
    peer: receiveUpload,
  },

  'WebSocket messages': {
    choices: { transport: ['tcp', 'tls', 'unix'] },
    async program(side) {
      const socket = await openWebSocket(side);
      const closed = side.watch('socket', socket, ['pong', 'error']);
      await side.hear('listening');
      side.commit();
      socket.ping();
      for (const piece of piecesOf(side.plan)) {
        const sent = new Promise<void>((resolve, reject) =>
          socket.send(piece, (error) => (error ? reject(error) : resolve())),
        );
        side.spawn(sent);
        if (side.plan.writing === 'paced' || side.plan.writing === 'drain') {
          await sent;
        }
      }
      socket.close(4000);
      await closed;
    },
    async peer(side) {
      const socket = await openWebSocket(side);
      const messages: Buffer[] = [];
      const closed = side.watch('socket', socket, ['ping', 'error']);
      socket.on('message', (message: Buffer) => messages.push(message));
      side.tell('listening');
      if (side.plan.reading !== 'fast') {
        socket.pause();
        setTimeout(() => socket.resume(), 3 * keepAliveTimeoutMs);
      }
      await closed;
      side.note('received', `${messages.length} messages`);
      check(side, Buffer.concat(messages));
    },
  },
};

async function fetchUpload(side: Side): Promise<void> {
  const { plan } = side;
  const { port } = await side.hear<{ port: number }>('address');
  const pieces = piecesOf(plan).filter(({ length }) => length > 0);
  const body = plan.hasLength ? contentOf(plan) : ReadableStream.from(pieces);
  side.commit();
  const url = `${plan.transport === 'tls' ? 'https' : 'http'}://${host}:${port}`;
  const response = await fetch(url, { method: 'POST', body, duplex: 'half' } as RequestInit);
  side.note('answers', `${response.status} ${await response.text()}`);
}
