/** Holds the datagrams of each UDP socket of this thread. The hook is on the native handle, so Node.js checks, binds and resolves as usual. */
import { AsyncResource } from 'node:async_hooks';
import type { Socket } from 'node:dgram';
import process from 'node:process';
import type { Hold, SuspendGate, TakeHold } from './hold.ts';
import { symbolProperty } from './socket-internals.ts';

/** Maximum number of held datagrams. Further ones are dropped, as by a full network. */
const maxDatagrams = 1_000;

/** The methods that change whether, where or how a socket sends, and so must not overtake its datagrams. */
const changingMethods = [
  'close',
  'connect',
  'disconnect',
  'setBroadcast',
  'setTTL',
  'setMulticastTTL',
  'setMulticastInterface',
  'setMulticastLoopback',
] as const;

/** It has functions only if the program has given a callback. */
interface SendRequest {
  list: readonly ArrayBufferView[];
  readonly callback?: (error: Error) => void;
  /** Takes the number of an error, or 0. */
  readonly oncomplete?: (status: number, sentBytes: number) => void;
}

/** Returns the number of an error, 0 if the request completes later, or one more than the number of bytes that it has sent. */
type Send = (this: UdpHandle, request: SendRequest, list: SendRequest['list'], ...rest: unknown[]) => number;

interface UdpHandle {
  send: Send;
  send6: Send;
}

/** The held datagrams, with their handles. */
const held = new Map<SendRequest, UdpHandle>();

export function holdDatagrams(takeHold: TakeHold, suspendGate: SuspendGate): void {
  const dgram = process.getBuiltinModule('node:dgram');
  const probe = dgram.createSocket('udp4');
  const handles: UdpHandle = Object.getPrototypeOf(handleOf(probe));
  probe.close();
  handles.send = holding(handles.send, takeHold);
  handles.send6 = holding(handles.send6, takeHold);
  const { prototype } = dgram.Socket;
  precede(prototype, 'send', (handle) => {
    // The handle of an IPv6 socket has a copy of that method, which may be older than the hook.
    if (Object.hasOwn(handle, 'send')) {
      handle.send = handles.send6;
    }
  });
  for (const name of changingMethods) {
    precede(prototype, name, (handle) => flush(handle, suspendGate));
  }
}

function holding(send: Send, takeHold: TakeHold): Send {
  return function (request, list, ...rest) {
    const hold = takeHold();
    if (hold === undefined) {
      return send.call(this, request, list, ...rest);
    }
    if (held.size >= maxDatagrams) {
      fail(request, new Error(`more than ${maxDatagrams} datagrams wait at the output gate`));
      return 0;
    }
    // Node.js usually sends at once, so programs reuse their buffers.
    request.list = list.map((view) =>
      Buffer.copyBytesFrom(new Uint8Array(view.buffer, view.byteOffset, view.byteLength)),
    );
    held.set(request, this);
    const sendNow = () => send.call(this, request, request.list, ...rest);
    hold.listeners.add(AsyncResource.bind(() => settle(hold, request, sendNow)));
    return 0;
  };
}

/** Runs an action before each call of a method of an open socket. */
function precede(prototype: Socket, name: keyof Socket, action: (handle: UdpHandle) => void): void {
  const method = Reflect.get(prototype, name) as () => unknown;
  Reflect.set(prototype, name, function (this: Socket, ...parameters: unknown[]): unknown {
    const handle = handleOf(this);
    if (handle !== null) {
      action(handle);
    }
    return Reflect.apply(method, this, parameters);
  });
}

/** Null once the socket is closed. */
function handleOf(socket: Socket): UdpHandle | null {
  return (symbolProperty(socket, 'state symbol') as { readonly handle: UdpHandle | null }).handle;
}

/** Blocks until the datagrams of a handle have left, or drops them. */
function flush(handle: UdpHandle, suspendGate: SuspendGate): void {
  const requests = [...held.keys()].filter((request) => held.get(request) === handle);
  try {
    if (requests.length > 0) {
      suspendGate()[Symbol.dispose]();
    }
  } catch (error) {
    for (const request of requests) {
      if (held.delete(request)) {
        fail(request, error as Error);
      }
    }
  }
}

function settle({ state }: Hold, request: SendRequest, send: () => number): void {
  if (!held.delete(request)) {
    return;
  }
  if (typeof state !== 'string') {
    return fail(request, state);
  }
  const result = send();
  if (result !== 0) {
    process.nextTick(() => request.oncomplete?.(Math.min(result, 0), result - 1));
  }
}

function fail({ callback }: SendRequest, error: Error): void {
  process.nextTick(() => callback?.(error));
}
