/**
 * Keeps the full chunks of the open transaction (`operations/chunks.ts`) until it commits, because a rollback can still take them back. They
 * are in memory while the transaction is small, and in a temporary file after that.
 */
import type { DatabaseSync } from 'node:sqlite';
import { QuorateError } from '../../errors/interface.ts';
import type { EarlierChunks } from '../driver/types.ts';
import { ByteWriter } from '../encoding/byte-writer.ts';
import { chunkOperation } from '../encoding/chunks.ts';
import { type ReplicaCapabilities, replicasWithout } from '../encoding/later-features.ts';
import { operationKinds } from '../encoding/operation-format.ts';
import { openDatabaseFile } from '../files/database-file.ts';
import { listOperations } from '../operations/row-changes.ts';

/** Size of the changes in a chunk, in bytes, unless the threshold is lower. */
const maxChunkBytes = 1024 * 1024;

/** Size of the chunks that stay in memory, in bytes, unless the threshold is lower. */
const maxMemoryBytes = 16 * 1024 * 1024;

/** A transaction has at least so many chunks. */
const minChunkCount = 4;

export interface ChunkLimits {
  /** Size up to which a transaction is one record, in bytes. */
  readonly thresholdBytes: number;
  readonly maxTransactionBytes: number;
  /** Returns the known replicas. */
  readonly replicas: () => readonly ReplicaCapabilities[];
}

/** How the bytes of a chunk are laid out. */
export interface ChunkLayout {
  /** Where the last operation begins if it is a rows operation that the next chunk continues. Its length is not written yet. */
  readonly openRowsOffset: number | undefined;
  /** If the first operation continues the chunk before it: the size of the items with which it names the same tables again. Otherwise 0. */
  readonly repeatedBytes: number;
}

interface SpooledChunk<Layout> {
  readonly layout: Layout;
  readonly sizeBytes: number;
  readonly schemaOperations: Uint8Array;
  /** Undefined once they are in the file. */
  bytes: Uint8Array | undefined;
}

interface OperationPart {
  readonly kind: number;
  readonly payload: Uint8Array;
  /** Whether it continues the operation of the part before it. */
  readonly isContinuation: boolean;
}

/** The kind of an operation, and the longest varint. */
const maxHeaderBytes = 9;

/** An open rows operation has its kind, and one byte for its length. */
export const openHeaderBytes = 2;

/** See the top of this file. */
export class ChunkSpool<Layout extends ChunkLayout> implements EarlierChunks {
  readonly #limits: ChunkLimits;
  /** Size from which a chunk is full, in bytes. */
  readonly chunkBytes: number;
  readonly #chunks: SpooledChunk<Layout>[] = [];
  /** SQLite creates this file, and the system removes it when the process ends in any way. */
  #file: DatabaseSync | undefined;
  /** Size that the chunks would have in one record, in bytes. */
  sizeBytes = 0;

  constructor(limits: ChunkLimits) {
    this.#limits = limits;
    this.chunkBytes = Math.min(maxChunkBytes, limits.thresholdBytes / minChunkCount);
  }

  get count(): number {
    return this.#chunks.length;
  }

  /**
   * Whether the transaction needs chunks if it has this many further bytes.
   * @throws QuorateError TRANSACTION_TOO_LARGE if it cannot have them
   */
  needsChunks(furtherBytes: number): boolean {
    const { thresholdBytes, maxTransactionBytes, replicas } = this.#limits;
    const sizeBytes = this.sizeBytes + furtherBytes;
    if (sizeBytes > maxTransactionBytes) {
      throw tooLargeError(maxTransactionBytes);
    }
    const names = sizeBytes > thresholdBytes ? replicasWithout('transactions in chunks', replicas()).join(', ') : '';
    if (names !== '') {
      const reason = `, and replicas with an earlier version cannot apply more: ${names}`;
      const hint = `Upgrade the nodes of these replicas, or split the transaction. To forget a replica that is gone for good: quorate database forget-replica DATABASE REPLICA`;
      throw tooLargeError(thresholdBytes, reason, hint);
    }
    return sizeBytes > thresholdBytes;
  }

  /** Copies a full chunk. @throws QuorateError TRANSACTION_TOO_LARGE, or an error of SQLite; the spool is unchanged then */
  add(bytes: Uint8Array, layout: Layout): void {
    const sizeBytes = bytes.length - (layout.repeatedBytes > 0 ? openHeaderBytes + layout.repeatedBytes : 0);
    const isForFile = this.needsChunks(sizeBytes) || this.sizeBytes > maxMemoryBytes;
    if (isForFile) {
      this.#moveToFile();
      this.#write(this.count, bytes);
    }
    const schemaOperations = schemaOperationsOf(bytes.subarray(0, layout.openRowsOffset));
    this.#chunks.push({ layout, sizeBytes, schemaOperations, bytes: isForFile ? undefined : Buffer.from(bytes) });
    this.sizeBytes += sizeBytes;
  }

