import type { DatabaseSync, StatementSync } from 'node:sqlite';
import { assertInvariant, QuorateError } from '../../errors/interface.ts';
import type { TermStart } from '../../position/interface.ts';
import { withErrorsOf } from '../driver/sqlite-errors.ts';
import type { AppliedPosition, CapturedTransaction } from '../driver/types.ts';
import type { StoredValue } from '../encoding/byte-reader.ts';
import { endsTransaction } from '../encoding/chunks.ts';
import { rowItems } from '../encoding/operation-format.ts';
import { initializeOrClose, openDatabaseFile } from '../files/database-file.ts';
import { changesSchema } from '../operations/row-changes.ts';
import { SchemaHistory } from '../schema/schema-history.ts';
import { StateTable } from '../tables/internal-schema.ts';
import { RowReader } from '../tables/stored-rows.ts';
import { TableCatalogue } from '../tables/table-catalogue.ts';
import { ChangeFilter, type ChangeFilterOptions } from './change-filter.ts';
import { ExistingRows, type ExistingRowsPosition } from './existing-rows.ts';
import type { RowEvent } from './row-event.ts';
import { type RowState, RowStates } from './row-states.ts';
import {
  copyOutOfRecord,
  type LoggedRowChange,
  type RecordChange,
  RecordDecoder,
  restartStreamHint,
  type StreamedTable,
  type StreamedTables,
  StreamedTableTracker,
  type TablesAtRecord,
} from './streamed-tables.ts';

/** Default memory for the rows whose missing columns are being collected, in bytes. Further rows spill to a temporary file. */
const defaultMemoryBytes = 32 * 1024 * 1024;

/**
 * Produces the events of a change stream (change data capture): the complete row before and after each change, from the log and the SQLite
 * file.
 *
 * The log has all columns of inserted and deleted rows, but only the changed ones of updates. The value of another column at that
 * time is its old value in the next change of it, or else the value in the file. So each range of records is read twice: first
 * `lookAhead` collects these values, up to the position of a snapshot of the file (`pin`), and `fillMissingValues` reads the rest from the
 * file. Then `events` goes through the records again with the contents of these rows.
 */
export class ChangeReader implements Disposable {
  readonly #db: DatabaseSync;
  readonly #stateTable: StateTable;
  readonly #transactionControl: Readonly<Record<'begin' | 'commit', StatementSync>>;
  readonly #filter: ChangeFilter;
  readonly #decoder = new RecordDecoder((table) => this.#filter.mayIncludeTable(table));
  readonly #rowStates: RowStates;
  readonly #readers = new Map<string, { readonly table: StreamedTable; readonly reader: RowReader }>();
  #existingRows: ExistingRows | undefined;
  #tables: StreamedTableTracker | undefined;
  /** The tables at the start of the range, and after each schema statement in it. */
  #tableVersions: StreamedTables[] = [];

  private constructor(db: DatabaseSync, filter: ChangeFilter, memoryBytes: number) {
    this.#db = db;
    this.#rowStates = new RowStates(memoryBytes);
    this.#filter = filter;
    this.#stateTable = new StateTable(db);
    this.#transactionControl = { begin: db.prepare('BEGIN'), commit: db.prepare('COMMIT') };
  }

  /** @throws QuorateError IO_ERROR, DATABASE_CORRUPT */
  static open(file: string, filter: ChangeFilterOptions, memoryBytes = defaultMemoryBytes): ChangeReader {
    return withErrorsOf(file, () =>
      initializeOrClose(
        openDatabaseFile(file, { readOnly: true, readBigInts: true }),
        (db) => new ChangeReader(db, new ChangeFilter(filter), memoryBytes),
      ),
    );
  }

