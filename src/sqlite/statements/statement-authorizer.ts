/**
 * Uses SQLite's authorizer callback to learn what a client's statement will read, write and call. It refuses what would reach Quorate's
 * internal objects, such as the TEMP triggers that capture changes for the log. It also refuses what cannot be replicated, because nothing
 * may be dropped silently (invariant I6).
 */
import { type DatabaseSync, type StatementSync, constants as sqlite } from 'node:sqlite';
import { QuorateError } from '../../errors/interface.ts';
import { foldCase, identifierOf, tokenize } from '../../sql-text/interface.ts';
import type { StatementKind } from '../driver/types.ts';
import { isClientScopedPragma, pragmaRefusal, triggersPragma } from '../sql/pragmas.ts';
import { isInternalName } from '../tables/internal-schema.ts';
import type { SchemaSnapshot } from '../tables/table-catalogue.ts';
import { internalFunctionNames } from './internal-functions.ts';
import { type FunctionReports, functionsOfStatement } from './reported-functions.ts';

/** Effects of a statement, recorded while SQLite prepares it. */
export type StatementEffects = Readonly<EffectsRecording>;

/** Collects what the authorizer reports about one statement. In the comments of the fields, "it" is that statement. */
class EffectsRecording implements FunctionReports {
  readonly appliesPragmas: boolean;
  /** Names of the tables in main whose rows it may change, including changes through triggers. */
  readonly writtenTables = new Set<string>();
  /** Those of `writtenTables` that triggers of the schema write to. */
  readonly writtenByTriggers = new Set<string>();
  /** It may insert rows, including rows of TEMP tables. */
  mayInsert = false;
  /** The table or view into which the statement itself inserts. */
  insertTarget: { readonly name: string; readonly isTemp: boolean } | undefined;
  /** It may change rows of TEMP tables. */
  writesTemp = false;
  /** Columns that it updates, in any table. */
  readonly updatedColumns = new Set<string>();
  /** The tables of columns that triggers of the schema may update, by `table.column`. */
  readonly updatedByTriggers = new Map<string, string>();
  /** Columns that it reads, in any table. */
  readonly readColumns = new Set<string>();
  /** Names of the functions that it calls, in lower case. They include those of its views and triggers, but not those of defaults. */
  functions: ReadonlySet<string> = new Set();
  readonly reportedFunctions: string[] = [];
  readonly contexts = new Set<string>();
  /** It contains a SELECT. */
  hasSelect = false;
  /** How often it mentions columns, including those of its triggers. */
  columnMentions = 0;
  /** It inserts and deletes no rows. */
  updatesOnly = true;
  /** Names of the tables that a schema change affects; their capture triggers must be removed first. */
  readonly alteredTables = new Set<string>();
  /** The table that `CREATE TABLE` creates. */
  createdTable: string | undefined;
  /** The table on which `CREATE INDEX` creates an index. */
  indexedTable: string | undefined;
  changesSchema = false;
  /** It creates something in the temp schema. */
  createsTemp = false;
  createsTrigger = false;
  /** Dropping a table drops its capture triggers; dropping one by name is refused. */
  droppedCaptureTrigger: string | undefined;
  /** Connecting a virtual table prepares writes to its shadow tables, which the statement itself does not contain. */
  writtenShadowTable: string | undefined;
  refusal: QuorateError | undefined;

  constructor({ appliesPragmas }: { readonly appliesPragmas: boolean }) {
    this.appliesPragmas = appliesPragmas;
  }

  /** The table that `CREATE TABLE … AS SELECT` creates. */
  get tableFromSelect(): string | undefined {
    return this.hasSelect ? this.createdTable : undefined;
  }

  /** It may fire triggers of the schema. This is also true if it only uses views or common table expressions. */
  get firesTriggers(): boolean {
    return this.contexts.size > 0;
  }

  /** How often it mentions columns and functions, including those of its triggers. */
  get columnAndFunctionMentions(): number {
    return this.columnMentions + this.reportedFunctions.filter((name) => this.functions.has(name)).length;
  }

  /** It may select different rows when it runs again. */
  get isVolatile(): boolean {
    return !this.functions.isDisjointFrom(volatileFunctions);
  }

  /** It calls optimize(), which rewrites the index of an FTS3 or FTS4 table, even in a SELECT. */
  get callsFtsOptimize(): boolean {
    return this.functions.has('optimize');
  }
}

