import type {
  DatabaseFailure,
  Lineage,
  Origin,
  ReplicationSource,
  SnapshotSource,
  UploadAcks,
} from '../database/interface.ts';
import type { LogPosition, TxId } from '../log/interface.ts';
import type { Runtime } from '../runtime/interface.ts';
import type { RecordSummary } from '../sqlite/interface.ts';
import type { NewestContent, StoredSnapshot } from './objects.ts';
import type { RetentionClock } from './retention-clock.ts';

/** A place for objects: a folder or an S3 bucket. Keys are paths with `/`, relative to the prefix of the target. */
export interface ObjectStore extends AsyncDisposable {
  /** For messages and status; contains no secrets. */
  readonly name: string;
  /** The time of the store's own clock in its latest answer, in milliseconds since 1970; undefined if that had none. */
  readonly clockMs?: number | undefined;
  /**
   * Creates an object; the store checks its content against a checksum.
   * @returns false if the key exists with other content
   * @throws QuorateError BACKUP_UNAVAILABLE, which can be repeated; BACKUP_REFUSED; CANCELLED
   */
  create(key: string, content: Uint8Array, signal?: AbortSignal): Promise<boolean>;
  /** Undefined when the object does not exist. */
  read(key: string, signal?: AbortSignal): Promise<Uint8Array | undefined>;
  /** The objects below a prefix in the order of their keys, after `after`. */
  list(prefix: string, options?: ListOptions): AsyncIterable<StoredObject>;
  /** Names of the folders directly below a prefix, which is empty or ends with `/`. */
  folders(prefix: string, signal?: AbortSignal): Promise<string[]>;
  /** Also succeeds when the object does not exist. @throws QuorateError BACKUP_REFUSED when it must not be deleted */
  delete(key: string, signal?: AbortSignal): Promise<void>;
  /** Removes what is left below a prefix, which ends with `/`, after its objects. Only for stores whose folders outlast their objects. */
  deleteFolder?(prefix: string, signal?: AbortSignal): Promise<void>;
  /** Only for stores that look empty while they are absent. @throws QuorateError BACKUP_UNAVAILABLE if there is a sign of that */
  requirePresence?(): void;
}

export interface ListOptions {
  readonly after?: string | undefined;
  readonly signal?: AbortSignal | undefined;
}

export interface StoredObject {
  readonly key: string;
  readonly sizeBytes: number;
}

export interface SealOptions {
  /** 32 bytes for AES-256-GCM; undefined: objects are not encrypted. */
  readonly key?: Uint8Array | undefined;
}

/** Compresses and encrypts objects; see `sealed-object.ts`. */
export interface Sealer {
  seal(path: string, header: object, body: Uint8Array, options: SealOptions): Promise<Uint8Array>;
  unseal<Header>(
    path: string,
    object: Uint8Array,
    options: SealOptions,
  ): Promise<{ readonly header: Header; readonly body: Uint8Array }>;
}

export interface BackupSettings {
  /** Milliseconds from a commit until it is uploaded, together with what was committed since. */
  readonly intervalMs: number;
  /** A new snapshot is made after this time if anything has changed, or earlier when applying the log would take long. */
  readonly snapshotIntervalMs: number;
  /** How long every transaction can be restored, in milliseconds. */
  readonly retentionMs: number;
}

/** What a backup needs of the log. */
export type BackupSource = Pick<
  ReplicationSource,
  | 'databaseId'
  | 'role'
  | 'positions'
  | 'exportableTxId'
  | 'positionOf'
  | 'read'
  | 'subscribe'
  | 'truncationCount'
  | 'firstTxId'
  | 'tipBytes'
  | 'databaseBytes'
  | 'keep'
>;

