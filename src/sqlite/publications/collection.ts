/**
 * A collection is a database that combines the rows of several sources, table by table. Each table gets the name of the source as its first
 * key column, and the union of the columns that the sources have.
 *
 * The same code copies rows into collections and into the members of a multi-primary hub, so a snapshot of a source is a `HubSnapshot`.
 */
import type { DatabaseSync } from 'node:sqlite';
import { isDeepStrictEqual } from 'node:util';
import { QuorateError } from '../../errors/interface.ts';
import { affinityOf } from '../../formats/interface.ts';
import { foldCase, quoteIdentifier, quoteString, tokenize } from '../../sql-text/interface.ts';
import type { MergeConnection } from '../apply/captured-rows.ts';
import type { Statement } from '../driver/types.ts';
import { initializeOrClose, openDatabaseFile } from '../files/database-file.ts';
import { publicationTable } from '../files/multi-part.ts';
import { rowId, tableOfRowId } from '../operations/row-changes.ts';
import { type DefinitionPart, parseTableDefinition } from '../tables/schema-statements.ts';
import { type SchemaSnapshot, TableCatalogue } from '../tables/table-catalogue.ts';
import type { TableShape } from '../tables/table-shape.ts';
import type { CollectionContext, HubSnapshot, PublicationContext } from './hub-file.ts';
import type { CollectedSource } from './publication.ts';
import { replaceTempViews } from './published-content.ts';
import { indexesOf, referencedColumns } from './published-schema.ts';

/**
 * A collection stores its definition under the same table name as a publication. For each source, the row with an empty table name has the
 * `progress` of the first copy; the other rows have the CREATE statements of one table as a JSON array.
 */
const collectionTableSql = `CREATE TABLE ${publicationTable} (
  source TEXT, "table" TEXT, statements TEXT, progress TEXT, PRIMARY KEY (source, "table")) WITHOUT ROWID`;

/** Statements that make an empty database collect the rows of a source. */
export function collectionStatements(source: string): Statement[] {
  const sql = `INSERT INTO ${publicationTable} (source, "table") VALUES (?, '')`;
  return [{ sql: collectionTableSql }, { sql, parameters: [source] }];
}

/** Names of the sources that a database collects; undefined if it is an ordinary database or a publication. */
export function collectedSources(db: DatabaseSync): string[] | undefined {
  const isCollection = db.prepare(
    `SELECT 1 FROM pragma_table_info('${publicationTable}', 'main') WHERE name = 'statements'`,
  );
  return isCollection.get() === undefined
    ? undefined
    : db
        .prepare(`SELECT DISTINCT source FROM main.${publicationTable} ORDER BY source`)
        .all()
        .map(({ source }) => String(source));
}

/** The tables of all sources, as they are stored. */
function storedTables(db: DatabaseSync): CollectedTable[] {
  const sql = `SELECT source, "table" AS name, statements FROM main.${publicationTable} WHERE "table" <> ''`;
  return db
    .prepare(sql)
    .all()
    .map(({ source, name, statements }) => ({
      source: String(source),
      name: String(name),
      statements: JSON.parse(String(statements)),
    }));
}

/**
 * Creates tables that can have the rows of all sources. Constraints that some of them do not have are left out.
 * @param collection the tables that exist: their columns keep their places, so that their rows need not be copied
 * @throws QuorateError INVALID_ARGUMENT if sources cannot share a table
 */
function createCollectedSchema(db: DatabaseSync, tables: readonly CollectedTable[], collection: TableCatalogue): void {
  db.exec(collectionTableSql);
  const existing = new Map([...collection.current.tables.values()].map((table) => [table.foldedName, table]));
  const ordered = tables.toSorted((a, b) => Number(a.source > b.source) - Number(a.source < b.source));
  for (const [name, shared] of Map.groupBy(ordered, (table) => foldCase(table.name))) {
    db.exec(sharedTableSql(shared, existing.get(name)));
    const all = shared.map(({ statements }) => statements.slice(1));
    for (const index of new Set(all.flat())) {
      const isShared = all.every((indexes) => indexes.includes(index));
      tryToRun(db, isShared ? index : index.replace(/^CREATE UNIQUE/i, 'CREATE'));
    }
  }
}

/** Creates an index, and ignores a failure, because another source may have an index with the same name. */
function tryToRun(db: DatabaseSync, sql: string): void {
  try {
    db.exec(sql);
  } catch {
    // The collected rows are correct without the index.
  }
}

