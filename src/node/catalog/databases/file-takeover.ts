/** Continues a database with what another program has left in its application file, and says how to undo that. */

import path from 'node:path';
import { BackupReader } from '../../../backup/interface.ts';
import { type FoundFile, type Takeover, takeOverFile } from '../../../database/interface.ts';
import { asQuorateError, type QuorateError } from '../../../errors/interface.ts';
import { shellWord } from '../../../formats/interface.ts';
import { answerInTime } from '../../../runtime/interface.ts';
import type { NodeOptions } from '../../basics/settings/node-options.ts';
import type { NodeBackups } from '../backup/node-backups.ts';
import type { ManagedDatabase } from './managed-database.ts';

/** The parts of a node that a takeover needs. */
interface FileNode {
  readonly options: Pick<NodeOptions, 'directory'>;
  readonly backups: NodeBackups;
}

/** Whether a backup has the state before a takeover. */
type BackupVerdict = 'restorable' | 'unknown' | 'foreign' | 'missing';

/** How long a takeover waits for that verdict, in milliseconds. */
const backupCheckMs = 3_000;

const findings: Readonly<Record<Exclude<FoundFile, 'continued'>, string>> = {
  behind: 'was not closed, and lacked its last transactions, which were applied from its log',
  deleted: 'was deleted, so it starts empty',
  empty: 'has 0 bytes, so it starts empty',
  older: 'was replaced by an older copy, with which the database now continues',
  unrelated: 'was replaced or vacuumed by another program, and the database now continues with it',
};

/** Opens the database, and returns the error with which it refuses a changed file. */
export async function findFileChange(
  managed: ManagedDatabase,
  { isKnownChanged = false }: { readonly isKnownChanged?: boolean | undefined } = {},
): Promise<QuorateError | undefined> {
  try {
    if (managed.openDatabase === undefined && managed.state !== 'idle') {
      await managed.open();
    }
    const { applicationFile } = await managed.wake();
    if (isKnownChanged) {
      await applicationFile?.check();
    } else {
      await applicationFile?.checkIfTouched();
    }
    return undefined;
  } catch (thrown) {
    const error = asQuorateError(thrown);
    if (error.code !== 'FILE_CHANGED') {
      throw error;
    }
    return error;
  }
}

/** Whether this is a replica with an application file that its upstream could replace now. Otherwise a changed file is better than none. */
export function canCopyFileAgain({ openDatabase, replicatorStatus }: ManagedDatabase): boolean {
  const isReplica = openDatabase?.applicationFile !== undefined && openDatabase.settings.role === 'replica';
  return isReplica && (replicatorStatus?.state === 'streaming' || openDatabase.failure()?.code === 'FILE_CHANGED');
}

/**
 * Only a lone primary takes the file over. Any other database sets it aside, or refuses it, when it opens again.
 * @returns a warning if the file does not continue from the newest state
 * @throws QuorateError as `takeOverFile` does
 */
export async function takeOver(managed: ManagedDatabase, node: FileNode): Promise<string | undefined> {
  const { applicationFile } = managed;
  let takeover: Takeover | undefined;
  await managed.replaceContent(async (_closed, context) => {
    takeover = applicationFile && (await takeOverFile({ ...context, applicationFile }));
  });
  const { filePath } = managed.require();
  if (takeover === undefined || takeover.found === 'continued' || takeover.formerTxId === 0) {
    return undefined;
  }
  const remedy =
    takeover.found === 'behind'
      ? 'If you have put an older copy there on purpose, close the file and do that again.'
      : await remedyFor(managed, takeover.formerTxId, node);
  return `${filePath} ${findings[takeover.found]}. ${remedy}`;
}

async function remedyFor(
  managed: ManagedDatabase,
  formerTxId: number,
  { options, backups }: FileNode,
): Promise<string> {
  const { name, backup } = managed;
  const database = managed.require();
  const databaseId = Buffer.from(database.requireContent()).toString('hex');
  const checked = await Promise.all(
    backup.targets.map(async (target) => ({
      target,
      verdict: await checkBackup(managed, backups, { target, databaseId, txId: formerTxId }),
    })),
  );
  const usable =
    checked.find(({ verdict }) => verdict === 'restorable') ?? checked.find(({ verdict }) => verdict === 'unknown');
  if (usable !== undefined) {
    const places = `--from ${shellWord(usable.target)} --database-id ${databaseId} --data-dir ${shellWord(path.resolve(options.directory))}`;
    const doubt =
      usable.verdict === 'unknown'
        ? 'The backup could not be checked, so first make sure that db.health() reports no problem with it. '
        : '';
    return `${doubt}To get the former data back, stop the program and run: npx --no quorate restore ${name} ${places} --to-tx ${formerTxId} --as ${name} --yes`;
  }
  if (database.gauges.knownReplicas().length > 0) {
    return `Replicas keep the former data in their data directories. To get it back, stop the program and run: sqlite3 databases/${name}/saved/content-N-TIME/data.sqlite ".backup ${shellWord(database.filePath)}"`;
  }
  const reasons = checked.map(
    ({ target, verdict }) =>
      `${target} ${verdict === 'foreign' ? 'has the history of another copy' : 'lacks that state'}`,
  );
  return reasons.length === 0
    ? 'No copy of the former data exists, because it has no backup and no replica.'
    : `No copy of the former data is known: it has no replica, and ${reasons.join(', and ')}.`;
}

interface BackedUpState {
  readonly target: string;
  /** In hexadecimal. */
  readonly databaseId: string;
  readonly txId: number;
}

/** Waits for the uploader first, which finds out who owns the backup, and gives it the rest of the log before the takeover. */
async function checkBackup(
  { name, backup }: ManagedDatabase,
  { runtime, targetStores, seal, sealer }: NodeBackups,
  { target, databaseId, txId }: BackedUpState,
): Promise<BackupVerdict> {
  const lookup = new AbortController();
  const check = async (): Promise<BackupVerdict> => {
    await backup.awaitUploadersStarted();
    const uploader = backup.uploadersByTarget.get(target);
    await uploader?.firstAttempt;
    if (uploader === undefined || uploader.status().state === 'retrying') {
      return 'unknown';
    }
    if (uploader.hasOtherHistory) {
      return 'foreign';
    }
    const reader = await BackupReader.open(await targetStores.open(target), name, {
      ...seal,
      sealer,
      databaseId,
      signal: lookup.signal,
    });
    await reader.plan({ kind: 'transaction', txId });
    return 'restorable';
  };
  try {
    return await answerInTime(runtime.timers, backupCheckMs, 'the backup', check());
  } catch (error) {
    return asQuorateError(error).code === 'BACKUP_NOT_FOUND' ? 'missing' : 'unknown';
  } finally {
    lookup.abort();
  }
}
