/**
 * The hub's side of a push: it merges the records only if they continue the last transaction that it has merged of that member, which it
 * recognizes by number, term and fingerprint (the start of its hash).
 */
import type { Database, MergeContext, Position } from '../../../database/interface.ts';
import { decodeRecords } from '../../../log/interface.ts';
import { laterPosition } from '../../../position/interface.ts';
import { isSameTransaction, type MergedTransaction, requireSameRecords } from '../../../sqlite/interface.ts';

export interface MemberPush extends Omit<MergeContext, 'after'> {
  /** Id of the member's database. */
  readonly databaseId: Uint8Array;
  /** Last transaction that the hub has merged, as far as the member knows. Members of earlier versions send no fingerprint. */
  readonly merged: Position & { readonly fingerprint?: number | undefined };
  /** Complete records; none to ask only for the position. */
  readonly records: Uint8Array;
  /** The sender is a copy of the member that has diverged, and tells the hub so. */
  readonly isDiverged?: boolean | undefined;
}

/**
 * Merges transactions of a member into the database of its hub, and returns the last merged one. If that is not the one which the member
 * expects, nothing is merged: the member first checks that it has that transaction, and then continues after it.
 * @throws QuorateError PERMISSION_DENIED if the member was removed; WRONG_ROLE if the database is no hub …
 */
export async function mergeIntoHub(
  { merging, writer }: Pick<Database, 'merging' | 'writer'>,
  { databaseId, merged: expected, records, isDiverged, ...context }: MemberPush,
): Promise<MergedTransaction> {
  const merged = await merging.lastMergedOf(databaseId);
  const diverged = isDiverged ? await readMemberName({ databaseId, writer }) : undefined;
  if (diverged !== undefined) {
    merging.reportDiverged(diverged);
  }
  if (records.length === 0) {
    return merged;
  }
  const { fingerprint } = expected;
  if (fingerprint !== undefined) {
    const after = { ...expected, fingerprint };
    return isSameTransaction(merged, after)
      ? laterPosition(merged, await merging.merge(databaseId, records, { ...context, after }))
      : merged;
  }
  // A member of an earlier version sends no fingerprint, and assumes that its records were merged unless the hub has lost the expected
  // transaction. So the hub itself must check that they do not come from another copy of the member.
  if (laterPosition(merged, expected) !== merged) {
    return merged;
  }
  requireSameRecords(merged, decodeRecords(records));
  return laterPosition(merged, await merging.merge(databaseId, records, context));
}

/** The name of a member in the content of a hub or of a member; undefined if the hub has removed it. */
export async function readMemberName({
  databaseId = new Uint8Array(),
  writer,
}: Pick<Database, 'databaseId' | 'writer'>): Promise<string | undefined> {
  const sql = 'SELECT name FROM quorate_members WHERE database_id = ?';
  const { results } = await writer.transact([{ sql, parameters: [databaseId] }]);
  const name = results[0]?.rows[0]?.[0];
  return name === undefined ? undefined : String(name);
}
