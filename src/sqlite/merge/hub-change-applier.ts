/**
 * Brings a member, publication or collection up to date with its source, which this file calls the hub. The hub's log says which rows have
 * changed, and their content is read from a snapshot of the hub's file on this node. If the log cannot say that, all rows are compared.
 *
 * A round applies one snapshot. A large round takes several transactions, each of which returns where the next one continues.
 *
 * In a stored `MergePosition`, `merged` is the last applied transaction of the hub, and `own` the last local one that the hub has. A merged
 * transaction is altered if its result on the hub differs from that on the member, for example after a conflict; the member then fetches
 * its rows again.
 *
 * A client transaction is the unit that becomes one record of the log; `capture.buffer` collects that record.
 */
import type { DatabaseSync, StatementSync } from 'node:sqlite';
import { isDeepStrictEqual } from 'node:util';
import { assertInvariant, QuorateError } from '../../errors/interface.ts';
import { locate, type Position, type TermStart, termAt, type VisibleHistory } from '../../position/interface.ts';
import { quoteIdentifier } from '../../sql-text/interface.ts';
import { CapturedRows, type MergeConnection } from '../apply/captured-rows.ts';
import { operationKinds } from '../encoding/operation-format.ts';
import { encodeValues } from '../encoding/row-image.ts';
import { publicationTable } from '../files/multi-part.ts';
import {
  initialMergePosition,
  isSamePosition,
  lastMergedTxId,
  type MergePosition,
  MergePositions,
  mergePositionId,
  noTransaction,
  removePositions,
  toStoredMemberPosition,
} from '../operations/merge-positions.ts';
import { decodeAllValues, type RecordHistory, tableOfRowId } from '../operations/row-changes.ts';
import { hasHiddenRowid } from '../operations/row-identity.ts';
import { CollectedContent } from '../publications/collection.ts';
import { HubFile, type HubReplica, type HubSnapshot } from '../publications/hub-file.ts';
import { publicationSource, readPublication } from '../publications/publication.ts';
import { PublishedContent } from '../publications/published-content.ts';
import { withdrawalMarker } from '../publications/withdrawals.ts';
import { StateTable } from '../tables/internal-schema.ts';
import {
  type ApplyContinuation,
  ApplyRound,
  type ComparedRows,
  type Comparison,
  comparisonOf,
  extendComparison,
  fullComparison,
  isCaughtUp,
  type ReleasedPending,
  resumeRound,
  rowCostFraction,
} from './apply-round.ts';
import { HubChanges, PendingRows } from './hub-changes.ts';
import { HubSchemaApplier } from './hub-schema-applier.ts';
import { isForkedMemberError, isSameTransaction, requireMergedInLog, withForkPoint } from './member-history.ts';
import { tablesWithRules } from './row-resolver.ts';
import { SchemaTranslator } from './schema-translator.ts';

/** The result of one transaction of a round. */
export interface ApplyResult {
  /** Transaction of the hub up to which this database has its content. */
  readonly hub: Position;
  /** Transaction of this database up to which the hub has all changes of clients. */
  readonly merged: Position;
  /** Number of changed rows. */
  readonly rows: number;
  /** What a comparison has found, apart from the changes in the hub's log. Different rows are corrected. */
  readonly compared: ComparedRows;
  /** Rows with changes that the hub has not merged yet. */
  readonly pendingRows: number;
  /** What the next transaction must continue with, because this one has become large. */
  readonly continuation?: ApplyContinuation | undefined;
  /** Only set if a publication has stored its progress, so that any later round can resume from it. */
  readonly progress?: CopyProgress | undefined;
}

/** Number of transactions of a source after which a publication stores its position, even if nothing in it has changed. */
export const maxUnstoredTransactions = 1000;

/** Size of the changes after which a transaction ends, because clients wait while it runs. */
const defaultMaxBytes = 16 * 1024 * 1024;

/** Estimated memory for the id of a changed row. */
const rowIdBytes = 64;

/**
 * Applies the hub's changes to this database, inside an open client transaction with foreign keys off.
 *
 * A row changes here only when a client writes it, which makes it pending until the hub has merged the write, or when this class applies
 * it. On the hub, it changes only through a record of the hub's log. So after each round, all rows that are not pending equal the hub's.
 */
