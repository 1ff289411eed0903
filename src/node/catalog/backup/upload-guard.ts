/**
 * Keeps a node from uploading to a prefix that belongs to others. The nodes whose coordinator is in a prefix ignore such uploads, so their
 * writes would be lost, and a restore could mistake them for the latest backup. A copy of a data folder would displace the original.
 */
import type { ObjectStore, SealOptions } from '../../../backup/interface.ts';
import { hasCommitLog, readGroupInBucket } from '../../../cluster/interface.ts';
import { asQuorateError, type ErrorCode, QuorateError } from '../../../errors/interface.ts';
import { inTime, type Runtime } from '../../../runtime/interface.ts';
import { systemDatabaseName } from '../../basics/settings/database-names.ts';
import type { FolderOwner } from './folder-owner.ts';

/** How long a start waits for the first answer of a store, and how long a whole lookup may take, in milliseconds. */
const startTimeoutMs = 10_000;
const lookupTimeoutMs = 60_000;

/** How long the result of a lookup is used, in milliseconds. Only an upload causes the next one. */
const validMs = { allowed: 10 * 60_000, refused: 60_000 } as const;

/** A coordinator that cannot be read counts as one in use. The settings that a node lacks may also have named the key. */
const unreadableCodes: ReadonlySet<ErrorCode> = new Set(['BACKUP_KEY_REQUIRED', 'BACKUP_CORRUPT']);

/** The part of `NodeBackups` that is needed here. */
interface GuardedBackups {
  readonly runtime: Runtime;
  readonly seal: SealOptions;
  readonly bucketTarget: string | undefined;
  readonly folderOwner: FolderOwner | undefined;
  readonly defaultTargets: readonly string[];
  readonly targetStores: { open(target: string): Promise<ObjectStore> };
}

interface Verdict {
  readonly refusal: QuorateError | undefined;
  /** By the monotonic clock. */
  readonly untilMs: number;
}

/** See the top of this file. All databases of a node share one lookup for each target. */
export class UploadGuard implements Disposable {
  readonly #backups: GuardedBackups;
  readonly #closing = new AbortController();
  /** By target. */
  readonly #verdicts = new Map<string, Verdict>();
  readonly #runningLookups = new Map<string, Promise<Verdict>>();
  #hold: PromiseWithResolvers<void> | undefined;

  constructor(backups: GuardedBackups) {
    this.#backups = backups;
  }

  /** Makes all uploads wait until `release`, because the start of the node may still be refused. */
  hold(): void {
    this.#hold = Promise.withResolvers();
  }

  release(): void {
    this.#hold?.resolve();
    this.#hold = undefined;
  }

  get isHolding(): boolean {
    return this.#hold !== undefined;
  }

  /**
   * Call this before a write to a target. Returns undefined if there is nothing to wait for.
   * @throws QuorateError BACKUP_CONFLICT; BACKUP_UNAVAILABLE, BACKUP_REFUSED, CANCELLED
   */
  admit(target: string, signal: AbortSignal = this.#closing.signal): Promise<void> | undefined {
    const { bucketTarget, runtime } = this.#backups;
    if (this.#hold !== undefined) {
      return unlessAborted(this.#hold.promise, signal).then(() => this.admit(target, signal));
    }
    if (target === bucketTarget) {
      return undefined;
    }
    const known = this.#verdicts.get(target);
    if (known !== undefined && runtime.clock.monotonicMs() < known.untilMs) {
      return known.refusal && Promise.reject(known.refusal);
    }
    const lookup =
      this.#runningLookups.get(target) ?? this.#lookUp(target).finally(() => this.#runningLookups.delete(target));
    this.#runningLookups.set(target, lookup);
    return unlessAborted(lookup, signal).then(({ refusal }) => refusal && Promise.reject(refusal));
  }

  /** Call this before a node starts without data, also while uploads are held. @throws QuorateError as `admit` does */
  async admitEmptyStart(signal: AbortSignal = this.#closing.signal): Promise<void> {
    const { defaultTargets, targetStores, runtime } = this.#backups;
    const check = async (target: string) => {
      const store = await targetStores.open(target);
      const listing = hasCommitLog(store, AbortSignal.any([signal, this.#closing.signal]));
      const hasLog = await inTime(runtime.timers, startTimeoutMs, listing, () => silenceError(store));
      store.requirePresence?.();
      if (hasLog && (await this.#hasCoordinator(store, signal))) {
        throw foreignCoordinatorError(store);
      }
    };
    await Promise.all(defaultTargets.map(check));
  }

  async #lookUp(target: string): Promise<Verdict> {
    const { targetStores, runtime } = this.#backups;
    const store = await targetStores.open(target);
    const requests = new AbortController();
    const reading = this.#findRefusal(store, AbortSignal.any([requests.signal, this.#closing.signal]));
    const late = () => silenceError(store);
    const refusal = await inTime(runtime.timers, lookupTimeoutMs, reading, late).finally(() => requests.abort());
    const verdict = {
      refusal,
      untilMs: runtime.clock.monotonicMs() + (refusal === undefined ? validMs.allowed : validMs.refused),
    };
    this.#verdicts.set(target, verdict);
    return verdict;
  }

  async #findRefusal(store: ObjectStore, signal: AbortSignal): Promise<QuorateError | undefined> {
    if (await this.#hasCoordinator(store, signal)) {
      return foreignCoordinatorError(store);
    }
    return await this.#backups.folderOwner?.claim(store, signal);
  }

  /** A coordinator that has never had the users, or whose groups have moved to another one, leaves an ordinary target. */
  async #hasCoordinator(store: ObjectStore, signal: AbortSignal): Promise<boolean> {
    const { seal, runtime } = this.#backups;
    if (!(await hasCommitLog(store, signal))) {
      return false;
    }
    try {
      const config = await readGroupInBucket({ store, seal, runtime, signal }, systemDatabaseName);
      return config !== undefined && config.moved === undefined;
    } catch (error) {
      if (!unreadableCodes.has(asQuorateError(error).code)) {
        throw error;
      }
      return true;
    }
  }

  [Symbol.dispose](): void {
    this.#closing.abort();
  }
}

/** Ends the wait of one caller for work that goes on for others. */
function unlessAborted<Result>(work: Promise<Result>, signal: AbortSignal): Promise<Result> {
  const { promise, resolve, reject } = Promise.withResolvers<Result>();
  const cancel = () => reject(new QuorateError('CANCELLED', 'the backup has ended'));
  signal.addEventListener('abort', cancel);
  if (signal.aborted) {
    cancel();
  }
  work.then(resolve, reject);
  return promise.finally(() => signal.removeEventListener('abort', cancel));
}

function silenceError({ name }: ObjectStore): QuorateError {
  return new QuorateError('BACKUP_UNAVAILABLE', `${name} does not answer`);
}

function foreignCoordinatorError({ name }: ObjectStore): QuorateError {
  return new QuorateError('BACKUP_CONFLICT', `${name} has a coordinator, which this node does not use`, {
    hint: 'To continue its databases, set QUORATE_COORDINATOR=bucket, or check that the settings file was deployed. Otherwise back up to another prefix. A node that only follows needs seed-from instead of backup-to.',
  });
}
