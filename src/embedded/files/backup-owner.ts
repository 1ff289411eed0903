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

/** Claims the name of a backup. Returns the data directory that has it instead. @throws the errors of the store */
async function claim({ backups, options }: Node, name: string): Promise<string | undefined> {
  const [target] = backups.defaultTargets;
  if (target === undefined) {
    return undefined;
  }
  await backups.guard.admit(target);
  const store = await backups.targetStores.open(target);
  const key = `${name}.owner`;
  const isOwn = await store.create(key, Buffer.from(resolveLinks(options.directory)));
  const owner = isOwn ? undefined : await store.read(key);
  return owner && Buffer.from(owner).toString();
}

/** Like `claim`, but returns undefined if the store does not answer. The backup reports a store that fails. */
export function claimBackupName(node: Node, name: string): Promise<string | undefined> {
  return answerInTime(node.runtime.timers, lookupTimeoutMs, 'the request', claim(node, name)).catch(() => undefined);
}

/** Call this before a backup is restored unasked, which must never give a file the rows of another. @throws QuorateError INVALID_ARGUMENT */
export async function requireOwnBackup(node: Node, name: string): Promise<void> {
  const { directory } = node.options;
  const owner = await claim(node, name);
  if (owner === undefined) {
    return;
  }
  if (node.runtime.files.existsSync(owner)) {
    throw sharedBackupError(name, [owner, directory]);
  }
  const message = `${ownFileOf(directory)} has no data, and the backup of ${name} was made of ${ownFileOf(owner)}`;
  throw new QuorateError('INVALID_ARGUMENT', message, {
    hint: `If that is the same database, delete ${name}.owner in the backup location. If not, set QUORATE_ROOT; see docs/better-sqlite3.md.`,
  });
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
