/**
 * Holds the output of each `net.Socket` of this thread, and with it that of TLS, HTTP/1 and WebSocket.
 *
 * A stream passes on its next write only when the last one has completed. If a held write did not complete, each part of a response would
 * therefore wait for a later hold than the part before it. Instead, the queue of a socket acts like the kernel's send buffer: a write
 * completes while there is room, and its data is still sent after `destroy()`.
 */
import net from 'node:net';
import process from 'node:process';
import type { Hold, TakeHold } from './hold.ts';

/** Writes complete only when they are sent if more than this is queued for their socket, or for all sockets, in bytes. */
const maxSocketBytes = 1024 * 1024;
const maxTotalBytes = 64 * 1024 * 1024;

/** What each write counts for beyond its data, in bytes. */
const writeOverheadBytes = 256;

/** How long a destroyed socket stays open for a peer that does not read the queued data, in milliseconds. */
const lingerMs = 30_000;

type Callback = (error?: Error | null) => void;
type SocketMethods = Required<Pick<net.Socket, '_write' | '_writev' | '_final' | '_destroy'>>;

interface Chunk {
  readonly chunk: string | Uint8Array;
  readonly encoding: BufferEncoding;
}

interface QueuedWrite {
  readonly hold: Hold | undefined;
  readonly chunks: readonly Chunk[];
  readonly sizeBytes: number;
  /** Undefined if the write has completed already. */
  readonly callback: Callback | undefined;
}

interface Destruction {
  readonly error: Error | null;
  readonly callback: Callback;
  readonly timer: NodeJS.Timeout;
}

/** Only sockets with output that is not sent yet have a queue. */
const queues = new Map<net.Socket, SocketQueue>();
let totalBytes = 0;

/** Replaces the methods through which streams write to sockets. The standard streams are not held. */
export function holdSockets(takeHold: TakeHold): void {
  const prototype = net.Socket.prototype as SocketMethods;
  const { _write, _writev, _final, _destroy } = prototype;
  const original = { _write, _writev, _final, _destroy };
  const queueOf = (socket: net.Socket): SocketQueue | undefined => {
    if (!queues.has(socket) && takeHold() !== undefined && Reflect.get(socket, '_isStdio') !== true) {
      queues.set(socket, new SocketQueue(socket, original, takeHold));
    }
    return queues.get(socket);
  };
  prototype._write = function (this: net.Socket, chunk, encoding, callback) {
    const queue = queueOf(this);
    return queue ? queue.write([{ chunk, encoding }], callback) : _write.call(this, chunk, encoding, callback);
  };
  prototype._writev = function (this: net.Socket, chunks, callback) {
    const queue = queueOf(this);
    return queue ? queue.write(chunks, callback) : _writev.call(this, chunks, callback);
  };
  prototype._final = function (this: net.Socket, callback) {
    const queue = queueOf(this);
    return queue ? queue.end(callback) : _final.call(this, callback);
  };
  prototype._destroy = function (this: net.Socket, error, callback) {
    const queue = queues.get(this);
    return queue ? queue.destroy(error, callback) : _destroy.call(this, error, callback);
  };
  // TLS that starts on a used socket reads this length, and would otherwise send its handshake before the queued data.
  Object.defineProperty(prototype, 'writableLength', {
    configurable: true,
    get(this: net.Socket): number {
      const buffered = Reflect.get(Object.getPrototypeOf(prototype), 'writableLength', this);
      return Math.max(buffered, queues.get(this)?.sizeBytes ?? 0);
    },
  });
}

export function hasHeldOutput(socket: net.Socket): boolean {
  return queues.has(socket);
}

/** The output of one socket, in order. */
class SocketQueue {
  readonly #socket: net.Socket;
  readonly #original: SocketMethods;
  readonly #takeHold: TakeHold;
  readonly #writes: QueuedWrite[] = [];
  #end: { readonly hold: Hold | undefined; readonly callback: Callback } | undefined;
  #destruction: Destruction | undefined;
  #isSending = false;
  #isClosed = false;
  /** Includes the writes that are being sent. */
  sizeBytes = 0;

  constructor(socket: net.Socket, original: SocketMethods, takeHold: TakeHold) {
    this.#socket = socket;
    this.#original = original;
    this.#takeHold = takeHold;
  }