function sharedTableSql(
  tables: readonly CollectedTable[],
  collection: { readonly name: string; readonly sql: string } | undefined,
): string {
  const name = collection?.name ?? tables[0]?.name ?? '';
  const all = tables.map(({ statements }) => parseTableDefinition(statements[0] ?? '').parts);
  const columns = new Map<string, DefinitionPart>();
  for (const part of all.flat()) {
    const known = part.column === undefined ? part : (columns.get(part.column) ?? part);
    if (storageTypeOf(known) !== storageTypeOf(part)) {
      throw incompatibleSources(`${name} has the column ${part.sql} in one source and ${known.sql} in another`);
    }
    if (part.column !== undefined) {
      columns.set(part.column, known);
    }
  }
  const constraints = all[0]?.filter(
    ({ column, sql }) => column === undefined && all.every((parts) => parts.some((part) => part.sql === sql)),
  );
  if (!constraints?.some(({ sql }) => sql.startsWith('PRIMARY KEY'))) {
    throw incompatibleSources(`${name} does not have the same primary key in all sources`);
  }
  const kept = parseTableDefinition(collection?.sql ?? '').parts.filter((part) => {
    const wanted = columns.get(part.column ?? '');
    return wanted !== undefined && storageTypeOf(wanted) === storageTypeOf(part) && columns.delete(part.column ?? '');
  });
  const parts = [...kept, ...columns.values(), ...constraints].map(({ sql }) => sql);
  return `CREATE TABLE ${quoteIdentifier(name)} (${parts.join(', ')}) WITHOUT ROWID`;
}

/** What decides how the values of a column are stored and compared. */
function storageTypeOf({ column, sql }: DefinitionPart): string {
  const [, type = '', collation = ''] = /^"(?:[^"]|"")*" ?(.*?) ?(COLLATE \w+)?$/s.exec(sql) ?? [];
  return column === undefined ? '' : `${affinityOf(type, false)} ${collation}`;
}

function incompatibleSources(message: string): QuorateError {
  return new QuorateError('INVALID_ARGUMENT', `cannot collect these sources in one database: ${message}`, {
    hint: 'Change one of them, or collect it in another database. If they are the same now, remove the source that fails, and add it again.',
  });
}

/** The first key column of all tables in a database that collects several sources. */
const sourceColumn = 'source';

/** A table of one source, as it would be without the others. */
interface CollectedTable {
  readonly source: string;
  readonly name: string;
  /** CREATE TABLE, then CREATE INDEX. */
  readonly statements: readonly string[];
}

const columnsSql = `SELECT c.name, iif(t.strict AND upper(c.type) = 'ANY', '', c.type) AS type
  FROM pragma_table_xinfo(?1, 'main') AS c JOIN pragma_table_list(?1) AS t ON t.schema = 'main'`;

/** The UNIQUE constraints of a table, and its primary key if that does not identify the rows in the log. */
const uniqueSql = `SELECT json_group_array(i.name ORDER BY i.seqno) AS columns
  FROM pragma_index_list(?1, 'main') AS l JOIN pragma_index_info(l.name, 'main') AS i
  WHERE l.origin = 'u' OR (l.origin = 'pk' AND ?2) GROUP BY l.name`;

/**
 * The tables of a source with the column `source`. Nobody writes to them, so they have no defaults and no conditions, and generated
 * columns are ordinary ones.
 * @throws QuorateError INVALID_ARGUMENT if a table has such a column already
 */
function collectedTables(source: string, { db, catalogue }: HubSnapshot): CollectedTable[] {
  const shapes = [...catalogue.current.tables.values()].filter(
    ({ kind, foldedName }) => kind === 'ordinary' && !foldedName.startsWith('quorate_'),
  );
  using copy = openDatabaseFile(':memory:', { enableForeignKeyConstraints: false });
  return shapes.map((shape) => {
    const indexes = [...uniqueIndexes(db, shape), ...indexesOf(db, shape).map(withSourceColumn)];
    return { source, name: shape.name, statements: [tableSql(db, copy, shape, shapes), ...indexes] };
  });
}

