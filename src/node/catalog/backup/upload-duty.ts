import type { Upstream } from '../../../database/interface.ts';
import type { UploadAssignment, UploadReport } from '../../../proto/interface.ts';
import type { Clock } from '../../../runtime/interface.ts';

/** Milliseconds without a report or an answer after which a member uploads itself. */
const contactTimeoutMs = 3_500;
/** Milliseconds for which a primary without an uploading replica waits for one. */
const delegateWaitMs = 1_500;
/** Cooldown in milliseconds during which a replica whose uploads keep failing does not offer to upload. */
const cooldownMs = 5 * 60_000;

/** The local copy of a database, as far as its `UploadDuty` needs it. */
export interface UploadingCopy {
  name(): string;
  /** Where a replica sends its reports; undefined while it follows nobody. */
  upstream(): Upstream | undefined;
  commitTxId(): number;
  /** The last transaction that this member's own uploaders know to be in all of its backups. */
  savedTxId(): number;
  isStreaming(): boolean;
  /** Whether all of its uploads have been failing for so long that another member should try. */
  isFailing(): boolean;
  /** Whether its content is known to differ from that of the primary, so that its snapshots would be wrong. */
  differs(): boolean;
  /** Called when `isUploading` has changed. */
  onChange(): void;
}

/**
 * Decides whether this member of a group uploads the backup of its database. Two uploaders do no harm, but there must be one, so a member
 * that is in doubt uploads.
 *
 * While the database is open, each replica reports to the primary once a second (`UploadReporter`). The primary delegates the uploads
 * to the first replica that can make them, and uploads itself while there is none. Its answers tell all replicas how far the backup
 * is, and each member keeps the database open until the backup has its transactions. A replica that gets no answer, because the
 * primary is gone or runs an earlier version, uploads what may be missing.
 *
 * A closed database keeps its last decision, so that the same member continues at once when it is opened again.
 */
export class UploadDuty {
  readonly #copy: UploadingCopy;
  readonly #clock: Clock;
  #role: 'primary' | 'replica' | undefined;
  #isOpen = false;
  #isUploading = false;
  /** On the primary: the node id of the replica that uploads. */
  #delegateNodeId: string | undefined;
  /** When the primary last heard from its delegate, or a replica from its primary, by the monotonic clock. */
  #lastContactMs = 0;
  /** The last transaction in the backup according to other members. After closing, the last value that this member knew. */
  #reportedSavedTxId: number | undefined;
  #cooldownUntilMs = Number.NEGATIVE_INFINITY;

  constructor(copy: UploadingCopy, clock: Clock) {
    this.#copy = copy;
    this.#clock = clock;
  }

  get isUploading(): boolean {
    return this.#isUploading;
  }

  /** Whether the backup is known to have all transactions of this copy. */
  get isBackedUp(): boolean {
    return (this.#backedUpTxId ?? -1) >= this.#copy.commitTxId();
  }

  get #backedUpTxId(): number | undefined {
    return this.#isUploading ? this.#copy.savedTxId() : this.#reportedSavedTxId;
  }

  /** Call this when the database was opened, and whenever its role may have changed. */
  open(role: 'primary' | 'replica'): void {
    if (!this.#isOpen || role !== this.#role) {
      this.#delegateNodeId = role === this.#role ? this.#delegateNodeId : undefined;
      this.#role = role;
      this.#isOpen = true;
      this.#reportedSavedTxId = undefined;
      this.#lastContactMs = this.#clock.monotonicMs();
    }
  }

  /** Call this before the database is closed. */
  close(): void {
    if (this.#isOpen) {
      this.#reportedSavedTxId = this.isBackedUp ? this.#backedUpTxId : undefined;
      this.#isOpen = false;
    }
  }

  /** Starts uploading if nobody else is known to. Call this regularly while the database is open. */
  takeOverIfNeeded(): void {
    const nowMs = this.#clock.monotonicMs();
    const silentMs = nowMs - this.#lastContactMs;
    if (this.#role === 'primary') {
      if (silentMs > (this.#delegateNodeId === undefined ? delegateWaitMs : contactTimeoutMs)) {
        this.#delegateNodeId = undefined;
        this.#setUploading(true);
      }
    } else if (this.#isUploading && this.#copy.isFailing()) {
      this.#cooldownUntilMs = nowMs + cooldownMs;
    } else if (silentMs > contactTimeoutMs && !this.isBackedUp && !this.#copy.differs()) {
      this.#setUploading(true);
    }
  }

  /** On a replica: its next report, and where to send it. */
  nextReport(): { readonly upstream: Upstream; readonly report: UploadReport } | undefined {
    const copy = this.#copy;
    const upstream = this.#role === 'replica' ? copy.upstream() : undefined;
    if (upstream === undefined) {
      return undefined;
    }
    const canUpload = copy.isStreaming() && this.#clock.monotonicMs() >= this.#cooldownUntilMs;
    const savedTxId = this.#isUploading ? copy.savedTxId() : undefined;
    return { upstream, report: { database: copy.name(), canUpload, savedTxId } };
  }

  /** On the primary: answers the report of a replica. Undefined if this member cannot vouch for the backup. */
  answerReport(nodeId: string, { database, canUpload, savedTxId }: UploadReport): UploadAssignment | undefined {
    if (this.#role !== 'primary') {
      return undefined;
    }
    if (!this.#isOpen) {
      const uploads = savedTxId !== undefined;
      return this.#reportedSavedTxId === undefined
        ? undefined
        : { database, uploads, savedTxId: this.#reportedSavedTxId };
    }
    const nowMs = this.#clock.monotonicMs();
    const hasNoLiveDelegate = this.#delegateNodeId === undefined || nowMs - this.#lastContactMs > contactTimeoutMs;
    if (nodeId === this.#delegateNodeId || (hasNoLiveDelegate && canUpload)) {
      this.#delegateNodeId = canUpload ? nodeId : undefined;
      this.#reportedSavedTxId = canUpload ? savedTxId : undefined;
      this.#lastContactMs = nowMs;
      this.#setUploading(false);
    }
    return { database, uploads: nodeId === this.#delegateNodeId, savedTxId: this.#backedUpTxId };
  }

  /** On a replica: follows the answer of the primary. */
  acceptAssignment({ uploads, savedTxId }: UploadAssignment): void {
    if (this.#isOpen && this.#role === 'replica') {
      this.#lastContactMs = this.#clock.monotonicMs();
      this.#reportedSavedTxId = savedTxId;
      this.#setUploading(uploads);
    }
  }

  #setUploading(isUploading: boolean): void {
    if (isUploading !== this.#isUploading) {
      this.#isUploading = isUploading;
      this.#copy.onChange();
    }
  }
}
