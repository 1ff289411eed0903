/**
 * Decides what happens to each pragma of a client: it is run, ignored, stored for that client's transactions, or refused. Clients share
 * connections, so a setting must never stay on one and affect others.
 */
import { QuorateError } from '../../errors/interface.ts';
import { isPragmaValueOn, type PragmaCall, parsePragma, pragmaOf, quoteString } from '../../sql-text/interface.ts';
import type { AutoVacuumMode, Statement, StatementResult, TransactionPragmas } from '../driver/types.ts';
import { autoVacuumModeOf } from '../files/auto-vacuum.ts';
import {
  type CheckpointMode,
  type CheckpointResult,
  highestPageCount,
  walSizeLimitBytes,
} from '../files/database-file.ts';

/**
 * What happens to a pragma.
 * - `query` only reads the content, and `status` only the state of the connection or the file.
 * - `stored` writes to the content, so it runs on the writer.
 * - `file` is maintenance of the file, which the writer does and may log; see `WriterPragmas` and `PrimaryRole`.
 * - `client` is stored for one client, and travels with its requests; see `ConnectionSettings`.
 * - `tuning` is accepted, and keeps its value: another one would change only speed, memory use, or durability that the log provides.
 * - `fixed` is refused unless it has its default value, because another one would change results.
 */
interface PragmaRule {
  readonly kind: 'query' | 'status' | 'stored' | 'file' | 'client' | 'tuning' | 'fixed';
  /** Whether SQLite returns the value when it is set. */
  readonly answers?: true;
  /** Whether it acts without an argument, instead of reading a value. */
  readonly isCommand?: true;
  /** Whether each schema has its own value, so that `temp.` names another one. */
  readonly isOfSchema?: true;
  /** For `fixed`: whether an argument is the default value. Default: it means "off". */
  readonly isDefault?: (argument: string) => boolean;
  /** For `fixed`: what to do instead. */
  readonly hint?: string;
}

const query: PragmaRule = { kind: 'query' };
const status: PragmaRule = { kind: 'status' };
const tuning: PragmaRule = { kind: 'tuning' };
const answeringTuning: PragmaRule = { kind: 'tuning', answers: true };
const never = () => false;

