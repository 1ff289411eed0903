/**
 * The canonical form of a schema, from which the schema hash in each log record is computed. A replica compares that hash with its own to
 * detect a different schema.
 */

/** A row of `sqlite_schema`. */
export interface SchemaRow {
  readonly type: string;
  readonly name: string;
  readonly tbl_name: string;
  readonly sql: string | null;
}

/** Whether a row was declared by a user, and is not an internal object of SQLite or Quorate. */
export function isUserDeclared(row: SchemaRow): boolean {
  return !/^(sqlite_|_quorate_)/i.test(row.name);
}

/** The order of the hash: by type, then by name. */
export function compareSchemaRows(a: SchemaRow, b: SchemaRow): number {
  if (a.type !== b.type) {
    return a.type < b.type ? -1 : 1;
  }
  return a.name < b.name ? -1 : Number(a.name > b.name);
}

/** A row as text, which is equal exactly if the row is: each field with its length first. */
export function canonicalRow(row: SchemaRow): string {
  return [row.type, row.name, row.tbl_name, row.sql ?? ''].map((field) => `${field.length}:${field}`).join('');
}

/** The rows that users have declared as one text, in the order of the hash. */
export function canonicalSchema(rows: readonly SchemaRow[]): string {
  return rows.filter(isUserDeclared).sort(compareSchemaRows).map(canonicalRow).join('');
}
