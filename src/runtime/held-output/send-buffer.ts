/**
 * A stream passes on its next write only when the last one has completed. If no held write completed, each part of a response would
 * therefore wait for a later hold than the part before it. So held output has a buffer that acts like the kernel's: a write completes while
 * there is room, and its data is still delivered after `destroy()`. Whatever does not complete at once runs unchanged when its turn has come.
 */
import { AsyncResource } from 'node:async_hooks';
import process from 'node:process';
import type { Hold } from './hold.ts';
import { type Callback, type Chunk, detachConnection, type Handle, type Socket } from './socket-internals.ts';

/** Size of the buffer of one socket, and of all of them together, in bytes. */
const maxSocketBytes = 1024 * 1024;
const maxTotalBytes = 64 * 1024 * 1024;

/** What each write counts for beyond its data, in bytes. */
const writeOverheadBytes = 256;

/** How long a destroyed socket delivers its buffer, in milliseconds. Linux gives up on a peer that does not read after about half of it. */
const lingerMs = 10 * 60_000;

/** The same for a transfer that was aborted under backpressure. It is shorter, because the process cannot end meanwhile. */
const abortedLingerMs = 30_000;

/** A write or the end of a socket. */
export interface Operation {
  readonly hold: Hold | undefined;
  /** Empty for the end. */
  readonly chunks: readonly Chunk[];
  /** Does it as Node.js would. */
  readonly run: (callback: Callback) => void;
  readonly callback: Callback;
  /** Whether it is a write that may be delivered after `destroy()`. */
  readonly mayBeBuffered?: boolean;
}

interface BufferedWrite {
  readonly hold: Hold | undefined;
  readonly data: Buffer;
}

export interface SendBufferOptions {
  /** Writes past the hooks. */
  readonly send: (socket: Socket, chunks: Chunk[], callback: Callback) => void;
  /** Called once, when the socket no longer needs this buffer. */
  readonly onLeft: () => void;
}

let totalBytes = 0;

/** Connections whose next write must reach the kernel, which reports their error. */
const broken = new WeakSet<Handle>();

/** The output of one socket that the kernel does not have yet, in order. */
export class SendBuffer {
  readonly #options: SendBufferOptions;
  /** After `destroy()`, the socket that has inherited the connection. */
  #socket: Socket;
  readonly #writes: BufferedWrite[] = [];
  /** It follows the buffered writes. A stream has at most one operation that has not completed. */
  #waiting: Operation | undefined;
  /** Includes the writes that are being sent. */
  #sizeBytes = 0;
  /** The data that `bytesWritten` must report, although the socket has not seen it. */
  readonly #unsent = { length: 0 };
  #isSending = false;
  #isClosed = false;
  /** Present once the program has destroyed the socket. */
  #linger: NodeJS.Timeout | undefined;

  constructor(socket: Socket, options: SendBufferOptions) {
    this.#socket = socket;
    this.#options = options;
  }

  /** Completes a write at once if there is room. */
  write(operation: Operation): void {
    const sizeBytes = byteLengthOf(operation.chunks);
    // Without a hold, only the peer is in the way, and a program may exit when the write has completed.
    if (operation.hold === undefined || !this.#hasRoom(sizeBytes) || broken.has(this.#socket._handle as Handle)) {
      return this.wait({ ...operation, mayBeBuffered: true });
    }
    this.#buffer(operation);
    this.#accept(operation.hold, sizeBytes);
    operation.callback();
  }

  /** Runs an operation when it is released, and the kernel has the buffered writes. */
  wait(operation: Operation): void {
    // Callbacks run code of the program, which must not happen in the middle of a release, nor in its asynchronous context.
    const callback: Callback = AsyncResource.bind((error) => process.nextTick(operation.callback, error));
    this.#waiting = { ...operation, callback };
    this.#accept(operation.hold, byteLengthOf(operation.chunks));
  }

  /** Call this before the socket is destroyed. What has completed is still delivered, unless the program resets the connection. */
  abandon(): void {
    const socket = this.#socket;
    const { length } = this.#unsent;
    const isKept = this.#bufferWaitingWrite();
    const isWhole = socket.writableLength === 0 || (isKept && !this.#isSending);
    if (this.#sizeBytes === 0 || socket.resetAndClosing === true || socket._handle === null) {
      this.#close();
    } else {
      // A program that exits when its server has closed must not cut off an answer. A transfer that is aborted anyway delays nothing.
      this.#socket = detachConnection(socket, { keepsServerOpen: isWhole });
      this.#linger = setTimeout(() => this.#close(), isWhole ? lingerMs : abortedLingerMs).unref();
      this.#failWaiting();
      this.#options.onLeft();
    }
    socket._pendingData = { length };
  }

  /**
   * Keeps the waiting write unless the peer is in its way. Without the gate it could have left by now, and `server.close()` destroys the
   * socket of each response that has ended. Returns whether it is kept.
   */
  #bufferWaitingWrite(): boolean {
    const waiting = this.#waiting;
    if (waiting?.mayBeBuffered !== true) {
      return false;
    }
    const sizeBytes = byteLengthOf(waiting.chunks);
    const isKept = this.#isSending ? this.#hasRoom(sizeBytes) : fitsInTotal(sizeBytes);
    if (isKept) {
      this.#buffer(waiting);
    }
    return isKept;
  }

