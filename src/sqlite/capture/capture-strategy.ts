/**
 * Chooses how the changes of a statement are captured. The choice is made once, when the statement is prepared. TEMP triggers capture
 * ordinary tables, row by row or as the *net effect* of the whole statement; SQLite's session extension captures virtual tables.
 */
import type { DatabaseSync } from 'node:sqlite';
import {
  firstKeyword,
  foldCase,
  keywordsOf,
  parsePragma,
  tokenize,
  topLevelTokenIndexes,
} from '../../sql-text/interface.ts';
import type { StatementKind } from '../driver/types.ts';
import { resultStabilityOf } from '../statements/built-in-functions.ts';
import type { StatementEffects } from '../statements/statement-authorizer.ts';
import { parseDrop } from '../tables/schema-statements.ts';
import type { SchemaSnapshot } from '../tables/table-catalogue.ts';
import type { TableShape } from '../tables/table-shape.ts';
import type { ChangeCounter } from './capture-audit.ts';
import { computesUniqueFromRowid } from './conflict-triggers.ts';
import { reorderedTable } from './update-order.ts';

/** The rows that a statement may change, also through triggers and foreign keys. */
export interface WriteSet {
  /** The ordinary tables, which need capture triggers. The statement's own table is the first. */
  readonly tables: readonly string[];
  /**
   * The virtual tables, which need a session; undefined if it writes to none. It is empty for `optimize()` and for direct writes to shadow
   * tables.
   */
  readonly virtualTables: readonly string[] | undefined;
  /** Whether it may replace rows, which fires no delete triggers. */
  readonly mayReplaceRows: boolean;
  /** The tables in which triggers cannot predict the replaced rows; see `ReplacedRows`. */
  readonly tablesWithUnpredictableReplace: readonly TableShape[];
  /**
   * What undoes the statement after an error. SQLite alone keeps some changes after `OR FAIL`, and all of them if the error occurs after
   * the statement has ended, so such statements need a savepoint.
   */
  readonly undoneBy: 'sqlite' | 'savepoint';
  /** Which of SQLite's change counters the number of captured rows is checked against. */
  readonly auditCounter: ChangeCounter;
}

export type CaptureStrategy =
  /** The statement changes no rows. */
  | { readonly kind: 'none' }
  /** SAVEPOINT, RELEASE or ROLLBACK TO. */
  | { readonly kind: 'savepoint' }
  /** Triggers and a session capture its rows. */
  | { readonly kind: 'rows'; readonly writes: WriteSet }
  /**
   * An UPDATE whose order a trigger would change; see `reorderedTable`. If it resolves conflicts, a first run with triggers cannot show
   * whether the order mattered.
   */
  | {
      readonly kind: 'scan-order';
      readonly writes: WriteSet;
      readonly table: TableShape;
      readonly resolvesConflicts: boolean;
      /** Whether it is certain to find the same rows when it runs again. */
      readonly isRepeatable: boolean;
    }
  /**
   * An INSERT of several rows that calls `last_insert_rowid()`. With a trigger, SQLite computes all rows before it inserts the first one,
   * so that none of them would see the rowid of the one before.
   */
  | {
      readonly kind: 'row-by-row';
      readonly writes: WriteSet;
      readonly table: TableShape;
      readonly resolvesConflicts: boolean;
      /** Whether it changes no existing rows, so that its rows can be found by their rowids. */
      readonly onlyAddsRows: boolean;
    }
  /**
   * A schema statement. Its text is logged after the rows that it changes: DROP TABLE runs the actions of foreign keys, and these fire
   * triggers.
   */
  | { readonly kind: 'schema'; readonly writes: WriteSet };

export type ScanOrderStrategy = Extract<CaptureStrategy, { readonly kind: 'scan-order' }>;

export type RowByRowStrategy = Extract<CaptureStrategy, { readonly kind: 'row-by-row' }>;

/** State that no trigger can capture. If a statement may change it, its value is logged at the end of the transaction. */
export interface FinalState {
  /** Names of AUTOINCREMENT tables, or `all` for the whole of sqlite_sequence. */
  readonly sequences: readonly string[] | 'all';
  /** The statistics of the query planner. */
  readonly statistics: boolean;
  /** `user_version` and `application_id`. */
  readonly header: boolean;
}

/** What SQLite has reported about a statement while preparing it. */
export interface StatementAnalysis {
  readonly sql: string;
  readonly kind: StatementKind;
  readonly effects: StatementEffects;
  readonly returnsRows: boolean;
}

