/**
 * The upstream's side of the AwaitChanges stream; `upstream-changes.ts` has the replica's side. A replica that has caught up ends its
 * replication stream and waits here, so that both databases can be closed. It is woken when its position is outdated or a write needs its
 * acknowledgement.
 */
import type { GroupConfig, Membership } from '../../../cluster/interface.ts';
import { type Database, type Position, replicaIdOf, sanitizeVersions } from '../../../database/interface.ts';
import type { QuorateError } from '../../../errors/interface.ts';
import type { WaitingReplica } from '../../../proto/interface.ts';
import type { AttachedReplica } from '../../../replication/interface.ts';
import { Schedule, type Timers, unpooledCopy } from '../../../runtime/interface.ts';
import type { DatabaseState } from '../../basics/settings/database-state.ts';
import type { IdleDatabase } from './idle-database.ts';

/** Maximum number of replicas that wait. Further ones need a stream of their own, whose number is limited, too. */
export const maxWaitingReplicas = 200_000;

/** Interval in milliseconds for checking the leases of primaries that have waiting replicas outside their group. */
const leaseCheckMs = 500;

interface FollowedDatabase {
  readonly name: string;
  readonly state: DatabaseState;
  readonly openDatabase: Database | undefined;
  readonly idleSummary: IdleDatabase | undefined;
  /** Tells an open database which replicas it can count on. */
  reportConnectedReplicas(): void;
}

/** A replica on another node that waits here, with the functions that notify it. */
export interface Waiter {
  readonly replica: WaitingReplica;
  readonly address: string;
  /** Whether it has logged in as a node of the same cluster. */
  readonly isNode: boolean;
  readonly sinceMs: number;
  /** Called once: the replica should connect, and no longer waits. */
  readonly onChanged: () => void;
  /** Called instead, at most once, if the replica has `mayDefer` and no write needs it. It continues to wait. */
  readonly onOutdated: () => void;
}

interface WaitingReplicasOptions {
  readonly timers: Timers;
  readonly find: (database: string) => FollowedDatabase | undefined;
  /** The group of a database that this node lacks, and is going to copy or restore. */
  readonly missingGroup?: (database: string) => GroupConfig | undefined;
  /** Undefined for a database without a group. */
  readonly membership: (database: string) => Pick<Membership, 'config' | 'isLeading'> | undefined;
}

/** Replicas on other nodes that have caught up, and wait for changes without a stream of their own. */
export class WaitingReplicas {
  readonly #findDatabase: (database: string) => FollowedDatabase | undefined;
  /** By database. */
  readonly #waiters = new Map<string, Set<Waiter>>();
  #waiterCount = 0;
  readonly #membership: WaitingReplicasOptions['membership'];
  readonly #missingGroup: WaitingReplicasOptions['missingGroup'];
  readonly #schedule: Schedule;
  /** Waiters that were told that they are outdated, with the last transaction of this log that they are known to have. */
  readonly #deferredTxIds = new WeakMap<Waiter, number>();
  /**
   * Waiters for a database whose primary is here, that are not members of its group. Unlike members, they cannot see that the lease of the
   * primary has expired.
   */
  readonly #waitersOutsideGroup = new Set<Waiter>();
  /** Open databases whose changes this object has subscribed to. */
  readonly #subscribed = new WeakSet<Database>();
  /** Functions that end the streams of other nodes. */
  readonly #streamEnders = new Set<(reason: QuorateError) => void>();

  constructor({ timers, find, missingGroup, membership }: WaitingReplicasOptions) {
    this.#missingGroup = missingGroup;
    this.#membership = membership;
    this.#schedule = new Schedule(timers);
    this.#findDatabase = find;
  }

  get size(): number {
    return this.#waiterCount;
  }

  /** Registers the stream of another node, and returns a function that removes it. @param end called when this node stops */
  addStream(end: (reason: QuorateError) => void): () => void {
    this.#streamEnders.add(end);
    return () => this.#streamEnders.delete(end);
  }

