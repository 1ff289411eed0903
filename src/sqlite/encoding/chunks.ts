/**
 * A large transaction is logged as consecutive records, its *chunks*, so that nobody needs it in memory at once. Each begins with the
 * operation `chunk`, and the transaction has the position of the last one.
 *
 * The log, replication and backups pass chunks on like any record. So a crash or a failover can leave the first chunks of a transaction
 * without the rest, and they cannot be removed: a bucket never takes back what it has. They stay in the log as *abandoned* chunks, and the
 * next primary logs an empty record after them. Whoever reads changes from the log must therefore use `wholeTransactions`.
 */
import { ByteReader, malformedRecordError } from './byte-reader.ts';
import { ByteWriter } from './byte-writer.ts';
import { operationKinds } from './operation-format.ts';

/** The place of a record in its transaction. */
export interface Chunk {
  /** From 0. */
  readonly index: number;
  readonly count: number;
}

/** The operation with which a chunk begins. */
export function chunkOperation({ index, count }: Chunk): Uint8Array {
  const writer = new ByteWriter(Number.POSITIVE_INFINITY);
  writer.byte(operationKinds.chunk);
  writer.byte(0);
  writer.varint(index);
  writer.varint(count);
  writer.bytes[1] = writer.length - 2;
  return writer.finish();
}

/** Undefined for a record that is a transaction by itself. @throws QuorateError PROTOCOL_ERROR */
export function chunkOf(operations: Uint8Array): Chunk | undefined {
  if (operations[0] !== operationKinds.chunk) {
    return undefined;
  }
  const payload = new ByteReader(new ByteReader(operations.subarray(1)).sizedView());
  const chunk = { index: payload.varint(), count: payload.varint() };
  if (chunk.index >= chunk.count) {
    throw malformedRecordError(`chunk ${chunk.index} of a transaction with ${chunk.count}`);
  }
  return chunk;
}

interface NumberedRecord {
  readonly txId: number;
  readonly operations: Uint8Array;
}

/** Whether a database can be at the position of a record. An abandoned chunk has no operations when `wholeTransactions` yields it. */
export function endsTransaction({ operations }: Pick<NumberedRecord, 'operations'>): boolean {
  const chunk = chunkOf(operations);
  return chunk === undefined ? operations.length > 0 : chunk.index === chunk.count - 1;
}

/** The last position at which a database can be if its log ends with this record. */
export function lastWholeTxId(record: NumberedRecord): number {
  return endsTransaction(record) ? record.txId : record.txId - (chunkOf(record.operations)?.index ?? 0) - 1;
}

/** What a log says about the transaction of a chunk. It is `incomplete` if the log ends before its last chunk. */
export type ChunkOutcome = 'whole' | 'incomplete' | 'abandoned';

/** @param recordAt reads a record of the log, which has those up to `throughTxId` */
export function outcomeOfChunk(
  { txId, operations }: NumberedRecord,
  throughTxId: number,
  recordAt: (txId: number) => NumberedRecord,
): ChunkOutcome {
  const { index = 0, count = 1 } = chunkOf(operations) ?? {};
  const firstTxId = txId - index;
  const last = recordAt(Math.min(firstTxId + count - 1, throughTxId));
  if (chunkOf(last.operations)?.index !== last.txId - firstTxId) {
    return 'abandoned';
  }
  return endsTransaction(last) ? 'whole' : 'incomplete';
}

const noOperations = new Uint8Array();

/**
 * Yields the records from `fromTxId` to `throughTxId` as they take effect: abandoned chunks have no operations, and the records end before
 * an incomplete transaction.
 * @param recordsFrom reads the log from a record on
 */
export function* wholeTransactions<Record extends NumberedRecord>(
  recordsFrom: (txId: number) => Iterable<Record>,
  fromTxId: number,
  throughTxId: number,
): Generator<Record, void, undefined> {
  const recordAt = (txId: number) => {
    const [record] = recordsFrom(txId);
    return record as Record;
  };
  let outcome: ChunkOutcome | undefined;
  for (const record of fromTxId > throughTxId ? [] : recordsFrom(fromTxId)) {
    const chunk = chunkOf(record.operations);
    if (chunk === undefined) {
      outcome = 'whole';
    } else if (chunk.index === 0 || outcome === undefined) {
      outcome = outcomeOfChunk(record, throughTxId, recordAt);
    }
    if (outcome === 'incomplete') {
      return;
    }
    yield outcome === 'whole' ? record : { ...record, operations: noOperations };
    if (record.txId === throughTxId) {
      return;
    }
  }
}
