/**
 * Reads from a database which old records of its log must be retained: those that named consumers of change streams have not processed, and
 * those that its hub has not merged.
 */
import type { DatabaseSync, StatementSync } from 'node:sqlite';
import { mergeProgressTable } from './internal-schema.ts';

/** The records that the content of a database needs from the log, on every node that has a copy. */
export interface LogRetentionNeeds {
  /** On a member of a multi-primary hub: the first transaction that the hub may lack, which is never dropped. Otherwise infinite. */
  readonly firstUnmergedTxId: number;
  /** Named consumers of change streams. What they need is dropped only when the log exceeds its maximum size. */
  readonly consumers: readonly ConsumerRow[];
}

const firstUnmergedSql = `SELECT min(own_tx_id) + 1 AS needed FROM main.${mergeProgressTable}
  WHERE own_tx_id > 0 AND EXISTS (SELECT 1 FROM main.sqlite_schema WHERE name = 'quorate_members')`;

/** Number of consumers whose log is kept, and that status shows. */
const maxConsumers = 100;

const hasConsumersSql = "SELECT 1 FROM main.sqlite_schema WHERE type = 'table' AND name = 'quorate_consumers'";

const listConsumersSql = `SELECT name, tx_id, stored_at, session FROM main.quorate_consumers WHERE database_id = ? LIMIT ${maxConsumers}`;

const hasProblemsSql = "SELECT 1 FROM main.sqlite_schema WHERE type = 'table' AND name = 'quorate_delivery_problems'";

/** `quorate changes` writes this table, with an empty id if it does not know that of the database. */
const problemSql = `SELECT max(0, unixepoch(since)) AS since, substr(error, 1, 1000) AS error FROM main.quorate_delivery_problems
  WHERE database_id IN (?, x'') AND consumer = ?`;

/** The stored progress of a named consumer. */
export interface ConsumerRow {
  readonly name: string;
  /** The last transaction that the consumer no longer needs. */
  readonly txId: number;
  /** When the consumer stored its progress, in ISO 8601. */
  readonly storedAt: string;
  /** The id of the consumer's last stream, followed by what that stream selects. */
  readonly session: string;
  /** Why its receiver does not accept the next changes, and since when, in milliseconds since 1970. */
  readonly blocked?: { readonly sinceMs: number; readonly error: string };
}

/** Reads what the content needs from the log. */
export class LogRetentionNeedsReader {
  readonly #db: DatabaseSync;
  readonly #readFirstUnmerged: StatementSync;
  readonly #hasConsumers: StatementSync;

  constructor(db: DatabaseSync) {
    this.#db = db;
    this.#readFirstUnmerged = db.prepare(firstUnmergedSql);
    this.#hasConsumers = db.prepare(hasConsumersSql);
  }

  /** @param databaseId the id of this database's log */
  read(databaseId: Uint8Array): LogRetentionNeeds {
    return {
      firstUnmergedTxId: Number(this.#readFirstUnmerged.get()?.['needed'] ?? Number.POSITIVE_INFINITY),
      consumers: this.#hasConsumers.get() === undefined ? [] : readConsumers(this.#db, databaseId),
    };
  }
}

/** Clients can alter the table of consumers. If it cannot be read, it counts as empty, so that old log is still deleted. */
export function readConsumers(db: DatabaseSync, databaseId: Uint8Array): ConsumerRow[] {
  try {
    return db
      .prepare(listConsumersSql)
      .all(databaseId)
      .map(({ name, tx_id: txId, stored_at: storedAt, session }) => {
        const blocked = problemOf(db, databaseId, String(name));
        const row = { name: String(name), txId: Number(txId), storedAt: String(storedAt), session: String(session) };
        return blocked === undefined ? row : { ...row, blocked };
      });
  } catch {
    return [];
  }
}

/** The table of problems may not exist, or have been altered. The log must be kept for the consumer all the same. */
function problemOf(db: DatabaseSync, databaseId: Uint8Array, consumer: string): ConsumerRow['blocked'] {
  try {
    const row = db.prepare(hasProblemsSql).get() && db.prepare(problemSql).get(databaseId, consumer);
    return row && { sinceMs: 1000 * Number(row['since']), error: String(row['error']) };
  } catch {
    return undefined;
  }
}