  endStreams(reason: QuorateError): void {
    for (const end of this.#streamEnders) {
      end(reason);
    }
  }

  /** Returns a function that ends the waiting. */
  add({ replica, ...rest }: Waiter): () => void {
    // Each idle database has waiters for as long as it stays idle.
    const waiter = { ...rest, replica: { ...replica, databaseId: unpooledCopy(replica.databaseId) } };
    const { database } = replica;
    const waiters = this.#waiters.get(database) ?? new Set();
    this.#waiters.set(database, waiters.add(waiter));
    this.#waiterCount += 1;
    const followed = this.#findDatabase(database);
    this.#subscribe(followed?.openDatabase);
    recordVersions(waiter.replica, followed);
    if (this.#waiterCount > maxWaitingReplicas) {
      this.#wake(waiter);
    } else if (isOutdated(waiter.replica, followed) && !this.#waitsForCopy(waiter)) {
      this.#wakeOrDefer(waiter);
    } else {
      this.#watchLease(waiter, followed);
    }
    followed?.reportConnectedReplicas();
    return () => void this.#remove(waiter);
  }

  /**
   * Whether a member waits for a database that this node is going to copy, as when it has replaced a lost node at the same address. That
   * member would open all its idle copies at once, only to be refused. `recheckWaiters` wakes it when the database is here, and the
   * coordinator shows it any other primary.
   */
  #waitsForCopy({ replica: { database, replicaId } }: Waiter): boolean {
    const members = this.#missingGroup?.(database)?.members ?? [];
    return members.some(({ nodeId }) => replicaIdOf(nodeId, database) === replicaId);
  }

  #watchLease(waiter: Waiter, database: FollowedDatabase | undefined): void {
    const { database: name, replicaId } = waiter.replica;
    const { config, isLeading = false } = this.#membership(name) ?? {};
    const isPrimary = isLeading || (database?.openDatabase ?? database?.idleSummary)?.settings.role === 'primary';
    const isMember = config?.members.some(({ nodeId }) => replicaIdOf(nodeId, name) === replicaId);
    if (isPrimary && isMember === false && !this.#deferredTxIds.has(waiter)) {
      this.#waitersOutsideGroup.add(waiter);
      this.#schedule.every(leaseCheckMs, () => this.#checkLeases());
    }
  }

  /** Returns whether to check again. */
  #checkLeases(): boolean {
    for (const waiter of this.#waitersOutsideGroup) {
      if (this.#membership(waiter.replica.database)?.isLeading !== true) {
        this.#waitersOutsideGroup.delete(waiter);
        this.#wakeOrDefer(waiter);
      }
    }
    return this.#waitersOutsideGroup.size > 0;
  }

  /**
   * Tells an outdated replica to catch up when its node has time. It is woken at once instead if it cannot defer, a write waits for it, or
   * it is not a copy of this database.
   */
  #wakeOrDefer(waiter: Waiter): void {
    const { replica } = waiter;
    const database = this.#findDatabase(replica.database);
    const last = lastPosition(database);
    const isAwaitedByWrite = database?.openDatabase?.source.awaitedAcks() !== undefined;
    if (replica.mayDefer !== true || isAwaitedByWrite || last === undefined || !hasSameDatabaseId(replica, database)) {
      this.#wake(waiter);
      return;
    }
    const isPrefix = replica.term === last.term && replica.txId <= last.txId;
    this.#deferredTxIds.set(waiter, isPrefix ? replica.txId : 0);
    waiter.onOutdated();
  }

  #remove(waiter: Waiter): boolean {
    const { database } = waiter.replica;
    const waiters = this.#waiters.get(database);
    const isFound = waiters?.delete(waiter) === true;
    this.#waiterCount -= Number(isFound);
    this.#waitersOutsideGroup.delete(waiter);
    if (waiters?.size === 0) {
      this.#waiters.delete(database);
    }
    if (isFound) {
      this.#findDatabase(database)?.reportConnectedReplicas();
    }
    return isFound;
  }

  #wake(waiter: Waiter): void {
    if (this.#remove(waiter)) {
      waiter.onChanged();
    }
  }

  /** Lets the replicas of a database connect: a client is about to write, and may need their acknowledgements. */
  wakeAll(database: string): void {
    for (const waiter of this.#waiters.get(database) ?? []) {
      this.#wake(waiter);
    }
  }

  /** Call this when a database was opened, has failed, or is gone. */
  recheckWaiters(name: string): void {
    const waiters = this.#waiters.get(name);
    if (waiters === undefined) {
      return;
    }
    const database = this.#findDatabase(name);
    this.#subscribe(database?.openDatabase);
    for (const waiter of waiters) {
      recordVersions(waiter.replica, database);
      if (!isOutdated(waiter.replica, database)) {
        this.#watchLease(waiter, database);
      } else if (!this.#deferredTxIds.has(waiter) || database?.idleSummary === undefined) {
        this.#wake(waiter);
      }
    }
  }

  /** Subscribes to the changes of a database once. The subscription ends when the database is closed. */
  #subscribe(opened: Database | undefined): void {
    if (opened !== undefined && !this.#subscribed.has(opened)) {
      this.#subscribed.add(opened);
      // This listener reads no records, so new ones need not be kept in memory for it.
      opened.source.subscribe(() => this.recheckWaiters(opened.name), { readsAtOnce: false });
    }
  }

  /** The waiting replicas of a database, for status. */
  attachedReplicasOf(database: string): AttachedReplica[] {
    return [...(this.#waiters.get(database) ?? [])].map((waiter) => {
      const { replica, address, isNode, sinceMs } = waiter;
      const { replicaId, replicaName, httpUrl } = replica;
      const txId = this.#deferredTxIds.get(waiter) ?? replica.txId;
      const positions = { sentTxId: txId, durableTxId: txId, appliedTxId: txId };
      const versions = sanitizeVersions(replica.versions);
      return { replicaId, replicaName, httpUrl, address, isNode, versions, ...positions, acknowledgedAtMs: sinceMs };
    });
  }
}

