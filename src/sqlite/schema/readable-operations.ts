/** Decodes log records for people: as a list of changes with the names of tables and columns, or as counts for each table. */

import { isQuorateError } from '../../errors/interface.ts';
import type { ReadableRow } from '../../formats/interface.ts';
import type { CapturedTransaction } from '../driver/types.ts';
import { ByteReader } from '../encoding/byte-reader.ts';
import { type Chunk, chunkOf } from '../encoding/chunks.ts';
import { operationKinds, rowItems } from '../encoding/operation-format.ts';
import { readableValues } from '../encoding/row-image.ts';
import { compactionMarker, compactionSql } from '../files/compaction.ts';
import { decodeKeyedTransaction, splitKeyAndOwner } from '../operations/idempotency-keys.ts';
import { listOperations, type RowChange, RowChangeReader, type TableReference } from '../operations/row-changes.ts';
import type { TableCatalogue } from '../tables/table-catalogue.ts';
import type { ColumnShape, TableShape } from '../tables/table-shape.ts';
import { PastSchema, type SchemaHistory } from './schema-history.ts';

/** One change in a readable form; docs/internals/verification.md describes it. */
export type ReadableChange =
  | {
      readonly kind: 'insert' | 'update' | 'delete';
      readonly table: string;
      readonly key: ReadableRow;
      /** Only for an update that changes the key. */
      readonly newKey?: ReadableRow;
      /** Old values: all of a deleted row, the changed ones of an update. */
      readonly before?: ReadableRow;
      /** New values: all of an inserted row, the changed ones of an update. */
      readonly after?: ReadableRow;
    }
  | { readonly kind: 'schema'; readonly sql: string }
  | { readonly kind: 'key'; readonly idempotencyKey: string }
  | ({ readonly kind: 'chunk' } & Chunk)
  | { readonly kind: 'sequences' | 'pragma' | 'term-start' | 'marker' | 'merge' };

const kindsWithoutDetails = new Map<number, 'pragma' | 'term-start' | 'merge'>([
  [operationKinds.pragma, 'pragma'],
  [operationKinds.termStart, 'term-start'],
  [operationKinds.merge, 'merge'],
]);

/**
 * Describes consecutive records of the log. Tables and columns have the names that they had at that time; if these are not known,
 * columns have numbers.
 */
export class RecordDescriber implements Disposable {
  readonly #history: SchemaHistory;
  readonly #catalogue: TableCatalogue;
  #schema: PastSchema | undefined;
  /** Whether `#schema` is exactly that of the log. */
  #isSchemaKnown = false;
  /** The schema hash of the last described record. */
  #schemaHash: bigint | undefined;

  /** @param schemaHash the schema hash of the record before the first described one, if there is one */
  constructor(history: SchemaHistory, catalogue: TableCatalogue, schemaHash: bigint | undefined) {
    this.#history = history;
    this.#catalogue = catalogue;
    this.#schemaHash = schemaHash;
  }

  *describe({ operations, schemaHash }: CapturedTransaction): Generator<ReadableChange> {
    const operationList = [...listOperations(operations)];
    const changesSchema = operationList.some(({ kind }) => kind === operationKinds.schema);
    const before = changesSchema ? this.#schemaHash : schemaHash;
    const schema = this.#schemaAt(before ?? schemaHash);
    for (const { kind, payload } of operationList) {
      switch (kind) {
        case operationKinds.rows:
          yield* readableRows(payload, schema);
          break;
        case operationKinds.schema: {
          const sql = Buffer.from(payload).toString();
          schema.applySchemaStatement(sql);
          yield { kind: 'schema', sql };
          break;
        }
        case operationKinds.marker:
          // A marker changes no data. The one with the id `compactionMarker` stands for a VACUUM, and is shown as that statement.
          yield compactionMarker.every((byte, i) => byte === payload[i])
            ? { kind: 'schema', sql: compactionSql }
            : { kind: 'marker' };
          break;
        case operationKinds.chunk:
          yield { kind: 'chunk', ...(chunkOf(operations) as Chunk) };
          break;
        case operationKinds.key:
          yield {
            kind: 'key',
            idempotencyKey: splitKeyAndOwner(decodeKeyedTransaction(new ByteReader(payload)).key)[0],
          };
          break;
        default:
          yield { kind: kindsWithoutDetails.get(kind) ?? 'sequences' };
      }
    }
    this.#schemaHash = schemaHash;
    if (changesSchema && (before === undefined || !this.#isSchemaKnown)) {
      this.#disposeSchema();
    }
  }

  #schemaAt(schemaHash: bigint): PastSchema {
    if (this.#schema === undefined || this.#schemaHash !== schemaHash) {
      this.#disposeSchema();
      const tables = this.#history.tablesAt(schemaHash, this.#catalogue.current);
      this.#schema = new PastSchema(tables ?? new Map());
      this.#isSchemaKnown = tables !== undefined;
    }
    return this.#schema;
  }

