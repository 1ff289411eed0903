import type { DatabaseSync, StatementSync } from 'node:sqlite';
import { classifyStatement, firstKeyword, keywordsOf, singleStatement, tokenize } from '../../sql-text/interface.ts';
import {
  type CaptureStrategy,
  chooseCaptureStrategy,
  type FinalState,
  finalStateOf,
  writtenTables,
} from '../capture/capture-strategy.ts';
import type { ChangeCapture } from '../capture/change-capture.ts';
import { canPredictReplacedRows } from '../capture/conflict-triggers.ts';
import { withCountedRows } from '../capture/large-virtual-writes.ts';
import {
  type CounterUse,
  counterUseOf,
  refuseSharedTotalChanges,
  withClientTotalChanges,
} from '../capture/writer-counters.ts';
import { collectRows, type ResultLimits, StatementCache } from '../driver/sqlite-statement.ts';
import type { Dialect, IntegerType, SqlValue, Statement, StatementKind, StatementResult } from '../driver/types.ts';
import { type BoundParameters, bindParameters, listParameters, type ParameterList } from '../driver/value-binding.ts';
import { vacuumRefusal } from '../files/compaction.ts';
import { defaultMaxCachedStatements, type PrimaryOptions } from '../files/primary-options.ts';
import { withLimitAsSubquery } from '../sql/limited-write.ts';
import { pragmaToRun } from '../sql/pragmas.ts';
import {
  asInsertSelectSql,
  withCopiedColumnsBackquoted,
  withInternalTablesHidden,
  withInternalTablesHiddenInCreateAs,
} from '../sql/rewritten-statement.ts';
import { resultStabilityOf } from '../statements/built-in-functions.ts';
import { errorWithKnownNames, requireKnownNames } from '../statements/quoted-names.ts';
import { type LimitedRunner, StatementMemoryLimit } from '../statements/resource-limits.ts';
import {
  refuseInternalNames,
  refuseNamesOfPragmaFunctions,
  StatementAuthorizer,
  type StatementEffects,
} from '../statements/statement-authorizer.ts';
import type { SchemaSnapshot, TableCatalogue } from '../tables/table-catalogue.ts';
import type { TableShape } from '../tables/table-shape.ts';
import { withVectorSyntax } from '../vectors/vector-syntax.ts';

/** Why a statement is prepared. Some pragmas take effect when they are prepared, which `describe` prevents. */
type Purpose = 'run' | 'describe';

/**
 * Prepares clients' statements for a primary: checks and rewrites their text, and keeps them in an LRU cache. It also installs the *capture
 * triggers* that they need, which record changed rows for the log: one by one, or as the *net effect* of the whole statement.
 */
export class StatementPreparer {
  readonly authorizer: StatementAuthorizer;
  readonly #db: DatabaseSync;
  readonly #catalogue: TableCatalogue;
  readonly #capture: ChangeCapture;
  readonly #memoryLimit: StatementMemoryLimit;
  readonly #cache: StatementCache<ClientStatement>;

  constructor(db: DatabaseSync, catalogue: TableCatalogue, capture: ChangeCapture, options: PrimaryOptions) {
    this.#db = db;
    this.authorizer = new StatementAuthorizer(db, () => catalogue.current);
    this.#catalogue = catalogue;
    this.#capture = capture;
    this.#memoryLimit = new StatementMemoryLimit(db, catalogue, options);
    this.#cache = new StatementCache(options.maxCachedStatements ?? defaultMaxCachedStatements);
  }

  /**
   * Prepares a statement that is about to run, and installs the capture triggers of the tables that it may write to.
   * @throws QuorateError INVALID_ARGUMENT, UNSUPPORTED_STATEMENT, or an error of SQLite
   */
  prepare(text: string, dialect?: Dialect): ClientStatement {
    return this.#inDialect(text, 'run', dialect);
  }

