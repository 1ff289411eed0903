/**
 * Compares two database files on different nodes by the hashes of fixed-size pieces, so that the scheduled refresh of a replica transfers
 * only the pieces that differ.
 */
import { hash } from 'node:crypto';
import type { CurrentFile } from '../database/interface.ts';
import { QuorateError } from '../errors/interface.ts';

/** Bytes of the SHA-256 of a piece that are compared. The whole file is verified in the end. */
const hashBytes = 16;

/** Smallest piece: a page of SQLite. */
const minPieceBytes = 4096;

/** Largest piece that an upstream accepts, because it holds one in memory. */
const maxPieceBytes = 16 * 1024 * 1024;

/** Larger files have larger pieces to stay within this number of pieces, until these reach `maxPieceBytes`. */
const maxPieces = 32_768;

/** How much is read at once if the pieces are smaller, in bytes. */
const readBlockBytes = 1024 * 1024;

/** A run of consecutive pieces that are all equal to those of the other file, or all different. */
export interface FilePart {
  readonly offset: number;
  readonly sizeBytes: number;
  /** Whether the other file has the same bytes there. */
  readonly isEqual: boolean;
}

/** Size of the pieces in which a file is compared: a power of two that keeps their number within the limit, if possible. */
export function choosePieceBytes(fileBytes: number): number {
  let pieceBytes = minPieceBytes;
  while (fileBytes > pieceBytes * maxPieces && pieceBytes < maxPieceBytes) {
    pieceBytes *= 2;
  }
  return pieceBytes;
}

/** @throws QuorateError PROTOCOL_ERROR */
export function checkPieceBytes(pieceBytes: number): void {
  const isPowerOfTwo = Number.isInteger(Math.log2(pieceBytes));
  if (!isPowerOfTwo || pieceBytes < minPieceBytes || pieceBytes > maxPieceBytes) {
    throw new QuorateError('PROTOCOL_ERROR', `invalid size of the pieces of a file: ${pieceBytes} bytes`);
  }
}

/** The hashes of all pieces, one block after the other. @throws QuorateError IO_ERROR */
async function* hashPiecesByBlock(file: CurrentFile, pieceBytes: number): AsyncGenerator<Buffer> {
  const { sizeBytes } = file;
  const readBuffer = Buffer.allocUnsafeSlow(Math.min(Math.max(pieceBytes, readBlockBytes), sizeBytes));
  for (let offset = 0; offset < sizeBytes; offset += readBuffer.length) {
    const block = readBuffer.subarray(0, Math.min(readBuffer.length, sizeBytes - offset));
    await readFully(file, block, offset);
    const pieces = Array.from({ length: Math.ceil(block.length / pieceBytes) }, (_, index) =>
      block.subarray(index * pieceBytes, (index + 1) * pieceBytes),
    );
    yield Buffer.concat(pieces.map((piece) => hash('sha256', piece, 'buffer').subarray(0, hashBytes)));
  }
}

/** Fills `target`. @throws QuorateError IO_ERROR */
export async function readFully(file: CurrentFile, target: Uint8Array, offset: number): Promise<void> {
  for (let filled = 0; filled < target.length;) {
    const count = await file.read(target.subarray(filled), offset + filled);
    if (count === 0) {
      throw new QuorateError('IO_ERROR', 'the database file has become shorter');
    }
    filled += count;
  }
}

/** The hashes of all pieces of a file. @throws QuorateError IO_ERROR */
export async function hashPieces(file: CurrentFile, pieceBytes: number): Promise<Buffer> {
  const blocks: Buffer[] = [];
  for await (const block of hashPiecesByBlock(file, pieceBytes)) {
    blocks.push(block);
  }
  return Buffer.concat(blocks);
}

/**
 * Compares a file with the hashes of another one, and returns its parts from `fromByte` on.
 * @param pause called after each block
 * @throws QuorateError IO_ERROR, and the errors of `pause`
 */
export async function comparePieces(
  file: CurrentFile,
  { pieceBytes, hashes }: { readonly pieceBytes: number; readonly hashes: Uint8Array },
  fromByte: number,
  pause: () => Promise<void>,
): Promise<FilePart[]> {
  const parts: FilePart[] = [];
  let index = 0;
  for await (const block of hashPiecesByBlock(file, pieceBytes)) {
    for (let at = 0; at < block.length; at += hashBytes, index += 1) {
      const remoteHash = hashes.subarray(index * hashBytes, (index + 1) * hashBytes);
      const offset = Math.max(fromByte, index * pieceBytes);
      const endByte = Math.min((index + 1) * pieceBytes, file.sizeBytes);
      if (endByte > offset) {
        const isEqual = Buffer.compare(block.subarray(at, at + hashBytes), remoteHash) === 0;
        addPart(parts, { offset, sizeBytes: endByte - offset, isEqual });
      }
    }
    await pause();
  }
  return parts;
}

/** Appends a part, or merges it into the last one if both are equal or both differ. */
function addPart(parts: FilePart[], next: FilePart): void {
  const last = parts.at(-1);
  if (last?.isEqual === next.isEqual) {
    parts[parts.length - 1] = { ...last, sizeBytes: last.sizeBytes + next.sizeBytes };
  } else {
    parts.push(next);
  }
}
