/**
 * The groups of a node whose coordinator is a bucket; DESIGN.md in this folder explains their rules. Such a node adds itself to every
 * group, and is removed from all of them when its lease has ended.
 */

import {
  checkGroupConfig,
  countsForAcks,
  type GroupConfig,
  type GroupMember,
  mayLeadFromBucket,
  type NodeEntry,
} from '../../../cluster/interface.ts';
import type { Writer } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import type { CreateGroupRequest } from '../../../proto/interface.ts';
import { holdsInTime, Schedule } from '../../../runtime/interface.ts';
import { systemDatabaseName } from '../../basics/settings/database-names.ts';
import type { ProcessExit } from '../../basics/settings/request-types.ts';
import { type AutomaticMembership, GroupPolicy } from '../../topology/groups/group-policy.ts';
import { AbsentNodes } from './absent-nodes.ts';
import type { BucketContext } from './bucket-context.ts';
import { reportingBucketFailures } from './bucket-errors.ts';
import { ContentGate } from './content-gate.ts';
import { FailoverPreparation, prepareTakeOver } from './election-preparation.ts';
import { flushAll, handOver } from './handover.ts';
import { HandoverRequestStore } from './handover-request.ts';
import { confirmTerm } from './linearizable-reads.ts';
import { MemberUpkeep } from './member-upkeep.ts';
import { MissedDeletions } from './missed-deletions.ts';
import { Predecessor } from './predecessor.ts';
import { PrimaryContact } from './primary-contact.ts';
import { Successor } from './successor.ts';

/** Maximum number of running nodes. */
const maxMembers = 20;

/** How long a node waits for its first lease, and how often it checks, in milliseconds. */
const leasePolling = { limitMs: 30_000, tickMs: 5 } as const;

/** Milliseconds between two checks whether another node has replaced this one. */
const watchIntervalMs = 200;

/** See the top of this file. */
export class BucketGroups extends GroupPolicy implements AutomaticMembership {
  override readonly automaticMembership: AutomaticMembership = this;
  readonly #context: BucketContext;
  readonly upkeep: MemberUpkeep;
  readonly absentNodes: AbsentNodes;
  override readonly gate: ContentGate;
  readonly #missedDeletions: MissedDeletions;
  readonly #contact: PrimaryContact;
  readonly #preparation: FailoverPreparation;
  readonly #requests: HandoverRequestStore;
  readonly #predecessor: Predecessor;
  readonly #successor: Successor;
  readonly #schedule: Schedule;
  #hasOutdatedDatabase = false;
  #handover: Promise<void> | undefined;

