/** Uploads the end of a log whose database cannot open, so that the database can be copied from the bucket without a loss. */
import type { ClosedLog } from '../database/interface.ts';
import { LogReader } from '../log/interface.ts';
import type { Runtime } from '../runtime/interface.ts';
import { BackupChain } from './backup-chain.ts';
import { endOf, isSamePosition, newestUsable } from './backup-content.ts';
import { BackupFolder, type BackupFolderOptions } from './backup-folder.ts';
import { newestPosition, readSection } from './committed-log.ts';
import { maxUploadBytes } from './log-uploader.ts';

/**
 * Needs no lease: to other nodes, this is a late upload of a former primary, which the first upload of a later term shuts out.
 * @returns whether the backup has the whole log now, or the history of a later term
 * @throws the errors of the store and of the log
 */
export async function uploadClosedLog(
  { directory, databaseId, tip }: ClosedLog,
  access: Omit<BackupFolderOptions, 'databaseId'>,
  runtime: Runtime,
): Promise<boolean> {
  const folder = new BackupFolder({ ...access, databaseId });
  using log = LogReader.open(runtime.files, directory);
  const read = (fromTxId: number, maxBytes: number) => log.read(fromTxId, tip.txId, maxBytes);
  for (;;) {
    // Only reading the backup again shows that an upload has become part of it.
    const chain = await BackupChain.load(folder);
    const end = newestPosition(chain);
    if (end === undefined || newestUsable(chain) === undefined) {
      return false;
    }
    if (end.term > tip.term || (end.term === tip.term && end.txId > tip.txId)) {
      return true;
    }
    const own = await log.positionOf(end.txId);
    if (own === undefined || !isSamePosition(own, end)) {
      return false;
    }
    const range = { after: end, throughTxId: tip.txId, maxBytes: maxUploadBytes };
    const section = await readSection({ read }, range, runtime.timers);
    if (section === undefined) {
      return true;
    }
    await chain.append(section, end !== endOf(chain.logs)?.end);
  }
}
