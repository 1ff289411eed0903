/**
 * What the status of one node needs to know about the databases that only other nodes have.
 *
 * Asking their members about each of them would make a status as slow as the cluster is large. Instead, the node predicts from their
 * configurations and from which nodes answer, as it does for its own idle groups. That is right while the copies on those nodes work, so each
 * node names the databases whose copy does not (`isCopyWorking`), and the status calls the outcome unknown then.
 */
import type * as wire from '../../../proto/interface.ts';
import { toWireGroup } from '../../basics/group-config/group-wire.ts';
import type { IndexedGroup, PlacementIndex } from '../../topology/placement/placement-index.ts';

/** Maximum number of kinds of groups in a survey. Three copies on 22 nodes, with any of them as primary, stay below it. */
const maxGroupKinds = 5_000;

/**
 * Describes the groups that this node takes no part in, without their health: one example and a count for each kind.
 * @param isLocal whether this node takes part in the group of a database
 */
export function summarizeRemoteGroups(
  { kinds, groups }: Pick<PlacementIndex, 'kinds' | 'groups'>,
  isLocal: (database: string) => boolean,
): Pick<wire.PlacementSurvey, 'remoteGroups' | 'isComplete'> {
  const remoteGroups: wire.GroupKind[] = [];
  for (const kind of kinds) {
    const remote = [...kind].filter((database) => !isLocal(database));
    const example = groups.get(remote[0] ?? '');
    if (example === undefined) {
      continue;
    }
    if (remoteGroups.length === maxGroupKinds) {
      return { remoteGroups, isComplete: false };
    }
    remoteGroups.push({ example: describeGroup(example), count: remote.length });
  }
  return { remoteGroups, isComplete: true };
}

/** Assumes the worse of what is unknown here: that the next request needs an election, and that no member is within `maxLag`. */
function describeGroup({ config, primary }: IndexedGroup): wire.Group {
  const leader = primary === undefined ? undefined : { member: { nodeId: primary }, term: 0 };
  return { ...toWireGroup(config, leader, { idle: true }), vacant: true, maxLag: undefined };
}

/**
 * Whether the open copy of a node does what the configuration of its group lets others expect.
 * @param isAway whether a member is known not to run, which others see for themselves
 */
export function isCopyWorking(
  { config, primary }: IndexedGroup,
  view: wire.MemberView,
  isAway: (nodeId: string) => boolean,
): boolean {
  const isExpected = ({ nodeId, learner, witness }: IndexedGroup['config']['members'][number]) =>
    !learner && !witness && !isAway(nodeId);
  const expected = config.members.filter(isExpected);
  if (!expected.some(({ nodeId }) => nodeId === view.nodeId)) {
    return true;
  }
  const leadsAll = view.leadsTerm > 0 && !expected.some(({ name }) => view.quorum?.missing.includes(name));
  return view.position !== undefined && !view.diskFull && (primary !== view.nodeId || leadsAll);
}
