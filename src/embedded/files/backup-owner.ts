/**
 * The environment gives all files of a program the same backup target, in which `alice/store.db` and `bob/store.db` would have the same
 * name. So the object `NAME.owner` there says which data directory has used a name first.
 */
import { ownFileOf } from '../../config/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import type { Node } from '../../node/interface.ts';
import { answerInTime, resolveLinks } from '../../runtime/interface.ts';

/** How long the first open of a file waits for the object store, in milliseconds. */
const lookupTimeoutMs = 3_000;

/** Claims the name of a backup. Returns the data directory that has it instead; undefined also if the store does not answer. */
export async function claimBackupName({ backups, runtime, options }: Node, name: string): Promise<string | undefined> {
  const [target] = backups.defaultTargets;
  if (target === undefined) {
    return undefined;
  }
  const claim = async () => {
    await backups.guard.admit(target);
    const store = await backups.targetStores.open(target);
    const key = `${name}.owner`;
    return (await store.create(key, Buffer.from(resolveLinks(options.directory)))) ? undefined : await store.read(key);
  };
  // The backup reports a store that fails.
  const owner = await answerInTime(runtime.timers, lookupTimeoutMs, 'the request', claim()).catch(() => undefined);
  return owner && Buffer.from(owner).toString();
}

export function sharedBackupError(name: string, directories: readonly string[]): QuorateError {
  return new QuorateError(
    'INVALID_ARGUMENT',
    `${directories.map(ownFileOf).join(' and ')} would both be backed up as ${name}`,
    {
      hint: 'Set QUORATE_ROOT to a directory that contains all files, or give each file a backup-to of its own; see docs/better-sqlite3.md.',
    },
  );
}
