import { type Position, rethrowIfUnacknowledged } from '../../database/interface.ts';
import { asQuorateError, assertInvariant, errorCodes, QuorateError } from '../../errors/interface.ts';
import type { DatabaseAccess, ExecutionReceipt, OpenTransaction, SqlResults } from '../../node/interface.ts';
import {
  type ConnectionCounters,
  ConnectionSettings,
  countersAfter,
  countersAfterFailure,
  leavesTransactionOpen,
  noOpSql,
  pragmaOf,
  type Statement,
  type StatementDescription,
  type StatementResult,
  type StatementText,
  savepointsAfter,
  sqlError,
  type TransactionCommand,
  type TransactionPragmas,
  unknownCounterOf,
  unknownCounters,
} from '../../sqlite/interface.ts';
import { droppedStateError, mayLeaveState, refuseUnusedPragmas } from './dropped-state.ts';
import type { WireExtension } from './request-decoder.ts';
import type { Execution } from './values.ts';

/** A statement ready to run, with the analysis of its text. */
export interface ReadyStatement {
  readonly text: StatementText;
  readonly statement: Statement;
}

/** Tells whether a request is the last one of its stream. Over WebSocket, the answer takes a round trip. */
export type IsLastRequest = () => boolean | Promise<boolean>;

type State =
  | { readonly kind: 'autocommit' }
  | {
      readonly kind: 'open';
      readonly transaction: OpenTransaction;
      /** Names of the open savepoints if the first one started the transaction. */
      readonly savepoints: readonly string[] | undefined;
    }
  /** The transaction was rolled back, but not by the client. */
  | { readonly kind: 'lost'; readonly error: QuorateError; readonly isKnown: boolean };

const emptyResult: StatementResult = { columns: [], columnTypes: [], rows: [], changes: 0, lastInsertRowid: 0n };
const empty: Execution = { result: emptyResult, txId: undefined };
const autocommit: State = { kind: 'autocommit' };

/** State of a closed session. Few need its error, which takes longer to create than most requests. */
const ended: State = {
  kind: 'lost',
  get error() {
    return new QuorateError('TRANSACTION_CLOSED', 'the stream is closed');
  },
  isKnown: false,
};

/** Why the signal of a closed session has aborted; the default is an error, too. */
const abortReason = 'the stream was closed';

/**
 * A session that behaves like a SQLite connection: statements run one at a time, on their own or in a transaction.
 *
 * A transaction that the server has rolled back (a timeout, a failover) stays "lost" until the session is closed. Clients send
 * the statements of a transaction without conditions, so the remaining ones would otherwise be committed one by one.
 *
 * Some clients open a stream for each call or transaction, while their programs see one connection. So the counters of a new session are
 * unknown until it sets them, or turns out to be a connection of its own: it goes on after a request outside a transaction.
 */
export class SqlSession {
  readonly #access: DatabaseAccess;
  readonly #closing = new AbortController();
  #state: State = autocommit;
  readonly #settings: ConnectionSettings;
  #counters = unknownCounters;
  /** Whether the session may still turn out to be a connection, whose counters have started at 0. */
  #isUndecided = true;
  #hasRunSql = false;
  /** Whether its client goes on with another stream when this one is closed. */
  #willBeReplaced = false;
  #isLastRequest: IsLastRequest = () => true;
  /** Whether its client has sent the field `quorate`. Such a client gives up a transaction whose commit has failed. */
  #isPooled = false;

  constructor(access: DatabaseAccess) {
    this.#access = access;
    this.#settings = this.#newSettings();
  }

  #newSettings(): ConnectionSettings {
    return new ConnectionSettings((message) => this.#access.warn(message));
  }

  /** Aborts when the session is closed. */
  get signal(): AbortSignal {
    return this.#closing.signal;
  }

  get isAutocommit(): boolean {
    return this.#state.kind === 'autocommit';
  }

  /** Whether the transaction was lost and the client has rolled it back since, so it knows about the loss. */
  get isLossKnown(): boolean {
    return this.#state.kind === 'lost' && this.#state.isKnown;
  }

