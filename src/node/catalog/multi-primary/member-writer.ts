/** Most writes of clients commit on the multi-primary member itself. This file forwards those that only the hub may run. */
import type {
  BeginOptions,
  Database,
  InteractiveTransaction,
  Position,
  TransactOptions,
  TransactResult,
  Writer,
} from '../../../database/interface.ts';
import { asQuorateError, errorCodes, isQuorateError, QuorateError } from '../../../errors/interface.ts';
import {
  classifyStatement,
  type Statement,
  type StatementDescription,
  type StatementKind,
  type StatementResult,
} from '../../../sqlite/interface.ts';
import type { UpstreamClients } from '../upstream/upstream-clients.ts';
import { attributeToHub } from './hub-connection.ts';

interface MemberWriterOptions {
  readonly database: Database;
  /** The replica of the hub on this node; undefined while it is not open. */
  readonly hub: Database | undefined;
  readonly upstreams: Pick<UpstreamClients, 'writerOfPrimary'>;
  /** Rejects if the hub would never merge a write. */
  readonly requireMergeable: () => Promise<void>;
  /** How long a transaction of the hub may take to arrive here, in milliseconds. */
  readonly waitMs: number;
}

/**
 * The writer that clients of a member use. Transactions that change the schema, or rows of other owners, run on the hub instead. They are
 * answered only after the member has pulled their changes, so that the client can read its own writes.
 */
export class MemberWriter implements Writer {
  readonly #options: MemberWriterOptions;

  constructor(options: MemberWriterOptions) {
    this.#options = options;
  }

  async transact(statements: readonly Statement[], options?: TransactOptions): Promise<TransactResult> {
    const { database, requireMergeable } = this.#options;
    const { key } = options ?? {};
    await requireMergeable();
    const runOnHub = (reason: QuorateError) =>
      this.#forwardToHub(reason, (writer) => writer.transact(statements, options));
    let hubOutcome: Awaited<ReturnType<typeof runOnHub>>;
    try {
      const result = await database.writer.transact(statements, options);
      if (!isKeyPendingOnHub(result, key)) {
        return result;
      }
      hubOutcome = await runOnHub(earlierAttemptInDoubt());
    } catch (error) {
      if (!mustRunOnHub(error)) {
        throw error;
      }
      hubOutcome = await this.#withForwardedKey(key, () => runOnHub(error));
    }
    return { ...hubOutcome.result, position: await this.#waitUntilPulled(hubOutcome.hub, hubOutcome.result.position) };
  }

  /**
   * Runs an action by which the hub may commit a transaction with this idempotency key. The key is marked on the member first, so that a
   * retry after an unknown outcome goes to the hub and does not take effect twice (I9).
   */
  async #withForwardedKey<Result>(key: string | undefined, action: () => Promise<Result>): Promise<Result> {
    const { merging } = this.#options.database;
    if (key !== undefined) {
      await merging.markForwardedKey(key, { mayCommit: true });
    }
    try {
      return await action();
    } catch (error) {
      const isCertainlyNotCommitted = errorCodes[asQuorateError(error).code].outcome !== 'unknown';
      if (key !== undefined && isCertainlyNotCommitted) {
        // The client needs the hub's error. A key that stays marked only sends its retry to the hub.
        await merging.markForwardedKey(key, { mayCommit: false }).catch(() => {});
      }
      throw error;
    }
  }

  async begin(options?: BeginOptions): Promise<InteractiveTransaction> {
    const beginOnHub = async (reason: QuorateError): Promise<InteractiveTransaction> => {
      const { hub, result: transaction } = await this.#forwardToHub(reason, (writer) => writer.begin(options));
      return {
        position: transaction.position,
        run: (...statement) => transaction.run(...statement),
        describe: (sql) => transaction.describe(sql),
        commit: async (key) =>
          await this.#waitUntilPulled(hub, await this.#withForwardedKey(key, () => transaction.commit(key))),
        rollback: () => transaction.rollback(),
      };
    };
    const { database, requireMergeable } = this.#options;
    await requireMergeable();
    return new MemberTransaction(await database.writer.begin(options), beginOnHub);
  }

