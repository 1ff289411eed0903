import type { ReplicationLimits } from '../config/interface.ts';
import type {
  DirectAddress,
  RepairPoint,
  ReplicationSource,
  ReplicaUser,
  SnapshotSource,
} from '../database/interface.ts';
import { QuorateError } from '../errors/interface.ts';
import type { ExportSnapshotRequest, ExportTxRequest, ExportTxResponse, NodeVersions } from '../proto/interface.ts';
import type { Runtime } from '../runtime/interface.ts';
import {
  Acknowledgements,
  connectedReplicas,
  isCountedReplica,
  type NamedReplica,
  ReplicaSpeedRanking,
} from './acknowledgements.ts';
import type { CoalescedHeartbeats } from './coalesced-heartbeats.ts';
import type { DirectConnectionBudget } from './direct/direct-budget.ts';
import { type AwaitedReplica, ExportSession } from './export-session.ts';
import { exportSnapshot, type SnapshotExportOptions } from './snapshot-export.ts';
import type { AttachedReplica, ChannelListener, MessageChannel } from './types.ts';

export interface ExporterOptions {
  readonly source: ReplicationSource;
  readonly limits: ReplicationLimits;
  readonly runtime: Runtime;
  /** Maximum number of connected replicas; more are refused with OVERLOADED. */
  readonly maxReplicas: number;
  /** Snapshots of the database; without them, replicas can only follow the log. */
  readonly snapshots?: SnapshotSource | undefined;
  /** Replica ids of this database and of its upstreams, to detect loops. Not sent to replicas if absent. */
  readonly path?: (() => readonly string[]) | undefined;
  /** Software versions of this node; sent with the path. */
  readonly versions?: NodeVersions | undefined;
  /**
   * Replicas that have everything and connect as soon as they are needed. They count as connected: otherwise, a write that needs them
   * would be refused.
   */
  readonly idleReplicas?: (() => readonly AttachedReplica[]) | undefined;
  /** Former and expected replicas, for the names of the missing ones. */
  readonly knownReplicas?: (() => readonly NamedReplica[]) | undefined;
  /** Called when a replica has promised a higher term than this database's, which means that another node is or is becoming primary. */
  readonly onHigherTerm?: ((term: number) => void) | undefined;
  /** The last repair that the content includes. Replicas without it must copy a snapshot. */
  readonly lastRepair?: (() => RepairPoint | undefined) | undefined;
  /** See `Database.firstNeededTxId`. */
  readonly firstNeededTxId?: (() => number) | undefined;
  /** Whether the database is a multi-primary member, whose log has the writes that its hub may lack. */
  readonly hasUnmergedLog?: (() => boolean) | undefined;
  /** Sends the heartbeats of all databases to a node in one message. Default: each session sends its own heartbeats. */
  readonly heartbeats?: CoalescedHeartbeats | undefined;
  /** Limits the direct connections of all databases of a node. Default: no limit. */
  readonly directBudget?: DirectConnectionBudget | undefined;
  /** Called when a replica has got all of a snapshot of this database. */
  readonly onSnapshotSent?: ((replicaId: string) => void) | undefined;
}

type SendSnapshotPart = SnapshotExportOptions['send'];

/**
 * Serves the log and snapshots of one database to its replicas, and passes their acknowledgements to the database. Each replica has its
 * own session, so a slow one does not delay the others. A replica is "counted" if its acknowledgements count towards those that a write
 * needs; a direct connection is a socket from a replica to the writer thread, which bypasses gRPC.
 */
export class Exporter {
  readonly #options: ExporterOptions;
  readonly #sessions = new Set<ExportSession>();
  /** Sessions that have agreed on a position and receive records. */
  readonly #connectedSessions = new Set<ExportSession>();
  /** The snapshots that are being sent, with the ids of their replicas. */
  readonly #snapshotTransfers = new Map<AbortController, string>();
  #acknowledgements = new Acknowledgements();
  /** `truncationCount` of the source when `#acknowledgements` was created. */
  #truncationCount = 0;
  readonly #speedRanking = new ReplicaSpeedRanking<ExportSession>();
  #sentSnapshotBytes = 0;
  /** Whether the rules for counting replicas are being changed. */
  #isCountingSuspended = false;

  constructor(options: ExporterOptions) {
    this.#options = options;
  }

