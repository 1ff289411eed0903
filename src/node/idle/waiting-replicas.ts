import { checkedVersions, type Database } from '../../database/interface.ts';
import type { QuorateError } from '../../errors/interface.ts';
import type { WaitingReplica } from '../../proto/interface.ts';
import type { AttachedReplica } from '../../replication/interface.ts';
import type { DatabaseState } from '../databases/database-state.ts';
import type { IdleDatabase } from './idle-database.ts';

/** Maximum number of replicas that wait. Further ones need a stream of their own, whose number is limited, too. */
export const maxWaitingReplicas = 200_000;

interface FollowedDatabase {
  readonly name: string;
  readonly state: DatabaseState;
  readonly opened: Database | undefined;
  readonly idle: IdleDatabase | undefined;
  /** Tells an open database which replicas it can count on. */
  countReplicas(): void;
}

export interface Waiter {
  readonly replica: WaitingReplica;
  readonly address: string;
  readonly isNode: boolean;
  readonly sinceMs: number;
  /** Called once: the replica should connect, and no longer waits. */
  readonly onChanged: () => void;
}

/** Replicas on other nodes that have everything and wait for changes without a stream of their own. */
export class WaitingReplicas {
  readonly #find: (database: string) => FollowedDatabase | undefined;
  /** By database. */
  readonly #waiters = new Map<string, Set<Waiter>>();
  #count = 0;
  /** Databases whose writers report changes here. */
  readonly #followed = new WeakSet<Database>();
  /** Functions that end the streams of other nodes. */
  readonly #streams = new Set<(reason: QuorateError) => void>();

  constructor(find: (database: string) => FollowedDatabase | undefined) {
    this.#find = find;
  }

  get size(): number {
    return this.#count;
  }

  /** Registers the stream of another node, and returns a function that removes it. @param end called when this node stops */
  join(end: (reason: QuorateError) => void): () => void {
    this.#streams.add(end);
    return () => this.#streams.delete(end);
  }

  endStreams(reason: QuorateError): void {
    for (const end of this.#streams) {
      end(reason);
    }
  }

  /** Returns a function that ends the waiting. */
  add(waiter: Waiter): () => void {
    const { database } = waiter.replica;
    const waiters = this.#waiters.get(database) ?? new Set();
    this.#waiters.set(database, waiters.add(waiter));
    this.#count += 1;
    this.#find(database)?.countReplicas();
    if (this.#count > maxWaitingReplicas) {
      this.#call(waiter);
    } else {
      this.check(database);
    }
    return () => void this.#remove(waiter);
  }

  #remove(waiter: Waiter): boolean {
    const { database } = waiter.replica;
    const waiters = this.#waiters.get(database);
    const isFound = waiters?.delete(waiter) === true;
    this.#count -= Number(isFound);
    if (waiters?.size === 0) {
      this.#waiters.delete(database);
    }
    if (isFound) {
      this.#find(database)?.countReplicas();
    }
    return isFound;
  }

  #call(waiter: Waiter): void {
    if (this.#remove(waiter)) {
      waiter.onChanged();
    }
  }

  /** Lets the replicas of a database connect: a client is about to write, and may need their acknowledgements. */
  callAll(database: string): void {
    for (const waiter of this.#waiters.get(database) ?? []) {
      this.#call(waiter);
    }
  }

  /** Call this when a database was opened, has failed, or is gone. */
  check(name: string): void {
    const waiters = this.#waiters.get(name);
    if (waiters === undefined) {
      return;
    }
    const database = this.#find(name);
    this.#follow(database?.opened);
    for (const waiter of waiters) {
      const { replicaId, versions } = waiter.replica;
      database?.opened?.knownReplicas.noteVersions(replicaId, checkedVersions(versions));
      if (isOutdated(waiter.replica, database)) {
        this.#call(waiter);
      }
    }
  }

  /** The subscription ends with the database. */
  #follow(opened: Database | undefined): void {
    if (opened !== undefined && !this.#followed.has(opened)) {
      this.#followed.add(opened);
      opened.source.subscribe(() => this.check(opened.name), false);
    }
  }

  /** The waiting replicas of a database, for status. */
  of(database: string): AttachedReplica[] {
    return [...(this.#waiters.get(database) ?? [])].map(({ replica, address, isNode, sinceMs }) => {
      const { replicaId, replicaName, httpUrl, txId } = replica;
      const positions = { sentTxId: txId, durableTxId: txId, appliedTxId: txId };
      const versions = checkedVersions(replica.versions);
      return { replicaId, replicaName, httpUrl, address, isNode, versions, ...positions, acknowledgedAtMs: sinceMs };
    });
  }
}

/** Whether a replica needs a stream of its own, also to learn why it cannot have one. */
function isOutdated({ txId, term, databaseId }: WaitingReplica, database: FollowedDatabase | undefined): boolean {
  const { state, opened, idle } = database ?? {};
  if (state === 'opening' || state === 'importing') {
    // It is compared when it is open.
    return false;
  }
  const known = opened ?? idle;
  if (known === undefined) {
    return true;
  }
  // A delayed replica has more than it shows.
  const last = opened?.shownPosition(opened.positions().tip) ?? idle?.shown;
  const isSame = last?.txId === txId && last.term === term;
  const isAwaited = opened?.source.asksForAcks() === true;
  return !isSame || isAwaited || Buffer.compare(databaseId, known.databaseId ?? new Uint8Array()) !== 0;
}
