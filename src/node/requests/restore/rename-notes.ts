/**
 * A renamed application file keeps the name of its database, which a new disk cannot know. So the object `NEW.renamed.OLD` in each backup
 * location says that a file whose name suggests the database NEW has had the database OLD.
 */
import type { CurrentBackup } from '../../../backup/interface.ts';
import { ownFileOf } from '../../../config/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import { shellWord } from '../../../formats/interface.ts';
import { findStoredDatabases } from '../../catalog/backup-checks/stored-databases.ts';
import type { Node } from '../../startup/lifecycle/node.ts';

const prefixOf = (name: string) => `${name}.renamed.`;

/** Call this when the node of a single file has started. A bucket as coordinator has its own note. @throws the errors of the stores */
export async function noteRename({ applicationFiles, backups, groups }: Node): Promise<void> {
  const { hasOwnFile, ownName, defaultOwnName } = applicationFiles;
  if (!hasOwnFile || ownName === defaultOwnName || groups !== undefined) {
    return;
  }
  const note = async (target: string) => {
    await backups.guard.admit(target);
    const store = await backups.targetStores.open(target);
    await store.create(prefixOf(defaultOwnName) + ownName, Buffer.from(ownName));
  };
  await Promise.all(backups.defaultTargets.map(note));
}

/**
 * Refuses the empty start of a file that has been backed up under another name. That backup is not restored unasked, because the file may
 * have been renamed once more, and another one may have taken either name.
 * @param own the backup with the name that the file suggests, which wins if it is the newer one
 * @throws QuorateError BACKUP_CONFLICT, and the errors of `findStoredDatabases`
 */
export async function refuseRenamedFile(
  { backups, options: { directory } }: Node,
  name: string,
  own: CurrentBackup | undefined,
  signal: AbortSignal | undefined,
): Promise<void> {
  const prefix = prefixOf(name);
  const formerNames = new Set<string>();
  for (const target of backups.defaultTargets) {
    const store = await backups.targetStores.open(target);
    for await (const { key } of store.list(prefix, { signal })) {
      formerNames.add(key.slice(prefix.length));
    }
  }
  if (formerNames.size === 0) {
    return;
  }
  for (const [former, found] of await findStoredDatabases(backups, (other) => formerNames.has(other), signal)) {
    if (own === undefined || found.some(({ toMs }) => toMs > own.toMs)) {
      const command = `quorate restore ${former} --as ${name} --from URL --data-dir ${shellWord(directory)}`;
      const message = `${ownFileOf(directory)} has no data, but was backed up as ${former} after a rename`;
      throw new QuorateError('BACKUP_CONFLICT', message, {
        hint: `Run ${command}. If this is another file, delete ${prefix}${former} in the backup location.`,
      });
    }
  }
}
