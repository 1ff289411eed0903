/**
 * The start of a node whose coordinator is a bucket. It probes the store, makes sure that folder and bucket belong together, creates the
 * groups that are missing, and waits for the users. Whatever fails, it never begins with empty databases beside existing ones.
 */
import {
  bucketUrlOf,
  type CoordinatorClient,
  coordinatorFolder,
  countsForAcks,
  type GroupConfig,
  GroupStore,
  groupNames,
  mayLeadFromBucket,
  openBucketCoordinator,
} from '../../../cluster/interface.ts';
import { isRootDirectory } from '../../../config/interface.ts';
import { asQuorateError, type ErrorCode, isQuorateError, QuorateError } from '../../../errors/interface.ts';
import { alertFields, holdsInTime, mapConcurrently, type Runtime } from '../../../runtime/interface.ts';
import type { NodeIdentity } from '../../basics/data-directory/node-directory.ts';
import { hexDatabaseId } from '../../basics/group-config/group-changes.ts';
import { builtInDatabases, defaultDatabaseName, systemDatabaseName } from '../../basics/settings/database-names.ts';
import type { ClusterSettings, NodeOptions } from '../../basics/settings/node-options.ts';
import type { NodeBackups } from '../../catalog/backup/node-backups.ts';
import { findFileChange, takeOver } from '../../catalog/databases/file-takeover.ts';
import type { Security } from '../../clients/auth/security.ts';
import { forEachGroup } from '../../topology/groups/each-group.ts';
import type { Groups } from '../../topology/groups/groups.ts';
import { withoutGroup } from '../../topology/membership/group-joining.ts';
import { namesWithLocalData, requireNoLocalData } from '../modes/cluster-joining.ts';
import type { BucketGroups } from './bucket-groups.ts';
import { removeCopiesWithoutGroup } from './missed-deletions.ts';
import { findDatabaseOfFile, type NodeWithFiles, noteRenamedFile } from './renamed-file.ts';
import { SharedAuthority } from './shared-authority.ts';

/** The key in the coordinator with the secret that nodes use if they are given none. */
const secretKey = 'cluster-secret';

/** The key that says whether the first node had `data` or was `empty`. It matters until the group of `systemdb` exists. */
const foundingKey = 'founding';

/** Milliseconds until a server that waits for its users says why, at first and then again. */
const waitReportMs = { first: 2_000, further: 10_000 } as const;

/** Milliseconds after which an application gives up waiting, because it has no log in which to say why. */
export const applicationWaitMs = 60_000;

/** How long a node tries to publish its key while the primary changes, and the pause between two attempts, in milliseconds. */
const keyRetries = { limitMs: 60_000, pauseMs: 200 } as const;

const failoverCodes: ReadonlySet<ErrorCode> = new Set([
  'COMMIT_IN_DOUBT',
  'LEASE_LOST',
  'QUORUM_UNAVAILABLE',
  'READ_ONLY_REPLICA',
  'UNAVAILABLE',
  'WRONG_ROLE',
]);

/** Number of groups that a recovery rewrites at the same time. */
const maxConcurrentRecoveries = 100;

/** The parts of a node that its start needs. */
export interface StartingNode extends NodeWithFiles {
  readonly identity: NodeIdentity;
  readonly security: Pick<Security, 'counts' | 'publishKeys'>;
  /** Undefined in an application. */
  readonly httpUrl: string | undefined;
  requireGroups(): Groups;
}

/** The same before its groups are open. */
type UngroupedNode = Omit<StartingNode, 'requireGroups'>;

/** The coordinator of a starting node, and its cluster settings with the secret, unless the bucket has none yet. */
export interface OpenedBucket {
  readonly coordinator: CoordinatorClient;
  readonly cluster: ClusterSettings;
  /** Undefined unless the certificate of the node comes from the bucket. */
  readonly authority: SharedAuthority | undefined;
}

/** @throws QuorateError INVALID_ARGUMENT, COORDINATOR_UNAVAILABLE, BACKUP_REFUSED, BACKUP_KEY_REQUIRED … */
export async function openBucket(
  options: NodeOptions,
  cluster: ClusterSettings,
  backups: NodeBackups,
): Promise<OpenedBucket> {
  const { backup, replication } = options;
  const { runtime, targetStores } = backups;
  if (replication.enabled || !cluster.nodeLease) {
    const option = replication.enabled ? '--replication-enabled' : '--no-node-lease';
    throw new QuorateError('INVALID_ARGUMENT', `--coordinator bucket and ${option} cannot be used together`);
  }
  const settings = { ...cluster, backupTo: backup?.backupTo, backupKeyFile: backup?.backupKeyFile };
  const target = bucketUrlOf(settings);
  const coordinator = await openBucketCoordinator(settings, runtime, targetStores.meterOf(target));
  try {
    const secret = readSecret(coordinator, cluster);
    const [clusterSecret, authority] = await Promise.all([
      secret,
      SharedAuthority.open(coordinator, options, secret, runtime),
    ]);
    backups.bucketTarget = target;
    return { coordinator, cluster: { ...cluster, clusterSecret }, authority };
  } catch (error) {
    await coordinator[Symbol.asyncDispose]();
    throw error;
  }
}