/** The arguments of one call of the authorizer: https://www.sqlite.org/c3ref/set_authorizer.html */
interface AuthorizerCall {
  readonly code: number;
  readonly first: string | null;
  readonly second: string | null;
  readonly schema: string | null;
  readonly trigger: string | null;
}

const allowedModules = new Set(['fts3', 'fts4', 'fts5', 'fts5vocab', 'fts4aux', 'rtree', 'rtree_i32', 'geopoly']);

const schemaCodes = new Set<number>([
  sqlite.SQLITE_CREATE_INDEX,
  sqlite.SQLITE_CREATE_TABLE,
  sqlite.SQLITE_CREATE_TRIGGER,
  sqlite.SQLITE_CREATE_VIEW,
  sqlite.SQLITE_CREATE_VTABLE,
  sqlite.SQLITE_DROP_INDEX,
  sqlite.SQLITE_DROP_TABLE,
  sqlite.SQLITE_DROP_TRIGGER,
  sqlite.SQLITE_DROP_VIEW,
  sqlite.SQLITE_DROP_VTABLE,
  sqlite.SQLITE_ALTER_TABLE,
]);

/** Schema changes whose second argument is the affected table. */
const codesWithTableAsSecondArgument = new Set<number>([
  sqlite.SQLITE_CREATE_INDEX,
  sqlite.SQLITE_CREATE_TRIGGER,
  sqlite.SQLITE_ALTER_TABLE,
]);

const rowCodes = new Set<number>([sqlite.SQLITE_INSERT, sqlite.SQLITE_UPDATE, sqlite.SQLITE_DELETE]);

const volatileFunctions = new Set(['random', 'randomblob', 'changes', 'total_changes']);

function unsupportedError(message: string, hint: string): QuorateError {
  return new QuorateError('UNSUPPORTED_STATEMENT', message, { hint });
}

/**
 * Records the effects of client statements while SQLite prepares them, and refuses what cannot be replicated before it takes
 * effect (some pragmas do so during preparation).
 *
 * The callback is always set and does nothing outside `prepare`: setting it makes SQLite prepare all cached statements again,
 * which costs ten times more.
 */
export class StatementAuthorizer {
  readonly #db: DatabaseSync;
  readonly #schema: () => SchemaSnapshot;
  /**
   * Names of the pragmas that have changed the connection since the last reset. SQLite applies them while it prepares them.
   */
  readonly appliedPragmas = new Set<string>();
  /** Further rules for each prepared statement; see `WriterFunctions.check`. @throws QuorateError to refuse it */
  checkFunctions: (sql: string, effects: StatementEffects) => void = () => {};
  #recording: EffectsRecording | undefined;

