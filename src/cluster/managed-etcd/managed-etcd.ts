/**
 * Runs an etcd member as a child process of the node, and does the work of its administrator. A maintenance round every two seconds
 * promotes learners, frees space, takes snapshots, replaces a member that is damaged or has diverged, and starts one when the cluster has a
 * vacancy. In this folder, "member" means a member of etcd, not of a group.
 *
 * A vacancy is a free place while etcd has fewer members than `maxVoters`. A generation is a number that each recovery from a lost majority
 * raises, so that returning members can tell the current etcd cluster from an abandoned one.
 */
import path from 'node:path';
import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import type { etcd } from '../../proto/interface.ts';
import { type Runtime, Schedule } from '../../runtime/interface.ts';
import { describeEtcdError, type EtcdAddress, type EtcdError } from '../etcd-session.ts';
import type { EtcdClusterDescription } from './etcd-administration.ts';
import { installedEtcdVersion } from './etcd-process.ts';
import type { EtcdAdminClient, RunningEtcd } from './etcd-program.ts';
import { EtcdUpkeep } from './etcd-upkeep.ts';
import { clusterVersionIn, versionProblem } from './etcd-version.ts';
import { findClusters, nextGeneration } from './generation.ts';
import { LivenessCheck } from './liveness-check.ts';
import { hasDiverged } from './member-divergence.ts';
import {
  dataMissingError,
  type EtcdInvitation,
  MemberFile,
  type StoredEtcdMember,
  toStoredMember,
} from './member-file.ts';
import {
  addressOf,
  dataFolder,
  etcdFlagsOf,
  type ManagedEtcdOptions,
  programOf,
  urlOf,
  warnIfAddressMissing,
} from './member-options.ts';
import {
  blockingLearner,
  hasVacancyFor,
  isDrained,
  type Seating,
  shouldPromote,
  surplusMember,
} from './member-seats.ts';
import { continueWithData, isConfigurationError } from './only-member.ts';
import { newClusterToken, setDataAside } from './restored-data.ts';

/** A member of the managed etcd with its health. */
export interface EtcdMemberStatus {
  /** Empty until it has started for the first time, like `address`. */
  readonly name: string;
  /** Hexadecimal, like etcdctl. */
  readonly id: string;
  readonly address: string;
  readonly role: 'leader' | 'voter' | 'learner';
  readonly healthy: boolean;
  readonly databaseBytes?: number | undefined;
  readonly problem?: string | undefined;
}

/** A node that joins. */
interface NewMember {
  readonly name: string;
  readonly peerUrl: string;
  /** Minor version of its etcd. Nodes of earlier versions do not send it. */
  readonly version?: string | undefined;
}

/** Milliseconds between two maintenance rounds. */
const maintenanceIntervalMs = 2_000;
/** How long a change of the members is retried while others join or leave, and the delay between attempts, in milliseconds. */
const memberChangePolling = { limitMs: 30_000, tickMs: 200 } as const;
/** A node without a member fills a vacancy only after this many rounds in a row, so that a new node that is joining comes first. */
const minVacantRounds = 3;
/** A node without a member first waits this many rounds for a learner that keeps it from starting one. */
const initialBlockedRounds = 15;
/**
 * A member is replaced when it is missing from this many lists in a row. One list proves nothing, because the member that answers may lag.
 */
const maxListsWithoutOwnMember = 3;
/** A member is stuck if it runs but serves no client for this many rounds in a row, while the others have a leader. */
const maxStuckRounds = 15;
/** A member is compared with the others once in this many rounds. */
const roundsPerComparison = 3;
/** A surplus member is removed after this many rounds in a row. By then all nodes use the others, so it takes no request with it. */
const minSurplusRounds = 3;
/** Milliseconds before a node tries again to fill a vacancy, after its member could not start. */
const vacancyRetryMs = 60_000;

/**
 * With the flags of a forced start (`only-member.ts`), a Raft snapshot follows at least every second write. After this many writes, a snapshot includes the first.
 */
const writesUntilSnapshot = 3;

const divergedReason = 'its content differs from that of the other members';

/** The etcd member that this node starts, monitors and maintains. It ends with this process, however that ends. */
export class ManagedEtcd implements AsyncDisposable {
  readonly #options: ManagedEtcdOptions;
  readonly #runtime: Runtime;
  readonly #memberFile: MemberFile;
  readonly #schedule: Schedule;
  readonly #administration: EtcdAdminClient;
  readonly #upkeep: EtcdUpkeep;
  readonly #liveness: LivenessCheck;
  /** Undefined while this node only uses the members of others. */
  #process: RunningEtcd | undefined;
  #isMaintaining = false;
  /** Whether the member of this node has no data yet, and still needs the stored invitation. */
  #isJoining = false;
  #vacantRounds = 0;
  /** The learner that keeps this node from starting a member, and for how many rounds in a row it has. */
  #blockedBy: { readonly id: string; readonly rounds: number } | undefined;
  /** Doubles with each removal, so that nodes whose members start slowly do not displace each other forever. */
  #maxBlockedRounds = initialBlockedRounds;
  /** The member that is to be removed, and for how many rounds in a row this node, as the leader, has found that. */
  #surplus: { readonly id: string; readonly rounds: number } | undefined;
  /** How many lists of the members in a row have lacked the member of this node. */
  #listsWithoutOwnMember = 0;
  /** Rounds in a row in which this node's member seemed stuck. Undefined once it has served a client, or was replaced. */
  #stuckRounds: number | undefined = 0;
  #comparisonRounds = 0;
  /** Whether this node's member was found to differ from the majority, and is not removed yet. */
  #hasDiverged = false;
  /** Why this node is giving up its member. Without a majority, each round tries that again, and must not log it again. */
  #loggedDiscardReason: string | undefined;
  #nextVacancyFillAtMs = -Infinity;
  #addresses: readonly EtcdAddress[];

