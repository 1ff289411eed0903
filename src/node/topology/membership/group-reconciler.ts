/**
 * Keeps this node in step with the groups that list it as a member in the coordinator, also after a crash or a long absence: it copies,
 * opens or deletes local databases as needed.
 */
import type {
  Coordinator,
  GroupConfig,
  GroupMember,
  GroupState,
  GroupStore,
  MapChange,
  NodeCoordination,
} from '../../../cluster/interface.ts';
import { asQuorateError, isQuorateError, QuorateError } from '../../../errors/interface.ts';
import { type Runtime, Schedule } from '../../../runtime/interface.ts';
import type { NodeIdentity } from '../../basics/data-directory/node-directory.ts';
import { availableMemberName, hexDatabaseId } from '../../basics/group-config/group-changes.ts';
import type { DatabaseCatalog } from '../../catalog/databases/database-catalog.ts';
import type { ManagedDatabase } from '../../catalog/databases/managed-database.ts';
import type { GrpcGroupPeers } from '../peers/group-peers.ts';
import { detectDuplicateNodeId } from '../peers/group-peers.ts';
import { createEmptyCopy, prepareReplica } from './group-joining.ts';
import type { Invitations } from './invitations.ts';
import { type MemberStep, nextMemberStep } from './member-plan.ts';

export interface GroupReconcilerOptions {
  readonly coordinator: Coordinator;
  readonly coordination: Pick<NodeCoordination, 'map' | 'storeOf'>;
  readonly peers: GrpcGroupPeers;
  readonly databases: DatabaseCatalog;
  readonly identity: NodeIdentity;
  readonly runtime: Runtime;
  readonly invitations: Invitations;
  /** Addresses of this node, for other nodes and clients. */
  readonly self: () => Pick<GroupMember, 'host' | 'port' | 'httpUrl' | 'zone'>;
  /** Whether this node has a membership in the group of a database, is leaving it, or was excluded from it. */
  readonly takesPart: (database: string) => boolean;
  /** Whether the cluster spreads its databases. */
  readonly isPlaced: () => boolean;
  /** Whether a copy must make way if the group with its name has another database. */
  readonly maySetAside: (copy: ManagedDatabase) => boolean;
  /** Adds this node to a group as a learner. Set if it belongs in every group, because its coordinator is a bucket. */
  readonly addAsLearner?: ((database: string) => Promise<void>) | undefined;
  /** Resolves when a new copy has become a full member, or after a time limit. */
  readonly awaitPromotion: (database: string) => Promise<void>;
  /** Makes this node take part in a group. */
  readonly startMembership: (database: string) => void;
  /** Deletes the local copy of a deleted database if it is in no group here, and removes this node from the group. */
  readonly deleteLocalCopy: (config: GroupConfig) => Promise<void>;
  /** Deletes the local copy of a database that has moved to other nodes. */
  readonly removeReleasedCopy: (store: GroupStore, state: GroupState) => Promise<void>;
  /** Takes a copy that does not belong to the group with its name out of service. */
  readonly setCopyAside: (database: string) => Promise<void>;
  /** Stops this node from taking part in a group. */
  readonly exclude: (database: string, refusal: QuorateError) => Promise<void>;
}

/** Milliseconds until the next attempt after an error. */
const retryMs = 1_000;

/** A check starts only while fewer checks than this are running. After a start or a long absence, thousands of groups may need one. */
const maxConcurrentChecks = { urgent: 8, background: 4 } as const;

/** Steps that change nothing. */
const passiveSteps: ReadonlySet<MemberStep> = new Set(['nothing', 'stay idle', 'wait']);

/**
 * Reconciles this node with the coordinator: publishes its address in all groups that list it as a member, and executes the steps of
 * `nextMemberStep` for each database. A group is checked when the cluster map shows a relevant change. Most checks need no request to the
 * coordinator.
 */
export class GroupReconciler implements Disposable {
  readonly #options: GroupReconcilerOptions;
  readonly #schedule: Schedule;
  /** Databases that wait for a check. Urgent ones are open, or have just changed. */
  readonly #pendingChecks = { urgent: new Set<string>(), background: new Set<string>() };
  readonly #failedLastCheck = new Set<string>();
  readonly #awaitingRetry = new Set<string>();
  /** The last check or exclusive action of each database that has one running. */
  readonly #lastActionByDatabase = new Map<string, Promise<unknown>>();
  #runningChecks = 0;
  /** For each database, the fingerprint of its group at the last check. */
  readonly #checkedFingerprints = new Map<string, string>();
  /** Groups in which this node has reported that it cannot have its name. */
  readonly #reportedNameConflicts = new Set<string>();

