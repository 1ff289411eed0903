/** Continues a database with what another program has left in its application file, and says how to undo that. */

import path from 'node:path';
import { type FoundFile, type Takeover, takeOverFile } from '../../database/interface.ts';
import { asQuorateError, type QuorateError } from '../../errors/interface.ts';
import { shellWord } from '../../formats/interface.ts';
import type { ManagedDatabase } from './managed-database.ts';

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

/**
 * Only a lone primary takes the file over. Any other database sets it aside, or refuses it, when it opens again.
 * @returns a warning if the file does not continue from the newest state
 * @throws QuorateError as `takeOverFile` does
 */
export async function takeOver(managed: ManagedDatabase, dataDirectory: string): Promise<string | undefined> {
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
      : remedyFor(managed, takeover.formerTxId, dataDirectory);
  return `${filePath} ${findings[takeover.found]}. ${remedy}`;
}

function remedyFor(managed: ManagedDatabase, formerTxId: number, dataDirectory: string): string {
  const { name, backup } = managed;
  const [target] = backup.targets;
  if (target !== undefined) {
    const places = `--from ${shellWord(target)} --data-dir ${shellWord(path.resolve(dataDirectory))}`;
    return `To get the former data back, stop the program and run: npx --no quorate restore ${name} ${places} --to-tx ${formerTxId} --as ${name} --yes`;
  }
  const { filePath, gauges } = managed.require();
  if (gauges.knownReplicas().length > 0) {
    return `Replicas keep the former data in their data directories. To get it back, stop the program and run: sqlite3 databases/${name}/saved/content-N-TIME/data.sqlite ".backup ${shellWord(filePath)}"`;
  }
  return 'No copy of the former data exists, because it has no backup and no replica.';
}