/** Every pragma of SQLite. A test compares the names with `PRAGMA pragma_list`. */
export const pragmaRules: ReadonlyMap<string, PragmaRule> = new Map(
  Object.entries<PragmaRule>({
    analysis_limit: answeringTuning,
    application_id: { kind: 'stored', isOfSchema: true },
    auto_vacuum: { kind: 'file', isOfSchema: true },
    automatic_index: tuning,
    busy_timeout: answeringTuning,
    cache_size: tuning,
    cache_spill: tuning,
    case_sensitive_like: {
      kind: 'fixed',
      hint: 'It would change LIKE for other clients. Use GLOB, or compare with = and substr().',
    },
    // This only finds a damaged page earlier.
    cell_size_check: tuning,
    checkpoint_fullfsync: tuning,
    collation_list: query,
    compile_options: query,
    count_changes: { kind: 'fixed', hint: 'The result of a statement already includes the number of changes.' },
    data_store_directory: { kind: 'fixed', isDefault: never, hint: 'Use absolute paths.' },
    data_version: status,
    database_list: status,
    default_cache_size: tuning,
    defer_foreign_keys: { kind: 'client' },
    empty_result_callbacks: { kind: 'fixed', hint: 'A result without rows has its columns anyway.' },
    encoding: {
      kind: 'fixed',
      isDefault: (argument) => /^utf-?8$/i.test(argument),
      hint: 'Text is always stored as UTF-8, which sorts differently from UTF-16. Remove the pragma.',
    },
    foreign_key_check: query,
    foreign_key_list: query,
    foreign_keys: { kind: 'client' },
    freelist_count: status,
    full_column_names: { kind: 'fixed', hint: 'Name the columns of a query with AS.' },
    fullfsync: tuning,
    function_list: query,
    hard_heap_limit: {
      kind: 'fixed',
      answers: true,
      isDefault: (argument) => integerOf(argument) <= 0,
      hint: 'It would also limit replication and other databases. Use soft_heap_limit, or the limits in docs/options.md.',
    },
    ignore_check_constraints: {
      kind: 'fixed',
      hint: 'CHECK constraints are always enforced. Drop the constraint, or fix the rows.',
    },
    incremental_vacuum: { kind: 'file', isCommand: true, isOfSchema: true },
    index_info: query,
    index_list: query,
    index_xinfo: query,
    integrity_check: query,
    journal_mode: answeringTuning,
    journal_size_limit: { kind: 'client', answers: true, isOfSchema: true },
    legacy_alter_table: { kind: 'client' },
    lock_proxy_file: { kind: 'fixed', isDefault: never, hint: 'Keep the database on a local disk.' },
    // As in SQLite, the answer tells whether the mode has changed. Only the drop-ins have a file of their own to lock.
    locking_mode: answeringTuning,
    max_page_count: { kind: 'client', answers: true, isOfSchema: true },
    mmap_size: answeringTuning,
    module_list: query,
    optimize: { kind: 'stored', isCommand: true },
    page_count: status,
    page_size: tuning,
    pragma_list: query,
    query_only: { kind: 'fixed', hint: 'Connect with a read-only user or token.' },
    quick_check: query,
    // This affects only connections with a shared cache.
    read_uncommitted: tuning,
    recursive_triggers: { kind: 'fixed', hint: 'Replicated databases do not support recursive triggers.' },
    reverse_unordered_selects: {
      kind: 'fixed',
      hint: 'It would change the order of rows for other clients. Use it in tests with a database in memory.',
    },
    schema_version: { kind: 'fixed', isDefault: never, hint: 'Keep the version of your schema in user_version.' },
    secure_delete: {
      kind: 'fixed',
      answers: true,
      isDefault: (argument) => !isPragmaValueOn(argument) && argument.toLowerCase() !== 'fast',
      hint: 'The transaction log keeps deleted values for a while. Encrypt the disk to protect them.',
    },
    short_column_names: { kind: 'fixed', isDefault: isPragmaValueOn, hint: 'Name the columns of a query with AS.' },
    shrink_memory: { kind: 'tuning', isCommand: true },
    soft_heap_limit: answeringTuning,
    synchronous: tuning,
    table_info: query,
    table_list: query,
    table_xinfo: query,
    temp_store: tuning,
    temp_store_directory: { kind: 'fixed', isDefault: never, hint: 'Set the variable SQLITE_TMPDIR instead.' },
    threads: answeringTuning,
    trusted_schema: { kind: 'client' },
    user_version: { kind: 'stored', isOfSchema: true },
    wal_autocheckpoint: answeringTuning,
    wal_checkpoint: { kind: 'file', isCommand: true, isOfSchema: true },
    writable_schema: { kind: 'fixed', hint: 'Change the schema with CREATE, ALTER and DROP instead.' },
  }),
);

/** Switches the triggers of the schema off for the rest of a transaction. Only in a database with several primaries. */
export const triggersPragma = 'quorate_triggers';

/** Those pragmas of a client that the writer runs as they are, inside its transaction. */
const transactionPragmas: ReadonlySet<string> = new Set(['defer_foreign_keys', 'legacy_alter_table']);

/** A statement without effect, because SQLite ignores unknown pragmas. */
export const noOpSql = 'PRAGMA _quorate_ignored';

/** A statement with the result of a pragma that has this value. */
export function answerSql(name: string, value: number | bigint): string {
  return `SELECT ${value} AS ${name}`;
}

/** The integer at the start of an argument, which SQLite also accepts in hexadecimal; 0 if there is none. */
export function integerOf(argument: string): number {
  const value = Number.parseInt(argument, /^0x/i.test(argument) ? 16 : 10) || 0;
  return Math.max(-Number.MAX_SAFE_INTEGER, Math.min(value, Number.MAX_SAFE_INTEGER));
}

