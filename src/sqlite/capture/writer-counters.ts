/**
 * Gives each client its own `changes()`, `last_insert_rowid()` and `total_changes()` on the writer's connection, which all clients share.
 *
 * SQLite's own functions stay in use, because their values change while a statement and its triggers run. A statement that calls them
 * finds the values of its client there. Other statements cost nothing: their effect on the counters follows from their result.
 */
import type { DatabaseSync, StatementSync } from 'node:sqlite';
import { QuorateError } from '../../errors/interface.ts';
import {
  foldCase,
  identifierOf,
  keywordsOf,
  quoteIdentifier,
  type TextEdit,
  tokenize,
  withEdits,
} from '../../sql-text/interface.ts';
import type { ConnectionCounters, CounterName, StatementResult } from '../driver/types.ts';
import { dropsTable } from '../schema/table-successors.ts';
import { setsChanges, withEffect } from '../statements/connection-counters.ts';
import type { StatementEffects } from '../statements/statement-authorizer.ts';
import type { SchemaSnapshot } from '../tables/table-catalogue.ts';
import type { TableShape } from '../tables/table-shape.ts';
import type { StatementAnalysis } from './capture-strategy.ts';
import type { ChangeCapture } from './change-capture.ts';
import { sentinelRowid, UnknownCounterGuard } from './unknown-counters.ts';

/** How a statement uses the counters. */
export interface CounterUse {
  readonly readsChanges: boolean;
  readonly readsRowid: boolean;
  readonly readsTotalChanges: boolean;
  /** Whether it sets `changes()`. `maybe`: DROP TABLE, which first deletes the rows if foreign keys need that. */
  readonly setsChanges: boolean | 'maybe';
  /** Whether it sets `last_insert_rowid()`, provided that it changes any rows. `maybe`: an upsert, which may only update. */
  readonly setsRowid: boolean | 'maybe';
  /** The ordinary table that it inserts into, unless a trigger may do so, too. */
  readonly insertedTable: TableShape | undefined;
  /** Whether triggers, foreign keys or a virtual table may change further rows. */
  readonly changesRowsIndirectly: boolean;
}

const counterNamePattern = /changes|last_insert_rowid/i;

/** The calls without arguments in a text, by the name of their function in lower case. */
function callsWithoutArguments(sql: string): TextEdit[] {
  const tokens = counterNamePattern.test(sql) ? tokenize(sql) : [];
  return tokens.flatMap((token, i) => {
    const close = tokens[i + 1]?.text === '(' ? tokens[i + 2] : undefined;
    return close?.text === ')'
      ? [{ start: token.start, end: close.end, text: foldCase(identifierOf(sql, token)) }]
      : [];
  });
}

/**
 * Converts the total of the connection to that of the client. SQLite's total cannot be set, and the *audit* needs it: the check that as
 * many rows were captured for the log as SQLite has changed.
 */
const totalFunction = '_quorate_total';

/** Makes the calls of `total_changes()` in a statement count only the changes of its client. */
export function withClientTotalChanges(sql: string): string {
  if (!/total_changes/i.test(sql)) {
    return sql;
  }
  const calls = callsWithoutArguments(sql).filter(({ text }) => text === 'total_changes');
  return withEdits(
    sql,
    calls.map((call) => ({ ...call, text: `${totalFunction}(total_changes())` })),
  );
}

/**
 * Refuses the schema statements whose calls of `total_changes()` are not rewritten, and would count the changes of all clients.
 * @throws QuorateError UNSUPPORTED_STATEMENT
 */
export function refuseSharedTotalChanges(sql: string, effects: StatementEffects): void {
  const runsIt = effects.functions.has('total_changes') && (effects.hasSelect || effects.firesTriggers);
  if (runsIt || (effects.writesTemp && withClientTotalChanges(sql) !== sql)) {
    const message = 'total_changes() would count the changes of all clients in this schema statement';
    throw new QuorateError('UNSUPPORTED_STATEMENT', message, { hint: 'Call it in a SELECT, INSERT or UPDATE.' });
  }
}

