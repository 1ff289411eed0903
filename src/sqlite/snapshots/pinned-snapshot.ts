/**
 * Digests of a database's content in a pinned snapshot. Nodes compare them to prove that they have the same content at the same position
 * (invariant I7). A comparison narrows down from the schema to ranges of keys to single rows, so that only digests and differing rows need
 * to be transferred.
 */
import { createHash } from 'node:crypto';
import type { DatabaseSync, StatementSync } from 'node:sqlite';
import { pathToFileURL } from 'node:url';
import { QuorateError } from '../../errors/interface.ts';
import type { ReadableValue } from '../../formats/interface.ts';
import { isCannotOpen, withErrorsOf } from '../driver/sqlite-errors.ts';
import type { SqlValue } from '../driver/types.ts';
import type { StoredValue } from '../encoding/byte-reader.ts';
import { ByteWriter } from '../encoding/byte-writer.ts';
import { decodeValues, encodeValues, readableValues } from '../encoding/row-image.ts';
import { initializeOrClose, openDatabaseFile } from '../files/database-file.ts';
import { hasTable, StateTable, stateTable } from '../tables/internal-schema.ts';
import { canonicalRow, canonicalSchema, type SchemaRow } from '../tables/schema-hash.ts';
import { type KeyInterval, readRows, type StoredRow } from '../tables/stored-rows.ts';
import { TableCatalogue } from '../tables/table-catalogue.ts';
import { storedGeneratedColumns, type TableShape } from '../tables/table-shape.ts';

/** Digests of the parts of a database, which are compared first. */
export interface SnapshotOverview {
  /** The last transaction in the snapshot. */
  readonly txId: number;
  /** SHA-256 of the declarations of indexes, views and triggers. */
  readonly schemaDigest: Uint8Array;
  /** SHA-256 of sqlite_sequence, user_version and application_id. */
  readonly stateDigest: Uint8Array;
  /** Sorted by name; without virtual tables, but with their shadow tables. */
  readonly tables: readonly SnapshotTable[];
}

export interface SnapshotTable {
  readonly name: string;
  /** SHA-256 of the declaration of the table. */
  readonly definitionDigest: Uint8Array;
}

/** A range of keys, encoded as in the operations format; empty bytes mean the start or the end of the table. */
export interface KeyRange {
  /** The range starts after this key. */
  readonly after: Uint8Array;
  /** The range ends at this key, inclusive. */
  readonly through: Uint8Array;
}

/** A range with the digest of its rows. */
export interface RangeDigest extends KeyRange {
  readonly rows: number;
  readonly sizeBytes: number;
  /** SHA-256, 32 bytes. */
  readonly digest: Uint8Array;
  /** SHA-256 of the stored generated columns, which `digest` leaves out. Empty if there are none, and from earlier versions. */
  readonly generatedDigest: Uint8Array;
}

export interface RangeLimits {
  /** Maximum number of rows in a range. */
  readonly rangeRows: number;
  /** Maximum size of a range, in bytes. */
  readonly rangeBytes: number;
  /** Total size after which no further range is started, in bytes. */
  readonly answerBytes: number;
}

export interface SnapshotRow {
  readonly key: Uint8Array;
  /** The key for display, by column. */
  readonly readableKey: Readonly<Record<string, ReadableValue>>;
  /** SHA-256 of the row, 32 bytes. */
  readonly digest: Uint8Array;
  /** SHA-256 of the stored generated columns, which `digest` leaves out. Empty if there are none. */
  readonly generatedDigest: Uint8Array;
  /** The whole row: its key, then its other values. Empty unless `content` was requested. */
  readonly row: Uint8Array;
}

export interface RowPage {
  readonly rows: readonly SnapshotRow[];
  /** Whether this is the last page of the range. */
  readonly done: boolean;
}

export interface RowLimits {
  readonly maxRows: number;
  readonly maxBytes: number;
  /** Whether to return the rows themselves. */
  readonly content: boolean;
}

/** A row with the values of its stored generated columns. */
interface ComparedRow extends StoredRow {
  readonly generated?: readonly StoredValue[];
}

const noBytes = new Uint8Array(0);

/** Rows are buffered up to this size before they are hashed. */
const hashBufferBytes = 64 * 1024;

/** A connection that is prepared to pin a snapshot quickly, because the writer is blocked until then. */
export class SnapshotConnection implements Disposable {
  readonly #db: DatabaseSync;
  readonly #begin: StatementSync;
  readonly #stateTable: StateTable;

