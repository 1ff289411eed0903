/**
 * Keeps FTS3 and FTS4 from writing during COMMIT.
 *
 * After `automerge=N`, these modules merge segments of their index when SQLite commits. The record is in the log by then, so replicas would
 * lack the merge, although the content must be exactly the result of the log (invariant I4). The setting stays in the file, but it is
 * switched off in memory before each commit. The index is then merged inside statements, as without the setting.
 *
 * That does not reach an instance of the table that a schema change has replaced during the transaction. So the commit also runs in
 * read-only mode: a merge then fails it, and the primary recovers the transaction from its log.
 */
import type { DatabaseSync } from 'node:sqlite';
import { quoteIdentifier } from '../../sql-text/interface.ts';
import type { TableCatalogue } from '../tables/table-catalogue.ts';
import type { TableShape } from '../tables/table-shape.ts';

/** The row of the `…_stat` table that stores the setting: https://www.sqlite.org/fts3.html#shadow_tables */
const automergeRowId = 2;

/** Tracks the virtual tables that the open transaction has written to, and suppresses their automatic merges at its commit. */
export class AutomaticMerges {
  readonly #db: DatabaseSync;
  readonly #catalogue: TableCatalogue;
  readonly #writtenTables = new Set<string>();

  constructor(db: DatabaseSync, catalogue: TableCatalogue) {
    this.#db = db;
    this.#catalogue = catalogue;
  }

  /** Call this before a write. Rollbacks do not remove a table from the set, because FTS still intends to merge after one. */
  trackWrites(virtualTables: readonly string[]): void {
    for (const name of virtualTables) {
      this.#writtenTables.add(name);
    }
  }

  /** Runs `commit` while the written tables cannot merge their segments. */
  commitWithoutMerges(commit: () => void): void {
    if (this.#writtenTables.size === 0 || !this.#disableAutomergeOfWrittenTables()) {
      return commit();
    }
    this.#db.exec('PRAGMA query_only = ON');
    try {
      commit();
    } finally {
      this.#db.exec('PRAGMA query_only = OFF');
    }
  }

  /** Switches automerge off for all written tables. Returns whether an instance that a schema change has replaced may still merge. */
  #disableAutomergeOfWrittenTables(): boolean {
    const { tables } = this.#catalogue.current;
    const names = [...this.#writtenTables];
    this.#writtenTables.clear();
    let mayMerge = false;
    for (const name of names) {
      const settings = tables.get(`${name}_stat`);
      const isSet = settings?.kind === 'shadow' && this.#disableAutomerge(name, settings);
      // A table that is missing may have been renamed.
      mayMerge ||= isSet || !tables.has(name);
    }
    return mayMerge;
  }

  /**
   * Switches automerge off in memory, and returns whether the file has it on. The command `automerge=0` also overwrites the stored setting,
   * so the earlier one is put back.
   */
  #disableAutomerge(name: string, settings: TableShape): boolean {
    const table = quoteIdentifier(name);
    const statTable = `main.${quoteIdentifier(settings.name)}`;
    const storedSetting = this.#db.prepare(`SELECT value FROM ${statTable} WHERE id = ${automergeRowId}`).get()?.value;
    this.#db.exec(
      `INSERT INTO main.${table} (${table}) VALUES ('automerge=0'); DELETE FROM ${statTable} WHERE id = ${automergeRowId}`,
    );
    if (storedSetting !== undefined) {
      this.#db.prepare(`INSERT INTO ${statTable} VALUES (${automergeRowId}, ?)`).run(storedSetting);
    }
    return Boolean(storedSetting);
  }
}