  constructor(db: DatabaseSync, schema: () => SchemaSnapshot) {
    this.#db = db;
    this.#schema = schema;
    db.setAuthorizer((code, first, second, schemaName, trigger) => {
      if (revealsPath(code, first, second, { isClientStatement: this.#recording !== undefined })) {
        return sqlite.SQLITE_IGNORE;
      }
      return this.#recording === undefined
        ? sqlite.SQLITE_OK
        : this.#authorize(this.#recording, { code, first, second, schema: schemaName, trigger });
    });
  }

  /**
   * Prepares a statement.
   * @param appliesPragmas false: pragmas that would change the connection have no effect
   * @throws QuorateError UNSUPPORTED_STATEMENT, or an error of SQLite
   */
  prepare(
    sql: string,
    { appliesPragmas }: { readonly appliesPragmas: boolean },
  ): { statement: StatementSync; effects: StatementEffects } {
    const recording = new EffectsRecording({ appliesPragmas });
    this.#recording = recording;
    try {
      const statement = this.#db.prepare(sql);
      recording.refusal = refusalAfterPrepare(sql, recording);
      if (recording.refusal !== undefined) {
        throw recording.refusal;
      }
      // The next steps can run statements of their own, which are no effects of this one.
      this.#recording = undefined;
      recording.functions = functionsOfStatement(this.#db, sql, recording);
      this.checkFunctions(sql, recording);
      return { statement, effects: recording };
    } catch (error) {
      throw recording.refusal ?? error;
    } finally {
      this.#recording = undefined;
    }
  }

  /** Switches off the pragmas that statements have applied since the last reset, except `foreign_keys`, which each batch sets. */
  resetPragmas(): void {
    for (const name of this.appliedPragmas) {
      if (name !== 'foreign_keys') {
        this.#db.exec(`PRAGMA ${name} = OFF`);
      }
    }
    this.appliedPragmas.clear();
  }

  #authorize(recording: EffectsRecording, action: AuthorizerCall): number {
    if (action.trigger !== null && isInternalName(action.trigger)) {
      return sqlite.SQLITE_OK;
    }
    const refusal = this.#refusalOf(action) ?? this.#shadowRefusal(action);
    if (refusal !== undefined) {
      recording.refusal ??= refusal;
      return sqlite.SQLITE_DENY;
    }
    const pragma = { name: (action.first ?? '').toLowerCase(), argument: action.second };
    // These pragmas hold for one client's transaction, such as `defer_foreign_keys`. `triggersPragma` switches triggers off.
    const isSetting = isClientScopedPragma(pragma) || pragma.name === triggersPragma;
    if (action.code === sqlite.SQLITE_PRAGMA && pragma.argument !== null && isSetting) {
      if (!recording.appliesPragmas) {
        return sqlite.SQLITE_IGNORE;
      }
      this.appliedPragmas.add(pragma.name);
    }
    this.#recordEffects(recording, action);
    return sqlite.SQLITE_OK;
  }

  /** Refuses writes to shadow tables through triggers or views. The virtual table itself writes to them directly. */
  #shadowRefusal({ code, first, second, schema, trigger }: AuthorizerCall): QuorateError | undefined {
    const writes = rowCodes.has(code) && trigger !== null && schema === 'main';
    const table = writes ? first : codesWithTableAsSecondArgument.has(code) ? second : null;
    return table !== null && this.#schema().tables.get(table)?.kind === 'shadow' ? shadowRefusal(table) : undefined;
  }

  #recordEffects(recording: EffectsRecording, action: AuthorizerCall): void {
    const { code, first, second, schema, trigger } = action;
    if (trigger !== null) {
      recording.contexts.add(trigger);
    }
    recording.mayInsert ||= code === sqlite.SQLITE_INSERT;
    this.#recordTarget(recording, action);
    recording.columnMentions += code === sqlite.SQLITE_READ ? 1 : 0;
    if (schema === 'temp' || (code === sqlite.SQLITE_ALTER_TABLE && first === 'temp')) {
      recordTempChange(recording, code, first as string);
    } else if (schemaCodes.has(code)) {
      recording.changesSchema = true;
      this.#recordSchemaChange(recording, code, first, second);
    } else if (rowCodes.has(code) && schema === 'main') {
      this.#recordRowChange(recording, action);
    } else if (code === sqlite.SQLITE_SELECT) {
      recording.hasSelect = true;
    } else if (code === sqlite.SQLITE_READ) {
      recording.readColumns.add(second as string);
    } else if (code === sqlite.SQLITE_FUNCTION) {
      recording.reportedFunctions.push(foldCase(second as string));
    }
  }

  /**
   * Records the target of an INSERT, and writes to TEMP tables. Shadow tables are no targets: SQLite reports writes to them whenever it
   * connects a virtual table.
   */
  #recordTarget(recording: EffectsRecording, { code, first, schema, trigger }: AuthorizerCall): void {
    const name = first as string;
    const isTemp = schema === 'temp';
    recording.writesTemp ||= isTemp && rowCodes.has(code);
    if (
      code === sqlite.SQLITE_INSERT &&
      trigger === null &&
      (isTemp || this.#schema().tables.get(name)?.kind !== 'shadow')
    ) {
      recording.insertTarget ??= { name, isTemp };
    }
  }

