import type { Position } from '../../database/interface.ts';
import { assertInvariant, isQuorateError, QuorateError } from '../../errors/interface.ts';
import { nodeFileSystem } from '../../runtime/interface.ts';
import {
  createScratchFolder,
  type Dialect,
  isClientScopedPragma,
  lacksInternalTables,
  leavesTransactionOpen,
  type PragmaCall,
  type ProgramFunction,
  pragmaOf,
  quoteIdentifier,
  type ReadConnection,
  readStatement,
  type Statement,
  type StatementResult,
  type StatementText,
  savepointsAfter,
  sqlError,
  type TransactionCommand,
} from '../../sqlite/interface.ts';
import type { Health } from '../types.ts';
import { CountedConnection } from './connection-counters.ts';
import { ConnectionPragmas } from './connection-pragmas.ts';
import { ConnectionWriter, type ConnectionWriterOptions, type WriteTransaction } from './connection-writer.ts';
import { type CopyOwner, targetQueryOf, VacuumIntoStatement } from './database-copies.ts';
import type { Changes, Engine, EngineStatement, ResultColumn } from './engine.ts';
import { FilePragmas, type TransactionStage } from './file-pragmas.ts';
import { LocalFile, type LocalFileOptions } from './local-file.ts';
import { ReplicatedStatement, type StatementOwner } from './replicated-statement.ts';
import { type SettingOwner, SettingStatement } from './setting-statement.ts';
import { UncommittedSchema } from './uncommitted-schema.ts';

/** A transaction of the program. */
interface OpenTransaction {
  /** The outermost first. */
  savepoints: readonly string[];
  /** Whether the first savepoint has begun it, so that its release commits. */
  readonly isSavepoint: boolean;
  /** The state that its reads see, until it writes. */
  snapshot: Position | undefined;
  /** Present from its first write. */
  writing: WriteTransaction | undefined;
  hasWritten: boolean;
  hasChangedSchema: boolean;
}

/** SQLITE_BUSY_SNAPSHOT, after which programs repeat the whole transaction. */
const busySnapshot = 517;

/** How a connection reads and writes one content of its database. */
export interface EngineAttachment extends Omit<LocalFileOptions, 'functions' | 'dialect'> {
  readonly writing: Omit<ConnectionWriterOptions, 'functionsOf' | 'timeoutMs' | 'dialect'>;
  readonly detach: () => void;
}

interface Attached {
  readonly file: LocalFile;
  readonly writer: ConnectionWriter;
  readonly detach: () => void;
}

export interface ReplicatedEngineOptions {
  readonly pragmas: ConnectionPragmas;
  readonly dialect: Dialect;
  readonly filePragmas: FilePragmas;
  /** Called at the start, and again after the database was replaced. */
  readonly attach: () => EngineAttachment;
  /** Called before each transaction that writes. @throws when it must not */
  readonly beforeWrite: () => void;
  /** Called before one commits. @throws when it must not yet */
  readonly beforeCommit: () => void;
  /** Called when one has committed. */
  readonly afterWrite: () => void;
  /** Called when another program has written to the file. @throws if it cannot be used any more */
  readonly onFileChanged: () => void;
  /** Writes the content to a new SQLite file. */
  readonly exportTo: (file: string) => Promise<void>;
  /** The same, while this thread waits. */
  readonly exportNow: (file: string) => void;
  readonly health: () => Health;
  readonly onClose: () => void;
}

/**
 * A connection to a database of this node. Reads run in this thread, on the file. Writes run on the writer's thread, and so do the reads
 * of a transaction after its first write.
 */
export class ReplicatedEngine implements Engine, StatementOwner, SettingOwner, CopyOwner {
  readonly pragmas: ConnectionPragmas;
  readonly #options: ReplicatedEngineOptions;
  readonly #functions: ProgramFunction[];
  /** Those of the functions that the program has defined. */
  readonly #defined: ProgramFunction[] = [];
  #attached: Attached;
  #transaction: OpenTransaction | undefined;
  readonly #counted = new CountedConnection();
  /** Made when it is needed, until the schema may have changed again. */
  #uncommitted: UncommittedSchema | undefined;

