import { hasDashboardComment } from '../../../admin/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import type {
  ClientConnection,
  ListActivityResponse,
  LongTransaction,
  RunningStatement,
  RunningTransaction,
  StatementCost,
  StatementsRequest,
  StatementsResponse,
} from '../../../proto/interface.ts';
import { sqlWithoutValues } from '../../../sqlite/interface.ts';
import {
  type EndOutcome,
  isOnWriter,
  type RunningSql,
  type SqlSource,
  stopFunctionOf,
  stoppedOnRequestError,
} from '../../clients/activity/running-sql.ts';
import type { TrackedTransaction } from '../../clients/activity/tracked-transaction.ts';
import type { Identity } from '../../clients/auth/authenticator.ts';
import { addressText, type Connection, type Connections } from '../../clients/connections/connections.ts';
import type { Node } from '../../startup/lifecycle/node.ts';

/** Maximum number of entries in each list of an answer. */
const maxListLength = 1_000;

const defaultStatementLimit = 100;

/** A statement or a transaction. Either can hold the write lock or wait for it. */
type StatementOrTransaction = RunningSql | TrackedTransaction;

/**
 * The activity of a node, filtered for one user, who sees their own work and everything on databases where they have `admin`. Other work is
 * listed only if it holds a write lock for which visible work waits, and then without its user, address and SQL.
 */
export class VisibleActivity {
  readonly #node: Node;
  readonly #identity: Identity;

  constructor(node: Node, identity: Identity) {
    this.#node = node;
    this.#identity = identity;
  }

