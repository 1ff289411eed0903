import { formatDuration } from '../../config/interface.ts';
import {
  findUnreachableQuorumMembers,
  outdatedMembers,
  type RemovalRules,
  removalCommand,
} from '../../node/interface.ts';
import type { Group, GroupMember, MemberHealth } from '../../proto/interface.ts';
import { isoTime } from '../../runtime/interface.ts';
import { renderTable } from '../terminal/text-table.ts';

/** The rules, members and, if known, health of a group. */
export function groupText(group: Group): string {
  const { database, members, acks, automatic, maxLag, leaseMs, pausedUntilMs, term, newDatabases, idle, deleted } =
    group;
  if (members.length === 0) {
    return `${database} no longer has a group\n`;
  }
  if (deleted) {
    const names = members.map(({ name }) => name).join(', ');
    return `${database} is deleted, but not yet on ${names}. For a member that never returns: quorate group leave ${database} --member NAME\n`;
  }
  const level = acks?.acks ? `${acks.level} ${acks.acks}` : acks?.level;
  const paused = pausedUntilMs === 0 ? '' : `, paused until ${isoTime(pausedUntilMs)}`;
  const loss = maxLag === undefined ? '' : ` (may lose up to ${maxLag} transactions)`;
  const state = `${idle ? 'idle since ' : ''}term ${term}`;
  const head = `${database}: ${state}, acks ${level}, lease ${formatDuration(leaseMs)}, failover ${automatic ? 'automatic' : 'by command'}${loss}${paused}\n`;
  const scope = newDatabases ? 'new databases on any member get the same group\n' : '';
  return head + healthText(group) + scope + membersTable(group);
}

function healthText(group: Group): string {
  const { dataMembers, holders, answers, health, idle } = group;
  const needs = `Writes need ${holders} of ${dataMembers} members; failover needs ${answers} besides the primary.`;
  if (idle) {
    return `${needs}\nNobody uses the database, so it is closed. At the next request, its last primary continues or, if that is gone, another is elected.\n`;
  }
  if (health === undefined) {
    return `${needs}\n`;
  }
  const { members, writesProblem, failoverProblem } = health;
  const reachable = members.filter((member) => member.reachable).length;
  const state = (problem: string) => (problem === '' ? 'OK' : `NO: ${problem}`);
  const states = `writes    ${state(writesProblem)}\nfailover  ${state(failoverProblem)}\n`;
  const upgrade = upgradeText([group]);
  const lost = lostText([group]);
  const rest = (lost === '' ? '' : `to remove  ${lost}\n`) + (upgrade === '' ? '' : `to upgrade ${upgrade}\n`);
  return `${needs} Reachable now: ${reachable} of ${members.length}\n${states}${rest}`;
}

/**
 * Unreachable members that make writes need more of the others, with the command that removes them; empty if there are none.
 * @param runningNodes are never named, because the command would also remove them from the groups in which they work
 */
export function lostText(
  groups: readonly Group[],
  rules: RemovalRules = { isManaged: false, nodesNeedingForce: [] },
  runningNodes: readonly string[] = [],
): string {
  // Only a primary can remove a member.
  const led = groups.filter(({ leader, health }) =>
    health?.members.some((one) => one.nodeId === leader && one.reachable),
  );
  const names = [...new Set(led.flatMap((group) => findUnreachableQuorumMembers(group)?.names ?? []))].filter(
    (name) => !runningNodes.includes(name),
  );
  const [first] = names;
  return first === undefined ? '' : `${names.join(', ')}, if lost for good: ${removalCommand(first, rules)}`;
}

/** The nodes that must be upgraded until their groups can use all features; empty if there are none. */
export function upgradeText(groups: readonly Group[]): string {
  const names = [...new Set(groups.flatMap(outdatedMembers))].join(', ');
  return names === '' ? '' : `${names}; until then, databases of groups stay open and cannot be deleted`;
}

function membersTable({ members, leader, health }: Group): string {
  const rows = members.map((member) => {
    const state = health?.members.find(({ nodeId }) => nodeId === member.nodeId);
    const { name, host, port, zone, priority } = member;
    return [
      ...[name, roleText(member, leader), ...(health === undefined ? [] : stateTexts(state))],
      ...[`${host}:${port}`, zone, String(priority)],
    ];
  });
  const states = health === undefined ? [] : ['state', 'lag', 'version'];
  return renderTable(['member', 'role', ...states, 'address', 'zone', 'priority'], rows);
}

function stateTexts(state: MemberHealth | undefined): string[] {
  return state?.reachable ? ['reachable', `${state.lagTransactions} tx`, state.version] : ['UNREACHABLE', '', ''];
}

function roleText(member: GroupMember, leader: string): string {
  const { nodeId, witness, learner, hasForgotten, nosync, nofailover } = member;
  const copying = hasForgotten ? 'old copy, no vote' : 'copying';
  const role = witness ? 'witness' : nodeId === leader ? 'primary' : 'replica';
  const marks = [...(learner ? [copying] : []), ...(nosync ? ['nosync'] : []), ...(nofailover ? ['nofailover'] : [])];
  return marks.length === 0 ? role : `${role} (${marks.join(', ')})`;
}
