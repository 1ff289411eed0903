import type { DatabaseSync } from 'node:sqlite';
import { findNetEffectTables, type TableTrigger } from './net-tables.ts';
import { isUserDeclared, type SchemaRow } from './schema-hash.ts';
import { type SchemaChange, SchemaRows } from './schema-rows.ts';
import { readTableShape, type TableDeclaration, type TableShape } from './table-shape.ts';
import { type TriggerTraits, triggerTraits } from './trigger-traits.ts';

/** An immutable version of the schema. To undo a schema change, the older version is used again. */
export interface SchemaSnapshot {
  readonly rows: SchemaRows;
  readonly tables: ReadonlyMap<string, TableShape>;
  /** Some trigger uses REPLACE. */
  readonly hasTriggerUsingReplace: boolean;
  /** Some trigger uses OR FAIL or RAISE(FAIL). */
  readonly hasTriggerUsingFail: boolean;
  /** Names of the tables whose changes are captured as the net effect of each statement, with the SQL of their indexes. */
  readonly netTables: ReadonlyMap<string, string>;
  /** Names of the tables that have an extra trigger to capture the rows that REPLACE deletes, with the SQL of their indexes. */
  readonly replacedTables: ReadonlyMap<string, string>;
  /** Some foreign key is only checked at commit. */
  readonly hasDeferredForeignKeys: boolean;
  /**
   * Tables with deferred foreign keys whose BEFORE triggers write to them. SQLite then counts violations with outdated values,
   * and can refuse a valid COMMIT.
   */
  readonly miscountedTables: readonly string[];
}

const shadowTableNamesSql = "SELECT name FROM pragma_table_list WHERE type = 'shadow' AND schema = 'main'";

function isVirtual(sql: string | null): boolean {
  return sql?.startsWith('CREATE VIRTUAL') === true;
}

function isTable(row: SchemaRow): boolean {
  return row.type === 'table' && isUserDeclared(row);
}

/**
 * The cached schema of the main database. It is read once and then updated incrementally, each time as a new `SchemaSnapshot`.
 *
 * It also records how the changes of each table are captured. Usually triggers record each changed row. Where they could miss a change, the
 * net effect of the whole statement is recorded instead.
 */
export class TableCatalogue {
  readonly #db: DatabaseSync;
  /** All table shapes by their number. The list never shrinks, since captured changes and triggers refer to tables by number. */
  readonly #shapes: TableShape[] = [];
  #traitsByTriggerSql = new Map<string, TriggerTraits>();
  #current: SchemaSnapshot;

  constructor(db: DatabaseSync) {
    this.#db = db;
    this.#current = this.#buildSnapshot(SchemaRows.read(db).changeSince(undefined), new Map());
  }

  get current(): SchemaSnapshot {
    return this.#current;
  }

  /** The table with a number, even if it belongs to an older schema. */
  shapeByNumber(number: number): TableShape {
    return this.#shapes[number] as TableShape;
  }

  /** Reads the schema again: the possible changes of one schema statement, or everything. */
  refresh(sql = ''): SchemaSnapshot {
    const { rows, tables } = this.#current;
    const change = rows.readChangeAfter(this.#db, sql);
    // Statistics, for example, change nothing about tables.
    const isSame = ![...change.added, ...change.removed].some(isUserDeclared);
    this.#current = isSame ? { ...this.#current, rows: change.rows } : this.#buildSnapshot(change, tables);
    return this.#current;
  }

  /** Captures the changes of these tables as net effect, until the schema changes. Returns whether that is new for any. */
  enableNetEffectCapture(names: readonly string[]): boolean {
    return this.#addCaptureTables('netTables', names);
  }

  /** Captures the rows of these tables that new rows replace, until the schema changes. Returns whether that is new for any. */
  enableReplacedRowCapture(names: readonly string[]): boolean {
    return this.#addCaptureTables('replacedTables', names);
  }

  #addCaptureTables(kind: 'netTables' | 'replacedTables', names: readonly string[]): boolean {
    const existing = this.#current[kind];
    const isNew = names.some((name) => !existing.has(name));
    if (isNew) {
      const all = this.#current.rows.indexSqlByTable(new Set([...existing.keys(), ...names]));
      this.#current = { ...this.#current, [kind]: all };
    }
    return isNew;
  }

