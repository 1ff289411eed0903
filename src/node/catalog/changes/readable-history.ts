/** Keeps a change stream from showing what was changed before its user could read the database. */
import type { Database } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import { decodeRecords } from '../../../log/interface.ts';
import { isoTime } from '../../../runtime/interface.ts';
import { hasStreamEvents } from '../../../sqlite/interface.ts';

/** Bytes of earlier records that a stream may pass if it has no events for them, such as the stored positions of consumers. */
const maxPassedBytes = 256 * 1024;

/**
 * Checks the start of a stream. Records that this copy has yet to apply need no check: they lead to states that the user can query.
 * @param afterTxId the stream begins after this transaction
 * @param historyStartMs see `Identity.historyStartMs`
 * @throws QuorateError PERMISSION_DENIED
 */
export async function requireReadableHistory(
  database: Database,
  afterTxId: number,
  historyStartMs: number,
): Promise<void> {
  const { source, name } = database;
  const { txId: visibleTxId } = database.visiblePosition();
  // If the log begins later, the stream itself says so.
  if (historyStartMs === 0 || afterTxId + 1 < source.firstTxId()) {
    return;
  }
  let passedBytes = 0;
  for (let txId = afterTxId; txId < visibleTxId;) {
    const batch = await source.read(txId + 1, maxPassedBytes);
    for (const record of decodeRecords(batch.bytes)) {
      if (record.timeMs >= historyStartMs || record.txId > visibleTxId) {
        return;
      }
      passedBytes += record.sizeBytes;
      if (passedBytes > maxPassedBytes || hasStreamEvents(record.operations)) {
        throw beforeGrantError(name, historyStartMs);
      }
    }
    txId = batch.lastTxId;
  }
}

function beforeGrantError(name: string, historyStartMs: number): QuorateError {
  const message = `this stream would show changes of ${name} from before ${isoTime(historyStartMs)}, when your permission to read it began`;
  return new QuorateError('PERMISSION_DENIED', message, {
    hint: `Catch up as a user who could read ${name} then, or who administers it. Or start over without the token and the stored position; add rows to get the existing rows.`,
  });
}