/**
 * Applies `withClientTotalChanges` to the definition of a table, view or trigger. A view gets a list of its columns, whose names would
 * otherwise follow the changed text.
 */
export function definitionWithClientTotalChanges(
  db: DatabaseSync,
  { type, name, sql }: Record<'type' | 'name' | 'sql', string>,
): string {
  const rewritten = withClientTotalChanges(sql);
  const tokens = type === 'view' && rewritten !== sql ? tokenize(rewritten) : [];
  const next = tokens.find(({ text }) => text === 'AS' || text === '(');
  if (next?.text !== 'AS') {
    return rewritten;
  }
  try {
    const columns = db.prepare(`SELECT * FROM main.${quoteIdentifier(name)}`).columns();
    const list = columns.map((column) => quoteIdentifier(column.name)).join(', ');
    return withEdits(rewritten, [{ start: next.start, end: next.start, text: `(${list}) ` }]);
  } catch {
    // The view refers to something that does not exist, so no statement can use it.
    return sql;
  }
}

export function counterUseOf(db: DatabaseSync, { tables }: SchemaSnapshot, analysis: StatementAnalysis): CounterUse {
  const { sql, kind, effects } = analysis;
  const written = [...effects.writtenTables].map((name) => tables.get(name)).filter((table) => table !== undefined);
  const temp = effects.writesTemp && kind === 'write' ? tempTables(db) : [];
  // The effects do not include the functions of defaults and CHECK constraints.
  const callsInDefinitions = callsWithoutArguments([...written, ...temp].map((table) => table.sql).join('\n'));
  const calls = (name: string) => effects.functions.has(name) || callsInDefinitions.some(({ text }) => text === name);
  const isRowChange = setsChanges(sql);
  const target = isRowChange ? effects.insertTarget : undefined;
  const table = target?.isTemp === false ? tables.get(target.name) : undefined;
  const hasRowid =
    target?.name.startsWith('sqlite_') ||
    (table === undefined ? temp.some(({ name, wr }) => name === target?.name && !wr) : !table.keyedByPrimaryKey);
  return {
    readsChanges: calls('changes'),
    readsRowid: calls('last_insert_rowid'),
    readsTotalChanges: calls('total_changes'),
    setsChanges: isRowChange || (kind === 'schema' && dropsTable(sql) && 'maybe'),
    setsRowid: hasRowid && /update/i.test(sql) && keywordsOf(sql).has('UPDATE') ? 'maybe' : hasRowid,
    insertedTable: table?.kind === 'ordinary' && !effects.writtenByTriggers.has(table.name) ? table : undefined,
    changesRowsIndirectly:
      effects.firesTriggers ||
      effects.writesTemp ||
      written.length > 1 ||
      written.some((writtenTable) => writtenTable.kind !== 'ordinary' || hasSelfReferencingAction(writtenTable)),
  };
}

function hasSelfReferencingAction({ foreignKeys, foldedName }: TableShape): boolean {
  return foreignKeys.some((key) => key.hasChildChangingAction && foldCase(key.parent) === foldedName);
}

/** Reads the TEMP tables, which the catalogue lacks. `wr` is 1 for a table WITHOUT ROWID. */
function tempTables(db: DatabaseSync): readonly { name: string; sql: string; wr: number }[] {
  const select = `SELECT name, sql, EXISTS (SELECT 1 FROM pragma_index_info(t.name, 'temp')) AS wr
    FROM temp.sqlite_schema AS t WHERE type = 'table'`;
  return db.prepare(select, { readBigInts: false }).all() as unknown as ReturnType<typeof tempTables>;
}

const counterTable = 'temp._quorate_counters';

