/**
 * An in-memory index over the hub's log: who has last written each row and column, and when. The merge uses it to find the writes that a
 * member had not seen. Nothing is stored per row; after a restart the index is rebuilt from the log, only as far back as needed.
 *
 * A join makes one row of two that were inserted with the same key. A note is an extra entry in the log for a decision that changes no row
 * (merge-notes.ts).
 */
import { isDeepStrictEqual } from 'node:util';
import type { MergeConnection } from '../apply/captured-rows.ts';
import { type ChangeTime, isLater } from '../operations/merge-positions.ts';
import type { TableReference } from '../operations/row-changes.ts';
import { type RecordHistory, recordAt, type SourceRecord, tableOfRowId } from '../operations/row-changes.ts';
import type { SchemaSnapshot } from '../tables/table-catalogue.ts';
import type { TableShape } from '../tables/table-shape.ts';
import { type EqualWrite, type MemberView, type MergeNote, type NoteContent, notesIn } from './merge-notes.ts';
import {
  appendRowHistory,
  historyAfterKeyChange,
  RowHistoryReader,
  type RowWriteHistory,
  type WriteStamp,
  writeStampOf,
} from './row-history.ts';
import type { SchemaTranslator, TranslatedTable } from './schema-translator.ts';

/** The last change of a row that a member has made. */
interface MemberChange extends MemberView {
  /** The transaction of this database that has merged it. */
  readonly txId: number;
}

/** What others have changed in a row. */
export interface UnseenChanges {
  /** They have deleted the row. Another one has its key now. */
  readonly isReplaced: boolean;
  /** They have created a row with this key, by an insert or a new key. */
  readonly isKeyCreated: boolean;
  /** The member had received their row while its own was pending. After a migration or a constraint violation, it shows their row. */
  readonly isRowReceived: boolean;
  /** They have inserted the row that has this key now. */
  readonly isInserted: boolean;
  /** The member has inserted the row, too, and both were merged into one. */
  readonly isJoined: boolean;
  /** The hub's row contains values that the member itself has written. */
  readonly hasOwnValues: boolean;
  /** Whether they have written this column. */
  hasColumn(column: number): boolean;
}

/** Maximum number of rows in the index, which takes up to about 50 MB. The rows with the oldest changes are evicted first. */
const defaultMaxRows = 200_000;

/** Maximum total size of the older records that are read into the index, because clients of the hub wait while they are read. */
const defaultMaxBytes = 64 * 1024 * 1024;

/** Stands for a time that the log no longer shows. It compares as later than every real time. */
const unknownTime: ChangeTime = { timeMs: Number.POSITIVE_INFINITY, timeCounter: 0 };

interface LastChangesOptions {
  readonly connection: Pick<MergeConnection, 'catalogue' | 'rollbacks'>;
  readonly history: RecordHistory;
  readonly schemas: Pick<SchemaTranslator, 'find' | 'identify'>;
  readonly maxRows?: number;
  readonly maxBytes?: number;
}

/**
 * Knows who has last changed each value of this database, for deciding conflicts. It reads the newest records of the log when it is first
 * asked, and older ones as needed. Tables and columns are those of the current schema.
 */
export class LastChanges {
  readonly #options: Required<LastChangesOptions>;
  readonly #reader: RowHistoryReader;
  /** By the identity of the row, in eviction order: the row that changed last is at the end. */
  #rows = new Map<string, RowWriteHistory>();
  /** Each member's last change of each row, by `memberRowId`. */
  #memberChanges = new Map<string, MemberChange>();
  /** The first record that the index covers. */
  #fromTxId = 0;
  /** The last record that the index covers. */
  #throughTxId = -1;
  /** The time of record `#throughTxId`. It detects a rollback, because a record that reuses the number has another time. */
  #throughTime: ChangeTime = unknownTime;
  /** All records before `#fromTxId` were logged at this time or earlier. */
  #startTime: ChangeTime = unknownTime;
  /** The last change that a merge has added directly, before its record was in the log. */
  #lastTracked: WriteStamp | undefined;
  /** The notes of the transaction that is being merged, which go into its record. */
  readonly #notes: MergeNote[] = [];
  #olderRecordBytes = 0;
  /** Whether reading older records has exceeded `maxRows` or `maxBytes`, so that it is not tried again. */
  #isOverBudget = false;
  #schema: SchemaSnapshot | undefined;
  #rollbacks = 0;

