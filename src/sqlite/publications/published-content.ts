/**
 * Shows a source as its publication should have it, so that the code which copies rows from a `HubSnapshot` can keep it up to date. A table
 * can be published "through" a parent table: then it has the rows whose foreign-key parent is published.
 */
import type { DatabaseSync, StatementSync } from 'node:sqlite';
import { foldCase, quoteIdentifier } from '../../sql-text/interface.ts';
import { closeStatement } from '../driver/sqlite-statement.ts';
import type { StoredValue } from '../encoding/byte-reader.ts';
import { publicationTable } from '../files/multi-part.ts';
import { keyOfRowId, rowId, tableOfRowId } from '../operations/row-changes.ts';
import { isSameRow, keyCondition, prepareKeyQuery, RowReader, readKeys } from '../tables/stored-rows.ts';
import { type SchemaSnapshot, TableCatalogue } from '../tables/table-catalogue.ts';
import type { TableShape } from '../tables/table-shape.ts';
import type { HubSnapshot, PublicationContext } from './hub-file.ts';
import { type Publication, publicationValuesSql } from './publication.ts';
import {
  createPublishedSchema,
  parentJoinSql,
  publishedRowConditionSql,
  referencedColumns,
  resolvePublishedTables,
  type SourceTable,
} from './published-schema.ts';

/** Children of a published table that are published with it. */
interface ChildRelation {
  readonly child: TableShape;
  /** Condition for a parent `p` and its child `c`. */
  readonly condition: string;
}

interface ParentTable {
  readonly table: TableShape;
  /** The readers of both sides select only the columns that children refer to. */
  readonly publicationReader: RowReader;
  readonly sourceReader: RowReader;
  readonly relations: readonly ChildRelation[];
}

interface SourceViews {
  readonly source: DatabaseSync;
  readonly sourceSchema: SchemaSnapshot;
  readonly db: DatabaseSync;
  readonly catalogue: TableCatalogue;
  readonly parents: ReadonlyMap<string, ParentTable>;
}

/**
 * The published part of a source. TEMP views on the connection to the source contain exactly the published rows and columns, so
 * nothing else can be read by mistake.
 */
export class PublishedContent implements PublicationContext, Disposable {
  readonly definition: Publication;
  readonly #publicationDb: DatabaseSync;
  #views: SourceViews | undefined;
  /** The prepared queries for children, by their SQL. */
  readonly #statements = new Map<string, StatementSync>();

  /** @param publicationDb the database of the publication */
  constructor(definition: Publication, publicationDb: DatabaseSync) {
    this.definition = definition;
    this.#publicationDb = publicationDb;
  }

  get source(): string {
    return this.definition.source;
  }