  /** The chunks in memory are the last ones. The first moves first, so that this stays true after an error. */
  #moveToFile(): void {
    const firstInMemory = this.#chunks.findLastIndex(({ bytes }) => bytes === undefined) + 1;
    for (const [i, chunk] of this.#chunks.slice(firstInMemory).entries()) {
      this.#write(firstInMemory + i, chunk.bytes as Uint8Array);
      chunk.bytes = undefined;
    }
  }

  #write(index: number, bytes: Uint8Array): void {
    this.#file ??= openDatabaseFile('', {});
    this.#file.exec('PRAGMA page_size = 65536; CREATE TABLE IF NOT EXISTS chunk (number INTEGER PRIMARY KEY, bytes)');
    this.#file.prepare('REPLACE INTO chunk VALUES (?, ?)').run(index, bytes);
  }

  #read(index: number): Uint8Array {
    const inMemory = this.#chunks[index]?.bytes;
    return (
      inMemory ?? (this.#file?.prepare('SELECT bytes FROM chunk WHERE number = ?').get(index)?.bytes as Uint8Array)
    );
  }

  /** Removes a chunk and all later ones, and returns it. */
  removeFrom(index: number): { readonly bytes: Uint8Array; readonly layout: Layout } {
    const chunk = { bytes: this.#read(index), layout: (this.#chunks[index] as SpooledChunk<Layout>).layout };
    for (const { sizeBytes } of this.#chunks.splice(index)) {
      this.sizeBytes -= sizeBytes;
    }
    if (index === 0) {
      this[Symbol.dispose]();
    }
    return chunk;
  }

  /** The operations of one record that has all chunks and a last one. They are the same as if the transaction had never been split. */
  joinedWith(last: Uint8Array, lastLayout: ChunkLayout): Uint8Array {
    // The chunks are read twice, so that only the result is in memory as a whole.
    const lengths: number[] = [];
    for (const { payload, isContinuation } of this.#operationParts(last, lastLayout)) {
      lengths.push(payload.length + (isContinuation ? (lengths.pop() as number) : 0));
    }
    const joined = new ByteWriter(Number.POSITIVE_INFINITY);
    joined.reserve(lengths.reduce((sum, length) => sum + maxHeaderBytes + length, 0));
    let index = 0;
    for (const { kind, payload, isContinuation } of this.#operationParts(last, lastLayout)) {
      if (!isContinuation) {
        joined.byte(kind);
        joined.varint(lengths[index++] as number);
      }
      joined.raw(payload);
    }
    return joined.finish();
  }

  /** The operations of all chunks and a last one, without the items that a chunk repeats. */
  *#operationParts(last: Uint8Array, lastLayout: ChunkLayout): Generator<OperationPart> {
    for (let index = 0; index <= this.count; index += 1) {
      let { repeatedBytes } = this.#chunks[index]?.layout ?? lastLayout;
      for (const { kind, payload } of listOperations(index < this.count ? this.#closed(index) : last)) {
        yield { kind, payload: payload.subarray(repeatedBytes), isContinuation: repeatedBytes > 0 };
        repeatedBytes = 0;
      }
    }
  }

  /** The operations of a chunk, with the length of the last one. */
  #closed(index: number): Uint8Array {
    const bytes = this.#read(index);
    const offset = this.#chunks[index]?.layout.openRowsOffset;
    if (offset === undefined) {
      return bytes;
    }
    const rows = withHeader(operationKinds.rows, bytes.subarray(offset + openHeaderBytes));
    return Buffer.concat([bytes.subarray(0, offset), ...rows]);
  }

  /** The schema operations of all chunks. */
  get schemaOperations(): Uint8Array {
    return Buffer.concat(this.#chunks.map(({ schemaOperations }) => schemaOperations));
  }

  *[Symbol.iterator](): Generator<Uint8Array, void, undefined> {
    for (let index = 0; index < this.count; index += 1) {
      yield Buffer.concat([chunkOperation({ index, count: this.count + 1 }), this.#closed(index)]);
    }
  }

  /** Drops all chunks. The spool can be used again. */
  [Symbol.dispose](): void {
    this.#chunks.length = 0;
    this.sizeBytes = 0;
    this.#file?.close();
    this.#file = undefined;
  }
}

/** The header of an operation, and its payload. */
function withHeader(kind: number, payload: Uint8Array): Uint8Array[] {
  const header = new ByteWriter(Number.POSITIVE_INFINITY);
  header.byte(kind);
  header.varint(payload.length);
  return [header.finish(), payload];
}

/** A copy of the schema operations among others. */
export function schemaOperationsOf(operations: Uint8Array): Uint8Array {
  const statements = [...listOperations(operations)].filter(({ kind }) => kind === operationKinds.schema);
  return Buffer.concat(statements.flatMap(({ kind, payload }) => withHeader(kind, payload)));
}

function tooLargeError(limitBytes: number, reason = '', hint?: string): QuorateError {
  const message = `the transaction is too large: its changes exceed ${limitBytes} bytes${reason}`;
  return new QuorateError('TRANSACTION_TOO_LARGE', message, { hint, details: { limitBytes } });
}
