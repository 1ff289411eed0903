/**
 * Checks that a hub has merged the history of this copy of a member. A member that was put back from a copy of its folder, or that runs
 * twice, reuses the numbers and the term of its transactions. Only the hash chain tells them apart.
 */
import { QuorateError } from '../../errors/interface.ts';
import { laterPosition, type Position } from '../../position/interface.ts';
import { type RecordHistory, recordAt, type SourceRecord } from '../operations/row-changes.ts';
import { mergeOf } from './hub-changes.ts';
import type { MergedTransaction } from './merge-positions.ts';

type HashedPosition = Position & { readonly hash?: Uint8Array | undefined };

const fingerprintBytes = 6;

/** Identifies a record of a member. */
export function transactionOf({ txId, term, hash }: HashedPosition): MergedTransaction {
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
 * @param own its record with the number of the merged one, if it has that
 * @throws QuorateError DIVERGED, see `isOtherCopy`
 */
export function requireOwnTransaction(merged: MergedTransaction, tip: Position, own: HashedPosition | undefined): void {
  const isAhead = laterPosition(tip, merged) !== tip;
  const isDifferent =
    own?.term === merged.term ? contradicts(own, merged) : own !== undefined && merged.term === tip.term;
  if (isAhead || isDifferent) {
    throw otherCopy(merged);
  }
}

/** Like `requireOwnTransaction`, but reads the records from the member's log. */
export function requireInLog(merged: MergedTransaction, history: RecordHistory): void {
  const own = recordAt(history, merged.txId);
  // Reading the last record is only needed if the merged one is missing.
  const tip = own?.term === merged.term ? own : recordAt(history, history.lastTxId);
  requireOwnTransaction(merged, tip ?? merged, own);
}

/**
 * Adds to the error of `requireInLog` the last transaction that both copies have, as `sharedTxId` and `sharedTerm`: the later ones of this
 * copy are pending. The error stays as it is if the hub's log does not show that.
 * @param hubRecords reads the hub's records that this copy has not applied
 */
export function withLastShared(
  error: QuorateError,
  { databaseId, history }: { readonly databaseId: Uint8Array; readonly history: RecordHistory },
  hubRecords: () => Iterable<SourceRecord>,
): QuorateError {
  let last: Position | undefined;
  try {
    for (const { operations } of hubRecords()) {
      const { before, after } = mergeOf(operations, databaseId) ?? {};
      if (before !== undefined && after !== undefined) {
        last = before.merged;
        requireInLog({ ...after.merged, fingerprint: after.own.term }, history);
      }
    }
  } catch (thrown) {
    if (isOtherCopy(thrown) && last !== undefined) {
      const details = { ...error.details, sharedTxId: last.txId, sharedTerm: last.term };
      return new QuorateError(error.code, error.message, { hint: error.hint, details });
    }
  }
  return error;
}

/**
 * On the hub: checks the records of a member of an earlier version, which compares nothing itself. If they reach from the merged
 * transaction or before it to that transaction or beyond, they must contain it.
 * @throws QuorateError DIVERGED, see `isOtherCopy`
 */
export function requireSameRecords(merged: MergedTransaction, records: Iterable<HashedPosition>): void {
  let hasEarlier = false;
  for (const record of records) {
    if (record.term !== merged.term) {
      continue;
    }
    if (record.txId >= merged.txId) {
      if (record.txId === merged.txId ? contradicts(record, merged) : hasEarlier) {
        throw otherCopy(merged);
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
    isSameTransaction(merged, expected) || records.some((record) => isSameTransaction(merged, transactionOf(record)))
  );
}

function contradicts(record: HashedPosition, merged: MergedTransaction): boolean {
  const { fingerprint } = transactionOf(record);
  return fingerprint !== 0 && merged.fingerprint !== 0 && fingerprint !== merged.fingerprint;
}

function otherCopy({ txId }: Position): QuorateError {
  return new QuorateError(
    'DIVERGED',
    `the hub has merged transaction ${txId} of another copy of this member: this one was put back from an older copy, or runs twice`,
    {
      hint: 'It keeps its writes, but exchanges nothing with the hub. Stop its clients, and save its content: quorate database export DATABASE FILE. Then join again, and copy the writes back: see "Replace a copy of a member" in docs/multi-primary.md.',
      details: { otherCopy: true, txId },
    },
  );
}

/** Whether an error says that the hub has merged transactions of another copy of this member. */
export function isOtherCopy(error: unknown): error is QuorateError {
  return error instanceof QuorateError && error.details?.['otherCopy'] === true;
}
