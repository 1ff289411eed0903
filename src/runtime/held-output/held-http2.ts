/**
 * An HTTP/2 session writes to the native handle of its socket, past the methods that held-sockets.ts replaces. For sessions on ordinary
 * streams, Node.js has an adapter that calls `write()` instead. This module puts that adapter between each session and its socket.
 */
import type { Http2Session, Http2Stream } from 'node:http2';
import type { Socket } from 'node:net';
import process from 'node:process';
import { Duplex } from 'node:stream';

/** Node.js publishes to these channels before it sends anything for the event. */
const streamChannels = [
  'http2.client.stream.created',
  'http2.client.stream.bodyChunkSent',
  'http2.server.stream.created',
  'http2.server.stream.finish',
];

type StreamAdapter = new (stream: Duplex) => Socket;

/**
 * Makes all later sessions write through their sockets.
 * @param onEarlierSession called before a session is used that was connected earlier, and cannot be changed
 * @throws Error if the internals of Node.js are not as expected
 */
export function holdHttp2(onEarlierSession: () => void): void {
  const adapted = new WeakSet<Http2Session>();
  const { prototype, Adapter, Session } = withProbe((session) => ({
    prototype: Object.getPrototypeOf(internal(session, 'kHandle')),
    Adapter: Object.getPrototypeOf(session.socket).constructor as StreamAdapter,
    Session: Object.getPrototypeOf(session.constructor) as new () => Http2Session,
  }));
  const { consume } = prototype;
  prototype.consume = function (this: object, handle: object): void {
    const socket = internal(handle, 'owner_symbol') as Socket;
    // The session gets errors from the socket itself.
    const adapter = socket instanceof Adapter ? socket : new Adapter(socket).on('error', () => {});
    consume.call(this, Reflect.get(adapter, '_handle'));
    adapted.add(internal(this, 'owner_symbol') as Http2Session);
  };
  try {
    if (Adapter.name !== 'JSStreamSocket' || !withProbe((session) => adapted.has(session))) {
      throw new Error('HTTP/2 bypasses the hook');
    }
  } catch (error) {
    prototype.consume = consume;
    throw error;
  }
  const check = (session: Http2Session | undefined) => {
    if (session !== undefined && !session.connecting && !session.destroyed && !adapted.has(session)) {
      onEarlierSession();
    }
  };
  const { subscribe } = process.getBuiltinModule('node:diagnostics_channel');
  for (const name of streamChannels) {
    subscribe(name, (message) => check((message as { readonly stream: Http2Stream }).stream.session));
  }
  for (const owner of Reflect.get(process, '_getActiveHandles').call(process)) {
    // The key under which a socket has its session is not reliable.
    const values = Reflect.ownKeys(owner).map((key) => Object.getOwnPropertyDescriptor(owner, key)?.value);
    check(values.find((value) => value instanceof Session));
  }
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

/** Reads a property that Node.js keeps under a symbol which it does not export. */
function internal(object: object, description: string): unknown {
  const key = Object.getOwnPropertySymbols(object).find((symbol) => symbol.description === description);
  return key && Reflect.get(object, key);
}
