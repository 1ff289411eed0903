/**
 * Validates a publication against its source, derives the schema of the published subset, and builds the SQL conditions that decide whether
 * a row is published.
 */
import type { DatabaseSync, StatementSync } from 'node:sqlite';
import { QuorateError } from '../../errors/interface.ts';
import { foldCase, quoteIdentifier } from '../../sql-text/interface.ts';
import type { StoredValue } from '../encoding/byte-reader.ts';
import { initializeOrClose, openDatabaseFile } from '../files/database-file.ts';
import { publicationTable } from '../files/multi-part.ts';
import { checkRowCondition, rowMatchesSql } from '../sql/row-condition.ts';
import { withoutColumns, withoutForeignKeys } from '../tables/schema-statements.ts';
import { keyCondition } from '../tables/stored-rows.ts';
import { columnNames, type ForeignKeyShape, type TableShape } from '../tables/table-shape.ts';
import type { HubSnapshot } from './hub-file.ts';
import { type Publication, type PublishedTable, publicationTableSql, refuseDuplicateTables } from './publication.ts';
import { subscriberTables } from './subscribers.ts';

/** A published table as the source declares it. */
export interface SourceTable {
  readonly published: PublishedTable;
  readonly shape: TableShape;
  /** The table through which this one is published, with the foreign keys to it. Only rows whose parent is published are published. */
  readonly parent: { readonly shape: TableShape; readonly keys: readonly ForeignKeyShape[] } | undefined;
  /** Columns that are not published, in lower case. */
  readonly unpublishedColumns: ReadonlySet<string>;
}

/** The columns of a parent table that a foreign key refers to. */
export function referencedColumns({ parentColumns }: ForeignKeyShape, { primaryKey }: TableShape): readonly string[] {
  return parentColumns.length > 0 ? parentColumns : primaryKey;
}

/**
 * Finds the tables of a publication in its source; parents come before their children.
 * @throws QuorateError INVALID_ARGUMENT if they cannot be published like this
 */
export function resolvePublishedTables(
  source: Pick<HubSnapshot, 'db' | 'catalogue'>,
  { tables }: Publication,
): SourceTable[] {
  refuseDuplicateTables(tables);
  const found: SourceTable[] = [];
  // Subscribers that write need the tables of members and conflicts. These are gone if the source is no longer a multi-primary hub.
  const isMissingSubscriberTable = ({ name }: PublishedTable) =>
    subscriberTables.has(name) && !source.catalogue.current.tables.has(name);
  for (let unresolved = tables.filter((table) => !isMissingSubscriberTable(table)); unresolved.length > 0;) {
    const isReady = ({ through }: PublishedTable) => through === undefined || findByName(found, through) !== undefined;
    const ready = unresolved.filter(isReady);
    if (ready.length === 0) {
      throw missingParentError(unresolved);
    }
    for (const table of ready) {
      found.push(resolveTable(source, table, found));
    }
    unresolved = unresolved.filter((table) => !ready.includes(table));
  }
  return found;
}

/** @param tables those whose parents were not found */
function missingParentError(tables: readonly PublishedTable[]): QuorateError {
  const names = new Set(tables.map(({ name }) => foldCase(name)));
  const orphan = tables.find(({ through = '' }) => !names.has(foldCase(through)));
  return orphan === undefined
    ? cannotPublishError(`${tables[0]?.name} is published through itself`, {
        hint: 'Rows of a tree cannot be published through their parents. Use a condition on their own columns instead.',
      })
    : cannotPublishError(`${orphan.name} is published through ${orphan.through}, which is not published`, {
        hint: `Publish the parent, too, such as: --table ${orphan.through}`,
      });
}

function findByName(tables: readonly SourceTable[], name: string): SourceTable | undefined {
  return tables.find(({ shape }) => shape.foldedName === foldCase(name));
}