  #recordRowChange(recording: EffectsRecording, { code, first, second, trigger }: AuthorizerCall): void {
    const table = first as string;
    if (this.#schema().tables.get(table)?.kind === 'shadow') {
      recording.writtenShadowTable ??= table;
    }
    recording.writtenTables.add(table);
    if (trigger !== null) {
      recording.writtenByTriggers.add(table);
    }
    recording.updatesOnly &&= code === sqlite.SQLITE_UPDATE;
    if (code === sqlite.SQLITE_UPDATE) {
      recording.updatedColumns.add(second as string);
      if (trigger !== null) {
        recording.updatedByTriggers.set(`${table}.${second}`, table);
      }
    }
  }

  #recordSchemaChange(recording: EffectsRecording, code: number, first: string | null, second: string | null): void {
    if (code === sqlite.SQLITE_CREATE_TABLE) {
      recording.createdTable = first as string;
    } else if (code === sqlite.SQLITE_CREATE_INDEX) {
      recording.indexedTable = second as string;
    } else if (code === sqlite.SQLITE_CREATE_TRIGGER) {
      recording.createsTrigger = true;
    } else if (code === sqlite.SQLITE_DROP_TABLE) {
      recording.alteredTables.add(first as string);
    } else if (code === sqlite.SQLITE_ALTER_TABLE) {
      recording.alteredTables.add(second as string);
    }
  }

  #refusalOf({ code, first, second, schema }: AuthorizerCall): QuorateError | undefined {
    switch (code) {
      case sqlite.SQLITE_PRAGMA:
        return pragmaRefusal(
          { name: (first as string).toLowerCase(), argument: second },
          { isMultiPrimary: this.#schema().tables.has('quorate_members') },
        );
      case sqlite.SQLITE_ATTACH:
      case sqlite.SQLITE_DETACH:
        return unsupportedError(
          'ATTACH and DETACH are not allowed',
          'Open the other database separately, or import it.',
        );
      case sqlite.SQLITE_CREATE_TEMP_TRIGGER:
        return tempTriggerRefusal();
      case sqlite.SQLITE_CREATE_VTABLE:
        return moduleRefusal(second as string) ?? reservedNameRefusal(first as string) ?? tempRefusal(schema);
      case sqlite.SQLITE_FUNCTION:
      case sqlite.SQLITE_READ:
        return readRefusal(code, first, second);
      case sqlite.SQLITE_SELECT:
      case sqlite.SQLITE_TRANSACTION:
      case sqlite.SQLITE_ANALYZE:
      case sqlite.SQLITE_REINDEX:
      case sqlite.SQLITE_DROP_TEMP_TRIGGER:
        return undefined;
      case sqlite.SQLITE_ALTER_TABLE:
        return reservedNameRefusal(second as string);
      case sqlite.SQLITE_CREATE_TRIGGER:
      case sqlite.SQLITE_CREATE_INDEX:
        return reservedNameRefusal(first as string) ?? reservedNameRefusal(second as string);
      default:
        return reservedNameRefusal(first ?? '');
    }
  }
}

/** Records changes in the temp schema. Creating any object there adds a row to its schema table. */
function recordTempChange(recording: EffectsRecording, code: number, name: string): void {
  if (code === sqlite.SQLITE_DROP_TEMP_TRIGGER) {
    recording.droppedCaptureTrigger = name;
  } else if (code === sqlite.SQLITE_INSERT && /^sqlite_(temp_)?master$/.test(name)) {
    recording.createsTemp = true;
  }
}

function shadowRefusal(table: string): QuorateError {
  return unsupportedError(`table ${table} belongs to a virtual table`, 'Use the virtual table itself.');
}

function tempTriggerRefusal(): QuorateError {
  return unsupportedError('TEMP triggers are not allowed', 'Create an ordinary trigger, which is replicated.');
}

function tempRefusal(schema: string | null): QuorateError | undefined {
  return schema === 'temp'
    ? unsupportedError(
        'TEMP virtual tables are not allowed',
        'Create an ordinary virtual table, and drop it afterwards.',
      )
    : undefined;
}

/** Refusals that need the complete recording. */
function refusalAfterPrepare(sql: string, recording: EffectsRecording): QuorateError | undefined {
  const { droppedCaptureTrigger, writtenShadowTable, alteredTables } = recording;
  if (recording.createsTrigger && recording.createsTemp) {
    return tempTriggerRefusal();
  }
  if (droppedCaptureTrigger !== undefined && alteredTables.size === 0) {
    return reservedNameRefusal(droppedCaptureTrigger);
  }
  return writtenShadowTable !== undefined && mentionsTable(sql, writtenShadowTable)
    ? shadowRefusal(writtenShadowTable)
    : undefined;
}

/** Whether a statement contains the name of a table, in any quotes. */
function mentionsTable(sql: string, table: string): boolean {
  const name = table.toLowerCase();
  return tokenize(sql).some((token) => identifierOf(sql, token).toLowerCase() === name);
}

/** The error for a reserved name, or undefined if it is allowed. */
export function reservedNameRefusal(name: string): QuorateError | undefined {
  return isInternalName(name)
    ? unsupportedError(`the name ${name} is reserved`, 'Choose a name that does not start with _quorate_.')
    : undefined;
}

/**
 * Whether SQLite is about to reveal the path of the database file. If the authorizer returns IGNORE, SQLite returns NULL instead,
 * also in a view and when it prepares a statement again.
 * @param isClientStatement whether a client's statement is being prepared; the table of the pragma runs the pragma itself
 */
