/**
 * Entry of the thread that computes the SHA-256 of a large file, such as a snapshot, while another thread writes or reads it. Each message
 * says how far the file may be hashed.
 */
import { createHash } from 'node:crypto';
import { parentPort, workerData } from 'node:worker_threads';
import { asQuorateError, assertInvariant, QuorateError } from '../errors/interface.ts';
import { readDescriptorSync } from '../runtime/interface.ts';
import type { HashAnswer, HashRequest, HashStart } from './file-work.ts';

const bufferBytes = 1024 * 1024;

assertInvariant(parentPort !== null, 'this file runs in a worker thread');
const port = parentPort;
const { descriptor } = workerData as HashStart;
const hash = createHash('sha256');
const buffer = Buffer.allocUnsafeSlow(bufferBytes);
let hashedBytes = 0;

/** Hashes the file up to this offset. The descriptor belongs to another thread, which closes it after this one has ended. */
function hashUpTo(toBytes: number): void {
  while (hashedBytes < toBytes) {
    const count = readDescriptorSync(descriptor, buffer.subarray(0, toBytes - hashedBytes), hashedBytes);
    if (count === 0) {
      throw new QuorateError('IO_ERROR', `cannot hash the file: it ends after ${hashedBytes} bytes`);
    }
    hash.update(buffer.subarray(0, count));
    hashedBytes += count;
  }
}

port.on('message', ({ toBytes, isEndOfFile }: HashRequest) => {
  let answer: HashAnswer | undefined;
  try {
    hashUpTo(toBytes);
    answer = isEndOfFile ? { sha256: Uint8Array.from(hash.digest()) } : undefined;
  } catch (error) {
    answer = { error: asQuorateError(error).serialize() };
  }
  if (answer !== undefined) {
    port.postMessage(answer);
    port.close();
  }
});
