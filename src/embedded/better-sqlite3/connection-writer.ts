import {
  type BlockingChannel,
  BlockingWriter,
  LockDeadline,
  lockTimedOut,
  type Position,
  type SharedPositions,
} from '../../database/interface.ts';
import { errorCodes, isQuorateError } from '../../errors/interface.ts';
import type { Clock } from '../../runtime/interface.ts';
import {
  type Dialect,
  functionOnlyInQueriesError,
  hasSameSignature,
  noFunctions,
  type ProgramFunction,
  type Statement,
  type StatementResult,
  type TransactionPragmas,
} from '../../sqlite/interface.ts';
import type { OwnWriter } from './own-writer.ts';
import { processGate } from './process-gate.ts';

export interface ConnectionWriterOptions {
  /** To the node, which finds the writer wherever it is. */
  readonly channel: BlockingChannel;
  readonly ownWriter: OwnWriter;
  readonly positions: SharedPositions;
  readonly clock: Clock;
  readonly dialect: Dialect;
  /** Whether writes may return while they are provisional. */
  readonly isGated: boolean;
  /** How long a write waits for the lock now, in milliseconds. */
  readonly timeoutMs: () => number;
  /** The functions that a statement calls, in lower case. */
  readonly functionsOf: (sql: string) => ReadonlySet<string>;
}

/** A transaction that has the write lock. */
export interface WriteTransaction {
  readonly writer: BlockingWriter;
  /** Its number at that writer. */
  readonly number: number;
  /** The last transaction before it. */
  readonly position: Position;
}

/** Sends a request to a writer, which may wait for its lock for so many milliseconds. */
type Send<Result> = (writer: BlockingWriter, lockTimeoutMs: number) => Result;

/**
 * Sends the writes of one connection to the writer on this thread, or through the node.
 *
 * Only a writer on this thread can call functions of the program. Any other one is never sent a statement that uses one of their names: if
 * SQLite has a function with that name, the statement would silently mean something else.
 */
export class ConnectionWriter {
  readonly #options: ConnectionWriterOptions;
  readonly #served: BlockingWriter;
  #own: BlockingWriter | undefined;
  /** Replaced, not changed: the writer compares lists by identity. */
  #functions = noFunctions;

  constructor(options: ConnectionWriterOptions) {
    this.#options = options;
    this.#served = this.#writerOn(options.channel);
  }

  get hasFunctions(): boolean {
    return this.#functions.length > 0;
  }

  define(defined: ProgramFunction): void {
    this.#functions = [...this.#functions.filter((earlier) => !hasSameSignature(earlier, defined)), defined];
  }

  /** Runs a statement in a transaction of its own. */
  transact(statement: Statement, settings: TransactionPragmas | undefined): StatementResult {
    const { ownWriter, isGated, dialect } = this.#options;
    const pragmas = settings === undefined ? dialect : { ...settings, ...dialect };
    const timeoutMs = this.#options.timeoutMs();
    using _guard = this.#guardFunctions(statement.sql);
    this.#receiveAcknowledgements();
    const send: Send<StatementResult> = (writer, lockTimeoutMs) =>
      writer.transact(statement, { pragmas, lockTimeoutMs, isGated });
    if (ownWriter.isHere) {
      return this.#sendHereFirst(send, statement.sql);
    }
    const called = this.#calledIn(statement.sql);
    if (called === undefined) {
      return this.#sendToFastest(send);
    }
    const place = ownWriter.fetch(timeoutMs);
    if (place !== 'here') {
      throw place === 'busy' ? lockTimedOut(timeoutMs) : writerIsElsewhere(called);
    }
    return send(this.#here(), timeoutMs);
  }

  /** Takes the write lock. */
  begin(pragmas: TransactionPragmas | undefined): WriteTransaction {
    const { ownWriter } = this.#options;
    const timeoutMs = this.#options.timeoutMs();
    if (!this.hasFunctions) {
      return this.#sendToFastest((writer, lockTimeoutMs) => this.#beginOn(writer, pragmas, lockTimeoutMs));
    }
    const place = ownWriter.fetch(timeoutMs);
    // A writer that is busy has used up the time already. It may still be free for a transaction that calls no function.
    return this.#beginOn(place === 'here' ? this.#here() : this.#served, pragmas, place === 'busy' ? 0 : timeoutMs);
  }

  #beginOn(writer: BlockingWriter, pragmas: TransactionPragmas | undefined, lockTimeoutMs: number): WriteTransaction {
    const { isGated, dialect } = this.#options;
    const { transaction: number, position } = writer.begin({
      ...pragmas,
      ...dialect,
      lockTimeoutMs,
      staysOpen: true,
      isGated,
    });
    return { writer, number, position };
  }

