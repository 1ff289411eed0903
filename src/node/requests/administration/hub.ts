/**
 * Handles the push of a multi-primary member: merges its transactions on this node, or forwards them to the primary of the hub. A
 * subscriber pushes to its publication.
 */
import type { Database } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import type { PushResponse, PushStart } from '../../../proto/interface.ts';
import type { Clock } from '../../../runtime/interface.ts';
import { provenClockOffsetMs } from '../../../sqlite/interface.ts';
import { mergeIntoHub } from '../../catalog/multi-primary/merge-into.ts';
import { translateSeenToHub } from '../../catalog/multi-primary/seen-positions.ts';
import type { Node } from '../../startup/lifecycle/node.ts';
import { hubOfPublication } from './subscriptions.ts';

/**
 * Merges transactions of a member and returns its last merged one. A replica passes them on to its upstream, so that members can
 * connect to any node of the hub's group. The server of a publication passes those of subscribers on to the hub.
 * @param start the header of the push. Its `sentAtMs` is the current time on the member's clock, and `seen` says up to which position of
 * the hub the member had pulled before each transaction
 * @param options.isForwarded whether another node of the group has passed them on; they are not passed on again
 * @throws QuorateError PERMISSION_DENIED if the member was removed; WRONG_ROLE, UNAVAILABLE …
 */
export async function mergePushed(
  node: Node,
  start: PushStart,
  records: Uint8Array,
  { isForwarded }: { readonly isForwarded: boolean },
): Promise<PushResponse> {
  await node.awaitContent(start.database);
  // `wake` returns the database, and opens it first if it was closed for being idle.
  const database = await node.databases.wake(start.database);
  const hub = hubOfPublication(node, start.database);
  if (hub !== undefined) {
    // The scope tells the hub what the subscriber may write: the definition of the publication, and the schemas of these records.
    const scope = JSON.stringify(database.merging.subscriberScope(records));
    const seen = await translateSeenToHub(database, start.seen, hub.databaseId ?? new Uint8Array());
    return await mergePushed(node, { ...start, database: hub.name, scope, seen }, records, { isForwarded: false });
  }
  if (node.databases.get(start.database).specification.kind === 'member') {
    // A member pushes only the writes of its own clients, so transactions merged into it would never reach the real hub.
    throw new QuorateError('WRONG_ROLE', `${start.database} on this server is itself a member`, {
      hint: 'Join the server of the hub instead.',
    });
  }
  if (database.settings.role === 'primary') {
    return await mergeOnPrimary(database, start, records, node.runtime.clock);
  }
  if (isForwarded) {
    throw new QuorateError('UNAVAILABLE', `the hub of ${start.database} is changing its primary`, {
      hint: 'The member will try again automatically.',
    });
  }
  return await node.upstreams.use(database, (client, name) => client.multi.push({ ...start, database: name }, records));
}

async function mergeOnPrimary(
  hub: Database,
  start: PushStart,
  records: Uint8Array,
  clock: Clock,
): Promise<PushResponse> {
  const { databaseId, scope, seen, sentAtMs, isDiverged, minClockOffsetMs: minMs } = start;
  const merged = { txId: start.mergedTxId, term: start.mergedTerm, fingerprint: start.mergedFingerprint };
  const clockOffsetMs = sentAtMs === 0 ? 0 : provenClockOffsetMs({ minMs, maxMs: clock.nowMs() - sentAtMs });
  const pushed = { databaseId, merged, records, scope: scope || undefined, seen, clockOffsetMs, isDiverged };
  const { txId, term, fingerprint } = await mergeIntoHub(hub, pushed);
  return { mergedTxId: txId, mergedTerm: term, mergedFingerprint: fingerprint, sentAtMs: Math.floor(clock.nowMs()) };
}