function tableSql(db: DatabaseSync, copy: DatabaseSync, shape: TableShape, all: readonly TableShape[]): string {
  const declared = db.prepare(columnsSql).all(shape.name);
  const types = new Map(declared.map(({ name, type }) => [String(name), String(type)]));
  if ([...types.keys()].some((name) => foldCase(name) === sourceColumn)) {
    throw new QuorateError('INVALID_ARGUMENT', `${shape.name} already has a column with the name ${sourceColumn}`, {
      hint: `Collect a publication without it: --columns ${shape.name}:-${sourceColumn}`,
    });
  }
  const collations = collationsOf(copy, shape, [...types.keys()]);
  const keys = shape.keyColumns.map(({ name }) => name);
  const columns = [...new Set([...keys, ...types.keys()])].map((name) =>
    // A key that is no column is the rowid.
    [quoteIdentifier(name), types.get(name) ?? 'INTEGER', collations.get(name) ?? ''].filter((word) => word).join(' '),
  );
  const primaryKey = `PRIMARY KEY (${columnList([sourceColumn, ...keys])})`;
  const parts = [`"${sourceColumn}" TEXT`, ...columns, ...foreignKeysOf(shape, all), primaryKey];
  return `CREATE TABLE ${quoteIdentifier(shape.name)} (${parts.join(', ')}) WITHOUT ROWID`;
}

/** Finds the collations of columns through a temporary index on an empty copy, because SQLite reports them only for indexes. */
function collationsOf(copy: DatabaseSync, { name, sql }: TableShape, columns: readonly string[]): Map<string, string> {
  copy.exec(`${sql}; CREATE INDEX collations ON ${quoteIdentifier(name)} (${columnList(columns)})`);
  const rows = copy.prepare("SELECT name, coll FROM pragma_index_xinfo('collations') WHERE key").all();
  copy.exec('DROP INDEX collations');
  return new Map(rows.map(({ name, coll }) => [String(name), coll === 'BINARY' ? '' : `COLLATE ${coll}`]));
}

function columnList(columns: readonly string[]): string {
  return columns.map(quoteIdentifier).join(', ');
}

function foreignKeysOf({ foreignKeys }: TableShape, all: readonly TableShape[]): string[] {
  return foreignKeys.flatMap((key) => {
    const parent = all.find(({ foldedName }) => foldedName === foldCase(key.parent));
    const referenced = parent && referencedColumns(key, parent);
    return referenced?.length === key.columns.length
      ? [
          `FOREIGN KEY (${columnList([...key.columns, sourceColumn])}) REFERENCES ${quoteIdentifier(parent?.name ?? '')} (${columnList([...referenced, sourceColumn])})`,
        ]
      : [];
  });
}

function uniqueIndexes(db: DatabaseSync, { name, keyedByPrimaryKey }: TableShape): string[] {
  const rows = db.prepare(uniqueSql).all(name, Number(!keyedByPrimaryKey));
  return rows.map((row) => {
    const columns = JSON.parse(String(row['columns'])) as string[];
    const index = quoteIdentifier(['unique', name, ...columns].join('_'));
    return `CREATE UNIQUE INDEX ${index} ON ${quoteIdentifier(name)} (${columnList([...columns, sourceColumn])})`;
  });
}

/** A unique index with the column `source` at its end, so that it also finds rows of all sources. */
function withSourceColumn(sql: string): string {
  const { end } = parseTableDefinition(sql);
  const isUnique = tokenize(sql)[1]?.text === 'UNIQUE';
  return isUnique ? `${sql.slice(0, -end.length)}, "${sourceColumn}"${end}` : sql;
}

interface SourceViews {
  readonly source: DatabaseSync;
  readonly sourceSchema: SchemaSnapshot;
  /** The hash of the collection's schema for which the views were created. */
  readonly schemaHash: bigint;
  readonly db: DatabaseSync;
  readonly catalogue: TableCatalogue;
  readonly tables: readonly CollectedTable[];
  /** Names of the tables here by those in the source. */
  readonly names: ReadonlyMap<string, string>;
}

/**
 * What a database has of one of its sources. TEMP views on the connection to the source have the same columns as the tables here, with
 * the name of the source first.
 */
export class CollectedContent implements PublicationContext, CollectionContext, Disposable {
  readonly definition: CollectedSource;
  readonly #collection: Pick<MergeConnection, 'db' | 'catalogue'>;
  #views: SourceViews | undefined;

  /** @param collection the database that collects the rows */
  constructor(definition: CollectedSource, collection: Pick<MergeConnection, 'db' | 'catalogue'>) {
    this.definition = definition;
    this.#collection = collection;
  }

  get source(): string {
    return this.definition.name;
  }

