/**
 * The environment gives all files of a program the same backup target, in which `alice/store.db` and `bob/store.db` would have the same
 * name. So the object `NAME.owner` there says which data directory has used a name first.
 */
import type { ObjectStore } from '../../backup/interface.ts';
import { ownFileOf } from '../../config/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import type { Node } from '../../node/interface.ts';
import { answerInTime, resolveLinks } from '../../runtime/interface.ts';

/** How long the first open of a file waits for the object store, in milliseconds. */
const lookupTimeoutMs = 3_000;

const keyOf = (name: string): string => `${name}.owner`;

/** The store with the claims, once this node may write to it. @throws the errors of the store */
async function openClaims({ backups }: Node): Promise<ObjectStore | undefined> {
  const [target] = backups.defaultTargets;
  if (target === undefined) {
    return undefined;
  }
  await backups.guard.admit(target);
  return await backups.targetStores.open(target);
}

async function readOwner(node: Node, name: string): Promise<string | undefined> {
  const owner = await (await openClaims(node))?.read(keyOf(name));
  return owner && Buffer.from(owner).toString();
}

/** Gives up if the store does not answer. The backup reports a store that fails. */
function inTime<Result>({ runtime }: Node, lookup: Promise<Result>): Promise<Result | undefined> {
  return answerInTime(runtime.timers, lookupTimeoutMs, 'the request', lookup).catch(() => undefined);
}

/** Claims the name of a backup. Returns the data directory that has it instead. @throws the errors of the store */
async function claim(node: Node, name: string): Promise<string | undefined> {
  const isOwn = await (await openClaims(node))?.create(keyOf(name), Buffer.from(resolveLinks(node.options.directory)));
  return isOwn === false ? await readOwner(node, name) : undefined;
}

/** Like `claim`, but returns undefined if the store does not answer. */
export function claimBackupName(node: Node, name: string): Promise<string | undefined> {
  return inTime(node, claim(node, name));
}

/** The data directory that has claimed a name; undefined also if the store does not answer. */
export function findBackupOwner(node: Node, name: string): Promise<string | undefined> {
  return inTime(node, readOwner(node, name));
}

/** Claims the name of a database that this node has, also from a directory that is gone, as its own is after a rename. Never fails. */
export async function renewBackupClaim(node: Node, name: string): Promise<void> {
  const renew = async (): Promise<void> => {
    const owner = await claim(node, name);
    if (owner !== undefined && !node.runtime.files.existsSync(owner)) {
      await (await openClaims(node))?.delete(keyOf(name));
      await claim(node, name);
    }
  };
  await inTime(node, renew());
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
    hint: `If that is the same database, delete ${keyOf(name)} in the backup location. If not, give it another backup-to.`,
  });
}

export function sharedBackupError(name: string, directories: readonly string[]): QuorateError {
  return new QuorateError(
    'INVALID_ARGUMENT',
    `${directories.map(ownFileOf).join(' and ')} would both be backed up as ${name}`,
    {
      hint: 'Set QUORATE_ROOT to a directory that contains all files, or give each file a backup-to of its own; see docs/better-sqlite3.md. If both are one database, move the older file with its data directory instead.',
    },
  );
}