function resolveTable(
  { db, catalogue }: Pick<HubSnapshot, 'db' | 'catalogue'>,
  published: PublishedTable,
  found: readonly SourceTable[],
): SourceTable {
  const { name, columns, where, through } = published;
  // `publicationTable` is reserved for the publication's own definition, so a table of that name in the source cannot be published.
  const shape = [...catalogue.current.tables.values()].find(
    ({ foldedName }) => foldedName === foldCase(name) && foldedName !== publicationTable,
  );
  if (shape === undefined) {
    throw cannotPublishError(`there is no table ${name}`, {
      hint: 'Check its name, or create it first. On a replica, wait until it has arrived.',
    });
  }
  if (shape.kind !== 'ordinary') {
    throw cannotPublishError(`${name} is a virtual table`, {
      hint: 'Publish the tables with its data, and index them again there.',
    });
  }
  const all = columnNames(db, shape);
  if (where !== undefined) {
    checkRowCondition(where, { name: shape.name, columns: all });
  }
  const hidden = new Set(columns === undefined ? [] : all.map(foldCase));
  for (const column of columns ?? []) {
    if (!hidden.delete(foldCase(column))) {
      throw cannotPublishError(`${name} has no column ${column}`, { hint: `Its columns: ${all.join(', ')}` });
    }
  }
  const key = shape.primaryKey.find((column) => hidden.has(foldCase(column)));
  if (key !== undefined) {
    throw cannotPublishError(`${name}.${key} must be published, because it is part of the primary key`, {
      hint: addColumnsHint,
    });
  }
  const table: Omit<SourceTable, 'parent'> = { published, shape, unpublishedColumns: hidden };
  return {
    ...table,
    parent: through === undefined ? undefined : parentOf(table, findByName(found, through) as SourceTable),
  };
}

function parentOf(
  { shape, unpublishedColumns }: Omit<SourceTable, 'parent'>,
  parent: SourceTable,
): SourceTable['parent'] {
  const keys = shape.foreignKeys.filter((key) => foldCase(key.parent) === parent.shape.foldedName);
  if (keys.length === 0) {
    throw cannotPublishError(`${shape.name} has no foreign key to ${parent.shape.name}`, {
      hint: 'Only declared foreign keys (REFERENCES) connect tables.',
    });
  }
  const needed = keys.flatMap((key) => [
    ...key.columns
      .filter((column) => unpublishedColumns.has(foldCase(column)))
      .map((column) => `${shape.name}.${column}`),
    ...referencedColumns(key, parent.shape)
      .filter((column) => parent.unpublishedColumns.has(foldCase(column)))
      .map((column) => `${parent.shape.name}.${column}`),
  ]);
  if (needed.length > 0) {
    throw cannotPublishError(
      `${needed.join(', ')} must be published, because it connects ${shape.name} with ${parent.shape.name}`,
      { hint: addColumnsHint },
    );
  }
  return { shape: parent.shape, keys };
}

/** An empty database in memory with the tables and indexes of a publication. @throws QuorateError INVALID_ARGUMENT */
export function createPublishedSchema({ db: source }: HubSnapshot, tables: readonly SourceTable[]): DatabaseSync {
  const memory = openDatabaseFile(':memory:', { enableForeignKeyConstraints: false, readBigInts: true });
  return initializeOrClose(memory, (db) => {
    // By default, a name in double quotes that matches no column is a string. This connection refuses that, so that a reference to an
    // unpublished column fails.
    using strict = openDatabaseFile(':memory:', { enableDoubleQuotedStringLiterals: false });
    db.exec(publicationTableSql);
    for (const { shape, unpublishedColumns } of tables) {
      const withAllColumns = withoutUnpublishedParents(shape, tables);
      const hasAllColumns = unpublishedColumns.size === 0;
      const sql = hasAllColumns ? withAllColumns : withoutColumns(withAllColumns, unpublishedColumns);
      if (!hasAllColumns) {
        createStrictly(strict, shape.name, sql);
      }
      const indexes = indexesOf(source, shape).filter((index) => hasAllColumns || tryExec(strict, index));
      for (const statement of [sql, ...indexes]) {
        db.exec(statement);
      }
    }
    return db;
  });
}

/**
 * The table's definition without foreign keys to unpublished tables and columns, because of which SQLite would refuse writes of clients.
 */
function withoutUnpublishedParents({ sql, foreignKeys }: TableShape, tables: readonly SourceTable[]): string {
  const isUnpublished = (name: string, columns: readonly string[]) => {
    const parent = findByName(tables, name);
    return parent === undefined || columns.some((column) => parent.unpublishedColumns.has(foldCase(column)));
  };
  const hasUnpublished = foreignKeys.some(({ parent, parentColumns }) => isUnpublished(parent, parentColumns));
  return hasUnpublished ? withoutForeignKeys(sql, isUnpublished) : sql;
}