async function readSecret(
  coordinator: CoordinatorClient,
  { clusterSecret }: ClusterSettings,
): Promise<string | undefined> {
  return clusterSecret ?? (await coordinator.get(secretKey))?.value;
}

/** Stores a secret, or returns that of a faster node. @throws QuorateError COORDINATOR_UNAVAILABLE */
export async function createSharedSecret(coordinator: CoordinatorClient, { random }: Runtime): Promise<string> {
  const value = Buffer.from(random.bytes(32)).toString('hex');
  const { done } = await coordinator.commit([{ key: secretKey, changedRevision: 0 }], [{ key: secretKey, value }]);
  return done ? value : ((await coordinator.get(secretKey))?.value ?? value);
}

/**
 * Checks the open databases against the bucket, before the node creates or uploads any. Returns the names of the groups there.
 * @throws QuorateError WRONG_DATABASE, DATABASE_NOT_FOUND, BACKUP_CONFLICT, COORDINATOR_UNAVAILABLE …
 */
export async function checkFolder(node: UngroupedNode, coordinator: CoordinatorClient): Promise<ReadonlySet<string>> {
  const [names, { config }] = await Promise.all([
    groupNames(coordinator),
    new GroupStore(coordinator, systemDatabaseName).read(),
  ]);
  const known = new Set(names);
  if (config !== undefined) {
    await checkMembership(node, config, known);
  }
  await findDatabaseOfFile(node, coordinator, known);
  const requiredDatabase = requiredDatabaseOf(node);
  if (requiredDatabase !== undefined && !known.has(requiredDatabase) && !node.databases.has(requiredDatabase)) {
    throw new QuorateError('DATABASE_NOT_FOUND', `${node.backups.bucketTarget} has no database ${requiredDatabase}`);
  }
  if (config === undefined) {
    await prepareFounding(node, coordinator, known);
  }
  await noteRenamedFile(node, coordinator);
  await removeCopiesWithoutGroup(node, known);
  return known;
}

/** A single file may have been renamed, so the name of its database comes from the registry. */
function requiredDatabaseOf({ options, applicationFiles }: UngroupedNode): string | undefined {
  const { requiredDatabase, directory } = options;
  return requiredDatabase === undefined || isRootDirectory(directory) ? requiredDatabase : applicationFiles.ownName;
}

async function checkMembership(
  node: UngroupedNode,
  { databaseId, members, moved }: GroupConfig,
  known: ReadonlySet<string>,
): Promise<void> {
  const { databases, identity, backups } = node;
  const system = databases.find(systemDatabaseName);
  if (moved !== undefined) {
    throw new QuorateError(
      'WRONG_DATABASE',
      `the groups in ${backups.bucketTarget} have moved to another coordinator`,
      {
        hint: 'Start this node with that one.',
      },
    );
  }
  const isSame = system?.databaseId !== undefined && hexDatabaseId(system) === databaseId;
  const isMember = members.some(({ nodeId }) => nodeId === identity.nodeId);
  const isForeign = system?.specification.isInGroup ? !isSame && system.databaseId !== undefined : isSame && !isMember;
  if (isForeign) {
    throw new QuorateError(
      'WRONG_DATABASE',
      `this data folder does not belong to the databases in ${backups.bucketTarget}`,
      {
        hint: 'Check backup-to. To get the databases of this bucket, start with an empty folder. With better-sqlite3, move FILE and FILE-quorate away.',
      },
    );
  }
  // A folder without users, into which single databases were restored, can add them to the bucket unless their names are taken.
  const hasTakenName = databases.list().some(({ name }) => known.has(name));
  if (!isSame && (system !== undefined || hasTakenName)) {
    const hint = `To continue with this data, set backup-to to an empty prefix. To get the databases of ${backups.bucketTarget}, start with an empty folder.`;
    await requireNoLocalData(node, hint);
  }
}

