/** Configurations of groups for the tests of placement. */
import type { GroupConfig, GroupMember, GroupState } from '../../../../cluster/interface.ts';

/** A voter with the default settings. */
export function groupMember(nodeId: string, change: Partial<GroupMember> = {}): GroupMember {
  const address = { host: '127.0.0.1', port: 1, httpUrl: 'http://127.0.0.1:1' };
  const flags = { nofailover: false, nosync: false, witness: false, learner: false };
  return { nodeId, name: nodeId, zone: '', priority: 0, ...address, ...flags, ...change };
}

/** @param members a text stands for a voter with that id */
export function groupConfig(members: Iterable<string | GroupMember>, change: Partial<GroupConfig> = {}): GroupConfig {
  return {
    database: 'shop',
    databaseId: 'a'.repeat(32),
    termBase: 0,
    members: Array.from(members, (member) => (typeof member === 'string' ? groupMember(member) : member)),
    acks: { level: { kind: 'quorum' }, whenShort: 'block', degradeAfterMs: 5_000, timeoutMs: 5_000 },
    failover: { automatic: true, leaseMs: 3_000 },
    ...change,
  };
}

/** The ids of the members, with a question mark after each learner. */
export function describeMembers({ members }: Pick<GroupConfig, 'members'>): string {
  return members.map(({ nodeId, learner }) => (learner ? `${nodeId}?` : nodeId)).join(' ');
}

/** A group with its primary. */
export function ledBy(nodeId: string, config: GroupConfig): Pick<GroupState, 'config' | 'leader'> {
  return { config, leader: { nodeId, term: 1, tipTxId: 0, atMs: 0, count: 0, resigned: false } };
}