  constructor(context: BucketContext) {
    super();
    this.#context = context;
    this.upkeep = new MemberUpkeep(context);
    this.absentNodes = new AbsentNodes(context, this.upkeep);
    this.#missedDeletions = new MissedDeletions(context);
    const contact = new PrimaryContact(context);
    const requests = new HandoverRequestStore(context);
    this.#contact = contact;
    this.#preparation = new FailoverPreparation(context, contact);
    this.#requests = requests;
    this.#predecessor = new Predecessor(context, {
      requests,
      contact,
      isOlder: (nodeId) => this.#successor.isOlder(nodeId),
      onWithdrawn: () => this.#refreshGates(),
    });
    this.#successor = new Successor(context, requests, contact);
    this.gate = new ContentGate(context, { contact, predecessor: this.#predecessor, successor: this.#successor });
    this.#schedule = new Schedule(context.runtime.timers);
  }

  override start(startCoordination: () => void): void {
    const { coordination, identity } = this.#context;
    this.#requests.start(() => this.#schedule.after(0, () => this.#watchOtherNodes(), 'request'));
    this.#schedule.every(watchIntervalMs, () => {
      const members = coordination.map.group(systemDatabaseName).config?.members ?? [];
      if (this.#hasOutdatedDatabase || members.some(({ nodeId }) => nodeId !== identity.nodeId)) {
        this.#watchOtherNodes();
      }
      return true;
    });
    startCoordination();
  }

  override mayPromote(database: string, nodeId: string): boolean {
    return this.upkeep.mayPromote(database, nodeId);
  }

  override onNodeChanged(): void {
    this.absentNodes.checkSoon();
  }

  override onGroupsChanged(): void {
    this.#missedDeletions.checkSoon();
  }

  override onPrimaryChanged(database: string): void {
    this.gate.refresh(database);
  }

  override onLeading(database: string): void {
    this.upkeep.run(database);
  }

  override onDatabaseClosed(database: string): void {
    this.upkeep.forget(database);
  }

  override explainFailures(database: string, writer: Writer): Writer {
    return this.#context.databases.isInGroup(database)
      ? reportingBucketFailures(writer, () => this.#failureOf(database))
      : writer;
  }

  /** What this node adds to its entry in the coordinator. */
  override get announcement(): Pick<NodeEntry, 'startRevision'> {
    const { startRevision } = this.#successor;
    return startRevision === undefined ? {} : { startRevision };
  }

  #watchOtherNodes(): void {
    const names = this.#openNames();
    const suspected = this.#contact.observe(names);
    if (this.#handover === undefined) {
      this.#preparation.add(suspected);
      this.#predecessor.answer();
      for (const name of names.filter((one) => this.#contact.isCutOff(one))) {
        this.#successor.consider(this.#context.memberships.get(name)?.primary?.member.nodeId ?? '');
      }
    }
    this.#refreshGates();
  }

  #openNames(): string[] {
    const { databases, memberships } = this.#context;
    return databases.active.list().flatMap(({ name }) => (memberships.get(name)?.isIdle === false ? [name] : []));
  }

  #refreshGates(): void {
    this.#hasOutdatedDatabase = this.#openNames().filter((name) => this.gate.refresh(name)).length > 0;
  }

  /** Whether this node refuses requests for a database, because another one leads it that it cannot follow. */
  get isOutdated(): boolean {
    return this.#hasOutdatedDatabase;
  }

  /** Whether this node takes part in elections. Beside a primary that it cannot reach, each of them would get some of the databases. */
  override get isCandidate(): boolean {
    return (
      this.#handover === undefined && !this.#predecessor.hasSuccessor && !this.#contact.isCutOff(systemDatabaseName)
    );
  }

  /** Whether this node may have acknowledged writes that the bucket lacks. */
  get holdsWrites(): boolean {
    const { memberships, identity } = this.#context;
    const isOwnVote = (member: GroupMember) => member.nodeId === identity.nodeId && countsForAcks(member);
    return [...memberships.values()].some(
      ({ config }) => config !== undefined && !mayLeadFromBucket(config) && config.members.some(isOwnVote),
    );
  }

  /** Why this node cannot renew its lease, if so. */
  get leaseFailure(): QuorateError | undefined {
    const { coordinator, coordination } = this.#context;
    const leaseMs = coordination.map.group(systemDatabaseName).config?.failover.leaseMs;
    return leaseMs !== undefined && coordination.holdsLease(leaseMs) ? undefined : coordinator.lastFailure;
  }

  /** Whether writes stop without the bucket. At the level `quorum`, two machines continue. */
  get needsBucket(): boolean {
    const { config } = this.#context.coordination.map.group(systemDatabaseName);
    return config === undefined || mayLeadFromBucket(config);
  }

  /** The last error of the bucket, while the uploads of a database or the calls of the coordinator fail. */
  #failureOf(name: string): QuorateError | undefined {
    const { databases, coordinator } = this.#context;
    const { state, lastError } = databases.find(name)?.backup.bucket.uploader?.status() ?? {};
    const ofUploads = state === 'retrying' && lastError !== undefined ? lastError : undefined;
    return ofUploads ? new QuorateError(ofUploads.code, ofUploads.message, ofUploads) : coordinator.lastFailure;
  }

  /** See `confirmTerm`. */
  override confirmTerm(name: string): Promise<void> {
    return confirmTerm(this.#context, name);
  }

  /** Waits until other nodes can see that this one runs. Before that, they would remove it from a group at once. @throws UNAVAILABLE */
  async awaitLease(): Promise<void> {
    const { coordination, runtime, settings, identity } = this.#context;
    const { map, monitor } = coordination;
    const isVisible = () => {
      const leaseMs = map.group(systemDatabaseName).config?.failover.leaseMs ?? settings.bucketLeaseMs;
      return map.isLoaded && coordination.holdsLease(leaseMs) && monitor.isAlive(identity.nodeId) === true;
    };
    await holdsInTime(runtime, leasePolling, () => this.#handover !== undefined || isVisible());
    if (this.#handover !== undefined || !isVisible()) {
      throw new QuorateError('UNAVAILABLE', 'this node has no lease in the bucket', {
        hint: 'Check that the bucket answers, and that no other process runs with a copy of this data folder.',
      });
    }
  }

  /** This node as a learner, under a name that none of the others has. */
  memberBeside(others: readonly GroupMember[]): GroupMember {
    const { identity, self } = this.#context;
    const { nodeId, nodeName } = identity;
    const name = others.some((other) => other.name === nodeName) ? `${nodeName}-${nodeId.slice(0, 6)}` : nodeName;
    return { nodeId, name, ...self(), priority: 0, nofailover: false, nosync: false, witness: false, learner: true };
  }

  /** Adds this node to a group, which needs no primary. @throws QuorateError UNAVAILABLE, COORDINATOR_UNAVAILABLE, OVERLOADED */
  async addAsLearner(database: string): Promise<void> {
    const { coordination, identity } = this.#context;
    if (this.#handover !== undefined) {
      return;
    }
    await this.awaitLease();
    await coordination.storeOf(database).amendConfig((config) => {
      if (config.members.some(({ nodeId }) => nodeId === identity.nodeId)) {
        return undefined;
      }
      // Without this, a program that crashes again and again before it leads would fill the group.
      const isLeftOver = (one: GroupMember) => one.learner && !one.hasForgotten && this.upkeep.isAbsent(one);
      const others = config.members.filter((member) => !isLeftOver(member));
      if (others.length >= maxMembers) {
        throw new QuorateError('OVERLOADED', `${maxMembers} nodes use this bucket already`, {
          hint: 'Stop some of them. For more machines, see docs/production.md.',
        });
      }
      return { ...config, members: [...others, this.memberBeside(others)] };
    });
  }

  /** The rules of a new group. Users and their permissions are never acknowledged by one disk alone. */
  requestFor(database: string): CreateGroupRequest {
    const { bucketAcks = this.#defaultLevel } = this.#context.settings;
    const isSystem = database === systemDatabaseName;
    const level = isSystem && bucketAcks === 'async' ? 'bucket' : bucketAcks;
    const acks = { level, acks: 0, whenShort: '', degradeAfterMs: 0, timeoutMs: 0 };
    return { database, acks, leaseMs: 0, newDatabases: isSystem || undefined };
  }

  /** A prefix that began at the level `quorum`, which was the default of earlier versions, keeps it. */
  get #defaultLevel(): 'quorum' | 'bucket' {
    const { config } = this.#context.coordination.map.group(systemDatabaseName);
    return config?.acks.level.kind === 'quorum' ? 'quorum' : 'bucket';
  }

  /**
   * Uploads a database that is about to get a group, and returns the configuration to store. All groups share one lease.
   * @throws QuorateError INVALID_ARGUMENT, BACKUP_UNAVAILABLE, BACKUP_REFUSED …
   */
  async prepareGroup(requested: GroupConfig): Promise<GroupConfig> {
    const { databases, coordination, settings } = this.#context;
    const { leaseMs = settings.bucketLeaseMs } = coordination.map.group(systemDatabaseName).config?.failover ?? {};
    const acks = { ...requested.acks, hasBucket: true };
    const config = { ...requested, acks, failover: { ...requested.failover, leaseMs } };
    checkGroupConfig(config);
    const managed = databases.get(config.database);
    await managed.use((database) => managed.backup.bucket.seed(database));
    return config;
  }

  /** The groups whose databases this node does not have yet. */
  missingGroups(): GroupConfig[] {
    return this.#context.coordination.map.databaseNames().flatMap((name) => this.missingGroup(name) ?? []);
  }

  missingGroup(database: string): GroupConfig | undefined {
    const { coordination, databases } = this.#context;
    const config = databases.has(database) ? undefined : coordination.map.group(database).config;
    return config?.deleted ? undefined : config;
  }

  /** @throws QuorateError INVALID_ARGUMENT */
  refuseLeaving(): void {
    throw new QuorateError('INVALID_ARGUMENT', 'every node that runs with this bucket is a member of all its groups', {
      hint: 'Stop the node; the others then remove it.',
    });
  }

  /** Whether another node follows this one or is followed by it, so that requests can be forwarded there. */
  get hasConnectedNode(): boolean {
    // A node that has just started follows before this one has read that it is a member.
    const system = this.#context.databases.find(systemDatabaseName);
    const isFollowed = system?.attachedReplicas.some(({ isNode }) => isNode) === true;
    return isFollowed || system?.replicatorStatus?.state === 'streaming';
  }

  /** Call this when another node is about to hand over. Never fails. */
  override prepareTakeOver(): Promise<void> {
    return prepareTakeOver(this.#context);
  }

  /** Uploads the rest and gives up all primary roles for good; see `handover.ts`. Never fails. */
  handOver(): Promise<void> {
    this.upkeep[Symbol.dispose]();
    this.absentNodes[Symbol.dispose]();
    this.#missedDeletions[Symbol.dispose]();
    this.#handover ??= handOver(this.#context);
    return this.#handover;
  }

  /** Call this when the process is about to end without closing its node. Never fails. */
  async prepareExit({ hasFailed, mayWriteLater }: ProcessExit): Promise<void> {
    if (hasFailed) {
      await this.#predecessor.recordFailure().catch(() => {});
    }
    if (mayWriteLater) {
      await flushAll(this.#context);
    } else {
      await this.handOver();
    }
  }

  override async [Symbol.asyncDispose](): Promise<void> {
    this.#schedule[Symbol.dispose]();
    this.#requests[Symbol.dispose]();
    this.gate[Symbol.dispose]();
    await this.handOver();
  }
}
