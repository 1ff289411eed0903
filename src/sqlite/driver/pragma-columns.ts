import { DatabaseSync, type StatementColumnMetadata } from 'node:sqlite';

let scratch: DatabaseSync | undefined;

/** The columns that a pragma returns. Some pragmas take effect when they are prepared, so an empty scratch database is used. */
export function pragmaColumns(sql: string): readonly StatementColumnMetadata[] {
  scratch ??= new DatabaseSync(':memory:');
  return scratch.prepare(sql).columns();
}