  /** Cached statements count their rows of virtual tables. Without a session that is not needed, and each call would hold memory. */
  get #usesSession(): boolean {
    return !this.#capture.shadowTables.isSuspended;
  }

  /** Like `prepare`, for a statement that is only described. A pragma then does not change the connection. */
  prepareForDescribe(text: string, dialect?: Dialect): ClientStatement {
    return this.#inDialect(text, 'describe', dialect);
  }

  /** Clients of all dialects share the cached statements, so each is checked when the first strict one uses it. */
  #inDialect(text: string, purpose: Purpose, dialect: Dialect | undefined): ClientStatement {
    const isStrict = dialect?.doubleQuotedStrings === false;
    let statement = purpose === 'describe' || this.#usesSession ? this.#cache.get(text) : undefined;
    try {
      statement ??= this.#prepare(text, purpose);
    } catch (error) {
      throw isStrict ? errorWithKnownNames(this.#db, text, error) : error;
    }
    if (isStrict && !statement.hasKnownNames) {
      requireKnownNames(this.#db, this.#catalogue.current, statement);
      statement.hasKnownNames = true;
    }
    return statement;
  }

  /** Call this when the schema has changed, which invalidates the cached statements. */
  clear(): void {
    this.#cache.clear();
    this.#memoryLimit.clear();
  }

  /** Switches a table to net-effect capture until the schema changes. Returns false if it was already captured that way. */
  captureNetEffect({ name }: TableShape): boolean {
    const before = this.#catalogue.current;
    return this.#invalidateIfChanged(before, { hasChanged: this.#catalogue.enableNetEffectCapture([name]) });
  }

  /** Removes the triggers and statements that were made for another form of capture, if it has changed. */
  #invalidateIfChanged(before: SchemaSnapshot, { hasChanged }: { readonly hasChanged: boolean }): boolean {
    if (hasChanged) {
      this.#capture.triggers.removeOutdatedTriggers(before);
      this.clear();
    }
    return hasChanged;
  }

  #prepare(text: string, purpose: Purpose): ClientStatement {
    const single = singleStatement(text);
    if (firstKeyword(single) === 'VACUUM') {
      throw vacuumRefusal(single);
    }
    const kind = classifyStatement(single);
    refuseInternalNames(single, kind);
    if (kind === 'schema') {
      refuseNamesOfPragmaFunctions(single);
    }
    const rewritten = this.#rewrite(withVectorSyntax(this.#db, single), kind);
    // Clients share this connection, so `total_changes()` is rewritten to count only the changes of the calling client.
    const withTotalRewritten = kind === 'read' || kind === 'write' ? withClientTotalChanges(rewritten) : rewritten;
    // A column without an alias is named after the text of its expression, so the names must come from the text before this rewrite.
    const original =
      withTotalRewritten === rewritten
        ? undefined
        : this.authorizer.prepare(rewritten, { appliesPragmas: false }).statement;
    const compiled = this.#compileWithStableRowid(withTotalRewritten, kind, purpose);
    const { sql, effects } = compiled;
    if (kind === 'schema') {
      refuseSharedTotalChanges(sql, effects);
    }
    const statement = (kind === 'write' && this.#compileCountingRows(sql, effects)) || compiled.statement;
    if (kind === 'write' || (kind === 'schema' && effects.firesTriggers)) {
      this.#chooseReplaceCapture(sql, effects);
    }
    const schema = this.#catalogue.current;
    this.#capture.triggers.install(writtenTables(schema, effects).map(({ name }) => name));
    const runLimited = this.#memoryLimit.createLimitedRunner(sql, kind, effects);
    const prepared = new ClientStatement(this.#db, schema, { sql, statement, kind, effects, original }, runLimited);
    // Some pragmas take effect when they are prepared, and schema statements run only once.
    if ((kind === 'read' || kind === 'write') && this.#usesSession) {
      this.#cache.set(text, prepared);
    }
    return prepared;
  }

  /**
   * Hides internal tables from a statement, and replaces syntax that node:sqlite lacks. Declarations in schema statements are not changed.
   */
  #rewrite(sql: string, kind: StatementKind): string {
    switch (kind) {
      case 'pragma':
        return pragmaToRun(sql, { writes: true });
      case 'schema':
        return withInternalTablesHiddenInCreateAs(sql);
      default: {
        // In backquotes, a missing column of INSERT … SELECT is an error. In double quotes, SQLite would take it for a string.
        const withColumnsQuoted = kind === 'write' ? withCopiedColumnsBackquoted(this.#db, sql) : sql;
        // LIMIT on UPDATE and DELETE becomes a subquery. Only replicas have suspended triggers, which would be listed with the schema.
        return withLimitAsSubquery(this.#db, withInternalTablesHidden(withColumnsQuoted, { suspendedTriggers: false }));
      }
    }
  }

  /** The statement in a form that counts its rows, if its own table is a virtual one. */
  #compileCountingRows(sql: string, effects: StatementEffects): StatementSync | undefined {
    const table = writtenTables(this.#catalogue.current, effects).find(({ kind }) => kind !== 'shadow');
    const counting = table?.kind === 'virtual' && this.#usesSession ? withCountedRows(sql) : sql;
    try {
      return counting === sql ? undefined : this.#db.prepare(counting);
    } catch {
      // Its target has no rowid, such as a view whose trigger writes to the virtual table.
      return undefined;
    }
  }

  /** The search for replaced rows needs the final rowid, so an INSERT must not evaluate a function such as `random()` twice. */
  #compileWithStableRowid(sql: string, kind: StatementKind, purpose: Purpose) {
    const compiled = this.#compile(sql, kind, purpose);
    // The stability 'call' means that a function may return another result at each call.
    const mayDiffer =
      kind === 'write' && /replace/i.test(sql) && resultStabilityOf(compiled.effects.functions) === 'call';
    const asInsertSelect = mayDiffer && keywordsOf(sql).has('REPLACE') ? asInsertSelectSql(sql) : undefined;
    return asInsertSelect === undefined ? compiled : this.#compile(asInsertSelect, kind, purpose);
  }

  /** Prepares a statement. In a database with several primaries, a write is first rewritten to assign keys from this primary's blocks. */
  #compile(sql: string, kind: StatementKind, purpose: Purpose) {
    const sqlWithKeys = kind === 'write' ? (this.#capture.keyBlocks?.rewriteInsert(sql) ?? sql) : sql;
    try {
      return {
        sql: sqlWithKeys,
        ...this.authorizer.prepare(sqlWithKeys, { appliesPragmas: purpose === 'run' && kind === 'pragma' }),
      };
    } catch (error) {
      if (sqlWithKeys === sql) {
        throw error;
      }
      // The client must get the error of its original text. If that text is valid and writes no table of `main`, it names a TEMP table,
      // which needs no keys.
      const prepared = this.authorizer.prepare(sql, { appliesPragmas: false });
      if (prepared.effects.writtenTables.size > 0) {
        throw error;
      }
      return { sql, ...prepared };
    }
  }

  /**
   * Chooses how to capture the rows that a statement may replace, which fire no delete triggers: with a trigger that looks them up where
   * that is exact, otherwise as net effect.
   */
  #chooseReplaceCapture(sql: string, effects: StatementEffects): void {
    const { keyBlocks } = this.#capture;
    const before = this.#catalogue.current;
    const words = keywordsOf(/replace/i.test(sql) ? sql : '');
    const triggersReplace = before.hasTriggerUsingReplace && (keyBlocks !== undefined || effects.firesTriggers);
    const replaces = triggersReplace || words.has('REPLACE');
    const tables = writtenTables(before, effects);
    const replaced = tables.filter((table) => table.kind === 'ordinary' && (replaces || table.replacesOnConflict));
    const [firstTable, ...others] = replaced;
    const isExact =
      keyBlocks === undefined &&
      firstTable !== undefined &&
      others.length === 0 &&
      !before.hasTriggerUsingReplace &&
      !effects.firesTriggers &&
      isInsertOrReplace(sql, words) &&
      canPredictReplacedRows(this.#db, firstTable);
    const names = replaced.map(({ name }) => name);
    const hasChanged = isExact
      ? this.#catalogue.enableReplacedRowCapture(names)
      : this.#catalogue.enableNetEffectCapture(names);
    this.#invalidateIfChanged(before, { hasChanged });
  }
}

