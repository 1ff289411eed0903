/**
 * Automatic keys for databases with several primaries. SQLite would continue after the largest rowid, so two primaries would choose the
 * same one. Instead, each primary allocates from its own blocks of numbers, and INSERT statements are rewritten to ask for them.
 *
 * The primaries are a hub and its members, whose writes the hub merges. Each has a slot, a number from 0 to 63, which selects its blocks.
 */
import type { DatabaseSync } from 'node:sqlite';
import { QuorateError } from '../../errors/interface.ts';
import {
  foldCase,
  identifierOf,
  quoteIdentifier,
  rowidNames,
  type TextEdit,
  type Token,
  tokenize,
  topLevelTokenIndexes,
  withEdits,
} from '../../sql-text/interface.ts';
import type { StoredValue } from '../encoding/byte-reader.ts';
import type { TableCatalogue } from './table-catalogue.ts';
import type { TableShape } from './table-shape.ts';

/** Block n has the numbers from 1000 n on, and belongs to the database with slot n % 64. */
const blockLength = 1000;
const cycleLength = blockLength * 64;

/** Stores in sqlite_sequence that a table has had this key. The database must have an AUTOINCREMENT table. */
export function raiseSequence(db: DatabaseSync, table: string, key: number): void {
  const update = db.prepare('UPDATE main.sqlite_sequence SET seq = max(seq, ?) WHERE name = ?');
  if (Number(update.run(key, table).changes) === 0) {
    db.prepare('INSERT INTO main.sqlite_sequence (name, seq) VALUES (?, ?)').run(table, key);
  }
}

/** Free numbers at the end of a block. */
interface FreeKeys {
  /** The first number that no row has had. */
  first: number;
  /**
   * The next number for the running statement. It is separate from `first`, because a statement may not use all its numbers, as in an
   * upsert.
   */
  next: number;
  statementNumber: number;
  readonly end: number;
}

/**
 * Assigns the rowids of new rows, so that databases that are written independently never choose the same one. This includes the
 * hidden rowids of tables without an INTEGER PRIMARY KEY. `rewriteWithKeys` makes each INSERT ask for them.
 *
 * The numbers of a database stay dense, whatever rows arrive from others. They are below 2^53, so they are exact in JavaScript.
 */
export class KeyBlocks {
  readonly #db: DatabaseSync;
  readonly #catalogue: TableCatalogue;
  readonly #slot: number;
  /** By the number of the table, which changes with its declaration. */
  readonly #freeKeysByTable = new Map<number, FreeKeys>();
  /** The largest deleted key of each table that has not assigned one yet, by its number. */
  readonly #largestDeletedKeys = new Map<number, number>();
  #statementNumber = 0;