/** Whether a pragma applies to the database, and not to TEMP tables or a schema that does not exist. */
export function isAboutMainFile({ name, schema = 'main' }: PragmaCall): boolean {
  return schema === 'main' || (schema === 'temp' && pragmaRules.get(name)?.isOfSchema !== true);
}

/** Whether a pragma changes neither content nor settings. */
export function isReadPragma({ name, argument }: PragmaCall): boolean {
  const kind = pragmaRules.get(name)?.kind;
  return kind === 'query' || kind === 'status' || (argument === null && name !== 'incremental_vacuum');
}

/** Whether the answer of a pragma depends on the content of the database. */
export function isContentPragma({ name }: PragmaCall): boolean {
  const kind = pragmaRules.get(name)?.kind;
  return kind === undefined || kind === 'query' || kind === 'stored' || name === 'schema_version';
}

/**
 * The statement to run for a client's pragma; one without effect for a setting that is ignored, or kept elsewhere.
 * @param writes whether it runs on the connection that writes
 * @throws QuorateError UNSUPPORTED_STATEMENT
 */
export function pragmaToRun(sql: string, { writes }: { readonly writes: boolean }): string {
  const call = parsePragma(sql);
  const rule = call && pragmaRules.get(call.name);
  // SQLite or the authorizer reports what is wrong.
  if (call === undefined || rule === undefined || !['main', 'temp'].includes(call.schema ?? 'main')) {
    return sql;
  }
  const { name, argument } = call;
  if (name === 'database_list') {
    return "SELECT seq, name, '' AS file FROM pragma_database_list";
  }
  if (name === 'table_list') {
    return tableListSql(call);
  }
  const onlyReads = argument === null && rule.isCommand !== true;
  return onlyReads ? sql : (replacementOf(call, rule, { writes }) ?? sql);
}

/** What runs instead of a pragma that would change something; undefined if it runs, or the authorizer refuses it. */
function replacementOf(
  call: PragmaCall,
  rule: PragmaRule,
  { writes }: { readonly writes: boolean },
): string | undefined {
  const { name, argument } = call;
  if (!isAboutMainFile(call) && (rule.kind === 'stored' || name === 'max_page_count')) {
    throw unsupportedPragma(`temp.${name}`, argument, 'Clients share the temp schema, so it keeps its settings.');
  }
  // The writer has done the maintenance of its file before, unless the statement is only described.
  const isDone = rule.kind === 'file' && (writes || !isAboutMainFile(call));
  if (isDone && name === 'wal_checkpoint') {
    return checkpointAnswerSql({ complete: true, walPages: -1, checkpointedPages: -1 });
  }
  const isKeptElsewhere = rule.kind === 'client' && !(writes && transactionPragmas.has(name));
  if (isDone || isKeptElsewhere || keepsItsValue(rule, argument ?? '')) {
    return rule.answers === true ? `PRAGMA ${name}` : noOpSql;
  }
  return undefined;
}

/** A statement with the result of `PRAGMA wal_checkpoint`. `busy` is 0 only if the file has all commits. */
export function checkpointAnswerSql({ complete, walPages, checkpointedPages }: CheckpointResult): string {
  return `SELECT ${Number(!complete)} AS busy, ${walPages} AS log, ${checkpointedPages} AS checkpointed`;
}

/** SQLite takes an unknown mode for PASSIVE. FULL differs from that only by waiting, which would stop all clients. */
export function checkpointModeOf({ argument }: PragmaCall): CheckpointMode {
  const mode = argument?.toLowerCase();
  return mode === 'noop' || mode === 'restart' || mode === 'truncate' ? mode : 'passive';
}

/** `PRAGMA schema.table_list(table)` without Quorate's internal tables. */
function tableListSql({ schema, argument: table }: PragmaCall): string {
  const conditions = [
    "name NOT GLOB '_quorate_*'",
    schema === undefined ? undefined : `schema = ${quoteString(schema)} COLLATE NOCASE`,
    table === null ? undefined : `name = ${quoteString(table)} COLLATE NOCASE`,
  ];
  return `SELECT * FROM pragma_table_list WHERE ${conditions.filter((condition) => condition !== undefined).join(' AND ')}`;
}

