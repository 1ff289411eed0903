/**
 * Deletes the copy of a database that has moved to other nodes.
 *
 * Deleting each copy that its group does not list would lose data: a coordinator that was restored from a backup lists former members. So a
 * copy goes only if its group has released it. A restored coordinator can also bring back an old release, so the node first compares
 * its log with those of the members. A copy with transactions that they lack is never deleted (I6), and neither is one with
 * transactions that it has undone and saved in its folder.
 */

import {
  countsForAcks,
  type GroupConfig,
  type GroupState,
  type GroupStore,
  type ReleasedCopy,
} from '../../../cluster/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import type { ForkPoint } from '../../../replication/interface.ts';
import type { Runtime } from '../../../runtime/interface.ts';
import { hexDatabaseId } from '../../basics/group-config/group-changes.ts';
import { releaseOf, withoutReleases } from '../../basics/group-config/placement-rules.ts';
import type { NodeHistory } from '../../basics/history/node-history.ts';
import type { DatabaseCatalog } from '../../catalog/databases/database-catalog.ts';
import type { ManagedDatabase } from '../../catalog/databases/managed-database.ts';
import type { GrpcGroupPeers } from '../peers/group-peers.ts';
import type { ReleasedFolders } from './released-folders.ts';

export interface ReleaseContext {
  readonly nodeId: string;
  readonly databases: DatabaseCatalog;
  readonly folders: ReleasedFolders;
  readonly peers: Pick<GrpcGroupPeers, 'upstream'>;
  readonly history: Pick<NodeHistory, 'record'>;
  readonly runtime: Runtime;
  /** Whether a node holds its lease; undefined if it uses none. */
  readonly isAlive: (nodeId: string) => boolean | undefined;
}

/**
 * Removes this node's released copy, which has left its group, and then the release from the group. Can be repeated after a crash.
 * @throws QuorateError UNAVAILABLE … while the members cannot show that they have everything
 */
export async function removeReleasedCopy(context: ReleaseContext, store: GroupStore, state: GroupState): Promise<void> {
  const { nodeId, databases, folders } = context;
  const config = state.config as GroupConfig;
  const name = config.database;
  const release = releaseOf(config, nodeId) as ReleasedCopy;
  const copy = databases.find(name);
  // The source of a linked database stays, and the planner makes it a member again.
  const isSource = databases.list().some(({ specification }) => specification.sources.includes(name));
  // A learner that has never reached its primary has no id yet.
  // The id is read from the open database, because one that is still opening or has failed shows none either.
  if (!isSource && copy?.specification.kind === 'replica') {
    const databaseId = await copy.use(hexDatabaseId);
    const wasReplaced = release.databaseId !== config.databaseId && databaseId !== config.databaseId;
    if (![release.databaseId, config.databaseId, ''].includes(databaseId)) {
      await setCopyAside(context, name, strayReason);
    } else if (wasReplaced || (!databases.hasSavedData(name) && (await membersHaveEverything(context, copy, state)))) {
      await databases.moveAway(name, folders.reserve(name, { bytes: copy.sizeBytes, isKept: false }));
    } else {
      await setCopyAside(context, name, 'may have transactions that the cluster lacks');
    }
  }
  await store.amendConfig((current) => withoutReleases(current, (id) => id === nodeId));
}

/** @throws QuorateError UNAVAILABLE while a member lags, or none runs; errors of the comparison */
async function membersHaveEverything(
  { peers, nodeId, isAlive }: ReleaseContext,
  copy: ManagedDatabase,
  { config, leader }: GroupState,
): Promise<boolean> {
  const { tip, term } = await copy.use((database) => database.positions());
  const members = config?.members.filter((member) => countsForAcks(member) && isAlive(member.nodeId) !== false) ?? [];
  if (tip === 0) {
    return true;
  }
  const upstreams = members.map((member) => peers.upstream(member, copy.name));
  const forkPoints = await Promise.all(upstreams.map((upstream) => copy.findForkPointWith(upstream)));
  const isShorter = ({ commonTxId }: ForkPoint) => commonTxId < tip;
  const hasDiverged = forkPoints.some(
    (fork, index) =>
      fork.firstDifferentTxId !== undefined || (isShorter(fork) && members[index]?.nodeId === leader?.nodeId),
  );
  if (hasDiverged) {
    return false;
  }
  if (members.length === 0 || forkPoints.some(isShorter)) {
    throw new QuorateError(
      'UNAVAILABLE',
      `the members of ${copy.name} do not have everything of the released copy yet`,
    );
  }
  // After a long absence, no log has a common transaction any more. The release then counts if no later primary has written to this copy.
  return forkPoints.some(({ certain }) => certain) || term <= (releaseOf(config, nodeId)?.term ?? 0);
}

export const strayReason = 'belongs to a database that was replaced or deleted';

/**
 * Moves a copy to where it stays until somebody discards it.
 * @param reason completes "the former copy of NAME …"
 * @param check throws to keep the copy in place
 */
export async function setCopyAside(
  { databases, folders, history, runtime }: Pick<ReleaseContext, 'databases' | 'folders' | 'history' | 'runtime'>,
  name: string,
  reason: string,
  check?: (copy: ManagedDatabase) => void,
): Promise<void> {
  const folder = folders.reserve(name, { bytes: 0, isKept: true });
  await databases.moveAway(name, folder, check);
  const text = `the former copy of ${name} ${reason}, and was kept`;
  runtime.logger.warn({ database: name, folder }, text);
  history.record({ kind: 'saved', level: 'at-risk', text, detail: folder, databases: [name] });
}