export class HubChangeApplier implements Disposable {
  readonly #connection: MergeConnection;
  readonly #history: RecordHistory;
  readonly #databaseId: Uint8Array;
  readonly #rows: CapturedRows;
  readonly #pending: PendingRows;
  readonly #positions: MergePositions;
  readonly #state: StateTable;
  readonly #hubFile = new HubFile();
  readonly #maxBytes: number;
  readonly #sourceContent: SourceContent;
  /** For a publication: the source has changed nothing published between the stored position `since` and `through`. */
  #unchangedRange: { readonly since: number; readonly through: Position } | undefined;
  /** The last transaction that the hub has shown as merged, and that was found in the log of this member. */
  #verifiedMerged = noTransaction;
  /** The sources whose current round follows a withdrawal, by their names in a collection. */
  readonly #withdrawingSources = new Set<string | undefined>();

  /** @param databaseId of this database, 16 bytes */
  constructor(
    connection: MergeConnection,
    history: RecordHistory,
    databaseId: Uint8Array,
    maxBytes: number = Math.min(defaultMaxBytes, connection.capture.buffer.writer.limitBytes / 4),
  ) {
    this.#maxBytes = maxBytes;
    this.#connection = connection;
    this.#history = history;
    this.#databaseId = databaseId;
    this.#rows = new CapturedRows(connection);
    this.#sourceContent = new SourceContent(connection);
    this.#pending = new PendingRows(history, new SchemaTranslator(connection));
    this.#positions = new MergePositions(connection.db);
    this.#state = new StateTable(connection.db);
  }

