/** Test helper: compares the values in a log record with those that the primary has stored. */
import assert from 'node:assert/strict';
import type { PrimaryConnection } from '../connections/primary-connection.ts';
import type { StoredValue } from '../encoding/byte-reader.ts';
import { operationKinds, rowItems } from '../encoding/operation-format.ts';
import { isSameStoredValue } from '../encoding/row-image.ts';
import { isRekeyed, listOperations, rowChanges, rowId } from '../operations/row-changes.ts';
import { readRow } from '../tables/stored-rows.ts';

interface LoggedRow {
  readonly table: string;
  readonly key: readonly StoredValue[];
  /** By the position of the column. */
  readonly values: Map<number, StoredValue>;
}

/**
 * Asserts that the last values that a record has for each row are exactly those that the primary has stored. Comparing with a replica
 * does not show this: its SQLite converts a wrong value like the primary's, but another version or a change stream would not.
 * Rows before a schema change are skipped, because their tables and columns may have moved.
 */
export function assertLoggedValues(primary: PrimaryConnection, operations: Uint8Array): void {
  const { db, catalogue } = primary.mergeConnection;
  for (const { table, key, values } of lastValues(afterSchemaChanges(operations))) {
    const shape = catalogue.current.tables.get(table);
    const stored = shape && readRow(db, shape, key);
    assert.ok(stored !== undefined, `the record has a row of ${table} that the table lacks`);
    const pairs = [
      ...key.map((logged, i) => ({ logged, found: stored.key[i] })),
      ...Array.from(values, ([column, logged]) => ({ logged, found: stored.values[column] })),
    ];
    for (const { logged, found } of pairs.filter((pair) => !isSameStoredValue(pair.logged, pair.found))) {
      assert.deepEqual({ table, value: logged }, { table, value: found });
    }
  }
}

function afterSchemaChanges(operations: Uint8Array): Uint8Array {
  const last = [...listOperations(operations)].findLast(({ kind }) => kind === operationKinds.schema)?.payload;
  return last === undefined ? operations : operations.subarray(last.byteOffset + last.length - operations.byteOffset);
}

function lastValues(operations: Uint8Array): Iterable<LoggedRow> {
  const rows = new Map<string, LoggedRow>();
  for (const { table, change } of rowChanges(operations)) {
    const id = rowId(table.name, change.key);
    const values = rows.get(id)?.values ?? new Map<number, StoredValue>();
    rows.delete(id);
    if (change.kind !== rowItems.delete) {
      for (const [i, value] of change.after.entries()) {
        values.set(change.kind === rowItems.insert ? i : (change.changedColumns[i] as number), value);
      }
      const key = [...(isRekeyed(change) ? change.newKey : change.key)];
      rows.set(rowId(table.name, key), { table: table.name, key, values });
    }
  }
  return rows.values();
}
