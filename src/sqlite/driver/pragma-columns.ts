import { DatabaseSync, type StatementColumnMetadata } from 'node:sqlite';
import { type PragmaCall, parsePragma } from '../../sql-text/interface.ts';

let scratch: DatabaseSync | undefined;

const checkPragmas: ReadonlySet<string> = new Set(['foreign_key_check', 'integrity_check', 'quick_check']);

/** Whether a pragma can be prepared only on a connection that has the table of its argument. */
export function requiresTable({ name, argument }: PragmaCall): boolean {
  return argument !== null && checkPragmas.has(name);
}

/** These would take effect for the whole process, whichever connection prepares them. */
const processPragmas: ReadonlySet<string> = new Set(['hard_heap_limit', 'soft_heap_limit']);

/** The columns that a pragma returns. Some pragmas take effect when they are prepared, so an empty scratch database is used. */
export function pragmaColumns(sql: string): readonly StatementColumnMetadata[] {
  scratch ??= new DatabaseSync(':memory:');
  const pragma = parsePragma(sql);
  if (pragma?.name === 'temp_store_directory' && pragma.argument !== null) {
    // This one, too, applies to the whole process.
    return [];
  }
  const omitsArgument = pragma !== undefined && (requiresTable(pragma) || processPragmas.has(pragma.name));
  return scratch.prepare(omitsArgument ? `PRAGMA ${pragma.name}` : sql).columns();
}
