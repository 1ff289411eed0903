/**
 * Reads the rules of placement from the configurations of groups, and changes those configurations for a move. Nothing here does I/O.
 *
 * The group of `systemdb` lists all nodes of a cluster and has the cluster's settings. The group of each other database lists the nodes
 * that have its copies, and may have a rule of its own.
 */
import {
  asVotingMember,
  type GroupConfig,
  type GroupMember,
  type MoveTarget,
  type PlacementRule,
  type ReleasedCopy,
} from '../../../cluster/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';

/** Milliseconds for which a node may be away before its copies are replaced. */
export const defaultRepairAfterMs = 10 * 60_000;

/** Whether the planner places this member. Witnesses and members whose acknowledgements never count were added by hand, and stay. */
export function isPlacedMember({ witness, nosync }: GroupMember): boolean {
  return !witness && !nosync;
}

/** The number of copies that a database should have, by its own rule or that of the cluster. */
export function wantedCopies(
  { clusterPlacement }: Pick<GroupConfig, 'clusterPlacement'>,
  { placement, acks }: Pick<GroupConfig, 'placement' | 'acks'>,
): number | 'all' | 'unchanged' {
  const copies = placement?.copies ?? clusterPlacement?.copies;
  if (copies === undefined) {
    return clusterPlacement === undefined ? 'unchanged' : 'all';
  }
  // With fewer copies than a fixed number of acknowledgements needs, no write would succeed.
  return Math.max(copies, 'acks' in acks.level ? acks.level.acks + 1 : 1);
}

/**
 * Whether a node enters a group itself when it joins the cluster. With placement, it only takes the places that a lost node with its name
 * was given by hand; the planner decides on all others.
 */
export function isEnteredAtJoin(
  systemGroup: GroupConfig,
  config: GroupConfig,
  node: Pick<GroupMember, 'name' | 'zone'>,
): boolean {
  const predecessor = config.members.find(({ name }) => name === node.name);
  const isLeftToPlanner =
    systemGroup.clusterPlacement !== undefined && (predecessor === undefined || isPlacedMember(predecessor));
  const hasOtherCopy = config.members.some((member) => member !== predecessor && !member.witness);
  return !isLeftToPlanner && hasOtherCopy && isAllowedZone(config, node.zone);
}

/** Names are unique in a group, so a lost member gets this suffix when the machine that replaces it joins. */
const replacedSuffix = ' (replaced)';

/** The name under which a member has joined the cluster. */
export function machineNameOf({ name }: Pick<GroupMember, 'name'>): string {
  return name.split(replacedSuffix)[0] as string;
}

/** Whether a database may have a copy in a zone. */
export function isAllowedZone({ placement }: Pick<GroupConfig, 'placement'>, zone: string): boolean {
  return placement?.zones?.includes(zone) ?? true;
}

/** @throws QuorateError INVALID_ARGUMENT if the database may have no copy on this node */
export function requireAllowedZone(
  config: GroupConfig,
  { name, zone }: Pick<GroupMember, 'name' | 'zone'>,
  hint: string,
): void {
  if (!isAllowedZone(config, zone)) {
    const zones = config.placement?.zones?.join(', ');
    const where = zone === '' ? 'has no zone' : `is in zone ${zone}`;
    const message = `database ${config.database} is restricted to the zones ${zones}, and ${name} ${where}`;
    throw new QuorateError('INVALID_ARGUMENT', message, { hint });
  }
}

/** Changes some fields of the rule of a database. */
export function withRule(config: GroupConfig, change: PlacementRule): GroupConfig {
  return { ...config, placement: { ...config.placement, ...change } };
}

/** Records that somebody has chosen the primary. A running move then no longer takes the role to another member. */
export function withChosenPrimary(config: GroupConfig, nodeId: string): GroupConfig {
  const { joining = [], leaving = [] } = config.target ?? {};
  const target = joining.length + leaving.length === 0 ? undefined : { joining, leaving };
  return { ...withRule(config, { chosenPrimary: nodeId }), target };
}

