import type {
  AckLevel,
  BeginOptions,
  InteractiveTransaction,
  TransactOptions,
  TransactResult,
  Writer,
} from '../database/interface.ts';
import { isQuorateError, QuorateError } from '../errors/interface.ts';
import type { AckLevel as WireAckLevel } from '../proto/interface.ts';
import type { Random, Timers } from '../runtime/interface.ts';
import {
  classifyStatement,
  type SqlValue,
  type Statement,
  type StatementResult,
  splitKeyAndOwner,
} from '../sqlite/interface.ts';
import type { NodeClient } from './node-client.ts';
import { RemoteTransaction } from './remote-transaction.ts';
import { fromWireStatementResult } from './value-codec.ts';

/** A connection to the primary of a database. */
export interface WriterConnection {
  readonly client: NodeClient;
  /** Name of the database on that node. */
  readonly database: string;
  /** Reports that the server rejected the client's token, so that the next connection gets a new one. */
  tokenRefused(): void;
}

/**
 * Does nothing, but makes a request one that may write: a server runs requests that only read without looking for their key. Clients send
 * such requests to find out whether the key was used.
 */
const noWrite: Statement = { sql: 'DROP TABLE IF EXISTS "no such table"' };

/** How long a connection may take even for a write that must not wait for a lock, in milliseconds. */
const minConnectMs = 2_000;

const stopTokenBytes = 12;

type Connect = () => Promise<WriterConnection>;

export interface RemoteWriterOptions {
  readonly timers: Timers;
  readonly random: Random;
  /** Milliseconds that a write waits for a connection: a machine that is gone does not even refuse one. */
  readonly waitMs: number;
  /** Aborted when the primary can no longer answer; the outcome of pending writes is then unknown. */
  readonly gone?: AbortSignal | undefined;
}

/** Writes to a database on another node. */
export class RemoteWriter implements Writer {
  readonly #connect: Connect;
  readonly #options: RemoteWriterOptions;

  constructor(connect: Connect, options: RemoteWriterOptions) {
    this.#connect = connect;
    this.#options = options;
  }

  protected get gone(): AbortSignal | undefined {
    return this.#options.gone;
  }

  transact(
    statements: readonly Statement[],
    { bigint = false, acks, key, keepsResults, pragmas, user, lockTimeoutMs, onQueued, signal }: TransactOptions = {},
  ): Promise<TransactResult> {
    return this.authenticated(lockTimeoutMs, async ({ client: connected, database }) => {
      using client = connected;
      if (pragmas?.foreignKeys === false) {
        // A primary that ignores this would delete the rows that refer to a table that is being rebuilt.
        const probe = await RemoteTransaction.begin({ client }, database, {
          legacyAlterTable: true,
          user,
          lockTimeoutMs,
          signal,
        });
        await probe.rollback();
      }
      const isLookup = key !== undefined && statements.every(({ sql }) => classifyStatement(sql) === 'read');
      const { stopToken, stop } = this.#newStopToken(client);
      onQueued?.(stop);
      const answer = await client.transact(database, isLookup ? [...statements, noWrite] : statements, {
        acks: wireLevel(acks),
        key: key && splitKeyAndOwner(key)[0],
        keepsResults,
        pragmas,
        user,
        lockTimeoutMs,
        integersAsReals: !bigint,
        stopToken,
        signal,
        gone: this.#options.gone,
      });
      const position = { txId: Number(answer.txId), term: Number(answer.term) };
      const results = answer.results.slice(0, statements.length).map(fromWireStatementResult);
      return { results: bigint ? results : results.map(withNumbers), position, acks: answer.acks };
    });
  }

  begin(options: BeginOptions = {}): Promise<InteractiveTransaction> {
    return this.authenticated(options.lockTimeoutMs, async ({ client, database }) => {
      const { gone } = this.#options;
      const connection = { client, gone, onEnd: () => client[Symbol.dispose]() };
      const { stopToken, stop } = this.#newStopToken(client);
      try {
        return withRunOptions(await RemoteTransaction.begin(connection, database, { ...options, stopToken }), stop);
      } catch (error) {
        throw gone?.aborted === true ? unreachable(error) : error;
      }
    });
  }