  /** @param reason why the transaction cannot run here */
  async #forwardToHub<Result>(
    reason: QuorateError,
    action: (writer: Writer) => Promise<Result>,
  ): Promise<{ readonly hub: Database; readonly result: Result }> {
    const { hub, upstreams } = this.#options;
    if (hub === undefined) {
      throw hubUnreachable(reason);
    }
    const writer = upstreams.writerOfPrimary(hub);
    const result = await action(writer).catch((error: unknown) => {
      throw isQuorateError(error) && error.code === 'UNAVAILABLE'
        ? hubUnreachable(reason, error)
        : attributeToHub(error);
    });
    return { hub, result };
  }

  /** Waits until a transaction of the hub is visible on this member, and returns the member's own position at that moment. */
  async #waitUntilPulled(hub: Database, position: Position): Promise<Position> {
    const { database, waitMs } = this.#options;
    try {
      await hub.waitFor(position, waitMs);
      await database.merging.pullChanges(hub);
    } catch (cause) {
      const { txId, term } = position;
      throw new QuorateError(
        'COMMIT_IN_DOUBT',
        `the hub has committed the transaction, but it did not arrive here: ${asQuorateError(cause).message}`,
        {
          cause,
          hint: 'Nothing is lost. It will arrive when the hub is reachable.',
          details: { txId, term, committed: true },
        },
      );
    }
    return database.visiblePosition();
  }
}

/** Whether only the hub knows what became of an earlier transaction with this key; see `Merging.markForwardedKey`. */
function isKeyPendingOnHub({ results, position }: TransactResult, key: string | undefined): boolean {
  return key !== undefined && results.length === 0 && position.txId === 0;
}

function earlierAttemptInDoubt(): QuorateError {
  return new QuorateError('COMMIT_IN_DOUBT', 'the hub may have committed an earlier attempt', {
    details: { hub: true },
  });
}

/** @param reason COMMIT_IN_DOUBT remains: the transaction may already have taken effect */
function hubUnreachable({ code, message, details }: QuorateError, cause?: QuorateError): QuorateError {
  const resultCode = code === 'COMMIT_IN_DOUBT' ? code : 'UNAVAILABLE';
  return new QuorateError(resultCode, `${message}, and the hub cannot be reached now`, {
    cause,
    hint: 'Try again when it is connected. Other changes are possible meanwhile.',
    details,
  });
}

/** Statements that have the same effect on the hub, as long as nothing was written. */
const replayableKinds: ReadonlySet<StatementKind> = new Set(['pragma', 'transaction-control']);

/** An interactive transaction on a member. If its first write belongs to the hub, such as a migration, it continues there. */
class MemberTransaction implements InteractiveTransaction {
  readonly #beginOnHub: (reason: QuorateError) => Promise<InteractiveTransaction>;
  #transaction: InteractiveTransaction;
  #canMoveToHub = true;
  /** The pragmas and savepoints so far, which run again on the hub if the transaction moves there. */
  readonly #toReplay: Statement[] = [];

  /**
   * @param local the transaction on the member
   * @param beginOnHub begins one on the hub; its commit resolves when the member shows the changes
   */
  constructor(local: InteractiveTransaction, beginOnHub: (reason: QuorateError) => Promise<InteractiveTransaction>) {
    this.#transaction = local;
    this.#beginOnHub = beginOnHub;
  }

  get position(): Position {
    return this.#transaction.position;
  }

  async run(statement: Statement, options?: TransactOptions): Promise<StatementResult> {
    const kind = classifyStatement(statement.sql);
    try {
      const result = await this.#transaction.run(statement, options);
      this.#canMoveToHub &&= kind === 'read' || replayableKinds.has(kind);
      if (this.#canMoveToHub && replayableKinds.has(kind)) {
        this.#toReplay.push(statement);
      }
      return result;
    } catch (error) {
      if (!this.#canMoveToHub || !mustRunOnHub(error)) {
        throw error;
      }
      await this.#moveToHub(error);
      return await this.#transaction.run(statement, options);
    }
  }

  async #moveToHub(reason: QuorateError): Promise<void> {
    const onHub = await this.#beginOnHub(reason);
    this.#canMoveToHub = false;
    const local = this.#transaction;
    this.#transaction = onHub;
    await local.rollback();
    for (const statement of this.#toReplay) {
      await onHub.run(statement);
    }
  }

  describe(sql: string): Promise<StatementDescription> {
    return this.#transaction.describe(sql);
  }

  commit(key?: string): Promise<Position> {
    return this.#transaction.commit(key);
  }

  rollback(): Promise<void> {
    return this.#transaction.rollback();
  }
}

/** Whether a member has refused a statement that must run on the hub. */
function mustRunOnHub(error: unknown): error is QuorateError {
  return isQuorateError(error) && error.code === 'UNSUPPORTED_STATEMENT' && error.details?.['hub'] !== undefined;
}
