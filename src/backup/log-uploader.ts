import { asQuorateError } from '../errors/interface.ts';
import type { LogPosition } from '../log/interface.ts';
import { isFastPathOn } from '../runtime/interface.ts';
import { BackupChain } from './backup-chain.ts';
import { newestUsable } from './backup-content.ts';
import { BackupFolder } from './backup-folder.ts';
import { judgeGap } from './backup-ownership.ts';
import {
  type Continuation,
  committedTxId,
  contains,
  continuationOf,
  newestPosition,
  readCommitted,
} from './committed-log.ts';
import type { NewestContent, StoredSnapshot } from './objects.ts';
import { RequestTimeouts } from './request-timeouts.ts';
import { awaitReadTurn, limitsOf } from './store-limits.ts';
import type { BackupUploaderOptions } from './types.ts';
import { unusedAgeMs } from './unused-objects.ts';

/** Size of the records after which an upload is closed. */
export const maxUploadBytes = 8 * 1024 * 1024;

/**
 * Milliseconds by the clock of the store for which no successor can have deleted an upload after a known end of the backup. Half of the
 * age at which objects are deleted is left for differences between the store's servers.
 */
const endValidMs = unusedAgeMs / 2;

/** Milliseconds after which an upload that writes wait for is sent again, because its answer may be lost. */
const awaitedUploadTimeoutMs = 2_000;

export interface LogUploaderOptions
  extends Pick<
    BackupUploaderOptions,
    'source' | 'store' | 'database' | 'seal' | 'sealer' | 'runtime' | 'acks' | 'knownContent' | 'lineage'
  > {
  readonly signal: AbortSignal;
}

/** The backup, and the position up to which it has this node's log. */
export interface UploadedLog {
  readonly folder: BackupFolder;
  readonly chain: BackupChain;
  readonly end: LogPosition;
  /** Number of the upload that ends there. */
  readonly seq: number;
  /** The newest snapshot from which the end can be reached. */
  readonly snapshot: StoredSnapshot | undefined;
}

interface NextUpload {
  readonly after: LogPosition;
  readonly followsGap: boolean;
  /** The chain, and `truncationCount` of the log, for which this is true. */
  readonly chain: BackupChain;
  readonly truncationCount: number;
}

/** Why this node cannot upload: the backup has more transactions than this replica, or another history. */
export type Obstacle = 'behind' | 'conflict';

/** Finds out where this node's log continues a backup, and uploads it from there. */
export class LogUploader {
  readonly #options: LogUploaderOptions;
  #folder: BackupFolder | undefined;
  #chain: BackupChain | undefined;
  /** A time of the store's clock at which the chain had all uploads. */
  #completeAtMs: number | undefined;
  readonly #usesStoreClock = isFastPathOn('store-clock');
  #located: NextUpload | undefined;
  #gapEnd: LogPosition | undefined;
  /** Time of the last upload, in milliseconds since 1970; 0 if there was none. */
  uploadedAtMs = 0;
  #obstacle: { readonly kind: Obstacle; readonly logState: string } | undefined;
  #knownContent: NewestContent | undefined;
  readonly #timeouts: RequestTimeouts;

  constructor(options: LogUploaderOptions) {
    this.#options = options;
    this.#knownContent = options.knownContent;
    this.#completeAtMs = options.knownContent?.completeAtMs;
    this.#timeouts = new RequestTimeouts({ ...options, limitMs: awaitedUploadTimeoutMs });
  }

  get chain(): BackupChain | undefined {
    return this.#chain;
  }

  get obstacle(): Obstacle | undefined {
    return this.#obstacle?.kind;
  }

