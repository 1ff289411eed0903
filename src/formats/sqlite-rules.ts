/** Rules of SQLite that the server and the dashboard both need. */

/** https://www.sqlite.org/datatype3.html section 3.1; BLOB is also called "no affinity". */
export type Affinity = 'INTEGER' | 'TEXT' | 'BLOB' | 'REAL' | 'NUMERIC';

/** In STRICT tables only ANY has no affinity. */
export function affinityOf(type: string, strict: boolean): Affinity {
  const upper = type.toUpperCase();
  if (strict && upper === 'ANY') {
    return 'BLOB';
  }
  if (upper.includes('INT')) {
    return 'INTEGER';
  }
  if (/CHAR|CLOB|TEXT/.test(upper)) {
    return 'TEXT';
  }
  if (upper === '' || upper.includes('BLOB')) {
    return 'BLOB';
  }
  return /REAL|FLOA|DOUB/.test(upper) ? 'REAL' : 'NUMERIC';
}

/** An identifier in double quotes. */
export function quoteIdentifier(name: string): string {
  return `"${name.replaceAll('"', '""')}"`;
}

/** A string literal. */
export function quoteString(text: string): string {
  return `'${text.replaceAll("'", "''")}'`;
}

/** The names of the rowid, unless a column has them. */
export const rowidNames: readonly string[] = ['rowid', '_rowid_', 'oid'];

/** Maximum number of columns of a table. */
export const maxColumns = 2_000;

/** Converts a name to lower case, since SQLite ignores ASCII case. */
export function foldCase(name: string): string {
  return name.replace(/[A-Z]/g, (letter) => letter.toLowerCase());
}
