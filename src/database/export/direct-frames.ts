/**
 * The wire format of a direct connection: a socket between the writer thread of a primary and a replica, which bypasses gRPC so that
 * writes are acknowledged sooner (docs/internals/replication-protocol.md). Each frame has its length in four bytes, then its content. All numbers
 * are little endian.
 */
import type { Socket } from 'node:net';
import { QuorateError } from '../../errors/interface.ts';
import type { RecordTrace } from '../writer/write-trace.ts';

/** Size of each half of the secret that the primary sends over gRPC, in bytes. Each side authenticates with one half in its first frame. */
export const secretHalfBytes = 16;

/** Maximum size of the records in a frame, in bytes; larger ones are sent over gRPC. */
export const maxDirectRecordBytes = 1024 * 1024;

/** Maximum size of the content of a frame that a replica accepts, in bytes: records, and traces of them. */
export const maxFrameContentBytes = 2 * maxDirectRecordBytes;

/** Maximum size of what one side has written and the other has not read, in bytes. */
const maxUnreadBytes = 4 * maxDirectRecordBytes;

const lengthBytes = 4;
/** Transaction ids have 48 bits. */
const txIdBytes = 6;

/** One end of a direct connection. */
export interface FrameChannel {
  /** Sends a frame. Ends the connection if the other side does not read. */
  send(content: Uint8Array): void;
  /** Ends the connection; `onEnd` follows. Idempotent. */
  end(): void;
}

export interface FrameListener {
  /** Throws to end the connection. The content belongs to the listener. */
  onFrame(content: Uint8Array): void;
  /** Called once. */
  onEnd(): void;
}

/** Reads and writes frames over a socket. */
export class SocketFrames implements FrameChannel {
  readonly #socket: Socket;
  readonly #maxBytes: number;
  readonly #listener: FrameListener;
  #partialFrame: Buffer = Buffer.alloc(0);

  /** @param maxBytes maximum size of the content of a received frame */
  constructor(socket: Socket, maxBytes: number, listener: (channel: FrameChannel) => FrameListener) {
    this.#socket = socket;
    this.#maxBytes = maxBytes;
    this.#listener = listener(this);
    socket.on('data', (chunk: Buffer) => this.#read(chunk));
    // Errors need no handling, because the `close` event follows each.
    socket.on('error', () => {});
    socket.on('close', () => this.#listener.onEnd());
  }

  #read(chunk: Buffer): void {
    let bytes = this.#partialFrame.length === 0 ? chunk : Buffer.concat([this.#partialFrame, chunk]);
    try {
      while (bytes.length >= lengthBytes && !this.#socket.destroyed) {
        const end = lengthBytes + this.#lengthOf(bytes);
        if (bytes.length < end) {
          break;
        }
        this.#listener.onFrame(Uint8Array.prototype.slice.call(bytes, lengthBytes, end));
        bytes = bytes.subarray(end);
      }
      this.#partialFrame = bytes;
    } catch {
      // The connection is given up after any error. gRPC then resends the records that were not acknowledged.
      this.end();
    }
  }

  #lengthOf(bytes: Buffer): number {
    const length = bytes.readUInt32LE();
    if (length > this.#maxBytes) {
      throw new QuorateError('PROTOCOL_ERROR', `a frame of ${length} bytes exceeds the limit of ${this.#maxBytes}`);
    }
    return length;
  }

  send(content: Uint8Array): void {
    const frame = Buffer.allocUnsafe(lengthBytes + content.length);
    frame.writeUInt32LE(content.length);
    frame.set(content, lengthBytes);
    this.#socket.write(frame);
    if (this.#socket.writableLength > maxUnreadBytes) {
      this.end();
    }
  }

  end(): void {
    this.#socket.destroy();
  }
}

/** Records that clients wait for. */
export interface DirectRecords {
  /** Commit position of the upstream. */
  readonly commitTxId: number;
  /** Traced transactions among the records. */
  readonly traces: readonly RecordTrace[];
  readonly records: Uint8Array;
}

export function encodeDirectRecords({ commitTxId, traces, records }: DirectRecords): Uint8Array {
  const tracesJson = Buffer.from(traces.length === 0 ? '' : JSON.stringify(traces));
  const start = txIdBytes + lengthBytes + tracesJson.length;
  const content = Buffer.allocUnsafe(start + records.length);
  content.writeUIntLE(commitTxId, 0, txIdBytes);
  content.writeUInt32LE(tracesJson.length, txIdBytes);
  content.set(tracesJson, txIdBytes + lengthBytes);
  content.set(records, start);
  return content;
}

