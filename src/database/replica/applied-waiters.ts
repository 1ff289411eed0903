import { QuorateError } from '../../errors/interface.ts';
import type { Presence } from '../../position/interface.ts';
import type { Timers } from '../../runtime/interface.ts';
import type { DatabaseContext } from '../database-context.ts';
import { positionReplaced, positionTimeout } from '../primary/write-errors.ts';
import type { Position, ReplicationSource } from '../types.ts';
import type { SharedPositions } from '../writer/shared-positions.ts';

/**
 * Requests that wait until reads on this node include a transaction, so that a client can read its own writes on a replica. The
 * `Presence` of a position is `shown` (visible to reads), `ahead` (not applied here yet) or `replaced` (lost in a failover).
 */
export class AppliedWaiters {
  readonly #databaseName: string;
  readonly #timers: Timers;
  readonly #positions: SharedPositions;
  /** One callback for each waiting request, which checks the applied position again. */
  readonly #waiters = new Set<() => void>();

  constructor({ name, runtime }: Pick<DatabaseContext, 'name' | 'runtime'>, positions: SharedPositions) {
    this.#databaseName = name;
    this.#timers = runtime.timers;
    this.#positions = positions;
  }

  /**
   * Resolves when reads on this node include the transaction. A plain number matches the transaction of any term.
   * @throws QuorateError DIVERGED when a failover lost it; WAIT_TIMEOUT, CANCELLED
   */
  async wait(wanted: Position | number, timeoutMs: number, signal: AbortSignal | undefined): Promise<void> {
    const position = typeof wanted === 'number' ? { txId: wanted, term: 0 } : wanted;
    const name = this.#databaseName;
    const positions = this.#positions;
    if (positions.presenceOf(position) === 'shown') {
      return;
    }
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    const check = () => {
      const presence = positions.presenceOf(position);
      if (presence === 'shown') {
        resolve();
      } else if (presence === 'replaced') {
        reject(positionReplaced(name, position));
      }
      return presence;
    };
    if (check() !== 'ahead') {
      return await promise;
    }
    const timer = this.#timers.after(timeoutMs, () =>
      reject(positionTimeout({ name, position, appliedTxId: positions.get('applied'), timeoutMs })),
    );
    const cancel = () => reject(new QuorateError('CANCELLED', 'the wait was cancelled', { cause: signal?.reason }));
    signal?.addEventListener('abort', cancel, { once: true });
    this.#waiters.add(check);
    try {
      await promise;
    } finally {
      timer.cancel();
      signal?.removeEventListener('abort', cancel);
      this.#waiters.delete(check);
    }
  }

  /** Resolves at the next `recheckAll`, or after a time limit. */
  awaitMove(limitMs: number): Promise<void> {
    return new Promise((resolve) => {
      const end = () => {
        timer.cancel();
        this.#waiters.delete(end);
        resolve();
      };
      const timer = this.#timers.after(limitMs, end);
      this.#waiters.add(end);
    });
  }

  /** Call this when the applied or the commit position has moved. */
  recheckAll(): void {
    for (const check of this.#waiters) {
      check();
    }
  }
}

/** State of a transaction: committed, in the log but not yet acknowledged, or not in this history. */
export type TransactionOutcome = 'committed' | 'waiting' | 'absent';

/**
 * Looks up a transaction whose client did not get an answer. `term` is 0 when it is unknown.
 * @param presence whether reads see it; applied records may no longer be in the log
 */
export async function lookUpTransactionOutcome(
  source: ReplicationSource,
  presence: Presence,
  { term, txId }: Position,
): Promise<TransactionOutcome> {
  if (presence !== 'ahead') {
    return presence === 'shown' && txId > 0 ? 'committed' : 'absent';
  }
  const { tip, commit } = source.positions();
  const record = txId <= tip ? await source.positionOf(txId) : undefined;
  if (record === undefined || (term !== 0 && record.term !== term)) {
    return 'absent';
  }
  return txId <= commit ? 'committed' : 'waiting';
}
