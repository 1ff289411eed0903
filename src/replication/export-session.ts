/**
 * Streams the log of a database to one replica over gRPC. Two variants matter here: a replica that clients wait for may also get a direct
 * connection (a socket to the writer thread, which bypasses gRPC), and one with a refresh schedule connects only at intervals and gets
 * its records compressed.
 */
import type { ReplicationLimits } from '../config/interface.ts';
import {
  type ConsecutiveRecords,
  type DirectAddress,
  type RepairPoint,
  type ReplicationSource,
  type ReplicaUser,
  sanitizeIndirectReplicas,
  sanitizeVersions,
} from '../database/interface.ts';
import { asQuorateError, QuorateError } from '../errors/interface.ts';
import type { LogPosition } from '../log/interface.ts';
import type {
  Acknowledgement,
  ExportStart,
  ExportTxRequest,
  ExportTxResponse,
  Heartbeat,
  IndirectReplica,
  NodeVersions,
  TransactionTrace,
} from '../proto/interface.ts';
import { type Runtime, Schedule } from '../runtime/interface.ts';
import { operationKinds } from '../sqlite/interface.ts';
import { isCountedReplica } from './acknowledgements.ts';
import type { CoalescedHeartbeats, CoalescedSession } from './coalesced-heartbeats.ts';
import { findCommonPosition, genesisPosition } from './common-position.ts';
import { compressRecords, estimateLogCompressionRatio } from './compression.ts';
import type { DirectConnectionBudget } from './direct/direct-budget.ts';
import { DirectPath } from './direct/direct-path.ts';
import {
  checkHasLastRepair,
  checkPromisedTerm,
  checkReplicaCanApply,
  latestOperationOf,
  negotiateProtocolVersion,
} from './handshake.ts';
import { commitNoticeDelayMs, lingerMs, maxMessageTraces } from './limits.ts';
import { requireSnapshotIfPreferable } from './snapshot-export.ts';
import type { AttachedReplica, ChannelListener, MessageChannel } from './types.ts';
import { hasWithdrawalAfter, isSubscriber, withdrawnHistoryError } from './withdrawn-history.ts';

/** Whose acknowledgement clients are waiting for. */
export type AwaitedReplica = 'this' | 'others' | 'none';

export interface ExportSessionOptions {
  readonly source: ReplicationSource;
  readonly limits: ReplicationLimits;
  readonly runtime: Runtime;
  readonly peer: MessageChannel<ExportTxResponse>;
  readonly address: string;
  readonly user: ReplicaUser;
  readonly onEnd: () => void;
  /** Replica ids of this database and of its upstreams, to detect loops. */
  readonly path?: (() => readonly string[]) | undefined;
  /** Software versions of this node; sent with the path. */
  readonly versions?: NodeVersions | undefined;
  readonly whoIsAwaited: () => AwaitedReplica;
  /** Whether this replica counts for acknowledgements and is the fastest of those that do. */
  readonly isFastestCounted: () => boolean;
  /** Where a replica can connect to the writer's thread; undefined if it must not. */
  readonly directAddress?: (() => DirectAddress) | undefined;
  /** Called when the replica has promised (durably voted for) a higher term than this database's. */
  readonly onHigherTerm?: ((term: number) => void) | undefined;
  /** When somebody last declared this content the right one, although the log may not lead to it. Earlier replicas must copy a snapshot. */
  readonly lastRepair?: (() => RepairPoint | undefined) | undefined;
  /** Sends the heartbeats of many sessions in one message. Default: this session sends its own. */
  readonly heartbeats?: CoalescedHeartbeats | undefined;
  /** Limits the direct connections of the node. Default: no limit. */
  readonly directBudget?: DirectConnectionBudget | undefined;
  /** Called when the replica has made progress; throws if its identity belongs to another user. */
  readonly onProgress: () => void;
}

/**
 * The upstream's side of one replica's stream: agrees on a position, then sends the log from there, as fast as the replica
 * accepts it. The session is a cursor over the log without a buffer, so a slow replica costs no memory: it is served from the
 * files when it is far behind and from the tail cache when it keeps up.
 */