  constructor(options: ReplicatedEngineOptions) {
    this.#options = options;
    this.pragmas = options.pragmas;
    this.#functions = [...this.#counted.functions];
    this.#attached = this.#attach();
  }

  #attach(): Attached {
    const { writing, detach, ...reading } = this.#options.attach();
    const { dialect } = this.#options;
    const file = new LocalFile({ ...reading, dialect, functions: this.#functions });
    const writer = new ConnectionWriter({
      ...writing,
      dialect,
      timeoutMs: () => this.pragmas.timeoutMs,
      functionsOf: (sql) => file.connection.functionsCalledBy(sql),
    });
    for (const defined of this.#defined) {
      writer.define(defined);
    }
    return { file, writer, detach };
  }

  /** Unless a transaction has read or written, changes to the content that has replaced the database, such as a restored one. */
  #followReplacement(): void {
    const hasBegun = this.#transaction?.snapshot !== undefined || this.isWriting;
    if (!hasBegun && this.#file.isObsolete) {
      const obsolete = this.#attached;
      this.#attached = this.#attach();
      closeAttached(obsolete);
    }
  }

  get #file(): LocalFile {
    return this.#attached.file;
  }

  get #writer(): ConnectionWriter {
    return this.#attached.writer;
  }

  get inTransaction(): boolean {
    return this.#transaction !== undefined;
  }

  get isWriting(): boolean {
    return this.#transaction?.writing !== undefined;
  }

  get hasChangedSchema(): boolean {
    return this.#transaction?.hasChangedSchema === true;
  }

  get hasFunctions(): boolean {
    return this.#writer.hasFunctions;
  }

  get reader(): ReadConnection {
    this.#followReplacement();
    this.#file.requireCurrent();
    const transaction = this.#transaction;
    if (transaction === undefined) {
      return this.#afterOutsideVacuum(this.#getReader);
    }
    if (transaction.writing === undefined) {
      transaction.snapshot ??= this.#afterOutsideVacuum(() => this.#file.pin());
    }
    return this.#file.connection;
  }

  readonly #getReader = (): ReadConnection => this.#file.reader;

  /** Repeats a read after the takeover of a file whose hidden tables the VACUUM of another program has dropped. */
  #afterOutsideVacuum<Result>(read: () => Result): Result {
    try {
      return read();
    } catch (error) {
      if (!lacksInternalTables(error)) {
        throw error;
      }
      this.#options.onFileChanged();
      this.#followReplacement();
      return read();
    }
  }

  get preparer(): ReadConnection {
    this.#followReplacement();
    return this.#file.connection;
  }

  holdReader(): () => void {
    return this.#file.hold();
  }

  /** Lets a checkpoint pass the state that reads have shared. */
  endSharedSnapshot(): void {
    this.#file.endSharing();
  }

  /** See `LocalFile.closeIfIdle`. */
  closeIdleReader(): boolean {
    return this.#file.closeIfIdle();
  }

  runFilePragma(pragma: PragmaCall): string | undefined {
    this.#followReplacement();
    return this.#options.filePragmas.run(pragma, this.#stage);
  }

  get #stage(): TransactionStage {
    if (this.#transaction?.writing === undefined) {
      return this.inTransaction ? 'begun' : 'none';
    }
    return this.#transaction.hasWritten ? 'written' : 'locked';
  }

  prepare(sql: string): EngineStatement {
    const target = targetQueryOf(sql);
    if (target !== undefined) {
      return new VacuumIntoStatement(this, this.prepare(target));
    }
    const text = readStatement(sql);
    const pragma = pragmaOf(sql);
    if (pragma !== undefined && !ConnectionPragmas.includes(pragma) && !FilePragmas.includes(pragma)) {
      // As in SQLite, the mode for the next VACUUM is set when its pragma is prepared.
      this.pragmas.set(pragma, this);
    }
    return pragma !== undefined && ConnectionPragmas.includes(pragma)
      ? new SettingStatement(this, pragma, text)
      : this.#afterOutsideVacuum(() => new ReplicatedStatement(this, text, pragma));
  }

  setPragma(pragma: PragmaCall, sql: string): void {
    this.pragmas.set(pragma, this);
    if (pragma.name === 'max_page_count') {
      this.pragmas.ofTransactions.allowPages(Number(this.prepare('PRAGMA page_count').get([], false)?.[0]));
    }
    if (this.isWriting && isClientScopedPragma(pragma)) {
      this.#write({ sql });
    }
  }

  write(statement: Statement, { kind, isReadOnly }: StatementText): StatementResult {
    const result = this.#counted.write(statement, (counted) => this.#write(counted));
    if (!isReadOnly && this.#transaction !== undefined) {
      this.#transaction.hasWritten = true;
    }
    if (kind === 'schema' && this.#transaction !== undefined) {
      this.#transaction.hasChangedSchema = true;
      this.#forgetSchema();
    }
    return result;
  }

  #write(statement: Statement): StatementResult {
    const { beforeWrite, beforeCommit, afterWrite } = this.#options;
    const transaction = this.#transaction;
    this.#followReplacement();
    if (transaction !== undefined) {
      return this.#inside(transaction, (writing) => this.#writer.run(writing, statement));
    }
    beforeCommit();
    beforeWrite();
    const { pragmas } = this.pragmas.ofTransactions;
    this.pragmas.ofTransactions.transactionEnded();
    this.#file.endSharing();
    const result = this.#reportingRefusal(() => this.#writer.transact(statement, pragmas));
    afterWrite();
    return result;
  }

  #reportingRefusal<Result>(write: () => Result): Result {
    try {
      return write();
    } catch (error) {
      if (isQuorateError(error) && error.code === 'FILE_CHANGED') {
        this.#options.onFileChanged();
        // The advice of the writer is outdated, because the file has been taken over or set aside.
        const hint = 'Nothing was written. Try again, or else close all connections to it and open it again.';
        throw new QuorateError(error.code, error.message, { hint, details: error.details, cause: error });
      }
      throw error;
    }
  }

  describe(sql: string): readonly string[] {
    const transaction = this.#transaction;
    assertInvariant(transaction !== undefined, 'only a transaction can see another schema');
    return this.#inside(transaction, (writing) => this.#writer.describe(writing, sql));
  }

  describeUncommitted(sql: string): readonly ResultColumn[] {
    this.#uncommitted ??= new UncommittedSchema((query) => this.#write({ sql: query }));
    return this.#uncommitted.describe(sql, this.#functions);
  }

  #forgetSchema(): void {
    this.#uncommitted?.[Symbol.dispose]();
    this.#uncommitted = undefined;
  }

  get lastChange(): Changes {
    return this.#counted.counters;
  }

  #inside<Result>(transaction: OpenTransaction, action: (writing: WriteTransaction) => Result): Result {
    if (this.#file.isReplaced) {
      this.#end();
      throw sqlError('the database was restored during this transaction, which is rolled back', busySnapshot);
    }
    const writing = transaction.writing ?? this.#startWriting(transaction);
    try {
      return action(writing);
    } catch (error) {
      this.#endIfLost(writing);
      throw error;
    }
  }

  /** Some errors roll back the whole transaction, such as those of `ON CONFLICT ROLLBACK` and of time limits. */
  #endIfLost({ writer, number }: WriteTransaction): void {
    try {
      writer.describe(number, 'SELECT 1');
    } catch {
      this.#end();
    }
  }

  /** Takes the writer. @throws QuorateError DATABASE_LOCKED if others have written since this transaction has read */
  #startWriting(transaction: OpenTransaction): WriteTransaction {
    this.pragmas.requireWritable();
    this.#options.beforeWrite();
    this.#file.endSharing();
    const writing = this.#reportingRefusal(() => this.#writer.begin(this.pragmas.ofTransactions.pragmas));
    const { writer, number, position } = writing;
    const { snapshot } = transaction;
    if (snapshot !== undefined && (snapshot.txId !== position.txId || snapshot.term !== position.term)) {
      writer.rollback(number);
      throw sqlError('database is locked', busySnapshot);
    }
    this.#release(transaction);
    for (const name of transaction.savepoints) {
      writer.run(number, { sql: `SAVEPOINT ${quoteIdentifier(name)}` });
    }
    transaction.writing = writing;
    return writing;
  }

  /** Forgets the open transaction. */
  #end(): void {
    if (this.#transaction !== undefined) {
      this.#release(this.#transaction);
    }
    this.#transaction = undefined;
    this.pragmas.ofTransactions.transactionEnded();
    this.#forgetSchema();
  }

  #release(transaction: OpenTransaction): void {
    if (transaction.snapshot !== undefined) {
      transaction.snapshot = undefined;
      this.#file.unpin();
    }
  }

  control(command: TransactionCommand, sql: string): void {
    this.#followReplacement();
    switch (command.action) {
      case 'begin':
        return this.#begin(command.mode === 'immediate');
      case 'commit':
        return this.#commit();
      case 'rollback':
        return this.#rollBack();
      default:
        return this.#runSavepoint(command, sql);
    }
  }

  #begin(isImmediate: boolean): void {
    if (this.#transaction !== undefined) {
      throw sqlError('cannot start a transaction within a transaction');
    }
    const transaction = newTransaction(false);
    if (isImmediate) {
      this.#startWriting(transaction);
    }
    this.#transaction = transaction;
  }

  #commit(): void {
    const transaction = this.#transaction;
    if (transaction === undefined) {
      throw sqlError('cannot commit - no transaction is active');
    }
    if (transaction.writing === undefined) {
      return this.#end();
    }
    this.#options.beforeCommit();
    try {
      transaction.writing.writer.commit(transaction.writing.number);
    } catch (error) {
      if (!leavesTransactionOpen(error)) {
        this.#end();
      }
      throw error;
    }
    this.#end();
    this.#options.afterWrite();
  }

  #rollBack(): void {
    const transaction = this.#transaction;
    if (transaction === undefined) {
      throw sqlError('cannot rollback - no transaction is active');
    }
    this.#end();
    try {
      transaction.writing?.writer.rollback(transaction.writing.number);
    } catch {
      // A time limit or a change of the primary has ended the transaction already, which is all that the program wants.
    }
  }

  /** Outside a transaction, SAVEPOINT begins one, which ends when that savepoint is released. */
  #runSavepoint(command: Extract<TransactionCommand, { readonly name: string }>, sql: string): void {
    const { action, name } = command;
    if (this.#transaction === undefined && action === 'savepoint') {
      this.#transaction = newTransaction(true);
    }
    const transaction = this.#transaction;
    const at = transaction?.savepoints.lastIndexOf(name) ?? -1;
    if (transaction === undefined || (at < 0 && action !== 'savepoint')) {
      throw sqlError(`no such savepoint: ${name}`);
    }
    if (transaction.isSavepoint && action === 'release' && at === 0) {
      return this.#commit();
    }
    if (transaction.writing !== undefined) {
      this.#inside(transaction, ({ writer, number }) => writer.run(number, { sql }));
    }
    if (action === 'rollback-to') {
      this.#forgetSchema();
    }
    transaction.savepoints = savepointsAfter(command, transaction.savepoints);
  }

  define(defined: ProgramFunction): void {
    this.#followReplacement();
    this.#functions.push(defined);
    this.#defined.push(defined);
    this.#file.connection.define([defined]);
    this.#writer.define(defined);
  }

  serialize(): Uint8Array {
    if (this.#transaction?.hasWritten === true) {
      throw new QuorateError('UNSUPPORTED_STATEMENT', 'serialize() cannot include the writes of an open transaction', {
        hint: 'Call it before the first write, or after the commit.',
      });
    }
    using folder = createScratchFolder();
    const file = folder.file('content.sqlite');
    this.#options.exportNow(file);
    return nodeFileSystem.readFileSync(file);
  }

  exportTo(file: string): Promise<void> {
    return this.#options.exportTo(file);
  }

  exportNow(file: string): void {
    this.#options.exportNow(file);
  }

  allowUnsafe(): void {}

  health(): Health {
    return this.#options.health();
  }

  close(): void {
    if (this.#transaction !== undefined) {
      this.#rollBack();
    }
    closeAttached(this.#attached);
    this.#options.onClose();
  }
}

function closeAttached({ file, writer, detach }: Attached): void {
  file.close();
  writer.close();
  detach();
}

function newTransaction(isSavepoint: boolean): OpenTransaction {
  return {
    savepoints: [],
    isSavepoint,
    snapshot: undefined,
    writing: undefined,
    hasWritten: false,
    hasChangedSchema: false,
  };
}
