/** Parses and edits CREATE, ALTER and DROP statements on the level of tokens, without a database. */
import {
  foldCase,
  identifierOf,
  quoteIdentifier,
  quoteString,
  type Token,
  tokenize,
} from '../../sql-text/interface.ts';
import type { TableShape } from './table-shape.ts';

export type ColumnRename = readonly [from: string, to: string];

/** What an ALTER TABLE statement renames. */
export interface Rename {
  readonly table: string;
  /** The old name of a column; undefined if the table itself is renamed. */
  readonly column: string | undefined;
  readonly to: string;
}

/** Parses `ALTER TABLE [schema.]table RENAME [[COLUMN] from] TO to`; undefined for other statements. Pragmas can surround it. */
export function parseRename(sql: string): Rename | undefined {
  const [table, verb, ...rest] = alterTokens(sql);
  if (table === undefined || !isWord(verb, 'RENAME')) {
    return undefined;
  }
  const [from, to, target] = isWord(rest[0], 'COLUMN') ? rest.slice(1) : rest;
  if (from && target && isWord(to, 'TO')) {
    return { table: identifierOf(sql, table), column: identifierOf(sql, from), to: identifierOf(sql, target) };
  }
  return isWord(from, 'TO') && to
    ? { table: identifierOf(sql, table), column: undefined, to: identifierOf(sql, to) }
    : undefined;
}

/** Parses `ALTER TABLE [schema.]table DROP [COLUMN] column` in the same way. */
export function parseDropColumn(sql: string): { readonly table: string; readonly column: string } | undefined {
  const [table, verb, first, second] = alterTokens(sql);
  const column = isWord(first, 'COLUMN') && second !== undefined && second.kind !== 'symbol' ? second : first;
  return table && column && isWord(verb, 'DROP') && !isWord(first, 'CONSTRAINT')
    ? { table: identifierOf(sql, table), column: identifierOf(sql, column) }
    : undefined;
}

export interface AddedColumn {
  readonly table: string;
  readonly column: string;
  /** Its name, type and constraints. */
  readonly definition: string;
}

/** Parses `ALTER TABLE [schema.]table ADD [COLUMN] definition` in the same way. */
export function parseAddColumn(sql: string): AddedColumn | undefined {
  const [table, verb, ...rest] = alterTokens(sql);
  const [name, ...others] = isWord(rest[0], 'COLUMN') ? rest.slice(1) : rest;
  if (!table || !name || !isWord(verb, 'ADD') || isWord(name, 'CONSTRAINT') || isWord(name, 'CHECK')) {
    return undefined;
  }
  const end = others.find(({ text }) => text === ';')?.start ?? others.at(-1)?.end ?? name.end;
  return { table: identifierOf(sql, table), column: identifierOf(sql, name), definition: sql.slice(name.start, end) };
}

/** The name in `CREATE TABLE [IF NOT EXISTS] [schema.]name`; undefined for other statements. */
export function createdTableName(sql: string): string | undefined {
  const [create, table, ...rest] = tokenize(sql);
  if (!isWord(create, 'CREATE') || !isWord(table, 'TABLE')) {
    return undefined;
  }
  const name = skipSchemaName(isWord(rest[1], 'NOT') ? rest.slice(3) : rest)[0];
  return name && identifierOf(sql, name);
}

/** The tokens after `ALTER TABLE [schema.]`; none for other statements. */
export function alterTokens(sql: string): readonly Token[] {
  const tokens = tokenize(sql);
  const alter = tokens.findIndex((token, i) => isWord(token, 'ALTER') && isWord(tokens[i + 1], 'TABLE'));
  return alter < 0 ? [] : skipSchemaName(tokens.slice(alter + 2));
}

function skipSchemaName(tokens: readonly Token[]): readonly Token[] {
  return tokens[1]?.text === '.' ? tokens.slice(2) : tokens;
}

function isWord(token: Token | undefined, text: string): boolean {
  return token?.kind === 'word' && token.text === text;
}

/** The names that columns have after some renames; '' for one that was dropped before another one got its name. */
export function applyColumnRenames(names: readonly string[], renames: readonly ColumnRename[]): readonly string[] {
  return renames.reduce<readonly string[]>((current, [from, to]) => {
    const at = current.findIndex((name) => foldCase(name) === foldCase(from));
    return at < 0 ? current : current.map((name, i) => (i === at ? to : foldCase(name) === foldCase(to) ? '' : name));
  }, names);
}

/** The object in a `DROP` statement. */
export interface DroppedObject {
  readonly type: 'table' | 'view' | 'index' | 'trigger';
  readonly name: string;
}

