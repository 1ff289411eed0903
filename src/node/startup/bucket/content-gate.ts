/**
 * Makes requests wait until a database is there. A restore passes through old states, and a folder that was kept may be hours behind the
 * bucket, so a node serves a database only after it has once led it, or has caught up with its primary. That ends when another node leads
 * it whom this one cannot follow.
 */
import { countsForAcks, countsInQuorumSize, type GroupConfig, mayLeadFromBucket } from '../../../cluster/interface.ts';
import { type Database, outdatedCopyError, unreachableInstancesHint } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import { Schedule } from '../../../runtime/interface.ts';
import { hexDatabaseId } from '../../basics/group-config/group-changes.ts';
import { systemDatabaseName } from '../../basics/settings/database-names.ts';
import type { ManagedDatabase } from '../../catalog/databases/managed-database.ts';
import type { BucketContext } from './bucket-context.ts';
import type { Predecessor } from './predecessor.ts';
import type { PrimaryContact } from './primary-contact.ts';
import type { Successor } from './successor.ts';

/** Milliseconds between two looks at a database that a request waits for. */
const pollMs = 10;

/** Maximum number of waiting requests; more fail at once. */
const maxWaiting = 10_000;

interface ContentWait {
  /** Milliseconds until the wait fails. */
  readonly limitMs: number;
  /** Whether the time stands still while the database is being downloaded or copied. Default: false. */
  readonly outlastsCopy?: boolean;
}

/** What tells the gate that another node has the databases. */
interface Succession {
  readonly contact: PrimaryContact;
  readonly predecessor: Pick<Predecessor, 'isReplaced'>;
  readonly successor: Pick<Successor, 'isRestoring' | 'obstacle'>;
}

/** See the top of this file. */
export class ContentGate implements Disposable {
  readonly #context: BucketContext;
  readonly #succession: Succession;
  readonly #schedule: Schedule;
  /** The id that each database had when it was found to be current. A restore that replaces it gives it another one. */
  readonly #servedIds = new WeakMap<ManagedDatabase, string>();
  /** The databases with a copy at the start. If no primary can be found, a voter still lets them be read, like any replica. */
  readonly #kept: WeakSet<ManagedDatabase>;
  /** The last transaction that a replica has first heard of from its primary. */
  readonly #wantedTxIds = new WeakMap<ManagedDatabase, number>();
  /** The databases that were served, until they are current again. */
  readonly #outdated = new WeakSet<ManagedDatabase>();
  /** The open databases whose reset was noticed. */
  readonly #resets = new WeakSet<Database>();
  /** Whether any was ever outdated. Requests wait on a node that is starting, but not on one that was replaced. */
  #wasOutdated = false;
  #waitingCount = 0;

  constructor(context: BucketContext, succession: Succession) {
    const hasContent = (managed: ManagedDatabase) =>
      managed.databaseId !== undefined && managed.specification.isInGroup;
    this.#context = context;
    this.#succession = succession;
    this.#schedule = new Schedule(context.runtime.timers);
    this.#kept = new WeakSet(context.databases.list().filter(hasContent));
  }

  /** Opens or closes the gate of a database according to its state, and returns whether a request need not wait. */
  isOpen(name: string): boolean {
    const { databases, coordination } = this.#context;
    const managed = databases.find(name);
    const { config } = coordination.map.group(name);
    if (config === undefined || config.deleted || managed?.state === 'unloaded' || managed?.state === 'failed') {
      // The request itself reports what is wrong.
      return true;
    }
    if (managed === undefined) {
      return false;
    }
    this.#forgetIfReset(managed);
    if (this.#isLedOutOfReach(name)) {
      this.#close(managed);
    } else if (this.#servedIds.get(managed) !== config.databaseId && this.#isCurrent(managed, config)) {
      this.#open(managed, config);
    }
    return this.#servedIds.get(managed) === config.databaseId;
  }

