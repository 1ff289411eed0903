import type { DatabaseSync, Session } from 'node:sqlite';
import { assertInvariant } from '../../errors/interface.ts';
import { foldCase } from '../../sql-text/interface.ts';
import { rowItems } from '../encoding/operation-format.ts';
import type { TableCatalogue } from '../tables/table-catalogue.ts';
import type { TableShape } from '../tables/table-shape.ts';
import type { CaptureBuffer } from './capture-buffer.ts';
import { type ChangesetChange, ChangesetReader } from './changeset-reader.ts';

/**
 * Records for the log what virtual tables write to their *shadow tables*, the ordinary tables in which they store their data. Triggers on
 * shadow tables crash the process, so SQLite's session extension records changes while a transaction may write to a virtual table.
 * Triggers capture the changes of other tables; what the session has of them only serves to check that none were missed.
 */
export class ShadowCapture {
  readonly #db: DatabaseSync;
  readonly #catalogue: TableCatalogue;
  readonly #buffer: CaptureBuffer;
  #sessions: readonly Session[] | undefined;
  #recordedBytes = 0;
  #isSuspended = false;

  constructor(db: DatabaseSync, catalogue: TableCatalogue, buffer: CaptureBuffer) {
    this.#db = db;
    this.#catalogue = catalogue;
    this.#buffer = buffer;
  }

  /** Identifies the recording between `open` and `flush`; undefined if there is none. */
  get recording(): object | undefined {
    return this.#sessions;
  }

  /** An estimate of the memory that the recording holds, in bytes. */
  get recordedBytes(): number {
    return this.#recordedBytes;
  }

  addRecordedBytes(bytes: number): void {
    if (this.#sessions !== undefined) {
      this.#recordedBytes += bytes;
    }
  }

  /** Whether this runs inside `withoutRecording`. */
  get isSuspended(): boolean {
    return this.#isSuspended;
  }

  /** Runs a statement whose caller captures the shadow tables in another way. They have all its changes when this returns. */
  withoutRecording<Result>(statement: () => Result): Result {
    assertInvariant(this.#sessions === undefined, 'no change of a shadow table is captured twice');
    this.#isSuspended = true;
    try {
      const result = statement();
      this.#writePendingTerms();
      return result;
    } finally {
      this.#isSuspended = false;
    }
  }

  /** The shadow tables that a statement may write to; see `WriteSet.virtualTables`. SQLite names them after their virtual table. */
  tablesOf(virtualTables: readonly string[] | undefined): TableShape[] {
    const owners = virtualTables?.map((name) => foldCase(name));
    const isWritten = ({ foldedName }: TableShape) =>
      owners?.length === 0 || owners?.includes(foldedName.slice(0, foldedName.lastIndexOf('_')));
    return [...this.#catalogue.current.tables.values()].filter((table) => table.kind === 'shadow' && isWritten(table));
  }

  /** Starts recording if necessary. */
  open(): void {
    if (!this.#isSuspended) {
      this.#sessions ??= [this.#db.createSession({ db: 'main' })];
    }
  }

  /**
   * Starts recording for a schema statement: only the shadow tables and these others. A session fails if a table that it has recorded is
   * dropped.
   */
  openFor(ordinaryTables: readonly string[]): void {
    if (!this.#isSuspended) {
      const names = [...this.tablesOf([]).map(({ name }) => name), ...ordinaryTables];
      this.#sessions ??= names.map((table) => this.#db.createSession({ db: 'main', table }));
    }
  }

  /**
   * Encodes the changes since `open` and stops recording. If that fails, the buffer is unchanged and the recording goes on.
   * @returns the ordinary tables that have changed meanwhile
   * @throws QuorateError TRANSACTION_TOO_LARGE
   */
  flush(): ReadonlySet<TableShape> {
    this.#writePendingTerms();
    const changesets = (this.#sessions ?? []).map((session) => session.changeset());
    const mark = this.#buffer.mark();
    try {
      const ordinaryTables = this.#encodeAll(changesets);
      this.discard();
      return ordinaryTables;
    } catch (error) {
      this.#buffer.rewind(mark);
      throw error;
    }
  }

  /** Stops recording and drops the changes. */
  discard(): void {
    for (const session of this.#sessions ?? []) {
      session.close();
    }
    this.#sessions = undefined;
    this.#recordedBytes = 0;
  }

  /** A savepoint makes full-text tables write their pending changes from memory. */
  #writePendingTerms(): void {
    this.#db.exec('SAVEPOINT _quorate_flush; RELEASE _quorate_flush');
  }

  #encodeAll(changesets: readonly Uint8Array[]): ReadonlySet<TableShape> {
    const ordinaryTables = new Set<TableShape>();
    for (const changeset of changesets) {
      for (const change of new ChangesetReader(changeset).changes()) {
        const table = this.#catalogue.current.tables.get(change.table);
        if (table?.kind === 'shadow') {
          this.#encode(table, change);
        } else if (table !== undefined) {
          ordinaryTables.add(table);
        }
      }
    }
    return ordinaryTables;
  }

  #encode(table: TableShape, change: ChangesetChange): void {
    const keyIndexes = [...change.keyPositions.keys()].filter((i) => change.keyPositions[i] !== 0);
    keyIndexes.sort((a, b) => (change.keyPositions[a] as number) - (change.keyPositions[b] as number));
    const valueIndexes = [...change.keyPositions.keys()].filter((i) => change.keyPositions[i] === 0);
    assertInvariant(
      keyIndexes.length === table.keyColumns.length && valueIndexes.length === table.valueColumns.length,
      `the shadow table ${table.name} has the columns that it is known by`,
    );
    const image = change.operation === 'insert' ? change.after : change.before;
    const key = keyIndexes.map((i) => image[i] ?? null);
    if (change.operation === 'update') {
      const changes = valueIndexes.flatMap((i, column) =>
        change.after[i] === undefined
          ? []
          : [{ column, before: change.before[i] ?? null, after: change.after[i] ?? null }],
      );
      this.#buffer.addUpdate(table, key, changes);
    } else {
      this.#buffer.addRow(table, rowItems[change.operation], {
        key,
        values: valueIndexes.map((i) => image[i] ?? null),
      });
    }
  }
}
