/** Reads and writes on another node of the cluster, for a node that has no copy of the database. */
import type { Position, ReadSnapshot } from '../database/interface.ts';
import { asQuorateError, QuorateError } from '../errors/interface.ts';
import type { ProxiedRead } from '../proto/interface.ts';
import type { Statement, StatementDescription, StatementResult } from '../sqlite/interface.ts';
import { RemoteTransaction } from './remote-transaction.ts';
import { RemoteWriter } from './remote-writer.ts';
import { fromWireStatementResult, toWireStatement } from './value-codec.ts';

export interface RemoteReadOptions extends Partial<ProxiedRead> {
  /** The user whose limits apply. */
  readonly user: string;
  /** Wait until the node shows this transaction. */
  readonly waitFor?: Position | undefined;
  /** Milliseconds for that wait, and again for the statements. Default: the limit of the node. */
  readonly timeoutMs?: number | undefined;
  /** Return integers as bigint. Default true. */
  readonly bigint?: boolean | undefined;
  readonly signal?: AbortSignal | undefined;
}

export interface RemoteReadResults {
  readonly results: readonly StatementResult[];
  readonly position: Position;
}

/** A database on another node. That node trusts this one with everything, so each read tells it not to write. */
export class RemoteDatabase extends RemoteWriter {
  /** Runs statements in one snapshot. Without any, it only waits for `waitFor`. @throws QuorateError READ_ONLY_QUERY if one writes */
  read(statements: readonly Statement[], options: RemoteReadOptions): Promise<RemoteReadResults> {
    const { user, waitFor, timeoutMs, bigint = true, signal, ...read } = options;
    const request = {
      statements: statements.map(toWireStatement),
      waitForTxId: BigInt(waitFor?.txId ?? 0),
      waitForTerm: BigInt(waitFor?.term ?? 0),
      // 0 would mean the limit of the node.
      timeoutMs: timeoutMs === undefined ? 0 : Math.min(Math.max(1, Math.ceil(timeoutMs)), 2 ** 32 - 1),
      integersAsReals: !bigint,
      read,
    };
    return this.authenticated(undefined, async ({ client: connected, database }) => {
      using client = connected;
      const answer = await client.read({ ...request, database }, { user, signal, gone: this.gone });
      const position = { txId: Number(answer.txId), term: Number(answer.term) };
      return { results: answer.results.map(fromWireStatementResult), position };
    });
  }

  /** Describes the result of a statement without running it. */
  async describe(sql: string, user: string): Promise<StatementDescription> {
    const [description] = (await this.read([{ sql }], { user, describe: true })).results;
    if (description === undefined) {
      throw new QuorateError('PROTOCOL_ERROR', 'the other node has not described the statement');
    }
    return description;
  }

  /** Pins the current state for several reads. */
  pin({ user, maxResultBytes }: Pick<RemoteReadOptions, 'user' | 'maxResultBytes'>): Promise<ReadSnapshot> {
    return this.authenticated(undefined, async ({ client, database }) => {
      const connection = { client, gone: this.gone, onEnd: () => client[Symbol.dispose]() };
      const transaction = await RemoteTransaction.begin(connection, database, { user, snapshot: { maxResultBytes } });
      return {
        position: transaction.position,
        query: (statement, options) => transaction.run(statement, options).catch(throwSnapshotError),
        describe: (sql) => transaction.describe(sql).catch(throwSnapshotError),
        release: () => transaction[Symbol.dispose](),
      };
    });
  }
}

/** Reports a broken connection as a lost snapshot, which a deferred transaction replaces without its client noticing. */
function throwSnapshotError(cause: unknown): never {
  const { code, message } = asQuorateError(cause);
  if (code !== 'UNAVAILABLE' && code !== 'CANCELLED') {
    throw cause;
  }
  throw new QuorateError('TRANSACTION_CLOSED', `the node with the snapshot of this transaction is gone: ${message}`, {
    cause,
    hint: 'Retry the whole transaction.',
  });
}