  constructor(options: LastChangesOptions) {
    this.#options = { maxRows: defaultMaxRows, maxBytes: defaultMaxBytes, ...options };
    this.#reader = new RowHistoryReader(options.connection.catalogue, options.schemas);
  }

  /**
   * What others have changed in a row that a member has changed. Undefined if there is nothing, or the log no longer shows it.
   * @param appliedTxId the last transaction of the hub that the member had applied
   */
  unseenChanges(row: string, appliedTxId: number, member: Uint8Array): UnseenChanges | undefined {
    // `isRefused`: the hub has refused to give this key to a row of the member. `joinedTxId` is 0 unless the row was joined.
    const { seenTxId, joinedTxId, isRefused } = this.#trackMemberChange(row, appliedTxId, member);
    this.#readOlderUntil(() => this.#fromTxId <= seenTxId + 1);
    const changes = this.#rows.get(row);
    if (changes?.isGone) {
      // If the row exists, the transaction that is being merged has created it.
      return undefined;
    }
    // A join ends with the deletion of the row.
    const isJoined = joinedTxId > 0 && joinedTxId >= (changes?.wholeRowChange?.txId ?? 0);
    if (!isJoined && Math.max(changes?.last.txId ?? 0, changes?.lastMergedInsert?.txId ?? 0) <= seenTxId) {
      return undefined;
    }
    const {
      wholeRowChange,
      lastDeletion,
      lastMergedInsert,
      isRekeyed,
      columns = new Map<number, WriteStamp>(),
    } = changes ?? {};
    const isByMember = (change: WriteStamp | undefined) => isWrittenBy(member, change);
    const isUnseen = (change: WriteStamp | undefined) =>
      change !== undefined && change.txId > seenTxId && !isByMember(change);
    // Values that the row has brought along from another key do not make it the row that the member knows under this one.
    const isOwn = (change: WriteStamp | undefined) =>
      isByMember(change) && !change?.hasLost && Number(change?.txId) >= (wholeRowChange?.txId ?? 0);
    const hasOwnValues = [wholeRowChange, ...columns.values()].some(isOwn);
    return {
      isReplaced: (isRefused || (isUnseen(lastDeletion) && Number(lastDeletion?.txId) > joinedTxId)) && !hasOwnValues,
      isKeyCreated: isJoined || isUnseen(wholeRowChange) || isUnseen(lastMergedInsert),
      isRowReceived: isUnseen(wholeRowChange) && Number(wholeRowChange?.txId) <= appliedTxId,
      isInserted: !isRekeyed && isUnseen(wholeRowChange),
      isJoined,
      hasOwnValues,
      hasColumn: (column) => isUnseen(columns.get(column) ?? wholeRowChange),
    };
  }

