/** Rebuilds the configurations of groups from the folder of one stopped node, for the recovery of a cluster whose etcd is lost. */
/** What the folder of a stopped node contains about its groups. */
import path from 'node:path';
import type { GroupConfig, GroupMember } from '../../../cluster/interface.ts';
import { contentPath, logPath, readSettings } from '../../../database/interface.ts';
import { asQuorateError } from '../../../errors/interface.ts';
import { TransactionLog } from '../../../log/interface.ts';
import type { Runtime } from '../../../runtime/interface.ts';
import { defaultRules, hexDatabaseId } from '../../basics/group-config/group-changes.ts';
import { systemDatabaseName } from '../../basics/settings/database-names.ts';

interface StoppedNode {
  readonly databasesPath: string;
  /** The configurations that the node has last saved in its folder, by database. */
  readonly remembered: ReadonlyMap<string, GroupConfig>;
  /** This node as a member, for groups that it does not remember. It publishes its address when it starts. */
  readonly self: Pick<GroupMember, 'nodeId' | 'name' | 'host'>;
  readonly runtime: Runtime;
}

/** The copy of a group's database in the folder. */
interface LocalCopy {
  readonly databaseId: string;
  /** The highest term that it has promised or logged. */
  readonly term: number;
}

/** Stands for the members of a group that the node does not remember. They may have had writes that it lacks. */
const placeholderMember = { nodeId: 'unknown', name: 'unknown', host: '' };

/**
 * A configuration for each group that the node remembers or has a copy of. Terms continue above those of the copy, because a new coordinator
 * begins with low revisions. A database that is too new to be remembered gets the rules of `systemdb`, like any new database.
 */
export function rebuildGroupConfigs({ databasesPath, remembered, self, runtime }: StoppedNode): readonly GroupConfig[] {
  // The node is a learner wherever no copy is found below.
  const asLearner = (member: GroupMember) => (member.nodeId === self.nodeId ? { ...member, learner: true } : member);
  const configs = new Map(
    [...remembered].map(([name, config]): [string, GroupConfig] => [
      name,
      { ...config, members: config.members.map(asLearner) },
    ]),
  );
  const { acks, failover } = remembered.get(systemDatabaseName) ?? defaultRules();
  for (const database of runtime.files.listSync(databasesPath)) {
    const copy = readLocalCopy(path.join(databasesPath, database), runtime);
    if (copy === undefined) {
      continue;
    }
    const { databaseId, term } = copy;
    const rememberedConfig = remembered.get(database);
    const newDatabases = database === systemDatabaseName || undefined;
    const placeholderConfig = {
      database,
      databaseId,
      termBase: 0,
      members: [asMember(placeholderMember)],
      acks,
      failover,
      newDatabases,
    };
    const config = rememberedConfig?.databaseId === databaseId ? rememberedConfig : placeholderConfig;
    // A copy counts although the node remembers itself as a learner: it may have been promoted since, and no other copy remains.
    const selfMember = config.members.find(({ nodeId }) => nodeId === self.nodeId) ?? asMember(self);
    const members = [{ ...selfMember, learner: false }, ...config.members.filter((member) => member !== selfMember)];
    // A term is `termBase` plus a revision of the coordinator.
    configs.set(database, { ...config, members, termBase: Math.max(config.termBase, term) });
  }
  return [...configs.values()];
}

/** Whether a cluster has settings for placement, and a node lacks a database. One node then cannot continue for all. */
export function spreadsDatabases(remembered: StoppedNode['remembered']): boolean {
  const { clusterPlacement, members: nodes = [] } = remembered.get(systemDatabaseName) ?? {};
  const isEverywhere = ({ members, target }: GroupConfig) =>
    nodes.every(({ nodeId }) => members.some((one) => one.nodeId === nodeId) && !target?.joining.includes(nodeId));
  return clusterPlacement !== undefined && !remembered.values().every(isEverywhere);
}

/** Those of the rebuilt groups that are too new to be remembered, with the node as their only member, because it knows no others. */
export function unrememberedGroups(
  rebuilt: readonly GroupConfig[],
  remembered: StoppedNode['remembered'],
  nodeId: string,
): readonly GroupConfig[] {
  return rebuilt
    .filter(({ database }) => !remembered.has(database))
    .map((config) => ({
      ...config,
      members: config.members.filter((member) => member.nodeId === nodeId),
      // A single member would never reach a fixed number of acknowledgements.
      acks: 'acks' in config.acks.level ? defaultRules().acks : config.acks,
    }));
}

function asMember(node: StoppedNode['self']): GroupMember {
  // An ordinary member: it may become primary automatically, its acknowledgements count, and it has the data and a vote.
  const roles = { priority: 0, nofailover: false, nosync: false, witness: false, learner: false };
  return { ...node, port: 0, httpUrl: '', zone: '', ...roles };
}

/** Undefined if the database is in no group, or has no content that can be read. */
function readLocalCopy(directory: string, { files, logger }: Runtime): LocalCopy | undefined {
  try {
    // `content` numbers the current content folder.
    const { settings, content, promise } = readSettings(files, directory);
    if (settings.group === undefined) {
      return undefined;
    }
    const { log } = TransactionLog.open(files, logPath(contentPath(directory, content)));
    const copy = { databaseId: hexDatabaseId(log), term: Math.max(log.tip.term, promise?.term ?? 0) };
    log.close();
    return copy;
  } catch (error) {
    logger.warn({ directory, error: asQuorateError(error).message }, 'cannot read this copy of a database');
    return undefined;
  }
}
