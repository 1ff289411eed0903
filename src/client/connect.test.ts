import assert from 'node:assert/strict';
import { once } from 'node:events';
import { Agent, createServer, type RequestListener } from 'node:http';
import { createServer as createSecureServer } from 'node:https';
import net, { type AddressInfo, type Server } from 'node:net';
import { type TestContext, test } from 'node:test';
import { createAuthority, issueCertificate } from '../tls/interface.ts';
import { connect } from './connect.ts';
import { requestJson } from './http-json.ts';
import type { ConnectOptions } from './types.ts';

/** Listens until the test ends; returns the host and port. */
async function listen(t: TestContext, server: Server): Promise<string> {
  const sockets = new Set<net.Socket>();
  server.on('connection', (socket: net.Socket) => sockets.add(socket));
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  t.after(() => {
    server.close();
    for (const socket of sockets) {
      socket.destroy();
    }
  });
  return `127.0.0.1:${(server.address() as AddressInfo).port}`;
}

const open = (nodes: readonly string[], limits?: ConnectOptions['limits']) =>
  connect({ nodes, database: 'shop', token: 'a token', limits });

/** A node that answers only from the third request on, as behind a proxy that is up first. */
function startingNode(): RequestListener {
  let requests = 0;
  const member = { nodeId: 'a', name: 'a', httpUrl: null, role: 'primary', zone: '', state: 'open' };
  return (_request, response) => {
    requests += 1;
    response.statusCode = requests < 3 ? 502 : 200;
    response.end(requests < 3 ? '<html>' : JSON.stringify({ nodeId: 'a', term: 1, primary: 'a', members: [member] }));
  };
}

test('connect fails at once, with a remedy, when the server at the address is no node', async (t) => {
  const gRPC = await listen(
    t,
    net.createServer((socket) => socket.on('error', () => {}).write('\0\0\0\x04\0\0\0\0\0')),
  );
  const website = await listen(
    t,
    createServer((_request, response) => response.end('<html>')),
  );
  const other = await listen(
    t,
    createServer((_request, response) => response.writeHead(404).end('{"message":"no"}')),
  );
  for (const address of [gRPC, website, other]) {
    await assert.rejects(open([`http://${address}`]), { code: 'PROTOCOL_ERROR', hint: /HTTP port/ });
  }
});

test('connect fails at once when the server uses no TLS, or its certificate is not trusted', async (t) => {
  const plain = await listen(t, createServer());
  await assert.rejects(open([`https://${plain}`]), { code: 'TLS_FAILED', hint: /http:/ });
  const validity = { nowMs: Date.now(), ttlMs: 3_600_000 };
  const authority = await createAuthority({ commonName: 'authority', ...validity });
  const { certificate: cert, privateKey: key } = await issueCertificate(authority, ['127.0.0.1'], {
    commonName: 'node',
    ...validity,
  });
  const secure = await listen(t, createSecureServer({ cert, key }));
  await assert.rejects(open([`https://${secure}`]), { code: 'TLS_FAILED', hint: /`ca`/ });
});

test('connect waits for a node that starts, also beside a wrong address', async (t) => {
  const website = await listen(
    t,
    createServer((_request, response) => response.end('<html>')),
  );
  const node = await listen(t, createServer(startingNode()));
  await using client = await open([`http://${node}`, `http://${website}`]);
  assert.equal(client.topology.primary, 'a');
});

test('connect to a server that accepts connections and does not answer says so', async (t) => {
  const silent = await listen(
    t,
    net.createServer((socket) => socket.on('error', () => {}).resume()),
  );
  const limits = { timeoutMs: 200, connectTimeoutMs: 50 };
  await assert.rejects(open([`http://${silent}`], limits), {
    code: 'UNAVAILABLE',
    message: /no answer within 50 ms/,
    hint: /HTTP port/,
  });
});

test('connect refuses a wrong option at once, with its name and the allowed values', async () => {
  const options = { nodes: ['http://127.0.0.1:1'], database: 'shop', token: 'x' };
  const wrong: readonly (readonly [string, unknown, RegExp])[] = [
    ['nodes', 'http://127.0.0.1:1', /array of strings/],
    ['database', undefined, /string/],
    ['readPreference', 'closest', /primary, nearest, round-robin, least-lag/],
    ['idempotent', 'no', /true or false/],
    ['consistency', { maxLagMs: '5' }, /maxLagMs/],
  ];
  for (const [name, value, hint] of wrong) {
    const error = { code: 'INVALID_ARGUMENT', message: new RegExp(`value for ${name}:`), hint };
    await assert.rejects(connect({ ...options, [name]: value } as ConnectOptions), error);
  }
  await assert.rejects(connect(undefined as unknown as ConnectOptions), { code: 'INVALID_ARGUMENT' });
  const circular: { self?: object } = {};
  circular.self = circular;
  for (const consistency of [circular, { maxLagMs: 5n }]) {
    await assert.rejects(connect({ ...options, consistency } as unknown as ConnectOptions), {
      code: 'INVALID_ARGUMENT',
    });
  }
});

test('a poll is repeated if its idle connection turns out to be closed', async (t) => {
  const used = new WeakSet<net.Socket>();
  const node = await listen(
    t,
    createServer(({ socket }, response) => {
      if (used.has(socket)) {
        socket.resetAndDestroy();
      } else {
        used.add(socket);
        response.end('{}');
      }
    }),
  );
  const agent = new Agent({ keepAlive: true, maxSockets: 1 });
  t.after(() => agent.destroy());
  for (let poll = 0; poll < 3; poll += 1) {
    assert.deepEqual(await requestJson({ url: new URL(`http://${node}`), timeoutMs: 60_000, agent }), {});
  }
});