export function revealsPath(
  code: number,
  first: string | null,
  second: string | null,
  { isClientStatement }: { readonly isClientStatement: boolean },
): boolean {
  return code === sqlite.SQLITE_PRAGMA
    ? isClientStatement && first?.toLowerCase() === 'database_list'
    : code === sqlite.SQLITE_READ && second === 'file' && first?.toLowerCase() === 'pragma_database_list';
}

/**
 * The error for reading a table or calling a function, or undefined if it is allowed. The arguments are those of an authorizer.
 */
export function readRefusal(code: number, first: string | null, second: string | null): QuorateError | undefined {
  switch (code) {
    case sqlite.SQLITE_READ:
      // The only pragma that writes and has a table-valued function.
      return first?.toLowerCase() === 'pragma_optimize'
        ? unsupportedError(
            'pragma_optimize is not allowed in a query, because it writes',
            'Run PRAGMA optimize as a statement.',
          )
        : reservedNameRefusal(first ?? '');
    case sqlite.SQLITE_FUNCTION:
      return functionRefusal(second ?? '');
    default:
      return undefined;
  }
}

/** The error for virtual tables of a module, or undefined if they are allowed. */
export function moduleRefusal(module: string): QuorateError | undefined {
  return allowedModules.has(module.toLowerCase())
    ? undefined
    : unsupportedError(
        `virtual tables of module ${module} cannot be replicated`,
        `Use one of ${[...allowedModules].join(', ')}.`,
      );
}

function functionRefusal(name: string): QuorateError | undefined {
  if (internalFunctionNames.has(name)) {
    return reservedNameRefusal(name);
  }
  return name === 'load_extension'
    ? unsupportedError('load_extension is not allowed', 'Replication does not support extensions.')
    : undefined;
}

/** An internal name anywhere in a statement, but not as the end of a longer name. */
const internalNamePattern = /(?<![A-Za-z0-9_$\u0080-\uFFFF])_quorate_[A-Za-z0-9_$]*/i;

/** A string that SQLite would accept as a name where one is expected. */
const nameLikeStringPattern = /^'[A-Za-z0-9_$]+'$/;

/**
 * Refuses statements that use internal names. The authorizer alone does not see all of them: SQLite does not call it for foreign
 * keys to an internal table, the content table of a full-text index or the functions of a new DEFAULT, and it cannot distinguish a
 * common table expression from a trigger with the same name.
 * @throws QuorateError UNSUPPORTED_STATEMENT
 */
export function refuseInternalNames(sql: string, kind: StatementKind): void {
  const found = internalNamePattern.exec(sql)?.[0];
  if (found === undefined) {
    return;
  }
  // In schema statements, any mention is refused: they are permanent, and the arguments of virtual tables cannot be parsed here.
  const refusal = kind === 'schema' ? reservedNameRefusal(found) : reservedNameRefusal(internalNameIn(sql) ?? '');
  if (refusal !== undefined) {
    throw refusal;
  }
}

/** A table or view with such a name would hide the function that replication uses to read the schema. */
const schemaFunctionPattern = /^pragma_(table|index|foreign_key)_/i;

/** Tokens before the name of a table or view that is created or renamed. */
const keywordsBeforeNewName = new Set(['TABLE', 'VIEW', 'EXISTS', 'TO']);

/** @throws QuorateError UNSUPPORTED_STATEMENT for a schema statement that uses such a name for a table or view */
export function refuseNamesOfPragmaFunctions(sql: string): void {
  const tokens = /pragma_/i.test(sql) ? tokenize(sql) : [];
  const name = tokens.find((token, i) => {
    const before = tokens[i - 1]?.text === '.' ? i - 3 : i - 1;
    return (
      keywordsBeforeNewName.has(tokens[before]?.text ?? '') && schemaFunctionPattern.test(identifierOf(sql, token))
    );
  });
  if (name !== undefined) {
    throw new QuorateError(
      'UNSUPPORTED_STATEMENT',
      `the name ${identifierOf(sql, name)} would hide an SQLite function`,
      {
        hint: 'Choose a name that does not start with pragma_.',
      },
    );
  }
}

/** An internal name among the tokens; longer strings are data. */
function internalNameIn(sql: string): string | undefined {
  return tokenize(sql)
    .filter(
      ({ kind, text }) =>
        kind === 'word' || kind === 'quoted' || (kind === 'string' && nameLikeStringPattern.test(text)),
    )
    .map((token) => identifierOf(sql, token))
    .find(isInternalName);
}