/** The strategy for a statement. It stays valid until the schema changes. */
export function chooseCaptureStrategy(
  db: DatabaseSync,
  schema: SchemaSnapshot,
  analysis: StatementAnalysis,
): CaptureStrategy {
  const { sql, kind, effects } = analysis;
  if (kind === 'transaction-control') {
    return { kind: 'savepoint' };
  }
  if (kind === 'pragma' || (kind === 'read' && !effects.callsFtsOptimize)) {
    return { kind: 'none' };
  }
  const keywords = keywordsOf(kind === 'write' ? sql : '');
  const writes = computeWriteSet(db, schema, analysis, keywords);
  if (kind === 'schema') {
    return { kind: 'schema', writes };
  }
  const insertTable = kind === 'write' ? tableOfDependentRows(schema, analysis) : undefined;
  // `reorderedTable` finds the table of an UPDATE whose result may depend on the order of its rows, which a trigger would change.
  const table = insertTable ?? (kind === 'write' ? reorderedTable(db, schema, analysis) : undefined);
  if (table === undefined) {
    return { kind: 'rows', writes };
  }
  const resolvesConflicts =
    ['IGNORE', 'FAIL', 'ROLLBACK'].some((word) => keywords.has(word)) ||
    table.failsOnConflict ||
    table.ignoresOrRollsBackOnConflict;
  if (insertTable !== undefined) {
    const changesOthers =
      effects.writtenByTriggers.size > 0 ||
      table.replacesOnConflict ||
      keywords.has('REPLACE') ||
      keywords.has('UPDATE');
    return { kind: 'row-by-row', writes, table, resolvesConflicts, onlyAddsRows: !changesOthers };
  }
  return {
    kind: 'scan-order',
    writes,
    table,
    resolvesConflicts,
    isRepeatable: resultStabilityOf(effects.functions) === 'always',
  };
}

/** The table of an INSERT whose rows may depend on the rowids of each other. */
function tableOfDependentRows(
  { tables, rows }: SchemaSnapshot,
  { sql, effects, returnsRows }: StatementAnalysis,
): TableShape | undefined {
  const { insertTarget, functions, contexts } = effects;
  const table = insertTarget?.isTemp === false ? tables.get(insertTarget.name) : undefined;
  // SQLite implements RETURNING as a trigger, so such an INSERT behaves the same with and without capture triggers.
  if (table?.kind !== 'ordinary' || table.keyedByPrimaryKey || !functions.has('last_insert_rowid') || returnsRows) {
    return undefined;
  }
  // With a trigger of the schema for the INSERT, SQLite itself computes all rows first.
  const hasTrigger = rows.triggers.some(
    (row) => contexts.has(row.name) && foldCase(row.tbl_name) === table.foldedName && firesOnInsert(row.sql ?? ''),
  );
  return !hasTrigger && mayInsertSeveralRows(sql) ? table : undefined;
}

function firesOnInsert(triggerSql: string): boolean {
  return tokenize(triggerSql).find(({ text }) => /^(INSERT|UPDATE|DELETE)$/.test(text))?.text === 'INSERT';
}

/** Whether an INSERT has a query or several lists of values. The commas of an upsert follow its DO. */
function mayInsertSeveralRows(sql: string): boolean {
  const tokens = tokenize(sql);
  const words = topLevelTokenIndexes(tokens).map((i) => tokens[i]?.text);
  const source = words.slice(words.indexOf('INTO'));
  return source.some((word, i) => word === 'SELECT' || (word === ',' && !source.slice(0, i).includes('DO')));
}

/** The tables that exist after a statement and whose rows it may change. */
export function writtenTables(
  { tables }: SchemaSnapshot,
  { writtenTables, alteredTables }: StatementEffects,
): TableShape[] {
  return [...writtenTables].flatMap((name) => (alteredTables.has(name) ? [] : (tables.get(name) ?? [])));
}

function computeWriteSet(
  db: DatabaseSync,
  schema: SchemaSnapshot,
  analysis: StatementAnalysis,
  keywords: ReadonlySet<string>,
): WriteSet {
  const { kind, effects, returnsRows } = analysis;
  const tables = writtenTables(schema, effects);
  // The net effect on `netTables` is computed, and can fail, after the statement has ended.
  const keepsChangesOnFailure =
    (kind === 'write' && returnsRows) ||
    keywords.has('FAIL') ||
    (schema.hasTriggerUsingFail && effects.firesTriggers) ||
    tables.some((table) => table.failsOnConflict || schema.netTables.has(table.name));
  // A schema statement that names a virtual table creates, renames or drops it, and replicas repeat that.
  const mayWriteVirtual = kind !== 'schema' || effects.firesTriggers;
  const writesVirtual =
    effects.callsFtsOptimize || (mayWriteVirtual && tables.some((table) => table.kind !== 'ordinary'));
  const namesOf = (wanted: TableShape['kind']) =>
    tables.filter((table) => table.kind === wanted).map(({ name }) => name);
  const replaces = keywords.has('REPLACE') || (schema.hasTriggerUsingReplace && effects.firesTriggers);
  const replaced = tables.filter((table) => (replaces || table.replacesOnConflict) && schema.netTables.has(table.name));
  return {
    tables: namesOf('ordinary'),
    virtualTables: writesVirtual ? namesOf('virtual') : undefined,
    mayReplaceRows: replaces,
    tablesWithUnpredictableReplace: effects.mayInsert
      ? replaced.filter((table) => hasUnpredictableReplacements(db, table, effects))
      : [],
    undoneBy: keepsChangesOnFailure ? 'savepoint' : 'sqlite',
    auditCounter:
      kind === 'schema' ? counterForSchemaStatement(schema, analysis) : counterForRowStatement(schema, effects),
  };
}

