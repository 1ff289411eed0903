/**
 * Decides whether a database with an application file may continue a backup after a gap. Copies of its data directory have the same id and
 * term, so the backup belongs to the one whose history contains its end.
 */
import type { EndedLog, Lineage } from '../database/interface.ts';
import { decodeRecord, type LogPosition, LogReader } from '../log/interface.ts';
import { type BackupContent, endOf, isSamePosition } from './backup-content.ts';
import { type LogSection, newestPosition, readSection } from './committed-log.ts';
import type { BackupUploaderOptions } from './types.ts';

interface GapOptions extends Pick<BackupUploaderOptions, 'source' | 'store' | 'runtime'> {
  readonly lineage: Lineage;
  /** Approximate limit for the records that are returned. */
  readonly maxBytes: number;
}

type GapVerdict =
  | { readonly kind: 'gap' }
  | { readonly kind: 'conflict' }
  /** The backup ends in an ended log, and must get these records of it before the gap. */
  | { readonly kind: 'incomplete'; readonly section: LogSection; readonly followsGap: boolean };

/** Call this when a backup ends before the current log. @throws QuorateError LOG_CORRUPT, IO_ERROR */
export async function judgeGap(content: BackupContent, options: GapOptions): Promise<GapVerdict> {
  const { source, store, lineage, runtime, maxBytes } = options;
  const end = newestPosition(content);
  if (end === undefined) {
    return { kind: 'gap' };
  }
  const lastRun = endOf(content.logs);
  const ended = lineage.endedLogs().find(({ tipTxId }) => end.txId <= tipTxId);
  let isForeign = lineage.wasInConflict(store.name);
  if (ended !== undefined) {
    using log = LogReader.open(runtime.files, ended.directory);
    const own = await log.positionOf(end.txId);
    if (own !== undefined && isSamePosition(own, end)) {
      const throughTxId = ended.tipTxId;
      const read = (fromTxId: number, limitBytes: number) => log.read(fromTxId, throughTxId, limitBytes);
      const section = await readSection({ read }, { after: end, throughTxId, maxBytes }, runtime.timers);
      return section ? { kind: 'incomplete', section, followsGap: end !== lastRun?.end } : { kind: 'gap' };
    }
    isForeign ||= !(await mayHaveDeleted(log, ended, end, lastRun?.lastMs));
  }
  // A later term is right, as after any failover.
  return isForeign && source.positions().term <= end.term ? { kind: 'conflict' } : { kind: 'gap' };
}

/** Whether the end of a backup can be among the old records that a log has deleted, for example during a long outage of the store. */
async function mayHaveDeleted(log: LogReader, ended: EndedLog, end: LogPosition, endMs = 0): Promise<boolean> {
  const firstTxId = log.firstTxId();
  if (end.txId < ended.startTxId || end.txId + 1 >= firstTxId) {
    return false;
  }
  return firstTxId > ended.tipTxId || endMs <= decodeRecord((await log.read(firstTxId, firstTxId, 1)).bytes).timeMs;
}
