/**
 * Recognizes the records in which a publication withdraws rows, columns or tables. The log up to such a record has values that are no longer
 * published, so change streams and subscribers that connect do not pass it.
 */
import { RawText, type StoredValue } from '../encoding/byte-reader.ts';
import { markerIdBytes, rowItems } from '../encoding/operation-format.ts';
import { publicationTable } from '../files/multi-part.ts';
import { hasMarker, type RowChange, rowChanges } from '../operations/row-changes.ts';

/** Marks the records in which a collection or a writable subscriber follows a withdrawal, because these have logs of their own. */
export const withdrawalMarker: Uint8Array = Buffer.from('WITHDRAWN'.padEnd(markerIdBytes, '\0'));

/** The value columns of `publicationTableSql`. A collection has a table of the same name with other columns. */
const definitionColumns = ['source', 'columns', 'where', 'through', 'progress'] as const;

const encodedTableName = Buffer.from(publicationTable);

/** Whether a record withdraws something, or may do so: nobody can tell in general which of two conditions selects more. */
export function withdrawsData(operations: Uint8Array): boolean {
  if (hasMarker(operations, withdrawalMarker)) {
    return true;
  }
  // Searching the bytes spares almost all records a second decoding.
  if (!Buffer.from(operations.buffer, operations.byteOffset, operations.length).includes(encodedTableName)) {
    return false;
  }
  let isCompared = false;
  for (const { table, change } of rowChanges(operations)) {
    if (table.name === publicationTable && table.valueCount === definitionColumns.length) {
      if (narrowsDefinition(change)) {
        return true;
      }
      isCompared ||= storesProgress(change);
    }
  }
  // A new definition that takes several transactions stores its progress in each.
  return isCompared && deletesRows(operations);
}

function storesProgress({ kind, changedColumns, before, after }: RowChange): boolean {
  const i = changedColumns.indexOf(definitionColumns.indexOf('progress'));
  return kind === rowItems.update && i >= 0 && textOf(before[i]) !== textOf(after[i]);
}

function deletesRows(operations: Uint8Array): boolean {
  return rowChanges(operations).some(
    ({ table, change }) => change.kind === rowItems.delete && !table.name.startsWith('quorate_'),
  );
}

function narrowsDefinition({ kind, changedColumns, before, after }: RowChange): boolean {
  if (kind !== rowItems.update) {
    return kind === rowItems.delete;
  }
  return changedColumns.some((column, i) => narrows(definitionColumns[column], before[i], after[i]));
}

function narrows(
  column: (typeof definitionColumns)[number] | undefined,
  before: StoredValue | undefined,
  after: StoredValue | undefined,
): boolean {
  // NULL selects everything.
  if (column === 'progress' || after === null || textOf(before) === textOf(after)) {
    return false;
  }
  return column !== 'columns' || before === null || !namesIn(before).isSubsetOf(namesIn(after));
}

function namesIn(columns: StoredValue | undefined): Set<string> {
  return new Set(JSON.parse(textOf(columns)));
}

function textOf(value: StoredValue | undefined): string {
  return value instanceof RawText ? Buffer.from(value.bytes).toString() : String(value);
}