  constructor(db: DatabaseSync, catalogue: TableCatalogue, slot: number) {
    this.#db = db;
    this.#catalogue = catalogue;
    this.#slot = slot;
    db.function(keyFunction, (table) => this.#allocate(table as number));
    db.function(keyAboveFunction, (table, above) => this.#allocate(table as number, above as number | null));
  }

  /** Rewrites an INSERT so that it takes its automatic keys from these blocks. Other statements stay as they are. */
  rewriteInsert(sql: string): string {
    return rewriteWithKeys(sql, this);
  }

  findTable(name: string): TableShape | undefined {
    const { tables } = this.#catalogue.current;
    const folded = foldCase(name);
    return tables.get(name) ?? [...tables.values()].find((table) => table.foldedName === folded);
  }

  columnNames({ name }: TableShape): string[] {
    const rows = this.#db.prepare("SELECT name FROM pragma_table_xinfo(?, 'main') WHERE hidden = 0").all(name);
    return rows.map((row) => row.name as string);
  }

  /** Call this before each statement. */
  beginStatement(): void {
    this.#statementNumber++;
  }

  /** A free rowid for a row that Quorate itself inserts next. */
  allocateRowid({ number }: TableShape): bigint {
    this.beginStatement();
    return BigInt(this.#allocate(number));
  }

  /** Call this for each new key of a row, also for explicit ones. */
  markUsed(table: number, key: bigint): void {
    const keys = this.#freeKeysByTable.get(table);
    if (keys === undefined) {
      return;
    }
    const number = Number(key);
    if (number >= keys.first && number < keys.end) {
      keys.first = number + 1;
      keys.next = Math.max(keys.next, keys.first);
    }
  }

  /**
   * Call this for a deleted row with a hidden rowid. The rowid must not be reused, because the hub would mistake the new row for the
   * deleted one.
   */
  markDeleted(table: number, key: bigint): void {
    if (!this.#freeKeysByTable.has(table) && key < Number.MAX_SAFE_INTEGER) {
      this.#largestDeletedKeys.set(table, Math.max(this.#largestDeletedKeys.get(table) ?? 0, Number(key)));
    }
  }

  /**
   * Call this for a row that has disappeared here, but may still exist on the hub. Its key must not be assigned again, so it counts like
   * those of AUTOINCREMENT tables. Returns whether it was stored in sqlite_sequence, which only keys from this database's blocks are.
   */
  retireKey({ name, keyedByPrimaryKey }: TableShape, key: StoredValue | undefined): boolean {
    const number = Number(key);
    if (keyedByPrimaryKey || Math.floor(number / blockLength) % 64 !== this.#slot) {
      return false;
    }
    raiseSequence(this.#db, name, number);
    return true;
  }

  /** Returns the next free key of a table. @param above the largest explicit key of the same statement */
  #allocate(table: number, above: number | null = null): number {
    let keys = this.#freeKeysByTable.get(table);
    if (keys === undefined) {
      const shape = this.#catalogue.shapeByNumber(table);
      keys = this.#nextFreeRange(
        shape,
        Math.max(this.#largestKey(shape), this.#largestDeletedKeys.get(table) ?? 0) + 1,
      );
      this.#largestDeletedKeys.delete(table);
      this.#freeKeysByTable.set(table, keys);
    }
    if (keys.statementNumber !== this.#statementNumber) {
      keys.statementNumber = this.#statementNumber;
      keys.next = keys.first;
    }
    if (above !== null && above >= keys.next) {
      keys.next = above + 1;
    }
    if (keys.next >= keys.end) {
      keys = this.#nextFreeRange(this.#catalogue.shapeByNumber(table), keys.next);
      this.#freeKeysByTable.set(table, keys);
    }
    return keys.next++;
  }

  /** The next free numbers from here on. If a later row has a number in that block, they start after all rows. */
  #nextFreeRange(table: TableShape, from: number): FreeKeys {
    const keys = this.#ownRangeFrom(from);
    const key = quoteIdentifier(table.keyColumns[0]?.name ?? '');
    const later = this.#db
      .prepare(`SELECT 1 FROM main.${quoteIdentifier(table.name)} WHERE ${key} >= ? AND ${key} < ? LIMIT 1`)
      .get(keys.first, keys.end);
    const free = later === undefined ? keys : this.#ownRangeFrom(this.#largestKey(table) + 1);
    if (free.end > Number.MAX_SAFE_INTEGER) {
      throw new QuorateError('UNSUPPORTED_STATEMENT', `table ${table.name} has no free automatic key below 2^53`, {
        hint: 'Insert rows with explicit keys.',
        details: { table: table.name },
      });
    }
    return free;
  }

  #ownRangeFrom(from: number): FreeKeys {
    const ownBlockStart = from - (from % cycleLength) + this.#slot * blockLength;
    const start = from < ownBlockStart + blockLength ? ownBlockStart : ownBlockStart + cycleLength;
    // Like SQLite, start with 1.
    const first = Math.max(from, start, 1);
    return { first, next: first, statementNumber: this.#statementNumber, end: start + blockLength };
  }

  /** The largest key of a table, or 0. Deleted rows count if the table is AUTOINCREMENT, or after `retireKey`. */
  #largestKey({ name, keyColumns }: TableShape): number {
    const hasSequences = [...this.#catalogue.current.tables.values()].some(({ autoincrement }) => autoincrement);
    const largest = (column: string, from: string) =>
      `SELECT max(${column}) AS key FROM main.${from} ${column} BETWEEN 0 AND ${Number.MAX_SAFE_INTEGER}`;
    const rows = largest(quoteIdentifier(keyColumns[0]?.name ?? ''), `${quoteIdentifier(name)} WHERE`);
    const found = [
      this.#db.prepare(rows).get(),
      hasSequences ? this.#db.prepare(largest('seq', 'sqlite_sequence WHERE name = ? AND')).get(name) : undefined,
    ];
    return Math.max(...found.map((row) => Number(row?.key ?? 0)));
  }
}

/** SQL function that returns the next free key of a table, given its number. */
const keyFunction = '_quorate_key';
/** The same for a statement that also has explicit keys; the second argument is the largest of them. */
const keyAboveFunction = '_quorate_key_above';

/** An INSERT into a table with rowids, as positions of tokens. */
interface Insert {
  readonly sql: string;
  readonly tokens: readonly Token[];
  readonly table: TableShape;
  /** The columns that get values. */
  readonly names: readonly string[];
  /** Where the list of columns starts, or would start. */
  readonly columnListAt: number;
  /** The VALUES, SELECT or DEFAULT VALUES. */
  readonly sourceAt: number;
  /** What follows it: ON CONFLICT, RETURNING or nothing. */
  readonly tailAt: number;
}

/**
 * Makes an INSERT assign explicit rowids from `keyFunction` wherever SQLite would choose them. Other statements are returned
 * unchanged.
 *
 *     INSERT INTO t (a) VALUES (?)          →  INSERT INTO t ("id", a) VALUES (_quorate_key(…), ?)
 *     INSERT INTO t (id, a) VALUES (?, ?)   →  INSERT INTO t (id, a) VALUES (ifnull(?, _quorate_key(…)), ?)
 */
function rewriteWithKeys(sql: string, keyBlocks: KeyBlocks): string {
  const insert = readInsert(sql, keyBlocks);
  if (insert === undefined) {
    return sql;
  }
  const keyAt = insert.names.findIndex((name) => isKey(insert.table, name));
  const isDefault = insert.tokens[insert.sourceAt]?.text === 'DEFAULT';
  const edits = isDefault
    ? rewriteDefaultValues(insert)
    : keyAt < 0
      ? addKeyColumn(insert)
      : fillNullKeys(insert, keyAt);
  return withEdits(sql, edits);
}

function readInsert(sql: string, keyBlocks: KeyBlocks): Insert | undefined {
  const tokens = tokenize(sql);
  const into = topLevelTokenIndexes(tokens).find((i) => isWord(tokens[i], 'INTO'));
  if (into === undefined || isWord(tokens[0], 'EXPLAIN')) {
    return undefined;
  }
  const nameOf = (i: number) => identifierOf(sql, tokens[i] ?? emptyToken);
  const isQualified = tokens[into + 2]?.text === '.';
  const name = into + (isQualified ? 3 : 1);
  const table = isQualified && foldCase(nameOf(into + 1)) !== 'main' ? undefined : keyBlocks.findTable(nameOf(name));
  if (table?.kind !== 'ordinary' || table.keyedByPrimaryKey) {
    return undefined;
  }
  const columnListAt = name + (isWord(tokens[name + 1], 'AS') ? 3 : 1);
  const close = tokens[columnListAt]?.text === '(' ? topLevelTokenIndexes(tokens, columnListAt)[1] : undefined;
  const names =
    close === undefined
      ? keyBlocks.columnNames(table)
      : [...tokens.keys()].flatMap((i) =>
          i > columnListAt && i < close && tokens[i]?.text !== ',' ? [nameOf(i)] : [],
        );
  const sourceAt = close === undefined ? columnListAt : close + 1;
  const tailAt = topLevelTokenIndexes(tokens, sourceAt).find((i) => endsSource(tokens, i)) ?? tokens.length;
  return { sql, tokens, table, names, columnListAt, sourceAt, tailAt };
}

const emptyToken: Token = { kind: 'symbol', text: '', start: 0, end: 0 };

function isWord(token: Token | undefined, text: string): boolean {
  return token?.kind === 'word' && token.text === text;
}

/** Whether RETURNING or an upsert clause starts here. A join can also contain `ON conflict`, but without a bracket or DO after it. */
function endsSource(tokens: readonly Token[], i: number): boolean {
  const isUpsert = isWord(tokens[i], 'ON') && isWord(tokens[i + 1], 'CONFLICT');
  return isWord(tokens[i], 'RETURNING') || (isUpsert && /^(\(|DO)$/.test(tokens[i + 2]?.text ?? ''));
}

function isKey({ keyColumns, valueColumns }: TableShape, name: string): boolean {
  const folded = foldCase(name);
  const isRowid = rowidNames.includes(folded);
  return (
    folded === foldCase(keyColumns[0]?.name ?? '') ||
    (isRowid && !valueColumns.some((column) => foldCase(column.name) === folded))
  );
}

/** The list of columns, with the key first. */
function listWithKey({ tokens, table, names, columnListAt, sourceAt }: Insert): TextEdit {
  const columns = [table.keyColumns[0]?.name ?? '', ...names].map(quoteIdentifier).join(', ');
  const start = tokens[columnListAt - 1]?.end ?? 0;
  return { start, end: tokens[sourceAt - 1]?.end ?? start, text: ` (${columns})` };
}

/** Rewrites DEFAULT VALUES to insert only the key. The list of columns is replaced, because DEFAULT VALUES ignores it. */
function rewriteDefaultValues(insert: Insert): TextEdit[] {
  const { start } = listWithKey(insert);
  const end = insert.tokens[insert.sourceAt + 1]?.end ?? start;
  const key = quoteIdentifier(insert.table.keyColumns[0]?.name ?? '');
  return [{ start, end, text: ` (${key}) VALUES (${keyFunction}(${insert.table.number}))` }];
}

/** Rewrites an INSERT whose columns do not include the key, by adding it. */
function addKeyColumn(insert: Insert): TextEdit[] {
  const key = `${keyFunction}(${insert.table.number})`;
  const rows = valueRows(insert);
  const edits = rows?.map(({ open }) => ({ start: open.end, end: open.end, text: `${key}, ` }));
  return [listWithKey(insert), ...(edits ?? [wrapInSelect(insert, (columns) => [key, ...columns])])];
}

/** Rewrites an INSERT whose columns include the key, so that NULL is replaced by a new key. */
function fillNullKeys(insert: Insert, keyAt: number): TextEdit[] {
  const { sql, table } = insert;
  const keys = valueRows(insert)?.map(({ values }) => values[keyAt] ?? []);
  const isEach = (test: (token: Token) => boolean) =>
    keys?.every((tokens) => tokens.length === 1 && tokens.every(test)) === true;
  // Literal numbers need no new key. A row can lack the value, because SQLite accepts an invalid INSERT in a trigger that never fires.
  if (isEach(({ kind }) => kind === 'number') || keys?.some((tokens) => tokens.length === 0) === true) {
    return [];
  }
  if (keys !== undefined && (keys.length === 1 || isEach((token) => isWord(token, 'NULL')))) {
    return keys.map((tokens) => {
      const start = tokens[0]?.start ?? 0;
      const end = tokens.at(-1)?.end ?? 0;
      return { start, end, text: `ifnull(${sql.slice(start, end)}, ${keyFunction}(${table.number}))` };
    });
  }
  // SQLite evaluates all rows before it inserts the first one, so a new key must not be one of the explicit ones.
  const explicit = `SELECT CAST(c${keyAt} AS INTEGER) AS k FROM ${sourceCteName}`;
  const above = `(SELECT max(k) FROM (${explicit}) WHERE k <= ${Number.MAX_SAFE_INTEGER})`;
  const key = `${keyAboveFunction}(${table.number}, ${above})`;
  return [
    wrapInSelect(insert, (columns) => columns.map((column, i) => (i === keyAt ? `ifnull(${column}, ${key})` : column))),
  ];
}

const sourceCteName = '_quorate_row';

/** Selects from the rows of the source. Without MATERIALIZED, SQLite could assign the keys before it sorts the rows. */
function wrapInSelect(
  { sql, tokens, names, sourceAt, tailAt }: Insert,
  select: (columns: string[]) => string[],
): TextEdit {
  const start = tokens[sourceAt]?.start ?? sql.length;
  const end = tokens[tailAt - 1]?.end ?? sql.length;
  const columns = names.map((_, i) => `c${i}`);
  const rows = `WITH ${sourceCteName} (${columns.join(', ')}) AS MATERIALIZED (${sql.slice(start, end)})`;
  return { start, end, text: `${rows} SELECT ${select(columns).join(', ')} FROM ${sourceCteName} WHERE true` };
}

interface ValueRow {
  readonly open: Token;
  /** The tokens of each value. */
  readonly values: readonly (readonly Token[])[];
}

/** The rows of `VALUES (…), (…)`; undefined for other queries. */
function valueRows({ tokens, sourceAt, tailAt }: Insert): ValueRow[] | undefined {
  const marks = topLevelTokenIndexes(tokens, sourceAt + 1, tailAt);
  if (!isWord(tokens[sourceAt], 'VALUES') || !marks.every((i) => /^[(),]$/.test(tokens[i]?.text ?? ''))) {
    return undefined;
  }
  const openParens = marks.filter((i) => tokens[i]?.text === '(');
  const closeParens = marks.filter((i) => tokens[i]?.text === ')');
  return openParens.map((open, row) => {
    const end = closeParens[row] ?? tailAt;
    const commas = topLevelTokenIndexes(tokens, open + 1, end).filter((i) => tokens[i]?.text === ',');
    const starts = [open, ...commas];
    return {
      open: tokens[open] as Token,
      values: starts.map((start, i) => tokens.slice(start + 1, starts[i + 1] ?? end)),
    };
  });
}