/** Decodes a frame with records, without validating `traces`. @throws RangeError, SyntaxError when the content is malformed */
export function decodeDirectRecords(content: Uint8Array): Omit<DirectRecords, 'traces'> & { readonly traces: unknown } {
  const bytes = Buffer.from(content.buffer, content.byteOffset, content.length);
  const start = txIdBytes + lengthBytes + bytes.readUInt32LE(txIdBytes);
  const tracesJson = bytes.toString('utf8', txIdBytes + lengthBytes, start);
  return {
    commitTxId: bytes.readUIntLE(0, txIdBytes),
    traces: tracesJson === '' ? [] : JSON.parse(tracesJson),
    records: content.subarray(start),
  };
}

/** Encodes an acknowledgement: the number of the last record that the replica has fsynced. */
export function encodeDirectAck(durableTxId: number): Uint8Array {
  const content = Buffer.allocUnsafe(txIdBytes);
  content.writeUIntLE(durableTxId, 0, txIdBytes);
  return content;
}

/** @throws RangeError when the content is malformed */
export function decodeDirectAck(content: Uint8Array): number {
  return Buffer.from(content.buffer, content.byteOffset, content.length).readUIntLE(0, txIdBytes);
}

/** Indexes of the numbers in the shared memory of `DirectPositions`. */
const slotIndexes = {
  /** 0 before the replica has connected, 1 while it is connected, 2 afterwards, or when it must not be used any more. */
  state: 0,
  /** The last record that was sent, and the byte offset of its end in the log. */
  sent: 1,
  sentBytes: 2,
  /** The last commit position that was sent. */
  sentCommit: 3,
  /** The last record that was acknowledged here. */
  durable: 4,
  /** The last record that was acknowledged over gRPC; set by the node's thread. */
  confirmed: 5,
} as const;

/**
 * What a direct connection has sent and received, in memory that the writer's thread shares with the node's. Each record is sent over one
 * of the two connections: the other one continues only after everything before was acknowledged.
 */
export class DirectPositions {
  readonly buffer: SharedArrayBuffer;
  readonly #slots: BigInt64Array;

  constructor(buffer = new SharedArrayBuffer(BigInt64Array.BYTES_PER_ELEMENT * Object.keys(slotIndexes).length)) {
    this.buffer = buffer;
    this.#slots = new BigInt64Array(buffer);
  }

  get(name: keyof typeof slotIndexes): number {
    return Number(Atomics.load(this.#slots, slotIndexes[name]));
  }

  set(name: Exclude<keyof typeof slotIndexes, 'state'>, value: number): void {
    Atomics.store(this.#slots, slotIndexes[name], BigInt(value));
  }

  get isOpen(): boolean {
    return this.get('state') === 1;
  }

  get hasEnded(): boolean {
    return this.get('state') === 2;
  }

  /** Marks the replica as connected, so that its acknowledgements count. Returns false if the connection has ended meanwhile. */
  open(): boolean {
    return Atomics.compareExchange(this.#slots, slotIndexes.state, 0n, 1n) === 0n;
  }

  /** From now on, nothing is sent, and no acknowledgement counts. */
  end(): void {
    Atomics.store(this.#slots, slotIndexes.state, 2n);
  }
}

/** Where a port for a replica is opened. Plain data, for the writer's thread. */
export interface DirectAddress {
  readonly host: string;
  /** 0 picks a free one. */
  readonly port: number;
  /** Absent without TLS. */
  readonly certificate?: DirectCertificate | undefined;
}

/** A certificate with its key, all PEM. */
export interface DirectCertificate {
  readonly cert: Uint8Array;
  readonly key: Uint8Array;
  /** CA certificates that verify replicas; undefined if they need no certificate. */
  readonly ca: Uint8Array | undefined;
}

/** Opens a port on this thread. `accept` is called for each connection. @throws if that is impossible */
export type OpenDirectPort = (
  address: DirectAddress,
  accept: (channel: FrameChannel) => FrameListener,
) => Promise<DirectPort>;

export interface DirectPort {
  readonly port: number;
  /** Accepts no more connections; existing ones remain. */
  close(): void;
}

/** Opens a port for one replica. */
export interface DirectRequest {
  readonly address: DirectAddress;
  /** Memory of `DirectPositions`. */
  readonly positions: SharedArrayBuffer;
}

/** What the replica needs to connect. */
export interface DirectInvitation {
  readonly port: number;
  /** Two halves of `secretHalfBytes`. */
  readonly secret: Uint8Array;
}