  #hasRoom(dataBytes: number): boolean {
    return this.#sizeBytes + dataBytes + writeOverheadBytes <= maxSocketBytes && fitsInTotal(dataBytes);
  }

  #buffer({ hold, chunks }: Operation): void {
    const data = copyOf(chunks);
    this.#count(data.length + writeOverheadBytes);
    this.#writes.push({ hold, data });
  }

  #accept(hold: Hold | undefined, sizeBytes: number): void {
    this.#unsent.length += sizeBytes;
    this.#socket._pendingData = this.#unsent;
    this.#socket._unrefTimer();
    hold?.listeners.add(this.#advance);
    this.#advance();
  }

  #count(sizeBytes: number): void {
    this.#sizeBytes += sizeBytes;
    totalBytes += sizeBytes;
  }

  readonly #advance = (): void => {
    if (this.#isClosed || this.#isSending) {
      return;
    }
    const state = stateOf(this.#writes[0] ?? this.#waiting);
    if (typeof state !== 'string') {
      this.#fail(state);
    } else if (state === 'released' && this.#writes.length > 0) {
      this.#sendReleased();
    } else if (state === 'released') {
      this.#finish();
    }
  };

  /** Sends with one call, so that a process that exits right after a release has sent everything that the kernel takes. */
  #sendReleased(): void {
    const heldAt = this.#writes.findIndex((write) => stateOf(write) !== 'released');
    const writes = this.#writes.splice(0, heldAt < 0 ? this.#writes.length : heldAt);
    const chunks = writes.map(({ data }): Chunk => ({ chunk: data, encoding: 'buffer' }));
    const dataBytes = byteLengthOf(chunks);
    this.#isSending = true;
    this.#unsent.length -= dataBytes;
    this.#options.send(this.#socket, chunks, (error) =>
      this.#onSent(dataBytes + writes.length * writeOverheadBytes, error),
    );
    if (!this.#isClosed) {
      this.#socket._pendingData = this.#unsent;
    }
  }

  #onSent(sizeBytes: number, error: Error | null | undefined): void {
    if (this.#isClosed) {
      return;
    }
    this.#isSending = false;
    this.#count(-sizeBytes);
    // The kernel reports a broken connection to the next read or write. A socket that has read to its end notices only in the latter.
    if (error) {
      if (!this.#socket.readableEnded || this.#socket._handle === null) {
        return this.#fail(error);
      }
      broken.add(this.#socket._handle);
    }
    this.#advance();
  }

  #finish(): void {
    const waiting = this.#waiting;
    this.#waiting = undefined;
    this.#close();
    waiting?.run(waiting.callback);
  }

  #fail(error: Error): void {
    this.#failWaiting(error);
    this.#close();
    this.#socket.destroy(error);
  }

  #failWaiting(error?: Error): void {
    this.#waiting?.callback(error ?? cancelledError());
    this.#waiting = undefined;
  }

  /** Drops what is left. */
  #close(): void {
    this.#isClosed = true;
    this.#writes.length = 0;
    this.#count(-this.#sizeBytes);
    this.#failWaiting();
    this.#socket._pendingData = null;
    if (this.#linger === undefined) {
      this.#options.onLeft();
    } else {
      clearTimeout(this.#linger);
      this.#socket.destroy();
    }
  }
}

function fitsInTotal(dataBytes: number): boolean {
  return totalBytes + dataBytes + writeOverheadBytes <= maxTotalBytes;
}

function stateOf(output: Pick<Operation, 'hold'> | undefined): Hold['state'] {
  return output?.hold?.state ?? 'released';
}

function byteLengthOf(chunks: readonly Chunk[]): number {
  return chunks.reduce((sum, { chunk, encoding }) => sum + Buffer.byteLength(chunk, encoding as BufferEncoding), 0);
}

/** A program may reuse a buffer when its write has completed. */
function copyOf(chunks: readonly Chunk[]): Buffer {
  return Buffer.concat(
    chunks.map(({ chunk, encoding }) =>
      typeof chunk === 'string' ? Buffer.from(chunk, encoding as BufferEncoding) : chunk,
    ),
  );
}

/** What Node.js reports for a write that `destroy()` has interrupted. */
function cancelledError(): Error {
  return Object.assign(new Error('write ECANCELED'), { code: 'ECANCELED', syscall: 'write' });
}
