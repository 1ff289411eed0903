/**
 * Keeps a list of the TCP connections of a node, so that they can be listed and closed, and so that the node can tell whether a client
 * reads its responses.
 */
import type { Socket } from 'node:net';
import type { Clock } from '../../../runtime/interface.ts';

/** Addresses that identify a connection, on every layer of it. */
export interface ConnectionAddresses {
  readonly remoteAddress?: string | undefined;
  readonly remotePort?: number | undefined;
  readonly localAddress?: string | undefined;
  readonly localPort?: number | undefined;
}

/** Same key for a TCP connection and the TLS or HTTP/2 session on top of it. */
export function connectionKey({ remoteAddress, remotePort, localAddress, localPort }: ConnectionAddresses): string {
  return `${remoteAddress} ${remotePort} ${localAddress} ${localPort}`;
}

/** The address of a client for people, with its port if that is known; empty if it has disconnected. */
export function addressText({ remoteAddress = '', remotePort }: ConnectionAddresses): string {
  const address = remoteAddress.replace(/^::ffff:(?=[\d.]+$)/, '');
  const host = address.includes(':') ? `[${address}]` : address;
  return address === '' || remotePort === undefined ? address : `${host}:${remotePort}`;
}

/** An open TCP connection. */
export interface Connection {
  readonly id: number;
  readonly socket: Socket;
  readonly address: string;
  readonly protocol: 'http' | 'grpc';
  /** By the monotonic clock, in milliseconds. */
  readonly openedAtMs: number;
  /** The last user of the connection; empty before a login. */
  user: string;
}

/** The TCP connections of a node. Only the TCP socket shows how many bytes were really sent; the TLS and HTTP/2 layers do not. */
export class Connections {
  readonly #clock: Clock;
  readonly #byKey = new Map<string, Connection>();
  /** Cache by the socket or session object of a request, because reading its addresses is slow. */
  readonly #bySocketOrSession = new WeakMap<ConnectionAddresses, Connection>();
  #lastId = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  add(socket: Socket, protocol: Connection['protocol']): void {
    const key = connectionKey(socket);
    this.#lastId += 1;
    const id = this.#lastId;
    const address = addressText(socket);
    const sinceMs = this.#clock.monotonicMs();
    this.#byKey.set(key, { id, socket, address, protocol, openedAtMs: sinceMs, user: '' });
    socket.once('close', () => this.#byKey.delete(key));
  }

  /** Records the user of a connection. */
  recordUser(ends: ConnectionAddresses, user: string): void {
    let connection = this.#bySocketOrSession.get(ends);
    if (connection === undefined) {
      connection = this.#byKey.get(connectionKey(ends));
      if (connection === undefined) {
        return;
      }
      this.#bySocketOrSession.set(ends, connection);
    }
    connection.user = user;
  }

  /** Oldest first. */
  get openConnections(): Iterable<Connection> {
    return this.#byKey.values();
  }

  /** Bytes sent to the peer; grows only while the peer reads. */
  sentBytes(ends: ConnectionAddresses): number {
    const socket = this.#byKey.get(connectionKey(ends))?.socket;
    return socket === undefined ? 0 : socket.bytesWritten - queuedBytes(socket);
  }

  disconnect(ends: ConnectionAddresses): void {
    this.#byKey.get(connectionKey(ends))?.socket.destroy();
  }
}

/**
 * Bytes that are written but not yet sent. This internal field is the only measure of progress within a large write; Node.js uses it, too,
 * to decide whether a connection is idle.
 */
function queuedBytes(socket: Socket): number {
  const { _handle: handle } = socket as { readonly _handle?: { readonly writeQueueSize?: number } | null };
  return handle?.writeQueueSize ?? 0;
}
