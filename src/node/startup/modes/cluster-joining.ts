/**
 * Startup with `--join`: the first node creates a group for each of its databases, and later nodes join these groups; with placement, only
 * the built-in ones. A node that has data of its own is refused, because the cluster's databases would replace it.
 */
import type { DatabaseSettings } from '../../../database/interface.ts';
import { asQuorateError, errorCodes, QuorateError } from '../../../errors/interface.ts';
import type { Group, GroupMember } from '../../../proto/interface.ts';
import { createBackoff, holdsInTime, type Runtime } from '../../../runtime/interface.ts';
import type { NodeIdentity } from '../../basics/data-directory/node-directory.ts';
import { builtInDatabases, defaultDatabaseName, systemDatabaseName } from '../../basics/settings/database-names.ts';
import type { NodeOptions } from '../../basics/settings/node-options.ts';
import type { NodeBackups } from '../../catalog/backup/node-backups.ts';
import { findStoredDatabases, namesText } from '../../catalog/backup-checks/stored-databases.ts';
import type { DatabaseCatalog } from '../../catalog/databases/database-catalog.ts';
import type { ManagedDatabase } from '../../catalog/databases/managed-database.ts';
import type { Security } from '../../clients/auth/security.ts';
import { forEachGroup } from '../../topology/groups/each-group.ts';
import type { Groups } from '../../topology/groups/groups.ts';
import { findUnreachableQuorumMembers } from '../../topology/peers/group-health.ts';

/** The parts of a node that joining uses. */
interface JoiningNode {
  readonly databases: DatabaseCatalog;
  readonly backups: NodeBackups;
  readonly identity: NodeIdentity;
  readonly options: Pick<NodeOptions, 'limits'>;
  readonly runtime: Runtime;
  readonly security: Pick<Security, 'counts'>;
  requireGroups(): Groups;
}

/**
 * Whether a node has to join a cluster before it accepts writes.
 * @param settings of `systemdb`; undefined in a new data folder
 * @throws QuorateError INVALID_ARGUMENT
 */
export function mustJoin({ cluster, replication }: NodeOptions, settings: DatabaseSettings | undefined): boolean {
  if (cluster?.join !== true || settings?.group !== undefined) {
    return false;
  }
  if (replication.enabled) {
    throw new QuorateError('INVALID_ARGUMENT', '--join and --replication-enabled cannot be used together', {
      hint: 'With --join, the nodes elect the one that the others follow.',
    });
  }
  return true;
}

/** Milliseconds between attempts. */
const firstRetryMs = 200;
const maxRetryMs = 5_000;

/** Maximum number of databases that are copied before the node joins the next group: each copy keeps a database open on all members. */
const maxConcurrentCopies = 8;

/** After this time, unfinished copies no longer count against `maxConcurrentCopies`, so that a slow one cannot block joining. */
const copySlotPolling = { limitMs: 60_000, tickMs: 20 };

/**
 * Makes this node a member of the groups of all databases, as the commands do with `--all`. The first node creates the groups, the
 * others join them; a node takes the place of a lost one with its name. Retries until it succeeds.
 * @param signal cancels the attempts
 * @returns whether this node has created the cluster, so that its users are valid
 * @throws QuorateError WRONG_DATABASE if this node has data that it would lose; CANCELLED, UNAUTHENTICATED …
 */
export async function joinCluster(node: JoiningNode, signal: AbortSignal | undefined): Promise<boolean> {
  const { random, timers, logger } = node.runtime;
  const backoff = createBackoff(random, firstRetryMs, maxRetryMs);
  let hasCreated = false;
  for (;;) {
    try {
      hasCreated ||= await createGroups(node, signal);
      await joinGroups(node, signal, () => backoff.reset());
      await requireBuiltInReplicas(node);
      await warnOfAbsentMembers(node);
      return hasCreated;
    } catch (thrown) {
      if (signal?.aborted) {
        throw new QuorateError('CANCELLED', 'the node was stopped while it joined its cluster', { cause: thrown });
      }
      const error = asQuorateError(thrown);
      // GROUP_EXISTS is retried, too: another node has created the group first, and the next attempt joins it.
      if (errorCodes[error.code].retry === undefined && error.code !== 'GROUP_EXISTS') {
        throw error;
      }
      logger.warn({ code: error.code, hint: error.hint }, `waiting to join the cluster: ${error.message}`);
    }
    await timers.sleep(backoff.nextDelayMs(), signal);
  }
}

/**
 * Creates the groups if there is no cluster yet. Of several nodes, the one that creates the first group creates all; the group of
 * `systemdb` is the last and shows the others that they can join. Databases that collect several sources stay on this node only.
 */