  #newStopToken(client: NodeClient): { readonly stopToken: string; readonly stop: () => void } {
    const stopToken = Buffer.from(this.#options.random.bytes(stopTokenBytes)).toString('base64url');
    // Only the answer to the write tells what became of it.
    return { stopToken, stop: () => void client.activity.stop(stopToken).catch(() => {}) };
  }

  /** A server that rejects a token has not started the request, so it is safe to retry once with a new token. */
  protected async authenticated<T>(
    lockTimeoutMs: number | undefined,
    action: (connection: WriterConnection) => Promise<T>,
  ): Promise<T> {
    const waitMs = Math.min(this.#options.waitMs, Math.max(lockTimeoutMs ?? Number.POSITIVE_INFINITY, minConnectMs));
    const connection = await this.#reach(waitMs);
    try {
      return await action(connection);
    } catch (error) {
      if (!isQuorateError(error) || error.code !== 'UNAUTHENTICATED') {
        throw error;
      }
      connection.tokenRefused();
      return await action(await this.#reach(waitMs));
    }
  }

  /** @throws QuorateError UNAVAILABLE if the primary is gone */
  async #reach(waitMs: number): ReturnType<Connect> {
    const { timers, gone } = this.#options;
    const opening = this.#connect();
    const connecting = opening.then(async (connection) => {
      // A write that is cancelled before it was sent is not in doubt.
      await connection.client.connected();
      return connection;
    });
    const { promise, reject } = Promise.withResolvers<never>();
    const giveUp = (error = unreachable(undefined)) => {
      reject(error);
      void opening.then(({ client }) => client[Symbol.dispose]()).catch(() => {});
    };
    const onGone = () => giveUp();
    const timer = timers.after(waitMs, () => giveUp(silent(waitMs)));
    gone?.addEventListener('abort', onGone, { once: true });
    if (gone?.aborted === true) {
      giveUp();
    }
    try {
      return await Promise.race([connecting, promise]);
    } finally {
      timer.cancel();
      gone?.removeEventListener('abort', onGone);
    }
  }
}

/** Like every `Writer`, this one returns integers as numbers by default, and lets its caller stop a statement. */
function withRunOptions(transaction: RemoteTransaction, stop: () => void): InteractiveTransaction {
  return {
    position: transaction.position,
    run: async (statement, { bigint = false, onQueued, signal } = {}) => {
      onQueued?.(stop);
      const result = await transaction.run(statement, { bigint, signal });
      return bigint ? result : withNumbers(result);
    },
    describe: (sql) => transaction.describe(sql),
    commit: (key) => transaction.commit(key),
    rollback: () => transaction.rollback(),
  };
}

/**
 * A primary of an earlier version always returns integers as such. One that no number can hold stays a bigint: its statement has taken
 * effect, so an error would be false.
 */
function withNumbers(result: StatementResult): StatementResult {
  const convert = (value: SqlValue) =>
    typeof value === 'bigint' && Number.isSafeInteger(Number(value)) ? Number(value) : value;
  return { ...result, rows: result.rows.map((row) => row.map(convert)) };
}

function wireLevel(level: AckLevel | undefined): WireAckLevel | undefined {
  return level && { level: level.kind, acks: 'acks' in level ? level.acks : 0 };
}

function unreachable(cause: unknown): QuorateError {
  return new QuorateError('UNAVAILABLE', 'the primary is gone', {
    cause,
    hint: 'Retry once a new primary is elected.',
  });
}

function silent(waitMs: number): QuorateError {
  return new QuorateError('UNAVAILABLE', `the primary has not accepted a connection within ${waitMs} ms`, {
    hint: 'Check that its server is running, and the network connection.',
    details: { waitedMs: waitMs },
  });
}