  /** @param database only this one; empty for all */
  list(database: string, connections: Connections): ListActivityResponse {
    const nowMs = this.#node.runtime.clock.monotonicMs();
    const isListed = ({ source }: StatementOrTransaction) => database === '' || source.name === database;
    const statements = this.#node.activity.statements.filter(isListed);
    const transactions = this.#node.activity.transactions.filter(isListed);
    const holders = this.#lockHolders(statements, transactions);
    const blockerOf = (work: StatementOrTransaction) => {
      const holder = isWaitingForLock(work) ? holders.get(work.source.name) : undefined;
      return holder === work ? undefined : holder;
    };
    const waiting = [...statements, ...transactions].filter((work) => blockerOf(work) !== undefined);
    const blocked = new Map([...Map.groupBy(waiting, blockerOf)].map(([holder, waiters]) => [holder, waiters.length]));
    const blockersOfVisibleWork = new Set(waiting.filter(({ source }) => this.#maySeeSource(source)).map(blockerOf));
    const isShown = (work: StatementOrTransaction) =>
      this.#maySeeSource(work.source) || blockersOfVisibleWork.has(work);
    const commonFields = (work: StatementOrTransaction) => ({
      id: work.id,
      database: work.source.name,
      durationMs: Math.round(nowMs - work.startedAtMs),
      waitsFor: blockerOf(work)?.id ?? 0,
      forwarded: work.source.identity.isNode,
    });
    return {
      statements: statements
        .filter(isShown)
        .slice(0, maxListLength)
        .map((running) => ({ ...commonFields(running), ...this.#statementFields(running) })),
      transactions: transactions
        .filter(isShown)
        .slice(0, maxListLength)
        .map((one) => ({ ...commonFields(one), ...this.#transactionFields(one), blocked: blocked.get(one) ?? 0 })),
      connections:
        database === ''
          ? [...this.#visibleConnections(connections)].slice(0, maxListLength).map((one) => connectionOf(one, nowMs))
          : [],
    };
  }

  /** The long transactions on databases that the user may read. @param wanted only on this database; empty for all */
  longTransactions(wanted: string): LongTransaction[] {
    const { activity, databases, identity, runtime } = this.#node;
    const holders = this.#lockHolders(activity.statements, activity.transactions);
    const visible = databases
      .list()
      .filter(({ name }) => (wanted === '' || wanted === name) && this.#identity.may(name, 'read'));
    const all = visible.flatMap(({ name, openDatabase }) => {
      const holder = holders.get(name);
      const heldMs = holder === undefined ? 0 : runtime.clock.monotonicMs() - holder.startedAtMs;
      const progress = openDatabase?.longTransaction(heldMs);
      return progress === undefined ? [] : [{ node: identity.nodeName, database: name, ...progress }];
    });
    return all.slice(0, maxListLength);
  }

  /** Statements that took the most time. */
  costliestStatements({ database, limit, withoutDashboard }: StatementsRequest): StatementsResponse {
    const { statistics } = this.#node.activity;
    const listed = statistics
      .list()
      .filter((one) => (database === '' || one.database === database) && this.#maySee(one.database, one.user))
      .filter(({ sql }) => !(withoutDashboard && hasDashboardComment(sql)))
      .slice(0, limit || defaultStatementLimit);
    return { durationMs: Math.round(statistics.durationMs), statements: listed.map(costOf) };
  }

  /** Who has the write lock of each database that somebody wants to write. */
  #lockHolders(
    statements: readonly RunningSql[],
    transactions: readonly TrackedTransaction[],
  ): Map<string, StatementOrTransaction> {
    const holders = new Map<string, StatementOrTransaction>();
    for (const running of statements) {
      const { name } = running.source;
      // `writingStatements` is the very array of statements that the writer is running now.
      if (running.writes && this.#node.databases.find(name)?.openDatabase?.writingStatements === running.statements) {
        holders.set(name, running);
      }
    }
    for (const transaction of transactions) {
      if (transaction.lock === 'held') {
        holders.set(transaction.source.name, transaction);
      }
    }
    return holders;
  }

  #maySeeSource({ name, identity }: SqlSource): boolean {
    return this.#maySee(name, identity.user);
  }

  #maySee(database: string, user: string): boolean {
    return this.#identity.may(database, user === this.#identity.user ? 'read' : 'admin');
  }

  #statementFields(
    running: RunningSql,
  ): Pick<RunningStatement, 'user' | 'address' | 'sql' | 'kind' | 'transaction' | 'stoppable'> {
    const { source, statements, transaction, writes } = running;
    const isVisible = this.#maySeeSource(source);
    return {
      user: isVisible ? source.identity.user : '',
      address: isVisible ? (transaction?.address ?? addressText(source.client)) : '',
      sql: isVisible ? textOf(statements) : '',
      kind: writes || (transaction !== undefined && transaction.lock !== 'none') ? 'write' : 'read',
      transaction: transaction?.id ?? 0,
      stoppable: isVisible && stopFunctionOf(running) !== undefined,
    };
  }

  #transactionFields(
    one: TrackedTransaction,
  ): Pick<RunningTransaction, 'user' | 'address' | 'sql' | 'idleMs' | 'statements' | 'state'> {
    const isVisible = this.#maySeeSource(one.source);
    return {
      user: isVisible ? one.source.identity.user : '',
      address: isVisible ? one.address : '',
      sql: isVisible ? sqlWithoutValues(one.lastSql) : '',
      idleMs: Math.round(one.idleMs),
      statements: one.statementCount,
      state: { none: 'read', awaited: 'waiting', held: 'write' }[one.lock],
    };
  }

  *#visibleConnections({ openConnections }: Connections): Generator<Connection> {
    const { isSysadmin, isUnscoped, user } = this.#identity;
    for (const connection of openConnections) {
      if (isSysadmin || (isUnscoped && connection.user === user)) {
        yield connection;
      }
    }
  }

  /** @throws QuorateError INVALID_ARGUMENT if it is not on this node; PERMISSION_DENIED */
  stopStatement(id: number, stopToken?: string): EndOutcome {
    const running = this.#node.activity.statements.find((one) =>
      stopToken ? one.source.stopToken === stopToken : one.id === id,
    );
    if (running === undefined) {
      return 'gone';
    }
    this.#requireMayEnd(running.source);
    const stop = stopFunctionOf(running);
    if (stop === undefined) {
      throw new QuorateError('INVALID_ARGUMENT', `statement ${running.id} cannot be interrupted on this node`, {
        hint: 'Try again in a moment. If it runs on another node, that one lists it under another id.',
      });
    }
    stop(stoppedOnRequestError());
    return isOnWriter(running) ? 'later' : 'ended';
  }

  /** @throws QuorateError PERMISSION_DENIED */
  endTransaction(id: number): EndOutcome {
    const transaction = this.#node.activity.transactions.find((one) => one.id === id);
    if (transaction === undefined) {
      return 'gone';
    }
    this.#requireMayEnd(transaction.source);
    return transaction.rollBackOnRequest();
  }

  #requireMayEnd(source: SqlSource): void {
    if (!this.#maySeeSource(source)) {
      this.#identity.require(source.name, 'admin');
    }
  }

  /**
   * Closes a connection and rolls back the transactions that it began. Those would otherwise stay open, because HTTP clients may use
   * another connection for each request.
   */
  disconnect(id: number, connections: Connections): EndOutcome {
    const connection = [...this.#visibleConnections(connections)].find((one) => one.id === id);
    if (connection === undefined) {
      return 'gone';
    }
    for (const transaction of this.#node.activity.transactions) {
      if (transaction.address === connection.address) {
        transaction.rollBackOnRequest();
      }
    }
    connection.socket.destroy();
    return 'ended';
  }
}

function isWaitingForLock(work: StatementOrTransaction): boolean {
  return 'lock' in work ? work.lock === 'awaited' : work.writes || work.transaction?.lock === 'awaited';
}

function textOf(statements: RunningSql['statements']): string {
  const [first, ...others] = statements;
  const text = sqlWithoutValues(first?.sql ?? '');
  return others.length === 0 ? text : `${text}; and ${others.length} more`;
}

function costOf(cost: StatementCost): StatementCost {
  const { database, user, sql, count, rows, totalMs, p99Ms, maxMs, waitedMs } = cost;
  const times = {
    totalMs: roundToMicroseconds(totalMs),
    p99Ms: roundToMicroseconds(p99Ms),
    maxMs: roundToMicroseconds(maxMs),
    waitedMs: roundToMicroseconds(waitedMs),
  };
  return { database, user, sql, count, ...times, rows };
}

/** Rounds milliseconds to three decimals. */
function roundToMicroseconds(durationMs: number): number {
  return Math.round(durationMs * 1_000) / 1_000;
}

function connectionOf({ id, user, address, protocol, openedAtMs }: Connection, nowMs: number): ClientConnection {
  return { id, user, address, protocol, durationMs: Math.round(nowMs - openedAtMs) };
}