/** Parses `DROP type [IF EXISTS] [schema.] name`. */
export function parseDrop(sql: string): DroppedObject {
  const tokens = tokenize(sql).filter((token) => token.text !== ';');
  const type = tokens[1]?.text.toLowerCase() as DroppedObject['type'];
  const name = tokens.at(-1);
  return { type, name: name === undefined ? '' : identifierOf(sql, name) };
}

/** Whether a schema row is dropped with an object: a table also drops its indexes and triggers. */
export function isDroppedWith(
  { type, name }: DroppedObject,
  row: { readonly type: string; readonly name: string; readonly tbl_name: string },
): boolean {
  const ownsOtherObjects = type === 'table' || type === 'view';
  const owner = ownsOtherObjects ? row.tbl_name : row.name;
  return (
    (ownsOtherObjects || row.type === type) &&
    owner.length === name.length &&
    owner.toLowerCase() === name.toLowerCase()
  );
}

/** A column or a constraint of a CREATE TABLE statement. */
export interface DefinitionPart {
  readonly sql: string;
  /** Name of the column in lower case; undefined for a constraint. */
  readonly column: string | undefined;
  /** All names in it, in lower case. */
  readonly names: readonly string[];
}

interface TableDefinition {
  /** The text before the first part, and after the last one. */
  readonly start: string;
  readonly end: string;
  readonly parts: readonly DefinitionPart[];
}

const constraintWords = new Set(['CONSTRAINT', 'PRIMARY', 'UNIQUE', 'CHECK', 'FOREIGN']);

/** Splits a CREATE TABLE statement of the schema. Comments between the parts are lost. */
export function parseTableDefinition(sql: string): TableDefinition {
  const tokens = tokenize(sql);
  const groups: Token[][] = [[]];
  let depth = 0;
  let start = 0;
  let end = sql.length;
  for (const token of tokens) {
    depth -= Number(token.text === ')');
    if (depth === 0 && token.text === ')') {
      end = token.start;
      break;
    }
    if (depth === 1 && token.text === ',') {
      groups.push([]);
    } else if (depth > 0) {
      groups.at(-1)?.push(token);
    }
    if (token.text === '(') {
      start = depth === 0 ? token.end : start;
      depth += 1;
    }
  }
  return { start: sql.slice(0, start), end: sql.slice(end), parts: groups.map((group) => partOf(sql, group)) };
}

function partOf(sql: string, tokens: readonly Token[]): DefinitionPart {
  const [first] = tokens;
  const names = tokens.map((token) => foldCase(identifierOf(sql, token)));
  const isConstraint = first?.kind === 'word' && constraintWords.has(first.text);
  return {
    sql: sql.slice(first?.start, tokens.at(-1)?.end),
    column: isConstraint ? undefined : names[0],
    names,
  };
}

/** The CREATE TABLE statement without some columns, and without the constraints of the table that mention them. */
export function withoutColumns(sql: string, removedColumns: ReadonlySet<string>): string {
  const { start, end, parts } = parseTableDefinition(sql);
  const kept = parts.filter(({ column, names }) =>
    column === undefined ? !names.some((name) => removedColumns.has(name)) : !removedColumns.has(column),
  );
  return `${start}${kept.map((part) => part.sql).join(', ')}${end}`;
}

/**
 * The CREATE TABLE statement without some of its foreign keys, and without comments between its parts.
 * @param isRemoved decides by the parent table and its columns, which are empty for the primary key
 */
export function withoutForeignKeys(
  sql: string,
  isRemoved: (parent: string, columns: readonly string[]) => boolean,
): string {
  const { start, end, parts } = parseTableDefinition(sql);
  const kept = parts.map((part) => withoutReferences(part.sql, isRemoved)).filter((part) => part !== '');
  return `${start}${kept.join(', ')}${end}`;
}

/** A column or constraint without some of its foreign keys. */
function withoutReferences(sql: string, isRemoved: Parameters<typeof withoutForeignKeys>[1]): string {
  const tokens = tokenize(sql);
  const referencesIndex = tokens.findIndex(({ text }, i) => {
    const referenced = text === 'REFERENCES' ? tokens.slice(i + 1, endOfParent(tokens, i + 1)) : [];
    const names = referenced.filter(({ kind }) => kind !== 'symbol').map((token) => identifierOf(sql, token));
    const [parent, ...columns] = names;
    return parent !== undefined && isRemoved(parent, columns);
  });
  if (referencesIndex < 0) {
    return sql;
  }
  const foreignIndex = tokens.slice(0, referencesIndex).findLastIndex(({ text }) => text === 'FOREIGN');
  const first = foreignIndex < 0 ? referencesIndex : foreignIndex;
  const start = tokens[first - 2]?.text === 'CONSTRAINT' ? first - 2 : first;
  const next = tokens[endOfActions(tokens, endOfParent(tokens, referencesIndex + 1))];
  const rest = `${sql.slice(0, tokens[start - 1]?.end ?? 0)} ${next === undefined ? '' : sql.slice(next.start)}`;
  return withoutReferences(rest.trim(), isRemoved);
}

