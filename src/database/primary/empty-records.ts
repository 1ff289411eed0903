/** The records without changes that a primary logs before its first write. */
import { QuorateError } from '../../errors/interface.ts';
import { type LogRecord, RecordEncoder, type TransactionLog } from '../../log/interface.ts';
import {
  endsTransaction,
  markerIdBytes,
  markerOperations,
  ReplicaConnection,
  termStartOperations,
} from '../../sqlite/interface.ts';
import { checkAgainstLog } from '../writer/recovery.ts';
import type { WriterServices } from '../writer/writer-role.ts';
import { noAckGoal } from './acks.ts';

interface LogEnd {
  readonly log: TransactionLog;
  readonly term: number;
  /** Number of replicas that must have the record before the log counts as committed. */
  readonly acks: number;
}

/**
 * Starts a term: appends a record that changes nothing, before any other record of the term.
 *
 * Records of an earlier primary may or may not have reached enough nodes. Counting the nodes that have them now would not help: a
 * node without them may still win the next election with a record of a later term, and drop them (Raft, section 5.4.2). So they
 * all count as committed when this record does, whose term is the latest.
 * @throws QuorateError STALE_TERM when the log has a record of this term or a later one; DATABASE_CORRUPT, DISK_FULL, IO_ERROR
 */
export function startTerm(services: WriterServices, end: LogEnd): void {
  const { log, term } = end;
  if (log.tip.term >= term) {
    throw new QuorateError('STALE_TERM', `cannot start term ${term}: the log has records of term ${log.tip.term}`, {
      hint: 'Start a later term.',
      details: { term, logTerm: log.tip.term },
    });
  }
  appendRecord(services, end, { operations: termStartOperations(), schemaHash: schemaHashAtEnd(services.file(), log) });
}

/**
 * If the log ends with the first chunks of a transaction, appends a record that tells its readers that the rest will never come.
 * @throws QuorateError DISK_FULL, IO_ERROR
 */
export function abandonIncompleteTransaction(services: WriterServices, end: LogEnd): void {
  const { log } = end;
  const last = services.positions.get('applied') === log.tip.txId ? undefined : lastRecordOf(log);
  if (last !== undefined && !endsTransaction(last)) {
    appendRecord(services, end, {
      operations: markerOperations(new Uint8Array(markerIdBytes)),
      schemaHash: last.schemaHash,
    });
  }
}

function appendRecord(
  { positions, hybridClock, start, outbox }: WriterServices,
  { log, term, acks }: LogEnd,
  content: Pick<LogRecord, 'operations' | 'schemaHash'>,
): void {
  const encoder = new RecordEncoder(log.tip);
  const txId = log.tip.txId + 1;
  encoder.add({ txId, term, ...hybridClock.next(), origin: start.origin, ...content });
  log.append(encoder.bytes, encoder.count, encoder.end);
  positions.set('term', term);
  positions.set('tip', txId);
  outbox.queueAppendedRecords(
    encoder.bytes,
    acks > 0 ? { durable: { count: acks, txId }, applied: noAckGoal } : undefined,
  );
  log.sync();
  positions.set('durable', txId);
}

function lastRecordOf(log: TransactionLog): LogRecord | undefined {
  const [record] = log.firstTxId > log.tip.txId ? [] : log.records(log.tip.txId);
  return record;
}

/** Schema hash of the last record; if the log is empty, that of the SQLite file. */
function schemaHashAtEnd(file: string, log: TransactionLog): bigint {
  using connection = ReplicaConnection.open(file);
  checkAgainstLog(connection.readPosition(), log);
  return lastRecordOf(log)?.schemaHash ?? connection.schemaHash;
}