/** Replaces one row several times, which sets both the last rowid and the number of changes. */
const setCountersSql = `WITH RECURSIVE endless (x) AS (SELECT 1 UNION ALL SELECT 1 FROM endless)
  REPLACE INTO ${counterTable} SELECT ? FROM endless LIMIT ?`;

/** The unknown counters that a statement may read; undefined if there are none. */
function unknownAmong(use: CounterUse, { unknown }: ConnectionCounters): readonly CounterName[] | undefined {
  if (!use.readsChanges && !use.readsRowid && !use.readsTotalChanges) {
    return undefined;
  }
  const reads = { changes: use.readsChanges, total_changes: use.readsTotalChanges, last_insert_rowid: use.readsRowid };
  return unknown?.filter((name) => reads[name]);
}

interface RawCounters {
  readonly changes: bigint;
  readonly totalChanges: bigint;
  readonly lastInsertRowid: bigint;
}

/** Runs statements with the counters of their client, and finds their effect on them. */
export class WriterCounters {
  readonly guard: UnknownCounterGuard;
  readonly #capture: ChangeCapture;
  readonly #selectCounters: StatementSync;
  readonly #setCounters: StatementSync;
  readonly #clearCounterTable: StatementSync;
  readonly #resetChanges: StatementSync;
  readonly #clientTotal = { offset: 0n };
  /** What the last attempt has done. */
  #hasSetChanges = false;
  #hasSetRowid = false;
  /**
   * The rows that the last attempt has changed, with those of triggers and foreign keys; undefined if there can be no such rows, or if the
   * audit has counted them.
   */
  #totalChanges: number | undefined;

  constructor(db: DatabaseSync, capture: ChangeCapture) {
    this.#capture = capture;
    const total = this.#clientTotal;
    this.guard = new UnknownCounterGuard(db);
    const requireKnownTotal = this.guard.createTotalCheck();
    db.function(totalFunction, { useBigIntArguments: true }, (rawTotal) => {
      requireKnownTotal();
      return (rawTotal as bigint) - total.offset;
    });
    db.exec(`CREATE TABLE ${counterTable} (id INTEGER PRIMARY KEY)`);
    const exact = { readBigInts: true, returnArrays: true };
    this.#selectCounters = db.prepare('SELECT changes(), total_changes(), last_insert_rowid()', exact);
    this.#setCounters = db.prepare(setCountersSql);
    this.#clearCounterTable = db.prepare(`DELETE FROM ${counterTable}`);
    this.#resetChanges = db.prepare(`DELETE FROM ${counterTable} WHERE false`);
  }

  /** The current counters of SQLite's connection. */
  get connectionCounters(): RawCounters {
    const row = this.guard.unwatched(() => this.#selectCounters.get());
    const [changes, totalChanges, lastInsertRowid] = row as unknown as readonly [bigint, bigint, bigint];
    return { changes, totalChanges, lastInsertRowid };
  }

  /**
   * Runs a statement once. Call this right around it: savepoints, other triggers and attempts that were undone change SQLite's counters.
   * @param run returns SQLite's values after the statement
   */
  runWithClientCounters(use: CounterUse, client: ConnectionCounters, run: () => StatementResult): StatementResult {
    const { setsRowid, insertedTable } = use;
    // Capture triggers show whether an upsert has inserted a row, which is cheaper than setting the last rowid before.
    const isWatched = setsRowid === 'maybe' && insertedTable !== undefined && this.#capture.watchInserts(insertedTable);
    const before = this.#loadClientCounters(use, client, { needsRowidSentinel: setsRowid === 'maybe' && !isWatched });
    const unknown = unknownAmong(use, client);
    const result = unknown === undefined ? run() : this.guard.watching(unknown, run);
    this.#recordChanges(use, before);
    const changes = this.#hasSetChanges ? result.changes : 0;
    const hasInserted = isWatched ? this.#capture.hasInserted : result.lastInsertRowid !== before?.lastInsertRowid;
    this.#hasSetRowid = changes > 0 && (setsRowid === 'maybe' ? hasInserted : setsRowid);
    const lastInsertRowid = this.#hasSetRowid ? result.lastInsertRowid : 0n;
    const isSame = changes === result.changes && lastInsertRowid === result.lastInsertRowid;
    return isSame ? result : { ...result, changes, lastInsertRowid };
  }

  #recordChanges({ setsChanges, changesRowsIndirectly }: CounterUse, before: RawCounters | undefined): void {
    this.#hasSetChanges = setsChanges === true;
    this.#totalChanges = undefined;
    if (before !== undefined && (changesRowsIndirectly || setsChanges === 'maybe')) {
      const { changes, totalChanges: total } = this.connectionCounters;
      this.#totalChanges = Number(total - before.totalChanges);
      this.#hasSetChanges ||= setsChanges === 'maybe' && (total !== before.totalChanges || changes !== before.changes);
    }
  }