  /** Runs one transaction of a round. @param rest where the previous transaction has stopped, if it has not applied everything */
  apply(hub: HubReplica, rest?: ApplyContinuation): ApplyResult {
    const content = this.#sourceContent.find(hub);
    assertInvariant(content !== undefined || !hub.isPublicationOrCollection, 'a publication has a definition');
    if (hub.isRewound && rest === undefined) {
      this.#forgetPosition(hub);
    }
    // For a publication or collection, `content` restricts the snapshot to the rows and columns that this database should have.
    return this.#hubFile.read(hub.file, (snapshot) =>
      this.#applySnapshot(hub, content?.restrictSnapshot(snapshot) ?? snapshot, rest),
    );
  }

  /**
   * Forces a full comparison after the hub was rewound to an older state, because new transactions may reuse the numbers of those that were
   * applied.
   */
  #forgetPosition(hub: HubReplica): void {
    const before = this.#positions.find(mergePositionId(hub));
    if (before !== undefined) {
      this.#storePosition(hub, before, { ...before, merged: unknownPosition });
    }
  }

  #applySnapshot(hub: HubReplica, snapshot: HubSnapshot, rest: ApplyContinuation | undefined): ApplyResult {
    const before = this.#positions.find(mergePositionId(hub));
    const termStarts = this.#state.termStarts();
    this.#requireOwnHistory(hub, snapshot, before);
    const mergedTxId = this.#mergedTxId(before, snapshot, termStarts);
    const mergedAtEnd = { txId: mergedTxId, term: termAt(mergedTxId, termStarts) };
    const { isLogTruncated, hubMayLackChanges } = this.#checkLogCoverage(before, snapshot);
    // `hub.publication` is set only when a publication gets a new definition.
    const mustCompareAllRows = isLogTruncated || hub.publication !== undefined || hub.comparesAllRows;
    const start = rest ? resumeRound(rest, before) : this.#roundStartOf(before, snapshot, { mustCompareAllRows });
    if (isSnapshotBehind(snapshot, start.reached)) {
      return { ...noChanges, hub: start.reached, merged: mergedAtEnd, pendingRows: this.#pending.size };
    }
    if (!this.#readPending(snapshot, Math.min(before?.own.txId ?? mergedTxId, mergedTxId))) {
      return {
        ...noChanges,
        hub: start.reached,
        merged: mergedAtEnd,
        pendingRows: this.#pending.size,
        continuation: start,
      };
    }
    const { rows, isAllApplied, next, merged } = this.#applyRound({
      hub,
      snapshot,
      start,
      hubMayLackChanges,
      mergedAtEnd,
      isAtomic: isAtomic(hub, snapshot, before),
      mergedBefore: before?.own ?? mergedAtEnd,
      ownHistory: { appliedTxId: this.#history.lastTxId, termStarts },
    });
    const result = { rows, compared: next.compared, hub: next.reached, merged, pendingRows: this.#pending.size };
    const mayAdvanceLocalPosition = isAllApplied && (next.comparison === undefined || !hubMayLackChanges);
    const after: MergePosition = {
      merged: next.comparison === undefined ? next.reached : unknownPosition,
      own: mayAdvanceLocalPosition ? this.#logRetentionPosition(merged, termStarts, snapshot) : (before?.own ?? merged),
    };
    const progress = snapshot.published && this.#storeProgress(hub, before, next, snapshot);
    if (!this.#canSkipStoringPosition(before, next, snapshot)) {
      this.#storePosition(hub, before, after);
    }
    const isComplete = isAllApplied && isCaughtUp(next, snapshot);
    return { ...result, continuation: isComplete ? undefined : next, progress };
  }

  /** Reads which rows clients have changed after `txId`; a publication has none. Returns false if more of the log remains to be read. */
  #readPending({ published }: HubSnapshot, txId: number): boolean {
    return published !== undefined || this.#pending.readLog(txId, this.#maxBytes);
  }

  /** Stores in a publication how far its comparison has got. Returns undefined if the comparison has ended, or cannot be resumed. */
  #storeProgress(
    hub: HubReplica,
    before: MergePosition | undefined,
    next: ApplyContinuation,
    snapshot: HubSnapshot,
  ): CopyProgress | undefined {
    const mayChange = next.comparison !== undefined || before?.merged.txId === unknownPosition.txId;
    const { source = '' } = snapshot.published ?? {};
    if (!mayChange) {
      return undefined;
    }
    const hasAllRows = hub.publication === undefined && hadAllRows(this.#connection, source, before);
    return storeCopyProgress(this.#connection, source, next, { hasAllRows }) ? copyProgress(snapshot, next) : undefined;
  }

  #roundStartOf(
    before: MergePosition | undefined,
    snapshot: HubSnapshot,
    { mustCompareAllRows }: { readonly mustCompareAllRows: boolean | undefined },
  ): ApplyContinuation {
    const isInterrupted = before?.merged.txId === unknownPosition.txId && !mustCompareAllRows;
    const { source } = snapshot.published ?? {};
    const interrupted =
      isInterrupted && source !== undefined ? storedCopyProgress(this.#connection, source) : undefined;
    if (interrupted !== undefined) {
      return interrupted;
    }
    const { since, through } = this.#unchangedRange ?? {};
    const canSkipAhead = through !== undefined && since === before?.merged.txId;
    return {
      reached: canSkipAhead ? through : (before?.merged ?? unknownPosition),
      comparison: mustCompareAllRows ? fullComparison(snapshot) : undefined,
      compared: noChanges.compared,
    };
  }

  /**
   * Whether a publication need not store its new position, because nothing in it has changed. Otherwise each write to the source would
   * be a transaction in all of its publications.
   */
  #canSkipStoringPosition(before: MergePosition | undefined, next: ApplyContinuation, snapshot: HubSnapshot): boolean {
    const since = before?.merged.txId ?? unknownPosition.txId;
    const isWithinLimit = since <= next.reached.txId && next.reached.txId - since < maxUnstoredTransactions;
    const hasChanges = snapshot.published === undefined || this.#connection.capture.buffer.length > 0;
    const isUnchanged = !hasChanges && isCaughtUp(next, snapshot) && isWithinLimit;
    this.#unchangedRange = isUnchanged ? { since, through: next.reached } : undefined;
    return isUnchanged;
  }

  /**
   * Stores the new position. The `merge` operation also marks the record as containing the hub's changes, so that it is not sent back to
   * the hub.
   */
  #storePosition(hub: HubReplica, before: MergePosition | undefined, next: MergePosition): void {
    // A source that is being added or removed has no position.
    const after = hub.source?.change === undefined ? next : initialMergePosition;
    const { db, capture, asReplication } = this.#connection;
    if (capture.buffer.length === 0 && isSamePosition(before ?? initialMergePosition, after)) {
      return;
    }
    // Marks the transaction as replication, so that it does not count as a client's even if it has changed no row.
    asReplication(() => {});
    // A hub that was restored from a backup has a new id. The position under its old id is removed, because it would retain the log
    // forever.
    const removed = before === undefined ? removePositions(db, hub.source?.name) : [];
    for (const payload of [...removed, this.#positions.updatePosition(mergePositionId(hub), before, after)]) {
      capture.buffer.append(operationKinds.merge, payload);
    }
  }

  /** @throws QuorateError DIVERGED if the hub has merged transactions of another copy of this member */
  #requireOwnHistory(hub: HubReplica, snapshot: HubSnapshot, before: MergePosition | undefined): void {
    const merged = snapshot.published === undefined ? snapshot.lastMergedOf(this.#databaseId) : this.#verifiedMerged;
    try {
      if (!isSameTransaction(merged, this.#verifiedMerged)) {
        requireMergedInLog(merged, this.#history);
        this.#verifiedMerged = merged;
      }
    } catch (error) {
      const member = { databaseId: this.#databaseId, history: this.#history };
      const unappliedRecords = () => hub.records((before?.merged.txId ?? 0) + 1, snapshot.position);
      throw isForkedMemberError(error) ? withForkPoint(error, member, unappliedRecords) : error;
    }
  }

  /**
   * The last local transaction up to which the hub has all writes of clients. The stored value counts only if the snapshot has the same
   * term and is not older, because the hub may have lost writes in a failover. A publication has no such writes.
   */
  #mergedTxId(before: MergePosition | undefined, snapshot: HubSnapshot, termStarts: readonly TermStart[]): number {
    if (snapshot.published !== undefined) {
      return this.#history.lastTxId;
    }
    const mergedTxId = lastMergedTxId(this.#verifiedMerged, this.#history, termStarts);
    const { txId, term } = snapshot.position;
    const isLater = before !== undefined && before.merged.term === term && before.merged.txId <= txId;
    return isLater ? Math.max(mergedTxId, before.own.txId) : mergedTxId;
  }

  /**
   * The position up to which the local log may be deleted. Without pending rows, it includes the record of this round, so that a member
   * whose clients only read does not keep all of its log. A publication needs none of its log.
   */
  #logRetentionPosition(merged: Position, termStarts: readonly TermStart[], { published }: HubSnapshot): Position {
    if (published !== undefined) {
      return initialMergePosition.own;
    }
    const txId = this.#history.lastTxId + 1;
    return this.#pending.size > 0 ? merged : { txId, term: termAt(txId, termStarts) };
  }

  /**
   * Finds out whether the log begins after changes whose result on the hub is not known here (`isLogTruncated`), or that the hub may lack
   * (`hubMayLackChanges`). This is so on a replica that was copied before the hub had merged them, and has become primary since.
   */
  #checkLogCoverage(before: MergePosition | undefined, snapshot: HubSnapshot) {
    const { firstTxId } = this.#history;
    const { txId } = snapshot.lastMergedOf(this.#databaseId);
    const isMember = before !== undefined && snapshot.published === undefined;
    const isLogTruncated = isMember && before.own.txId + 1 < firstTxId;
    return { isLogTruncated, hubMayLackChanges: isLogTruncated && txId + 1 < firstTxId };
  }

  /** Reads from the hub's log which rows have changed since the last round, and releases the pending rows that the hub has merged. */
  #readHubChanges(begin: RoundStart, schema: HubSchemaApplier): ReadChanges {
    const { hub, snapshot, start, mergedBefore, mergedAtEnd, ownHistory } = begin;
    // Each row counts as `rowBytes` beyond its size. Outside an atomic round, that limits the duration of a transaction with small rows.
    const limits = begin.isAtomic
      ? { maxBytes: this.#connection.capture.buffer.writer.limitBytes, rowBytes: rowIdBytes }
      : // Each row also counts as a fixed share of `maxBytes`, which limits the duration of a transaction with many small rows.
        { maxBytes: this.#maxBytes, rowBytes: rowCostFraction * this.#maxBytes };
    const changes = HubChanges.readAfter(start.reached, {
      hub,
      snapshot,
      ownHistory,
      merged: mergedBefore,
      ...limits,
      needsAlterations: schema.hasTableChanges,
      isSameSchema: schema.isSameSchema && snapshot.published === undefined,
      databaseId: this.#databaseId,
      pending: this.#pending,
    });
    const isAtTip = changes === undefined || changes.lastIncluded.txId === snapshot.position.txId;
    const merged = isAtTip ? mergedAtEnd : changes.merged;
    // No longer pending: the rows that may differ from the hub's, and the primary keys that local writes had deleted or changed.
    const released = {
      rows: this.#pending.release(merged.txId, changes?.alteredTxIds),
      keys: this.#pending.releaseKeys(merged.txId),
    };
    const { collected } = snapshot.published ?? {};
    const changed = changes?.rows ?? new Set();
    // In a collection (`collected`), the key of each row starts with the name of its source.
    const rows = collected === undefined ? changed : new Set([...changed].map((row) => collected.localRowId(row)));
    return { changes, merged, released, rows };
  }

  #applyRound(begin: RoundStart): RoundEnd {
    const { snapshot, start, isAtomic } = begin;
    const connection = this.#connection;
    const maxBytes = this.#maxBytes;
    const round = new ApplyRound({
      connection,
      rows: this.#rows,
      pending: this.#pending,
      snapshot,
      maxBytes,
      isAtomic,
    });
    const schema = new HubSchemaApplier(connection, snapshot);
    try {
      const { changes, merged, released, rows } = this.#readHubChanges(begin, schema);
      const changed = schema.applyTables(changes?.alterStatements ?? []);
      const replaced = this.#displacePending(round, schema, changes, changed);
      const { collected } = snapshot.published ?? {};
      if (begin.hub.publication !== undefined || collected?.isSourceSchemaStored === false) {
        // The definition must be stored with the first rows that depend on it.
        round.compare(comparisonOf([publicationTable]));
      }
      // Rows of the hub that were skipped because their primary key was pending here are applied first.
      const first = [...round.skippedRowsFor(released, replaced), ...released.rows];
      const isAllApplied = round.apply(first.length === 0 ? rows : new Set([...first, ...rows]), changes?.insertedRows);
      const remade = [...connection.catalogue.current.tables.values()].filter((table) =>
        changes?.alteredNames.has(table.foldedName),
      );
      const tablesToCompare = new Set([...changed, ...remade.map(({ name }) => name)]);
      // When a publication's table is created again, the children of its former rows are in no record, so only a full comparison finds
      // them.
      const mayHaveOrphanedChildren =
        snapshot.published !== undefined && collected === undefined && schema.createdTables.size > 0;
      const wanted =
        changes === undefined || mayHaveOrphanedChildren
          ? fullComparison(snapshot)
          : extendComparison(start.comparison, tablesToCompare);
      const { comparison, compared } = compareRows(round, wanted, begin);
      const reached =
        changes === undefined ? positionOf(snapshot) : isAllApplied ? changes.lastIncluded : start.reached;
      const next = { reached, comparison, compared };
      const isComplete = isAllApplied && isCaughtUp(next, snapshot);
      // Repairs foreign keys: overwrites rows with the hub's content until no applied or pending row lacks its parent.
      round.restoreParents({ isComplete });
      if (isComplete) {
        schema.createIndexesTriggersAndViews((table) => round.overwritePending(table));
        copyMemberPositions(connection, this.#positions, snapshot);
      }
      this.#markWithdrawal(begin, changes, { isComplete });
      // A member logs whole rows for updates in tables with conflict rules, because some rules depend on unchanged columns.
      connection.capture.buffer.fullRowTables = snapshot.published ? new Set() : tablesWithRules(connection);
      return { rows: round.changedRowCount, isAllApplied, next, merged };
    } finally {
      round.close();
    }
  }

  /** Marks each record of a round that removes what a publication has withdrawn, so that change streams do not show it here either. */
  #markWithdrawal(
    { hub, snapshot, start: { reached } }: RoundStart,
    changes: HubChanges | undefined,
    { isComplete }: { readonly isComplete: boolean },
  ): void {
    const source = hub.source?.name;
    const hasRows = reached.txId > 0 && reached.txId !== unknownPosition.txId;
    // Without the log of a publication, nobody knows whether it has withdrawn something meanwhile.
    if (hasRows && (changes?.hasWithdrawal ?? publicationSource(snapshot.db) !== undefined)) {
      this.#withdrawingSources.add(source);
    }
    if (this.#withdrawingSources.has(source)) {
      this.#connection.capture.buffer.append(operationKinds.marker, withdrawalMarker);
    }
    if (isComplete) {
      this.#withdrawingSources.delete(source);
    }
  }

  /** Overwrites the pending rows of tables that a migration has replaced or renumbered with the hub's content. Returns these tables. */
  #displacePending(
    round: ApplyRound,
    schema: HubSchemaApplier,
    changes: HubChanges | undefined,
    changed: ReadonlySet<string>,
  ): ReadonlySet<string> {
    const replaced = new Set([...schema.createdTables, ...renumberedTables(this.#connection, changes)]);
    for (const table of replaced) {
      this.#pending.forgetRemovedKeys(table);
      round.overwritePending(table);
    }
    const { tables } = this.#connection.catalogue.current;
    const isRenamed = changed.size > 0 && [...this.#pending].some((row) => !tables.has(tableOfRowId(row)));
    for (const table of isRenamed ? new Set([...replaced, ...changed]) : replaced) {
      // The hub will still get the pending rows that disappear here, so the keys that SQLite has assigned to them must not be used again.
      round.retirePendingKeys(table);
    }
    return replaced;
  }

  [Symbol.dispose](): void {
    this.#sourceContent[Symbol.dispose]();
    this.#hubFile[Symbol.dispose]();
    this.#rows.close();
  }
}

const noChanges = { rows: 0, compared: { rows: 0, different: 0 } };

/** Marks a database whose rows must all be compared. No hub has this transaction. */
const unknownPosition: Position = { txId: Number.MAX_SAFE_INTEGER, term: 0 };

function missingChangesError(): QuorateError {
  return new QuorateError('DIVERGED', 'the hub lacks changes that are older than the log of this copy of the member', {
    hint: 'Make a node primary that has been in the group for longer: quorate switchover DATABASE --to NODE. If there is none, keep the content as an ordinary database: quorate multi leave DATABASE --force',
  });
}

/** The tables whose pending rows must show the hub's content, because their rowids now belong to other rows. */
function renumberedTables({ catalogue }: MergeConnection, changes: HubChanges | undefined): string[] {
  const tables =
    changes === undefined || changes.renumberedTables.size === 0 ? [] : [...catalogue.current.tables.values()];
  return tables
    .filter((table) => changes?.renumberedTables.has(table.foldedName) && hasHiddenRowid(table))
    .map(({ name }) => name);
}

/** Continues a comparison, and counts what it has found. */
function compareRows(
  round: ApplyRound,
  wanted: Comparison | undefined,
  { hubMayLackChanges, start: { compared: before } }: RoundStart,
): Pick<ApplyContinuation, 'comparison' | 'compared'> {
  const { changedRowCount: changesBefore } = round;
  const comparison = wanted && round.compare(wanted);
  const different = round.changedRowCount - changesBefore;
  if (hubMayLackChanges && different > 0) {
    throw missingChangesError();
  }
  return {
    comparison,
    compared: { rows: before.rows + round.comparedRowCount, different: before.different + different },
  };
}

interface ReadChanges {
  /** Undefined if everything must be compared. */
  readonly changes: HubChanges | undefined;
  /** See `RoundEnd`. */
  readonly merged: Position;
  readonly released: ReleasedPending;
  /** Rows that the hub has changed. */
  readonly rows: ReadonlySet<string>;
}

interface RoundStart {
  readonly hub: HubReplica;
  readonly snapshot: HubSnapshot;
  readonly start: ApplyContinuation;
  /** See `isAtomic`. */
  readonly isAtomic: boolean;
  /** Whether the log begins after changes that the hub may lack. */
  readonly hubMayLackChanges: boolean;
  /** The last transaction of this database that the hub had merged before the round, and at the position of the snapshot. */
  readonly mergedBefore: Position;
  readonly mergedAtEnd: Position;
  /** The last transaction of this database, and where each of its terms starts. */
  readonly ownHistory: VisibleHistory;
}

interface RoundEnd {
  /** Number of changed rows. */
  readonly rows: number;
  /** Whether this transaction has applied all released and changed rows, and not only some of them. */
  readonly isAllApplied: boolean;
  readonly next: ApplyContinuation;
  /** The last transaction of this database whose result on the hub is known. */
  readonly merged: Position;
}

/**
 * Whether this node's copy of the hub is older than what the member has applied already, as can happen after a failover of the member. The
 * round must then wait, so that older content does not replace newer rows.
 */
function isSnapshotBehind({ position, termStarts }: HubSnapshot, reached: Position): boolean {
  const isKnown = reached.txId !== unknownPosition.txId;
  return isKnown && locate(reached, { appliedTxId: position.txId, termStarts }) === 'ahead';
}

/**
 * Whether the round must be a single transaction, so that subscribers of a publication see each change atomically. The first copy and the
 * comparisons for `quorate verify` are split. A member always splits large rounds, because its clients would wait.
 */
function isAtomic(hub: HubReplica, { published }: HubSnapshot, before: MergePosition | undefined): boolean {
  const isCopied = before !== undefined && before.merged.txId !== unknownPosition.txId;
  // The caller sets `splitsTransactions` after a single transaction has turned out too large.
  return published !== undefined && isCopied && !hub.comparesAllRows && !hub.splitsTransactions;
}

function positionOf({ position: { txId, term } }: HubSnapshot): Position {
  return { txId, term };
}

/** Where the list of members is, in a database that has one. */
const membersTable = 'quorate_members';

/**
 * Copies the merged position of each subscriber from the source into the publication, where subscribers read it. All these transactions are
 * marked as altered, because the publication does not know which of them had another result; subscribers then fetch their rows again.
 */
function copyMemberPositions(
  { db, catalogue, capture }: MergeConnection,
  positions: MergePositions,
  source: HubSnapshot,
): void {
  const members =
    source.published !== undefined && catalogue.current.tables.has(membersTable)
      ? db.prepare(`SELECT database_id FROM main.${membersTable}`).all()
      : [];
  for (const { database_id: id } of members) {
    const before = positions.find(id as Uint8Array) ?? initialMergePosition;
    const after = toStoredMemberPosition(source.lastMergedOf(id as Uint8Array));
    if (!isSamePosition(before, after)) {
      // The time is used only on a hub.
      const altered = { timeMs: 0, timeCounter: 0, alteredFrom: before.merged.txId + 1 };
      capture.buffer.append(operationKinds.merge, positions.updatePosition(id as Uint8Array, before, after, altered));
    }
  }
}

/** Caches the part of its source that a publication or collection contains, until its definition changes. */
class SourceContent implements Disposable {
  readonly #connection: MergeConnection;
  #current: PublishedContent | CollectedContent | undefined;

  constructor(connection: MergeConnection) {
    this.#connection = connection;
  }

  /** Undefined for a member, which gets the whole hub. Subscribers that write have the definition of the publication, too. */
  find({
    source,
    publication,
    isPublicationOrCollection,
  }: HubReplica): PublishedContent | CollectedContent | undefined {
    const { db, catalogue } = this.#connection;
    const isStored = isPublicationOrCollection && source === undefined;
    const published = publication ?? (isStored ? readPublication(db, catalogue) : undefined);
    if (!isDeepStrictEqual(source ?? published, this.#current?.definition)) {
      this[Symbol.dispose]();
      this.#current =
        source === undefined
          ? published && new PublishedContent(published, db)
          : new CollectedContent(source, this.#connection);
    }
    return this.#current;
  }

  [Symbol.dispose](): void {
    this.#current?.[Symbol.dispose]();
    this.#current = undefined;
  }
}

/** How far a publication has copied or compared its rows. */
export interface CopyProgress {
  readonly rows: number;
  /** About how much of the source was read. */
  readonly percent: number;
}

/**
 * Stores in the publication how far it has copied its rows, in the same transaction, so that it continues there after a restart or a
 * failover. Returns false if it must start again, because its definition is not compared yet.
 */
function storeCopyProgress(
  { db, run }: Pick<MergeConnection, 'db' | 'run'>,
  source: string,
  { reached, comparison, compared }: ApplyContinuation,
  { hasAllRows }: { readonly hasAllRows: boolean },
): boolean {
  const isStored = comparison !== undefined && !comparison.tables.includes(publicationTable);
  const after = comparison?.after && encodeValues(comparison.after).toString('hex');
  const progress = isStored
    ? JSON.stringify({ reached, compared, tables: comparison.tables, after, hasAllRows })
    : null;
  // `publicationTable` holds the definition, with a row for each table. The progress is stored in the first row of the source.
  const first = `"table" = (SELECT min("table") FROM ${publicationTable} WHERE source = ?2)`;
  const condition = `source = ?2 AND ${first} AND progress IS NOT ?1`;
  if (db.prepare(`SELECT ?1 FROM main.${publicationTable} WHERE ${condition}`).get(progress, source) !== undefined) {
    run({ sql: `UPDATE ${publicationTable} SET progress = ?1 WHERE ${condition}`, parameters: [progress, source] });
  }
  return isStored;
}

const isCopyingSql = `SELECT 1 FROM main.${publicationTable} WHERE progress IS NOT NULL AND progress ->> 'hasAllRows' IS NOT 1`;

/** Prepares a query that returns a row while a publication is still copying its rows. Undefined in other databases. */
export function prepareIsCopyingQuery(db: DatabaseSync): StatementSync | undefined {
  return publicationSource(db) === undefined ? undefined : db.prepare(isCopyingSql);
}

/** Whether a publication or a collection is still copying the rows of a source. */
export function isCopyingRows({ db, catalogue }: Pick<MergeConnection, 'db' | 'catalogue'>): boolean {
  return catalogue.current.tables.has(publicationTable) && db.prepare(isCopyingSql).get() !== undefined;
}

/** Whether the running comparison began with a complete copy, as that of `quorate verify` does. Reads continue during such a one. */
function hadAllRows({ db }: Pick<MergeConnection, 'db'>, source: string, before: MergePosition | undefined): boolean {
  const sql = `SELECT 1 FROM main.${publicationTable} WHERE source = ? AND progress ->> 'hasAllRows'`;
  const isCopied = before !== undefined && before.merged.txId > 0 && before.merged.txId !== unknownPosition.txId;
  return isCopied || db.prepare(sql).get(source) !== undefined;
}

/** Where an interrupted copy continues; undefined if it must start again. */
function storedCopyProgress({ db }: Pick<MergeConnection, 'db'>, source: string): ApplyContinuation | undefined {
  const sql = `SELECT progress FROM main.${publicationTable} WHERE source = ? AND progress IS NOT NULL`;
  const row = db.prepare(sql).get(source);
  if (row === undefined) {
    return undefined;
  }
  const { reached, compared, tables, after } = JSON.parse(String(row['progress']));
  return { reached, compared, comparison: { tables, after: after && decodeAllValues(Buffer.from(after, 'hex')) } };
}

/** Estimates the progress from the rowid ranges of the source, because counting its rows would take long. */
function copyProgress({ db, catalogue }: HubSnapshot, { comparison, compared }: ApplyContinuation): CopyProgress {
  let totalRowids = 0;
  let copiedRowids = 0;
  for (const { name, keyColumns, keyedByPrimaryKey } of catalogue.current.tables.values()) {
    const key = quoteIdentifier(keyColumns[0]?.name ?? '');
    const table = `main.${quoteIdentifier(name)}`;
    const isRead = !comparison?.tables.includes(name);
    const sql = `SELECT (SELECT min(${key}) FROM ${table}) AS first, (SELECT max(${key}) FROM ${table}) AS last`;
    const { first = 0, last = 0 } = keyedByPrimaryKey ? {} : (db.prepare(sql).get() ?? {});
    const size = Number(last) - Number(first) + 1;
    const isCurrent = !keyedByPrimaryKey && name === comparison?.tables[0] && comparison.after !== undefined;
    totalRowids += size;
    copiedRowids += isRead ? size : isCurrent ? Number(comparison.after[0]) - Number(first) + 1 : 0;
  }
  return { rows: compared.rows, percent: Math.max(0, Math.min(99, Math.floor((100 * copiedRowids) / totalRowids))) };
}