  /**
   * Accepts a stream from a replica; its messages go to the returned listener.
   * @param directAddress where it can connect to the writer's thread. Default: nowhere
   */
  accept(
    peer: MessageChannel<ExportTxResponse>,
    address: string,
    user: ReplicaUser,
    directAddress?: () => DirectAddress,
  ): ChannelListener<ExportTxRequest> {
    const { maxReplicas, snapshots, ...options } = this.#options;
    // Cluster nodes and other users each have their own limit, so other replicas cannot lock out the members of a group.
    const sameKind = [...this.#sessions].filter(({ isNode }) => isNode === user.isNode);
    if (sameKind.length >= maxReplicas) {
      throw new QuorateError('OVERLOADED', `the limit of ${maxReplicas} connected replicas is reached`, {
        hint: 'Connect this replica to another replica, or raise max-replicas.',
      });
    }
    const session = new ExportSession({
      ...options,
      peer,
      address,
      user,
      onEnd: () => {
        this.#sessions.delete(session);
        this.#speedRanking.remove(session);
        if (this.#connectedSessions.delete(session)) {
          this.reportConnected();
        }
      },
      onProgress: () => this.#onProgress(session, user),
      whoIsAwaited: () => this.#whoIsAwaited(session),
      isFastestCounted: () => this.#isFastestCounted(session),
      directAddress,
    });
    this.#sessions.add(session);
    return session;
  }

  #whoIsAwaited(session: ExportSession): AwaitedReplica {
    // The count is the number of replicas that must have the records for which clients wait; 0 if none waits.
    const count = this.#options.source.awaitedCount();
    if (count === 0) {
      // This thread does not see clients that wait for a direct connection, so any other replica that has one counts as awaited.
      return [...this.#connectedSessions].some((other) => other !== session && other.hasDirectConnection)
        ? 'others'
        : 'none';
    }
    return this.#speedRanking.isAmongFastest(session, count) ? 'this' : 'others';
  }

  #isFastestCounted(session: ExportSession): boolean {
    const replica = session.status();
    const mayCount =
      !this.#isCountingSuspended && replica !== undefined && isCountedReplica(replica, this.#options.source);
    return mayCount && this.#speedRanking.isAmongFastest(session, 1);
  }

  /** Sends a snapshot to a replica. @throws QuorateError as `exportSnapshot` does */
  async sendSnapshot(
    request: ExportSnapshotRequest,
    user: ReplicaUser,
    send: SendSnapshotPart,
    signal: AbortSignal,
  ): Promise<void> {
    const { source, limits, runtime, snapshots, onHigherTerm } = this.#options;
    if (snapshots === undefined) {
      throw new QuorateError('NOT_IMPLEMENTED', 'this node does not provide snapshots');
    }
    const abortOnClose = new AbortController();
    this.#snapshotTransfers.set(abortOnClose, request.replicaId);
    try {
      const combinedSignal = AbortSignal.any([signal, abortOnClose.signal]);
      const meteredSend = this.#meteredSend(request.replicaId, send);
      // Snapshots in the backup from before a repair have the wrong content.
      const repair = this.#options.lastRepair?.();
      // A snapshot from the backup comes without the log before it.
      const firstNeededTxId = (request.withHistory ? this.#options.firstNeededTxId?.() : undefined) ?? Infinity;
      // A node of a member's group can become its primary, and must then send the hub what that lacks.
      const needsLog = request.withHistory && user.isNode && this.#options.hasUnmergedLog?.() === true;
      const backups = request.backups.filter(
        ({ txId }) => !needsLog && txId > (repair?.txId ?? -1) && txId < firstNeededTxId,
      );
      await exportSnapshot(
        { ...request, backups },
        {
          source,
          user,
          snapshots,
          limits,
          runtime,
          onHigherTerm,
          // After a repair, a node may discard transactions that it has acknowledged, so it must not get an older snapshot that others
          // share.
          needsNewest: repair !== undefined && user.isNode,
          needsLog,
          send: meteredSend,
          signal: combinedSignal,
        },
      );
    } finally {
      this.#snapshotTransfers.delete(abortOnClose);
    }
  }

  #meteredSend(replicaId: string, send: SendSnapshotPart): SendSnapshotPart {
    return (part) => {
      if (part.$case === 'end') {
        this.#options.onSnapshotSent?.(replicaId);
      }
      const isContent = part.$case === 'chunk' || part.$case === 'compressedChunk';
      this.#sentSnapshotBytes += isContent ? part.value.content.length : 0;
      return send(part);
    };
  }