  /** Whether the session has state that a new one would not have. */
  get holdsState(): boolean {
    return this.#state.kind !== 'autocommit' || this.#settings.affectsStatements;
  }

  /** Whether a batch can run as one transaction. */
  get isFresh(): boolean {
    return this.#state.kind === 'autocommit' && this.#settings.isDefault;
  }

  get access(): DatabaseAccess {
    return this.#access;
  }

  /** The counters with which a later session can continue this one; undefined if a new one is equivalent. */
  countersToContinue(): ConnectionCounters | undefined {
    this.#noteContinuation();
    return this.#isUndecided ? undefined : this.#counters;
  }

  /** Continues the connection that had these counters. */
  continueWith(counters: ConnectionCounters): void {
    this.#counters = counters;
    this.#isUndecided = false;
  }

  /** Notes that the session is only a part of its client's connection, however long it lasts. */
  expectReplacement(): void {
    this.#willBeReplaced = true;
    this.#isUndecided = false;
  }

  /** Call this before each request that runs SQL. Without it, a session takes its request for the last one. */
  beginRequest(isLast: IsLastRequest): void {
    this.#noteContinuation();
    this.#isLastRequest = isLast;
  }

  #noteContinuation(): void {
    if (this.#isUndecided && this.#hasRunSql && this.isAutocommit) {
      this.#becomeConnection();
    }
  }

  #becomeConnection(): void {
    this.continueWith({ ...this.#counters, unknown: undefined });
  }

  /** Call this with the statements of a request before any of them runs. @throws QuorateError UNSUPPORTED_STATEMENT */
  async refuseDroppedState(texts: readonly StatementText[], extension: WireExtension | undefined): Promise<void> {
    if (!this.isAutocommit || (this.#settings.isDefault && !texts.some(mayLeaveState))) {
      return;
    }
    if (extension !== undefined) {
      return refuseUnusedPragmas(texts);
    }
    const mayMislead = this.#isUndecided || this.#willBeReplaced;
    const error = mayMislead ? droppedStateError(texts, this.#settings.pragmas) : undefined;
    if (error !== undefined && (await this.#isLastRequest())) {
      throw error;
    }
  }

  /** Runs one statement; calls must not overlap. @throws QuorateError */
  async execute(ready: ReadyStatement, extension?: WireExtension): Promise<Execution> {
    const { command, clientScopedPragma } = ready.text;
    this.#checkExtension(extension, command);
    this.#isPooled ||= extension !== undefined;
    this.#hasRunSql = true;
    if (command !== undefined) {
      return await this.#runCommand(command, ready, extension?.key);
    }
    if (this.#state.kind === 'lost') {
      throw this.#state.error;
    }
    if (ready.text.kind === 'pragma') {
      this.#settings.warnIfIgnored(pragmaOf(ready.text.sql));
    }
    if (clientScopedPragma !== undefined) {
      // Clients that send the field `quorate` use each stream for unrelated statements, so its pragmas must keep their defaults.
      const settings = extension === undefined ? this.#settings : this.#newSettings();
      settings.set(clientScopedPragma, { inTransaction: this.#state.kind !== 'autocommit' });
      if (this.#state.kind !== 'open') {
        return { result: this.#settings.resultOfPragma(clientScopedPragma), txId: undefined };
      }
    }
    return await (extension === undefined ? this.#runCounted(ready) : this.#run(ready, extension));
  }

  #run(ready: ReadyStatement, extension?: WireExtension): Promise<Execution> {
    return this.#state.kind === 'autocommit' ? this.#runAlone(ready, extension) : this.#runInside(ready.statement);
  }

  /** Clients that send the field `quorate` use each stream for unrelated statements, so only those of others have its counters. */
  async #runCounted({ text, statement }: ReadyStatement): Promise<Execution> {
    try {
      const execution = await this.#run({ text, statement: { ...statement, counters: this.#counters } });
      return { ...execution, result: this.#count(statement, execution.result) };
    } catch (error) {
      if (this.#isUndecided && this.isAutocommit && unknownCounterOf(error) && !(await this.#isLastRequest())) {
        this.#becomeConnection();
        return await this.#runCounted({ text, statement });
      }
      this.#counters = hasRun(error) ? countersAfterFailure(this.#counters, statement.sql) : this.#counters;
      throw error;
    }
  }

  /** Returns the result with the last rowid of the stream, as SQLite reports it. */
  #count({ sql }: Statement, result: StatementResult): StatementResult {
    this.#counters = countersAfter(this.#counters, sql, result);
    return { ...result, lastInsertRowid: this.#counters.lastInsertRowid };
  }

  /** Runs the statements of a batch that is one transaction, with one message to a reader or the writer. @throws QuorateError */
  async runAtOnce(
    statements: readonly Statement[],
    isReadOnly: boolean,
    extension: WireExtension | undefined,
  ): Promise<SqlResults> {
    const counters = extension === undefined ? this.#counters : undefined;
    this.#hasRunSql = true;
    // The writer passes the counters from one statement to the next.
    const list = statements.map((statement, i) =>
      counters && (isReadOnly || i === 0) ? { ...statement, counters } : statement,
    );
    const answer = await (isReadOnly
      ? this.#access.read(list, { signal: this.signal, consistency: extension?.consistency })
      : this.#access.transactScript(list, { ...extension, signal: this.signal }));
    return counters === undefined
      ? answer
      : { ...answer, results: answer.results.map((result, i) => this.#count(list[i] as Statement, result)) };
  }

  /** Runs all statements as one transaction, with one message to the writer. @throws QuorateError */
  async transact(statements: readonly Statement[], { key, acks }: WireExtension): Promise<ExecutionReceipt> {
    if (!this.isAutocommit) {
      throw new QuorateError('INVALID_ARGUMENT', 'a sequence with the field "quorate" cannot run inside a transaction');
    }
    for (const { sql } of statements) {
      this.#settings.warnIfIgnored(pragmaOf(sql));
    }
    return await this.#access.transactScript(statements, {
      key,
      acks,
      pragmas: this.#takePragmas(),
      signal: this.signal,
    });
  }

  /**
   * Clients that send the field `quorate` use each stream for unrelated statements, and begin and end transactions without it. So
   * a statement with this field must not do that, or later writes would be part of a transaction that is never committed. Only
   * COMMIT accepts a key.
   */
  #checkExtension(extension: WireExtension | undefined, command: TransactionCommand | undefined): void {
    if (extension === undefined || (command === undefined && this.isAutocommit)) {
      return;
    }
    const { key, acks, consistency } = extension;
    const isCommit = command?.action === 'commit' && key !== undefined;
    const isSavepoint = command !== undefined && 'name' in command;
    if (command !== undefined && (this.isAutocommit || !(isCommit || isSavepoint))) {
      throw new QuorateError('UNSUPPORTED_STATEMENT', 'a single statement cannot begin or end a transaction', {
        hint: 'For a transaction over several calls, use db.transaction(async (tx) => …).',
      });
    }
    if (acks !== undefined || consistency !== undefined || (key !== undefined && !isCommit)) {
      throw new QuorateError(
        'INVALID_ARGUMENT',
        'inside a transaction, only COMMIT accepts the field "quorate", and only with a key',
      );
    }
  }

  /** Describes the result of a statement. */
  async describe(text: StatementText): Promise<StatementDescription> {
    if (this.#state.kind === 'lost') {
      throw this.#state.error;
    }
    if (text.command !== undefined) {
      return emptyResult;
    }
    if (this.#state.kind === 'open') {
      const { transaction } = this.#state;
      return await this.#guarded(transaction, () => transaction.describe(text.sql));
    }
    try {
      return await this.#access.describe(text.sql);
    } catch (error) {
      // A pragma that sets a value takes effect when it is prepared, and returns nothing.
      if (text.kind === 'pragma' && asQuorateError(error).code === 'READ_ONLY_QUERY') {
        return emptyResult;
      }
      throw error;
    }
  }

  /** Closes the session and rolls back an open transaction. */
  async close(): Promise<void> {
    this.#closing.abort(abortReason);
    const state = this.#state;
    this.#state = ended;
    if (state.kind === 'open') {
      await rollBackQuietly(state.transaction);
    }
  }

  async #runCommand(command: TransactionCommand, ready: ReadyStatement, key: string | undefined): Promise<Execution> {
    const state = this.#state;
    if (state.kind === 'lost' && command.action !== 'rollback') {
      throw state.error;
    }
    switch (command.action) {
      case 'begin':
        return await this.#begin(command.mode);
      case 'commit':
        return await this.#commit(key);
      case 'rollback':
        return await this.#rollBack();
      default:
        return await this.#runSavepoint(command, ready);
    }
  }

  async #begin(mode: 'deferred' | 'immediate' | 'readonly'): Promise<Execution> {
    if (this.#state.kind !== 'autocommit') {
      throw sqlError('cannot start a transaction within a transaction');
    }
    if (mode === 'immediate') {
      await this.#open();
    } else {
      this.#defer(mode === 'readonly');
    }
    return this.#access.hasOutputGate ? { ...empty, hasOutputGate: true } : empty;
  }

  /** Starts a transaction that takes the write lock at its first write. */
  #defer(readonly: boolean, savepoints?: readonly string[]): void {
    const transaction = this.#access.beginDeferred({ ...this.#takePragmas(), readonly, staysOpen: true }, this.signal);
    this.#state = { kind: 'open', transaction, savepoints };
  }

  /** Returns the pragmas for a new transaction. */
  #takePragmas(): TransactionPragmas | undefined {
    const { pragmas } = this.#settings;
    this.#settings.transactionEnded();
    return pragmas;
  }

  /** Starts a transaction with the write lock; rolls it back if the session was closed meanwhile. */
  async #open(): Promise<void> {
    const transaction = await this.#access.begin({ ...this.#takePragmas(), staysOpen: true }, this.signal);
    if (this.signal.aborted) {
      await rollBackQuietly(transaction);
      throw new QuorateError('CANCELLED', 'the stream was closed');
    }
    this.#state = { kind: 'open', transaction, savepoints: undefined };
  }

  async #commit(key?: string): Promise<Execution> {
    const state = this.#state;
    if (state.kind !== 'open') {
      throw sqlError('cannot commit - no transaction is active');
    }
    try {
      const position = await state.transaction.commit(key);
      this.#state = autocommit;
      return { result: emptyResult, ...committed(position, key) };
    } catch (thrown) {
      const error = asQuorateError(thrown);
      const staysOpen = leavesTransactionOpen(error) && !this.#isPooled;
      throw staysOpen ? error : await this.#lose(state.transaction, error, afterCommit(error));
    }
  }

  /**
   * Also succeeds for a transaction that the server has rolled back, which stays lost.
   * @throws QuorateError COMMIT_IN_DOUBT if it may have been committed; UNAVAILABLE if what it has read was not acknowledged
   */
  async #rollBack(): Promise<Execution> {
    const state = this.#state;
    if (state.kind === 'autocommit') {
      throw sqlError('cannot rollback - no transaction is active');
    }
    this.#state = state.kind === 'lost' ? { ...state, isKnown: true } : autocommit;
    if (state.kind === 'open') {
      await state.transaction.rollback().catch(rethrowIfUnacknowledged);
    }
    if (state.kind === 'lost' && state.error.code === 'COMMIT_IN_DOUBT') {
      throw state.error;
    }
    return empty;
  }

  /** Outside a transaction, SAVEPOINT starts one, which ends when that savepoint is released. */
  async #runSavepoint(
    command: Extract<TransactionCommand, { readonly name: string }>,
    { statement }: ReadyStatement,
  ): Promise<Execution> {
    const begins = this.#state.kind === 'autocommit' && command.action === 'savepoint';
    if (begins) {
      this.#defer(false, []);
    }
    const state = this.#state;
    const savepoints = state.kind === 'open' ? state.savepoints : undefined;
    if (command.action === 'release' && savepoints?.lastIndexOf(command.name) === 0) {
      return await this.#commit();
    }
    if (state.kind === 'autocommit') {
      throw sqlError(`no such savepoint: ${command.name}`);
    }
    const execution = await this.#runInside(statement).catch(async (error: unknown) => {
      if (begins) {
        await this.#rollBack();
      }
      throw error;
    });
    if (this.#state.kind === 'open' && savepoints !== undefined) {
      this.#state = { ...this.#state, savepoints: savepointsAfter(command, savepoints) };
    }
    return execution;
  }

  async #runAlone({ text, statement }: ReadyStatement, extension: WireExtension | undefined): Promise<Execution> {
    const { key, acks, consistency, readOnly = false } = extension ?? {};
    if (readOnly || text.kind === 'read' || text.kind === 'pragma') {
      try {
        return only(
          await this.#access.read([this.#settings.forSharedReader(statement)], { signal: this.signal, consistency }),
          extension,
        );
      } catch (error) {
        const { code, details } = asQuorateError(error);
        if (readOnly || code !== 'READ_ONLY_QUERY') {
          throw error;
        }
        // A client that may not write can never run that VACUUM, so the statement has no effect in SQLite either.
        if (details?.['onlyPreparesVacuum'] === true && !this.#access.identity.may(this.#access.name, 'write')) {
          return only(await this.#access.read([{ sql: noOpSql }], { signal: this.signal, consistency }), extension);
        }
        // The statement writes after all.
      }
    }
    return only(
      await this.#access.transact([statement], { key, acks, pragmas: this.#takePragmas(), signal: this.signal }),
      extension,
    );
  }

  async #runInside(statement: Statement): Promise<Execution> {
    const state = this.#state;
    assertInvariant(state.kind === 'open', 'a statement inside a transaction has one');
    const { transaction } = state;
    const result = await this.#guarded(transaction, () => transaction.run(statement, { bigint: true }));
    return { result, txId: undefined };
  }

  async #guarded<Result>(transaction: OpenTransaction, action: () => Promise<Result>): Promise<Result> {
    try {
      return await action();
    } catch (thrown) {
      const error = asQuorateError(thrown);
      const continues = errorCodes[error.code].transaction === 'continues' || transaction.survives?.(error) === true;
      throw continues ? error : await this.#lose(transaction, error);
    }
  }

  /** @param later the error of later requests */
  async #lose(transaction: OpenTransaction, error: QuorateError, later = lostBecause(error)): Promise<QuorateError> {
    this.#state = { kind: 'lost', error: later, isKnown: false };
    await rollBackQuietly(transaction);
    return error;
  }
}