/** Decides whether this node may create the groups in a bucket that has none for the users. */
async function prepareFounding(
  node: UngroupedNode,
  coordinator: CoordinatorClient,
  known: ReadonlySet<string>,
): Promise<void> {
  const { databases, backups, options } = node;
  const founding = await coordinator.get(foundingKey);
  const isEmpty = databases.list().length === 0;
  if (isEmpty && founding?.value !== 'empty') {
    const store = await backups.targetStores.open(backups.bucketTarget ?? '');
    const folders = (await store.folders('')).filter((name) => name !== coordinatorFolder);
    // A node that starts at the same time writes the key before its first upload.
    if (folders.length > 0 && (await coordinator.get(foundingKey))?.value !== 'empty') {
      throw new QuorateError(
        'BACKUP_CONFLICT',
        `${store.name} has backups, but no node has used it as its coordinator`,
        {
          hint: `Start first with the data folder that they belong to. If that is lost, restore it once: quorate restore --all --from '${store.name}' --data-dir ${options.directory}`,
        },
      );
    }
  }
  if (known.size === 0) {
    await requireChosenPrefix(node);
  }
  if (databases.isInGroup(systemDatabaseName)) {
    await leaveLostGroups(node);
  }
  if (!isEmpty || founding === undefined) {
    await coordinator.commit([], [{ key: foundingKey, value: isEmpty ? 'empty' : 'data' }]);
  }
}

/**
 * A mistyped prefix looks like a new one. A node with data of its own loses nothing there, but any other would serve empty databases.
 * @throws QuorateError BACKUP_NOT_FOUND
 */
async function requireChosenPrefix(node: UngroupedNode): Promise<void> {
  const hasData = node.databases.isInGroup(systemDatabaseName) || (await namesWithLocalData(node)).length > 0;
  if (node.options.cluster?.bucketMustExist ?? !hasData) {
    throw new QuorateError('BACKUP_NOT_FOUND', `${node.backups.bucketTarget} has no databases`, {
      hint: 'Check backup-to. If this prefix is new, create it by starting once with QUORATE_BUCKET_MUST_EXIST=false.',
    });
  }
}

/** @throws QuorateError WRONG_DATABASE unless the operator has said that the coordinator of these groups is lost */
async function leaveLostGroups({ databases, backups, options }: UngroupedNode): Promise<void> {
  if (options.cluster?.bucketRecover !== true) {
    throw new QuorateError(
      'WRONG_DATABASE',
      `this node is a member of groups that ${backups.bucketTarget} does not have`,
      {
        hint: 'Check backup-to. To come from another coordinator: quorate group move. If the bucket was lost, start one node once with --bucket-recover.',
      },
    );
  }
  const members = databases.list().filter(({ specification }) => specification.isInGroup);
  // `systemdb` is the last, so that a start after a crash comes here again.
  for (const managed of members.toSorted(
    (a, b) => Number(a.name === systemDatabaseName) - Number(b.name === systemDatabaseName),
  )) {
    await managed.update(withoutGroup);
    await managed.update((current) => ({ ...current, role: 'primary' }));
  }
}

/**
 * Creates the missing groups, and waits until this node has the users. The other databases follow in the background.
 * @returns whether this node has created the group of the users
 * @throws QuorateError UNAVAILABLE, CANCELLED, and those of `Groups.create`
 */
export async function enterBucket(
  node: StartingNode,
  bucket: BucketGroups,
  signal: AbortSignal | undefined,
): Promise<boolean> {
  const { databases, runtime } = node;
  const groups = node.requireGroups();
  await bucket.awaitLease();
  if (node.options.cluster?.bucketRecover) {
    await continueWithoutLostVoters(node, bucket);
  }
  const created = new Set<string>();
  const create = async (database: string) => {
    const { config } = await groups.storeOf(database).read();
    if ((config === undefined || config.deleted) && databases.find(database)?.specification.mayCreateGroup) {
      await takeOverChangedFile(node, database);
      await groups.creator.create(bucket.requestFor(database)).then(() => created.add(database), ignoreLostRace);
    }
  };
  const names = databases.namesThatMayGetGroup();
  // The group of the users shows that all data has arrived, so it is the last. Empty nodes that start together race for it instead.
  const isEmpty = names.every((name) => builtInDatabases.has(name)) && (await hasNoTables(node));
  if (isEmpty && names.includes(systemDatabaseName)) {
    await create(systemDatabaseName);
  }
  await forEachGroup({ runtime, signal, activity: 'uploading the databases to the bucket' }, names, create);
  await awaitUsers(node, bucket, signal);
  return created.has(systemDatabaseName);
}

/** Until a database has a group, its application file is its only content, also if another program has changed it. */
async function takeOverChangedFile(node: StartingNode, name: string): Promise<void> {
  const { databases, runtime } = node;
  const managed = databases.get(name);
  const warning = managed.applicationFile && (await findFileChange(managed)) && (await takeOver(managed, node));
  if (warning !== undefined) {
    runtime.logger.warn({ ...alertFields, database: name }, warning);
  }
}

