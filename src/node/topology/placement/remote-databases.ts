/** What a node can say about the databases of its cluster that only other nodes have, from its map and without asking them. */
import type { GroupMember } from '../../../cluster/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import { type DatabaseNodes, DatabaseStatus } from '../../../proto/interface.ts';
import type { Placement } from './placement.ts';
import type { IndexedGroup } from './placement-index.ts';

/** The parts of a node that know where databases are. */
interface PlacedNode {
  readonly groups: { readonly placement: Placement | undefined } | undefined;
  readonly databases: { has(name: string): boolean };
}

/** The state that lists give to a database of which this node has no copy. */
export const elsewhereState = 'elsewhere';

/** The groups of the databases of which this node has no copy, in no order. There are none unless the cluster spreads its databases. */
export function remoteGroups({ groups, databases }: PlacedNode): IndexedGroup[] {
  const all = groups?.placement?.isEnabled ? groups.placement.cluster.index.groups.values() : [];
  return [...all].filter(({ config }) => !databases.has(config.database));
}

/** The members that have all data of their database. */
export function completeCopies({ config }: IndexedGroup): GroupMember[] {
  return config.members.filter(({ witness, learner }) => !witness && !learner);
}

/** The names of the nodes that have a database, and its rule. */
export function nodesOf(group: IndexedGroup): DatabaseNodes {
  const members = completeCopies(group);
  const primary = members.find(({ nodeId }) => nodeId === group.primary)?.name ?? '';
  const { copies, zones = [] } = group.config.placement ?? {};
  return { names: members.map(({ name }) => name), primary, copies, zones: [...zones] };
}

const emptyStatus = DatabaseStatus.decode(new Uint8Array());

/** The entry of a database on other nodes in a status. */
export function remoteStatus(group: IndexedGroup): DatabaseStatus {
  const { database, databaseId } = group.config;
  const id = Buffer.from(databaseId, 'hex');
  return { ...emptyStatus, database, databaseId: id, state: elsewhereState, nodes: nodesOf(group) };
}

/**
 * Refuses an action that needs a copy of a database on this node.
 * @throws QuorateError WRONG_ROLE, which names the nodes that have one
 */
export async function refuseRemoteDatabase({ groups }: PlacedNode, database: string): Promise<void> {
  const members = await groups?.placement?.locate(database);
  if (members !== undefined) {
    throw new QuorateError('WRONG_ROLE', `this node has no copy of ${database}, which this command needs`, {
      hint: `Run it with --host and --port of a node that has one: ${addressesText(members)}`,
    });
  }
}

/**
 * Refuses a replica that asks a node outside the group of a database. A copy that has moved away stays on disk for a while and gets no more
 * transactions, so its replicas would look current.
 * @throws QuorateError WRONG_ROLE, which names the nodes that have a copy
 */
export function refuseReplicaOfRemoteDatabase(
  { groups, identity }: PlacedNode & { readonly identity: { readonly nodeId: string } },
  database: string,
): void {
  const placement = groups?.placement;
  const members = placement?.remoteMembers(database) ?? [];
  const [best] = members;
  const isOwn = ({ nodeId }: GroupMember) => nodeId === identity.nodeId;
  if (best !== undefined && !placement?.cluster.groupOf(database)?.config.members.some(isOwn)) {
    const { host, port } = best;
    const message = `the followed node has no copy of ${database}, which is on ${addressesText(members)}`;
    throw new QuorateError('WRONG_ROLE', message, {
      hint: `Follow one of them: quorate database update REPLICA --replication-primary-host ${host} --replication-primary-port ${port} --replication-primary-password-file FILE`,
    });
  }
}

function addressesText(members: readonly GroupMember[]): string {
  return members.map(({ name, host, port }) => `${name} (${host}:${port})`).join(', ');
}

/** The error for a request that none of the nodes with its database has accepted. @param reasons one for each node that was tried */
export function noCopyAnswersError(database: string, reasons: readonly string[]): QuorateError {
  const why = reasons.length === 0 ? '' : ` (${reasons.join('; ')})`;
  return new QuorateError('UNAVAILABLE', `no node that has the database ${database} answers${why}`, {
    hint: 'Try again. To see which nodes run: quorate cluster placement',
  });
}
