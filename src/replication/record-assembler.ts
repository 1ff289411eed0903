import { QuorateError } from '../errors/interface.ts';
import { hashSizeBytes, statedRecordSize } from '../log/interface.ts';
import type { Records } from '../proto/interface.ts';
import { allocateBuffer } from '../runtime/interface.ts';
import { decompressRecords } from './compression.ts';

type RecordsPart = Pick<Records, 'records' | 'more' | 'compressed'>;

/** Largest batch of small records that an upstream can send, in bytes. */
const maxBatchBytes = 64 * 1024 * 1024;

/** Joins the parts of a record that was too large for one message, up to the maximum record size, and decompresses records. */
export class RecordAssembler {
  readonly #maxRecordBytes: number;
  /** The first `#sizeBytes` bytes are the parts so far. */
  #buffer = Buffer.alloc(0);
  #sizeBytes = 0;
  /** Chain hash of the last record. */
  #hash = new Uint8Array();

  constructor(maxRecordBytes: number) {
    this.#maxRecordBytes = maxRecordBytes;
  }

  /** Sets the chain hash before the next records. */
  continueAfter(hash: Uint8Array): void {
    this.#hash = Uint8Array.from(hash);
  }

  /** Returns the complete records after the last part. @throws QuorateError MESSAGE_TOO_LARGE, PROTOCOL_ERROR */
  add(message: RecordsPart): Uint8Array | undefined {
    const joined = this.#join(message);
    if (joined === undefined || message.compressed !== true) {
      return joined;
    }
    const records = decompressRecords(joined, this.#hash, this.#maxRecordBytes + maxBatchBytes);
    this.continueAfter(records.subarray(-hashSizeBytes));
    return records;
  }

  #join({ records: part, more, compressed }: RecordsPart): Uint8Array | undefined {
    if (!more && this.#sizeBytes === 0) {
      return part;
    }
    const sizeBytes = this.#sizeBytes + part.length;
    if (sizeBytes > this.#maxRecordBytes) {
      throw new QuorateError('MESSAGE_TOO_LARGE', `a log record exceeds the limit of ${this.#maxRecordBytes} bytes`, {
        hint: 'On the replica, set max-record-bytes higher than chunk-threshold-bytes of its upstream, or than its max-transaction-bytes if that is at most 1GiB.',
      });
    }
    if (sizeBytes > this.#buffer.length) {
      // A large record arrives alone, so its stated size saves a second copy. A wrong size only makes the buffer grow again.
      const expectedBytes = this.#sizeBytes === 0 && compressed !== true ? statedRecordSize(part) : 2 * this.#sizeBytes;
      const larger = allocateBuffer(Math.max(sizeBytes, Math.min(expectedBytes, this.#maxRecordBytes)));
      larger.set(this.#buffer.subarray(0, this.#sizeBytes));
      this.#buffer = larger;
    }
    this.#buffer.set(part, this.#sizeBytes);
    this.#sizeBytes = sizeBytes;
    if (more) {
      return undefined;
    }
    const joined = this.#buffer.subarray(0, sizeBytes);
    this.#buffer = Buffer.alloc(0);
    this.#sizeBytes = 0;
    return joined;
  }
}
