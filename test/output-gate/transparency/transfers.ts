/** The content of a plan, and the ways to write it to a stream and to read it. */
import assert from 'node:assert/strict';
import { isUtf8 } from 'node:buffer';
import { createCipheriv, createHash } from 'node:crypto';
import { once } from 'node:events';
import { Readable, type Writable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import { createGunzip, createGzip } from 'node:zlib';
import { RandomSource } from '../../random-source.ts';
import { maxSizeBytes, type Plan, type WritingStyle } from './plans.ts';
import type { Side } from './side.ts';

const maxOffsetBytes = 100_000;
const maxTypicalPieces = 150;
const slowReads = 20;
const slowReadMs = 10;
const pauseMs = 300;

/** Text that never repeats, with characters of 1 to 4 bytes, and the same in each process. */
const text = (() => {
  const zeros = Buffer.alloc(maxSizeBytes);
  const noise = createCipheriv('aes-128-ctr', zeros.subarray(0, 16), zeros.subarray(0, 16)).update(zeros);
  const bytes = Buffer.from(noise.toString('base64'));
  for (let offset = 0; offset < bytes.length; offset += 200) {
    bytes.write('é€😀', offset);
  }
  return bytes;
})();

export function contentOf({ contentSeed, sizeBytes }: Plan): Buffer {
  return text.subarray(contentSeed % maxOffsetBytes).subarray(0, sizeBytes);
}

/** Cuts the content into pieces, of which a few are empty. */
export function piecesOf(plan: Plan): Buffer[] {
  const random = new RandomSource(plan.contentSeed);
  const typicalBytes = Math.max(plan.pieceBytes, Math.ceil(plan.sizeBytes / maxTypicalPieces));
  const pieces: Buffer[] = [];
  for (let rest = contentOf(plan); rest.length > 0;) {
    const sizeBytes = random.chance(0.03) ? 0 : random.int(1, 2 * typicalBytes);
    pieces.push(rest.subarray(0, sizeBytes));
    rest = rest.subarray(sizeBytes);
  }
  return pieces;
}

/** Repeats the content for ever. */
export function* endless(plan: Plan): Generator<Buffer> {
  for (;;) {
    yield* piecesOf(plan);
  }
}

export function digestOf(bytes: Buffer): string {
  return `${bytes.length} bytes, ${createHash('sha1').update(bytes).digest('hex')}`;
}

/** Resolves in the callback of the write. */
export function written(target: Writable, piece: Buffer | string): Promise<void> {
  return new Promise((resolve, reject) => target.write(piece, (error) => (error ? reject(error) : resolve())));
}

type Writer = (target: Writable, pieces: readonly Buffer[], side: Side) => Promise<void> | void;

const writers: Record<WritingStyle, Writer> = {
  'at once': (target, pieces) => {
    for (const piece of pieces) {
      target.write(piece);
    }
  },
  callbacks: async (target, pieces) => {
    const order: number[] = [];
    const filled = pieces.filter(({ length }) => length > 0);
    await Promise.all(filled.map((piece, index) => written(target, piece).then(() => order.push(index))));
    assert.deepEqual(order, [...filled.keys()], 'callbacks come in the order of their writes');
  },
  paced: async (target, pieces, side) => {
    for (const [index, piece] of pieces.entries()) {
      if (index % 50 === 49) {
        side.commit();
      }
      await written(target, piece);
    }
  },
  'reused buffer': async (target, pieces) => {
    const buffer = Buffer.alloc(Math.max(0, ...pieces.map(({ length }) => length)));
    for (const piece of pieces) {
      await written(target, buffer.subarray(0, piece.copy(buffer)));
      buffer.fill(0, 0, piece.length);
    }
  },
  strings: (target, pieces) => {
    const encodings = ['utf8', 'hex', 'utf16le', 'base64', 'latin1'] as const;
    for (const [index, piece] of pieces.entries()) {
      const wanted = encodings[index % encodings.length] ?? 'latin1';
      const isImpossible = (wanted === 'utf8' && !isUtf8(piece)) || (wanted === 'utf16le' && piece.length % 2 === 1);
      const encoding = isImpossible ? 'latin1' : wanted;
      target.write(piece.toString(encoding), encoding);
    }
  },
  corked: async (target, pieces) => {
    for (let start = 0; start < pieces.length; start += 4) {
      await new Promise(setImmediate);
      target.cork();
      for (const [index, piece] of pieces.slice(start, start + 4).entries()) {
        target.write(index === 1 ? piece.toString('latin1') : piece, 'latin1');
      }
      target.uncork();
    }
  },
  drain: async (target, pieces) => {
    for (const piece of pieces) {
      if (!target.write(piece)) {
        await once(target, 'drain');
      }
    }
  },
  pipeline: (target, pieces) => pipeline(Readable.from(pieces), target, { end: false }),
};

/** Commits, and then writes the content in the style of the plan. */
export async function write(side: Side, target: Writable): Promise<void> {
  side.commit();
  await writers[side.plan.writing](target, piecesOf(side.plan), side);
}

/** The same, and ends the stream. */
export async function send(side: Side, target: Writable): Promise<void> {
  if (side.plan.writing === 'pipeline') {
    side.commit();
    await pipeline(Readable.from(piecesOf(side.plan)), target);
  } else {
    await write(side, target);
    target.end();
  }
}

/** Each chunk of zlib takes a turn of the event loop, and those are long in a program whose writes block. */
export function zlibOptionsOf({ sizeBytes }: Plan): { readonly level: number; readonly chunkSize: number } {
  return { level: 1, chunkSize: Math.max(16_384, Math.ceil(sizeBytes / 50)) };
}

/** Sends the content as the body of an HTTP message that has the headers of `headersOf`. */
export async function sendBody(side: Side, target: Writable): Promise<void> {
  if (side.plan.isCompressed) {
    const gzip = createGzip(zlibOptionsOf(side.plan));
    await Promise.all([pipeline(gzip, target), send(side, gzip)]);
  } else {
    await send(side, target);
  }
}

export function headersOf({ isCompressed, hasLength, sizeBytes }: Plan): Record<string, string> {
  if (isCompressed) {
    return { 'content-encoding': 'gzip' };
  }
  return hasLength ? { 'content-length': String(sizeBytes) } : {};
}

/** Reads in the style of the plan, until the stream ends or closes. */
export async function read({ plan }: Side, source: Readable): Promise<Buffer> {
  const chunks: Buffer[] = [];
  const isSlow = plan.reading === 'slow';
  let untilPauseBytes = plan.reading === 'fast' ? Infinity : plan.contentSeed % (plan.sizeBytes / slowReads + 1);
  source.on('data', (chunk: Buffer) => {
    chunks.push(chunk);
    untilPauseBytes -= chunk.length;
    if (untilPauseBytes < 0) {
      untilPauseBytes = isSlow ? plan.sizeBytes / slowReads : Infinity;
      source.pause();
      setTimeout(() => source.resume(), isSlow ? slowReadMs : pauseMs);
    }
  });
  if (!source.readableEnded && !source.closed) {
    await new Promise((resolve) => source.once('end', resolve).once('close', resolve).resume());
  }
  return Buffer.concat(chunks);
}

/** Notes the hash of what has arrived, which must be the expected content. */
export function check(side: Side, received: Buffer, expected = contentOf(side.plan)): void {
  const digest = digestOf(received);
  side.note('received', digest);
  assert.ok(received.equals(expected), `received ${digest} instead of ${digestOf(expected)}`);
}

export async function receive(side: Side, source: Readable): Promise<void> {
  check(side, await read(side, source));
}

/** Receives what `sendBody` sends. */
export async function receiveBody(side: Side, source: Readable): Promise<void> {
  if (side.plan.isCompressed) {
    const gunzip = createGunzip(zlibOptionsOf(side.plan));
    await Promise.all([pipeline(source, gunzip), receive(side, gunzip)]);
  } else {
    await receive(side, source);
  }
}