export class ExportSession implements ChannelListener<ExportTxRequest> {
  readonly #options: ExportSessionOptions;
  #startMessage: ExportStart | undefined;
  /** How often the source's log had been truncated when this session started. */
  #truncationCount = 0;
  #sentTxId = 0;
  /** Byte offset of this stream in the log, comparable with `source.tipBytes()`, the offset of the log's end. */
  #sentBytes = 0;
  /** Estimated size of the records on the network, as a fraction of their size in the log. It is 1 unless they are compressed. */
  #compressionRatio = 1;
  #sentCommitTxId = 0;
  /** `counts`: whether the acknowledgements of this replica count towards those that writes need. */
  #lastHeartbeat = { term: 0, counts: false };
  /** When records were last sent, by the monotonic clock. */
  #sentAtMs = Number.NEGATIVE_INFINITY;
  /** Deadline for sending records that no client waits for, by the monotonic clock. */
  #recordsDueAtMs: number | undefined;
  /** Deadline for sending a commit position that no records have carried, by the monotonic clock. */
  #commitDueAtMs: number | undefined;
  /** Last record that the replica has acknowledged as durable over this stream. */
  #durableTxId = 0;
  #appliedTxId = 0;
  /** Undefined if the replica cannot have a direct connection, and gets everything over this stream. */
  #directPath: DirectPath | undefined;
  #acknowledgedAtMs = 0;
  #isWritable = true;
  #hasEnded = false;
  #wakeSendLoop: (() => void) | undefined;
  readonly #schedule: Schedule;
  #unsubscribe: () => void = () => {};
  #stopCoalescing: () => void = () => {};

  constructor(options: ExportSessionOptions) {
    this.#options = options;
    this.#schedule = new Schedule(options.runtime.timers);
  }

  /** Last record that the replica has acknowledged as durable. */
  get durableTxId(): number {
    return Math.max(this.#durableTxId, this.#directPath?.durableTxId ?? 0);
  }

  /** Highest kind of log operation that the replica can apply. Later versions of Quorate add higher kinds. */
  get latestOperation(): number | undefined {
    return this.#startMessage && latestOperationOf(this.#startMessage);
  }

  /** The replicas that follow this replica and have another or an unknown version of SQLite, which may restrict what is logged. */
  get indirectReplicas(): readonly IndirectReplica[] | undefined {
    return this.#startMessage?.indirectReplicas;
  }

  get isNode(): boolean {
    return this.#options.user.isNode;
  }

  /** Whether the replica is connected to the writer's thread. */
  get hasDirectConnection(): boolean {
    return this.#directPath?.isOpen === true;
  }

  /** Whether the replica connects only at intervals: its acknowledgements never count. */
  get hasRefreshSchedule(): boolean {
    return this.#startMessage?.refreshes === true;
  }

  /** Whether the replica has everything, and needs no stream until there is more. */
  get canEndUntilNextWrite(): boolean {
    const { tip } = this.#options.source.positions();
    return this.#startMessage?.awaitsChanges === true && this.durableTxId === tip && this.#appliedTxId === tip;
  }

  /** Whether the replica accepts more data. */
  get isWritable(): boolean {
    return this.#isWritable;
  }

  status(): AttachedReplica | undefined {
    const start = this.#startMessage;
    return start === undefined
      ? undefined
      : {
          replicaId: start.replicaId,
          replicaName: start.replicaName,
          address: this.#options.address,
          sentTxId: this.#latestSentTxId,
          durableTxId: this.durableTxId,
          appliedTxId: this.#appliedTxId,
          acknowledgedAtMs: this.#acknowledgedAtMs,
          httpUrl: start.httpUrl,
          versions: start.versions,
          isNode: this.isNode,
        };
  }

  onMessage({ message }: ExportTxRequest): void {
    if (message?.$case === 'start' && this.#startMessage === undefined) {
      this.#startMessage = this.#validatedStart(message.value);
      this.sendPath();
      this.#run(message.value).catch((error: unknown) => this.close(asQuorateError(error)));
    } else if (message?.$case === 'acknowledgement' && this.#startMessage !== undefined) {
      this.#onAcknowledgement(message.value);
    } else {
      this.close(new QuorateError('PROTOCOL_ERROR', 'expected one start message on ExportTx, then acknowledgements'));
    }
  }

  #validatedStart(start: ExportStart): ExportStart {
    // A former primary may still list this database among its replicas. Entries for this database and its upstreams are dropped.
    const path = this.#options.path?.() ?? [];
    const indirect = start.indirectReplicas.filter(({ replicaId }) => !path.includes(replicaId));
    return {
      ...start,
      versions: sanitizeVersions(start.versions),
      indirectReplicas: sanitizeIndirectReplicas(indirect),
    };
  }

