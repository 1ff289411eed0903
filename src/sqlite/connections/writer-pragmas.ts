/**
 * Gives effect to those pragmas of a client that cannot simply run on the writer's connection, because other clients share it or replicas
 * must learn of them.
 */
import type { DatabaseSync } from 'node:sqlite';
import { QuorateError } from '../../errors/interface.ts';
import { isPragmaValueOn, type PragmaCall, pragmaOf, singleStatement } from '../../sql-text/interface.ts';
import type { ClientTransaction } from '../capture/client-transaction.ts';
import { calledFunctions } from '../driver/program-functions.ts';
import { soundexName } from '../driver/soundex.ts';
import type { Statement, TransactionPragmas } from '../driver/types.ts';
import { autoVacuumChange, autoVacuumModeOf, autoVacuumModes, readAutoVacuumMode } from '../files/auto-vacuum.ts';
import type { WritingConnection } from '../files/writing-connection.ts';
import { answerSql, integerOf, isAboutMainFile } from '../sql/pragmas.ts';
import type { DatabaseSizeLimit } from '../statements/resource-limits.ts';
import type { SchemaSnapshot, TableCatalogue } from '../tables/table-catalogue.ts';
import { vectorFunctionNames } from '../vectors/vector-functions.ts';

interface WriterPragmasOptions {
  readonly db: DatabaseSync;
  readonly catalogue: TableCatalogue;
  readonly sizeLimit: DatabaseSizeLimit;
  readonly wal: Pick<WritingConnection, 'limitWal'>;
  readonly isMultiPrimary: boolean;
  /** Runs work that a client or a time limit may interrupt. */
  readonly interruptibly: (work: () => void) => void;
}

/** https://www.sqlite.org/rescode.html#locked */
const lockedCode = 6;

const ownFunctionNames: ReadonlySet<string> = new Set([...vectorFunctionNames, soundexName]);

export class WriterPragmas {
  readonly #options: WriterPragmasOptions;
  /** A change makes SQLite prepare all statements again, so the value stays until a transaction needs the other one. */
  #trustsSchema = true;
  #clientTrustsSchema = true;
  #schemaWithoutOwnFunctions: SchemaSnapshot | undefined;
  /** `journal_size_limit` of the current client. */
  #walLimitBytes = -1;

  constructor(options: WriterPragmasOptions) {
    this.#options = options;
  }

  /** Call this when a client transaction begins. */
  begin(pragmas: TransactionPragmas | undefined): void {
    this.#options.sizeLimit.enable(pragmas?.maxPageCount);
    this.#limitWal(pragmas?.journalSizeLimit ?? -1);
    this.#clientTrustsSchema = pragmas?.trustedSchema ?? true;
    if (this.#clientTrustsSchema) {
      this.trustSchema({ isTrusted: true });
    }
  }

  /** Gives a statement its effect if it is one of these pragmas. Returns the statement that produces its result. */
  apply(client: ClientTransaction, statement: Statement): Statement {
    const call = pragmaOf(statement.sql) && pragmaOf(singleStatement(statement.sql));
    if (call === undefined) {
      this.trustSchema({ isTrusted: this.#clientTrustsSchema });
      return statement;
    }
    const sql = isAboutMainFile(call) ? this.#apply(client, call) : undefined;
    return sql === undefined ? statement : { ...statement, sql };
  }

  /** Returns the SQL for the result, unless that of `pragmaToRun` will do. */
  #apply(client: ClientTransaction, { name, argument }: PragmaCall): string | undefined {
    if (name === 'wal_checkpoint') {
      throw new QuorateError('SQL_ERROR', 'database table is locked', {
        hint: 'A checkpoint cannot run inside a transaction. Send it as a single statement, or first in a script.',
        details: { sqliteErrorNumber: lockedCode },
      });
    }
    if (name === 'incremental_vacuum') {
      this.#releasePages(client, integerOf(argument ?? '0'));
      return undefined;
    }
    if (name === 'journal_size_limit') {
      this.#limitWal(argument === null ? this.#walLimitBytes : Math.max(-1, integerOf(argument)));
      return answerSql(name, this.#walLimitBytes);
    }
    if (argument === null) {
      return name === 'trusted_schema' ? answerSql(name, Number(this.#clientTrustsSchema)) : undefined;
    }
    switch (name) {
      case 'auto_vacuum':
        this.#setAutoVacuum(client, argument);
        return undefined;
      case 'max_page_count':
        if (integerOf(argument) > 0) {
          this.#options.sizeLimit.enable(integerOf(argument));
        }
        return 'PRAGMA max_page_count';
      case 'trusted_schema':
        this.#clientTrustsSchema = isPragmaValueOn(argument);
        return undefined;
      default:
        return undefined;
    }
  }

  #limitWal(bytes: number): void {
    this.#walLimitBytes = bytes;
    if (bytes >= 0) {
      this.#options.wal.limitWal(bytes);
    }
  }

  /** Replicas must hear of it even if nothing was free here, because they have other pages. */
  #releasePages(client: ClientTransaction, count: number): void {
    const { db, interruptibly } = this.#options;
    if (readAutoVacuumMode(db) === autoVacuumModes.incremental) {
      client.logsFreePages = true;
      interruptibly(() => db.exec(`PRAGMA main.incremental_vacuum(${count})`));
    }
  }

  #setAutoVacuum(client: ClientTransaction, argument: string): void {
    const { db } = this.#options;
    const mode = autoVacuumModeOf(argument);
    const change = autoVacuumChange(db, mode);
    if (change === 'rebuild') {
      throw new QuorateError('UNSUPPORTED_STATEMENT', 'cannot set auto_vacuum of a new database within a transaction', {
        hint: 'Run the pragma before the transaction begins.',
      });
    }
    if (change === 'switch') {
      client.logsAutoVacuum = true;
      db.exec(`PRAGMA main.auto_vacuum = ${mode}`);
    }
  }

  /** Capture triggers are TEMP triggers, which SQLite always trusts. @throws QuorateError UNSUPPORTED_STATEMENT */
  trustSchema({ isTrusted }: { readonly isTrusted: boolean }): void {
    if (!isTrusted && this.#callsOwnFunctions()) {
      throw new QuorateError(
        'UNSUPPORTED_STATEMENT',
        'cannot write with PRAGMA trusted_schema = OFF: the schema needs soundex(), or functions for vectors or several primaries',
        { hint: 'Leave it on, and define your functions with directOnly, which keeps them out of the schema, too.' },
      );
    }
    if (isTrusted !== this.#trustsSchema) {
      this.#options.db.exec(`PRAGMA trusted_schema = ${isTrusted}`);
      this.#trustsSchema = isTrusted;
    }
  }

  /** node:sqlite cannot declare a function innocuous, so SQLite could not read such a schema again without trusting it. */
  #callsOwnFunctions(): boolean {
    const { db, catalogue, isMultiPrimary } = this.#options;
    if (catalogue.current === this.#schemaWithoutOwnFunctions) {
      return false;
    }
    const definitions = db.prepare("SELECT sql FROM main.sqlite_schema WHERE type IN ('table', 'index')").all();
    if (
      isMultiPrimary ||
      definitions.some(({ sql }) => !calledFunctions(String(sql)).isDisjointFrom(ownFunctionNames))
    ) {
      return true;
    }
    this.#schemaWithoutOwnFunctions = catalogue.current;
    return false;
  }
}
