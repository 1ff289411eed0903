import { countsForAcks, mayBeElected, promotionNumbers } from '../../cluster/interface.ts';
import type * as wire from '../../proto/interface.ts';
import { inTime, type Runtime } from '../../runtime/interface.ts';
import { groupAcks } from './group-wire.ts';

export interface GroupHealthOptions {
  readonly runtime: Runtime;
  /** Asks a member for its view. @throws QuorateError if it is unreachable */
  readonly view: (member: wire.GroupMember, database: string) => Promise<wire.MemberView>;
}

/** Milliseconds after which a silent member counts as unreachable. */
const answerLimitMs = 2_000;

/** Checks the health of groups by asking their members. Concurrent checks of the same group share one answer. */
export class GroupHealthCheck {
  readonly #options: GroupHealthOptions;
  readonly #asking = new Map<string, Promise<wire.GroupHealth>>();

  constructor(options: GroupHealthOptions) {
    this.#options = options;
  }

  /** Adds their health to the groups that are not idle. */
  async examine(groups: readonly wire.Group[]): Promise<wire.Group[]> {
    // A question would wake an idle group.
    return await Promise.all(
      groups.map(async (group) => (group.idle ? group : { ...group, health: await this.#of(group) })),
    );
  }

  #of(group: wire.Group): Promise<wire.GroupHealth> {
    const { database } = group;
    const asking = this.#asking.get(database) ?? this.#ask(group).finally(() => this.#asking.delete(database));
    this.#asking.set(database, asking);
    return asking;
  }

  async #ask(group: wire.Group): Promise<wire.GroupHealth> {
    const { runtime, view } = this.#options;
    const late = () => new Error('no answer');
    const answers = group.members.map((member) =>
      inTime(runtime.timers, answerLimitMs, view(member, group.database), late).catch(() => undefined),
    );
    return groupHealth(group, await Promise.all(answers), runtime.clock.nowMs());
  }
}

/** Names of reachable members of the first versions, which do not report theirs: they neither delete databases with others nor close idle ones. */
export function outdatedMembers({ members, health }: wire.Group): readonly string[] {
  const outdated = health?.members.filter(({ reachable, version }) => reachable && version === '') ?? [];
  return members.filter(({ nodeId }) => outdated.some((one) => one.nodeId === nodeId)).map(({ name }) => name);
}

/** Members that cannot be reached but still count, so that writes need more of the others. */
export interface CountedAbsence {
  readonly names: readonly string[];
  /** How many members must have a write, of all that count. */
  readonly holders: number;
  readonly dataMembers: number;
}

/** Undefined if writes would need as many members without those that cannot be reached. Members that still copy count as if they were ready. */
export function countedAbsence({ members, acks, health }: wire.Group): CountedAbsence | undefined {
  const settled = members.map((member) => ({ ...member, learner: false }));
  const isAway = ({ nodeId }: wire.GroupMember) =>
    health?.members.some((one) => one.nodeId === nodeId && !one.reachable) === true;
  const away = settled.filter((member) => countsForAcks(member) && isAway(member));
  const numbersOf = (some: readonly wire.GroupMember[]) => promotionNumbers({ members: some, acks: groupAcks(acks) });
  const { holders, dataMembers } = numbersOf(settled);
  const isCheaper = away.length < dataMembers && numbersOf(settled.filter((one) => !isAway(one))).holders < holders;
  return isCheaper ? { names: away.map(({ name }) => name), holders, dataMembers } : undefined;
}

/** @param views of the members, in their order; undefined for members that did not answer */
export function groupHealth(
  group: wire.Group,
  views: readonly (wire.MemberView | undefined)[],
  nowMs: number,
): wire.GroupHealth {
  const leader = views.find((view) => (view?.leadsTerm ?? 0) > 0);
  const shown = leader?.position?.appliedTxId ?? 0;
  const members = group.members.map(({ nodeId }, index): wire.MemberHealth => {
    const { version = '', versions, position, lagMs } = views[index] ?? {};
    const appliedTxId = position?.appliedTxId ?? 0;
    const lagTransactions = position === undefined ? 0 : Math.max(0, shown - appliedTxId);
    return { nodeId, reachable: views[index] !== undefined, version, versions, appliedTxId, lagTransactions, lagMs };
  });
  const failover = failoverProblem(group, views, nowMs);
  return {
    members,
    writesProblem: writesProblem(group, leader),
    failoverProblem: failover,
    spareMembers: failover === '' ? spareMembers(group, views) : 0,
  };
}

/** After the failures, an election needs its answers and votes, and each write its holders. */
function spareMembers(group: wire.Group, views: readonly (wire.MemberView | undefined)[]): number {
  const { answers, holders, votes } = promotionNumbers({ members: group.members, acks: groupAcks(group.acks) });
  const reachable = group.members.filter((_, index) => views[index] !== undefined);
  const withData = reachable.filter((member) => countsForAcks(member)).length;
  const needed = holders === 1 && group.maxLag !== undefined ? 1 : Math.max(answers, holders);
  return Math.max(0, Math.min(withData - needed, reachable.length - votes));
}

function writesProblem({ acks, members, leader }: wire.Group, view: wire.MemberView | undefined): string {
  if (view === undefined) {
    const known = members.find(({ nodeId }) => nodeId === leader);
    return known === undefined ? 'there is no primary' : `the primary, ${known.name}, is not reachable`;
  }
  const { needed = 0, connected = 0, missing = [] } = view.quorum ?? {};
  return connected >= needed || acks?.whenShort === 'degrade'
    ? ''
    : `too few members are connected to the primary; missing: ${missing.join(', ')}`;
}

/** Checks the rules of an election as far as possible in advance; see docs/failover.md. */
function failoverProblem(group: wire.Group, views: readonly (wire.MemberView | undefined)[], nowMs: number): string {
  const { automatic, pausedUntilMs, maxLag, members, leader } = group;
  const { answers, holders, votes } = promotionNumbers({ members, acks: groupAcks(group.acks) });
  if (!automatic) {
    return 'automatic failover is off';
  }
  if (pausedUntilMs > nowMs) {
    return 'failover is paused';
  }
  const others = members.filter((member, index) => views[index] !== undefined && member.nodeId !== leader);
  const withData = others.filter((member) => countsForAcks(member));
  const which = leader === '' ? '' : ' besides the primary';
  if (!others.some(mayBeElected)) {
    return 'no other member that could become primary is reachable';
  }
  const mayLose = holders === 1 && maxLag !== undefined;
  if (withData.length < answers && !mayLose) {
    return `${answers} members${which} must be reachable, now ${withData.length}`;
  }
  return others.length < votes ? `${votes} members${which} must be reachable, now ${others.length}` : '';
}