async function createGroups(node: JoiningNode, signal: AbortSignal | undefined): Promise<boolean> {
  const { databases, identity, runtime } = node;
  const groups = node.requireGroups();
  const existingGroups = await groups.listAll();
  const groupedNames = new Set(existingGroups.map(({ database }) => database));
  if (groupedNames.has(systemDatabaseName)) {
    return false;
  }
  if (existingGroups.some((group) => group.database === defaultDatabaseName && !findOwnMember(group, identity))) {
    throw new QuorateError('UNAVAILABLE', 'another node is creating the cluster');
  }
  await refuseEmptyCluster(node, signal);
  const own = databases.namesThatMayGetGroup().filter((name) => !builtInDatabases.has(name));
  const create = async (database: string) => {
    if (!groupedNames.has(database)) {
      // With `newDatabases`, each database that is created later gets a group with the members and rules of this one.
      const newDatabases = database === systemDatabaseName || undefined;
      // A `leaseMs` of 0 selects the default duration.
      await groups.creator.create({ database, newDatabases, leaseMs: 0 });
    }
  };
  await create(defaultDatabaseName);
  const names = [...own, systemDatabaseName];
  await forEachGroup({ runtime, signal, activity: 'creating the groups of the cluster' }, names, create);
  return true;
}

/**
 * Keeps a node without data from beginning a cluster beside the backups of an earlier one. It restores nothing itself, because the other
 * nodes would all do the same.
 * @throws QuorateError BACKUP_CONFLICT, and the errors of `findStoredDatabases`
 */
export async function refuseEmptyCluster(node: JoiningNode, signal: AbortSignal | undefined): Promise<void> {
  const { databases, backups } = node;
  const isUnused = ({ specification, state }: ManagedDatabase) =>
    specification.isOriginal && !specification.isInGroup && state === 'open';
  const isNew = databases.hasOnlyBuiltIn && databases.list().every(isUnused);
  if (backups.defaultTargets.length === 0 || !isNew || (await namesWithLocalData(node)).length > 0) {
    return;
  }
  // If the coordinator does not answer, only the backups can show that this start is safe.
  const groups = await node
    .requireGroups()
    .listAll()
    .catch(() => []);
  if (groups.length > 0) {
    return;
  }
  const stored = await findStoredDatabases(backups, (name) => name !== systemDatabaseName, signal);
  const ofOthers = [...stored].filter(([, found]) => found.some(({ serverId }) => serverId !== backups.serverId));
  if (ofOthers.length > 0) {
    const names = namesText(ofOthers.map(([name]) => name));
    throw new QuorateError(
      'BACKUP_CONFLICT',
      `this node has no data and no group to join, but its backups have ${names}`,
      {
        hint: 'If a node has that data, start it and create its groups first. If not, restore into an empty folder: quorate restore --all --from URL --data-dir DIR. For a new cluster, use another backup-to.',
      },
    );
  }
}

async function joinGroups(node: JoiningNode, signal: AbortSignal | undefined, onJoined: () => void): Promise<void> {
  const { identity, runtime } = node;
  const groups = node.requireGroups();
  const copies = new CopiesInProgress(node, signal);
  const join = async (database: string) => {
    await copies.awaitSlot();
    // `replace` takes the place of a lost member with this node's name. Without `self`, this node gets that member's options, or the
    // defaults.
    await groups.join({ database, self: undefined, replace: true }, { isSysadmin: true }).catch((error: unknown) => {
      runtime.logger.warn({ database, code: asQuorateError(error).code }, 'cannot join the group of a database');
      throw error;
    });
    copies.add(database);
    onJoined();
  };
  const isWanted = ({ database }: Group) => groups.belongsOnThisNode(database);
  const missing = async () =>
    (await groups.listAll()).filter((group) => !group.deleted && !findOwnMember(group, identity) && isWanted(group));
  // Repeat, because databases can be created meanwhile. Once this node is in the group of `systemdb`, new groups include it from the start.
  for (let found = await missing(); found.length > 0; found = await missing()) {
    await requireNoLocalData(node);
    checkDatabaseLimit(node, found);
    const names = found.map(({ database }) => database);
    await forEachGroup({ runtime, signal, activity: 'joining the groups of the cluster' }, names, join);
  }
}

/** The groups that this node has joined, and in which it is still a learner. */
class CopiesInProgress {
  readonly #node: JoiningNode;
  readonly #signal: AbortSignal | undefined;
  #databases: readonly string[] = [];

  constructor(node: JoiningNode, signal: AbortSignal | undefined) {
    this.#node = node;
    this.#signal = signal;
  }