const noRows: StatementResult['rows'] = [];
const noColumns: readonly string[] = [];

/** A client's prepared statement, with everything needed to run and capture it. */
export class ClientStatement {
  /** Without its semicolon. */
  readonly sql: string;
  readonly statement: StatementSync;
  readonly kind: StatementKind;
  readonly effects: StatementEffects;
  readonly parameters: ParameterList;
  readonly columns: readonly string[];
  readonly columnTypes: readonly (string | null)[];
  /**
   * State that the statement may change and that no trigger captures, such as `sqlite_sequence`. It is logged when the transaction ends.
   */
  readonly finalState: FinalState | undefined;
  readonly strategy: CaptureStrategy;
  readonly counterUse: CounterUse;
  /** Whether it has passed `requireKnownNames`. */
  hasKnownNames = false;
  readonly #runLimited: LimitedRunner | undefined;
  #integerType: IntegerType = 'bigint';

  /**
   * @param parts `original` has the names of the columns, if those of `statement` differ
   * @param runLimited runs the statement with a lower size limit for its values, if it needs one
   */
  constructor(
    db: DatabaseSync,
    schema: SchemaSnapshot,
    parts: Pick<ClientStatement, 'sql' | 'statement' | 'kind' | 'effects'> & { original: StatementSync | undefined },
    runLimited: LimitedRunner | undefined,
  ) {
    const { sql, statement, kind, effects, original = statement } = parts;
    const columns = original.columns();
    this.sql = sql;
    this.statement = statement;
    this.kind = kind;
    this.effects = effects;
    this.#runLimited = runLimited;
    this.parameters = listParameters(sql);
    this.columns = columns.length === 0 ? noColumns : columns.map((column) => column.name);
    this.columnTypes = columns.length === 0 ? [] : columns.map((column) => column.type);
    statement.setReadBigInts(true);
    statement.setReturnArrays(true);
    const analysis = { sql, kind, effects, returnsRows: this.returnsRows };
    this.strategy = chooseCaptureStrategy(db, schema, analysis);
    this.finalState = finalStateOf(schema, analysis);
    this.counterUse = counterUseOf(db, schema, analysis);
  }