  private constructor(db: DatabaseSync) {
    this.#db = db;
    this.#begin = db.prepare('BEGIN');
    // The state table is Quorate's internal table with the position in the log that the content corresponds to.
    this.#stateTable = new StateTable(db);
    // Reads the schema and maps the index of the WAL.
    this.#stateTable.read();
  }

  /**
   * @param options `isImmutable`: nothing else in this process has the file open, or writes to it meanwhile. The connection then takes no
   * locks and creates no files (https://sqlite.org/uri.html#uriimmutable).
   * @throws QuorateError UNAVAILABLE while the database changes its role or its content; IO_ERROR, DATABASE_CORRUPT
   */
  static open(path: string, { isImmutable = false } = {}): SnapshotConnection {
    const location = isImmutable ? `${pathToFileURL(path).href}?immutable=1` : path;
    return withErrorsOf(path, () => {
      try {
        return initializeOrClose(openDatabaseFile(location, { readOnly: true }), (db) => new SnapshotConnection(db));
      } catch (error) {
        throw isCannotOpen(error) ? reopeningError(error) : error;
      }
    });
  }

  /** Pins the current content of the file. The snapshot then owns the connection. @throws QuorateError IO_ERROR */
  pin(): PinnedSnapshot {
    return withErrorsOf(this.#db, () => {
      this.#begin.run();
      return new PinnedSnapshot(this.#db, this.#stateTable.read().txId);
    });
  }

  [Symbol.dispose](): void {
    this.#db.close();
  }
}

function reopeningError(cause: unknown): QuorateError {
  return new QuorateError('UNAVAILABLE', 'the database is currently being opened, closed or replaced', {
    cause,
    hint: 'Retry in a moment.',
  });
}

/** An open read transaction on a file: its content at one position, regardless of later writes. */
export class PinnedSnapshot implements Disposable {
  readonly #db: DatabaseSync;
  #cachedCatalogue: TableCatalogue | undefined;
  #digestSteps: ReturnType<typeof digestSteps> | undefined;
  readonly txId: number;

  /** @param db has an open read transaction */
  constructor(db: DatabaseSync, txId: number) {
    this.#db = db;
    this.txId = txId;
  }

  /** @throws QuorateError IO_ERROR, DATABASE_CORRUPT */
  static open(path: string): PinnedSnapshot {
    return SnapshotConnection.open(path).pin();
  }

