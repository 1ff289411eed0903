/**
 * An HTTP/2 session that was connected before the hooks writes to a native handle, and cannot be moved to the adapter of held-http2.ts.
 * `fetch()` keeps such a session for each server. So nothing may be provisional while one of its streams is open.
 */
import type { Http2Session, Http2Stream } from 'node:http2';
import type { Socket } from 'node:net';
import process from 'node:process';
import type { SuspendGate } from './hold.ts';
import { symbolProperty } from './socket-internals.ts';

/** Node.js publishes to these channels before it sends anything for the event. */
const streamChannels = [
  'http2.client.stream.created',
  'http2.client.stream.bodyChunkSent',
  'http2.server.stream.created',
  'http2.server.stream.finish',
];

export interface EarlierSessionsOptions {
  readonly Session: new () => Http2Session;
  readonly isAdapted: (session: Http2Session) => boolean;
  readonly suspendGate: SuspendGate;
}

/** Suspends the gate for each open stream of a session that is not adapted, from now on. */
export function watchEarlierSessions({ Session, isAdapted, suspendGate }: EarlierSessionsOptions): void {
  const watched = new WeakSet<Http2Stream>();
  const watch = (stream: Http2Stream) => {
    const { session } = stream;
    if (session === undefined || session.connecting || isAdapted(session) || watched.has(stream)) {
      return;
    }
    watched.add(stream);
    try {
      const suspension = suspendGate();
      stream.once('close', () => suspension[Symbol.dispose]());
    } catch (error) {
      // Nothing else keeps the session from sending its pending frames.
      (symbolProperty(session, 'socket') as Socket).destroy(error as Error);
    }
  };
  const { subscribe } = process.getBuiltinModule('node:diagnostics_channel');
  for (const name of streamChannels) {
    subscribe(name, (message) => watch((message as { readonly stream: Http2Stream }).stream));
  }
  for (const owner of Reflect.get(process, '_getActiveHandles').call(process)) {
    for (const stream of sessionsOf(owner, Session).flatMap(openStreamsOf)) {
      watch(stream);
    }
  }
}

/** The session of a socket, and those of its server. A server with TLS shows only the sockets below it. */
function sessionsOf(owner: { readonly _server?: object | null }, Session: new () => Http2Session): Http2Session[] {
  // The key under which a socket has its session is not reliable.
  const values = Reflect.ownKeys(owner).map((key) => Object.getOwnPropertyDescriptor(owner, key)?.value);
  const ofServer = symbolProperty(owner._server ?? owner, 'sessions') as Set<Http2Session> | undefined;
  return [...values.filter((value) => value instanceof Session), ...(ofServer ?? [])];
}

function openStreamsOf(session: Http2Session): Http2Stream[] {
  const { streams } = symbolProperty(session, 'state') as { readonly streams: Map<number, Http2Stream> };
  return [...streams.values()];
}
