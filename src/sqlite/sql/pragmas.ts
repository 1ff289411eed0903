/**
 * Decides what happens to each pragma of a client: it is run, ignored, stored for that client's transactions, or refused. Clients share
 * connections, so a setting must never stay on one and affect others.
 */
import { QuorateError } from '../../errors/interface.ts';
import { isPragmaValueOn, type PragmaCall, parsePragma, pragmaOf, quoteString } from '../../sql-text/interface.ts';
import type { Statement, StatementResult, TransactionPragmas } from '../driver/types.ts';

/** Pragmas that only read, with or without an argument. */
const readOnlyPragmas = new Set([
  'collation_list',
  'compile_options',
  'data_version',
  'database_list',
  'foreign_key_check',
  'foreign_key_list',
  'freelist_count',
  'function_list',
  'index_info',
  'index_list',
  'index_xinfo',
  'integrity_check',
  'module_list',
  'page_count',
  'pragma_list',
  'quick_check',
  'table_info',
  'table_list',
  'table_xinfo',
]);

/** Pragmas that the writer sets for one client's transaction. Readers ignore them, since they write nothing. */
const clientScopedPragmas = new Set(['defer_foreign_keys', 'foreign_keys', 'legacy_alter_table']);

/** Switches the triggers of the schema off for the rest of a transaction. Only in a database with several primaries. */
export const triggersPragma = 'quorate_triggers';

/** Pragmas that write to the database file, so they run on the writer. */
const persistentPragmas = new Set(['application_id', 'optimize', 'user_version']);

/**
 * Accepted and ignored: they tune a connection that clients share, request durability that the transaction log already provides,
 * or have no effect on an existing database.
 */
const ignoredPragmas = new Set([
  'auto_vacuum',
  'automatic_index',
  'cache_size',
  'cache_spill',
  'cell_size_check',
  'checkpoint_fullfsync',
  'default_cache_size',
  'encoding',
  'fullfsync',
  'incremental_vacuum',
  'page_size',
  'read_uncommitted',
  'reverse_unordered_selects',
  'shrink_memory',
  'synchronous',
  'temp_store',
  'trusted_schema',
]);

/** Pragmas whose argument is ignored. They run without it, so that the client gets their current value. */
const reportOnlyPragmas = new Set([
  'analysis_limit',
  'busy_timeout',
  'hard_heap_limit',
  'journal_mode',
  'journal_size_limit',
  'locking_mode',
  'max_page_count',
  'mmap_size',
  'soft_heap_limit',
  'threads',
  'wal_autocheckpoint',
]);

/** Settings that would change the behaviour or results of statements, with a hint why they keep their default value. */
const fixedPragmaHints: Readonly<Record<string, string>> = {
  case_sensitive_like: 'It would change LIKE for other clients. Use GLOB, or compare with = and substr().',
  count_changes: 'The result of a statement already includes the number of changes.',
  full_column_names: 'Name the columns of a query with AS.',
  ignore_check_constraints: 'CHECK constraints are always enforced. Drop the constraint, or fix the rows.',
  query_only: 'Connect with a read-only user or token.',
  recursive_triggers: 'Replicated databases do not support recursive triggers.',
  secure_delete: 'The transaction log keeps deleted values for a while. Encrypt the disk to protect them.',
  writable_schema: 'Change the schema with CREATE, ALTER and DROP instead.',
};

/** Deprecated settings, which can only be read. */
const deprecatedPragmas = new Set(['empty_result_callbacks', 'short_column_names', 'temp_store_directory']);

/** A statement without effect, because SQLite ignores unknown pragmas. */
const noOpSql = 'PRAGMA _quorate_ignored';

/** Whether a pragma changes neither content nor settings. */
export function isReadPragma({ name, argument }: PragmaCall): boolean {
  return readOnlyPragmas.has(name) || argument === null;
}

/** Read-only pragmas about the connection or the file, not about the content. */
const connectionPragmas = new Set(['data_version', 'database_list', 'freelist_count', 'page_count', 'wal_checkpoint']);

/** Whether the answer of a pragma depends on the content of the database. */
export function isContentPragma({ name }: PragmaCall): boolean {
  const others = [connectionPragmas, deprecatedPragmas, clientScopedPragmas, ignoredPragmas, reportOnlyPragmas];
  return !Object.hasOwn(fixedPragmaHints, name) && !others.some((names) => names.has(name));
}

/**
 * The statement to run for a client's pragma; one without effect for an ignored setting.
 * @param writes whether it runs on the connection that writes
 */