/** Whether a setting is accepted without effect. */
function keepsItsValue(
  { kind, isDefault = (value) => !isPragmaValueOn(value) }: PragmaRule,
  argument: string,
): boolean {
  return kind === 'tuning' || (kind === 'fixed' && isDefault(argument));
}

/**
 * The error for a pragma on a connection that writes, or undefined if it is allowed.
 * @param isMultiPrimary whether the database has several primaries
 */
export function pragmaRefusal(call: PragmaCall, { isMultiPrimary = false } = {}): QuorateError | undefined {
  const { name, argument } = call;
  const disablesTriggers = isMultiPrimary && name === triggersPragma && /^(0|off|no|false)$/i.test(argument ?? '');
  return disablesTriggers || pragmaRules.get(name)?.kind === 'stored' || transactionPragmas.has(name)
    ? undefined
    : readPragmaRefusal(call);
}

/** The error for a pragma on a read-only connection, or undefined if it is allowed. */
export function readPragmaRefusal({ name, argument }: PragmaCall): QuorateError | undefined {
  const rule = pragmaRules.get(name);
  const readsValue = rule !== undefined && argument === null && rule.isCommand !== true;
  if (readsValue || rule?.kind === 'query' || rule?.kind === 'status' || `PRAGMA ${name}` === noOpSql) {
    return undefined;
  }
  return unsupportedPragma(name, argument, rule?.hint ?? 'docs/clients.md lists the supported pragmas.');
}

function unsupportedPragma(name: string, argument: string | null, hint: string): QuorateError {
  const pragmaText = argument === null ? name : `${name} = ${argument}`;
  return new QuorateError('UNSUPPORTED_STATEMENT', `PRAGMA ${pragmaText} is not allowed`, {
    hint,
    details: { pragma: name },
  });
}

/** Whether a pragma is maintenance of the database file, which only the writer can do. */
export function isFileMaintenance(call: PragmaCall): boolean {
  const rule = pragmaRules.get(call.name);
  return rule?.kind === 'file' && (call.argument !== null || rule.isCommand === true) && isAboutMainFile(call);
}

/** Whether `ConnectionSettings` stores this pragma for the client's later transactions, and answers it. */
export function isClientScopedPragma(call: PragmaCall): boolean {
  return pragmaRules.get(call.name)?.kind === 'client' && isAboutMainFile(call);
}

/**
 * Whether a transaction runs with foreign keys. `PRAGMA foreign_keys` takes effect before the first other statement, because a
 * script for SQLite is not yet in a transaction there.
 * @param pragmas the client's settings before these statements
 */
export function enforcesForeignKeys(statements: readonly Statement[], pragmas: TransactionPragmas = {}): boolean {
  let enforces = pragmas.foreignKeys ?? true;
  for (const { sql } of statements) {
    const pragma = pragmaOf(sql);
    if (pragma === undefined) {
      break;
    }
    enforces = pragma.name === 'foreign_keys' && pragma.argument !== null ? isPragmaValueOn(pragma.argument) : enforces;
  }
  return enforces;
}

/**
 * Statements that set the pragmas inside a transaction. Without `foreign_keys`, which SQLite only accepts before the transaction.
 */
export function pragmaStatements({ legacyAlterTable, deferForeignKeys }: TransactionPragmas): readonly Statement[] {
  return [
    ...(legacyAlterTable === true ? [{ sql: 'PRAGMA legacy_alter_table = ON' }] : []),
    ...(deferForeignKeys === true ? [{ sql: 'PRAGMA defer_foreign_keys = ON' }] : []),
  ];
}

const foreignKeysIgnoredWarning =
  'PRAGMA foreign_keys = OFF has no effect inside a transaction: DROP TABLE still deletes rows that reference the table with ON DELETE CASCADE. ' +
  'Run the pragma before the transaction.';

/** Changing `temp_store` would drop the temporary triggers that capture changes, and let one client fill the memory of all. */
const tempStoreIgnoredWarning =
  'PRAGMA temp_store = MEMORY has no effect: temporary files are in SQLITE_TMPDIR or the temporary folder of the system, or else in the data directory.';

