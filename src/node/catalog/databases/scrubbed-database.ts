/** Connects a database of this node to the background comparison of replicas. */
import type { Database, DatabaseSettings } from '../../../database/interface.ts';
import type { ComparedNode } from '../../../grpc-client/interface.ts';
import { holdsInTime } from '../../../runtime/interface.ts';
import type { IdleDatabase } from '../idle/idle-database.ts';
import type { NodeServices } from '../services/node-services.ts';
import { type ComparedDatabase, LocalComparedNode } from '../upstream/local-compared-node.ts';
import type { CompletedScrub, ScrubbedReplica } from '../upstream/scrubber.ts';
import type { DatabaseFollower } from './following.ts';

/** How long a replica that was opened for a comparison may take to follow its upstream, and how often that is checked, in milliseconds. */
const followPolling = { limitMs: 10_000, tickMs: 50 };

interface ScrubSubject extends ComparedDatabase {
  readonly openDatabase: Database | undefined;
  readonly idleSummary: IdleDatabase | undefined;
  readonly sizeBytes: number;
  readonly following: Pick<DatabaseFollower, 'continuousReplicator'>;
  /** Stores the last scrub of an idle database. */
  saveScrub(scrub: CompletedScrub): void;
}

/** Whether a database is a replica that can be compared in the background. */
export function isScrubbed({ idleSummary, openDatabase, following }: ScrubSubject): boolean {
  const { role, replication, group } = (openDatabase ?? idleSummary)?.settings ?? {};
  // Scrubbing needs both nodes at the same transaction, so a delayed replica would keep the upstream's snapshot pinned for hours.
  if (role !== 'replica' || replication?.delayMs !== undefined || replication?.snapshotSchedule !== undefined) {
    return false;
  }
  if (openDatabase !== undefined) {
    return following.continuousReplicator !== undefined;
  }
  return group !== undefined || (replication?.enabled === true && replication.upstream !== undefined);
}

/** A database as its scrubber sees it, whether it is open or idle. */
export class ScrubbedDatabase implements ScrubbedReplica {
  readonly name: string;
  readonly localNode: ComparedNode;
  readonly #database: ScrubSubject;
  readonly #services: NodeServices;

  constructor(database: ScrubSubject, services: NodeServices) {
    this.name = database.name;
    this.localNode = new LocalComparedNode(database, services.upstreams, 'own-routine');
    this.#database = database;
    this.#services = services;
  }

  get isOpen(): boolean {
    return this.#database.openDatabase !== undefined;
  }

  get appliedTxId(): number {
    const { openDatabase, idleSummary } = this.#database;
    return (openDatabase?.positions() ?? idleSummary?.positions)?.applied ?? 0;
  }

  get sizeBytes(): number {
    return this.#database.sizeBytes;
  }

  get isFollowing(): boolean {
    return isScrubbed(this.#database) && (this.#reachesUpstream || this.#otherMembers().length > 0);
  }

  /** A replica that waits for changes without a stream has the state `idle`, and gives a reason if it is outdated or disconnected. */
  get #reachesUpstream(): boolean {
    const { state, reason } = this.#database.replicatorStatus ?? {};
    return state === 'streaming' || (state === 'idle' && reason === '');
  }

  /** An idle group elects a primary only on its next use, so until then its members are compared with each other. */
  #otherMembers(): ReturnType<NodeServices['otherMembers']> {
    return this.isOpen ? [] : this.#services.otherMembers(this.name);
  }

  get isCaughtUp(): boolean {
    const replicator = this.#database.following.continuousReplicator;
    return replicator === undefined || replicator.isCaughtUp || replicator.status().state === 'idle';
  }

  get isDifferenceOpen(): boolean {
    return this.#database.openDatabase?.differences.ownReport !== undefined;
  }

  get replication(): object | undefined {
    return this.#database.following.continuousReplicator;
  }

  withUpstream<T>(action: (upstream: ComparedNode) => Promise<T>): Promise<T> {
    const { upstreams, runtime } = this.#services;
    const { openDatabase, idleSummary } = this.#database;
    const members = this.#reachesUpstream ? [] : this.#otherMembers();
    const member = members[Math.floor(runtime.random.next() * members.length)];
    const settings = (openDatabase ?? idleSummary)?.settings as DatabaseSettings;
    const upstream = member?.upstream ?? settings.replication.upstream;
    const replica = { name: this.name, settings: { ...settings, replication: { ...settings.replication, upstream } } };
    return upstreams.use(replica, (client, name) => action(client.verification.database(name)));
  }

  async open(): Promise<void> {
    if (!this.isOpen) {
      await this.#database.wake();
      await holdsInTime(this.#services.runtime, followPolling, () => this.#reachesUpstream);
    }
  }

  onDifference(message: string): void {
    this.#database.openDatabase?.recordComparison(message);
  }

  onEqual(scrub: CompletedScrub): void {
    this.#database.openDatabase?.recordComparison(undefined);
    this.#database.saveScrub(scrub);
  }
}
