/**
 * Messages between a node and its child process for point-in-time recovery of rows, which reads earlier states of a database from its log
 * or its backups.
 */
import type { RestorePoint } from '../../../backup/interface.ts';
import type { DatabaseLimits } from '../../../config/interface.ts';
import type { RestoreProgress, TransactionChangesRequest, TransactionsRequest } from '../../../proto/interface.ts';
import type { PresentNames } from '../../../sqlite/interface.ts';

/** Where the earlier states of a database are. */
export interface PastSource {
  readonly database: string;
  /** 32 hexadecimal digits. */
  readonly databaseId: string;
  /** The SQLite file; the log is beside it. */
  readonly file: string;
  /** URLs of its backups. */
  readonly targets: readonly string[];
  /** Whether an `http://` store may be on another machine. Default: false. */
  readonly allowPlainText?: boolean;
  /** The key of the backups, if they are encrypted. */
  readonly key: Uint8Array | undefined;
}

/** A request to the process that reads earlier states. */
export type PastWork =
  | { readonly kind: 'transactions'; readonly source: PastSource; readonly request: TransactionsRequest }
  | { readonly kind: 'changes'; readonly source: PastSource; readonly request: TransactionChangesRequest }
  | ({ readonly kind: 'copy' } & CopyRequest)
  /** Deletes a folder. With large files that takes seconds, which would block the node's thread. */
  | { readonly kind: 'remove'; readonly directory: string };

export interface CopyRequest {
  readonly source: PastSource;
  readonly point: RestorePoint;
  /** An empty folder. */
  readonly directory: string;
  readonly limits: DatabaseLimits;
}

/** A temporary copy of a database at an earlier point. */
export interface PastCopy {
  /** The SQLite file. */
  readonly file: string;
  readonly txId: number;
  /** The hash of that transaction. Set only if the copy has no log from which to find its last common transaction with the database. */
  readonly hash: Uint8Array | undefined;
  /** The present names that the tables of the copy were given, so that both can be compared after a rename. */
  readonly names: PresentNames;
}

/** What the process answers while it makes a copy. */
export type CopyStep =
  | { readonly kind: 'progress'; readonly progress: RestoreProgress }
  /** The log is not enough, so the backup is restored next. The node should first upload its newest transactions. */
  | { readonly kind: 'needs-backup' }
  | { readonly kind: 'done'; readonly copy: PastCopy };