  /**
   * Tracks a member's change of a row, and returns what the member had seen of that row. While the row is pending on the member, it keeps
   * its local content, so the member has seen less of it than `appliedTxId` says.
   */
  #trackMemberChange(
    row: string,
    appliedTxId: number,
    member: Uint8Array,
    overrides: Partial<MemberChange> = {},
  ): MemberChange {
    this.#catchUp();
    this.#readOlderUntil(() => this.#fromTxId <= appliedTxId + 1);
    const found = this.#memberChanges.get(memberRowId(row, member));
    const isStillPending = found !== undefined && found.txId > appliedTxId;
    const before = isStillPending ? found : { seenTxId: appliedTxId, joinedTxId: 0, isRefused: false };
    const memberChange = { ...before, txId: this.#options.history.lastTxId + 1, ...overrides };
    this.#setMemberChange(row, member, memberChange);
    return memberChange;
  }

  /**
   * Stores a member's view of a row. Only the views of joined and refused rows, and their end, become notes in the log, because nearly
   * every change has an ordinary view.
   */
  #setMemberChange(row: string, member: Uint8Array, memberChange: MemberChange): void {
    const id = memberRowId(row, member);
    if (isJoinedOrRefused(memberChange) || isJoinedOrRefused(this.#memberChanges.get(id))) {
      this.#addNote(row, { kind: 'view', ...memberChange });
    }
    this.#memberChanges.delete(id);
    this.#memberChanges.set(id, memberChange);
    const [oldest] = this.#memberChanges.size > this.#options.maxRows ? this.#memberChanges.keys() : [];
    this.#memberChanges.delete(oldest ?? '');
  }

  #addNote(row: string, content: NoteContent): void {
    const table = this.#options.connection.catalogue.current.tables.get(tableOfRowId(row));
    if (table !== undefined) {
      this.#notes.push({ table: referenceOf(table), row, content });
    }
  }

  /** Removes and returns the notes since the last call, which must be logged with the merged transaction. */
  drainNotes(): readonly MergeNote[] {
    return this.#notes.splice(0);
  }

  /** Tracks that a row which a member has inserted is joined with the hub's row that has the same key. */
  trackJoin(row: string, appliedTxId: number, member: Uint8Array, time: ChangeTime): void {
    this.#trackMemberChange(row, appliedTxId, member, {
      joinedTxId: this.#options.history.lastTxId + 1,
      isRefused: false,
    });
    this.trackReinsert(row, appliedTxId, member, time);
  }

  /**
   * Tracks that the hub has refused to give a key to a member's row, so that its later changes under that key do not affect the hub's row.
   */
  trackRefusal(row: string, appliedTxId: number, member: Uint8Array): void {
    this.#trackMemberChange(row, appliedTxId, member, { isRefused: true });
  }

  /** Tracks a member's insert that has become an update of an existing row, so that concurrent deletions by others conflict with it. */
  trackReinsert(row: string, appliedTxId: number, member: Uint8Array, time: ChangeTime): void {
    const joined = this.#stampCurrentMerge(time, member);
    const last = this.#findLastChange(row, undefined, () => this.#fromTxId <= appliedTxId + 1) ?? joined;
    appendRowHistory(this.#rows, row, { last, lastMergedInsert: joined });
    this.#addNote(row, { kind: 'inserted' });
  }

  /**
   * The time of the last change of a column, or of the whole row. The log is searched back to `since`: the result is undefined if it has no
   * such change, and later than every real time if it does not reach back that far.
   */
  lastChange(row: string, column: number | undefined, since: ChangeTime): ChangeTime | undefined {
    const coversSince = () => this.#fromTxId <= 1 || !isLater(this.#startTime, since);
    return this.#findLastChange(row, column, coversSince) ?? (coversSince() ? undefined : unknownTime);
  }

  /** Whether it is known why the hub lacks a row of a member: somebody has deleted it or changed its key, or the hub has refused it. */
  explainsMissingRow(row: string, member: Uint8Array): boolean {
    this.#findLastChange(row, undefined, () => false);
    return (
      this.#rows.get(row)?.isGone === true || this.#memberChanges.get(memberRowId(row, member))?.isRefused === true
    );
  }

  /** The last change of a column, however old it is; undefined if the log no longer shows it. */
  lastWrite(row: string, column: number): WriteStamp | undefined {
    return this.#findLastChange(row, column, () => false);
  }

  /** The last change of some columns, or of the whole row, by somebody else. It is only for display, so it reads no older records. */
  lastChangeByOthers(row: string, columns: readonly number[] | undefined, member: Uint8Array): WriteStamp | undefined {
    return (columns ?? [undefined])
      .flatMap((column) => this.#findLastChange(row, column, () => true) ?? [])
      .filter((change) => !isWrittenBy(member, change))
      .sort((a, b) => a.txId - b.txId)
      .at(-1);
  }

  /** Tracks that the member has written values that the hub has already. The row changes of the record do not show such a write. */
  trackEqualWrite(row: string, write: EqualWrite, time: ChangeTime, source: Uint8Array): void {
    appendRowHistory(this.#rows, row, historyOfEqualWrite(this.#stampCurrentMerge(time, source), write));
    this.#addNote(row, { kind: 'same', ...write });
  }

  /** Tracks that the member has given a row a new key, under which its later changes name the row, and has written some columns with it. */
  trackRekey(
    row: string,
    { newRow, columns }: { readonly newRow: string; readonly columns: readonly number[] },
    time: ChangeTime,
    member: Uint8Array,
  ): void {
    const change = this.#stampCurrentMerge(time, member);
    const written = columns.map((column) => [column, change] as const);
    const stamps = new Map([...(this.#rows.get(row)?.columns ?? []), ...written]);
    appendRowHistory(this.#rows, newRow, historyAfterKeyChange(change, stamps));
    const memberChange = this.#memberChanges.get(memberRowId(row, member));
    if (memberChange !== undefined) {
      this.#setMemberChange(newRow, member, { ...memberChange, joinedTxId: 0, isRefused: false });
    }
  }

  /** A change of the transaction that is being merged. */
  #stampCurrentMerge({ timeMs, timeCounter }: ChangeTime, source: Uint8Array): WriteStamp {
    const time = { timeMs, timeCounter };
    this.#lastTracked = { txId: this.#options.history.lastTxId + 1, ...time, memberId: source, loggedAt: time };
    return this.#lastTracked;
  }

  #findLastChange(row: string, column: number | undefined, isEnough: () => boolean): WriteStamp | undefined {
    const find = () => {
      const { last, columns, wholeRowChange } = this.#rows.get(row) ?? {};
      return column === undefined
        ? latestOf([last, wholeRowChange, ...(columns?.values() ?? [])])
        : (columns?.get(column) ?? wholeRowChange);
    };
    this.#catchUp();
    this.#readOlderUntil(() => find() !== undefined || isEnough());
    return find();
  }

  /** Adds the records that were logged since the last call. Starts from scratch if a rollback has removed some that the index has read. */
  #catchUp(): void {
    const { connection, history, maxRows } = this.#options;
    const { rollbacks, catalogue } = connection;
    const { lastTxId } = history;
    const isIntact = this.#rollbacks === rollbacks || this.#isIndexStillInLog();
    this.#rollbacks = rollbacks;
    if (this.#schema === undefined || !isIntact) {
      this.#rows.clear();
      this.#lastTracked = undefined;
      this.#fromTxId = lastTxId + 1;
      this.#startTime = unknownTime;
      this.#olderRecordBytes = 0;
      this.#isOverBudget = false;
      this.#throughTxId = lastTxId;
      this.#throughTime = this.#changeAt(lastTxId)?.loggedAt ?? unknownTime;
    }
    if (this.#schema?.tables !== catalogue.current.tables) {
      this.#translateToNewSchema(this.#schema, catalogue.current);
    }
    if (this.#throughTxId < lastTxId) {
      for (const record of history.records(this.#throughTxId + 1)) {
        this.#reader.add(this.#rows, record);
        this.#throughTime = { timeMs: record.timeMs, timeCounter: record.timeCounter };
      }
      this.#evict(maxRows);
      this.#throughTxId = lastTxId;
    }
  }

  /** Whether the log still has the last record that was read, and the transaction of `#lastTracked`. */
  #isIndexStillInLog(): boolean {
    const { txId = 0, memberId } = this.#lastTracked ?? {};
    const isTrackedRead = memberId === undefined || txId <= this.#throughTxId;
    const isReadInLog = isDeepStrictEqual(this.#changeAt(this.#throughTxId)?.loggedAt, this.#throughTime);
    return isReadInLog && (isTrackedRead || isWrittenBy(memberId, this.#changeAt(txId)));
  }

  /** Who has made a transaction, and when; undefined if the log does not have it. */
  #changeAt(txId: number): WriteStamp | undefined {
    const record = recordAt(this.#options.history, txId);
    return record && writeStampOf(record);
  }

  /** Converts the table names and column positions in the index to those of the new schema. */
  #translateToNewSchema(before: SchemaSnapshot | undefined, current: SchemaSnapshot): void {
    this.#schema = current;
    const tables = new Map(
      Array.from(before?.tables.values() ?? [], (shape) => {
        return [shape.name, this.#options.schemas.find(referenceOf(shape), { schemaHash: before?.rows.hash ?? 0n })];
      }),
    );
    const rename = <Value>(rows: ReadonlyMap<string, Value>, change: (value: Value, found: TranslatedTable) => Value) =>
      new Map(
        [...rows].flatMap(([row, value]): [string, Value][] => {
          const name = tableOfRowId(row);
          const found = tables.get(name) ?? {};
          return found.table === undefined ? [] : [[found.table.name + row.slice(name.length), change(value, found)]];
        }),
      );
    this.#memberChanges = rename(this.#memberChanges, (memberChange) => memberChange);
    this.#rows = rename(this.#rows, (changes, found) => {
      const columns = [...(changes.columns ?? [])].map(
        ([column, change]) => [this.#reader.positionOf(found, column), change] as const,
      );
      return changes.columns === undefined ? changes : { ...changes, columns: new Map(columns) };
    });
  }

  /** Evicts the rows with the oldest changes, and narrows the range of records that the index covers accordingly. */
  #evict(maxRows: number): void {
    for (const [row, { last }] of this.#rows) {
      if (this.#rows.size <= maxRows) {
        return;
      }
      this.#rows.delete(row);
      // `trackJoin` moves a row to the end without a newer change, so the order is not strict, and the range must never grow here.
      if (last.txId >= this.#fromTxId) {
        this.#fromTxId = last.txId + 1;
        this.#startTime = last.loggedAt;
      }
    }
  }

  /** Extends the index backwards until `isEnough` holds, the log ends, or the budget is used up. */
  #readOlderUntil(isEnough: () => boolean): void {
    const { firstTxId } = this.#options.history;
    // Each step reads twice as many records as the one before.
    for (let recordCount = 1; this.#fromTxId > firstTxId && !isEnough() && !this.#isOverBudget; recordCount *= 2) {
      this.#isOverBudget = !this.#readOlder(Math.max(firstTxId, this.#fromTxId - recordCount));
    }
  }

  /** Adds older records to the index. Returns false without adding any if they exceed the budget. */
  #readOlder(fromTxId: number): boolean {
    const { history, maxRows, maxBytes } = this.#options;
    const rows = new Map<string, RowWriteHistory>();
    const memberChanges = new Map<string, MemberChange>();
    let start: ChangeTime | undefined;
    for (const record of history.records(fromTxId)) {
      if (record.txId >= this.#fromTxId) {
        break;
      }
      start ??= { timeMs: record.timeMs, timeCounter: record.timeCounter };
      this.#olderRecordBytes += record.operations.length;
      this.#replayNotes(rows, memberChanges, record);
      this.#reader.add(rows, record);
      if (this.#olderRecordBytes > maxBytes || rows.size + this.#rows.size > maxRows) {
        return false;
      }
    }
    for (const [row, changes] of this.#rows) {
      appendRowHistory(rows, row, changes);
    }
    this.#rows = rows;
    this.#memberChanges =
      memberChanges.size === 0 ? this.#memberChanges : new Map([...memberChanges, ...this.#memberChanges]);
    this.#fromTxId = fromTxId;
    this.#startTime = start ?? this.#startTime;
    return true;
  }

  /** Replays the merge notes of an older record. Newer records need no replay, because this object has produced their notes. */
  #replayNotes(
    rows: Map<string, RowWriteHistory>,
    memberChanges: Map<string, MemberChange>,
    record: SourceRecord,
  ): void {
    let recordStamp: WriteStamp | undefined;
    for (const { table, row: logged, content } of notesIn(record.operations)) {
      const found = this.#options.schemas.find(table, record);
      recordStamp ??= writeStampOf(record);
      if (found.table === undefined || recordStamp.memberId === undefined) {
        continue;
      }
      const row = found.table.name + logged.slice(table.name.length);
      // `same`: the member wrote values that the hub had already. `inserted`: its insert became an update. Otherwise its view of the row.
      if (content.kind === 'same') {
        const columns = content.columns.map((column) => this.#reader.positionOf(found, column));
        appendRowHistory(rows, row, historyOfEqualWrite(recordStamp, { ...content, columns }));
      } else if (content.kind === 'inserted') {
        appendRowHistory(rows, row, { last: rows.get(row)?.last ?? recordStamp, lastMergedInsert: recordStamp });
      } else {
        memberChanges.set(memberRowId(row, recordStamp.memberId), { ...content, txId: record.txId });
      }
    }
  }
}

/** Whether the row of a member is not the one that the hub had under its key. */
function isJoinedOrRefused(view: MemberView | undefined): boolean {
  return view !== undefined && (view.joinedTxId > 0 || view.isRefused);
}

function historyOfEqualWrite(change: WriteStamp, { columns, hasLost }: EqualWrite): RowWriteHistory {
  const stamp = { ...change, hasLost };
  return { last: change, columns: new Map(columns.map((column) => [column, stamp])) };
}

function memberRowId(row: string, member: Uint8Array): string {
  return row + Buffer.from(member).toString('latin1');
}

/** The change with the latest time. A merged change can be older than one that was logged before it. */
function latestOf(changes: readonly (WriteStamp | undefined)[]): WriteStamp | undefined {
  return changes.reduce((latest, change) => (latest && !(change && isLater(change, latest)) ? latest : change));
}

function isWrittenBy(member: Uint8Array, change: WriteStamp | undefined): boolean {
  return change?.memberId !== undefined && Buffer.compare(change.memberId, member) === 0;
}

function referenceOf({ name, keyedByPrimaryKey, keyColumns, valueColumns }: TableShape): TableReference {
  // `shadow` marks the tables that store the content of virtual tables, which a hub cannot have.
  return { name, keyedByPrimaryKey, shadow: false, keyCount: keyColumns.length, valueCount: valueColumns.length };
}
