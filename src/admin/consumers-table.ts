/** The table of the consumers of change streams. */

/**
 * The named consumers of change streams. An ordinary table, so that every node has their positions. `tx_id` is the last transaction
 * whose log the consumer does not need. Members of a multi-primary database have logs of their own, hence `database_id`. `token` is
 * empty until the consumer has processed some of the existing rows that it wants first. `session` has the id of the last stream, then
 * what the consumer has selected, whether it keeps a copy, and why it cannot continue.
 */
export const consumersTableSql = `CREATE TABLE IF NOT EXISTS quorate_consumers (
  database_id BLOB NOT NULL,
  name TEXT NOT NULL,
  token TEXT NOT NULL,
  tx_id INTEGER NOT NULL,
  session TEXT NOT NULL,
  stored_at TEXT NOT NULL,
  PRIMARY KEY (database_id, name)) WITHOUT ROWID`;

/** Its parameters are the name, and the id of the database in hexadecimal: other members keep their consumers with this name. */
export const forgetConsumerSql = `DELETE FROM quorate_consumers WHERE name = ?
  AND (lower(hex(database_id)) = ? OR NOT EXISTS (SELECT 1 FROM sqlite_schema WHERE name = 'quorate_members'))`;

/** The ids of streams have this length. */
export const sessionIdLength = 16;

/** Stored instead of the id when a stream has ended. */
export const endedSession = '-'.repeat(sessionIdLength);
