/**
 * The interface and limits of the coordinator: the linearizable key-value store, etcd, a bucket or a SQLite file in a shared folder, in
 * which groups record who is primary. As in etcd, each commit gets a new revision and can be conditional on the revisions of keys. A mirror
 * is a read of all keys under a prefix, followed by a watch.
 */
import type { coordinatorOptions, OptionValues } from '../config/interface.ts';
import { QuorateError } from '../errors/interface.ts';

/** Options of a node for its coordinator. */
export interface CoordinatorSettings extends OptionValues<typeof coordinatorOptions> {
  /** Whether unencrypted connections to etcd on other machines are allowed. */
  readonly allowPlainText: boolean;
  /** For the coordinator `bucket`, which is in the first of the places of the backups and has their encryption. */
  readonly backupTo?: string | undefined;
  readonly backupKeyFile?: string | undefined;
}

/** The store in which nodes agree on the primary: small values with conditional changes. */
export interface Coordinator extends AsyncDisposable {
  /** @throws QuorateError COORDINATOR_UNAVAILABLE, like all other calls */
  get(key: string): Promise<CoordinatorEntry | undefined>;
  /** Reads all entries under a prefix at one revision; at most `maxCoordinatorEntries`. */
  list(prefix: string): Promise<CoordinatorListing>;
  /** Reads all keys under a prefix, in any number. */
  keys(prefix: string): Promise<string[]>;
  /** Applies all changes at one new revision if every condition holds, otherwise none. */
  commit(conditions: readonly CoordinatorCondition[], changes: readonly CoordinatorChange[]): Promise<CommitAnswer>;
  /**
   * Like `commit`, for a change that may be repeated. One round trip, on a connection of its own, never refused or delayed because
   * of other calls. It may be applied more than once, so its conditions should not name the keys that it changes.
   */
  renew(conditions: readonly CoordinatorCondition[], changes: readonly CoordinatorChange[]): Promise<CommitAnswer>;
  /**
   * Delivers all entries under a prefix, which may be empty, and then their changes in order. The first update comes after this
   * call has returned. The mirror survives failures of the coordinator.
   */
  mirror(prefix: string, listener: MirrorListener): Disposable;
}

export interface MirrorListener {
  /** Whether an entry is delivered. Others are dropped as soon as they are read. */
  wantsKey(key: string): boolean;
  update(update: MirrorUpdate): void;
}

export interface MirrorUpdate {
  /**
   * After this update, the listener has the state at this revision. A commit is never split over two updates. Changes outside the
   * prefix need not cause an update, so a mirror may never reach the revision of a read or of a refused commit.
   */
  readonly revision: number;
  /**
   * Whether `entries` are all that exist: at first, and when changes were missed or the coordinator was restored. The revision may
   * then be lower than before.
   */
  readonly isComplete: boolean;
  /** Each key at most once in `entries` and `deletedKeys` together. */
  readonly entries: readonly CoordinatorEntry[];
  /** May include keys that were created after the previous update. */
  readonly deletedKeys: readonly string[];
}

export interface CoordinatorEntry {
  readonly key: string;
  readonly value: string;
  /** Revision at which the key was created; higher than any revision of an earlier entry with the same key. */
  readonly createdRevision: number;
  /** Revision at which the value was last changed. */
  readonly changedRevision: number;
}

export interface CoordinatorListing {
  /** Grows with every change of any entry, and never decreases, even if members of the coordinator fail. */
  readonly revision: number;
  /** Sorted by key. */
  readonly entries: readonly CoordinatorEntry[];
}

/** Holds if the key was last changed at this revision; 0: if it does not exist. */
export interface CoordinatorCondition {
  readonly key: string;
  readonly changedRevision: number;
}

export interface CoordinatorChange {
  readonly key: string;
  /** Undefined deletes the key. */
  readonly value: string | undefined;
}

