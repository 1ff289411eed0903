/** Connects the two sides over the transport of their plan. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import net from 'node:net';
import path from 'node:path';
import tls from 'node:tls';
import type { Side } from './side.ts';

export const host = '127.0.0.1';

export type Address = { readonly path: string } | { readonly host: string; readonly port: number };

/** Listens, and tells the other side where. */
export async function listen(side: Side, server: net.Server): Promise<void> {
  server.on('connection', (socket) => side.defer(() => socket.destroy()));
  side.defer(() => server.close());
  const isUnix = side.plan.transport === 'unix';
  await once(server.listen(isUnix ? { path: path.join(side.folder, 's') } : { host, port: 0 }), 'listening');
  const bound = server.address() as string | net.AddressInfo;
  side.tell('address', typeof bound === 'string' ? { path: bound } : { host, port: bound.port });
}

/** Returns a socket that is still connecting. */
export function dial(side: Side, address: Address, options: tls.ConnectionOptions & net.SocketConstructorOpts = {}) {
  const all = { ...address, allowHalfOpen: options.allowHalfOpen ?? false };
  const socket =
    side.plan.transport === 'tls' ? tls.connect({ ...options, ...all, ca: side.tls.ca }) : net.connect(all);
  side.defer(() => socket.on('error', () => {}).destroy());
  return socket;
}

export async function accept(side: Side, { allowHalfOpen = true } = {}): Promise<net.Socket> {
  const isSecure = side.plan.transport === 'tls';
  const { cert, key } = side.tls;
  const server = isSecure ? tls.createServer({ cert, key, allowHalfOpen }) : net.createServer({ allowHalfOpen });
  const [[socket]] = await Promise.all([
    once(server, isSecure ? 'secureConnection' : 'connection'),
    listen(side, server),
  ]);
  return socket;
}

/**
 * Returns a socket on which the peer has greeted the program. The program has then read all of the handshake: closing a socket with
 * unread input would reset the connection, and lose output even without the gate.
 */
export async function connect(side: Side, { allowHalfOpen = true } = {}): Promise<net.Socket> {
  const plain = side.isServer
    ? await accept(side, { allowHalfOpen })
    : dial(side, await side.hear('address'), { allowHalfOpen });
  const socket = side.plan.transport.startsWith('starttls') ? await startTls(side, plain) : plain;
  if (side.name === 'peer') {
    await expect(socket, 'hello');
    socket.write('welcome');
  } else {
    socket.write('hello');
    await expect(socket, 'welcome');
  }
  return socket;
}

/** Whoever writes the last plain text starts TLS at once, while that text may still be held. */
async function startTls(side: Side, socket: net.Socket): Promise<tls.TLSSocket> {
  const { cert, key, ca } = side.tls;
  const hasAnswer = side.plan.transport === 'starttls';
  if (side.isServer) {
    await expect(socket, 'STARTTLS');
    side.commit();
    if (hasAnswer) {
      socket.write('go ahead');
    }
    return new tls.TLSSocket(socket, { isServer: true, cert, key });
  }
  if (socket.connecting) {
    await once(socket, 'connect');
  }
  side.commit();
  socket.write('STARTTLS');
  if (hasAnswer) {
    await expect(socket, 'go ahead');
  }
  return tls.connect({ socket, host, ca });
}

/** Reads exactly this text, and leaves the socket paused. */
async function expect(socket: net.Socket, text: string): Promise<void> {
  let bytes = socket.read(text.length);
  while (bytes === null) {
    await once(socket, 'readable');
    bytes = socket.read(text.length);
  }
  assert.equal(String(bytes), text);
}