  /** The last record that was sent over this stream or over a direct connection. */
  get #latestSentTxId(): number {
    return Math.max(this.#sentTxId, this.#directPath?.sentTxId ?? 0);
  }

  /** Handles an acknowledgement. One for more than was sent is a protocol error. */
  #onAcknowledgement({ durableTxId, appliedTxId }: Acknowledgement): void {
    if (this.#endIfTruncated()) {
      return;
    }
    const sentTxId = this.#latestSentTxId;
    if (durableTxId > sentTxId || appliedTxId > durableTxId) {
      this.close(
        new QuorateError(
          'PROTOCOL_ERROR',
          `the replica acknowledged transaction ${durableTxId}, but only ${sentTxId} was sent`,
        ),
      );
      return;
    }
    this.#durableTxId = durableTxId;
    this.#directPath?.recordGrpcAck(durableTxId);
    this.#appliedTxId = appliedTxId;
    this.#acknowledgedAtMs = this.#options.runtime.clock.nowMs();
    try {
      this.#options.onProgress();
    } catch (error) {
      // The id of this replica now belongs to another user.
      this.close(asQuorateError(error));
    }
  }

  /**
   * Ends the session if the log was truncated since it started, because some of the removed records may have been sent. Returns whether the
   * session has ended, for any reason.
   */
  #endIfTruncated(): boolean {
    if (!this.#hasEnded && this.#options.source.truncationCount() !== this.#truncationCount) {
      this.close(
        new QuorateError('UNAVAILABLE', 'this upstream has truncated its log', {
          hint: 'The replica reconnects automatically.',
        }),
      );
    }
    return this.#hasEnded;
  }

  onDrain(): void {
    this.#isWritable = true;
    this.#wakeSendLoop?.();
  }

  onEnd(): void {
    this.#finish();
  }

  /** Sends the replica the upstreams of this database, so that it detects a loop even if neither side has any records. */
  sendPath(): void {
    const path = this.#options.path?.();
    if (this.#startMessage !== undefined && path !== undefined) {
      this.#send({ $case: 'path', value: { replicaIds: [...path], versions: this.#options.versions } });
    }
  }

  /** Ends the stream and sends the replica the reason. */
  close(reason: QuorateError): void {
    if (!this.#hasEnded) {
      this.#finish();
      this.#options.peer.end(reason);
    }
  }

  /** Ends the direct connection. The replica gets another one if clients still wait for it first. */
  endDirectConnection(): void {
    this.#directPath?.end();
    this.#wakeSendLoop?.();
  }

  #finish(): void {
    this.#hasEnded = true;
    this.#directPath?.end();
    this.#unsubscribe();
    this.#stopCoalescing();
    this.#schedule[Symbol.dispose]();
    this.#wakeSendLoop?.();
    this.#options.onEnd();
  }

  async #run(start: ExportStart): Promise<void> {
    this.#truncationCount = this.#options.source.truncationCount();
    const from = await this.#negotiateStart(start);
    this.#sentBytes = await this.#options.source.bytesAt(from.txId);
    this.#compressionRatio = this.hasRefreshSchedule
      ? await estimateLogCompressionRatio(this.#options.source, from.txId)
      : 1;
    if (this.#hasEnded) {
      return;
    }
    const { source } = this.#options;
    this.#sentTxId = from.txId;
    this.#durableTxId = from.txId;
    this.#options.onProgress();
    this.#directPath = this.#createDirectPath(start);
    this.#unsubscribe = source.subscribe(() => this.#wakeSendLoop?.());
    this.#send({ $case: 'started', value: this.#startedMessage(negotiateProtocolVersion(start), from) });
    this.#scheduleHeartbeats(start);
    await this.#runSendLoop();
  }

  /**
   * Creates the direct path; undefined for subscribers, and for replicas that do not support it, connect only at intervals, or cannot
   * apply every operation.
   */
  #createDirectPath(start: ExportStart): DirectPath | undefined {
    const { source, runtime, directAddress: address, directBudget: budget } = this.#options;
    // The writer does not check what it sends. Of later operations, it sends only a last chunk, which such a replica never reaches.
    const mayConnect =
      start.acceptsDirect === true && !this.hasRefreshSchedule && latestOperationOf(start) >= operationKinds.merge;
    // After a direct connection, the stream goes back to the last acknowledgement, which a subscriber could put before a withdrawal.
    return address === undefined || source.offerDirect === undefined || !mayConnect || isSubscriber(this.#options)
      ? undefined
      : new DirectPath({
          source,
          runtime,
          address,
          budget,
          sendOffer: (value) => this.#send({ $case: 'direct', value }),
        });
  }

  async #negotiateStart(start: ExportStart): Promise<LogPosition> {
    const { source } = this.#options;
    negotiateProtocolVersion(start);
    const { databaseId } = source;
    if (databaseId === undefined) {
      throw new QuorateError('UNAVAILABLE', 'this upstream is a replica that has not yet received data itself');
    }
    if (start.databaseId.length > 0 && Buffer.compare(start.databaseId, databaseId) !== 0) {
      throw new QuorateError('WRONG_DATABASE', `the replica was copied from another database than ${start.database}`, {
        hint: 'Check the upstream of the replica. To follow this one, export the data you need, then delete the replica and create it again.',
      });
    }
    checkPromisedTerm(start, this.#options);
    checkHasLastRepair(start, this.#options.lastRepair?.());
    if (start.durable === undefined || start.committed === undefined) {
      throw new QuorateError('PROTOCOL_ERROR', 'the start message lacks the durable or the committed position');
    }
    const { durable, committed, between } = start;
    const from = await findCommonPosition(source, { durable, committed, between });
    if (from.txId === 0) {
      requireSnapshotIfPreferable(start.acceptsSnapshot, this.#options);
      return genesisPosition(databaseId);
    }
    if (await hasWithdrawalAfter(from.txId, this.#options, () => this.#keepAlive())) {
      throw withdrawnHistoryError(from.txId);
    }
    return from;
  }

  /** Keeps the replica from giving up during a long start. The path is the only message that it accepts then. */
  #keepAlive(): void {
    if (this.#hasEnded) {
      throw new QuorateError('CANCELLED', 'the replica has disconnected');
    }
    this.sendPath();
  }

  #startedMessage(protocol: number, from: LogPosition) {
    const { source } = this.#options;
    return {
      protocol,
      databaseId: Buffer.from(source.databaseId ?? []),
      from: { txId: from.txId, term: from.term, hash: Buffer.from(from.hash) },
      term: source.positions().term,
      heartbeat: this.#heartbeat(),
    };
  }

  #heartbeat(): Heartbeat {
    const { source, runtime } = this.#options;
    const { tip, commit, term } = source.positions();
    this.#markCommitSent(commit);
    const clockMs = Math.floor(runtime.clock.nowMs());
    const uncompressedBytes = this.#sentTxId >= tip ? 0 : Math.max(0, source.tipBytes() - this.#sentBytes);
    const unsentBytes = Math.ceil(uncompressedBytes * this.#compressionRatio);
    // The replica acknowledges at once the records that clients wait for.
    const awaited = source.awaitedAcks();
    this.#lastHeartbeat = { term, counts: this.#countsForAcks() };
    return { tipTxId: tip, commitTxId: commit, clockMs, unsentBytes, awaited, ...this.#lastHeartbeat };
  }

  #countsForAcks(): boolean {
    const { source } = this.#options;
    const start = this.#startMessage;
    const mayCount = start !== undefined && !this.hasRefreshSchedule && source.requiresAcks();
    return mayCount && isCountedReplica({ ...start, isNode: this.isNode }, source);
  }

  #markCommitSent(commit: number): void {
    this.#sentCommitTxId = commit;
    this.#commitDueAtMs = undefined;
  }

  #scheduleHeartbeats({ coalescing }: ExportStart): void {
    const { limits, heartbeats, user } = this.#options;
    const sendHeartbeat = () => this.#sendHeartbeat();
    if (coalescing === undefined || heartbeats === undefined) {
      this.#schedule.every(limits.heartbeatIntervalMs, sendHeartbeat);
    } else if (!this.#hasEnded) {
      // The replica's node gets the heartbeats of many databases on the stream `streamId`, in which `number` identifies this session.
      const { streamId, number } = coalescing;
      const session: CoalescedSession = { number, sendHeartbeat, txIdIfQuiet: () => this.#txIdIfQuiet() };
      this.#stopCoalescing = heartbeats.addSession({ user: user.name, streamId }, session);
    }
  }

  /**
   * Sends a heartbeat if one is needed. A primary whose lease has expired sends none: the replica would count as current, although another
   * primary may have committed more.
   */
  #sendHeartbeat(): void {
    if (this.#isWritable && !this.#options.source.isLeaseExpired?.() && this.#needsHeartbeat()) {
      this.#send({ $case: 'heartbeat', value: this.#heartbeat() });
    }
  }

  /** The last transaction, if the replica has applied everything and a heartbeat would tell it nothing new; otherwise undefined. */
  #txIdIfQuiet(): number | undefined {
    const { source } = this.#options;
    const { tip, commit, term } = source.positions();
    const hasAppliedAll =
      this.#appliedTxId === tip && commit === tip && source.truncationCount() === this.#truncationCount;
    const hasNothingNew =
      hasAppliedAll && this.#lastHeartbeat.term === term && this.#lastHeartbeat.counts === this.#countsForAcks();
    return hasNothingNew && !source.isLeaseExpired?.() ? tip : undefined;
  }

  /** Whether a heartbeat is needed: no records were sent for an interval, some are still unsent, or the term or `counts` has changed. */
  #needsHeartbeat(): boolean {
    this.#skipDirectlySent();
    const { source, limits, runtime } = this.#options;
    const { tip, term } = source.positions();
    const isSilent = runtime.clock.monotonicMs() - this.#sentAtMs >= limits.heartbeatIntervalMs;
    return (
      isSilent ||
      this.#sentTxId < tip ||
      this.#lastHeartbeat.term !== term ||
      this.#lastHeartbeat.counts !== this.#countsForAcks()
    );
  }

  /** Advances this stream's cursor past what the direct connection has sent. */
  #skipDirectlySent(): void {
    const { txId = 0, bytes = 0, commitTxId = 0 } = this.#directPath?.sentPosition ?? {};
    if (txId > this.#sentTxId) {
      this.#sentTxId = txId;
      this.#sentBytes = bytes;
    }
    if (commitTxId > this.#sentCommitTxId) {
      this.#markCommitSent(commitTxId);
    }
  }

  /**
   * Offers a direct connection while clients wait for this replica alone, and ends it when another one is faster. When it closes with
   * unacknowledged records, the cursor goes back so that this stream resends them.
   */
  async #manageDirectConnection(direct: DirectPath): Promise<void> {
    const { source, whoIsAwaited, isFastestCounted } = this.#options;
    direct.updateTip(source.positions().tip);
    if (!isFastestCounted()) {
      direct.end();
    } else if (whoIsAwaited() === 'this' && source.awaitedCount() === 1) {
      direct.offerIfDue(this.#durableTxId);
    }
    this.#skipDirectlySent();
    if (direct.consumeDisconnect(this.durableTxId)) {
      this.#sentTxId = this.durableTxId;
      this.#sentBytes = await source.bytesAt(this.#sentTxId);
    }
  }

  /** Sends new records, and the commit position when it moves without them. */
  async #runSendLoop(): Promise<void> {
    const { source } = this.#options;
    while (!this.#endIfTruncated()) {
      if (this.#directPath !== undefined) {
        await this.#manageDirectConnection(this.#directPath);
      }
      if (!this.#isWritable) {
        await this.#waitForChange();
      } else if (this.#sentTxId < source.exportableTxId()) {
        // A primary may send up to the end of its log, and a replica in general only what is committed.
        const delayMs = this.#sendDelayMs();
        if (delayMs > 0) {
          await this.#waitForChange(delayMs);
          continue;
        }
        await this.#sendNextBatch();
      } else if (this.#sentCommitTxId < Math.min(source.positions().commit, this.#sentTxId)) {
        await this.#sendCommit();
      } else {
        await this.#waitForChange();
      }
    }
  }

  /** The send loop must not have the batch in a variable of its own, which would keep it in memory while the loop waits. */
  async #sendNextBatch(): Promise<void> {
    const { source, limits, runtime } = this.#options;
    this.#recordsDueAtMs = undefined;
    this.#sentAtMs = runtime.clock.monotonicMs();
    const unsentBytes = Math.max(1, source.tipBytes() - this.#sentBytes);
    const batch = await source.read(this.#sentTxId + 1, Math.min(limits.exportBatchBytes, unsentBytes));
    checkReplicaCanApply(this.#startMessage, batch.bytes, runtime.logger);
    await this.#sendRecords(batch);
    this.#sentTxId = batch.lastTxId;
    this.#sentBytes += batch.bytes.length;
  }

  /**
   * Milliseconds to delay the next records, to batch them while clients wait for other replicas or a direct connection is ahead. Otherwise
   * a replica that is a whole batch behind gets them at once.
   */
  #sendDelayMs(): number {
    const { source, limits, runtime, whoIsAwaited } = this.#options;
    if (this.#directPath?.hasRecordsInFlight(this.durableTxId)) {
      return lingerMs;
    }
    const isBehind = source.tipBytes() - this.#sentBytes >= limits.exportBatchBytes;
    const awaitedReplica = whoIsAwaited();
    // Between two writes of a single client, nobody waits for a moment. That must not end a delay that has begun.
    const mayWait = awaitedReplica === 'others' || (awaitedReplica === 'none' && this.#recordsDueAtMs !== undefined);
    if (isBehind || !mayWait) {
      return 0;
    }
    const nowMs = runtime.clock.monotonicMs();
    this.#recordsDueAtMs ??= nowMs + lingerMs;
    return this.#recordsDueAtMs - nowMs;
  }

  /** Sends the commit position alone if no records follow soon. */
  async #sendCommit(): Promise<void> {
    const { source, runtime } = this.#options;
    const nowMs = runtime.clock.monotonicMs();
    this.#commitDueAtMs ??= nowMs + commitNoticeDelayMs;
    if (nowMs >= this.#commitDueAtMs || source.awaitedAcks()?.applied) {
      this.#send({ $case: 'heartbeat', value: this.#heartbeat() });
    } else {
      await this.#waitForChange(this.#commitDueAtMs - nowMs);
    }
  }

  async #sendRecords({ bytes: uncompressed, firstTxId, lastTxId }: ConsecutiveRecords): Promise<void> {
    const { source, limits } = this.#options;
    const compressed = this.hasRefreshSchedule;
    const bytes = compressed ? await compressRecords(uncompressed) : uncompressed;
    for (let offset = 0; offset < bytes.length && !this.#hasEnded; offset += limits.exportMessageBytes) {
      const part = bytes.subarray(offset, offset + limits.exportMessageBytes);
      const more = offset + part.length < bytes.length;
      const { commit } = source.positions();
      this.#markCommitSent(commit);
      const records = Buffer.from(part.buffer, part.byteOffset, part.length);
      const traces = more ? [] : this.#tracesBetween(firstTxId, lastTxId);
      const awaited = source.awaitedAcks();
      this.#send({ $case: 'records', value: { records, more, commitTxId: commit, awaited, traces, compressed } });
      while (!this.#isWritable && more && !this.#hasEnded) {
        await this.#waitForChange();
      }
    }
  }

  #tracesBetween(firstTxId: number, lastTxId: number): TransactionTrace[] {
    const { source } = this.#options;
    return source.traces(firstTxId, lastTxId, maxMessageTraces).map(([txId, traceparent]) => ({ txId, traceparent }));
  }

  #send(message: NonNullable<ExportTxResponse['message']>): void {
    if (!this.#hasEnded) {
      this.#isWritable = this.#options.peer.send({ message });
    }
  }

  /** Resolves when the log has moved, the peer accepts more, the session has ended, or after `limitMs`. */
  async #waitForChange(limitMs?: number): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#wakeSendLoop = resolve;
    const timer = limitMs === undefined ? undefined : this.#options.runtime.timers.after(limitMs, resolve);
    if (!this.#hasEnded) {
      await promise;
    }
    timer?.cancel();
    this.#wakeSendLoop = undefined;
  }
}