function createStrictly(db: DatabaseSync, table: string, sql: string): void {
  try {
    db.exec(sql);
  } catch (cause) {
    throw cannotPublishError(`${table} needs columns that are not published: ${(cause as Error).message}`, {
      hint: addColumnsHint,
      cause,
    });
  }
}

/** The statements of the indexes that a table has besides those of its constraints. */
export function indexesOf(db: DatabaseSync, { name }: TableShape): string[] {
  const sql = "SELECT sql FROM main.sqlite_schema WHERE type = 'index' AND tbl_name = ? AND sql IS NOT NULL";
  return db
    .prepare(sql)
    .all(name)
    .map((row) => String(row.sql));
}

function tryExec(db: DatabaseSync, sql: string): boolean {
  try {
    db.exec(sql);
    return true;
  } catch {
    return false;
  }
}

const addColumnsHint = 'Add what is missing to the published columns, or publish all columns of the table.';

function cannotPublishError(
  message: string,
  options: { readonly hint: string; readonly cause?: unknown },
): QuorateError {
  return new QuorateError('INVALID_ARGUMENT', `cannot publish this: ${message}`, options);
}

/** Whether the row `p` is a parent of a row of `child`. */
export function parentJoinSql({ parent }: SourceTable, child: string): string {
  const keys = parent?.keys.map((key) => {
    const referenced = referencedColumns(key, parent.shape);
    const pairs = key.columns.map(
      (column, i) => `p.${quoteIdentifier(referenced[i] ?? '')} = ${child}.${quoteIdentifier(column)}`,
    );
    return `(${pairs.join(' AND ')})`;
  });
  return `(${keys?.join(' OR ')})`;
}

/** Whether a row of `main.TABLE` is published. @param parents the published rows of the table that it is published through */
export function publishedRowConditionSql(db: DatabaseSync, table: SourceTable, parents: string): string {
  const { published, shape, parent } = table;
  const child = `main.${quoteIdentifier(shape.name)}`;
  const conditions = [
    ...(published.where === undefined ? [] : [rowMatchesSql(db, shape, published.where)]),
    ...(parent === undefined ? [] : [`EXISTS (SELECT 1 FROM ${parents} AS p WHERE ${parentJoinSql(table, child)})`]),
  ];
  return conditions.join(' AND ') || 'true';
}

/** Finds out whether single rows are published. The primary of the source and subscribers that write ask this after each write. */
export class PublishedRows {
  readonly #db: DatabaseSync;
  readonly #tables: readonly SourceTable[];
  readonly #statements = new Map<string, StatementSync>();

  constructor(db: DatabaseSync, tables: readonly SourceTable[]) {
    this.#db = db;
    this.#tables = tables;
  }

  /**
   * Whether the row with this key is published; undefined if there is no such row, or the table is not published.
   * @param condition what must also be true, in SQL
   * @param keyColumns unique columns that `key` has the values of; default: those by which the log identifies rows
   */
  isRowPublished(
    name: string,
    key: readonly StoredValue[],
    condition = 'true',
    keyColumns?: TableShape['keyColumns'],
  ): boolean | undefined {
    const table = this.#tables.find(({ shape }) => shape.name === name);
    if (table === undefined) {
      return undefined;
    }
    const { condition: keySql, parameters } = keyCondition(keyColumns ?? table.shape.keyColumns, '=', key);
    const id = `${name} ${keySql} ${condition}`;
    let statement = this.#statements.get(id);
    if (statement === undefined) {
      const sql = `SELECT ${this.#conditionOf(table)} AND ${condition} AS found FROM main.${quoteIdentifier(name)} WHERE ${keySql}`;
      statement = this.#db.prepare(sql);
      this.#statements.set(id, statement);
    }
    const row = statement.get(...parameters);
    return row && Number(row['found']) === 1;
  }

  #conditionOf(table: SourceTable): string {
    const parent = this.#tables.find(({ shape }) => shape === table.parent?.shape);
    const parents =
      parent && `SELECT * FROM main.${quoteIdentifier(parent.shape.name)} WHERE ${this.#conditionOf(parent)}`;
    return publishedRowConditionSql(this.#db, table, `(${parents})`);
  }
}
