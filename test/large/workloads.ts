/** Statements that take long or change much, for a table `items (id, name)`. */
import process from 'node:process';
import { DatabaseSync } from 'node:sqlite';
import type { ServerProcess } from '../server-process.ts';

/** Costs a few milliseconds for each row. */
const slowValue = "length(replace(hex(zeroblob(100000 + id)), '0', '1'))";

/** Changes no row, and replicas repeat it. */
export const slowIndex = `CREATE INDEX slow ON items (${slowValue})`;

const numbers = 'WITH RECURSIVE n (id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM n)';

/** Takes minutes for the rows of `manyRows`. */
export const runawayUpdate = `UPDATE items SET name = ${slowValue}`;

export const manyRows = 50_000;

/** Inserts rows slowly, without an end. */
export const endlessInsert = `${numbers} INSERT INTO items (name) SELECT ${slowValue} FROM n`;

/** Never gets to its first row. */
export const endlessCount = `${numbers} INSERT INTO items (name) SELECT count(*) FROM n`;

/** Takes hours in one call of a function, where not even a progress handler can interrupt it. */
export const uninterruptibleValue = "instr(hex(zeroblob(20000000)), hex(zeroblob(5000000)) || '1')";

/** Inserts rows with 200 random characters each. */
export function insertRows(count: number): string {
  return `${numbers} INSERT INTO items (name) SELECT hex(randomblob(100)) FROM n LIMIT ${count}`;
}

/** Inserts so many rows that `slowIndex` needs about this much processor time. */
export function insertRowsForIndex(durationMs: number): string {
  const sampleRows = 100;
  using db = new DatabaseSync(':memory:');
  const before = process.threadCpuUsage();
  db.prepare(`${numbers} SELECT ${slowValue} FROM n LIMIT ${sampleRows}`).all();
  const { user, system } = process.threadCpuUsage(before);
  return insertRows(Math.ceil((sampleRows * durationMs * 1_000) / (user + system)));
}

/** Makes servers log all but the smallest transactions in chunks of 4 KiB. */
export const smallChunks = '--chunk-threshold-bytes=16KiB';

export async function countItems(server: ServerProcess, database: string, waitForTxId = 0): Promise<number> {
  return Number((await server.query(database, 'SELECT count(*) FROM items', waitForTxId))[0]?.[0]);
}
