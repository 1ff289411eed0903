/**
 * The interface of a database for multi-primary replication. Members are writable copies of a hub: they push their transactions, the hub
 * merges them, and they pull the changed rows. A publication and a collection pull from their sources in the same way.
 */

import type { Position } from '../../position/interface.ts';
import type {
  AppliedHubPositions,
  CollectedSource,
  ComparedRows,
  CopyProgress,
  MergedTransaction,
  MergePosition,
  MultiPart,
  Publication,
  SubscriberScope,
} from '../../sqlite/interface.ts';
import type { OutputGate } from '../output-gate/output-gate.ts';
import type { DatabaseFailure } from '../types.ts';

/** Merges the transactions of members on the hub, and pulls the hub's rows on members; see docs/multi-primary.md. */
export interface Merging {
  /** Role of this database in multi-primary replication, as its content says; undefined if it has none. */
  part(): MultiPart | undefined;
  /**
   * On the hub: a member with a diverged copy, the last failure of a function that decides conflicts, or a rule that has no effect since a
   * change of the schema.
   */
  readonly failure: DatabaseFailure | undefined;
  /** On the hub: a copy of this member has reported that it has diverged. It is a failure for as long as the copy repeats that. */
  reportDiverged(member: string): void;
  /**
   * On the hub: merges complete records of a member's log. Resolves with the last one when all are committed. Duplicates are skipped.
   * @param databaseId id of the member's own database, 16 bytes
   * @throws QuorateError PERMISSION_DENIED if it is not a member; UNAVAILABLE, see `MergeContext.after`
   */
  merge(databaseId: Uint8Array, records: Uint8Array, context?: MergeContext): Promise<MergedTransaction>;
  /** In a publication: what the hub must know to merge these records of a subscriber. */
  subscriberScope(records: Uint8Array): SubscriberScope;
  /** On the hub: the last merged transaction of a member; `txId` 0 before the first. */
  lastMergedOf(databaseId: Uint8Array): Promise<MergedTransaction>;
  /** On a member or in a publication: how far it has pulled the rows of another database. */
  pulledPosition(sourceId: Uint8Array): Promise<MergePosition>;
  /**
   * On a member: checks that what the hub has merged is a transaction of this copy.
   * @throws QuorateError DIVERGED if it is one of another copy
   */
  requireOwnTransaction(merged: MergedTransaction): Promise<void>;
  /** On a member: applies what the hub's replica on this node has committed. In a publication: the published part of its source. */
  pullChanges(hub: FollowedHub, options?: PullOptions): Promise<PullReport>;
  /**
   * Removes everything that belongs to multi-primary replication from the content. Afterwards, `Leadership.reopen` makes this an ordinary
   * primary.
   */
  endMultiPrimary(): Promise<void>;
  /**
   * On a member: remembers that the hub may commit a transaction with this idempotency key, or that it certainly has not. While it may, a
   * local transaction with this key has no effect, and is answered with position 0.
   */
  markForwardedKey(key: string, options: { readonly mayCommit: boolean }): Promise<void>;
  /** On a member: committed local transactions after a position of its log, for the hub; undefined if there are none. */
  localRecords(after: Position, maxBytes: number): Promise<LocalRecords | undefined>;
}

/** The hub's replica on this node, which is a `Database`. */
export interface FollowedHub {
  readonly databaseId: Uint8Array | undefined;
  /** Its SQLite file. */
  readonly filePath: string;
  readonly gate: OutputGate;
}

/** What the hub must know besides the records of a member. */
export interface MergeContext {
  /** The last merged transaction that the member has found in its log. If the hub has merged others since, it merges nothing. */
  readonly after?: MergedTransaction | undefined;
  /** A `SubscriberScope` as JSON, if it is a subscriber of a publication. */
  readonly scope?: string | undefined;
  /**
   * For the member's transactions from `fromTxId` on, the last position of the hub that it had pulled; oldest first. Without it, or with
   * transaction 0, the hub detects conflicts by comparing old values.
   */
  readonly seen?: readonly (Position & { readonly fromTxId: number })[] | undefined;
  /** How much later it is on the hub than on the clock of the member, in milliseconds. */
  readonly clockOffsetMs?: number | undefined;
}

/** Records of a member for the writer of the hub. */
export interface MergeRequest extends MergeContext {
  /** Id of the member's database. */
  readonly databaseId: Uint8Array;
  readonly records: Uint8Array;
}

export interface PullOptions {
  /** Changes what a publication contains. @throws QuorateError INVALID_ARGUMENT if that is impossible */
  readonly publication?: Publication;
  /** In a collection: the source whose rows are pulled. */
  readonly source?: CollectedSource | undefined;
  /** This database is a publication or collects several sources. Otherwise it pulls everything. */
  readonly isPublicationOrCollection?: boolean;
  /** Compare all rows, and correct those that differ. */
  readonly comparesAllRows?: boolean;
  /** The hub's replica has discarded transactions that may have been pulled, for example because the hub was put back from a copy. */
  readonly isRewound?: boolean;
  /** In a publication: return after a portion of a long copy, once its progress is stored. The next call continues. */
  readonly yieldsDuringCopy?: boolean;
}

/** Where the writer of a member finds the hub's replica. */
export interface HubLocation extends PullOptions {
  readonly databaseId: Uint8Array;
  /** Changes when the replica was opened again: its file may then be a new one with the same path. */
  readonly openingId: number;
  /** Its SQLite file. */
  readonly file: string;
  readonly logDirectory: string;
  /** Whether to apply the changes in several transactions, because one was too large. */
  readonly splitsTransactions?: boolean;
}

/** A transaction of a member that has pulled rows, with the position of the hub that the member had before and after it. */
export type LoggedPull = AppliedHubPositions & { readonly txId: number };

/** Records of a member's log for the next push to the hub. */
export interface LocalRecords {
  /** Consecutive complete records. Those without local changes are left out, so it can be empty. */
  readonly records: Uint8Array;
  /** Number of the records. */
  readonly count: number;
  /** The last of the records. */
  readonly last: MergedTransaction | undefined;
  /** The last transaction that was read, whether it is among the records or not. */
  readonly end: Position;
  /** The records among those that were read which pulled rows of the hub. */
  readonly pulls: readonly LoggedPull[];
}

/** The result of pulling the hub's rows. */
export interface PullReport {
  /** Transaction of the hub up to which this database has its content. */
  readonly hub: Position;
  /** Transaction of this database up to which the hub has all changes of clients. */
  readonly merged: Position;
  /** Number of changed rows. */
  readonly rows: number;
  readonly compared: ComparedRows;
  /** Rows with changes that the hub has not merged yet. */
  readonly pendingRows: number;
  /** Set only while a copy is incomplete. */
  readonly progress?: CopyProgress | undefined;
}