export function pragmaToRun(sql: string, { writes }: { readonly writes: boolean }): string {
  const call = parsePragma(sql);
  if (call === undefined) {
    return sql;
  }
  const { name, argument } = call;
  if (name === 'wal_checkpoint') {
    return 'SELECT 0 AS busy, 0 AS log, 0 AS checkpointed';
  }
  if (name === 'database_list') {
    return "SELECT seq, name, '' AS file FROM pragma_database_list";
  }
  if (name === 'table_list') {
    return tableListSql(call);
  }
  if (reportOnlyPragmas.has(name)) {
    return `PRAGMA ${name}`;
  }
  const changesSetting = argument !== null || name === 'incremental_vacuum' || name === 'shrink_memory';
  const isIgnored =
    ignoredPragmas.has(name) ||
    setsFixedPragmaToDefault(call) ||
    (clientScopedPragmas.has(name) && (!writes || name === 'foreign_keys'));
  return changesSetting && isIgnored ? noOpSql : sql;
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

/** Whether a fixed setting is set to the value that it already has. */
function setsFixedPragmaToDefault({ name, argument }: PragmaCall): boolean {
  return Object.hasOwn(fixedPragmaHints, name) && isOff(argument);
}

function isOff(argument: string | null): boolean {
  return /^(0|off|no|false|reset)$/i.test(argument ?? '');
}

/**
 * The error for a pragma on a connection that writes, or undefined if it is allowed.
 * @param isMultiPrimary whether the database has several primaries
 */
export function pragmaRefusal(call: PragmaCall, { isMultiPrimary = false } = {}): QuorateError | undefined {
  const { name, argument } = call;
  const disablesTriggers = isMultiPrimary && name === triggersPragma && isOff(argument);
  return disablesTriggers || persistentPragmas.has(name) || (clientScopedPragmas.has(name) && name !== 'foreign_keys')
    ? undefined
    : readPragmaRefusal(call);
}

/** The error for a pragma on a read-only connection, or undefined if it is allowed. */
export function readPragmaRefusal(call: PragmaCall): QuorateError | undefined {
  const { name, argument } = call;
  if (readOnlyPragmas.has(name) || `PRAGMA ${name}` === noOpSql || (argument === null && isReadableSetting(name))) {
    return undefined;
  }
  const pragmaText = argument === null ? name : `${name} = ${argument}`;
  return new QuorateError('UNSUPPORTED_STATEMENT', `PRAGMA ${pragmaText} is not allowed`, {
    hint: Object.hasOwn(fixedPragmaHints, name)
      ? fixedPragmaHints[name]
      : 'docs/clients.md lists the supported pragmas.',
    details: { pragma: name },
  });
}

/** Whether the value of a setting can be read; `optimize` writes. */
function isReadableSetting(name: string): boolean {
  const settings = [clientScopedPragmas, deprecatedPragmas, ignoredPragmas, reportOnlyPragmas];
  const isStored = name === 'schema_version' || (persistentPragmas.has(name) && name !== 'optimize');
  return isStored || Object.hasOwn(fixedPragmaHints, name) || settings.some((names) => names.has(name));
}

/** Whether `ConnectionSettings` stores this pragma for the client's later transactions. */
export function isClientScopedPragma({ name }: PragmaCall): boolean {
  return clientScopedPragmas.has(name);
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

/** Many programs set `temp_store` on every connection, so each thread warns only once. */
let hasWarnedOfTempStore = false;

/** The pragmas of one client. Clients share the writer's connection, which sets them for each transaction. */
export class ConnectionSettings {
  #foreignKeys: boolean;
  #legacyAlterTable: boolean;
  #deferForeignKeys: boolean;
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
  }

  get isDefault(): boolean {
    return this.#foreignKeys && !this.#legacyAlterTable && !this.#deferForeignKeys;
  }

  /** Pragmas for the next transaction of this client; undefined for the defaults. */
  get pragmas(): TransactionPragmas | undefined {
    return this.isDefault
      ? undefined
      : {
          foreignKeys: this.#foreignKeys,
          legacyAlterTable: this.#legacyAlterTable,
          deferForeignKeys: this.#deferForeignKeys,
        };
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
  set({ name, argument }: PragmaCall, { inTransaction }: { readonly inTransaction: boolean }): void {
    if (argument === null) {
      return;
    }
    this.warnIfIgnored({ name, argument });
    if (name === 'foreign_keys' && !inTransaction) {
      this.#foreignKeys = isPragmaValueOn(argument);
    } else if (name === 'foreign_keys' && this.#foreignKeys && !isPragmaValueOn(argument)) {
      this.#warn(foreignKeysIgnoredWarning);
    } else if (name === 'legacy_alter_table') {
      this.#legacyAlterTable = isPragmaValueOn(argument);
    } else if (name === 'defer_foreign_keys' && !inTransaction) {
      this.#deferForeignKeys = isPragmaValueOn(argument);
    }
  }

  /** Warns of an ignored pragma on which a program may rely. */
  warnIfIgnored(call: PragmaCall | undefined): void {
    if (call?.name === 'temp_store' && /^(2|memory)$/i.test(call.argument ?? '') && !hasWarnedOfTempStore) {
      hasWarnedOfTempStore = true;
      this.#warn(tempStoreIgnoredWarning);
    }
  }

  /** The value of a pragma, as SQLite returns it. */
  valueOf(name: string): bigint {
    const values = new Map([
      ['foreign_keys', this.#foreignKeys],
      ['legacy_alter_table', this.#legacyAlterTable],
      ['defer_foreign_keys', this.#deferForeignKeys],
    ]);
    return values.get(name) === true ? 1n : 0n;
  }

  /** SQLite's answer to one of these pragmas outside a transaction, without running a statement. */
  resultOfPragma({ name, argument }: PragmaCall): StatementResult {
    const result = { changes: 0, lastInsertRowid: 0n };
    return argument === null
      ? { ...result, columns: [name], columnTypes: [null], rows: [[this.valueOf(name)]] }
      : { ...result, columns: [], columnTypes: [], rows: [] };
  }

  /** Call this when a transaction of this client has ended, which switches `defer_foreign_keys` off. */
  transactionEnded(): void {
    this.#deferForeignKeys = false;
  }
}