  /** Restores a schema after a rollback. */
  restore(snapshot: SchemaSnapshot): void {
    this.#current = snapshot;
  }

  #buildSnapshot(change: SchemaChange, existing: ReadonlyMap<string, TableShape>): SchemaSnapshot {
    const tables = this.#updatedTables(change, existing);
    const traits = this.#readTriggers(change.rows.triggers);
    const all = [...tables.values()];
    return {
      rows: change.rows,
      tables,
      hasTriggerUsingReplace: traits.some((trigger) => trigger.usesReplace),
      hasTriggerUsingFail: traits.some((trigger) => trigger.usesFail),
      netTables: change.rows.indexSqlByTable(findNetEffectTables(tables, traits)),
      replacedTables: new Map(),
      hasDeferredForeignKeys: all.some((table) => table.hasDeferredForeignKeys),
      miscountedTables: this.#findMiscountedTables(tables, traits),
    };
  }

  #updatedTables({ removed, added }: SchemaChange, existing: ReadonlyMap<string, TableShape>): Map<string, TableShape> {
    const tables = new Map(existing);
    for (const row of removed.filter(isTable)) {
      tables.delete(row.name);
    }
    const created = added.filter(isTable);
    const changesVirtualTable = [...removed, ...created].some((row) => isVirtual(row.sql));
    const mayHaveShadows = changesVirtualTable || [...tables.values()].some((table) => table.kind === 'virtual');
    const shadows = mayHaveShadows ? this.#readShadowTableNames() : new Set<string>();
    // A virtual table turns other tables into its shadow tables, based on their names.
    for (const { name, sql } of [...(changesVirtualTable ? tables.values() : []), ...created]) {
      const kind = isVirtual(sql) ? 'virtual' : shadows.has(name) ? 'shadow' : 'ordinary';
      if (tables.get(name)?.kind !== kind) {
        tables.set(name, this.#readShape({ name, kind, sql: sql as string }));
      }
    }
    return tables;
  }

  /** Names of the shadow tables, which SQLite derives from the names of virtual tables. */
  #readShadowTableNames(): Set<string> {
    const rows = this.#db.prepare(shadowTableNamesSql).all();
    return new Set(rows.map((row) => row.name as string));
  }

  #findMiscountedTables(tables: ReadonlyMap<string, TableShape>, traits: readonly TableTrigger[]): string[] {
    const triggers = traits.filter((trigger) => trigger.writesOwnTableBefore);
    if (triggers.length === 0) {
      return [];
    }
    const children = [...tables.values()].filter((table) => table.hasDeferredForeignKeys);
    const list = this.#db.prepare(`SELECT "table" AS parent FROM pragma_foreign_key_list(?, 'main')`);
    const parents = children.flatMap((table) => list.all(table.name).map((row) => row.parent as string));
    const deferredKeyTables = new Set(
      [...children.map((table) => table.name), ...parents].map((name) => name.toLowerCase()),
    );
    return triggers.flatMap(({ table }) => (deferredKeyTables.has(table.toLowerCase()) ? [table] : []));
  }

  #readShape(declaration: TableDeclaration): TableShape {
    const shape = readTableShape(this.#db, declaration, this.#shapes.length);
    this.#shapes.push(shape);
    return shape;
  }

  #readTriggers(rows: readonly SchemaRow[]): TableTrigger[] {
    const existing = this.#traitsByTriggerSql;
    this.#traitsByTriggerSql = new Map(
      rows.map(({ sql }) => [sql ?? '', existing.get(sql ?? '') ?? triggerTraits(sql ?? '')]),
    );
    return rows.map((row) => ({
      table: row.tbl_name,
      ...(this.#traitsByTriggerSql.get(row.sql ?? '') as TriggerTraits),
    }));
  }
}
