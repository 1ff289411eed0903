import type { DatabaseSync } from 'node:sqlite';
import { firstKeyword } from '../../sql-text/interface.ts';
import type { SchemaSnapshot, TableCatalogue } from '../tables/table-catalogue.ts';
import type { TableShape } from '../tables/table-shape.ts';
import {
  afterTriggers,
  type CaptureTrigger,
  installCaptureTriggers,
  removeCaptureTriggers,
  requireCapturable,
  type TriggerOptions,
} from './capture-triggers.ts';
import { netEffectTriggers, replacedRowsTrigger } from './conflict-triggers.ts';

/**
 * Manages the *capture triggers*, the TEMP triggers that record changed rows for the log. A table gets them only when the first statement
 * that writes to it is prepared: SQLite reads all triggers again when one is created or a table is altered, so triggers on thousands of
 * tables would make each schema change slow.
 *
 * The triggers are created inside the client's transaction, so a rollback also undoes their creation or removal. `SavepointStack`
 * calls `invalidate` then.
 */
export class TriggerInstaller {
  readonly #db: DatabaseSync;
  readonly #catalogue: TableCatalogue;
  readonly #options: TriggerOptions;
  /** Tables with triggers, by name; undefined if SQLite must be asked for them. */
  #installed: Map<string, TableShape> | undefined = new Map();
  /** Names of the tables for which `withSwappedTriggers` is running. */
  readonly #swappedTables = new Set<string>();
  #version = 0;

  constructor(db: DatabaseSync, catalogue: TableCatalogue, options: TriggerOptions) {
    this.#options = options;
    this.#db = db;
    this.#catalogue = catalogue;
    requireAllCapturable(catalogue.current.tables, new Map());
  }

  /** Increases whenever a table gets or loses its triggers. */
  get version(): number {
    return this.#version;
  }

  /** Call this before running a statement that may write to these tables. */
  install(names: Iterable<string>): void {
    for (const name of names) {
      const table = this.#catalogue.current.tables.get(name);
      if (table?.kind !== 'ordinary' || this.#installedTables().has(name)) {
        continue;
      }
      if (this.#swappedTables.has(name)) {
        // The table gets its triggers when the swap ends. If that fails instead, the rollback must forget the statement.
        this.#version++;
      } else {
        this.#createTriggers(table);
      }
    }
  }

  /**
   * Runs an action while a table has the given triggers instead of its usual ones, and then installs the usual ones. After an error they
   * are not reinstalled, so call this in a savepoint that is then rolled back.
   */
  withSwappedTriggers<Result>(table: TableShape, triggers: readonly CaptureTrigger[], action: () => Result): Result {
    removeCaptureTriggers(this.#db, table);
    installCaptureTriggers(this.#db, table, triggers);
    const result = this.#whileSwapped(table, action);
    removeCaptureTriggers(this.#db, table);
    if (this.#installedTables().has(table.name)) {
      installCaptureTriggers(this.#db, table, this.#triggersOf(table));
    } else {
      this.#createTriggers(table);
    }
    return result;
  }

  /** Whether this runs inside `withSwappedTriggers` for a table. */
  hasSwappedTriggers({ name }: TableShape): boolean {
    return this.#swappedTables.has(name);
  }

  #whileSwapped<Result>({ name }: TableShape, action: () => Result): Result {
    this.#swappedTables.add(name);
    try {
      return action();
    } finally {
      this.#swappedTables.delete(name);
    }
  }

  /**
   * Removes the triggers that a schema statement would change or search. ALTER TABLE searches those of all tables for names, which
   * can take minutes if one has 1,000 columns.
   * @param altered names of the tables that it changes
   */
  removeBeforeSchemaChange(sql: string, altered: ReadonlySet<string>): void {
    const scansAllTriggers = firstKeyword(sql) === 'ALTER';
    this.#removeTriggersWhere((name) => scansAllTriggers || altered.has(name));
  }

  /**
   * Removes the triggers of tables that a schema change has changed or dropped, or that now need other triggers.
   * @throws QuorateError UNSUPPORTED_STATEMENT for a new table that cannot be captured
   */
  removeOutdatedTriggers(before: SchemaSnapshot): void {
    // `netTables` and `replacedTables` list the tables whose triggers depend on their indexes, each with the SQL of these indexes.
    const { tables, netTables, replacedTables } = this.#catalogue.current;
    this.#removeTriggersWhere(
      (name, table) =>
        tables.get(name) !== table ||
        before.netTables.get(name) !== netTables.get(name) ||
        before.replacedTables.get(name) !== replacedTables.get(name),
    );
    requireAllCapturable(tables, before.tables);
  }

  /** Drops the cached list of tables with triggers, so that it is read from SQLite again. */
  invalidate(): void {
    this.#installed = undefined;
  }

  /** Drops all capture triggers, whatever is known about them, so that they are created again. */
  reset(): void {
    this.invalidate();
    this.#removeTriggersWhere(() => true);
    this.#version++;
  }

  #removeTriggersWhere(isRemoved: (name: string, table: TableShape) => boolean): void {
    for (const [name, table] of this.#installedTables()) {
      if (isRemoved(name, table)) {
        this.#version++;
        this.#installedTables().delete(name);
        removeCaptureTriggers(this.#db, table);
      }
    }
  }

  /** A table has all of its triggers or none: with only some of them, it would count as installed after `invalidate`. */
  #createTriggers(table: TableShape): void {
    this.#version++;
    try {
      installCaptureTriggers(this.#db, table, this.#triggersOf(table));
    } catch (error) {
      removeCaptureTriggers(this.#db, table);
      throw error;
    }
    this.#installedTables().set(table.name, table);
  }

  #triggersOf(table: TableShape): CaptureTrigger[] {
    const { netTables, replacedTables } = this.#catalogue.current;
    if (netTables.has(table.name)) {
      return netEffectTriggers(this.#db, table);
    }
    // REPLACE deletes rows without firing triggers, so `replacedTables` get an extra trigger that looks up the conflicting rows.
    const replaced = replacedTables.has(table.name) ? [replacedRowsTrigger(this.#db, table)] : [];
    return [...afterTriggers(table, this.#options), ...replaced];
  }

  #installedTables(): Map<string, TableShape> {
    this.#installed ??= this.#readInstalled();
    return this.#installed;
  }

  #readInstalled(): Map<string, TableShape> {
    const { tables } = this.#catalogue.current;
    const rows = this.#db.prepare("SELECT DISTINCT tbl_name FROM temp.sqlite_schema WHERE type = 'trigger'").all();
    const installed = rows.flatMap((row) => tables.get(row.tbl_name as string) ?? []);
    return new Map(installed.map((table) => [table.name, table]));
  }
}

function requireAllCapturable(tables: SchemaSnapshot['tables'], checkedTables: SchemaSnapshot['tables']): void {
  for (const [name, table] of tables) {
    if (table.kind === 'ordinary' && checkedTables.get(name) !== table) {
      // This refuses a table with more columns than replication supports.
      requireCapturable(table);
    }
  }
}
