/**
 * Cuts the oversized messages of a WebSocket short before `ws` reads them. It would close the connection, and so end the transactions of all
 * other requests. The rest of such a message is dropped as it arrives, so its size costs no memory.
 * Frames: https://www.rfc-editor.org/rfc/rfc6455#section-5.2.
 */
import type { Socket } from 'node:net';

const finalBit = 0x80;
const opcodeBits = 0x0f;
const controlBit = 0x08;
const continuationOpcode = 0;
const maskBit = 0x80;
const maskBytes = 4;

/** These values of the second byte say that the length follows in 2 or in 8 bytes. */
const mediumLength = 126;
const longLength = 127;

interface FrameHeader {
  readonly firstByte: number;
  readonly payloadBytes: number;
  /** Offsets of the mask, and of the payload after it. */
  readonly maskAt: number;
  readonly end: number;
}

/** Undefined if the header is incomplete. */
function readHeader(data: Buffer, at: number): FrameHeader | undefined {
  const second = data[at + 1];
  if (second === undefined) {
    return undefined;
  }
  const length = second & ~maskBit;
  const maskAt = at + 2 + (length === longLength ? 8 : length === mediumLength ? 2 : 0);
  const end = maskAt + (second & maskBit ? maskBytes : 0);
  if (end > data.length) {
    return undefined;
  }
  const payloadBytes =
    length === longLength
      ? Number(data.readBigUInt64BE(at + 2))
      : length === mediumLength
        ? data.readUInt16BE(at + 2)
        : length;
  return { firstByte: data.readUInt8(at), payloadBytes, maskAt, end };
}

/** The header of a frame that ends its message after `payloadBytes`. */
function finalHeader(data: Buffer, { firstByte, maskAt, end }: FrameHeader, payloadBytes: number): Buffer {
  const head = Buffer.alloc(10);
  head[0] = firstByte | finalBit;
  head[1] = longLength | (end > maskAt ? maskBit : 0);
  head.writeBigUInt64BE(BigInt(payloadBytes), 2);
  return Buffer.concat([head, data.subarray(maskAt, end)]);
}

export class MessageCutter {
  readonly #maxBytes: number;
  /** The beginning of a header, which is held back because it may have to be replaced. */
  #partialHeader: Buffer | undefined;
  /** The length of the present message, with all of its present frame. */
  #messageBytes = 0;
  /** What remains of the payload of the present frame. */
  #bytesToKeep = 0;
  #bytesToDrop = 0;

  /** @param maxBytes the length to which longer messages are cut */
  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes;
  }

  /** Filters all data that the socket receives from now on. */
  attachTo(socket: Socket): void {
    const push = socket.push.bind(socket);
    socket.push = (chunk: Buffer | null) => push(chunk && this.filter(chunk));
  }

  /** Returns what remains of the next bytes of the connection. */
  filter(chunk: Buffer): Buffer {
    const data = this.#partialHeader === undefined ? chunk : Buffer.concat([this.#partialHeader, chunk]);
    this.#partialHeader = undefined;
    const parts: Buffer[] = [];
    let keptFrom = 0;
    let at = 0;
    const replaceUpTo = (end: number, ...replacement: Buffer[]): void => {
      parts.push(data.subarray(keptFrom, at), ...replacement);
      keptFrom = end;
    };
    while (at < data.length) {
      if (this.#bytesToKeep > 0) {
        const count = Math.min(this.#bytesToKeep, data.length - at);
        this.#bytesToKeep -= count;
        at += count;
      } else if (this.#bytesToDrop > 0) {
        const count = Math.min(this.#bytesToDrop, data.length - at);
        this.#bytesToDrop -= count;
        replaceUpTo(at + count);
        at += count;
      } else {
        const header = readHeader(data, at);
        if (header === undefined) {
          this.#partialHeader = Buffer.from(data.subarray(at));
          replaceUpTo(data.length);
          break;
        }
        const replacement = this.#beginFrame(data, header);
        if (replacement !== undefined) {
          replaceUpTo(header.end, replacement);
        }
        at = header.end;
      }
    }
    return parts.length === 0 ? data : Buffer.concat([...parts, data.subarray(keptFrom)]);
  }

  /** Decides how much of a frame stays. Returns what replaces its header, if anything. */
  #beginFrame(data: Buffer, header: FrameHeader): Buffer | undefined {
    const { firstByte, payloadBytes } = header;
    this.#bytesToKeep = payloadBytes;
    // Pings can come between the frames of a message, and `ws` limits their size.
    if (firstByte & controlBit) {
      return undefined;
    }
    const earlierBytes = (firstByte & opcodeBits) === continuationOpcode ? this.#messageBytes : 0;
    this.#messageBytes = earlierBytes + payloadBytes;
    if (this.#messageBytes < this.#maxBytes) {
      return undefined;
    }
    const room = Math.max(0, this.#maxBytes - earlierBytes);
    this.#bytesToKeep = room;
    this.#bytesToDrop = payloadBytes - room;
    return room === 0 ? Buffer.alloc(0) : finalHeader(data, header, room);
  }
}
