import { assertInvariant, type QuorateError } from '../../errors/interface.ts';
import type { Position } from '../../position/interface.ts';
import { type Lease, leaseLost } from '../leadership/terms.ts';
import type { WriterServices } from '../writer/writer-role.ts';
import type { AckMonitor } from './ack-monitor.ts';
import { type AckRule, type AckTarget, noAckGoal } from './acks.ts';
import { type CommitBatch, type ExecutedTransaction, withWeakerRule } from './commit-batch.ts';
import { leaseEnded, notAppliedError } from './write-errors.ts';

interface ClientAnswersOptions {
  readonly services: WriterServices;
  readonly term: number;
  readonly acks: AckMonitor;
  readonly lease: Lease;
}

/** A committed transaction whose client waits until replicas have applied it. */
interface AwaitingApply {
  readonly transaction: ExecutedTransaction;
  readonly sinceMs: number;
}

/** The last step of the commit pipeline: answers the clients of logged transactions, under the lease of their term. */
export class ClientAnswers {
  readonly #services: WriterServices;
  readonly #term: number;
  readonly #acks: AckMonitor;
  readonly #lease: Lease;
  /** Committed transactions whose answer waits until replicas have applied them or the lease is renewed, oldest first. */
  #awaitingApply: AwaitingApply[] = [];

  constructor({ services, term, acks, lease }: ClientAnswersOptions) {
    this.#services = services;
    this.#term = term;
    this.#acks = acks;
    this.#lease = lease;
  }

  get hasWaiting(): boolean {
    return this.#awaitingApply.length > 0;
  }

  /** Removes the transactions that wait here. The caller must answer their clients. */
  takeWaiting(): readonly ExecutedTransaction[] {
    return this.#awaitingApply.splice(0).map(({ transaction }) => transaction);
  }

  /** Answers the clients of a committed batch, at once, or when enough replicas have applied it and an expired lease is renewed. */
  answerCommitted({ executed, hasRecords }: CommitBatch): void {
    const sinceMs = this.#services.runtime.clock.monotonicMs();
    const awaitsRenewal = hasRecords && this.#lease.remainingGraceMs > 0;
    for (const transaction of executed) {
      if (awaitsRenewal || transaction.pending.acks.applied > 0) {
        const acksAtCommit = this.#acks.countDurableReplicas(transaction.txId);
        this.#awaitingApply.push({ transaction: { ...transaction, acksAtCommit }, sinceMs });
      } else {
        this.answer(transaction, sinceMs, { hasRecords });
      }
    }
  }

  answerApplied(): void {
    for (let [first] = this.#awaitingApply; first !== undefined; [first] = this.#awaitingApply) {
      const { transaction } = first;
      if (
        !this.#acks.isApplied(transaction.txId, transaction.pending.acks.applied) ||
        this.#lease.remainingGraceMs > 0
      ) {
        return;
      }
      this.#awaitingApply.shift();
      transaction.pending.trace?.endStep('applied');
      this.answer(transaction, this.#services.runtime.clock.monotonicMs(), { hasRecords: true });
    }
  }

  /** Answers one client. It checks the lease again, because the process may have been suspended since the commit. */
  answer(transaction: ExecutedTransaction, nowMs: number, { hasRecords }: { readonly hasRecords: boolean }): void {
    const { pending, results, txId, term = this.#term } = transaction;
    // The id of a repeated transaction comes from the table of keys, and need not belong to this log.
    const isRepeated = transaction.term !== undefined;
    const commitTxId = this.#services.positions.get('commit');
    assertInvariant(
      isRepeated || pending.isGated || txId <= commitTxId,
      'I1: a transaction is committed before its client is answered',
    );
    if (!this.#lease.isValid) {
      return pending.fail(hasRecords ? leaseEnded({ txId, term }) : leaseLost());
    }
    if (pending.sinceMs !== undefined) {
      this.#services.positions.timings.observeMs('write', pending.sinceMs, nowMs);
    }
    const durableReplicaCount = Math.max(transaction.acksAtCommit ?? 0, this.#acks.countDurableReplicas(txId));
    if (pending.trace === undefined) {
      pending.succeed(term, txId, results, durableReplicaCount);
    } else {
      pending.succeed(term, txId, results, durableReplicaCount, pending.trace.steps);
    }
  }

  lowerAckRequirements(rule: AckRule): void {
    this.#awaitingApply = this.#awaitingApply.map(({ transaction, sinceMs }) => ({
      transaction: withWeakerRule(transaction, rule),
      sinceMs,
    }));
  }

  /** Fails the clients that have waited since `endMs` or longer. */
  failOverdue(endMs: number, limitMs: number): void {
    const late = this.#awaitingApply.filter(({ sinceMs }) => sinceMs <= endMs);
    this.#awaitingApply = this.#awaitingApply.filter(({ sinceMs }) => sinceMs > endMs);
    for (const { transaction } of late) {
      const { pending, txId, term = this.#term } = transaction;
      pending.fail(notAppliedError({ txId, term }, limitMs));
    }
  }

  /** What replicas must have applied for the first waiting client. */
  get appliedGoal(): AckTarget['applied'] {
    const first = this.#awaitingApply[0]?.transaction;
    return first === undefined ? noAckGoal : { count: first.pending.acks.applied, txId: first.txId };
  }

  /** Each client learns its own position, because a failover can keep the first records of a batch without the later ones. */
  failInDoubt(executed: readonly ExecutedTransaction[], errorAt: (position: Position) => QuorateError): void {
    for (const { pending, txId, term = this.#term } of executed) {
      pending.fail(errorAt({ txId, term }));
    }
  }
}
