/**
 * The transaction that applies one migration and records it. It is one request, so a client that dies holds no lock. SQL can raise an error
 * only in a trigger, so its checks fail by passing their message to `json_extract` as a path, which SQLite then quotes.
 */

import { randomUUID } from 'node:crypto';
import type { HistoryRow } from '../admin/interface.ts';
import type { QuorateError } from '../errors/interface.ts';
import { quoteIdentifier, quoteString } from '../formats/interface.ts';
import { isPragmaValueOn, pragmaOf } from '../sql-text/interface.ts';
import { foreignKeyCheck } from './foreign-key-check.ts';
import type { Migration, MigrationFolder } from './migration-folder.ts';
import { withTransactionOfTool } from './own-transactions.ts';

const historyChanged = 'quorate: the history has changed';

/** Has a row in a multi-primary database. */
export const multiPrimarySql = "SELECT 1 FROM sqlite_schema WHERE name = 'quorate_conflicts'";

/**
 * A member passes a transaction to its hub only if it changes the schema. Without such a change, each member would apply a migration of
 * rows itself, and the hub would merge them all.
 */
export const detourToHub = ['CREATE VIEW quorate_migrating AS SELECT 1', 'DROP VIEW quorate_migrating'];

/** False only if a migration certainly changes the schema. */
export function mayKeepSchema({ statements }: Migration): boolean {
  return !statements.some((sql) => /^ALTER\s+TABLE\s/i.test(sql));
}

/** What a client has read of the history before a transaction. */
export interface KnownHistory {
  readonly rowCount: number;
  /** One of its rows, which shows its columns. */
  readonly sample: HistoryRow | undefined;
}

interface TransactionOptions {
  readonly needsHub: boolean;
  readonly hasKeysOff: boolean;
  /** See `foreignKeyCheck`. */
  readonly faultyTables: readonly string[];
}

/**
 * The script of the transaction. It fails unless the history is as the client knows it: so no migration runs twice, or without one
 * before it that a failover has lost.
 */
export function migrationTransaction(
  folder: MigrationFolder,
  migration: Migration,
  history: KnownHistory,
  { needsHub, hasKeysOff, faultyTables }: TransactionOptions,
): readonly string[] {
  const { before = [], after = [] } = hasKeysOff ? foreignKeyCheck(migration, faultyTables) : {};
  return [
    // SQLite ignores the pragma inside a transaction, but Quorate applies one that comes first.
    `PRAGMA foreign_keys = ${hasKeysOff ? 'OFF' : 'ON'}`,
    // The mode takes effect only while the database has no table, not even that of the history.
    ...migration.statements.filter((sql) => pragmaOf(sql)?.name === 'auto_vacuum'),
    ...(needsHub ? detourToHub : []),
    ...guardedHistory(folder, history),
    ...before,
    ...withTransactionOfTool(migration.statements).filter((sql) => !isReplaced(sql)),
    ...after,
    recordSql(folder, migration, history),
    // A handle of the library keeps the last values, for the next migration and for the application.
    ...(migration.statements.some(setsLegacyAlterTable) ? ['PRAGMA legacy_alter_table = OFF'] : []),
    'PRAGMA foreign_keys = ON',
  ];
}

/** The statements that record migrations that have run before. */
export function baselineTransaction(
  folder: MigrationFolder,
  migrations: readonly Migration[],
  history: KnownHistory,
): readonly string[] {
  return [...guardedHistory(folder, history), ...migrations.map((one) => recordSql(folder, one, history))];
}

function setsLegacyAlterTable(sql: string): boolean {
  return pragmaOf(sql)?.name === 'legacy_alter_table';
}

/** Whether the transaction around the migration does the job of a statement. */
function isReplaced(sql: string): boolean {
  const { name, argument } = pragmaOf(sql) ?? {};
  // The commit ends the deferral. If the pragma does that earlier, SQLite forgets the violations that it has deferred.
  const endsDeferral = name === 'defer_foreign_keys' && !isPragmaValueOn(argument ?? '');
  return name === 'foreign_keys' || endsDeferral;
}

function guardedHistory(folder: MigrationFolder, { rowCount }: KnownHistory): string[] {
  const table = quoteIdentifier(folder.table);
  return [
    `CREATE TABLE IF NOT EXISTS ${table} (${historyColumns(folder)})`,
    `SELECT json_extract('{}', '${historyChanged} to ' || count(*)) FROM ${table} HAVING count(*) <> ${rowCount}`,
  ];
}

/** The columns that each tool gives its table. */
function historyColumns({ tool, hasJournal }: MigrationFolder): string {
  switch (tool) {
    case 'drizzle':
      return hasJournal
        ? 'id SERIAL PRIMARY KEY, hash text NOT NULL, created_at numeric'
        : 'id INTEGER PRIMARY KEY, hash text NOT NULL, created_at numeric, name text, applied_at TEXT';
    case 'prisma':
      return `id TEXT PRIMARY KEY NOT NULL, checksum TEXT NOT NULL, finished_at DATETIME, migration_name TEXT NOT NULL, logs TEXT,
        rolled_back_at DATETIME, started_at DATETIME NOT NULL DEFAULT current_timestamp, applied_steps_count INTEGER UNSIGNED NOT NULL DEFAULT 0`;
    case 'plain':
      return 'name TEXT PRIMARY KEY NOT NULL, checksum TEXT NOT NULL, applied_at TEXT NOT NULL';
  }
}

const nowAsText = "strftime('%Y-%m-%dT%H:%M:%fZ')";
const nowInMs = "CAST(unixepoch('subsec') * 1000 AS INTEGER)";

function recordSql(folder: MigrationFolder, migration: Migration, history: KnownHistory): string {
  const values = recordedValues(folder, migration, history);
  const columns = Object.keys(values).join(', ');
  return `INSERT INTO ${quoteIdentifier(folder.table)} (${columns}) VALUES (${Object.values(values).join(', ')})`;
}

/** An SQL expression for each column. */
function recordedValues(
  { tool, hasJournal }: MigrationFolder,
  migration: Migration,
  { sample }: KnownHistory,
): Record<string, string> {
  const name = quoteString(migration.name);
  const checksum = quoteString(migration.checksum);
  switch (tool) {
    case 'drizzle': {
      // Drizzle 1 adds the names to an older table when it first sees it.
      const hasNames = !hasJournal && (sample === undefined || 'name' in sample);
      return {
        hash: checksum,
        created_at: `${migration.generatedAtMs}`,
        ...(hasNames && { name, applied_at: nowAsText }),
      };
    }
    case 'prisma':
      return {
        id: quoteString(randomUUID()),
        checksum,
        migration_name: name,
        started_at: nowInMs,
        finished_at: nowInMs,
        applied_steps_count: '1',
      };
    case 'plain':
      return { name, checksum, applied_at: nowAsText };
  }
}

/** Whether a transaction has failed because the history was not as its client knew it. */
export function isHistoryChanged({ code, message }: QuorateError): boolean {
  return code === 'SQL_ERROR' && message.includes(historyChanged);
}