  get returnsRows(): boolean {
    return this.columns.length > 0;
  }

  bind({ parameters, exactNumbers }: Statement): BoundParameters {
    // With `exactNumbers`, every JavaScript number is bound as REAL. Otherwise whole numbers are bound as INTEGER.
    return bindParameters(this.parameters, parameters, { exactNumbers });
  }

  /** Runs a statement that returns no rows. The result has SQLite's counters if the statement may have set them. */
  execute(bound: BoundParameters): StatementResult {
    const run = () => this.statement.run(...(bound as SqlValue[]));
    const { changes, lastInsertRowid } = this.#runLimited === undefined ? run() : this.#runLimited(run);
    const { setsChanges, setsRowid } = this.counterUse;
    return {
      columns: noColumns,
      columnTypes: this.columnTypes as [],
      rows: noRows,
      changes: setsChanges === false ? 0 : Number(changes),
      lastInsertRowid: setsRowid === false ? 0n : (lastInsertRowid as bigint),
    };
  }

  /** Runs a statement to its end and returns its rows. @throws QuorateError RESULT_TOO_LARGE */
  fetch(bound: BoundParameters, integerType: IntegerType, limits: ResultLimits): readonly (readonly SqlValue[])[] {
    if (integerType !== this.#integerType) {
      this.statement.setReadBigInts(integerType === 'bigint');
      this.#integerType = integerType;
    }
    const collect = () => collectRows(this.statement, bound, limits);
    return this.#runLimited === undefined ? collect() : this.#runLimited(collect);
  }
}

/** Whether each row that conflicts with a new one is replaced. An upsert (`DO UPDATE`, `DO NOTHING`) keeps some of them. */
function isInsertOrReplace(sql: string, words: ReadonlySet<string>): boolean {
  const [first, second, third] = tokenize(sql).map(({ text }) => text);
  const isReplace = first === 'REPLACE' || (first === 'INSERT' && second === 'OR' && third === 'REPLACE');
  return isReplace && !words.has('DO');
}