  get #catalogue(): TableCatalogue {
    this.#cachedCatalogue ??= new TableCatalogue(this.#db);
    return this.#cachedCatalogue;
  }

  overview(): SnapshotOverview {
    return withErrorsOf(this.#db, () => {
      const schema = this.#catalogue.current.rows.all;
      const otherObjects = schema.filter((row) => row.type !== 'table');
      const state = new ValueHash();
      writeSequencesAndVersions(this.#db, schema, state.writer);
      return {
        txId: this.txId,
        schemaDigest: sha256(Buffer.from(canonicalSchema(otherObjects))),
        stateDigest: state.digest(),
        tables: sortedTables(this.#catalogue).map(({ name, sql }) => ({
          name,
          definitionDigest: sha256(Buffer.from(canonicalRow({ type: 'table', name, tbl_name: name, sql }))),
        })),
      };
    });
  }

  /** Runs the next step of `logicalDigest`. Returns undefined until the digest is complete. */
  continueDigest(): Uint8Array | undefined {
    return withErrorsOf(this.#db, () => {
      this.#digestSteps ??= digestSteps(this.#db);
      return this.#digestSteps.next().value ?? undefined;
    });
  }

  /** Splits the table into ranges, starting after `after`. The last range of the table has an empty `through`. */
  splitIntoRanges(name: string, after: Uint8Array, limits: RangeLimits): RangeDigest[] {
    return withErrorsOf(this.#db, () => {
      const table = this.#requireTable(name);
      const ranges: RangeDigest[] = [];
      let range = new RangeHash(after);
      let totalBytes = 0;
      for (const row of this.#readRows(table, { after, through: noBytes })) {
        if (range.rows >= limits.rangeRows || range.sizeBytes >= limits.rangeBytes) {
          const ended = range.end(range.lastKey());
          ranges.push(ended);
          totalBytes += ended.sizeBytes;
          if (totalBytes >= limits.answerBytes) {
            return ranges;
          }
          range = new RangeHash(ended.through);
        }
        range.add(row);
      }
      return [...ranges, range.end(noBytes)];
    });
  }

  /** Digests of this snapshot's rows in the ranges of another snapshot. */
  digestRanges(name: string, keyRanges: readonly KeyRange[]): RangeDigest[] {
    return withErrorsOf(this.#db, () => {
      const table = this.#requireTable(name);
      return keyRanges.map((keyRange) => {
        const range = new RangeHash(keyRange.after);
        for (const row of this.#readRows(table, keyRange)) {
          range.add(row);
        }
        return range.end(keyRange.through);
      });
    });
  }

  /** A page of the rows in a range; the next page starts after the last key. */
  rows(name: string, range: KeyRange, { maxRows, maxBytes, content }: RowLimits): RowPage {
    return withErrorsOf(this.#db, () => {
      const table = this.#requireTable(name);
      const rows: SnapshotRow[] = [];
      let sizeBytes = 0;
      for (const { key, values, generated } of this.#readRows(table, range)) {
        if (rows.length >= maxRows || sizeBytes >= maxBytes) {
          return { rows, done: false };
        }
        const row = encodeValues([...key, ...values]);
        sizeBytes += row.length;
        rows.push({
          key: encodeValues(key),
          readableKey: readableValues(table.keyColumns, key),
          digest: sha256(row),
          generatedDigest: generated === undefined ? noBytes : sha256(encodeValues(generated)),
          row: content ? row : noBytes,
        });
      }
      return { rows, done: true };
    });
  }

  close(): void {
    this.#db.close();
  }

  [Symbol.dispose](): void {
    this.close();
  }

  #readRows(table: TableShape, range: KeyRange): Iterable<ComparedRow> {
    const valueColumns = [...table.valueColumns, ...storedGeneratedColumns(this.#db, table)];
    const stored = readRows(this.#db, { ...table, valueColumns }, intervalOf(table, range));
    const rows = table.kind === 'shadow' ? stored.map(withUnsignedZeros) : stored;
    const count = table.valueColumns.length;
    return valueColumns.length === count
      ? rows
      : rows.map(({ key, values }) => ({ key, values: values.slice(0, count), generated: values.slice(count) }));
  }

  #requireTable(name: string): TableShape {
    const table = this.#catalogue.current.tables.get(name);
    if (table === undefined || table.kind === 'virtual') {
      throw new QuorateError('INVALID_ARGUMENT', `table ${name} does not exist at this position`);
    }
    return table;
  }
}

/** The sign of zero is not replicated in shadow tables, so it must not make two copies differ. */
function withUnsignedZeros({ key, values }: ComparedRow): ComparedRow {
  return { key, values: values.map((value) => (value === 0 ? 0 : value)) };
}

/** Hashes values in large pieces, because each call of the hash costs as much as a small row. */
class ValueHash {
  readonly writer = new ByteWriter(Number.POSITIVE_INFINITY);
  readonly #hash = createHash('sha256');
  #hashedBytes = 0;

  get sizeBytes(): number {
    return this.#hashedBytes + this.writer.length;
  }

  add({ key, values }: StoredRow, tableKind: TableShape['kind'] = 'ordinary'): void {
    for (const value of key) {
      this.writer.stored(value);
    }
    for (const value of values) {
      // The session extension treats -0.0 as equal to 0.0, so in shadow tables the sign of zero is not replicated.
      this.writer.stored(tableKind === 'shadow' && value === 0 ? 0 : value);
    }
    if (this.writer.length >= hashBufferBytes) {
      this.#flush();
    }
  }

  #flush(): void {
    this.#hash.update(this.writer.bytes.subarray(0, this.writer.length));
    this.#hashedBytes += this.writer.length;
    this.writer.truncate(0);
  }

  digest(): Uint8Array {
    this.#flush();
    return this.#hash.digest();
  }
}

/** Collects the rows of one range. */
class RangeHash extends ValueHash {
  readonly #after: Uint8Array;
  #lastKey: readonly StoredValue[] = [];
  #generatedColumnsHash: ValueHash | undefined;
  rows = 0;

  constructor(after: Uint8Array) {
    super();
    this.#after = after;
  }