/**
 * Whether the rows that a REPLACE deletes may depend on a rowid that a BEFORE trigger cannot know. Only tables with an INTEGER PRIMARY KEY
 * qualify, because the session that finds such rows ignores tables without a primary key.
 */
function hasUnpredictableReplacements(db: DatabaseSync, table: TableShape, effects: StatementEffects): boolean {
  const isRowidKey = !table.keyedByPrimaryKey && table.primaryKey[0] === table.keyColumns[0]?.name;
  // The stability 'call' means that a function, such as `random()`, may return another result at each call.
  return isRowidKey && (resultStabilityOf(effects.functions) === 'call' || computesUniqueFromRowid(db, table));
}

function counterForRowStatement(schema: SchemaSnapshot, effects: StatementEffects): ChangeCounter {
  // SQLite reports the statement's own table first, but connecting a virtual table can report shadow tables before it.
  const [ownTable, ...otherTables] = [...effects.writtenTables].filter(
    (name) => schema.tables.get(name)?.kind !== 'shadow',
  );
  const table = schema.tables.get(ownTable ?? '');
  if (ownTable === undefined || ownTable.startsWith('sqlite_') || table?.kind === 'virtual') {
    return 'none';
  }
  const hasIndirectChanges =
    effects.firesTriggers || otherTables.length > 0 || table?.foreignKeys.some((key) => key.hasChildChangingAction);
  return hasIndirectChanges && !writesSqliteTables(effects) ? 'total' : 'own';
}

/** The counter that audits a schema statement. Only DROP TABLE needs one, for the rows that its foreign-key actions change. */
function counterForSchemaStatement(schema: SchemaSnapshot, { sql, effects }: StatementAnalysis): ChangeCounter {
  const dropsTable = firstKeyword(sql) === 'DROP' && parseDrop(sql).type === 'table';
  const dropped = dropsTable ? schema.tables.get([...effects.alteredTables][0] ?? '') : undefined;
  if (dropped === undefined || writesSqliteTables(effects)) {
    return 'none';
  }
  // Changes that lead back into the dropped table are counted, but not captured.
  const written = new Set([...effects.writtenTables].map((name) => foldCase(name)));
  const isChangedAgain =
    effects.writtenByTriggers.has(dropped.name) ||
    dropped.foreignKeys.some((key) => key.hasChildChangingAction && written.has(foldCase(key.parent)));
  return isChangedAgain ? 'none' : 'indirect';
}

/** SQLite counts the rows that triggers write to sqlite_sequence and sqlite_stat1, which are logged as `FinalState`. */
function writesSqliteTables({ writtenByTriggers }: StatementEffects): boolean {
  return writtenByTriggers.has('sqlite_sequence') || writtenByTriggers.has('sqlite_stat1');
}

/**
 * The write set of a statement of Quorate itself, such as a merge or an import, which fires no triggers of the schema.
 * @param dependents the tables that actions of foreign keys can change with it
 */
export function internalWriteSet(
  schema: SchemaSnapshot,
  table: TableShape,
  dependents: readonly TableShape[],
): WriteSet {
  const isOrdinary = table.kind === 'ordinary';
  const tables = [...new Set(isOrdinary ? [table, ...dependents] : [])].map(({ name }) => name);
  const ownOrTotal = dependents.length > 0 ? 'total' : 'own';
  return {
    tables,
    virtualTables: isOrdinary ? undefined : [],
    mayReplaceRows: false,
    tablesWithUnpredictableReplace: [],
    undoneBy: tables.some((name) => schema.netTables.has(name)) ? 'savepoint' : 'sqlite',
    auditCounter: isOrdinary ? ownOrTotal : 'none',
  };
}

/** The state without triggers that a statement may change; undefined if there is none. */
export function finalStateOf(
  schema: SchemaSnapshot,
  { sql, kind, effects }: StatementAnalysis,
): FinalState | undefined {
  // What a schema statement itself does to sqlite_sequence, it does on replicas, too.
  const directlyWritten = kind === 'schema' ? effects.writtenByTriggers : effects.writtenTables;
  const autoincrementTables = writtenTables(schema, effects).filter((table) => table.autoincrement);
  const sequences = directlyWritten.has('sqlite_sequence') ? 'all' : autoincrementTables.map(({ name }) => name);
  const pragma = kind === 'pragma' ? parsePragma(sql) : undefined;
  const statistics =
    effects.writtenTables.has('sqlite_stat1') || firstKeyword(sql) === 'ANALYZE' || pragma?.name === 'optimize';
  const header = pragma?.argument !== null && (pragma?.name === 'user_version' || pragma?.name === 'application_id');
  return sequences.length > 0 || statistics || header ? { sequences, statistics, header } : undefined;
}