  /** Set while the source is being added or removed. Then none of its rows are read. */
  get #transition(): CollectedSource['change'] {
    return this.definition.change;
  }

  /**
   * Returns a snapshot of the source as the collection should have it: with the schema of the collection, and rows from the TEMP views.
   * @throws QuorateError INVALID_ARGUMENT if the source does not fit the others
   */
  restrictSnapshot(source: HubSnapshot): HubSnapshot {
    const { hash } = this.#collection.catalogue.current.rows;
    const { source: db, sourceSchema, schemaHash } = this.#views ?? {};
    if (db !== source.db || sourceSchema !== source.catalogue.current || schemaHash !== hash) {
      this[Symbol.dispose]();
      this.#views = this.#createViews(source);
    }
    return { ...source, catalogue: (this.#views as SourceViews).catalogue, published: this };
  }

  #createViews(source: HubSnapshot): SourceViews {
    const { db: collection, catalogue } = this.#collection;
    const stored = storedTables(collection);
    const isOfThisSource = (table: CollectedTable) => table.source === this.source;
    // With `empty`, the source keeps its stored tables but has no rows. With `removed`, it loses its tables, too.
    const tables =
      this.#transition === undefined
        ? collectedTables(this.source, source)
        : stored.filter((table) => isOfThisSource(table) && this.#transition === 'empty');
    const memory = openDatabaseFile(':memory:', { enableForeignKeyConstraints: false, readBigInts: true });
    return initializeOrClose(memory, (db) => {
      createCollectedSchema(db, [...stored.filter((table) => !isOfThisSource(table)), ...tables], catalogue);
      const wanted = new TableCatalogue(db);
      const shapes = [...wanted.current.tables.values()];
      const views = shapes.map((table) => this.#viewOf(table, tables));
      replaceTempViews(source.db, views);
      const nameOf = (name: string) => shapes.find(({ foldedName }) => foldedName === foldCase(name))?.name ?? name;
      return {
        source: source.db,
        sourceSchema: source.catalogue.current,
        schemaHash: catalogue.current.rows.hash,
        db,
        catalogue: wanted,
        tables,
        names: new Map(tables.map(({ name }) => [name, nameOf(name)])),
      };
    });
  }

  /** The rows that a table here should have of the source. */
  #viewOf({ name, foldedName, keyColumns, valueColumns }: TableShape, tables: readonly CollectedTable[]): string {
    const columns = [...keyColumns, ...valueColumns].map((column) => column.name);
    const view = `CREATE TEMP VIEW ${quoteIdentifier(name)} (${columns.map(quoteIdentifier).join(', ')}) AS`;
    if (name === publicationTable) {
      return `${view} ${this.#definitionRowsSql(tables)}`;
    }
    const table = tables.find((one) => foldCase(one.name) === foldedName);
    if (table === undefined || this.#transition !== undefined) {
      return `${view} SELECT ${columns.map(() => 'NULL').join(', ')} WHERE false`;
    }
    const sourceTable = `main.${quoteIdentifier(table.name)}`;
    const known = new Set(parseTableDefinition(table.statements[0] ?? '').parts.map(({ column }) => column));
    const values = columns
      .slice(1)
      .map((column) => (known.has(foldCase(column)) ? `${sourceTable}.${quoteIdentifier(column)}` : 'NULL'));
    return `${view} SELECT ${[quoteString(this.source), ...values].join(', ')} FROM ${sourceTable}`;
  }

  #definitionRowsSql(tables: readonly CollectedTable[]): string {
    const rows = tables.map(({ name, statements }) => [name, JSON.stringify(statements)].map(quoteString).join(', '));
    const values = ["'', NULL", ...rows].map((row) => `(${quoteString(this.source)}, ${row}, NULL)`);
    return this.#transition === 'removed' ? 'SELECT NULL, NULL, NULL, NULL WHERE false' : `VALUES ${values.join(', ')}`;
  }

  /**
   * Whether this database knows the tables of the source. Until it does, pulling another source could drop tables or columns that this
   * source needs.
   */
  get isSourceSchemaStored(): boolean {
    const stored = storedTables(this.#collection.db).filter(({ source }) => source === this.source);
    const byName = (tables: readonly CollectedTable[] = []) => new Map(tables.map((table) => [table.name, table]));
    return this.#transition === undefined && isDeepStrictEqual(byName(stored), byName(this.#views?.tables));
  }

  /** The row of this database that has the content of a row of the source. */
  localRowId(id: string): string {
    const table = tableOfRowId(id);
    return rowId(this.#views?.names.get(table) ?? table, [this.source]) + id.slice(table.length + 1);
  }

  get collected(): CollectionContext {
    return this;
  }

  /** Adds nothing. Only a publication has child rows that are included through their parents; a collection has all rows of a source. */
  addPublishedChildren(rows: Iterable<string>): Iterable<string> {
    return rows;
  }

  [Symbol.dispose](): void {
    this.#views?.db.close();
    this.#views = undefined;
  }
}
