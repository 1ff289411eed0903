/**
 * A subscriber that writes must be a member of the published database, a multi-primary hub that merges its transactions. This file
 * registers and removes such members on the publisher's side.
 */
import type { Database } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import { databaseIdBytes } from '../../../log/interface.ts';
import type { LastKey, SubscribeRequest, SubscribeResponse } from '../../../proto/interface.ts';
import { hasSubscriberTables, quoteIdentifier, withSubscriberTables } from '../../../sqlite/interface.ts';
import { registerMember, unregisterMember } from '../../catalog/multi-primary/membership-table.ts';
import type { Node } from '../../startup/lifecycle/node.ts';

/** How long the change of the list of members may take to arrive on this node, in milliseconds. */
const registrationTimeoutMs = 30_000;

/** Tables whose rows have a rowid, and so can get an automatic key. */
const rowidTablesSql = `SELECT t.name FROM pragma_table_list t JOIN quorate_publication p ON p."table" = t.name COLLATE NOCASE
  WHERE t.schema = 'main' AND t.type = 'table' AND t.wr = 0`;

/**
 * The hub that a publication on this node contains a part of; undefined for other databases.
 * @throws QuorateError WRONG_ROLE if its source accepts no writes of others
 */
export function hubOfPublication({ databases }: Node, name: string): Database | undefined {
  const { part, sources } = databases.get(name).specification;
  if (part?.kind === 'collection') {
    throw new QuorateError('WRONG_ROLE', `${name} collects the rows of other databases, so nobody can write to it`, {
      hint: `Subscribe to one of them instead: ${sources.join(', ')}`,
    });
  }
  if (part?.kind !== 'publication') {
    return undefined;
  }
  const source = databases.require(part.source);
  if (!['hub', 'replica'].includes(databases.get(source.name).specification.kind)) {
    throw new QuorateError('WRONG_ROLE', `${source.name} is not a hub, so subscribers of ${name} cannot write`, {
      hint: `Run this on its server first: quorate multi create ${source.name}`,
    });
  }
  return source;
}

/**
 * Adds or removes a subscriber of a publication that writes: a member of the hub, which gets only the published part.
 * @param options.isForwarded whether another node has passed this on; it is not passed on again
 * @throws QuorateError WRONG_ROLE, INVALID_ARGUMENT, UNAVAILABLE …
 */
export async function handleSubscribeRequest(
  node: Node,
  request: SubscribeRequest,
  { isForwarded }: { readonly isForwarded: boolean },
): Promise<SubscribeResponse> {
  const { databases, upstreams, runtime } = node;
  const { database: name, databaseId, member } = request;
  await node.awaitContent(name);
  const publication = await databases.wake(name);
  const hub = hubOfPublication(node, name);
  if (hub === undefined) {
    if (isForwarded || publication.settings.role === 'primary') {
      throw new QuorateError('WRONG_ROLE', `${name} on this server is not a publication`, {
        hint: 'List the publications of a database: quorate publication list DATABASE',
      });
    }
    return await upstreams.use(publication, (client, database) => client.multi.subscribe({ ...request, database }));
  }
  requireDistinctId(databaseId, [hub, publication]);
  const writer = upstreams.writerOfPrimary(hub);
  const nowMs = runtime.clock.nowMs();
  // An empty name means that the subscriber leaves.
  const position =
    member === ''
      ? await unregisterMember(writer, databaseId, name)
      : await registerMember(writer, { name: member, databaseId, nowMs, publication: name });
  await hub.waitFor(position, registrationTimeoutMs);
  // Changes of the definition of a publication run one at a time.
  await databases.get(name).publicationChangeQueue.run(async () => {
    // Without records, `subscriberScope` only reads the current definition of the publication.
    const { publication: current } = publication.merging.subscriberScope(new Uint8Array());
    await publication.merging.pullChanges(hub, {
      isPublicationOrCollection: true,
      ...(!hasSubscriberTables(current) && { publication: withSubscriberTables(name, current) }),
    });
  });
  const lastKeys = member === '' ? [] : await findLargestKeys(publication, writer);
  return { ...publication.visiblePosition(), lastKeys };
}

/** Refuses an invalid id, and the id of the hub or the publication: that database would mistake itself for the member. */
function requireDistinctId(databaseId: Buffer, others: readonly Database[]): void {
  const isTaken = others.some((other) => databaseId.equals(other.databaseId ?? new Uint8Array()));
  if (databaseId.length !== databaseIdBytes || isTaken) {
    throw new QuorateError('INVALID_ARGUMENT', 'the subscriber has no valid database id of its own', {
      hint: 'See: quorate subscription create --help',
    });
  }
}

/** The largest key of each published table, also of rows that are not published. */
async function findLargestKeys({ writer }: Database, hub: Database['writer']): Promise<LastKey[]> {
  const { results } = await writer.transact([{ sql: rowidTablesSql }]);
  const tables = results[0]?.rows.map(([table]) => String(table)) ?? [];
  const keys = tables.map((table) => ({ sql: `SELECT max(_rowid_) FROM ${quoteIdentifier(table)}` }));
  const found = keys.length === 0 ? [] : (await hub.transact(keys)).results;
  return tables.flatMap((table, i) => {
    const key = Number(found[i]?.rows[0]?.[0]);
    return Number.isSafeInteger(key) && key > 0 ? [{ table, key }] : [];
  });
}