  private constructor(
    options: ManagedEtcdOptions,
    file: MemberFile,
    runtime: Runtime,
    extraFlags: readonly string[] = [],
  ) {
    this.#options = options;
    this.#runtime = runtime;
    this.#memberFile = file;
    this.#schedule = new Schedule(runtime.timers);
    this.#liveness = new LivenessCheck(options, (answer) => this.#storeClusterVersion(answer));
    this.#addresses = this.#currentAddresses();
    this.#administration = programOf(options).createAdminClient(() => this.#addresses, runtime);
    this.#upkeep = new EtcdUpkeep(this.#administration, path.join(options.directory, 'snapshots'), runtime);
    // `removed` means that this node runs no member, and only uses those of others.
    this.#process = file.content?.removed ? undefined : this.#startProcess(extraFlags);
  }

  #startProcess(extraFlags: readonly string[] = []): RunningEtcd {
    const process = {
      flags: [...etcdFlagsOf(this.#options, this.#memberFile.content?.begin), ...extraFlags],
      dataFolder: dataFolder(this.#options.directory),
      checkBeforeStart: () => this.#installedVersionProblem(),
      checkLiveness: () => this.#liveness.run(),
      onRemoved: () => this.#markRemoved(),
    };
    return programOf(this.#options).start(process, this.#runtime);
  }

  /**
   * Starts the member and keeps it running. Does not wait for other members.
   * @throws QuorateError MEMBER_NOT_FOUND for a folder without data, unless `begin` is set; COORDINATOR_UNAVAILABLE if etcd is not
   * installed; ADDRESS_IN_USE, INVALID_ARGUMENT; for a new member, everything that keeps it from starting
   */
  static async open(options: ManagedEtcdOptions, runtime: Runtime): Promise<ManagedEtcd> {
    warnIfAddressMissing(options.host, runtime);
    const file = new MemberFile(options.directory, runtime);
    const isNew = prepareMemberFolder(options, file, runtime);
    if (!file.content?.removed) {
      await programOf(options).version();
    }
    const managed = new ManagedEtcd(options, file, runtime);
    const problem = await managed.#process?.awaitStart(options.signal);
    if (problem !== undefined) {
      const isFatal = isConfigurationError(problem) || problem.code === 'CANCELLED';
      if (isFatal || (isNew && !(await managed.#giveUpWithdrawnInvitation()))) {
        await managed[Symbol.asyncDispose]();
        throw problem;
      }
    }
    managed.#schedule.every(maintenanceIntervalMs, () => void managed.#runMaintenance());
    await managed.#runMaintenance();
    return managed;
  }

  /** Continues without a member if another node has taken its place before its first start. Returns whether that is so. */
  async #giveUpWithdrawnInvitation(): Promise<boolean> {
    const { begin } = this.#memberFile.content ?? {};
    if (begin === undefined || 'found' in begin) {
      return false;
    }
    const members = await this.#administration.listMembers().catch(() => undefined);
    const peerUrl = urlOf(this.#options.host, this.#options.peerPort);
    if (members === undefined || members.some(({ peerUrls }) => peerUrls.includes(peerUrl))) {
      return false;
    }
    await this.#process?.[Symbol.asyncDispose]();
    this.#markRemoved();
    return true;
  }

  /**
   * Makes this node the only member, when a majority is lost for good. Call it on one node, while that does not run. Lost members that come
   * back find out that they are none any more, and can join again. The last changes may be lost, so terms must not depend on revisions alone: an
   * election begins above all terms that its voters have promised.
   * @param otherHosts of nodes that may run a member, besides those that the node remembers as members
   * @returns undefined if it has kept its data. Otherwise why that was unusable: it has then founded a new, empty cluster
   * @throws QuorateError MEMBER_EXISTS if others still have a majority; COORDINATOR_UNAVAILABLE, FORMAT_VERSION, ADDRESS_IN_USE, DISK_FULL
   */
  static async recover(
    options: ManagedEtcdOptions,
    runtime: Runtime,
    otherHosts: readonly string[] = [],
  ): Promise<QuorateError | undefined> {
    const { directory, clientPort } = options;
    const file = new MemberFile(directory, runtime);
    // An unsuitable program could damage good data, which would then count as unusable.
    const incompatibility = versionProblem(
      await programOf(options).version(),
      hasData(directory, runtime) ? file.content?.clusterVersion : undefined,
    );
    if (incompatibility !== undefined) {
      throw incompatibility;
    }
    const hosts = otherHosts.map((host) => ({ name: host, clientUrl: urlOf(host, clientPort) }));
    await requireNoMajority(options, [...(file.content?.members ?? []), ...hosts], runtime);
    const problem =
      hasData(directory, runtime) && !file.content?.removed
        ? await continueWithData(options, file, runtime, (flags) =>
            ManagedEtcd.#runUntilOnlyMember(options, file, runtime, flags),
          )
        : dataMissingError(directory);
    if (problem !== undefined) {
      runtime.files.makeDirectorySync(directory);
      setDataAside(dataFolder(directory), runtime);
      // With the default token, the founder of the old cluster would get its old id again, and the old members would overwrite its log.
      file.write({ members: [], begin: { found: true, token: newClusterToken(runtime) } });
      await ManagedEtcd.#runUntilOnlyMember(options, file, runtime);
    }
    return problem;
  }

  /** Runs the member until it is the healthy leader of itself alone. */
  static async #runUntilOnlyMember(...parameters: [ManagedEtcdOptions, MemberFile, Runtime, string[]?]): Promise<void> {
    await using recovered = new ManagedEtcd(...parameters);
    const problem = await recovered.#process?.startOutcome;
    if (problem !== undefined) {
      throw problem;
    }
    await recovered.#retryUntilDone('this node cannot be the only member', () => recovered.#beginGeneration());
  }

  /**
   * Stores a new generation (see `generation.ts`). Returns undefined, to be called again, until this node's member is the only one and
   * leads.
   */
  async #beginGeneration(): Promise<{ readonly answer: undefined } | undefined> {
    const [own, ...others] = await this.members();
    if (own?.role !== 'leader' || others.length > 0) {
      return undefined;
    }
    await this.#upkeep.freeSpace(this.ownAddress, []);
    const stored = await this.#administration.describeCluster(this.ownAddress);
    const last = Math.max(stored.generation, this.#memberFile.content?.generation ?? 0);
    const generation = nextGeneration(last, this.#runtime.clock.nowMs());
    // The owner is the id of the cluster of nodes to which this etcd belongs. `storeLineage` writes it into etcd with the generation.
    const owner = this.#options.cluster?.()?.id ?? stored.owner;
    for (let written = 0; written < writesUntilSnapshot; written += 1) {
      await this.#administration.storeLineage({ generation, owner });
    }
    this.#memberFile.setGeneration(generation);
    return { answer: undefined };
  }

  /** Id of the etcd process; undefined while it restarts, and on a node that was removed. */
  get processId(): number | undefined {
    return this.#process?.processId;
  }

  /** Client URLs of all members that are known, for the option `etcd-endpoints`. This node comes first if it has a vote. */
  endpoints(): string[] {
    return this.#addresses.map(({ host, port }) => urlOf(host, port));
  }

  /** Current addresses of the members, for a session that follows their changes; the same array until they change. */
  get addresses(): readonly EtcdAddress[] {
    return this.#addresses;
  }

  /** Where the member of this node listens, if it has one. */
  get ownAddress(): EtcdAddress {
    return this.#addressOf(urlOf(this.#options.host, this.#options.clientPort));
  }

  /** All members with their health. Also answers while there is no majority. */
  async members(): Promise<EtcdMemberStatus[]> {
    await this.#refreshMembers();
    const members = this.#memberFile.content?.members ?? [];
    const found = await Promise.all(members.map((member) => this.#checkMemberHealth(member)));
    // etcd reports the leader id 0 while a member knows no leader.
    const leader = found.find(({ status }) => status !== undefined && status.leader !== 0n)?.status?.leader;
    return found.map(({ member, status, problem }) => ({
      name: member.name,
      id: member.id,
      address: member.clientUrl,
      role: member.learner ? 'learner' : member.id === leader?.toString(16) ? 'leader' : 'voter',
      healthy: problem === undefined,
      ...(status && { databaseBytes: Number(status.dbSize) }),
      ...(problem && { problem }),
    }));
  }

  async #checkMemberHealth(
    member: StoredEtcdMember,
  ): Promise<{ member: StoredEtcdMember; status?: etcd.StatusResponse; problem?: string | undefined }> {
    if (member.clientUrl === '') {
      return { member, problem: 'has not started yet' };
    }
    try {
      const status = await this.#administration.status(this.#addressOf(member.clientUrl));
      const problems = [...status.errors, ...(status.leader === 0n ? ['has no leader'] : [])];
      return { member, status, problem: problems.join('; ') || undefined };
    } catch (error) {
      const own = member.name === this.#options.name ? this.#process?.problem?.message : undefined;
      return { member, problem: own ?? describeEtcdError(error as EtcdError) };
    }
  }

  /**
   * Makes room for a node that joins, and returns what it passes as `begin`. An earlier member of this name is replaced. If there are
   * enough members, or its etcd has an unsuitable version, the node only uses them.
   * @throws QuorateError MEMBER_EXISTS if that one still runs; COORDINATOR_UNAVAILABLE
   */
  async addMember(member: NewMember): Promise<EtcdInvitation> {
    return await this.#retryUntilDone(`no place for ${member.name}`, async (isPastHalfTime) => {
      const members = await this.#administration.listMembers();
      const former = members.find(({ name, peerUrls }) => name === member.name || peerUrls.includes(member.peerUrl));
      if (former !== undefined) {
        await this.#requireNotRunning(former);
        await this.#administration.removeMember(former.ID);
        return undefined;
      }
      if (members.length >= this.#maxVoters || !(await this.#hasCompatibleVersion(member))) {
        // An empty `initialCluster` tells the new node to run no member, and only to use the endpoints.
        return { answer: { initialCluster: '', endpoints: this.endpoints() } };
      }
      const learner = members.find(({ isLearner }) => isLearner);
      if (learner === undefined) {
        return {
          answer: this.#buildInvitation(
            member.name,
            member.peerUrl,
            await this.#administration.addLearner(member.peerUrl),
          ),
        };
      }
      // etcd has only one learner at a time. One that does not run has nothing to lose, and its node can take a free place later.
      if (await this.#isFollowingLeader(toStoredMember(learner))) {
        await this.#administration.promote(learner.ID);
      } else if (isPastHalfTime()) {
        await this.#administration.removeMember(learner.ID);
      }
      return undefined;
    });
  }

  /**
   * Whether the etcd version of a new node may run in this cluster.
   * @throws QuorateError COORDINATOR_UNAVAILABLE while the members have not agreed on a version
   */
  async #hasCompatibleVersion({ name, version }: NewMember): Promise<boolean> {
    if (version === undefined) {
      return true;
    }
    const clusterVersion = await programOf(this.#options).askClusterVersion(this.#addresses);
    if (clusterVersion === undefined) {
      throw new QuorateError('COORDINATOR_UNAVAILABLE', 'no member tells the version of the cluster');
    }
    const problem = versionProblem(version, clusterVersion);
    if (problem !== undefined) {
      this.#runtime.logger.warn({ node: name }, `the new node runs no member of the managed etcd: ${problem.message}`);
    }
    return problem === undefined;
  }

  /** Why the installed etcd must not run as a member of this cluster; undefined if it may. */
  async #installedVersionProblem(): Promise<QuorateError | undefined> {
    const { host, clientPort } = this.#options;
    const others = this.#addresses.filter((address) => address.host !== host || address.port !== clientPort);
    try {
      const program = programOf(this.#options);
      const [installed, reported] = await Promise.all([program.version(), program.askClusterVersion(others)]);
      return versionProblem(installed, reported ?? this.#memberFile.content?.clusterVersion);
    } catch (error) {
      return asQuorateError(error);
    }
  }

  /** Takes a member out for good. @throws QuorateError MEMBER_NOT_FOUND, COORDINATOR_UNAVAILABLE */
  async removeMember(name: string): Promise<void> {
    await this.#retryUntilDone(`cannot remove ${name}`, async () => {
      const found = (await this.#administration.listMembers()).find((member) => member.name === name);
      if (found === undefined) {
        throw new QuorateError('MEMBER_NOT_FOUND', `the managed etcd has no member ${name}`);
      }
      await this.#administration.removeMember(found.ID);
      return { answer: undefined };
    });
    await this.#refreshMembers();
  }

  /** Retries an attempt until it has an answer or the time is up, because etcd refuses changes while members join or have just started. */
  async #retryUntilDone<Answer>(
    failure: string,
    attempt: (isPastHalfTime: () => boolean) => Promise<{ readonly answer: Answer } | undefined>,
  ): Promise<Answer> {
    const { clock, timers } = this.#runtime;
    const endMs = clock.monotonicMs() + memberChangePolling.limitMs;
    const isPastHalfTime = () => clock.monotonicMs() > endMs - memberChangePolling.limitMs / 2;
    for (;;) {
      let cause: unknown;
      try {
        const found = await attempt(isPastHalfTime);
        if (found !== undefined) {
          return found.answer;
        }
      } catch (error) {
        if (error instanceof QuorateError && error.code !== 'COORDINATOR_UNAVAILABLE') {
          throw error;
        }
        cause = error;
      }
      if (clock.monotonicMs() > endMs) {
        throw unavailableError(failure, cause as EtcdError | undefined);
      }
      await timers.sleep(memberChangePolling.tickMs, this.#schedule.signal);
    }
  }

  /** @throws QuorateError MEMBER_EXISTS */
  async #requireNotRunning(member: etcd.Member): Promise<void> {
    if (await this.#isRunning(member)) {
      const message = `${member.name} is a member of the managed etcd and runs, at ${member.clientUrls[0]}`;
      throw new QuorateError('MEMBER_EXISTS', message);
    }
  }

  /**
   * Whether a member runs and knows a leader. etcd would also promote a learner that was lost a moment ago, and with only one other voter, that
   * would cost the cluster its majority.
   */
  async #isFollowingLeader({ id, clientUrl }: StoredEtcdMember): Promise<boolean> {
    const statusRequest = clientUrl === '' ? undefined : this.#administration.status(this.#addressOf(clientUrl));
    const status = await statusRequest?.catch(() => undefined);
    return status?.header?.memberId.toString(16) === id && status.leader !== 0n;
  }

  /** Whether a member runs. The id in the answer is compared, because another member may have taken over its address. */
  async #isRunning({ ID, clientUrls: [clientUrl] }: etcd.Member): Promise<boolean> {
    const statusRequest = clientUrl === undefined ? undefined : this.#administration.status(this.#addressOf(clientUrl));
    return (await statusRequest?.catch(() => undefined))?.header?.memberId === ID;
  }

