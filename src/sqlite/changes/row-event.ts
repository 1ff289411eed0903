/** The events of a change stream (change data capture), and their encoding as JSON. */
import type { StoredValue } from '../encoding/byte-reader.ts';
import { readableValue } from '../encoding/row-image.ts';
import type { StreamedTable, TableReset } from './streamed-tables.ts';

/** A row at one moment. */
export interface RowImage {
  readonly key: readonly StoredValue[];
  /** The values of the value columns. One is undefined if its column was dropped later, so that it can no longer be read. */
  readonly values: readonly (StoredValue | undefined)[];
}

/** A change with the whole row before and after it. */
export interface RowEvent {
  readonly table: StreamedTable;
  readonly before: RowImage | undefined;
  readonly after: RowImage | undefined;
  /** The number of the change among all streamed changes of its transaction, from 1; 0 for a row of the initial snapshot. */
  readonly order: number;
  /** Like `order`, but among the changes of the same table. */
  readonly tableOrder: number;
  /** Set if the event is about the whole table, and has no rows. */
  readonly reset?: TableReset;
}

/** Names of the columns as JSON, with a colon; undefined for a hidden rowid. */
const jsonKeysByTable = new WeakMap<StreamedTable, readonly (string | undefined)[]>();

function jsonKeysOf(table: StreamedTable): readonly (string | undefined)[] {
  let jsonKeys = jsonKeysByTable.get(table);
  if (jsonKeys === undefined) {
    const { keyedByPrimaryKey, keyColumns, valueColumns, primaryKey } = table.shape;
    const isHidden = (i: number, name: string) => i === 0 && !keyedByPrimaryKey && !primaryKey.includes(name);
    jsonKeys = [...keyColumns, ...valueColumns].map(({ name }, i) =>
      isHidden(i, name) ? undefined : `${JSON.stringify(name)}:`,
    );
    jsonKeysByTable.set(table, jsonKeys);
  }
  return jsonKeys;
}

/**
 * A row as a JSON object. What JSON cannot represent is an object whose only field names the type: `blob` and `textBytes` in
 * hexadecimal, `integer` and `real`. Values that are not known are absent.
 */
export function rowJson(table: StreamedTable, row: RowImage): string {
  const names = jsonKeysOf(table);
  let text = '';
  for (let i = 0; i < names.length; i++) {
    const field = fieldJson(names[i], valueAt(row, i));
    if (field !== undefined) {
      text += (text === '' ? '{' : ',') + field;
    }
  }
  return text === '' ? '{}' : `${text}}`;
}

/** The fields `before` and `after` of a change. The columns that an update leaves as they are get encoded once. */
export function imagesJson({ table, before, after }: RowEvent): string {
  if (before === undefined || after === undefined) {
    return `"before":${before ? rowJson(table, before) : null},"after":${after ? rowJson(table, after) : null}`;
  }
  const oldFields: string[] = [];
  const newFields: string[] = [];
  const names = jsonKeysOf(table);
  for (let i = 0; i < names.length; i++) {
    const oldValue = valueAt(before, i);
    const newValue = valueAt(after, i);
    const oldField = fieldJson(names[i], oldValue);
    const newField = Object.is(oldValue, newValue) ? oldField : fieldJson(names[i], newValue);
    if (oldField !== undefined) {
      oldFields.push(oldField);
    }
    if (newField !== undefined) {
      newFields.push(newField);
    }
  }
  return `"before":{${oldFields.join()}},"after":{${newFields.join()}}`;
}

function valueAt({ key, values }: RowImage, column: number): StoredValue | undefined {
  return column < key.length ? key[column] : values[column - key.length];
}

function fieldJson(name: string | undefined, value: StoredValue | undefined): string | undefined {
  return name === undefined || value === undefined ? undefined : name + valueJson(value);
}

/** A value as JSON. A number without a fraction is an INTEGER, so a REAL always has a fraction or an exponent. */
export function valueJson(value: StoredValue): string {
  switch (typeof value) {
    case 'bigint': {
      const number = Number(value);
      return Number.isSafeInteger(number) ? String(number) : `{"integer":"${value}"}`;
    }
    case 'number':
      if (!Number.isInteger(value)) {
        return Number.isFinite(value) ? String(value) : `{"real":"${value}"}`;
      }
      return Object.is(value, -0) ? '-0.0' : Math.abs(value) < 1e21 ? `${value}.0` : String(value);
    default:
      return JSON.stringify(typeof value === 'string' ? value : readableValue(value));
  }
}