  /**
   * Number of replicas that are receiving a snapshot, number of replicas that accept no records at the moment, and bytes of
   * snapshots sent since the database was opened.
   */
  usage(): { readonly snapshots: number; readonly slowReplicas: number; readonly snapshotBytes: number } {
    const slowReplicas = [...this.#sessions].filter((session) => !session.isWritable).length;
    return { snapshots: this.#snapshotTransfers.size, slowReplicas, snapshotBytes: this.#sentSnapshotBytes };
  }

  /** After a truncation, acknowledgements may refer to removed records, so they are reset. */
  #currentAcknowledgements(): Acknowledgements {
    const truncationCount = this.#options.source.truncationCount();
    if (truncationCount !== this.#truncationCount) {
      this.#truncationCount = truncationCount;
      this.#acknowledgements = new Acknowledgements();
    }
    return this.#acknowledgements;
  }

  /** Passes the progress of a replica to the database. @throws QuorateError PERMISSION_DENIED */
  #onProgress(session: ExportSession, user: ReplicaUser): void {
    const { source } = this.#options;
    const replica = session.status();
    if (replica !== undefined) {
      // `retainLogForReplica` comes first, because it throws if the identity belongs to another user, whose acknowledgements must not count.
      const { hasRefreshSchedule, latestOperation, indirectReplicas } = session;
      source.retainLogForReplica(
        { ...replica, refreshes: hasRefreshSchedule, latestOperation, indirectReplicas },
        user,
      );
      if (session.hasRefreshSchedule) {
        return;
      }
      this.#currentAcknowledgements().update(replica);
      if (isCountedReplica(replica, source)) {
        this.#speedRanking.recordAcknowledgement(session);
      }
      this.#reportAcknowledged();
      if (!this.#connectedSessions.has(session)) {
        this.#connectedSessions.add(session);
        this.reportConnected();
      }
    }
  }

  /** Updates the positions and connections of the replicas that count under the current settings. */
  resumeCountingAcks(): void {
    this.#isCountingSuspended = false;
    this.#reportAcknowledged();
    this.reportConnected();
  }

  /** Tells the database how many counted replicas are connected, and which are missing. Call this when `idleReplicas` has changed. */
  reportConnected(): void {
    const { source, knownReplicas = () => [], idleReplicas = () => [] } = this.#options;
    const replicas = [...[...this.#connectedSessions].flatMap((session) => session.status() ?? []), ...idleReplicas()];
    const connected = replicas.filter((replica) => isCountedReplica(replica, source));
    source.connected(connectedReplicas(connected, source.ackMembers(), knownReplicas()));
  }

  #reportAcknowledged(): void {
    const { source } = this.#options;
    const { durable, applied } = this.#currentAcknowledgements().countedPositions(source);
    source.acknowledge(durable, applied);
  }

  /**
   * Resets all acknowledgements until `resumeCountingAcks`, while the list of counted replicas changes: those given under the old list
   * must not count under the new one.
   */
  suspendCountingAcks(): void {
    this.#isCountingSuspended = true;
    for (const session of this.#sessions) {
      session.endDirectConnection();
    }
    this.#speedRanking.clear();
    this.#options.source.acknowledge([], []);
  }

  /** Notifies the replicas that the upstream of this database has changed. */
  broadcastUpstreamPath(): void {
    for (const session of this.#sessions) {
      session.sendPath();
    }
  }

  /** Whether no replica needs its stream before there are new transactions. */
  get canEndUntilNextWrite(): boolean {
    return (
      this.#snapshotTransfers.size === 0 &&
      [...this.#sessions].every(({ canEndUntilNextWrite }) => canEndUntilNextWrite)
    );
  }

  /** The connected replicas. */
  status(): AttachedReplica[] {
    return [...this.#sessions].flatMap((session) => session.status() ?? []);
  }

  /** Whether a replica is receiving a snapshot. */
  isSendingSnapshotTo(replicaId: string): boolean {
    return [...this.#snapshotTransfers.values()].includes(replicaId);
  }

  /** Ends the sessions of one replica and sends it the reason. */
  disconnect(replicaId: string, reason: QuorateError): void {
    for (const session of this.#sessions) {
      if (session.status()?.replicaId === replicaId) {
        session.close(reason);
      }
    }
  }

  /** Ends all sessions and sends the replicas the reason. */
  close(reason: QuorateError): void {
    for (const session of this.#sessions) {
      session.close(reason);
    }
    for (const transfer of this.#snapshotTransfers.keys()) {
      transfer.abort(reason);
    }
  }
}