  #buildInvitation(name: string, peerUrl: string, members: readonly etcd.Member[]): EtcdInvitation {
    const initialCluster = members.flatMap((member) =>
      member.peerUrls.map((url) => `${url === peerUrl ? name : member.name}=${url}`),
    );
    return { initialCluster: initialCluster.join(','), endpoints: this.endpoints() };
  }

  get #maxVoters(): number {
    return this.#options.maxVoters ?? 3;
  }

  get #seating(): Seating {
    const members = this.#memberFile.content?.members ?? [];
    return { members, maxVoters: this.#maxVoters, nodes: this.#options.nodes?.() ?? [] };
  }

  #markRemoved(): void {
    this.#runtime.logger.warn({}, 'this node is no member of the managed etcd any more, and only uses the others');
    this.#process = undefined;
    this.#stuckRounds = undefined;
    this.#loggedDiscardReason = undefined;
    this.#hasDiverged = false;
    const { members = [], begin } = this.#memberFile.content ?? {};
    // Until a node has read the list of members, only its invitation says where they are.
    this.#memberFile.write({ members, removed: true, ...(members.length === 0 && begin && { begin }) });
    this.#addresses = this.#currentAddresses();
  }

  /** Runs one maintenance round, unless the previous one is still running. */
  async #runMaintenance(): Promise<void> {
    if (this.#isMaintaining) {
      return;
    }
    this.#isMaintaining = true;
    try {
      const isAnswered = await this.#refreshMembers();
      if (!isAnswered || this.#memberFile.content?.generation === undefined) {
        await this.#adoptLatestGeneration();
      }
      if (this.#process === undefined) {
        await this.#fillVacancy();
        return await this.#clearBlockingLearner();
      }
      const reason = this.#reasonToReplace;
      if (reason === undefined) {
        await this.#maintainMember();
      } else {
        await this.#discardOwnMember(reason);
      }
    } catch (error) {
      // Errors are normal while there is no majority, or a member has not caught up. The next round tries again.
      this.#runtime.logger.debug({ reason: describeEtcdError(error as EtcdError) }, 'cannot look after etcd now');
    } finally {
      this.#isMaintaining = false;
    }
  }

  async #maintainMember(): Promise<void> {
    const own = this.ownAddress;
    const { leader, header } = await this.#ownStatus(own);
    const isLeader = leader !== 0n && leader === header?.memberId;
    if (isLeader || leader === 0n) {
      await this.#adoptLatestGeneration(header?.clusterId);
    }
    if (this.#process === undefined) {
      return;
    }
    await this.#announceAddress();
    if (leader !== 0n && (await this.#detectDivergence())) {
      this.#hasDiverged = true;
      return await this.#discardOwnMember(divergedReason);
    }
    if (isLeader) {
      await this.#maintainCluster(own);
    }
    if (!this.#ownMember?.learner) {
      await this.#upkeep.takeSnapshotIfDue(own);
    }
  }

  /** Compares this node's member with the others. False in rounds without a comparison, and if the member does not answer. */
  async #detectDivergence(): Promise<boolean> {
    this.#comparisonRounds += 1;
    if (this.#comparisonRounds % roundsPerComparison !== 0 || this.#ownMember?.learner !== false) {
      return false;
    }
    const voters = this.#otherMembers
      .filter(({ learner }) => !learner)
      .map(({ clientUrl }) => this.#addressOf(clientUrl));
    return await hasDiverged(this.#administration, this.ownAddress, voters).catch(() => false);
  }

  async #ownStatus(own: EtcdAddress): Promise<etcd.StatusResponse> {
    try {
      const status = await this.#administration.status(own);
      this.#stuckRounds = undefined;
      return status;
    } catch (error) {
      if (this.#stuckRounds !== undefined) {
        const isStuck = this.#process?.problem === undefined && (await this.#othersHaveLeader());
        this.#stuckRounds = isStuck ? this.#stuckRounds + 1 : 0;
      }
      throw error;
    }
  }

  async #othersHaveLeader(): Promise<boolean> {
    const statusRequest = this.#otherMembers.map(({ clientUrl }) =>
      this.#administration.status(this.#addressOf(clientUrl)),
    );
    const answers = await Promise.allSettled(statusRequest);
    return answers.some(
      (answer) => answer.status === 'fulfilled' && answer.value.leader === answer.value.header?.memberId,
    );
  }

  get #ownMember(): StoredEtcdMember | undefined {
    return this.#memberFile.content?.members.find(({ name }) => name === this.#options.name);
  }

  /** Why the member of this node must begin again without data; undefined if it can continue. */
  get #reasonToReplace(): string | undefined {
    const { host, peerPort } = this.#options;
    if (this.#hasDiverged) {
      return divergedReason;
    }
    if (this.#listsWithoutOwnMember >= maxListsWithoutOwnMember) {
      // Without a majority, its own etcd answers no client, and another cluster sends it no removal.
      return 'the others have founded a cluster without it';
    }
    if ((this.#stuckRounds ?? 0) >= maxStuckRounds) {
      // This happens when a majority from old disk images has forgotten entries that this member has committed.
      return 'it runs, but does not follow the leader';
    }
    const own = this.#ownMember;
    // etcd 3.4 lists a learner whose address is changed as a voter, but never gives it a vote.
    const hasMoved = own?.learner === true && own.peerUrl !== urlOf(host, peerPort);
    return this.#process?.damage?.message ?? (hasMoved ? 'its address has changed' : undefined);
  }

  /** Removes the member of this node, which needs a majority of the others. `#fillVacancy` then starts a new one. */
  async #discardOwnMember(reason: string): Promise<void> {
    // The reason is logged first, because etcd can end on its own removal without answering the request.
    if (reason !== this.#loggedDiscardReason) {
      this.#loggedDiscardReason = reason;
      this.#runtime.logger.warn({ reason }, 'this node gives up its member of the managed etcd');
    }
    if (this.#hasDiverged) {
      // A diverged member with the highest term becomes the leader, and then nothing commits, not even its removal.
      await this.#process?.[Symbol.asyncDispose]();
    }
    await this.#removeOwnMember();
    await this.#process?.[Symbol.asyncDispose]();
    this.#markRemoved();
  }

  /**
   * Removes the member with this node's name, unless it runs on another machine: that one belongs to a successor of this node, or to the
   * original of which this folder is a copy.
   */
  async #removeOwnMember(): Promise<void> {
    const { name, host, clientPort, peerPort } = this.#options;
    const isOwn = (member: etcd.Member) =>
      member.name === name || (member.name === '' && member.peerUrls.includes(urlOf(host, peerPort)));
    const own = (await this.#administration.listMembers()).find(isOwn);
    if (own !== undefined && (own.clientUrls.includes(urlOf(host, clientPort)) || !(await this.#isRunning(own)))) {
      await this.#administration.removeMember(own.ID);
    }
  }

  /** Starts a member on this node when the cluster has fewer than it may have, to restore its fault tolerance. */
  async #fillVacancy(): Promise<void> {
    const members = this.#memberFile.content?.members ?? [];
    const { name, host, peerPort, directory } = this.#options;
    const peerUrl = urlOf(host, peerPort);
    const hasVacancy = hasVacancyFor(name, this.#seating);
    // A node without a process can still be listed, if its folder is an old copy that lacks the member that it has had since.
    // An interrupted attempt leaves a learner without a name.
    const isListed =
      this.#ownMember !== undefined || members.some((member) => member.name === '' && member.peerUrl === peerUrl);
    const mayServe = (hasVacancy || isListed) && (await this.#belongsToCluster());
    this.#vacantRounds = mayServe ? this.#vacantRounds + 1 : 0;
    if (this.#vacantRounds < minVacantRounds || this.#runtime.clock.monotonicMs() < this.#nextVacancyFillAtMs) {
      return;
    }
    if (isListed) {
      return await this.#removeOwnMember();
    }
    const incompatibility = await this.#installedVersionProblem();
    if (incompatibility !== undefined) {
      return this.#postponeVacancyFill(incompatibility);
    }
    const begin = this.#buildInvitation(name, peerUrl, await this.#administration.addLearner(peerUrl));
    this.#isJoining = true;
    try {
      this.#runtime.files.removeSync(dataFolder(directory));
      this.#memberFile.write({ members, begin });
      if (this.#schedule.hasEnded) {
        return;
      }
      this.#process = this.#startProcess();
      const problem = await this.#process.startOutcome;
      if (problem !== undefined && !this.#schedule.hasEnded) {
        await this.#undoVacancyFill(peerUrl, problem);
      }
    } finally {
      this.#isJoining = false;
    }
  }

  /** Creates a vacancy for this node: a learner that runs gets a vote, and one that has never started is removed. */
  async #clearBlockingLearner(): Promise<void> {
    const learner = blockingLearner(this.#options.name, this.#seating);
    const rounds = learner?.id === this.#blockedBy?.id ? (this.#blockedBy?.rounds ?? 0) + 1 : 1;
    this.#blockedBy = learner && { id: learner.id, rounds };
    if (learner === undefined || rounds < this.#maxBlockedRounds) {
      return;
    }
    this.#blockedBy = undefined;
    if (this.#runtime.clock.monotonicMs() < this.#nextVacancyFillAtMs || !(await this.#belongsToCluster())) {
      return;
    }
    const incompatibility = await this.#installedVersionProblem();
    if (incompatibility !== undefined) {
      return this.#postponeVacancyFill(incompatibility);
    }
    if (await this.#isFollowingLeader(learner)) {
      await this.#administration.promote(BigInt(`0x${learner.id}`));
    } else if (learner.name === '') {
      await this.#administration.removeMember(BigInt(`0x${learner.id}`));
      this.#maxBlockedRounds *= 2;
      this.#runtime.logger.warn(
        { peerUrl: learner.peerUrl },
        'removed a member of the managed etcd that has never started',
      );
    }
  }

  /** Whether this node still belongs to the cluster of nodes; false if that cannot be determined now. */
  async #belongsToCluster(): Promise<boolean> {
    try {
      return (await this.#options.belongsToCluster?.()) === true;
    } catch {
      return false;
    }
  }

  #postponeVacancyFill({ code, message, hint }: QuorateError): void {
    this.#runtime.logger.warn({ code, hint }, `cannot run a member of the managed etcd here: ${message}`);
    this.#nextVacancyFillAtMs = this.#runtime.clock.monotonicMs() + vacancyRetryMs;
  }

  async #undoVacancyFill(peerUrl: string, problem: QuorateError): Promise<void> {
    this.#postponeVacancyFill(problem);
    await this.#process?.[Symbol.asyncDispose]();
    this.#process = undefined;
    this.#memberFile.write({ members: this.#memberFile.content?.members ?? [], removed: true });
    const added = (await this.#administration.listMembers()).find(({ peerUrls }) => peerUrls.includes(peerUrl));
    if (added !== undefined) {
      await this.#administration.removeMember(added.ID);
    }
  }

  /** The other members that have started. */
  get #otherMembers(): readonly StoredEtcdMember[] {
    const members = this.#memberFile.content?.members ?? [];
    return members.filter(({ name, clientUrl }) => name !== this.#options.name && clientUrl !== '');
  }

  /**
   * Asks all machines of the cluster for their etcd, and continues with the latest generation; see `generation.ts`.
   * @param ownClusterId of the member of this node, if that answers
   */
  async #adoptLatestGeneration(ownClusterId?: bigint): Promise<void> {
    const known = this.#memberFile.content?.generation ?? 0;
    const found = await this.#findClusters();
    // A recovery by an earlier version has stored no generation.
    const isNewer = ({ generation, clusterId }: EtcdClusterDescription) =>
      generation > known || (generation === known && ownClusterId !== undefined && clusterId !== ownClusterId);
    const hinted = found.length === 0 ? await this.#findHintedClusters() : [];
    // A copy that was recovered elsewhere, as in a drill, must not take over this cluster. It has no member at this node's address.
    const newer =
      found.find(isNewer) ?? hinted.find((cluster) => cluster.generation > known && this.#hasAddressIn(cluster));
    const latest = newer ?? [...found, ...hinted].find(({ generation }) => generation === known);
    if (latest === undefined || this.#schedule.hasEnded || this.#isJoining) {
      return;
    }
    if (newer !== undefined && this.#process !== undefined && !this.#isListedIn(newer)) {
      await this.#process[Symbol.asyncDispose]();
      this.#markRemoved();
    }
    this.#memberFile.setGeneration(latest.generation);
    if (newer !== undefined || ownClusterId === undefined) {
      this.#updateMembers(latest.members);
    }
  }

  #findClusters(): Promise<readonly EtcdClusterDescription[]> {
    const { id: owner, hosts = [] } = this.#options.cluster?.() ?? {};
    const members = new Set([...this.endpoints(), ...this.#otherMembers.map(({ clientUrl }) => clientUrl)]);
    const others = hosts.map((host) => urlOf(host, this.#options.clientPort)).filter((url) => !members.has(url));
    const addressesOf = (urls: Iterable<string>) => [...urls].map((url) => this.#addressOf(url));
    return findClusters(this.#administration, { members: addressesOf(members), others: addressesOf(others), owner });
  }

  #findHintedClusters(): Promise<readonly EtcdClusterDescription[]> {
    const { cluster, hintedHosts, clientPort } = this.#options;
    const urls = (hintedHosts?.() ?? []).map((host) => urlOf(host, clientPort)).filter((url) => URL.canParse(url));
    const others = urls.map((url) => this.#addressOf(url));
    return findClusters(this.#administration, { members: [], others, owner: cluster?.()?.id });
  }

  /** Whether a cluster lists this node's member: by id, or by address if the member has just begun and does not know its id yet. */
  #isListedIn(cluster: EtcdClusterDescription): boolean {
    const own = this.#ownMember;
    return own ? cluster.members.map(toStoredMember).some(({ id }) => id === own.id) : this.#hasAddressIn(cluster);
  }

  #hasAddressIn({ members }: EtcdClusterDescription): boolean {
    const peerUrl = urlOf(this.#options.host, this.#options.peerPort);
    return members.map(toStoredMember).some((member) => member.peerUrl === peerUrl);
  }

  /** Does the maintenance for the whole cluster, which only the node of etcd's leader does. */
  async #maintainCluster(own: EtcdAddress): Promise<void> {
    await this.#promoteLearner().catch(() => {});
    const others = this.#otherMembers.map(({ id, clientUrl, learner }) => ({
      id: BigInt(`0x${id}`),
      address: this.#addressOf(clientUrl),
      learner,
    }));
    await this.#upkeep.freeSpace(own, others);
    const { id: owner } = this.#options.cluster?.() ?? {};
    const stored = await this.#administration.describeCluster(own);
    if (owner !== undefined && stored.owner !== owner) {
      await this.#administration.storeLineage({ generation: stored.generation, owner });
    }
    await this.#removeSurplusMember(own);
  }

  /** Completes the handover of a vote (see `member-seats.ts`), but only while all voters that remain follow the leader. */
  async #removeSurplusMember(own: EtcdAddress): Promise<void> {
    const seating = this.#seating;
    const surplus = surplusMember(seating);
    const rounds = surplus?.id === this.#surplus?.id ? (this.#surplus?.rounds ?? 0) + 1 : 1;
    this.#surplus = surplus && { id: surplus.id, rounds };
    if (surplus === undefined || rounds < minSurplusRounds) {
      return;
    }
    const remaining = seating.members.filter((member) => member !== surplus && !member.learner);
    if ((await Promise.all(remaining.map((member) => this.#isFollowingLeader(member)))).includes(false)) {
      return;
    }
    const successor = remaining.find(({ name }) => !isDrained(name, seating)) ?? remaining[0];
    if (surplus.name !== this.#options.name) {
      await this.#administration.removeMember(BigInt(`0x${surplus.id}`));
      this.#runtime.logger.info({ node: surplus.name }, 'removed a member of the managed etcd that is not needed');
    } else if (successor !== undefined) {
      // Removing the leader would stop etcd until an election has ended. The node of the next leader removes this member.
      await this.#administration.moveLeader(own, BigInt(`0x${successor.id}`));
    }
  }

  /** Reads the list of members. Returns false if no member answers; the stored list then stays. */
  async #refreshMembers(): Promise<boolean> {
    const members = await this.#administration.listMembers().catch(() => undefined);
    if (members !== undefined && !this.#schedule.hasEnded && !this.#isJoining) {
      this.#updateMembers(members);
    }
    return members !== undefined;
  }

  #updateMembers(members: readonly etcd.Member[]): void {
    const known = members.map(toStoredMember);
    this.#memberFile.setMembers(known);
    const { name, host, peerPort } = this.#options;
    const isListed = known.some((member) => member.name === name || member.peerUrl === urlOf(host, peerPort));
    this.#listsWithoutOwnMember = isListed || this.#process === undefined ? 0 : this.#listsWithoutOwnMember + 1;
    const addresses = this.#currentAddresses();
    if (JSON.stringify(addresses) !== JSON.stringify(this.#addresses)) {
      this.#addresses = addresses;
    }
  }

  /**
   * Updates this member's address in the cluster after its node has moved. The request gets through because the member connects to the
   * others.
   */
  async #announceAddress(): Promise<void> {
    const { host, peerPort } = this.#options;
    const own = this.#ownMember;
    if (own !== undefined && own.peerUrl !== urlOf(host, peerPort)) {
      await this.#administration.updatePeerUrl(BigInt(`0x${own.id}`), urlOf(host, peerPort));
    }
  }

  /** Gives the learner a vote if `shouldPromote` says so. Fails until it has caught up. */
  async #promoteLearner(): Promise<void> {
    const seating = this.#seating;
    const learner = seating.members.find((member) => member.learner && member.name !== '');
    if (learner !== undefined && shouldPromote(learner, seating) && (await this.#isFollowingLeader(learner))) {
      await this.#administration.promote(BigInt(`0x${learner.id}`));
    }
  }

  /** The client addresses of the voters, except one that is about to be removed. Learners do not serve clients. */
  #currentAddresses(): readonly EtcdAddress[] {
    const { begin, members = [], removed = false } = this.#memberFile.content ?? {};
    const { host, clientPort, name } = this.#options;
    const surplus = surplusMember(this.#seating);
    const voters = members.filter((member) => member.clientUrl !== '' && !member.learner && member !== surplus);
    const others = voters.filter((member) => member.name !== name).map(({ clientUrl }) => clientUrl);
    const isVoter = voters.length > others.length && !removed;
    const invited = begin !== undefined && 'endpoints' in begin ? begin.endpoints : [];
    const known = [...(isVoter ? [urlOf(host, clientPort)] : []), ...others, ...invited];
    return (known.length === 0 ? [urlOf(host, clientPort)] : known).map((url) => this.#addressOf(url));
  }

  #addressOf(url: string): EtcdAddress {
    return addressOf(url, this.#options);
  }

  /** Stores the version of the cluster, so that the next start can check the installed etcd even if no other member answers. */
  #storeClusterVersion(answer: string): void {
    const version = clusterVersionIn(answer);
    if (version !== undefined && !this.#schedule.hasEnded) {
      this.#memberFile.setClusterVersion(version);
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#schedule[Symbol.dispose]();
    this.#liveness[Symbol.dispose]();
    await this.#process?.[Symbol.asyncDispose]();
    this.#administration[Symbol.dispose]();
  }
}

/** For a new cluster. @throws QuorateError COORDINATOR_UNAVAILABLE if etcd is not installed; FORMAT_VERSION if it is too old */
export async function requireEtcd(): Promise<void> {
  const problem = versionProblem(await installedEtcdVersion(), undefined);
  if (problem !== undefined) {
    throw problem;
  }
}

/** @throws QuorateError MEMBER_EXISTS if another member has a leader */
async function requireNoMajority(
  options: ManagedEtcdOptions,
  members: readonly Pick<StoredEtcdMember, 'name' | 'clientUrl'>[],
  runtime: Runtime,
): Promise<void> {
  using administration = programOf(options).createAdminClient(() => [], runtime);
  for (const { clientUrl, name } of members.filter((member) => member.clientUrl !== '')) {
    const status = await administration.status(addressOf(clientUrl, options)).catch(() => undefined);
    if (status !== undefined && status.leader !== 0n) {
      throw new QuorateError('MEMBER_EXISTS', `${name} still answers, and knows a leader of the managed etcd`, {
        hint: 'Nothing is lost. Let lost nodes join again.',
      });
    }
  }
}

/** Stores how a member without data begins. Returns whether its node cannot start without it. @throws QuorateError MEMBER_NOT_FOUND */
function prepareMemberFolder({ directory, begin }: ManagedEtcdOptions, file: MemberFile, runtime: Runtime): boolean {
  runtime.files.makeDirectorySync(directory);
  const { removed = false, begin: earlier, members = [] } = file.content ?? {};
  const joinsAgain = removed && begin !== undefined && 'initialCluster' in begin;
  if (joinsAgain) {
    runtime.files.removeSync(dataFolder(directory));
  }
  if ((removed && !joinsAgain) || hasData(directory, runtime)) {
    return false;
  }
  const first = begin ?? earlier;
  if (first === undefined) {
    throw dataMissingError(directory);
  }
  if (begin === undefined && 'initialCluster' in first && members.length > 0) {
    // The node has stopped while it filled a vacancy. That invitation may no longer hold, so maintenance begins again.
    file.write({ members, removed: true });
    return false;
  }
  const isMember = 'found' in first || first.initialCluster !== '';
  file.write({ members: [], begin: first, ...(!isMember && { removed: true }) });
  return isMember;
}

/** Whether etcd has data in a folder. If so, it ignores the flags that say how to found or join a cluster. */
function hasData(directory: string, { files }: Runtime): boolean {
  return files.listSync(path.join(dataFolder(directory), 'member', 'wal')).some((name) => name.endsWith('.wal'));
}

function unavailableError(what: string, cause: EtcdError | undefined): QuorateError {
  const reason = cause === undefined ? 'the members are not ready' : describeEtcdError(cause);
  return new QuorateError('COORDINATOR_UNAVAILABLE', `${what}: ${reason}`, {
    cause,
    hint: 'A majority of the members must run, and all of them for a change.',
  });
}