const lockingModeIgnoredWarning =
  'PRAGMA locking_mode = EXCLUSIVE has no effect, because clients share the database. To keep other writers out, use BEGIN IMMEDIATE.';

/** Many programs set these pragmas on every connection, so each thread gives a warning only once. */
const givenWarnings = new Set<string>();

/** The pragmas of one client. Clients share the writer's connection, which sets them for each transaction. */
export class ConnectionSettings {
  #foreignKeys: boolean;
  #legacyAlterTable: boolean;
  #deferForeignKeys: boolean;
  #trustedSchema: boolean;
  #maxPageCount: number;
  #journalSizeLimit: number;
  #autoVacuum: AutoVacuumMode | undefined;
  readonly #warn: (message: string) => void;

  /**
   * @param warn called with a message when a pragma has no effect in SQLite and rows may be lost
   * @param pragmas initial values
   */
  constructor(warn: (message: string) => void, pragmas: TransactionPragmas = {}) {
    this.#warn = warn;
    this.#foreignKeys = pragmas.foreignKeys ?? true;
    this.#legacyAlterTable = pragmas.legacyAlterTable ?? false;
    this.#deferForeignKeys = pragmas.deferForeignKeys ?? false;
    this.#trustedSchema = pragmas.trustedSchema ?? true;
    this.#maxPageCount = pragmas.maxPageCount ?? highestPageCount;
    this.#journalSizeLimit = pragmas.journalSizeLimit ?? -1;
    this.#autoVacuum = pragmas.autoVacuum;
  }

  get isDefault(): boolean {
    return !this.affectsStatements && !this.#limitsWal;
  }

  /** Whether a statement could have another effect without these settings. A client of a server cannot see the size of its WAL. */
  get affectsStatements(): boolean {
    const hasDefaultRules = this.#foreignKeys && !this.#legacyAlterTable && !this.#deferForeignKeys;
    const limitsPages = this.#maxPageCount < highestPageCount;
    return !hasDefaultRules || limitsPages || !this.#trustedSchema || this.#autoVacuum !== undefined;
  }

