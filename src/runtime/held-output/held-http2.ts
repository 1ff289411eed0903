/**
 * An HTTP/2 session writes to the native handle of its socket, past the methods that held-sockets.ts replaces. For sessions on ordinary
 * streams, Node.js has an adapter that calls `write()` instead. This module puts that adapter between each session and its socket.
 */
import type { Http2Session } from 'node:http2';
import type { Socket } from 'node:net';
import process from 'node:process';
import { Duplex } from 'node:stream';
import { watchEarlierSessions } from './earlier-sessions.ts';
import type { SuspendGate } from './hold.ts';
import { symbolProperty } from './socket-internals.ts';

type StreamAdapter = new (stream: Duplex) => Socket;

/**
 * Makes all later sessions write through their sockets.
 * @param suspendGate for the sessions that were connected earlier
 * @throws Error if the internals of Node.js are not as expected
 */
export function holdHttp2(suspendGate: SuspendGate): void {
  const adapted = new WeakSet<Http2Session>();
  const { prototype, Adapter, Session } = withProbe((session) => ({
    prototype: Object.getPrototypeOf(symbolProperty(session, 'kHandle')),
    Adapter: Object.getPrototypeOf(session.socket).constructor as StreamAdapter,
    Session: Object.getPrototypeOf(session.constructor) as new () => Http2Session,
  }));
  const { consume } = prototype;
  prototype.consume = function (this: object, handle: object): void {
    const socket = symbolProperty(handle, 'owner_symbol') as Socket;
    // The session gets errors from the socket itself.
    const adapter = socket instanceof Adapter ? socket : new Adapter(socket).on('error', () => {});
    consume.call(this, Reflect.get(adapter, '_handle'));
    adapted.add(symbolProperty(this, 'owner_symbol') as Http2Session);
  };
  try {
    if (Adapter.name !== 'JSStreamSocket' || !withProbe((session) => adapted.has(session))) {
      throw new Error('HTTP/2 bypasses the hook');
    }
  } catch (error) {
    prototype.consume = consume;
    throw error;
  }
  watchEarlierSessions({ Session, isAdapted: (session) => adapted.has(session), suspendGate });
}

/** Inspects a session that is connected to nothing. */
function withProbe<Result>(inspect: (session: Http2Session) => Result): Result {
  const stream = new Duplex({ read: () => {}, write: (_chunk, _encoding, callback) => callback() });
  const session = process.getBuiltinModule('node:http2').performServerHandshake(stream);
  try {
    return inspect(session);
  } finally {
    session.on('error', () => {}).destroy();
  }
}