export interface CommitAnswer {
  /** Whether all conditions held, so that the changes were applied. */
  readonly done: boolean;
  /** Revision of the commit, or one at which a condition did not hold. */
  readonly revision: number;
}

/** Maximum number of entries in one read. */
export const maxCoordinatorEntries = 1_000;
/** Maximum size of a value in bytes. */
export const maxCoordinatorValueBytes = 256 * 1024;

/** Maximum size of a key in bytes. */
const maxCoordinatorKeyBytes = 1024;
/** Maximum number of conditions, and of changes, in one commit. */
export const maxCommitOperations = 100;
/** Maximum size of the keys and values of one commit in bytes; etcd allows 1.5 MiB per request. */
const maxCommitBytes = 1024 * 1024;
/** Maximum size of the values in one read, in bytes. */
export const maxListingBytes = 16 * 1024 * 1024;
/** Maximum number of concurrent calls of one coordinator, not counting renewals; beyond it, calls fail with OVERLOADED. */
export const maxPendingCalls = 1_000;
/** Maximum number of mirrors of one coordinator; beyond it, calls fail with OVERLOADED. */
export const maxCoordinatorWatches = 1_000;

/** @throws QuorateError INVALID_ARGUMENT, MESSAGE_TOO_LARGE */
export function checkKey(key: string): void {
  const sizeBytes = Buffer.byteLength(key);
  if (sizeBytes === 0 || key.includes('\0') || !key.isWellFormed()) {
    throw new QuorateError('INVALID_ARGUMENT', `invalid coordinator key: ${JSON.stringify(key)}`, {
      hint: 'A key must not be empty or contain NUL characters.',
    });
  }
  requireAtMost(sizeBytes, maxCoordinatorKeyBytes, 'bytes in a key of the coordinator');
}

/** @throws QuorateError INVALID_ARGUMENT, MESSAGE_TOO_LARGE */
export function checkCommit(conditions: readonly CoordinatorCondition[], changes: readonly CoordinatorChange[]): void {
  requireAtMost(conditions.length, maxCommitOperations, 'conditions in a commit');
  requireAtMost(changes.length, maxCommitOperations, 'changes in a commit');
  for (const { key } of [...conditions, ...changes]) {
    checkKey(key);
  }
  if (new Set(changes.map(({ key }) => key)).size < changes.length) {
    throw new QuorateError('INVALID_ARGUMENT', 'a commit must not change the same key twice');
  }
  let totalBytes = 0;
  for (const { key, value = '' } of changes) {
    const sizeBytes = Buffer.byteLength(value);
    requireAtMost(sizeBytes, maxCoordinatorValueBytes, 'bytes in a value of the coordinator');
    totalBytes += Buffer.byteLength(key) + sizeBytes;
  }
  requireAtMost(totalBytes, maxCommitBytes, 'bytes in a commit');
}

/** @throws QuorateError RESULT_TOO_LARGE if there is more data under a prefix than one read may return */
export function checkListingSize(prefix: string, entries: readonly CoordinatorEntry[]): void {
  const sizeBytes = entries.reduce((sum, { value }) => sum + Buffer.byteLength(value), 0);
  if (entries.length > maxCoordinatorEntries || sizeBytes > maxListingBytes) {
    throw listingTooLargeError(prefix);
  }
}

export function listingTooLargeError(prefix: string): QuorateError {
  return new QuorateError('RESULT_TOO_LARGE', `too much data under ${JSON.stringify(prefix)} in the coordinator`, {
    hint: `The limits are ${maxCoordinatorEntries} entries and ${maxListingBytes} bytes.`,
    details: { maxEntries: maxCoordinatorEntries, maxBytes: maxListingBytes },
  });
}

function requireAtMost(amount: number, limit: number, what: string): void {
  if (amount > limit) {
    throw new QuorateError('MESSAGE_TOO_LARGE', `too many ${what}: ${amount}, the limit is ${limit}`, {
      details: { limit },
    });
  }
}
