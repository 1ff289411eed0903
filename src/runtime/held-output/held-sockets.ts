/**
 * Holds the output of each `net.Socket` of this thread, and with it that of TLS, HTTP/1 and WebSocket. The hooks are below the stream, so
 * its counters and events stay those of Node.js.
 */
import net from 'node:net';
import process from 'node:process';
import type { Hold, TakeHold } from './hold.ts';
import { SendBuffer } from './send-buffer.ts';
import { type Callback, type Chunk, hasNativeConnection, type Socket, type TlsSocket } from './socket-internals.ts';

/** Only sockets with output that the kernel does not have yet are listed. */
const buffers = new Map<net.Socket, SendBuffer>();

/** The TLS socket that runs on a socket. */
const socketsAbove = new WeakMap<Socket, Socket>();

/** Replaces the methods through which streams write to sockets. The standard streams are not held. */
export function holdSockets(takeHold: TakeHold): void {
  const prototype = net.Socket.prototype as Socket;
  const { _writeGeneric, _final, _destroy } = prototype;
  const send = (socket: Socket, chunks: Chunk[], callback: Callback) =>
    _writeGeneric.call(socket, true, chunks, '', callback);
  // A socket that is connecting repeats the call when it has its connection.
  const isExempt = (socket: Socket) => socket.connecting || socket._isStdio === true;
  const bufferFor = (socket: Socket, hold: Hold | undefined) =>
    hold === undefined ? buffers.get(socket) : buffers.getOrInsertComputed(socket, () => newBuffer(socket, send));

  prototype._writeGeneric = function (this: Socket, isList, data, encoding, callback) {
    const hold = isExempt(this) ? undefined : takeHold();
    const buffer = bufferFor(this, hold);
    if (buffer === undefined) {
      return _writeGeneric.call(this, isList, data, encoding, callback);
    }
    const chunks = (isList ? data : [{ chunk: data, encoding }]) as Chunk[];
    const run = (done: Callback) => _writeGeneric.call(this, isList, data, encoding, done);
    const operation = { hold, chunks, run, callback };
    return mayCompleteEarly(this) ? buffer.write(operation) : buffer.wait(operation);
  };
  prototype._final = function (this: Socket, callback) {
    const hold = isExempt(this) ? undefined : takeHold();
    const buffer = bufferFor(this, hold);
    const run = (done: Callback) => _final.call(this, done);
    return buffer === undefined ? run(callback) : buffer.wait({ hold, chunks: [], run, callback });
  };
  prototype._destroy = function (this: Socket, error, callback) {
    const buffered = bufferedSocketOn(this);
    if (buffered !== undefined) {
      buffers.get(buffered)?.abandon();
    }
    _destroy.call(this, error, callback);
    buffered?.destroy();
  };
  delayHandshakes();
}

export function hasHeldOutput(socket: net.Socket): boolean {
  return buffers.has(socket);
}

function newBuffer(socket: Socket, send: (socket: Socket, chunks: Chunk[], callback: Callback) => void): SendBuffer {
  // TLS may have started before the hooks were installed.
  for (let above = socket; above._parent; above = above._parent) {
    socketsAbove.set(above._parent, above);
  }
  return new SendBuffer(socket, { send, onLeft: () => buffers.delete(socket) });
}

/**
 * A write that has completed is delivered even after `destroy()`. That must not happen to one that precedes the handshake of TLS, whose peer
 * may turn out to have a wrong certificate. And TLS that starts on a used socket takes a completed write for a sent one.
 */
function mayCompleteEarly(socket: Socket): boolean {
  return socket._secureEstablished !== false && !socketsAbove.has(socket) && hasNativeConnection(socket);
}

/** The lowest socket with a buffer among one and those that run on it. Destroying a socket ends those too. */
function bufferedSocketOn(socket: Socket | undefined): Socket | undefined {
  return socket === undefined || buffers.has(socket) ? socket : bufferedSocketOn(socketsAbove.get(socket));
}

/** TLS that starts on a used socket waits for the writes that have not completed. This makes it wait for the buffered ones too. */
function delayHandshakes(): void {
  const prototype = process.getBuiltinModule('node:tls').TLSSocket.prototype as unknown as TlsSocket;
  const { _wrapHandle } = prototype;
  prototype._wrapHandle = function (this: TlsSocket, below, handle, hasActiveWrite) {
    if (below !== null) {
      socketsAbove.set(below, this);
    }
    if (below === null || hasActiveWrite || !buffers.has(below)) {
      return _wrapHandle.call(this, below, handle, hasActiveWrite);
    }
    const secure = _wrapHandle.call(this, below, handle, true);
    below.write('', (error) => (error ? this.destroy(error) : this._handle?.writesIssuedByPrevListenerDone?.()));
    return secure;
  };
}
