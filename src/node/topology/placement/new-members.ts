/** Chooses the nodes of a new database. It needs no inventory, so that the choice asks no other node; the planner corrects the rest. */
import { countsForAcks, type GroupConfig, type GroupMember, type PlacementRule } from '../../../cluster/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import { defaultRepairAfterMs, isPlacedMember, wantedCopies } from '../../basics/group-config/placement-rules.ts';
import type { ClusterLayout } from './cluster-layout.ts';
import { chooseNode, isInService, isZoneAllowed, type NodeLoad, PlacedDatabase } from './planner/layout.ts';

export interface NewDatabase {
  readonly name: string;
  readonly rule: PlacementRule | undefined;
}

type Cluster = Pick<ClusterLayout, 'index' | 'presence' | 'isFull'>;

/**
 * The node that should create and lead a new database: the one that leads the fewest.
 * @param candidates ids of the nodes that can create it, such as those with its template. Default: all
 * @throws QuorateError UNAVAILABLE
 */
export function chooseFirstPrimary(
  cluster: Cluster,
  systemGroup: GroupConfig,
  { name, rule }: NewDatabase,
  candidates?: readonly string[],
): GroupMember {
  const memberOf = ({ id }: NodeLoad) => systemGroup.members.find(({ nodeId }) => nodeId === id) as GroupMember;
  const mayCreate = (node: NodeLoad) =>
    isInService(node) &&
    node.roomDatabases > 0 &&
    isZoneAllowed(rule ?? {}, node) &&
    countsForAcks(memberOf(node)) &&
    (candidates?.includes(node.id) ?? true);
  const rank = (node: NodeLoad) => (memberOf(node).nofailover ? Infinity : -memberOf(node).priority);
  const [node] = nodeLoads(cluster, systemGroup)
    .filter(mayCreate)
    .sort((a, b) => Math.sign(rank(a) - rank(b)) || a.primaries - b.primaries || a.copies - b.copies);
  if (node === undefined) {
    const where = rule?.zones === undefined ? '' : ` in ${rule.zones.join(', ')}`;
    throw new QuorateError('UNAVAILABLE', `no running node${where} has room to create the database ${name}`, {
      hint: 'Check the nodes, their zones and their drains: quorate cluster placement',
    });
  }
  return memberOf(node);
}

/**
 * The members of the group of a new database that `creatorId` creates.
 * @throws QuorateError INVALID_ARGUMENT if that node is outside the zones of the database
 */
export function chooseMembers(
  cluster: Cluster,
  systemGroup: GroupConfig,
  database: NewDatabase,
  creatorId: string,
): GroupMember[] {
  const { name, rule } = database;
  const nodes = nodeLoads(cluster, systemGroup);
  const creator = nodes.find(({ id }) => id === creatorId);
  if (creator === undefined || !isZoneAllowed(rule ?? {}, creator)) {
    throw new QuorateError('INVALID_ARGUMENT', `this node is not in the zones of the database ${name}`, {
      hint: `Create it on a node in ${rule?.zones?.join(', ')}.`,
    });
  }
  const copies = wantedCopies(systemGroup, { placement: rule, acks: systemGroup.acks });
  if (typeof copies !== 'number') {
    const drains = systemGroup.clusterPlacement?.drains;
    const getsCopy = (member: GroupMember) => isZoneAllowed(rule ?? {}, member) && drains?.[member.nodeId] !== 'copies';
    return systemGroup.members.filter((member) => member.nodeId === creatorId || getsCopy(member));
  }
  const placed = new PlacedDatabase({ name, bytes: 0, members: [], primary: creatorId, copies, zones: rule?.zones }, [
    creator,
  ]);
  addCopies(placed, nodes, copies);
  // If too few nodes run, those that are only away get the other copies when they return. The creation then waits for a majority of them.
  const awayNodes = nodes.filter(({ presence }) => presence === 'away');
  addCopies(
    placed,
    awayNodes.map((node) => ({ ...node, presence: 'up' })),
    copies,
  );
  return systemGroup.members.filter(({ nodeId }) => placed.members.some(({ id }) => id === nodeId));
}

function addCopies(placed: PlacedDatabase, nodes: readonly NodeLoad[], copies: number): void {
  while (placed.members.length < copies) {
    const node = chooseNode({ nodes }, placed);
    if (node === undefined) {
      return;
    }
    placed.add(node, 'copies');
  }
}

function nodeLoads(cluster: Cluster, { members, clusterPlacement }: GroupConfig): NodeLoad[] {
  const { index, presence } = cluster;
  return members.filter(isPlacedMember).map(({ nodeId, zone }) => ({
    ...index.countsOf(nodeId),
    id: nodeId,
    zone,
    presence: presence.presenceOf(nodeId, clusterPlacement?.repairAfterMs ?? defaultRepairAfterMs),
    drain: clusterPlacement?.drains?.[nodeId],
    roomBytes: Infinity,
    roomDatabases: cluster.isFull(nodeId) ? 0 : Infinity,
  }));
}