  constructor(options: GroupReconcilerOptions) {
    this.#options = options;
    this.#schedule = new Schedule(options.runtime.timers);
    options.databases.creations.onInterrupted = (name) => this.#retryLater(name);
  }

  /** Call this with the groups that have changed in the map, and with all of them when it was loaded. */
  onGroupsChanged({ databases: names, isFullReload }: Pick<MapChange, 'databases' | 'isFullReload'>): void {
    const { databases } = this.#options;
    // A database whose creation was interrupted may have no group, and must still be completed or undone.
    for (const name of isFullReload ? [...databases.creations.interruptedNames, ...names] : names) {
      const isUrgent = !isFullReload || databases.find(name)?.openDatabase !== undefined;
      if (this.#checkedFingerprints.get(name) !== this.#fingerprintOf(name)) {
        this.#pendingChecks[isUrgent ? 'urgent' : 'background'].add(name);
      }
    }
    this.#startChecks();
  }

  /** Moves the pending check of a database ahead of the background checks, because the database is needed now. */
  prioritize(name: string): void {
    if (this.#pendingChecks.background.has(name)) {
      this.#pendingChecks.urgent.add(name);
      this.#startChecks();
    }
  }

  /** Checks the group of a database that this node has left. */
  recheck(name: string): void {
    this.#pendingChecks.urgent.add(name);
    this.#startChecks();
  }

  /** Checks a group that the map may not show yet, and waits for the result. @throws QuorateError COORDINATOR_UNAVAILABLE, DISK_FULL … */
  async checkNow(name: string): Promise<void> {
    const { coordination } = this.#options;
    if (coordination.map.group(name).config === undefined) {
      await coordination.storeOf(name).read();
    }
    await this.runExclusive(name, () => this.#reconcileGroup(name));
  }

  /** Runs an action after any running check or action for this database, and keeps new checks from starting meanwhile. */
  async runExclusive<T>(name: string, action: () => Promise<T>): Promise<T> {
    const done = (this.#lastActionByDatabase.get(name) ?? Promise.resolve()).then(action);
    const settled = done.catch(() => {});
    this.#lastActionByDatabase.set(name, settled);
    try {
      return await done;
    } finally {
      if (this.#lastActionByDatabase.get(name) === settled) {
        this.#lastActionByDatabase.delete(name);
      }
      this.#startChecks();
    }
  }

  /** A fingerprint of the group that changes whenever a check could have another result, but not with each heartbeat. */
  #fingerprintOf(name: string): string {
    try {
      const { revisions, leader } = this.#options.coordination.map.group(name);
      // `lease` is set if the primary uses the lease of its node, and `idleAt` if it has resigned because nobody uses the database.
      return `${revisions.config} ${leader?.lease !== undefined} ${leader?.idleAt?.txId}`;
    } catch {
      // `#reconcileGroup` fails on the same entry, and logs the error.
      return 'unreadable';
    }
  }

  #startChecks(): void {
    for (const priority of ['urgent', 'background'] as const) {
      for (const name of this.#pendingChecks[priority]) {
        if (
          this.#runningChecks >= maxConcurrentChecks[priority] ||
          this.#schedule.hasEnded ||
          !this.#options.coordination.map.isLoaded
        ) {
          return;
        }
        if (!this.#lastActionByDatabase.has(name)) {
          this.#pendingChecks.urgent.delete(name);
          this.#pendingChecks.background.delete(name);
          void this.#checkOrRetryLater(name);
        }
      }
    }
  }

  /** Checks one group, and retries later after an error: one damaged database must not keep this node out of other groups. */
  async #checkOrRetryLater(name: string): Promise<void> {
    this.#runningChecks += 1;
    try {
      await this.runExclusive(name, () => this.#reconcileGroup(name));
      this.#failedLastCheck.delete(name);
    } catch (thrown) {
      const { code, message } = asQuorateError(thrown);
      // In a move, the members often lag behind the released copy for a moment.
      const isRoutine = code === 'UNAVAILABLE' && !this.#failedLastCheck.has(name);
      this.#failedLastCheck.add(name);
      if (!this.#schedule.hasEnded && !isRoutine) {
        const fields = { database: name, code, error: message };
        this.#options.runtime.logger.warn(fields, 'could not load all groups of this node; retrying');
      }
      this.#retryLater(name);
    }
    this.#runningChecks -= 1;
    this.#startChecks();
  }