  get #next(): NextUpload | undefined {
    const next = this.#located;
    return next?.chain === this.#chain && next?.truncationCount === this.#options.source.truncationCount()
      ? next
      : undefined;
  }

  /** The position up to which the backup has this node's log; undefined while that is unknown. */
  get end(): LogPosition | undefined {
    return this.#next?.after;
  }

  get uploaded(): UploadedLog | undefined {
    const folder = this.#folder;
    const next = this.#next;
    if (folder === undefined || next === undefined) {
      return undefined;
    }
    const { chain, after: end } = next;
    const newest = newestUsable(chain);
    const { txId = 0, term = 0 } = newest?.position ?? {};
    const isConnected = !next.followsGap || (txId >= end.txId && term >= end.term);
    return { folder, chain, end, seq: chain.lastSeq, snapshot: isConnected ? newest : undefined };
  }

  /** Whether `step` has something to do. */
  get isDue(): boolean {
    const { source } = this.#options;
    const committed = committedTxId(source);
    const isUploaded = (this.end?.txId ?? -1) >= committed;
    return (
      committed > 0 && source.databaseId !== undefined && !isUploaded && this.#obstacle?.logState !== this.#logState()
    );
  }

  /** Changes whenever an obstacle may be gone. */
  #logState(): string {
    const { source } = this.#options;
    return [source.role, source.positions().term, source.truncationCount(), committedTxId(source)].join();
  }

  /** Call this when another node has changed the backup. */
  forget(): void {
    this.#chain = undefined;
    this.#completeAtMs = undefined;
  }

  /** Uploads the next committed records. @throws the errors of the store and of the log; the next step begins where this one did */
  async step(): Promise<void> {
    try {
      const chain = await this.#currentChain();
      const next = await this.#locate(chain);
      if (next !== undefined) {
        await this.#upload(chain, next);
      }
    } catch (error) {
      this.#located = undefined;
      if (asQuorateError(error).code !== 'BACKUP_UNAVAILABLE') {
        this.forget();
      }
      throw error;
    }
  }

  async #currentChain(): Promise<BackupChain> {
    const { source, runtime, signal, database, store, acks } = this.#options;
    if (this.#chain === undefined) {
      this.#folder = new BackupFolder({
        ...this.#options,
        databaseId: source.databaseId ?? new Uint8Array(),
        ownUploads: isFastPathOn('upload-cache') ? limitsOf(store).ownUploads : undefined,
        paceRecentRead: acks === undefined ? () => awaitReadTurn(store, runtime.timers, signal) : undefined,
      });
      this.#chain = await BackupChain.load(this.#folder, this.#knownContent);
      this.#knownContent = undefined;
      const { damaged } = this.#chain;
      if (damaged.length > 0) {
        runtime.logger.warn({ database, objects: damaged }, 'uploads in the backup are damaged; replacing them');
      }
    }
    return this.#chain;
  }

  async #locate(chain: BackupChain): Promise<NextUpload | undefined> {
    const { source } = this.#options;
    if (this.#next !== undefined) {
      return this.#next;
    }
    const truncationCount = source.truncationCount();
    const logState = this.#logState();
    const found = await this.#continuation(chain);
    if (found.kind === 'behind' || found.kind === 'conflict') {
      this.#obstacle = { kind: found.kind, logState };
      return undefined;
    }
    this.#obstacle = undefined;
    if (found.kind === 'continues') {
      this.#located = { ...found, chain, truncationCount };
    } else {
      const after = await this.#endOfGap();
      this.#located = after && { after, followsGap: true, chain, truncationCount };
    }
    return this.#located;
  }

  /** Before a gap, this uploads the rest of a log that a takeover has ended, so that the state before the takeover can be restored. */
  async #continuation(chain: BackupChain): Promise<Continuation> {
    const { source, acks, lineage, store, signal } = this.#options;
    // An end that cannot be restored has acknowledged nothing.
    const mayReplace = acks === undefined || newestUsable(chain) === undefined;
    for (;;) {
      const found = await continuationOf(source, this.#folder as BackupFolder, chain, { mayReplace });
      if (found.kind !== 'gap' || lineage === undefined) {
        return found;
      }
      using _share = await limitsOf(store).log.acquire(maxUploadBytes, signal);
      const verdict = await judgeGap(chain, { ...this.#options, lineage, maxBytes: maxUploadBytes });
      if (verdict.kind === 'incomplete') {
        await chain.append(verdict.section, verdict.followsGap);
      } else if (verdict.kind === 'conflict' || !(await this.#markGap(chain))) {
        return verdict;
      }
    }
  }

  /**
   * Uploads the end of a gap without records. A running copy of this database would miss a mere snapshot and keep uploading its own
   * history, but it notices that its next number is taken. Returns false if there is nothing to mark.
   */
  async #markGap(chain: BackupChain): Promise<boolean> {
    const end = newestPosition(chain) && (await this.#endOfGap());
    if (end === undefined) {
      return false;
    }
    const nowMs = this.#options.runtime.clock.nowMs();
    const section = { after: end, end, firstMs: nowMs, lastMs: nowMs, sizeBytes: 0, records: new Uint8Array() };
    if (await chain.append(section, true)) {
      this.uploadedAtMs = nowMs;
    }
    return true;
  }

  /**
   * The next snapshot will have everything up to here. Stays the same until something is uploaded: that snapshot may be on its way.
   */
  async #endOfGap(): Promise<LogPosition | undefined> {
    const { source } = this.#options;
    if (this.#gapEnd === undefined || !(await contains(source, this.#gapEnd))) {
      this.#gapEnd = await source.positionOf(Math.min(committedTxId(source), source.positions().applied));
    }
    return this.#gapEnd;
  }

  async #upload(chain: BackupChain, next: NextUpload): Promise<void> {
    const { source, runtime, store, signal } = this.#options;
    using share = await limitsOf(store).log.acquire(maxUploadBytes, signal);
    const section = await readCommitted(source, next.after, maxUploadBytes, runtime.timers);
    if (section === undefined) {
      return;
    }
    share.resize(section.sizeBytes);
    const sentAtMs = store.clockMs;
    const isOwn = await this.#limited((limit) => chain.append(section, next.followsGap, limit), section.sizeBytes);
    await this.#confirm(chain);
    this.uploadedAtMs = runtime.clock.nowMs();
    this.#located = isOwn ? { ...next, after: section.end, followsGap: false } : undefined;
    this.#completeAtMs = isOwn && this.#chain === chain ? sentAtMs : undefined;
  }

  /**
   * Forgets the chain unless its last upload is part of the backup. While this node was suspended, its successors may have used that number
   * and deleted their object. The clocks of this node can have stood still meanwhile, so only the store can tell: by its own clock, which
   * comes with each answer, or else by a further request.
   */
  async #confirm(chain: BackupChain): Promise<void> {
    const elapsedMs = (this.#options.store.clockMs ?? Infinity) - (this.#completeAtMs ?? -Infinity);
    if (this.#usesStoreClock && elapsedMs < endValidMs) {
      return;
    }
    try {
      if (await this.#limited((signal) => chain.isReplaced(signal))) {
        this.forget();
      }
    } catch (error) {
      this.forget();
      throw error;
    }
  }

  /** Gives up a request early if writes wait for it. */
  #limited<Result>(request: (signal?: AbortSignal) => Promise<Result>, sizeBytes = 0): Promise<Result> {
    return this.#options.acks === undefined ? request() : this.#timeouts.run(request, sizeBytes);
  }
}
