import type { GroupConfig } from '../../cluster/interface.ts';
import { holdsInTime } from '../../runtime/interface.ts';
import type { Node } from '../node.ts';
import { awaitMajority } from './group-joining.ts';

/** How long this member may take to become primary, and how often that is checked, in milliseconds. */
const waits = { limitMs: 10_000, tickMs: 10 };

export interface NewContent {
  /** 32 hexadecimal digits. */
  readonly databaseId: string;
  /** The term with which its log begins. */
  readonly term: number;
}

/**
 * Replaces the database of a group on this member, which becomes its primary. The others copy the new content, also those that are away
 * now. If this is interrupted before `swap`, the group continues with the old content.
 * @param swap replaces the content here
 * @throws QuorateError WRONG_ROLE, LEASE_LOST …
 */
export async function replaceInGroup(
  { databases, groups, identity: { nodeId }, runtime }: Node,
  name: string,
  { databaseId, term }: NewContent,
  swap: () => Promise<void>,
): Promise<void> {
  if (groups === undefined || !databases.isInGroup(name)) {
    return await swap();
  }
  const membership = await groups.lead(name);
  if (!membership.isLeading) {
    await groups.commands.switchOver(name, nodeId, false);
    await holdsInTime(runtime, waits, () => membership.isLeading);
  }
  const before = await membership.asPrimary(async (own, state) => {
    const config = state.config as GroupConfig;
    // Nobody else can become primary until it has the new content.
    const members = config.members.map((one) => (one.nodeId === nodeId ? one : { ...one, learner: !one.witness }));
    const next = { ...config, databaseId, members, termBase: Math.max(config.termBase, term) };
    await membership.store.configure(own.acquiredRevision, state, next);
    await own.resign();
    await swap();
    return config;
  });
  await awaitMajority(runtime, before, () => groups.find(name)?.config);
}