  async #reconcileGroup(name: string): Promise<void> {
    const { coordination, databases } = this.#options;
    const cachedState = coordination.map.group(name);
    if (cachedState.config === undefined) {
      this.#checkedFingerprints.delete(name);
    } else {
      this.#checkedFingerprints.set(name, this.#fingerprintOf(name));
    }
    const expected = this.#nextStep(name, cachedState);
    if (passiveSteps.has(expected) && this.#outdatedOwnEntry(cachedState) === undefined) {
      return await this.#executeStep(expected, name, cachedState);
    }
    // Read the coordinator directly: the map may be stale, and some steps delete a database.
    const store = coordination.storeOf(name);
    // Joining and copying are one check. As two, every group would become urgent by the change, and requests could not go first.
    if (expected === 'become a learner') {
      await this.#options.addAsLearner?.(name);
    }
    // A creation that is interrupted later may store its group after this read, so it gets a check of its own.
    const isInterrupted = () => databases.creations.stateOf(name) === 'interrupted';
    const wasInterrupted = isInterrupted();
    const state = expected === 'become a learner' ? coordination.map.group(name) : await store.read();
    while (wasInterrupted && isInterrupted() && !this.#schedule.hasEnded) {
      await this.#executeStep(this.#nextStep(name, state), name, state);
    }
    await this.#publishAddress(store, state);
    const step = this.#schedule.hasEnded || isInterrupted() ? 'nothing' : this.#nextStep(name, state);
    await this.#executeStep(step, name, state);
    if (step === 'open') {
      await this.#executeStep(this.#nextStep(name, state), name, state);
    }
    if (step === 'open' || step === 'copy from the primary') {
      await this.#options.awaitPromotion(name);
    }
  }

  #nextStep(name: string, { config, leader }: GroupState): MemberStep {
    const { databases, identity, takesPart, isPlaced, addAsLearner } = this.#options;
    const local = databases.find(name);
    return nextMemberStep({
      nodeId: identity.nodeId,
      config,
      idleAt: leader?.idleAt,
      hasNodeLease: leader?.lease !== undefined,
      local: local && {
        databaseId: hexDatabaseId(local),
        isInGroup: local.specification.isInGroup,
        isDetached: local.specification.isDetached,
        maySetAside: this.#options.maySetAside(local),
        // `idleSummary` exists while the database is closed as unused; `shown` is the last transaction that its readers could see.
        idleAt: local.idleSummary?.shown,
      },
      creation: databases.creations.stateOf(name),
      takesPart: takesPart(name),
      invitedTo: this.#options.invitations.databaseIdOf(name),
      isPlaced: isPlaced(),
      joinsAll: addAsLearner !== undefined,
    });
  }

  async #executeStep(step: MemberStep, name: string, state: GroupState): Promise<void> {
    const { databases, coordination, startMembership, deleteLocalCopy, removeReleasedCopy } = this.#options;
    const { config, leader } = state;
    switch (step) {
      case 'wait':
      case 'become a learner':
        return this.#retryLater(name);
      case 'take part':
        return startMembership(name);
      case 'open':
        return void (await databases.wake(name));
      // A crash has interrupted the creation of the group before the database's settings named it.
      case 'belong to the group':
        await databases.get(name).update((current) => ({ ...current, group: { id: name } }));
        return startMembership(name);
      case 'begin empty':
        return config && (await createEmptyCopy(databases, config));
      case 'resume the creation':
        return config && (await this.#resumeCreation(config));
      case 'copy from the primary':
        return config && (await this.#startCopy(config, leader?.nodeId)) ? startMembership(name) : undefined;
      case 'delete the copy':
        return config && (await deleteLocalCopy(config));
      case 'remove the released copy':
        return await removeReleasedCopy(coordination.storeOf(name), state);
      case 'set the copy aside':
        await this.#options.setCopyAside(name);
        return this.recheck(name);
      case 'give up the vote':
        return await this.#giveUpVote(name);
      case 'complete the creation':
        return void (await databases.load(name));
      case 'undo the creation':
        return await this.#undoCreation(name);
      case 'forget the creation':
        return databases.creations.delete(name);
      default:
    }
  }

  async #resumeCreation(config: GroupConfig): Promise<void> {
    const { databases } = this.#options;
    await databases.createWithCrashMarker(config.database, () => {
      databases.creations.setMayHaveGroup(config.database, { mayHaveGroup: true });
      return createEmptyCopy(databases, config);
    });
  }

  async #giveUpVote(name: string): Promise<void> {
    const { coordination, identity, runtime } = this.#options;
    if (await coordination.storeOf(name).withdrawVote(identity.nodeId)) {
      runtime.logger.warn({ database: name }, 'the group lists this node, which has no copy; it copies the database');
    }
  }

  async #undoCreation(name: string): Promise<void> {
    const { databases, runtime } = this.#options;
    await databases.delete(name, () => {
      if (databases.creations.stateOf(name) !== 'interrupted') {
        throw new QuorateError('CANCELLED', 'a user has loaded the database');
      }
    });
    runtime.logger.warn({ database: name }, 'deleted a database whose creation was interrupted');
  }

  /**
   * Returns this node's entry in the group and the entry that it should have; undefined if they match or the group does not list this node.
   */
  #outdatedOwnEntry({
    config,
  }: GroupState): { readonly listed: GroupMember; readonly desired: GroupMember } | undefined {
    const { self, identity } = this.#options;
    const listed = config?.members.find(({ nodeId }) => nodeId === identity.nodeId);
    if (config === undefined || listed === undefined || config.deleted) {
      return undefined;
    }
    const desired: GroupMember = { ...listed, ...self(), name: availableMemberName(config, listed, identity.nodeName) };
    const mustReportName = this.#mustReportName(config.database, desired);
    return mustReportName || JSON.stringify(desired) !== JSON.stringify(listed) ? { listed, desired } : undefined;
  }

  /** In a bucket, the other member with this name is usually a predecessor that is about to be removed. */
  #mustReportName(database: string, { name }: GroupMember): boolean {
    const { identity, addAsLearner } = this.#options;
    return name !== identity.nodeName && addAsLearner === undefined && !this.#reportedNameConflicts.has(database);
  }

  /** Publishes this node's address in the group, unless another node uses the same id. */
  async #publishAddress(store: GroupStore, state: GroupState): Promise<void> {
    const { identity, peers, runtime, exclude } = this.#options;
    const { config } = state;
    const { listed, desired } = this.#outdatedOwnEntry(state) ?? {};
    if (config === undefined || listed === undefined || desired === undefined) {
      return;
    }
    const { database } = config;
    if (this.#mustReportName(database, desired)) {
      this.#reportedNameConflicts.add(database);
      const message = `another member is already named ${identity.nodeName}; in this group, this node keeps the name ${desired.name}`;
      runtime.logger.warn({ database }, message);
    }
    const refusal = await detectDuplicateNodeId(peers, database, listed, desired);
    if (refusal !== undefined) {
      return await exclude(database, refusal);
    }
    if (JSON.stringify(desired) !== JSON.stringify(listed) && !(await store.updateMember(state, listed, desired))) {
      runtime.logger.info(
        { database },
        'the group changed at the same time; publishing the address of this node again',
      );
      this.#retryLater(database);
    }
  }

  /** Copies the database as a learner. Returns whether this node can take part in the group. */
  async #startCopy(config: GroupConfig, primaryId: string | undefined): Promise<boolean> {
    const { database: name, members } = config;
    const { exclude } = this.#options;
    const primary = members.find(({ nodeId }) => nodeId === primaryId) ?? members[0];
    try {
      await prepareReplica(this.#options, name, config, primary as GroupMember);
      return true;
    } catch (error) {
      if (isQuorateError(error) && (error.code === 'WRONG_DATABASE' || error.code === 'OVERLOADED')) {
        await exclude(name, error);
        return false;
      }
      throw error;
    }
  }

  #retryLater(name: string): void {
    this.#awaitingRetry.add(name);
    // `within` keeps a timer that is already set, so all failed checks share one retry.
    this.#schedule.within(retryMs, () => {
      for (const failed of this.#awaitingRetry) {
        this.#pendingChecks.background.add(failed);
      }
      this.#awaitingRetry.clear();
      this.#startChecks();
    });
  }

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
  }
}