function recordVersions({ replicaId, versions }: WaitingReplica, database: FollowedDatabase | undefined): void {
  database?.openDatabase?.knownReplicas.updateVersions(replicaId, sanitizeVersions(versions));
}

/** The end of the log; undefined if the database is neither open nor idle. */
function lastPosition(database: FollowedDatabase | undefined): Position | undefined {
  const { openDatabase, idleSummary } = database ?? {};
  // Use the end of the log, not the applied position: a delayed replica has logged more than it has applied.
  return openDatabase?.visiblePosition(openDatabase.positions().tip) ?? idleSummary?.shown;
}

function hasSameDatabaseId({ databaseId }: WaitingReplica, database: FollowedDatabase | undefined): boolean {
  return (
    Buffer.compare(databaseId, (database?.openDatabase ?? database?.idleSummary)?.databaseId ?? new Uint8Array()) === 0
  );
}

/**
 * Whether a replica must open a stream of its own: to get transactions, to acknowledge writes, or to receive the error that explains why it
 * cannot follow.
 */
function isOutdated(replica: WaitingReplica, database: FollowedDatabase | undefined): boolean {
  if (database?.state === 'opening' || database?.state === 'importing') {
    // `recheckWaiters` compares the positions once the database is open.
    return false;
  }
  const last = lastPosition(database);
  const isAtSamePosition = last?.txId === replica.txId && last.term === replica.term;
  const needsAcks = database?.openDatabase?.source.requiresAcks() === true;
  return !isAtSamePosition || needsAcks || !hasSameDatabaseId(replica, database);
}
