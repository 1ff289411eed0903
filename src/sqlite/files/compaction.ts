/** VACUUM for a replicated database: recognizes the statement, and compacts a file without changing its rowids. */

import type { DatabaseSync } from 'node:sqlite';
import { QuorateError } from '../../errors/interface.ts';
import { identifierOf, pragmaOf, quoteIdentifier, startsWithKeyword, tokenize } from '../../sql-text/interface.ts';
import type { AutoVacuumMode, Statement } from '../driver/types.ts';
import { markerIdBytes } from '../encoding/operation-format.ts';
import { hasHiddenTables, hideInternalTables, revealInternalTables } from '../tables/hidden-tables.ts';
import { internalPrefix } from '../tables/internal-schema.ts';
import { readAutoVacuumMode, releaseFreePages } from './auto-vacuum.ts';
import { inTransaction } from './database-file.ts';

/** The log represents a VACUUM as a marker (an operation that changes no rows) with this id. Replicas of earlier versions ignore it. */
export const compactionMarker: Uint8Array = Buffer.from('VACUUM'.padEnd(markerIdBytes, '\0'));

/** The SQL by which earlier versions have logged a VACUUM. */
export const compactionSql = 'VACUUM';

const rowidIndexPrefix = `${internalPrefix}rowid_`;

/** Tables with implicit rowids and without an index. */
const tablesWithUnstableRowidsSql = `
  SELECT name FROM main.sqlite_schema AS s
  WHERE type = 'table' AND rootpage > 0 AND name NOT LIKE 'sqlite\\_%' ESCAPE '\\'
    AND NOT EXISTS (SELECT 1 FROM pragma_index_list(s.name, 'main'))
    AND NOT EXISTS (SELECT 1 FROM pragma_table_info(s.name, 'main') WHERE pk > 0)`;

/**
 * Whether a client's transaction is just a VACUUM of the database, optionally after pragmas. SQLite only runs it outside
 * transactions.
 */
export function isCompaction(statements: readonly Statement[]): boolean {
  const last = statements.at(-1);
  return (
    last !== undefined &&
    isPlainVacuum(last.sql) &&
    statements.slice(0, -1).every(({ sql }) => pragmaOf(sql) !== undefined)
  );
}

function isPlainVacuum(sql: string): boolean {
  if (typeof sql !== 'string' || !startsWithKeyword(sql, 'VACUUM')) {
    return false;
  }
  const [, name, ...others] = tokenize(sql).filter((token) => token.text !== ';');
  return name === undefined || (others.length === 0 && identifierOf(sql, name).toLowerCase() === 'main');
}

/** The error for a VACUUM that cannot run here. */
export function vacuumRefusal(sql: string): QuorateError {
  return tokenize(sql).some((token) => token.text === 'INTO')
    ? new QuorateError('UNSUPPORTED_STATEMENT', 'VACUUM INTO is not allowed: it writes a file on the server', {
        hint: 'Export the database instead: quorate database export DATABASE FILE',
      })
    : new QuorateError('UNSUPPORTED_STATEMENT', 'cannot VACUUM from within a transaction', {
        hint: 'Send VACUUM as a single statement, outside of a transaction.',
      });
}

interface CompactionOptions {
  /** The mode of the file afterwards. Default: the one that it has. */
  readonly autoVacuum?: AutoVacuumMode | undefined;
  /** Runs the part that may be interrupted. */
  readonly interruptibly?: (vacuum: () => void) => void;
}

/**
 * Rewrites the database file without free pages, outside any transaction; other connections can read meanwhile.
 *
 * VACUUM renumbers the rows of tables that have neither an INTEGER PRIMARY KEY nor an index
 * (https://www.sqlite.org/lang_vacuum.html), but replication identifies rows by their rowids. So each of these tables gets a
 * temporary empty index. After a failure, the next compaction or reopening the file drops it. Schema rows get new rowids, so the
 * schema must be read again afterwards.
 */
export function compactFile(
  db: DatabaseSync,
  { autoVacuum = readAutoVacuumMode(db), interruptibly = (vacuum) => vacuum() }: CompactionOptions = {},
): void {
  const wasHidden = hasHiddenTables(db);
  db.exec('BEGIN IMMEDIATE');
  try {
    if (wasHidden) {
      revealInternalTables(db);
    }
    dropRowidPreservingIndexes(db);
    for (const [i, { name }] of db.prepare(tablesWithUnstableRowidsSql).all().entries()) {
      db.exec(`CREATE INDEX main.${rowidIndexPrefix}${i} ON ${quoteIdentifier(name as string)} (1) WHERE 0`);
    }
    // VACUUM applies the last mode that was set on the connection, for whichever schema, to the main file.
    db.exec(`PRAGMA main.auto_vacuum = ${autoVacuum}; COMMIT`);
    interruptibly(() => db.exec('VACUUM'));
  } finally {
    if (db.isTransaction) {
      db.exec('ROLLBACK');
    }
    endCompaction(db, { wasHidden });
  }
}

function endCompaction(db: DatabaseSync, { wasHidden }: { readonly wasHidden: boolean }): void {
  inTransaction(db, () => {
    dropRowidPreservingIndexes(db);
    releaseFreePages(db, 0);
    if (wasHidden) {
      hideInternalTables(db);
    }
  });
}

/** Drops the indexes that keep rowids during a compaction. */
export function dropRowidPreservingIndexes(db: DatabaseSync): void {
  const list = db.prepare(
    `SELECT name FROM main.sqlite_schema WHERE type = 'index' AND name GLOB '${rowidIndexPrefix}*'`,
  );
  const names = list.all().map(({ name }) => quoteIdentifier(name as string));
  if (names.length > 0) {
    db.exec(
      `SAVEPOINT ${rowidIndexPrefix}; ${names.map((name) => `DROP INDEX main.${name};`).join('')} RELEASE ${rowidIndexPrefix}`,
    );
  }
}

/** Bytes of the pages that are in use. */
export function usedPageBytes(db: DatabaseSync): number {
  const [pages, free, size] = ['page_count', 'freelist_count', 'page_size'].map((name) =>
    Number(db.prepare(`PRAGMA main.${name}`).get()?.[name]),
  );
  return ((pages as number) - (free as number)) * (size as number);
}