  run({ writer, number }: WriteTransaction, statement: Statement): StatementResult {
    this.#requireFunctions(writer, statement.sql);
    using _guard = this.#guardFunctions(statement.sql);
    this.#receiveAcknowledgements();
    return writer.run(number, statement);
  }

  /** The names of the columns that a statement returns inside a transaction. */
  describe({ writer, number }: WriteTransaction, sql: string): readonly string[] {
    this.#requireFunctions(writer, sql);
    return writer.describe(number, sql).columns;
  }

  close(): void {
    this.#served.close();
    this.#own?.close();
  }

  /** The event loop does not run between synchronous statements, so readers and replicas would wait until the last one. */
  #receiveAcknowledgements(): void {
    const { ownWriter, positions } = this.#options;
    if (positions.hasProvisional) {
      ownWriter.receiveAcknowledgements();
    }
  }

  #guardFunctions(sql: string): Disposable | undefined {
    return this.hasFunctions ? processGate().guardFunctions(() => this.#calledIn(sql) !== undefined) : undefined;
  }

  #requireFunctions(writer: BlockingWriter, sql: string): void {
    const called = writer === this.#own ? undefined : this.#calledIn(sql);
    if (called !== undefined) {
      throw writerIsElsewhere(called);
    }
  }

  /** The name of a function of the program that a statement calls, if there is one. */
  #calledIn(sql: string): string | undefined {
    if (!this.hasFunctions) {
      return undefined;
    }
    const called = this.#options.functionsOf(sql);
    return this.#functions.find(({ name }) => called.has(name))?.name;
  }

  #sendToFastest<Result>(send: Send<Result>): Result {
    const { ownWriter, timeoutMs } = this.#options;
    return ownWriter.tryFetch() ? this.#sendHereFirst(send) : send(this.#served, timeoutMs());
  }

  /**
   * Sends a request to the writer on this thread. If that one loses its role before it has begun the request, the node gets the request,
   * and waits for the next primary.
   * @param sql the statement of the request, which may call functions that only this thread has
   */
  #sendHereFirst<Result>(send: Send<Result>, sql?: string): Result {
    const timeoutMs = this.#options.timeoutMs();
    const deadline = new LockDeadline(this.#options.clock, timeoutMs);
    try {
      return send(this.#here(), timeoutMs);
    } catch (error) {
      if (!this.#hasLostRole(error) || (sql !== undefined && this.#calledIn(sql) !== undefined)) {
        throw error;
      }
    }
    return send(this.#served, deadline.remainingMs);
  }

  /** Whether the writer on this thread has refused a request because it no longer leads. Nothing was written then. */
  #hasLostRole(error: unknown): boolean {
    if (!isQuorateError(error)) {
      return false;
    }
    const { retry } = errorCodes[error.code];
    // A writer that the node has taken back, and does not lend again, counts as locked.
    const hasLeft = error.code === 'DATABASE_LOCKED' && !this.#options.ownWriter.isHere;
    return retry === 'after a failover' || retry === 'on the primary' || hasLeft;
  }

  #here(): BlockingWriter {
    const { ownWriter, timeoutMs } = this.#options;
    this.#own ??= this.#writerOn(ownWriter.connect(() => this.#functions, timeoutMs));
    return this.#own;
  }

  #writerOn(port: BlockingChannel): BlockingWriter {
    const { positions, clock, timeoutMs } = this.#options;
    return new BlockingWriter({ port, positions, clock, timeoutMs });
  }
}

function writerIsElsewhere(name: string): Error {
  return functionOnlyInQueriesError(name, 'the writer runs in another thread or process, or on another machine');
}