  write(chunks: readonly Chunk[], callback: Callback): void {
    const dataBytes = chunks.reduce((sum, { chunk, encoding }) => sum + Buffer.byteLength(chunk, encoding), 0);
    const sizeBytes = dataBytes + writeOverheadBytes;
    this.#count(sizeBytes);
    const hasRoom = this.sizeBytes <= maxSocketBytes && totalBytes <= maxTotalBytes;
    // An empty write is how Node.js itself waits until earlier ones are sent. Without a connection, `destroy()` would drop the data.
    const completes = hasRoom && dataBytes > 0 && !this.#socket.connecting;
    this.#writes.push({
      hold: this.#awaitHold(),
      chunks: completes ? chunks.map(copyOf) : [...chunks],
      sizeBytes,
      callback: completes ? undefined : callback,
    });
    this.#advance();
    if (completes) {
      callback();
    }
  }

  end(callback: Callback): void {
    this.#end = { hold: this.#awaitHold(), callback };
    this.#advance();
  }

  destroy(error: Error | null, callback: Callback): void {
    this.#destruction = { error, callback, timer: setTimeout(() => this.#close(), lingerMs) };
    Reflect.get(this.#socket, '_handle')?.readStop();
    if (this.#socket.pending) {
      this.#close();
    } else {
      this.#advance();
    }
  }

  #awaitHold(): Hold | undefined {
    const hold = this.#takeHold();
    hold?.listeners.add(this.#advance);
    return hold;
  }

  #count(sizeBytes: number): void {
    this.sizeBytes += sizeBytes;
    totalBytes += sizeBytes;
  }

  readonly #advance = (): void => {
    if (!this.#isClosed && !this.#isSending) {
      this.#sendReleased();
    }
    if (this.#isClosed) {
      return;
    }
    const state = stateOf(this.#writes[0] ?? this.#end);
    if (typeof state !== 'string') {
      this.#close(state);
    } else if (state === 'released' && (!this.#isSending || this.#destruction?.error)) {
      this.#close();
    }
  };

  /** Sends with one call, so that a process that exits right after a release has sent everything that the kernel takes. */
  #sendReleased(): void {
    const heldAt = this.#writes.findIndex((write) => stateOf(write) !== 'released');
    const writes = this.#writes.splice(0, heldAt < 0 ? this.#writes.length : heldAt);
    if (writes.length > 0) {
      const chunks = Object.assign(
        writes.flatMap((write) => write.chunks),
        { allBuffers: false },
      );
      this.#isSending = true;
      this.#original._writev.call(this.#socket, chunks, (error) => this.#onSent(writes, error));
    }
  }

  #onSent(writes: readonly QueuedWrite[], error: Error | null | undefined): void {
    this.#isSending = false;
    complete(writes, error);
    if (this.#isClosed) {
      return;
    }
    if (error) {
      this.#close(error);
    } else {
      this.#count(-writes.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0));
      this.#advance();
    }
  }

  /** Drops what is left, and returns the socket to its own methods. */
  #close(error?: Error): void {
    const socket = this.#socket;
    const dropped = [...this.#writes.splice(0), ...(this.#end ? [this.#end] : [])];
    this.#isClosed = true;
    this.#count(-this.sizeBytes);
    queues.delete(socket);
    for (const { hold } of dropped) {
      hold?.listeners.delete(this.#advance);
    }
    if (this.#destruction !== undefined) {
      clearTimeout(this.#destruction.timer);
      this.#original._destroy.call(socket, this.#destruction.error, this.#destruction.callback);
      complete(dropped, error ?? this.#destruction.error ?? new Error('the socket was destroyed'));
    } else if (error !== undefined) {
      socket.destroy(error);
      complete(dropped, error);
    } else if (this.#end !== undefined) {
      this.#original._final.call(socket, this.#end.callback);
    }
  }
}

function stateOf(output: Pick<QueuedWrite, 'hold'> | undefined): Hold['state'] {
  return output?.hold?.state ?? 'released';
}

/** A program may reuse a buffer when its write has completed. */
function copyOf({ chunk, encoding }: Chunk): Chunk {
  return { chunk: typeof chunk === 'string' ? chunk : Buffer.from(chunk), encoding };
}

/** Callbacks run code of the program, which must not happen in the middle of a release. */
function complete(writes: readonly Pick<QueuedWrite, 'callback'>[], error: Error | null | undefined): void {
  for (const { callback } of writes) {
    if (callback !== undefined) {
      process.nextTick(callback, error);
    }
  }
}