function only(answer: SqlResults, extension: WireExtension | undefined): Execution {
  return { result: answer.results[0] ?? emptyResult, txId: answer.position.txId, receipt: extension && answer };
}

function committed(position: Position | undefined, key: string | undefined): Pick<Execution, 'txId' | 'receipt'> {
  const hasReceipt = position !== undefined && key !== undefined;
  return { txId: position?.txId, receipt: hasReceipt ? { position, acks: 0, repeated: false } : undefined };
}

/** Whether a statement has failed while it ran. SQLite's generic error code nearly always means that it could not be prepared. */
function hasRun(error: unknown): boolean {
  return Number(asQuorateError(error).details?.['sqliteErrorNumber']) > 1;
}

/** Ignores errors, because the transaction may already have ended. */
async function rollBackQuietly(transaction: OpenTransaction): Promise<void> {
  await transaction.rollback().catch(() => {});
}

/** Error for later requests of a transaction that was rolled back because of an error. */
function lostBecause({ code, message, hint }: QuorateError): QuorateError {
  return new QuorateError(
    errorCodes[code].transaction === 'continues' ? 'TRANSACTION_CLOSED' : code,
    `the transaction of this stream was rolled back: ${message}`,
    { hint: hint ?? 'Retry the whole transaction on a new stream.' },
  );
}

/** Error for later requests of a transaction whose commit failed. */
function afterCommit(error: QuorateError): QuorateError {
  if (errorCodes[error.code].outcome !== 'unknown') {
    return lostBecause(error);
  }
  const { message, hint = 'Check the data before you retry.', details } = error;
  const text = `the transaction of this stream may have been committed: ${message}`;
  return new QuorateError('COMMIT_IN_DOUBT', text, { hint, details });
}
