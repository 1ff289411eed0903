/** Holds the datagrams of each UDP socket of this thread. The hook is on the native handle, so Node.js checks, binds and resolves as usual. */
import type { Socket } from 'node:dgram';
import process from 'node:process';
import type { Hold, TakeHold } from './hold.ts';
import { symbolProperty } from './socket-internals.ts';

/** Maximum number of held datagrams. Further ones are dropped, as by a full network. */
const maxDatagrams = 1_000;

/** It has functions only if the program has given a callback. */
interface SendRequest {
  list: readonly ArrayBufferView[];
  readonly callback?: (error: Error) => void;
  /** Takes the number of an error, or 0. */
  readonly oncomplete?: (status: number, sentBytes: number) => void;
}

/** Returns the number of an error, 0 if the request completes later, or one more than the number of bytes that it has sent. */
type Send = (this: object, request: SendRequest, list: SendRequest['list'], ...rest: unknown[]) => number;

export function holdDatagrams(takeHold: TakeHold): void {
  const dgram = process.getBuiltinModule('node:dgram');
  const probe = dgram.createSocket('udp4');
  const prototype: Record<'send' | 'send6', Send> = Object.getPrototypeOf(handleOf(probe));
  probe.close();
  /** The hold of the last datagram of each handle. */
  const lastHolds = new WeakMap<object, Hold>();
  let heldCount = 0;
  for (const name of ['send', 'send6'] as const) {
    const send = prototype[name];
    prototype[name] = function (request, list, ...rest) {
      const hold = takeHold();
      if (hold === undefined) {
        return send.call(this, request, list, ...rest);
      }
      if (heldCount >= maxDatagrams) {
        fail(request, new Error(`more than ${maxDatagrams} datagrams wait at the output gate`));
        return 0;
      }
      heldCount += 1;
      // Node.js usually sends at once, so programs reuse their buffers.
      request.list = list.map(({ buffer, byteOffset, byteLength }) =>
        Buffer.copyBytesFrom(new Uint8Array(buffer, byteOffset, byteLength)),
      );
      lastHolds.set(this, hold);
      hold.listeners.add(() => {
        heldCount -= 1;
        settle(hold, request, () => send.call(this, request, request.list, ...rest));
      });
      return 0;
    };
  }
  delayClose(dgram.Socket.prototype, lastHolds);
}

/** Lets a socket send its held datagrams before it closes. */
function delayClose(prototype: Socket, lastHolds: WeakMap<object, Hold>): void {
  const { close } = prototype;
  prototype.close = function (this: Socket, callback) {
    const hold = lastHolds.get(handleOf(this) ?? this);
    if (hold?.state !== 'held') {
      return close.call(this, callback);
    }
    hold.listeners.add(() => {
      if (handleOf(this) !== null) {
        close.call(this);
      }
    });
    return callback === undefined ? this : this.once('close', callback);
  };
}

/** Null once the socket is closed. */
function handleOf(socket: Socket): object | null {
  return (symbolProperty(socket, 'state symbol') as { readonly handle: object | null }).handle;
}

function settle({ state }: Hold, request: SendRequest, send: () => number): void {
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