  /** The published part of a snapshot. @throws QuorateError INVALID_ARGUMENT if the source no longer fits the publication */
  restrictSnapshot(source: HubSnapshot): HubSnapshot {
    if (this.#views?.source !== source.db || this.#views.sourceSchema !== source.catalogue.current) {
      this[Symbol.dispose]();
      this.#views = this.#createViews(source);
    }
    return { ...source, catalogue: this.#views.catalogue, published: this };
  }

  #createViews(source: HubSnapshot): SourceViews {
    const tables = resolvePublishedTables(source, this.definition);
    const db = createPublishedSchema(source, tables);
    const catalogue = new TableCatalogue(db);
    const shapes = catalogue.current.tables;
    const views = tables.map((table) => publishedViewSql(source.db, table, shapes.get(table.shape.name) as TableShape));
    replaceTempViews(source.db, [definitionView(this.definition), ...views]);
    const parents = tables.flatMap(({ shape }) => this.#parentOf(source.db, shape.name, tables, shapes) ?? []);
    const sourceSchema = source.catalogue.current;
    return {
      source: source.db,
      sourceSchema,
      db,
      catalogue,
      parents: new Map(parents.map((one) => [one.table.name, one])),
    };
  }

  #parentOf(
    source: DatabaseSync,
    name: string,
    tables: readonly SourceTable[],
    shapes: ReadonlyMap<string, TableShape>,
  ): ParentTable | undefined {
    const table = shapes.get(name) as TableShape;
    const children = tables.filter(({ parent }) => parent?.shape.name === name);
    if (children.length === 0) {
      return undefined;
    }
    const referenced = new Set(
      children
        .flatMap(({ parent }) => (parent?.keys ?? []).flatMap((key) => referencedColumns(key, table)))
        .map(foldCase),
    );
    const valueColumns = table.valueColumns.filter((column) => referenced.has(foldCase(column.name)));
    return {
      table,
      publicationReader: new RowReader(this.#publicationDb, { ...table, valueColumns }),
      sourceReader: new RowReader(source, { ...table, valueColumns, schema: 'temp' }),
      relations: children.map((child) => ({
        child: shapes.get(child.shape.name) as TableShape,
        condition: parentJoinSql(child, 'c'),
      })),
    };
  }

  /**
   * Returns these row ids, each after the ids of the child rows whose publication depends on it, if it has appeared, disappeared, or
   * changed a referenced value.
   */
  addPublishedChildren(rows: Iterable<string>, exceptTables: ReadonlySet<string>): Iterable<string> {
    const all = new Set<string>();
    const add = (row: string) => {
      if (!all.has(row)) {
        for (const child of this.#childrenOf(row, exceptTables)) {
          add(child);
        }
        all.add(row);
      }
    };
    for (const row of rows) {
      add(row);
    }
    return all;
  }

  #childrenOf(row: string, exceptTables: ReadonlySet<string>): string[] {
    const parent = this.#views?.parents.get(tableOfRowId(row));
    const relations = parent?.relations.filter(({ child }) => !exceptTables.has(child.name)) ?? [];
    const key = parent && relations.length > 0 ? keyOfRowId(parent.table, row) : undefined;
    if (parent === undefined || key === undefined) {
      return [];
    }
    const before = parent.publicationReader.read(key);
    const after = parent.sourceReader.read(key);
    return isSameRow(before, after)
      ? []
      : relations.flatMap((relation) => [
          ...(before === undefined ? [] : this.#findChildren('main', parent.table, key, relation)),
          ...(after === undefined ? [] : this.#findChildren('temp', parent.table, key, relation)),
        ]);
  }

  /** The children of a row here (`main`) or in the source (`temp`). */
  #findChildren(
    schema: 'main' | 'temp',
    parent: TableShape,
    key: readonly StoredValue[],
    relation: ChildRelation,
  ): string[] {
    const { child } = relation;
    const { condition: keySql, parameters } = keyCondition(parent.keyColumns, '=', key);
    const sql = childrenSql(schema, parent, keySql, relation);
    const db = schema === 'main' ? this.#publicationDb : (this.#views?.source as DatabaseSync);
    const statement = this.#statements.get(sql) ?? prepareKeyQuery(db, child, sql);
    this.#statements.set(sql, statement);
    return readKeys(statement, child, parameters).map((found) => rowId(child.name, found));
  }

  [Symbol.dispose](): void {
    for (const { publicationReader, sourceReader } of this.#views?.parents.values() ?? []) {
      publicationReader.close();
      sourceReader.close();
    }
    for (const statement of this.#statements.values()) {
      closeStatement(statement);
    }
    this.#statements.clear();
    this.#views?.db.close();
    this.#views = undefined;
  }
}

/** Replaces the TEMP views of a connection. */
export function replaceTempViews(db: DatabaseSync, views: readonly string[]): void {
  for (const { name } of db.prepare("SELECT name FROM temp.sqlite_schema WHERE type = 'view'").all()) {
    db.exec(`DROP VIEW temp.${quoteIdentifier(String(name))}`);
  }
  for (const sql of views) {
    db.exec(sql);
  }
}

/** The definition is one of the published tables, so it is stored together with the rows. */
function definitionView(publication: Publication): string {
  return `CREATE TEMP VIEW ${publicationTable} (source, "table", columns, "where", through, progress) AS ${publicationValuesSql(publication)}`;
}

function publishedViewSql(db: DatabaseSync, table: SourceTable, { keyColumns, valueColumns }: TableShape): string {
  const { shape, parent } = table;
  const name = quoteIdentifier(shape.name);
  const quoted = (columns: readonly { readonly name: string }[]) =>
    columns.map((column) => quoteIdentifier(column.name));
  const sources = quoted([...shape.keyColumns, ...valueColumns]).map((column) => `main.${name}.${column}`);
  const condition = publishedRowConditionSql(db, table, `temp.${quoteIdentifier(parent?.shape.name ?? '')}`);
  return `CREATE TEMP VIEW ${name} (${quoted([...keyColumns, ...valueColumns]).join(', ')}) AS
    SELECT ${sources.join(', ')} FROM main.${name} WHERE ${condition}`;
}

/** Selects the children of a row, by the parameters of `keySql`. */
function childrenSql(
  schema: 'main' | 'temp',
  parent: TableShape,
  keySql: string,
  { child, condition }: ChildRelation,
): string {
  const names = child.keyColumns.map((column) => quoteIdentifier(column.name));
  return `(SELECT ${names.map((name) => `c.${name} AS ${name}`).join(', ')}
    FROM (SELECT * FROM ${schema}.${quoteIdentifier(parent.name)} WHERE ${keySql}) AS p
    JOIN ${schema}.${quoteIdentifier(child.name)} AS c ON ${condition})`;
}
