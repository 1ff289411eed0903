/** Checks the data after a soak. It reads the files with SQLite alone, so that it does not depend on Quorate's own comparisons. */
import { createHash } from 'node:crypto';
import path from 'node:path';
import process from 'node:process';
import { DatabaseSync } from 'node:sqlite';
import type { DatabaseStatus } from '../../src/proto/interface.ts';
import { program } from '../../test/program.ts';
import { unbalancedSql } from '../apps/workloads.ts';
import { runProgram } from '../measuring/children.ts';
import type { Soak } from './context.ts';
import { retry } from './retry.ts';
import { mainDatabase } from './setup.ts';
import { differingCopies, missingWrites } from './verdicts.ts';

/** The folder of the restored backup, beside those of the nodes. */
const restored = 'restored';

/** Background comparisons keep adding transactions, so the goal is a fixed one. All copies are idle only if the backup is complete. */
function haveReached(copies: readonly DatabaseStatus[], txId: number): boolean {
  const isUploaded = copies.some(({ backups: [backup] }) => (backup?.restorable?.lastTxId ?? 0) >= txId);
  const isIdle = copies.every(({ state }) => state === 'idle');
  return copies.every(({ appliedTxId }) => appliedTxId >= txId) && (isUploaded || isIdle);
}

/** Waits until all nodes and the backup have every transaction, and no node has a deleted tenant. */
export async function untilSettled({ setup, workload }: Soak): Promise<void> {
  const goals = new Map<string, number>();
  await retry('bring all copies up to date', async () => {
    const statuses = await Promise.all(setup.nodes.map(({ client }) => client.status()));
    const byName = Map.groupBy(
      statuses.flatMap(({ databases }) => databases),
      ({ database }) => database,
    );
    const late = [...workload.acknowledged.keys()].flatMap((database) => {
      const copies = byName.get(setup.storedName(database)) ?? [];
      const goal = goals.get(database) ?? Math.max(0, ...copies.map(({ commitTxId }) => commitTxId));
      goals.set(database, goal);
      const states = copies.map(
        ({ state, appliedTxId, backups }) => `${state} at ${appliedTxId}, backup ${backups[0]?.state}`,
      );
      return copies.length === statuses.length && haveReached(copies, goal)
        ? []
        : [`${database} (${states.join('; ')})`];
    });
    const undeleted = workload.deleted.filter((tenant) => byName.has(setup.storedName(tenant)));
    if (late.length > 0 || undeleted.length > 0) {
      throw new Error(`behind: ${late.join(', ') || 'none'}; not deleted: ${undeleted.join(', ') || 'none'}`);
    }
  });
}

export async function restoreBackup({ setup, directory, backupUrl }: Soak): Promise<void> {
  const target = setup.dataDirectory(path.join(directory, restored));
  await runProgram(process.execPath, [program, 'restore', '--all', '--from', backupUrl, '--data-dir', target], {});
}

function openCopy({ setup, directory }: Soak, place: string, database: string): DatabaseSync {
  return new DatabaseSync(setup.file(path.join(directory, place), database), { readOnly: true });
}

function eventIdsOf(db: DatabaseSync): number[] {
  return Array.from(db.prepare('SELECT id FROM event').iterate(), ({ id }) => Number(id));
}

/** Covers the schema and the rows of the application. */
function digestOf(db: DatabaseSync): string {
  const hash = createHash('sha256');
  const objects = db.prepare(`SELECT type, name, sql FROM sqlite_schema
    WHERE tbl_name NOT GLOB '_quorate*' AND name NOT GLOB 'sqlite_*' ORDER BY name`);
  for (const { type, name, sql } of objects.all()) {
    hash.update(String(sql));
    for (const row of type === 'table' ? db.prepare(`SELECT * FROM "${name}" NOT INDEXED`).iterate() : []) {
      hash.update(JSON.stringify(row));
    }
  }
  return hash.digest('hex').slice(0, 16);
}

/** The events of the main database on the first node, which must have stopped. */
export function storedEventIds(soak: Soak): number[] {
  using db = openCopy(soak, soak.setup.nodes[0]?.name ?? '', mainDatabase);
  return eventIdsOf(db);
}

/** Returns the problems of a database on the nodes, which must have stopped, and in the restored backup. */
export function checkCopies(soak: Soak, database: string, acknowledged: readonly number[]): string[] {
  const problems: string[] = [];
  const digests: Record<string, string> = {};
  for (const place of [...soak.setup.nodes.map(({ name }) => name), restored]) {
    const copy = `${database} (${place})`;
    try {
      using db = openCopy(soak, place, database);
      digests[place] = digestOf(db);
      problems.push(...missingWrites(copy, acknowledged, eventIdsOf(db)));
      if (database === mainDatabase && db.prepare(unbalancedSql).get() !== undefined) {
        problems.push(`the balances of ${copy} do not match the transfers`);
      }
    } catch (error) {
      problems.push(`${copy} cannot be read: ${error}`);
    }
  }
  return [...problems, ...differingCopies(database, digests)];
}
