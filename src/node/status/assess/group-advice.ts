/**
 * Advises the least destructive next step for a group that takes no writes, or would not survive a failure. `holders` is the number of
 * members that have each acknowledged write, and `automatic` says whether the group fails over by itself.
 */

import type { Group } from '../../../proto/interface.ts';
import { machineNameOf } from '../../basics/group-config/placement-rules.ts';
import { builtInDatabases } from '../../basics/settings/database-names.ts';
import type { GroupForecast } from '../../topology/peers/group-forecast.ts';
import { namesText } from './status-words.ts';

/** How nodes are added to the groups of a cluster, and how a lost one is removed from all of them. */
export interface RemovalRules {
  /** Whether the nodes run etcd, so that machines are added and removed with `quorate cluster`. */
  readonly isManaged: boolean;
  /** Names of the nodes without which some group has too few members for a safe removal. */
  readonly nodesNeedingForce: readonly string[];
  /** The number of nodes, if the cluster spreads its databases. It then decides on the members of their groups. */
  readonly placedNodes?: number | undefined;
}

/** A group with its forecast, which says whether it accepts writes now and after a failure. */
export interface GroupWithForecast extends Group {
  readonly forecast: GroupForecast;
  readonly removal: RemovalRules;
  /** The ids of the nodes that are known to run, by name. */
  readonly runningNodes?: ReadonlyMap<string, string>;
}

/** With at least this many members that have data, a majority remains after the loss of one. */
const minMembersForFailover = 3;

/** The command that takes a node out of all groups and, if the nodes run etcd, out of that. */
export function removalCommand(name: string, { isManaged, nodesNeedingForce }: RemovalRules): string {
  const force = nodesNeedingForce.includes(name) ? ' --force' : '';
  return isManaged ? `quorate cluster remove ${name}${force}` : `quorate group leave --all --member ${name}`;
}

/** What to do about nodes that cannot be reached. */
export function unreachableNodesAdvice(names: readonly string[], rules: RemovalRules): string {
  const name = names.find((one) => !rules.nodesNeedingForce.includes(one)) ?? names[0] ?? '';
  const loss = rules.isManaged && rules.nodesNeedingForce.includes(name) ? ', which may lose its last writes' : '';
  return `Start ${namesText(names)} again. Only if lost for good${loss}: ${removalCommand(name, rules)}`;
}

/** The next step towards a group that accepts writes. */
export function writesAdvice(group: GroupWithForecast): string {
  const { database, automatic, forecast, members } = group;
  const explainHint = `To see what the members wait for: quorate explain failover ${database}`;
  if (forecast.unreachableMembers.length > 0) {
    return runningNodeAdvice(group) ?? unreachableMembersAdvice(group, explainHint);
  }
  if (forecast.hasPrimary || forecast.candidate === undefined) {
    return explainHint;
  }
  // Without `--force`, this is refused if it could lose a write.
  const failover = `quorate failover ${database} --to ${forecast.candidate}`;
  // `hasForgotten` marks a member whose folder was rolled back. `lacksVoters`: too few members can be reached for an election.
  const membersWithOldDisks = members.filter(({ hasForgotten }) => hasForgotten).map(({ name }) => name);
  if (forecast.lacksVoters && membersWithOldDisks.length > 0) {
    return `Writes may be lost, because ${namesText(membersWithOldDisks)} started from old disk images. To continue: ${failover} --force`;
  }
  if (!automatic) {
    return `Choose a primary: ${failover}`;
  }
  if (forecast.isPaused) {
    return failoverAdvice(group);
  }
  return forecast.lacksVoters ? explainHint : `Wait for the election. ${explainHint}`;
}

