/**
 * Checks that the hub has merged the history of this very copy of a member. A member that was restored from a copy of its folder, or that
 * runs twice, has forked: it reuses the numbers and the term of its transactions, and only the hash chain of the log tells them apart.
 */
import { QuorateError } from '../../errors/interface.ts';
import { laterPosition, type Position } from '../../position/interface.ts';
import type { MergedTransaction } from '../operations/merge-positions.ts';
import { type RecordHistory, recordAt, type SourceRecord } from '../operations/row-changes.ts';
import { mergeOperationOf } from './hub-changes.ts';

type HashedPosition = Position & { readonly hash?: Uint8Array | undefined };

const fingerprintBytes = 6;

/** Identifies a record of a member by its number, its term and a fingerprint, which is the start of its hash. */
export function toMergedTransaction({ txId, term, hash }: HashedPosition): MergedTransaction {
  const fingerprint = hash?.subarray(0, fingerprintBytes).reduce((number, byte) => number * 256 + byte, 0) ?? 0;
  return { txId, term, fingerprint };
}

/** Whether two transactions have the same number, term and fingerprint. */
export function isSameTransaction(one: MergedTransaction, other: MergedTransaction): boolean {
  return one.txId === other.txId && one.term === other.term && one.fingerprint === other.fingerprint;
}

/**
 * On a member: checks that its log has the transaction that the hub has merged last. If it lacks one of an earlier term, that was lost in
 * a failover, which is no error.
 * @param tip the last record of the log
 * @param localRecord its record with the number of the merged one, if it has that
 * @throws QuorateError DIVERGED, see `isForkedMemberError`
 */
export function requireOwnTransaction(
  merged: MergedTransaction,
  tip: Position,
  localRecord: HashedPosition | undefined,
): void {
  const isAhead = laterPosition(tip, merged) !== tip;
  const isDifferent =
    localRecord?.term === merged.term
      ? hasOtherFingerprint(localRecord, merged)
      : localRecord !== undefined && merged.term === tip.term;
  if (isAhead || isDifferent) {
    throw forkedMemberError(merged);
  }
}

/** Like `requireOwnTransaction`, but reads the records from the member's log. */
export function requireMergedInLog(merged: MergedTransaction, history: RecordHistory): void {
  const localRecord = recordAt(history, merged.txId);
  // Reading the last record is only needed if the merged one is missing.
  const tip = localRecord?.term === merged.term ? localRecord : recordAt(history, history.lastTxId);
  requireOwnTransaction(merged, tip ?? merged, localRecord);
}

/**
 * Adds the fork point to the error of `requireMergedInLog`, as `sharedTxId` and `sharedTerm`. It is the last transaction that both copies
 * have; the hub lacks the later ones of this copy. The error stays as it is if the hub's log does not show the fork point.
 * @param hubRecords reads the hub's records that this copy has not applied
 */
export function withForkPoint(
  error: QuorateError,
  { databaseId, history }: { readonly databaseId: Uint8Array; readonly history: RecordHistory },
  hubRecords: () => Iterable<SourceRecord>,
): QuorateError {
  let last: Position | undefined;
  try {
    for (const { operations } of hubRecords()) {
      const { before, after } = mergeOperationOf(operations, databaseId) ?? {};
      if (before !== undefined && after !== undefined) {
        last = before.merged;
        // The hub stores the fingerprint in `own.term`.
        requireMergedInLog({ ...after.merged, fingerprint: after.own.term }, history);
      }
    }
  } catch (thrown) {
    if (isForkedMemberError(thrown) && last !== undefined) {
      const details = { ...error.details, sharedTxId: last.txId, sharedTerm: last.term };
      return new QuorateError(error.code, error.message, { hint: error.hint, details });
    }
  }
  return error;
}

/**
 * On the hub: checks the records of a member with an older Quorate, which compares nothing itself. If they reach from the merged
 * transaction or before it to that transaction or beyond, they must contain it.
 * @throws QuorateError DIVERGED, see `isForkedMemberError`
 */
export function requireSameRecords(merged: MergedTransaction, records: Iterable<HashedPosition>): void {
  let hasEarlier = false;
  for (const record of records) {
    if (record.term !== merged.term) {
      continue;
    }
    if (record.txId >= merged.txId) {
      if (record.txId === merged.txId ? hasOtherFingerprint(record, merged) : hasEarlier) {
        throw forkedMemberError(merged);
      }
      return;
    }
    hasEarlier = true;
  }
}

/**
 * On the hub: whether records continue what it has merged. It may have merged some of them already.
 * @param expected the transaction after which the member has sent them
 */
export function continuesMerged(
  merged: MergedTransaction,
  expected: MergedTransaction,
  records: readonly HashedPosition[],
): boolean {
  return (
    isSameTransaction(merged, expected) ||
    records.some((record) => isSameTransaction(merged, toMergedTransaction(record)))
  );
}

function hasOtherFingerprint(record: HashedPosition, merged: MergedTransaction): boolean {
  const { fingerprint } = toMergedTransaction(record);
  return fingerprint !== 0 && merged.fingerprint !== 0 && fingerprint !== merged.fingerprint;
}

function forkedMemberError({ txId }: Position): QuorateError {
  return new QuorateError(
    'DIVERGED',
    `the hub has merged transaction ${txId} of another copy of this member: this one was put back from an older copy, or runs twice`,
    {
      hint: 'It keeps its writes, but accepts no more and exchanges nothing with the hub. Save its content: quorate database export DATABASE FILE. Then join again, and copy the writes back: see "Replace a copy of a member" in docs/multi-primary.md.',
      details: { otherCopy: true, txId },
    },
  );
}

/** Whether an error says that the hub has merged transactions of another copy of this member. */
export function isForkedMemberError(error: unknown): error is QuorateError {
  return error instanceof QuorateError && error.details?.['otherCopy'] === true;
}
