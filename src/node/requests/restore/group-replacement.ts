/**
 * Replaces the whole content of a database that is in a group, such as for a restore. The other members become learners until they have the
 * new content, so that none of them can be elected with the old one.
 */
import type { GroupConfig } from '../../../cluster/interface.ts';
import { holdsInTime } from '../../../runtime/interface.ts';
import type { Node } from '../../startup/lifecycle/node.ts';
import { awaitMajority, awaitRunningMembers } from '../../topology/membership/group-joining.ts';

/** How long this member may take to become primary, and how often that is checked, in milliseconds. */
const takeOverPolling = { limitMs: 10_000, tickMs: 10 };

export interface NewContent {
  /** 32 hexadecimal digits. */
  readonly databaseId: string;
  /** The term with which its log begins. */
  readonly term: number;
  /** Throws if the group must not get it. The group cannot change between this check and the replacement. */
  readonly checkGroup?: (config: GroupConfig) => void;
}

/**
 * Replaces the database of a group on this member, which becomes its primary. The others copy the new content, also those that are away
 * now. If this is interrupted before `replaceContent`, the group continues with the old content.
 * @param replaceContent replaces the content here
 * @throws QuorateError WRONG_ROLE, LEASE_LOST …
 */
export async function replaceInGroup(
  { databases, groups, identity: { nodeId }, runtime }: Node,
  name: string,
  { databaseId, term, checkGroup }: NewContent,
  replaceContent: () => Promise<void>,
): Promise<void> {
  if (groups === undefined || !databases.isInGroup(name)) {
    return await replaceContent();
  }
  const membership = await groups.wakeAndAwaitPrimary(name);
  if (!membership.isLeading) {
    await groups.commands.switchOver(name, { to: nodeId, dryRun: false });
    await holdsInTime(runtime, takeOverPolling, () => membership.isLeading);
  }
  const before = await membership.asPrimary(async (primaryTerm, state) => {
    const config = state.config as GroupConfig;
    checkGroup?.(config);
    // Nobody else can become primary until it has the new content.
    const members = config.members.map((one) => (one.nodeId === nodeId ? one : { ...one, learner: !one.witness }));
    // The terms of a group are `termBase` plus a revision of the coordinator, so the next one exceeds that of the new content.
    const next = { ...config, databaseId, members, termBase: Math.max(config.termBase, term) };
    await membership.store.configureAsPrimary(primaryTerm.acquiredRevision, state, next);
    await primaryTerm.resign();
    await replaceContent();
    return config;
  });
  const currentConfig = () => {
    const config = groups.find(name)?.config;
    // The membership can still have the configuration from before.
    return config?.databaseId === databaseId ? config : undefined;
  };
  await awaitMajority(runtime, before, currentConfig);
  // A member refuses requests until it has the new content.
  await awaitRunningMembers(runtime, currentConfig, (id) => groups.isAlive(id));
}