  #disposeSchema(): void {
    this.#schema?.[Symbol.dispose]();
    this.#schema = undefined;
  }

  [Symbol.dispose](): void {
    this.#disposeSchema();
  }
}

function* readableRows(payload: Uint8Array, schema: PastSchema): Generator<ReadableChange> {
  const change = new RowChangeReader();
  change.open(new ByteReader(payload));
  while (change.next()) {
    const reference = change.table as TableReference;
    yield readableRow(reference, schema.findTable(reference), change);
  }
}

function readableRow(
  { name: table }: TableReference,
  shape: TableShape | undefined,
  change: RowChange,
): ReadableChange {
  const keys = shape?.keyColumns ?? [];
  const values = shape?.valueColumns ?? [];
  const key = readableValues(keys, change.key);
  switch (change.kind) {
    case rowItems.insert:
      return { kind: 'insert', table, key, after: readableValues(values, change.after) };
    case rowItems.delete:
      return { kind: 'delete', table, key, before: readableValues(values, change.before) };
    default: {
      const changed = change.changedColumns.map((i) => values[i] ?? ({ name: `column ${i + 1}` } as ColumnShape));
      const newKey = change.newKey.length === 0 ? {} : { newKey: readableValues(keys, change.newKey) };
      const before = readableValues(changed, change.before);
      return { kind: 'update', table, key, ...newKey, before, after: readableValues(changed, change.after) };
    }
  }
}

/** How many rows of a table a record of the log changes. */
interface ChangedTable {
  readonly name: string;
  readonly inserted: number;
  readonly updated: number;
  readonly deleted: number;
}

/** What a record of the log changes, without values. */
export interface ChangeSummary {
  readonly tables: readonly ChangedTable[];
  /** SQL of the schema changes. */
  readonly schemaChanges: readonly string[];
}

const zeroCounts = { inserted: 0, updated: 0, deleted: 0 } as const;

/** Summarizes the operations of a record without a database. @throws QuorateError PROTOCOL_ERROR */
export function summarizeChanges(operations: Uint8Array): ChangeSummary {
  const tables = new Map<string, ChangedTable>();
  const schemaChanges: string[] = [];
  const change = new RowChangeReader();
  for (const { kind, payload } of listOperations(operations)) {
    if (kind === operationKinds.schema) {
      schemaChanges.push(Buffer.from(payload).toString());
    } else if (kind === operationKinds.rows) {
      change.open(new ByteReader(payload));
      while (change.next()) {
        const name = change.table?.name ?? '';
        const { inserted, updated, deleted } = tables.get(name) ?? zeroCounts;
        tables.set(name, {
          name,
          inserted: inserted + Number(change.kind === rowItems.insert),
          updated: updated + Number(change.kind === rowItems.update),
          deleted: deleted + Number(change.kind === rowItems.delete),
        });
      }
    }
  }
  return { tables: [...tables.values()], schemaChanges };
}

export interface RecordSummary extends ChangeSummary {
  /** Whether the operations of the record are malformed, so that its changes are unknown. */
  readonly unreadable: boolean;
}

/** For lists of transactions, which must also show those around a record that cannot be read. */
export function summarizeRecord(operations: Uint8Array): RecordSummary {
  try {
    return { ...summarizeChanges(operations), unreadable: false };
  } catch (error) {
    if (isQuorateError(error) && error.code === 'PROTOCOL_ERROR') {
      return { tables: [], schemaChanges: [], unreadable: true };
    }
    throw error;
  }
}
