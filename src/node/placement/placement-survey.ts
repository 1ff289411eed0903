/**
 * What the status of one node needs to know about the databases that only other nodes have.
 *
 * Asking their members about each of them would make a status as slow as the cluster is large. Instead, the node predicts from their
 * configurations and from which nodes answer, as it does for its own idle groups. That is right while the copies on those nodes work, so each
 * node names the databases whose copy does not (`isCopyWorking`), and the status calls the outcome unknown then.
 */
import type * as wire from '../../proto/interface.ts';
import { toWireGroup } from '../group/group-wire.ts';
import type { IndexedGroup } from './placement-index.ts';

/** Maximum number of kinds of groups in a survey. Three copies on 22 nodes, with any of them as primary, stay below it. */
const maxGroupKinds = 5_000;

/** Describes groups without their health. Those with the same members, primary and rules are one kind, because they fail alike. */
export function summarizeGroups(
  groups: Iterable<IndexedGroup>,
): Pick<wire.PlacementSurvey, 'remoteGroups' | 'isComplete'> {
  const kinds = new Map<string, wire.GroupKind>();
  for (const group of groups) {
    const { members, acks, failover, pausedUntilMs } = group.config;
    const key = JSON.stringify([members, acks, failover, pausedUntilMs, group.primary]);
    const kind = kinds.get(key) ?? { example: describeGroup(group), count: 0 };
    if (kind.count === 0 && kinds.size === maxGroupKinds) {
      return { remoteGroups: [...kinds.values()], isComplete: false };
    }
    kinds.set(key, { ...kind, count: kind.count + 1 });
  }
  return { remoteGroups: [...kinds.values()], isComplete: true };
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