/** What to do about members that do not answer although nodes with their names run; undefined if one of them could be started. */
export function runningNodeAdvice({
  database,
  members,
  forecast,
  runningNodes,
}: GroupWithForecast): string | undefined {
  const silent = members.filter(({ name }) => forecast.unreachableMembers.includes(name));
  if (silent.length === 0 || !silent.every((member) => runningNodes?.has(machineNameOf(member)))) {
    return undefined;
  }
  const faulty = silent.find(({ name, nodeId }) => runningNodes?.get(name) === nodeId);
  if (faulty !== undefined) {
    return `Wait for ${faulty.name}, which runs but has no working copy of ${database}. If that lasts, its log names the cause.`;
  }
  const names = namesText(silent.map(machineNameOf));
  if (members.every((member) => silent.includes(member) || member.witness || member.learner)) {
    return `The last copy of ${database} was lost with the former ${names}. Delete the database, then create or restore it: quorate database delete ${database}`;
  }
  return forecast.lacksVoters && !forecast.hasPrimary
    ? `Writes may have been lost with the former ${names}. To continue: quorate failover ${database} --to ${forecast.candidate} --force`
    : `Wait until the copy of the former ${names} is replaced. To see the progress: quorate cluster placement`;
}

/** Only a primary removes a member, so a group that elects none by itself needs a command first. */
function unreachableMembersAdvice(
  { database, automatic, forecast, removal }: GroupWithForecast,
  explainHint: string,
): string {
  const { unreachableMembers, hasPrimary, isPaused, lacksVoters, candidate } = forecast;
  const start = `Start ${namesText(unreachableMembers)} again.`;
  if (!hasPrimary && !lacksVoters && (!automatic || isPaused)) {
    return `${start} Or choose a primary: quorate failover ${database} --to ${candidate}`;
  }
  return removal.isManaged ? unreachableNodesAdvice(unreachableMembers, removal) : `${start} ${explainHint}`;
}

/** The next step towards a group that survives the loss of a member; empty if the remedy is not in the group. */
export function failoverAdvice(group: GroupWithForecast): string {
  const { database, automatic, members, forecast, removal } = group;
  if (forecast.unreachableMembers.length > 0) {
    const start = removal.isManaged
      ? unreachableNodesAdvice(forecast.unreachableMembers, removal)
      : `Start ${namesText(forecast.unreachableMembers)} again.`;
    return runningNodeAdvice(group) ?? start;
  }
  // A `vacant` group is idle, and its last primary has lost its role without resigning.
  if (!automatic && group.vacant) {
    // Only a primary changes the rules, and whether the last one continues shows when the database is opened.
    return `Open the database, and look again: quorate query ${database} "SELECT 1"`;
  }
  if (!automatic) {
    return `Turn it on: quorate group update ${database} --automatic`;
  }
  if (forecast.isPaused) {
    return `End the pause: quorate group resume ${database}`;
  }
  const learners = members.filter(({ learner }) => learner).map(({ name }) => name);
  return learners.length > 0 ? `Wait for the copy on ${namesText(learners)}.` : redundancyAdvice(group);
}

function redundancyAdvice(group: GroupWithForecast): string {
  const { database, acks, holders, dataMembers, maxLag } = group;
  if (acks?.hasBucket) {
    return dataMembers === 1 ? 'Start a second machine with the same bucket: see docs/bucket.md' : '';
  }
  if (dataMembers < minMembersForFailover) {
    return addMembersAdvice(group);
  }
  // `maxLag` is the number of transactions that a failover may lose; undefined for none.
  const needsAll = holders === dataMembers || (holders === 1 && maxLag === undefined);
  const policy = acks?.whenShort === 'degrade' ? ' --when-short block' : '';
  return needsAll ? `Let writes wait for a majority: quorate group update ${database} --acks quorum${policy}` : '';
}

function addMembersAdvice({ database, dataMembers, removal }: GroupWithForecast): string {
  const { placedNodes } = removal;
  if (placedNodes !== undefined && placedNodes >= minMembersForFailover && !builtInDatabases.has(database)) {
    return `Give it more copies: quorate database placement ${database} --copies ${minMembersForFailover}`;
  }
  if (placedNodes !== undefined && !removal.isManaged) {
    return 'Start more servers with --join.';
  }
  const machines = (placedNodes ?? dataMembers) === 1 ? 'two more machines' : 'a third machine';
  return removal.isManaged
    ? `Let ${machines} join, with a token from: quorate cluster token`
    : `Add a member with data, on another node: quorate group join ${database}`;
}