  add(database: string): void {
    this.#databases = [...this.#databases, database];
  }

  /** @throws the reason of the signal */
  async awaitSlot(): Promise<void> {
    const hasRoom = () => {
      this.#signal?.throwIfAborted();
      this.#databases = this.#databases.filter((database) => this.#isCopying(database));
      return this.#databases.length < maxConcurrentCopies;
    };
    if (!(await holdsInTime(this.#node.runtime, copySlotPolling, hasRoom))) {
      this.#databases = [];
    }
  }

  #isCopying(database: string): boolean {
    const membership = this.#node.requireGroups().find(database);
    const own = membership?.config?.members.find(({ nodeId }) => nodeId === this.#node.identity.nodeId);
    return membership !== undefined && own?.learner !== false;
  }
}

/** Fails before anything is copied if the cluster has more databases than `max-databases` allows here. @throws QuorateError OVERLOADED */
function checkDatabaseLimit({ databases, identity, options }: JoiningNode, missing: readonly Group[]): void {
  // A witness needs no database.
  const replacesWitness = ({ members }: Group) =>
    members.some(({ name, witness }) => witness && name === identity.nodeName);
  const added = missing.filter((group) => !databases.has(group.database) && !replacesWitness(group));
  const needed = databases.list().length + added.length;
  const { maxDatabases } = options.limits;
  if (needed > maxDatabases) {
    throw new QuorateError('OVERLOADED', `this node needs ${needed} databases, but its limit is ${maxDatabases}`, {
      hint: 'Give max-databases the same value as on the other nodes, and start this one again.',
      details: { limit: maxDatabases },
    });
  }
}

/**
 * A node that was killed while it joined is a member already, but may still have its own built-in databases. Nobody can log in
 * before the users are copied.
 * @throws QuorateError UNAVAILABLE until `GroupReconciler` has replaced them and the users are here
 */
async function requireBuiltInReplicas(node: JoiningNode): Promise<void> {
  for (const group of await node.requireGroups().listAll()) {
    const isOutsideGroup = !node.databases.isInGroup(group.database);
    if (
      isOutsideGroup &&
      builtInDatabases.has(group.database) &&
      findOwnMember(group, node.identity)?.witness === false
    ) {
      throw new QuorateError('UNAVAILABLE', `this node has no replica of ${group.database} yet`);
    }
  }
  if (node.security.counts().users === 0) {
    throw new QuorateError('UNAVAILABLE', 'the users are not copied yet');
  }
}

/** Warns if unreachable members raise the write quorum: they count until they are removed, so writes need more of the reachable ones. */
async function warnOfAbsentMembers(node: JoiningNode): Promise<void> {
  const groups = node.requireGroups();
  const [group] = await groups.commands.health.addHealth(await groups.list(systemDatabaseName));
  const absence = group && findUnreachableQuorumMembers(group);
  if (absence !== undefined) {
    const { names, holders, dataMembers } = absence;
    const hint = `If lost for good: quorate group leave --all --member ${names[0]}`;
    const message = `writes now need ${holders} of ${dataMembers} members, because ${names.join(', ')} cannot be reached but still counts`;
    node.runtime.logger.warn({ hint }, message);
  }
}

function findOwnMember({ members }: Group, { nodeId }: NodeIdentity): GroupMember | undefined {
  return members.find((member) => member.nodeId === nodeId);
}

/** The databases of this node whose content or users no group and no upstream has. */
export async function namesWithLocalData({
  databases,
  security,
}: Pick<JoiningNode, 'databases' | 'security'>): Promise<string[]> {
  const found: string[] = [];
  const isEmpty = async (name: string) =>
    name === systemDatabaseName
      ? security.counts().users <= 1
      : name === defaultDatabaseName && (await databases.isEmpty(name));
  for (const { name, specification } of databases.list()) {
    // `isOriginal` excludes replicas outside a group, whose data is also on their upstream.
    if (specification.isOriginal && !specification.isInGroup && !(await isEmpty(name))) {
      found.push(name);
    }
  }
  return found;
}

/** @throws QuorateError WRONG_DATABASE if this node has databases or users that the cluster does not have */
export async function requireNoLocalData(
  node: Pick<JoiningNode, 'databases' | 'security'>,
  hint = 'Start it without --join or --coordinator to export what you need, then join with an empty --dir. To make a cluster of this data, start this node before the others.',
): Promise<void> {
  const found = await namesWithLocalData(node);
  if (found.length > 0) {
    throw new QuorateError('WRONG_DATABASE', `this node has data of its own (${found.join(', ')}) and does not join`, {
      hint,
    });
  }
}