  override add(row: ComparedRow): void {
    super.add(row);
    if (row.generated !== undefined) {
      this.#generatedColumnsHash ??= new ValueHash();
      this.#generatedColumnsHash.add({ key: [], values: row.generated });
    }
    this.#lastKey = row.key;
    this.rows += 1;
  }

  lastKey(): Uint8Array {
    return encodeValues(this.#lastKey);
  }

  end(through: Uint8Array): RangeDigest {
    const { rows, sizeBytes } = this;
    const generatedDigest = this.#generatedColumnsHash?.digest() ?? noBytes;
    return { after: this.#after, through, rows, sizeBytes, digest: this.digest(), generatedDigest };
  }
}

function intervalOf(table: TableShape, { after, through }: KeyRange): KeyInterval {
  const count = table.keyColumns.length;
  return {
    after: after.length === 0 ? undefined : decodeValues(after, count),
    through: through.length === 0 ? undefined : decodeValues(through, count),
  };
}

function sha256(bytes: Uint8Array): Uint8Array {
  return createHash('sha256').update(bytes).digest();
}

export interface LogicalDigest {
  /** SHA-256, 32 bytes. */
  readonly digest: Uint8Array;
  /** The last transaction that it includes. */
  readonly txId: number;
}

/** Bytes of rows in one step of a digest; a step takes a fraction of a second. */
const bytesPerStep = 16 * 1024 * 1024;

/**
 * A hash of the logical content of a file in one snapshot: schema, all rows of all tables with their rowids, types and bytes,
 * sqlite_sequence, user_version and application_id. It is equal on all nodes with the same content, regardless of their role: it includes
 * the triggers that a replica keeps disabled in an internal table, but not Quorate's internal tables or the statistics of ANALYZE.
 *
 * @throws QuorateError IO_ERROR, DATABASE_CORRUPT
 */
export function logicalDigest(path: string): LogicalDigest {
  return withErrorsOf(path, () => {
    using db = openDatabaseFile(path, { readOnly: true });
    db.exec('BEGIN');
    const steps = digestSteps(db);
    let step = steps.next();
    while (!step.done) {
      step = steps.next();
    }
    // A plain SQLite file has no position.
    return { digest: step.value, txId: hasTable(db, stateTable) ? new StateTable(db).read().txId : 0 };
  });
}

/** Computes `logicalDigest` in short steps, so that it can be cancelled. @param db has an open read transaction */
function* digestSteps(db: DatabaseSync): Generator<void, Uint8Array, void> {
  const catalogue = new TableCatalogue(db);
  const schema = catalogue.current.rows.all;
  const hash = new ValueHash();
  hash.writer.raw(Buffer.from(canonicalSchema(schema)));
  let nextStepBytes = bytesPerStep;
  for (const table of sortedTables(catalogue)) {
    hash.writer.name(table.name);
    for (const row of readRows(db, table)) {
      // In the hashed bytes, 1 precedes each row and 0 ends a table.
      hash.writer.byte(1);
      hash.add(row, table.kind);
      if (hash.sizeBytes >= nextStepBytes) {
        nextStepBytes += bytesPerStep;
        yield;
      }
    }
    hash.writer.byte(0);
  }
  writeSequencesAndVersions(db, schema, hash.writer);
  return hash.digest();
}

/** The tables with rows of their own. */
function sortedTables({ current }: TableCatalogue): TableShape[] {
  const tables = [...current.tables.values()].filter((table) => table.kind !== 'virtual');
  return tables.sort((a, b) => (a.name < b.name ? -1 : 1));
}

/** Writes the state of a database besides its tables: sqlite_sequence, user_version and application_id. */
function writeSequencesAndVersions(db: DatabaseSync, schema: readonly SchemaRow[], writer: ByteWriter): void {
  const hasSequences = schema.some((row) => row.name === 'sqlite_sequence');
  const select = 'SELECT name, seq FROM sqlite_sequence ORDER BY name, rowid';
  for (const row of hasSequences ? db.prepare(select, { readBigInts: true }).all() : []) {
    if (typeof row.name === 'string') {
      writer.name(row.name);
    } else {
      writer.name('');
      writer.value(row.name as SqlValue);
    }
    writer.value(row.seq as SqlValue);
  }
  for (const pragma of ['user_version', 'application_id']) {
    writer.value(db.prepare(`PRAGMA ${pragma}`, { readBigInts: true }).get()?.[pragma] as SqlValue);
  }
}
