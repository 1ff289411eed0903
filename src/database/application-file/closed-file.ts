/** Compares the application file of a closed database with its log. */
import { TransactionLog } from '../../log/interface.ts';
import { refusesWrites } from '../../runtime/interface.ts';
import type { DatabaseContext } from '../database-context.ts';
import { logPath } from '../database-files.ts';
import { isUntouched } from './checkpoint-record.ts';
import { type InspectedFile, inspectFile } from './file-inspection.ts';

/** Whether another program has changed the file. */
export function isChanged(
  context: DatabaseContext,
  { file, contentDirectory }: Pick<InspectedFile, 'file' | 'contentDirectory'>,
): boolean {
  if (isUntouched(contentDirectory, file)) {
    return false;
  }
  try {
    using log = openLogOf(context, contentDirectory);
    return inspectFile({ file, contentDirectory, log }) !== undefined;
  } catch (error) {
    // The writer inspects the file again when the disk accepts writes.
    if (refusesWrites(error)) {
      return false;
    }
    throw error;
  }
}

/** Opens the log of a closed database, if it has one. */
export function openLogOf({ runtime, limits }: DatabaseContext, contentDirectory: string): TransactionLog | undefined {
  const directory = logPath(contentDirectory);
  return TransactionLog.exists(runtime.files, directory)
    ? TransactionLog.open(runtime.files, directory, { segmentSizeBytes: limits.logSegmentBytes }).log
    : undefined;
}
