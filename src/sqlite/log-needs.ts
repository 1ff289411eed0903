/**
 * Reads from a database which old records of its log must be retained: those that its hub has not merged, and those that consumers of
 * change streams have not processed.
 */
import type { DatabaseSync, StatementSync } from 'node:sqlite';
import { mergeTable } from './schema/internal-schema.ts';

/** The oldest records of the log that the content itself needs, on every node that has it; infinite if it needs none. */
export interface LogNeeds {
  /** On a member of a multi-primary database: the first record that its hub may lack. It is never dropped. */
  readonly merging: number;
  /** Named consumers of change streams. What they need is dropped only when the log exceeds its maximum size. */
  readonly consumers: readonly ConsumerRow[];
}

const mergingSql = `SELECT min(own_tx_id) + 1 AS needed FROM main.${mergeTable}
  WHERE own_tx_id > 0 AND EXISTS (SELECT 1 FROM main.sqlite_schema WHERE name = 'quorate_members')`;

/** Number of consumers whose log is kept, and that status shows. */
const maxConsumers = 100;

const existsSql = "SELECT 1 FROM main.sqlite_schema WHERE type = 'table' AND name = 'quorate_consumers'";

const listSql = `SELECT name, tx_id, stored_at, session FROM main.quorate_consumers WHERE database_id = ? LIMIT ${maxConsumers}`;

/** The stored progress of a named consumer. */
export interface ConsumerRow {
  readonly name: string;
  /** The last transaction that the consumer no longer needs. */
  readonly txId: number;
  /** When the consumer stored its progress, in ISO 8601. */
  readonly storedAt: string;
  /** The id of the consumer's last stream, followed by what it selects; see `consumersTableSql`. */
  readonly session: string;
}

/** Reads what the content needs from the log. */
export class LogNeedsReader {
  readonly #db: DatabaseSync;
  readonly #merging: StatementSync;
  readonly #hasConsumers: StatementSync;

  constructor(db: DatabaseSync) {
    this.#db = db;
    this.#merging = db.prepare(mergingSql);
    this.#hasConsumers = db.prepare(existsSql);
  }

  /** @param databaseId the id of this database's log */
  read(databaseId: Uint8Array): LogNeeds {
    return {
      merging: Number(this.#merging.get()?.['needed'] ?? Number.POSITIVE_INFINITY),
      consumers: this.#hasConsumers.get() === undefined ? [] : this.#consumers(databaseId),
    };
  }

  /** Clients can alter the table of consumers. If it cannot be read, it counts as empty, so that old log is still deleted. */
  #consumers(databaseId: Uint8Array): ConsumerRow[] {
    try {
      return this.#db
        .prepare(listSql)
        .all(databaseId)
        .map(({ name, tx_id: txId, stored_at: storedAt, session }) => {
          return { name: String(name), txId: Number(txId), storedAt: String(storedAt), session: String(session) };
        });
    } catch {
      return [];
    }
  }
}