/** The end of `parent` or `parent (column, …)`. */
function endOfParent(tokens: readonly Token[], parent: number): number {
  return tokens[parent + 1]?.text === '('
    ? tokens.findIndex(({ text }, i) => i > parent && text === ')') + 1
    : parent + 1;
}

/** The end of the clauses that can follow the parent of a foreign key, such as `ON DELETE SET NULL`. */
function endOfActions(tokens: readonly Token[], start: number): number {
  const [first, second, third] = tokens.slice(start, start + 3).map(({ text }) => text);
  switch (first) {
    case 'ON':
      return endOfActions(tokens, start + (third === 'SET' || third === 'NO' ? 4 : 3));
    case 'MATCH':
    case 'INITIALLY':
      return endOfActions(tokens, start + 2);
    case 'DEFERRABLE':
      return endOfActions(tokens, start + 1);
    default:
      return first === 'NOT' && second === 'DEFERRABLE' ? endOfActions(tokens, start + 2) : start;
  }
}

/** Whether two definitions of a table differ only in foreign keys, so that its rows fit both. */
export function differsOnlyInForeignKeys(one: string, other: string): boolean {
  return withoutForeignKeys(one, () => true) === withoutForeignKeys(other, () => true);
}

type Tables = ReadonlyMap<string, { readonly sql: string }>;

/**
 * The ALTER TABLE statements that add and drop columns so that the current tables have the wanted ones, and keep their rows. Other
 * differences are not handled.
 */
export function alterationsTo(wantedTables: Tables, currentTables: Tables): string[] {
  return [...wantedTables].flatMap(([name, { sql }]) => {
    const before = currentTables.get(name)?.sql;
    return before === undefined || before === sql ? [] : alterationsBetween(name, before, sql);
  });
}

function alterationsBetween(table: string, from: string, to: string): string[] {
  const [before, after] = [from, to].map((sql) =>
    parseTableDefinition(sql).parts.filter(({ column }) => column !== undefined),
  );
  const lacks = (parts: readonly DefinitionPart[] = [], { column }: DefinitionPart) =>
    !parts.some((part) => part.column === column);
  const alter = `ALTER TABLE ${quoteIdentifier(table)}`;
  const dropped = before?.filter((part) => lacks(after, part)) ?? [];
  const added = after?.filter((part) => lacks(before, part)) ?? [];
  return [
    ...dropped.map(({ column = '' }) => `${alter} DROP COLUMN ${quoteIdentifier(column)}`),
    ...added.map(({ sql }) => `${alter} ADD COLUMN ${sql}`),
  ];
}

/**
 * The SQL that repeats an ALTER TABLE under `PRAGMA legacy_alter_table = ON` on a replica. The legacy form does not change
 * triggers and views. It changes foreign keys to the table only if foreign keys are enforced, which replicas do not do, so their
 * new definitions are appended.
 */
export function legacyAlterSql(sql: string, before: TableShapes, after: TableShapes): string {
  const changed = [...after.values()].filter(
    (table) => before.get(table.name)?.sql !== table.sql && /references/i.test(table.sql),
  );
  const alter = ['PRAGMA legacy_alter_table = ON', sql, 'PRAGMA legacy_alter_table = OFF'];
  return [...alter, ...(changed.length === 0 ? [] : [definitionUpdateSql(changed)])].join(';\n');
}

/** The SQL that gives tables these definitions, which may differ from the old ones only in foreign keys. */
export function definitionUpdateSql(tables: readonly Definition[]): string {
  return ['PRAGMA writable_schema = ON', ...tables.map(schemaRowUpdateSql), 'PRAGMA writable_schema = RESET'].join(
    ';\n',
  );
}

type TableShapes = ReadonlyMap<string, Definition>;
type Definition = Pick<TableShape, 'name' | 'sql'>;

function schemaRowUpdateSql({ name, sql }: Definition): string {
  return `UPDATE main.sqlite_schema SET sql = ${quoteString(sql)} WHERE type = 'table' AND name = ${quoteString(name)}`;
}

/** DEFAULT "new" and DEFAULT new are strings; in an expression they would be columns. */
export function defaultExpression(sql: string): string {
  const [firstToken, ...others] = tokenize(sql);
  const isName =
    firstToken?.kind === 'quoted' ||
    (firstToken?.kind === 'word' && !/^(NULL|TRUE|FALSE|CURRENT_\w+)$/.test(firstToken.text));
  return firstToken === undefined || others.length > 0 || !isName ? sql : quoteString(identifierOf(sql, firstToken));
}