  /** The counters of a client after its statement, whose last attempt has given this result. */
  countersAfterStatement(
    client: ConnectionCounters,
    { changes, lastInsertRowid }: StatementResult,
  ): ConnectionCounters {
    if (!this.#hasSetChanges) {
      return client;
    }
    // SQLite also counts the rows that capture triggers have spilled to a TEMP table to save memory. They are not the client's.
    const { auditedTotalChanges, spilledRows } = this.#capture;
    const total =
      this.#totalChanges === undefined ? (auditedTotalChanges ?? changes) : this.#totalChanges - spilledRows;
    return withEffect(client, {
      changes,
      totalChanges: total,
      lastInsertRowid: this.#hasSetRowid ? lastInsertRowid : undefined,
    });
  }

  /**
   * Sets the counters that a statement reads to the values of its client. Those that it may or may not set get a sentinel value, which
   * shows afterwards whether it did, and so do unknown ones.
   * @returns SQLite's counters after that; undefined if the statement does not need them
   */
  #loadClientCounters(
    use: CounterUse,
    client: ConnectionCounters,
    { needsRowidSentinel }: { readonly needsRowidSentinel: boolean },
  ): RawCounters | undefined {
    const sentinelChanges = use.setsChanges === 'maybe' ? 1 : undefined;
    const changes = use.readsChanges ? this.#changesOf(client) : sentinelChanges;
    const rowid = use.readsRowid ? this.#rowidOf(client) : needsRowidSentinel ? sentinelRowid : undefined;
    const needsTotal = use.changesRowsIndirectly && this.#capture.auditedTotalChanges === undefined;
    if (changes === undefined && rowid === undefined && !use.readsTotalChanges && !needsTotal) {
      return undefined;
    }
    let rawCounters = this.connectionCounters;
    if (
      BigInt(changes ?? rawCounters.changes) !== rawCounters.changes ||
      (rowid ?? rawCounters.lastInsertRowid) !== rawCounters.lastInsertRowid
    ) {
      this.#setConnectionCounters(changes ?? 1, rowid ?? rawCounters.lastInsertRowid);
      rawCounters = this.connectionCounters;
    }
    this.#clientTotal.offset = rawCounters.totalChanges - BigInt(client.totalChanges);
    return rawCounters;
  }

  #changesOf({ changes, unknown }: ConnectionCounters): number {
    return unknown?.includes('changes') ? this.guard.sentinelChanges : changes;
  }

  #rowidOf({ lastInsertRowid, unknown }: ConnectionCounters): bigint {
    return unknown?.includes('last_insert_rowid') ? sentinelRowid : lastInsertRowid;
  }

  #setConnectionCounters(changes: number, rowid: bigint): void {
    this.#clearCounterTable.run();
    this.#setCounters.run(rowid, BigInt(Math.max(changes, 1)));
    if (changes === 0) {
      this.#resetChanges.run();
    }
    this.#capture.restartAudit();
  }
}