async function hasNoTables({ databases }: StartingNode): Promise<boolean> {
  const isLocal = databases.find(defaultDatabaseName)?.specification.mayCreateGroup === true;
  try {
    return !isLocal || (await databases.isEmpty(defaultDatabaseName));
  } catch (error) {
    // A node that started at the same time has won the race, and its database replaces this one during the query.
    if (isQuorateError(error) && error.code === 'DATABASE_UNLOADED') {
      return false;
    }
    throw error;
  }
}

/** Another node has created the same group first, and `GroupReconciler` replaces the built-in database of this one. */
function ignoreLostRace(error: unknown): void {
  if (!isQuorateError(error) || !['GROUP_EXISTS', 'CANCELLED'].includes(error.code)) {
    throw error;
  }
}

async function awaitUsers(node: StartingNode, { gate }: BucketGroups, signal: AbortSignal | undefined): Promise<void> {
  const { runtime, httpUrl } = node;
  const isApplication = httpUrl === undefined;
  const cancel = () => gate[Symbol.dispose]();
  signal?.addEventListener('abort', cancel, { once: true });
  try {
    if (signal?.aborted) {
      cancel();
    }
    for (let reportMs: number = waitReportMs.first; !gate.isOpen(systemDatabaseName) && !gate.hasEnded;) {
      const limitMs = isApplication ? applicationWaitMs : reportMs;
      reportMs = waitReportMs.further;
      await gate.wait(systemDatabaseName, { limitMs, outlastsCopy: true }).catch(async (thrown: unknown) => {
        const { code, message, hint } = asQuorateError(thrown);
        if (isApplication || code !== 'UNAVAILABLE') {
          throw thrown;
        }
        if (!gate.hasEnded) {
          runtime.logger.warn({ hint }, `waiting: ${message}`);
        }
        // A node that has been replaced meanwhile is refused without a wait.
        if (gate.refusal(systemDatabaseName)) {
          await gate.pause(waitReportMs.first);
        }
      });
    }
  } finally {
    signal?.removeEventListener('abort', cancel);
  }
  if (gate.hasEnded) {
    throw new QuorateError('CANCELLED', 'the node was stopped while it waited for its databases');
  }
  await publishKeys(node, signal);
}

/** Tokens that this node issues must stay valid after it is gone. On a busy machine, its first lease can end during this write. */
async function publishKeys({ security, runtime }: StartingNode, signal: AbortSignal | undefined): Promise<void> {
  const endMs = runtime.clock.monotonicMs() + keyRetries.limitMs;
  for (;;) {
    try {
      return await security.publishKeys();
    } catch (error) {
      if (!failoverCodes.has(asQuorateError(error).code) || runtime.clock.monotonicMs() >= endMs) {
        throw error;
      }
    }
    await runtime.timers.sleep(keyRetries.pauseMs, signal);
  }
}

/** Makes this node the only voter of each group that cannot be led from the bucket and whose voters have all lost their leases. */
async function continueWithoutLostVoters(node: StartingNode, bucket: BucketGroups): Promise<void> {
  const { runtime, identity } = node;
  const groups = node.requireGroups();
  const votersOf = ({ members }: GroupConfig) => members.filter(countsForAcks);
  const isLost = (config: GroupConfig) =>
    !mayLeadFromBucket(config) && votersOf(config).every((member) => bucket.upkeep.isAbsent(member));
  const { config: system } = await groups.storeOf(systemDatabaseName).read();
  if (system === undefined) {
    return;
  }
  // The leases of crashed nodes last until this node has watched them.
  const polling = { limitMs: 2 * system.failover.leaseMs, tickMs: 100 };
  await holdsInTime(runtime, polling, () =>
    votersOf(system).every(({ nodeId }) => nodeId === identity.nodeId || bucket.upkeep.isAbsent({ nodeId })),
  );
  const names = await groupNames(groups.coordinator);
  const changed = await mapConcurrently(names, maxConcurrentRecoveries, (name) =>
    groups
      .storeOf(name)
      .amendConfig((config) =>
        isLost(config) ? { ...config, members: [{ ...bucket.memberBeside([]), learner: false }] } : undefined,
      ),
  );
  const databases = names.filter((_, index) => changed[index]);
  const named = databases.slice(0, 20);
  const hint = `Affected: ${named.join(', ') || 'none'}. Start without --bucket-recover from now on.`;
  runtime.logger.warn(
    { ...alertFields, databases: named, count: databases.length, hint },
    'continuing with what the bucket has; the last writes of these databases may be lost',
  );
}