/** Begins a move: the joining nodes become learners, which copy the database and have no vote. */
export function beginMove(config: GroupConfig, target: MoveTarget, nodes: readonly GroupMember[]): GroupConfig {
  const joining = nodes.filter(({ nodeId }) => target.joining.includes(nodeId));
  const learners = joining.map((node) => {
    const { priority, nofailover } = config.members.find((member) => machineNameOf(member) === node.name) ?? node;
    return { ...asVotingMember(node), priority, nofailover, learner: true };
  });
  const takenNames = joining.map(({ name }) => name).filter((name) => config.members.some((one) => one.name === name));
  const members = config.members.map((member) =>
    takenNames.includes(machineNameOf(member)) ? { ...member, name: member.name + replacedSuffix } : member,
  );
  return { ...config, members: [...members, ...learners], target };
}

/** Gives the joining members of a move their votes. */
export function promoteJoiningMembers(config: GroupConfig): GroupConfig {
  const isJoining = ({ nodeId }: GroupMember) => config.target?.joining.includes(nodeId) === true;
  return { ...config, members: config.members.map((member) => (isJoining(member) ? asVotingMember(member) : member)) };
}

/**
 * Gives the joining members their votes and releases the leaving ones, in one change. In between, a group of three with one lost member
 * would have four voters, and would need all three others for each write.
 */
export function exchangeMembers(config: GroupConfig, primary: { nodeId: string; term: number }): GroupConfig {
  const { leaving = [], primary: nextPrimary = primary.nodeId } = config.target ?? {};
  const exchanged = releaseMembers(promoteJoiningMembers(config), leaving, primary.term);
  const target = nextPrimary === primary.nodeId ? undefined : { joining: [], leaving: [], primary: nextPrimary };
  return { ...exchanged, target };
}

/** Ends a move that cannot be completed. Only learners are removed, so no acknowledged write depends on them. */
export function cancelMove(config: GroupConfig, term: number): GroupConfig {
  const isJoiningLearner = ({ nodeId, learner, hasForgotten }: GroupMember) =>
    learner && hasForgotten !== true && config.target?.joining.includes(nodeId) === true;
  const learners = config.members.filter(isJoiningLearner).map(({ nodeId }) => nodeId);
  return { ...releaseMembers(config, learners, term), target: undefined };
}

function releaseMembers(config: GroupConfig, nodeIds: readonly string[], term: number): GroupConfig {
  const { members, databaseId, released = [] } = config;
  const isLeaving = ({ nodeId }: GroupMember) => nodeIds.includes(nodeId);
  const releases = members.filter(isLeaving).map((member): ReleasedCopy => ({ member, databaseId, term }));
  return withReleases({ ...config, members: members.filter((member) => !isLeaving(member)) }, [
    ...released,
    ...releases,
  ]);
}

/** The release of the copy of a node; undefined if there is none. */
export function releaseOf(config: GroupConfig | undefined, nodeId: string): ReleasedCopy | undefined {
  return config?.released?.find(({ member }) => member.nodeId === nodeId);
}

/** Forgets the releases of nodes that have deleted their copies, or never will. Returns undefined if there are none. */
export function withoutReleases(config: GroupConfig, isDone: (nodeId: string) => boolean): GroupConfig | undefined {
  const { released = [] } = config;
  const remaining = released.filter(({ member }) => !isDone(member.nodeId));
  return remaining.length === released.length ? undefined : withReleases(config, remaining);
}

function withReleases(config: GroupConfig, released: readonly ReleasedCopy[]): GroupConfig {
  return { ...config, released: released.length === 0 ? undefined : released };
}

/** Releases the copies of a deleted database on nodes that were away, when a new database takes its name. */
export function releaseDeletedCopies(config: GroupConfig, deleted: GroupConfig | undefined): GroupConfig {
  const isMember = ({ nodeId }: GroupMember) => config.members.some((member) => member.nodeId === nodeId);
  const absent = deleted?.members.filter((member) => !isMember(member)) ?? [];
  const databaseId = deleted?.databaseId ?? '';
  // A node that had not deleted its released copy yet still has it.
  const pending = deleted?.released?.filter(({ member }) => !isMember(member)) ?? [];
  return withReleases(config, [...pending, ...absent.map((member) => ({ member, databaseId, term: 0 }))]);
}