  /** The writer keeps to a limit of its own anyway. */
  get #limitsWal(): boolean {
    return this.#journalSizeLimit >= 0 && this.#journalSizeLimit < walSizeLimitBytes;
  }

  get trustsSchema(): boolean {
    return this.#trustedSchema;
  }

  /** A query with the settings that a reader needs, if other clients share it. */
  forSharedReader(statement: Statement): Statement {
    return this.#trustedSchema ? statement : { ...statement, distrustsSchema: true };
  }

  /** Pragmas for the next transaction of this client; undefined for the defaults. */
  get pragmas(): TransactionPragmas | undefined {
    return this.isDefault
      ? undefined
      : {
          foreignKeys: this.#foreignKeys,
          legacyAlterTable: this.#legacyAlterTable,
          deferForeignKeys: this.#deferForeignKeys,
          ...(this.#trustedSchema ? {} : { trustedSchema: false }),
          ...(this.#maxPageCount < highestPageCount ? { maxPageCount: this.#maxPageCount } : {}),
          ...(this.#limitsWal ? { journalSizeLimit: this.#journalSizeLimit } : {}),
          ...(this.#autoVacuum === undefined ? {} : { autoVacuum: this.#autoVacuum }),
        };
  }

  /** Returns the pragmas with which a whole transaction begins, and applies its own. */
  takePragmasFor(statements: readonly Statement[]): TransactionPragmas | undefined {
    const { pragmas } = this;
    this.applyPragmasOf(statements);
    // This tells the writer that a mode which these statements set is kept for a later VACUUM.
    return this.#autoVacuum === undefined ? pragmas : { ...pragmas, autoVacuum: this.#autoVacuum };
  }

  /** Applies the pragmas of a whole transaction. Those before its first and after its last statement count as outside it. */
  applyPragmasOf(statements: readonly Statement[]): void {
    if (statements.every(({ sql }) => pragmaOf(sql) === undefined)) {
      return this.transactionEnded();
    }
    const pragmas = statements.map(({ sql }) => pragmaOf(sql));
    const first = pragmas.indexOf(undefined);
    const last = pragmas.lastIndexOf(undefined);
    if (first >= 0) {
      this.transactionEnded();
    }
    for (const [index, pragma] of pragmas.entries()) {
      if (pragma !== undefined) {
        this.set(pragma, { inTransaction: index > first && index < last });
      }
    }
  }

  /** Stores the value of a pragma. Like SQLite, it ignores `foreign_keys` inside a transaction. */
  set(call: PragmaCall, { inTransaction }: { readonly inTransaction: boolean }): void {
    const { name, argument } = call;
    if (argument === null || !isAboutMainFile(call)) {
      return;
    }
    this.warnIfIgnored(call);
    if (name === 'foreign_keys' && !inTransaction) {
      this.#foreignKeys = isPragmaValueOn(argument);
    } else if (name === 'foreign_keys' && this.#foreignKeys && !isPragmaValueOn(argument)) {
      this.#warn(foreignKeysIgnoredWarning);
    } else if (name === 'legacy_alter_table') {
      this.#legacyAlterTable = isPragmaValueOn(argument);
    } else if (name === 'defer_foreign_keys' && !inTransaction) {
      this.#deferForeignKeys = isPragmaValueOn(argument);
    } else if (name === 'trusted_schema') {
      this.#trustedSchema = isPragmaValueOn(argument);
    } else if (name === 'max_page_count' && integerOf(argument) > 0) {
      this.#maxPageCount = Math.min(integerOf(argument), highestPageCount);
    } else if (name === 'journal_size_limit') {
      this.#journalSizeLimit = Math.max(-1, integerOf(argument));
    } else if (name === 'auto_vacuum') {
      this.#autoVacuum = autoVacuumModeOf(argument);
    }
  }

  /** Raises `max_page_count` to the pages that the database has, as SQLite does when it is set. */
  allowPages(pageCount: number): void {
    this.#maxPageCount = Math.max(this.#maxPageCount, pageCount);
  }

  /** Warns of an ignored pragma on which a program may rely. */
  warnIfIgnored(call: PragmaCall | undefined): void {
    const warning = call && warningAbout(call);
    if (warning !== undefined && !givenWarnings.has(warning)) {
      givenWarnings.add(warning);
      this.#warn(warning);
    }
  }

  /** The value of a pragma, as SQLite returns it. */
  valueOf(name: string): bigint {
    const values: Readonly<Record<string, boolean | number>> = {
      foreign_keys: this.#foreignKeys,
      legacy_alter_table: this.#legacyAlterTable,
      defer_foreign_keys: this.#deferForeignKeys,
      trusted_schema: this.#trustedSchema,
      max_page_count: this.#maxPageCount,
      journal_size_limit: this.#journalSizeLimit,
    };
    return BigInt(values[name] ?? 0);
  }

  /** SQLite's answer to one of these pragmas outside a transaction, without running a statement. */
  resultOfPragma(call: PragmaCall): StatementResult {
    const result = { changes: 0, lastInsertRowid: 0n };
    return returnsValue(call)
      ? { ...result, columns: [call.name], columnTypes: [null], rows: [[this.valueOf(call.name)]] }
      : { ...result, columns: [], columnTypes: [], rows: [] };
  }

  /** Call this when a transaction of this client has ended, which switches `defer_foreign_keys` off. */
  transactionEnded(): void {
    this.#deferForeignKeys = false;
  }
}

/** Whether the result of a setting is its value. */
export function returnsValue({ name, argument }: PragmaCall): boolean {
  return argument === null || pragmaRules.get(name)?.answers === true;
}

function warningAbout({ name, argument }: PragmaCall): string | undefined {
  if (name === 'locking_mode' && argument?.toLowerCase() === 'exclusive') {
    return lockingModeIgnoredWarning;
  }
  return name === 'temp_store' && /^(2|memory)$/i.test(argument ?? '') ? tempStoreIgnoredWarning : undefined;
}
