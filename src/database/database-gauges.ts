import type { DatabaseFiles } from './database-files.ts';
import type { ReplicaHolds } from './export/replica-holds.ts';
import type { DatabaseSource } from './export/replication-source.ts';
import type { SnapshotStore } from './snapshots/snapshot-store.ts';
import type { ConsumerHold, ConsumerReport, ReplicaHold, StorageReport } from './types.ts';
import type { Verifications } from './verify/verifications.ts';
import type { SharedPositions, WriterTimings } from './writer/shared-positions.ts';
import type { WriterClient } from './writer/writer-client.ts';

/** Current usage of the bounded parts of a database; their limits are options with the same names. */
export interface DatabaseUsage {
  /** Requests waiting for the writer. */
  readonly writerQueue: number;
  readonly writerQueueBytes: number;
  /** Size of the newest records in memory. */
  readonly tailCacheBytes: number;
  /** Size of the records in transit from the writer to the node's thread, limited by the size of the tail cache. */
  readonly streamedBytes: number;
  /** Size of received records that are not yet durable. */
  readonly receivedBytes: number;
  /** Size of the records in memory that wait to be applied. */
  readonly unappliedBytes: number;
  /** Snapshots that exist or are being made. */
  readonly snapshots: number;
  /** Size of SQLite's WAL. */
  readonly walBytes: number;
  /** Running comparisons with other nodes. */
  readonly verifications: number;
}

/** Counters since the database was opened. */
export interface DatabaseCounts {
  /** Statements that failed because of the option writer-memory-bytes. */
  readonly tooLarge: number;
  /** Writes with a new idempotency key. */
  readonly keysTaken: number;
  /** Writes that repeated an idempotency key and got the position of the earlier write. */
  readonly keysRepeated: number;
  /** Traced transactions that were not reported to replicas, because a message had no room for them. */
  readonly tracesNotReported: number;
  /** Traced transactions whose applying this replica did not trace, because too many were waiting. */
  readonly tracesNotFollowed: number;
}

/** The components of an open database whose state is read. */
export interface DatabaseComponents {
  /** @throws QuorateError DATABASE_UNLOADED */
  readonly client: () => WriterClient;
  readonly source: DatabaseSource;
  readonly positions: SharedPositions;
  readonly snapshots: SnapshotStore;
  readonly verifications: Verifications;
  readonly replicaHolds: ReplicaHolds;
  readonly files: DatabaseFiles;
}

/**
 * Status and metrics of a database. They come from shared memory and from the node's thread, so they are available while the writer is
 * busy.
 */
export class DatabaseGauges {
  readonly #components: DatabaseComponents;
  /** Named consumers of change streams, as the writer has last seen them. */
  consumers: readonly ConsumerHold[] = [];

  constructor(components: DatabaseComponents) {
    this.#components = components;
  }

  /** Durations of the writer's steps since the database was opened. */
  get timings(): Pick<WriterTimings, 'read'> {
    return this.#components.positions.timings;
  }

  /** Whether this is a publication, or a copy of one. */
  get isPartial(): boolean {
    // The shared value `partial` is 0 for a whole database, 1 for a publication or its copy, and 2 for a copy that still lacks rows.
    return this.#components.positions.get('partial') > 0;
  }

  /** Whether this is a collection, a publication or a subscriber that lacks rows, because they are still being copied. */
  get isIncomplete(): boolean {
    return this.#components.positions.get('partial') === 2;
  }

  /** Whether requests wait for the writer, snapshots are in use, or a verification runs. An open replication stream does not count. */
  get isBusy(): boolean {
    const { client, snapshots, verifications } = this.#components;
    return client().hasUnansweredRequests || snapshots.isInUse || verifications.size > 0;
  }

  counts(): DatabaseCounts {
    const { positions, source } = this.#components;
    return {
      tooLarge: positions.get('tooLarge'),
      keysTaken: positions.get('keysTaken'),
      keysRepeated: positions.get('keysRepeated'),
      tracesNotReported: source.unreportedTraces,
      tracesNotFollowed: positions.get('tracesNotFollowed'),
    };
  }

  /** @throws QuorateError DATABASE_UNLOADED */
  usage(): DatabaseUsage {
    const { client, source, positions, snapshots, verifications, files } = this.#components;
    const { waitingCount, waitingBytes } = client();
    return {
      writerQueue: waitingCount,
      writerQueueBytes: waitingBytes,
      tailCacheBytes: source.tailBytes,
      streamedBytes: positions.get('streamedBytes'),
      receivedBytes: positions.get('receivedBytes'),
      unappliedBytes: positions.get('unappliedBytes'),
      snapshots: snapshots.size,
      walBytes: files.walBytes(),
      verifications: verifications.size,
    };
  }

  /** Replicas that follow or have followed this database, except forgotten ones. */
  knownReplicas(): readonly ReplicaHold[] {
    return this.#components.replicaHolds.list();
  }

  /** How far each named consumer of change streams is behind. */
  consumerReports(): ConsumerReport[] {
    const { positions } = this.#components;
    // `logFirst` and `tip` are the oldest and the newest record in the log; `tipBytes` is the byte position of the newest.
    const firstTxId = positions.get('logFirst');
    const tip = positions.get('tip');
    const tipBytes = positions.get('tipBytes');
    return this.consumers.map(({ cumulativeLogBytes, ...row }) => ({
      ...row,
      behind: Math.max(0, tip - row.txId),
      behindBytes: Math.max(0, tipBytes - cumulativeLogBytes),
      lost: row.txId + 1 < firstTxId,
    }));
  }

  get logBytes(): number {
    return this.#components.positions.get('logBytes');
  }

  /** Disk usage, and the replicas and consumers for which log is kept. */
  storage(): StorageReport {
    const { positions, source, files } = this.#components;
    return {
      firstTxId: positions.get('logFirst'),
      logBytes: this.logBytes,
      databaseBytes: source.databaseBytes(),
      freeBytes: files.freeBytes(),
      holds: this.knownReplicas(),
      consumers: this.consumerReports(),
    };
  }
}