export interface BackupUploaderOptions {
  readonly database: string;
  readonly source: BackupSource;
  readonly snapshots: SnapshotSource;
  readonly store: ObjectStore;
  /** Tells servers with the same store apart. */
  readonly serverId?: (() => string | undefined) | undefined;
  /** Known to the node that has restored the database. */
  readonly origin?: (() => Origin | undefined) | undefined;
  /** Whether this is a replica outside a group; see `Manifest.isOfReplica`. Default: no. */
  readonly isReplica?: (() => boolean) | undefined;
  /** Whether this is such a replica, and has the target from its node, so that it may be the target of its primary. Default: no. */
  readonly mayShareTarget?: (() => boolean) | undefined;
  /**
   * Whether the primary checks that its log has all changes, which earlier versions do not. A backup that begins otherwise needs a
   * baseline snapshot later. Default: yes.
   */
  readonly isLogAudited?: (() => boolean) | undefined;
  readonly seal: SealOptions;
  /** Default: on other threads. A simulation replaces it. */
  readonly sealer?: Sealer | undefined;
  readonly settings: BackupSettings;
  /** Shared by all databases of a node, because it counts for how long that has run. Default: one of its own. */
  readonly retentionClock?: RetentionClock | undefined;
  readonly runtime: Runtime;
  /** Set for the backup that writes wait for, and that every new primary continues. Its history is never replaced. */
  readonly acks?: UploadAcks | undefined;
  /** Set for an application file outside of a group, whose log a takeover can end. */
  readonly lineage?: Lineage | undefined;
  /** What the backup was found to consist of a moment ago. Default: it is read. */
  readonly knownContent?: NewestContent | undefined;
  /** Checks the target, and stores what the backup must have before any transaction. If it fails, so does the upload. */
  readonly beforeUpload?: ((signal: AbortSignal) => Promise<void> | undefined) | undefined;
}

/** For work on the backup of an open database beside its uploader, which may be another node. */
export interface BackupAccess extends BackupUploaderOptions {
  /** Cancels the work. */
  readonly signal: AbortSignal;
}

export type BackupState =
  /** Everything committed is in the backup. */
  | 'current'
  /** The same, but a test restore has found that the backup differs from the database. */
  | 'differs'
  | 'uploading'
  /** The last attempt failed; it is repeated. */
  | 'retrying'
  /** Another node uploads this database. */
  | 'standby'
  /** The cluster has this backup, but this node has no settings for it. */
  | 'missing'
  /** Another history writes to the same place; an administrator must decide. */
  | 'conflict';

export interface BackupStatus {
  readonly state: BackupState;
  /** Name of the store. */
  readonly target: string;
  /** Age of the oldest committed transaction that is not in the backup, in milliseconds; 0 when all are. */
  readonly exposureMs: number;
  readonly exposureTransactions: number;
  /** Times in milliseconds since 1970; undefined before the first snapshot. */
  readonly restorable?: RestorableRange | undefined;
  /** 0 if there was none. */
  readonly uploadedAtMs: number;
  readonly snapshotAtMs: number;
  readonly lastError?: DatabaseFailure | undefined;
}

export interface RestorableRange {
  readonly fromMs: number;
  readonly toMs: number;
  readonly firstTxId: TxId;
  readonly lastTxId: TxId;
}

/** The moment to restore: everything up to and including it. */
export type RestorePoint =
  | { readonly kind: 'latest' }
  /** Milliseconds since 1970. */
  | { readonly kind: 'time'; readonly atMs: number }
  | { readonly kind: 'transaction'; readonly txId: TxId };

export interface RestorePlan {
  readonly databaseId: Uint8Array;
  readonly snapshot: StoredSnapshot;
  /** Where the restored database ends. */
  readonly end: LogPosition;
  readonly endMs: number;
  /** Bytes to read from the store. */
  readonly sizeBytes: number;
  /** Size of the transactions after the snapshot, without compression. */
  readonly recordBytes: number;
}

/** A transaction in a backup. */
export interface BackupTransaction extends RecordSummary {
  readonly position: LogPosition;
  readonly atMs: number;
  readonly sizeBytes: number;
  /** Whether a failover dropped it. */
  readonly isLost: boolean;
}