  /** Pins the current content of the file and returns its position. */
  pin(): AppliedPosition {
    return withErrorsOf(this.#db, () => {
      this.#transactionControl.begin.run();
      return this.#stateTable.read();
    });
  }

  unpin(): void {
    withErrorsOf(this.#db, () => this.#transactionControl.commit.run());
  }

  /** First transaction of each term in the pinned content. */
  termStarts(): readonly TermStart[] {
    return withErrorsOf(this.#db, () => this.#stateTable.termStarts());
  }

  /**
   * Starts before a record. Call this while the content is pinned.
   * @param schemaHash that of the record before it; default: the current one
   * @param rows how far the consumer has the existing rows; default: all
   * @throws QuorateError CHANGES_EXPIRED, INVALID_ARGUMENT for a filter that does not fit the tables
   */
  start(schemaHash?: bigint, rows?: ExistingRowsPosition): void {
    withErrorsOf(this.#db, () => {
      const { current } = new TableCatalogue(this.#db);
      const definitions = new SchemaHistory(this.#db).tablesAt(schemaHash ?? current.rows.hash, current);
      if (definitions === undefined) {
        throw new QuorateError('CHANGES_EXPIRED', 'the schema of that time is no longer known', {
          hint: restartStreamHint,
        });
      }
      this.#tables?.[Symbol.dispose]();
      this.#tables = new StreamedTableTracker(definitions);
      // `ExistingRows` reads the initial snapshot, for a consumer that starts without a copy of the rows.
      this.#existingRows = rows && new ExistingRows(this.#db, rows);
      this.#filter.start(this.#tables.current, () => new TableCatalogue(this.#db).current.tables);
      this.endRange();
    });
  }

  /** Hash of the schema before a record, if the one before it is no longer in the log. */
  schemaHashBefore({ operations, schemaHash }: CapturedTransaction): bigint {
    // The first chunk of a transaction has that hash itself.
    const hasOtherHash = changesSchema(operations) && endsTransaction({ operations });
    return (hasOtherHash ? new SchemaHistory(this.#db).hashBefore(schemaHash) : undefined) ?? schemaHash;
  }

  /**
   * Reads a record of the range for the first time. With `keeps`, it returns the changes, which can be passed to `events`.
   * @throws QuorateError DIVERGED if a table was dropped, renamed, rebuilt or repaired, so that a copy would no longer equal it
   */
  lookAhead({ operations }: CapturedTransaction, { keeps }: { readonly keeps: boolean }): RecordChange[] {
    const tables = this.#requireTables();
    const tracked: TablesAtRecord = {
      get current() {
        return tables.current;
      },
      change: (sql) => {
        const before = tables.current;
        tables.applySchemaStatement(sql);
        this.#existingRows?.checkRenames(before, tables.current);
        this.#filter.applySchemaChange(before, tables.current, (table) => this.#consumerMayHaveRows(table));
        this.#tableVersions.push(tables.current);
      },
    };
    const kept: RecordChange[] = [];
    // An insert or a delete only matters here for a row that an earlier update has changed.
    for (const change of this.#decoder.changes(operations, tracked, () => !keeps && this.#rowStates.isEmpty)) {
      if (!('reset' in change)) {
        this.#collectOldValues(change);
      } else if (change.reset.reason === 'repaired' && this.#consumerMayHaveRows(change.table)) {
        this.#filter.checkRepair(change.table);
      }
      if (keeps) {
        kept.push(change);
      }
    }
    return kept;
  }

  #consumerMayHaveRows(table: StreamedTable): boolean {
    return this.#existingRows?.consumerMayHaveRows(table) ?? true;
  }

  /** Reads a record again after `lookAhead`. Call this for all records of the range, in order. */
  readAgain({ operations }: CapturedTransaction): Generator<RecordChange> {
    const versions = this.#tableVersions;
    return this.#decoder.changes(operations, {
      get current() {
        return versions[0] as StreamedTables;
      },
      change: () => versions.shift(),
    });
  }

  /**
   * Reads missing values from the pinned content, to which the records have been read. Call this until it returns true.
   */
  fillMissingValues(): boolean {
    const tables = new Map([...this.#requireTables().current.values()].map((table) => [table.id, table]));
    return this.#rowStates.completeSome((state) => {
      const table = tables.get(state.table);
      // A *place* is the index of a column that stays the same when other columns are added or dropped. `width` counts all places.
      const isMissing = table?.places.some((place) => state.values[place] === undefined);
      const row =
        table && isMissing
          ? withErrorsOf(this.#db, () => this.#readerFor(table).readWithStrings(state.key))
          : undefined;
      if (table !== undefined && row !== undefined) {
        addMissingValues(state, table, undefined, row.values);
      }
    });
  }

  /** The changes that the filter selects, with complete rows. Call this for all records of the range, in order. */
  *events(changes: Iterable<RecordChange>): Generator<RowEvent> {
    for (const change of changes) {
      if ('reset' in change) {
        if (this.#filter.matchesReset(change.table, change.reset)) {
          yield { ...change, before: undefined, after: undefined };
        }
        continue;
      }
      const event = this.#toEvent(change);
      const needed = this.#existingRows === undefined ? event : this.#existingRows.restrictToDeliveredRows(event);
      if (needed !== undefined && this.#filter.matchesChange(needed)) {
        yield this.#filter.withRequestedName(needed);
      }
    }
  }

  /** The next existing rows of the pinned content, as events without `before`, and how far they go. */
  readExistingRows(limitBytes: number): { events: RowEvent[]; position: ExistingRowsPosition | undefined } {
    assertInvariant(this.#existingRows !== undefined, 'the consumer does not have all rows');
    const existing = this.#existingRows;
    const tables = [...this.#requireTables().current.values()].filter((table) => this.#filter.includesTable(table));
    const { events, position } = withErrorsOf(this.#db, () => existing.read(tables, limitBytes));
    return {
      events: events
        .filter((event) => this.#filter.matchesChange(event))
        .map((event) => this.#filter.withRequestedName(event)),
      position,
    };
  }

  /**
   * Advances the position in the existing rows. Call this after the log was streamed up to the snapshot that they were read from.
   * @param position undefined after the last row
   */
  advanceExistingRows(position: ExistingRowsPosition | undefined): void {
    if (position === undefined) {
      this.#existingRows?.[Symbol.dispose]();
      this.#existingRows = undefined;
    } else {
      this.#existingRows?.advanceTo(position);
    }
  }

  /** Call this after the last record of a range. */
  endRange(): void {
    this.#rowStates.clear();
    this.#tableVersions = [this.#requireTables().current];
  }

  #requireTables(): StreamedTableTracker {
    assertInvariant(this.#tables !== undefined, 'the reader was started');
    return this.#tables;
  }

  #collectOldValues({ table, kind, id, key, changed, before }: LoggedRowChange): void {
    const state = this.#rowStates.get(id);
    if (state !== undefined && changed !== undefined) {
      state.pendingUpdates += 1;
    }
    if (kind === rowItems.insert) {
      if (state !== undefined) {
        // The log may lack the deletion of a row that was replaced.
        state.isComplete = true;
      }
    } else if (state !== undefined && !state.isComplete) {
      addMissingValues(state, table, changed, before);
      state.isComplete = changed === undefined;
    } else if (state === undefined && changed !== undefined) {
      const values = new Array<StoredValue | undefined>(table.width).fill(undefined);
      const added: RowState = {
        table: table.id,
        key: key.map(copyOutOfRecord),
        values,
        isComplete: false,
        pendingUpdates: 1,
      };
      addMissingValues(added, table, changed, before);
      this.#rowStates.add(id, added);
    }
  }

  #toEvent({
    table,
    id,
    newId,
    key,
    newKey,
    changed,
    before,
    after,
    order,
    tableOrder,
    kind,
  }: LoggedRowChange): RowEvent {
    if (changed !== undefined) {
      const state = this.#rowStates.get(id);
      const old = table.places.map((place) => state?.values[place]);
      const values = [...old];
      changed.forEach((column, i) => {
        values[column] = after[i];
      });
      if (state !== undefined && state.pendingUpdates > 1) {
        state.pendingUpdates -= 1;
        setValues(state, table, changed, after);
      } else {
        this.#rowStates.release(id);
      }
      return { table, before: { key, values: old }, after: { key, values }, order, tableOrder };
    }
    const isDeleted = kind === rowItems.delete;
    if (!isDeleted) {
      setValues(this.#rowStates.get(newId ?? id), table, undefined, after);
    }
    return {
      table,
      before: kind === rowItems.insert ? undefined : { key, values: before },
      after: isDeleted ? undefined : { key: newId === undefined ? key : newKey, values: after },
      order,
      tableOrder,
    };
  }

  #readerFor(table: StreamedTable): RowReader {
    const { name } = table.shape;
    const cached = this.#readers.get(name);
    if (cached?.table === table) {
      return cached.reader;
    }
    cached?.reader.close();
    const reader = new RowReader(this.#db, table.shape);
    this.#readers.set(name, { table, reader });
    return reader;
  }

  [Symbol.dispose](): void {
    this.#rowStates[Symbol.dispose]();
    this.#existingRows?.[Symbol.dispose]();
    this.#tables?.[Symbol.dispose]();
    this.#filter[Symbol.dispose]();
    this.#db.close();
  }
}

/** Adds the values that a state lacks. `changed`: the positions of the columns that `old` has; undefined for all. */
function addMissingValues(
  { values }: RowState,
  { places }: StreamedTable,
  changed: readonly number[] | undefined,
  old: readonly StoredValue[],
): void {
  old.forEach((value, i) => {
    const place = places[changed?.[i] ?? i] as number;
    if (values[place] === undefined) {
      values[place] = copyOutOfRecord(value);
    }
  });
}

function setValues(
  state: RowState | undefined,
  { places }: StreamedTable,
  changed: readonly number[] | undefined,
  values: readonly StoredValue[],
): void {
  for (let i = 0; state !== undefined && i < values.length; i++) {
    state.values[places[changed?.[i] ?? i] as number] = copyOutOfRecord(values[i] as StoredValue);
  }
}