  /** A database whose application file was set aside keeps its id and its vote, but must catch up like a new one. */
  #forgetIfReset(managed: ManagedDatabase): void {
    const { openDatabase } = managed;
    if (openDatabase?.wasReset && !this.#resets.has(openDatabase)) {
      this.#resets.add(openDatabase);
      this.#servedIds.delete(managed);
      this.#wantedTxIds.delete(managed);
      this.#kept.delete(managed);
    }
  }

  /** Whether another node leads a database, or may do so at any moment, and this one would not get its writes. */
  #isLedOutOfReach(name: string): boolean {
    const { memberships } = this.#context;
    return this.isNodeReplaced ? memberships.get(name)?.isLeading !== true : this.#succession.contact.isCutOff(name);
  }

  /** Whether that holds for the users, and so for all databases that this node does not lead. */
  get isNodeReplaced(): boolean {
    const { predecessor, contact } = this.#succession;
    return predecessor.isReplaced || contact.isCutOff(systemDatabaseName);
  }

  #open(managed: ManagedDatabase, { databaseId }: GroupConfig): void {
    this.#servedIds.set(managed, databaseId);
    this.#wantedTxIds.delete(managed);
    this.#outdated.delete(managed);
    managed.openDatabase?.markCurrent();
  }

  #close(managed: ManagedDatabase): void {
    this.#kept.delete(managed);
    if (this.#servedIds.delete(managed)) {
      this.#wasOutdated = true;
      this.#outdated.add(managed);
      managed.openDatabase?.markOutdated();
    }
  }

  /** An application reads its files without asking the gate, so call this regularly. Returns whether a database is outdated. */
  refresh(name: string): boolean {
    const managed = this.#context.databases.find(name);
    const isOutdated = !this.isOpen(name) && managed !== undefined && this.#outdated.has(managed);
    if (isOutdated) {
      // A database that was opened again has lost its mark.
      managed.openDatabase?.markOutdated();
    }
    return isOutdated;
  }

  /** The error for requests that need not wait, because this node has been replaced; undefined if it has not. */
  refusal(name: string): QuorateError | undefined {
    return this.#wasOutdated && this.#isLedOutOfReach(name) ? outdatedCopyError() : undefined;
  }

  #isCurrent(managed: ManagedDatabase, config: GroupConfig): boolean {
    const { openDatabase, replicatorStatus, specification } = managed;
    if (!specification.isInGroup || hexDatabaseId(managed) !== config.databaseId) {
      return false;
    }
    // Only a member that has caught up gets a vote from another primary, whose database may be idle now.
    const hasCaughtUp = this.#isVoter(config) && openDatabase?.wasReset !== true;
    if (hasCaughtUp && this.#context.memberships.get(managed.name)?.primary?.isSelf === false) {
      return true;
    }
    if (openDatabase === undefined) {
      return managed.keepsTerm;
    }
    const { applied } = openDatabase.positions();
    if (replicatorStatus?.state === 'streaming' && applied > 0 && !this.#wantedTxIds.has(managed)) {
      this.#wantedTxIds.set(managed, applied + replicatorStatus.lagTransactions);
    }
    return openDatabase.leadership.isLeaseValid() || applied >= (this.#wantedTxIds.get(managed) ?? Infinity);
  }

  #isVoter({ members }: GroupConfig): boolean {
    return members.some((member) => member.nodeId === this.#context.identity.nodeId && countsForAcks(member));
  }

  /** Restores or copies a database ahead of the others, and waits for it. @throws QuorateError UNAVAILABLE with the reason; OVERLOADED */
  async wait(name: string, options: ContentWait): Promise<void> {
    if (this.#waitingCount >= maxWaiting) {
      throw new QuorateError('OVERLOADED', `${maxWaiting} requests wait for databases that are being restored`);
    }
    this.#waitingCount += 1;
    try {
      await this.#wait(name, options);
    } finally {
      this.#waitingCount -= 1;
    }
  }

  async #wait(name: string, { limitMs, outlastsCopy = false }: ContentWait): Promise<void> {
    const { runtime, databases, memberships, prioritize, refusalOf } = this.#context;
    let waitedMs = 0;
    while (!this.isOpen(name)) {
      const sinceMs = runtime.clock.monotonicMs();
      const refusal = refusalOf(name) ?? this.refusal(name);
      if (refusal !== undefined) {
        throw refusal;
      }
      prioritize(name);
      const managed = databases.findAndWake(name);
      memberships.get(name)?.requestPrimary();
      const isMakingProgress = isCopying(managed) || this.#succession.successor.isRestoring;
      if (waitedMs >= limitMs || !(await this.#schedule.pause(pollMs))) {
        return this.#giveUp(name, managed);
      }
      // The pauses between failed restores add up, so that the wait ends although each attempt looks like progress.
      waitedMs += outlastsCopy && isMakingProgress ? 0 : runtime.clock.monotonicMs() - sinceMs;
    }
  }

  #giveUp(name: string, managed: ManagedDatabase | undefined): void {
    const { config } = this.#context.coordination.map.group(name);
    const isKept = managed !== undefined && this.#kept.has(managed) && !isCopying(managed);
    if (!isKept || config === undefined || !this.#isVoter(config) || hexDatabaseId(managed) !== config.databaseId) {
      const { reason, hint } = this.#obstacleOf(name);
      throw new QuorateError('UNAVAILABLE', `database ${name} is not on this node yet: ${reason}`, { hint });
    }
    this.#open(managed, config);
  }

  #obstacleOf(name: string): { readonly reason: string; readonly hint: string } {
    const { databases, memberships, coordination, coordinator } = this.#context;
    const managed = databases.find(name);
    const { primary, lastDecision } = memberships.get(name) ?? {};
    const { config } = coordination.map.group(name);
    const { obstacle, isRestoring } = this.#succession.successor;
    const failure = coordinator.lastFailure ?? (primary?.isSelf === false ? obstacle : undefined);
    if (failure !== undefined) {
      return { reason: failure.message, hint: failure.hint ?? 'Try again in a moment.' };
    }
    if (isCopying(managed) || isRestoring || config === undefined || managed === undefined) {
      return { reason: 'it is being restored', hint: 'Try again in a moment.' };
    }
    if (primary?.isSelf === false) {
      const { name: primaryName, host, port } = primary.member;
      const detail = managed.replicatorStatus?.lastError?.message ?? 'it accepts no connections';
      return {
        reason: `${primaryName} holds the lease, and cannot be followed at ${host}:${port}: ${detail}`,
        hint: `This node takes over when that one stops or hands over, which earlier versions do not. ${unreachableInstancesHint}`,
      };
    }
    return (
      lostVotersObstacle(config) ?? {
        reason: lastDecision?.refusal?.message ?? 'it has no primary',
        hint: 'Try again in a moment. If its backup is damaged, see "After a disaster" in docs/bucket.md.',
      }
    );
  }

  /** Whether the node is stopping, so that no wait lasts. */
  get hasEnded(): boolean {
    return this.#schedule.hasEnded;
  }

  /** Waits for a time, unless the node stops. */
  async pause(delayMs: number): Promise<void> {
    await this.#schedule.pause(delayMs);
  }

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
  }
}

function isCopying(managed: ManagedDatabase | undefined): boolean {
  const state = managed?.replicatorStatus?.state;
  return (
    managed?.backup.bucket.isCatchingUp === true ||
    state === 'copying' ||
    state === 'installing' ||
    state === 'streaming'
  );
}

function lostVotersObstacle(config: GroupConfig): { readonly reason: string; readonly hint: string } | undefined {
  const voters = config.members.filter(countsInQuorumSize).map(({ name }) => name);
  return mayLeadFromBucket(config)
    ? undefined
    : {
        reason: `the bucket may lack writes that only ${voters.join(' and ')} acknowledged`,
        hint: 'Start one of them with its folder. Only if they are lost for good, start once with --bucket-recover.',
      };
}
