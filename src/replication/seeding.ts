import type { ReplicationSink, SnapshotHeader, SnapshotInbox } from '../database/interface.ts';
import { QuorateError } from '../errors/interface.ts';
import { databaseIdBytes } from '../log/interface.ts';
import {
  type ExportSnapshotRequest,
  type ExportSnapshotResponse,
  type SnapshotHeader as HeaderMessage,
  releaseChunk,
  type SnapshotChunk,
  type SnapshotEnd,
  type SnapshotReuse,
} from '../proto/interface.ts';
import type { Clock, Runtime } from '../runtime/interface.ts';
import { decompress } from './compression.ts';
import { readFully } from './file-pieces.ts';
import { latestTermOf, protocolVersions } from './handshake.ts';
import type { LagMeter } from './lag-meter.ts';
import type { RefreshTransfer } from './refresh-transfer.ts';
import type { ReplicaIdentity } from './replica-session.ts';
import { snapshotFormat } from './snapshot-export.ts';
import type { SnapshotProgress } from './types.ts';

/** How often the progress is logged, in milliseconds. */
const logIntervalMs = 10_000;

/** How much of the replica's own file is copied at once, in bytes. */
const localCopyChunkBytes = 1024 * 1024;

/** Largest part of a file that an upstream can send compressed in one message, in bytes. */
const maxChunkBytes = 4 * 1024 * 1024;

export interface SeedingOptions {
  /** Stores the received bytes on disk, and installs the complete snapshot. */
  readonly inbox: SnapshotInbox;
  /** Name of the database on the upstream. */
  readonly database: string;
  /** Requests the snapshot from the upstream. */
  readonly open: (request: ExportSnapshotRequest) => AsyncIterable<ExportSnapshotResponse>;
  readonly identity: ReplicaIdentity;
  readonly sink: Pick<ReplicationSink, 'databaseId' | 'promisedTerm' | 'positions'>;
  readonly runtime: Runtime;
  readonly lag: LagMeter;
  /** Whether the upstream may have a lower term than the log of this replica, which the snapshot will replace. */
  readonly discardsLog?: boolean | undefined;
  /** Whether to ask for the log before the snapshot, too. */
  readonly withHistory?: boolean | undefined;
  /** Called when everything was received and installation starts. */
  readonly onInstalling: () => void;
  /** Only for a refresh: nothing is copied if the log needs less. */
  readonly refresh?: RefreshTransfer | undefined;
  /** Ends reading the replica's own file for a refresh. */
  readonly signal?: AbortSignal | undefined;
}

/**
 * Fills a replica from a snapshot of its upstream when the log is not enough: copies the snapshot, or continues an interrupted copy, and
 * installs it. For the scheduled refresh of a replica, the parts that have not changed are taken from the replica's own file.
 */
export class Seeding {
  readonly #options: SeedingOptions;
  #meter: ProgressMeter | undefined;
  #snapshotTxId = 0;
  #nextProgressLogAtMs = 0;
  /** The highest term that this replica had voted for or seen, as it was sent to the upstream. */
  #promisedTerm = 0;

  constructor(options: SeedingOptions) {
    this.#options = options;
  }

  get progress(): SnapshotProgress | undefined {
    return this.#meter?.progress;
  }

  /** @throws QuorateError UNAVAILABLE, DISK_FULL, DIVERGED, DATABASE_CORRUPT …; the received part is kept */
  async run(): Promise<void> {
    const { inbox, open, refresh } = this.#options;
    try {
      for await (const { message } of open(await this.#buildRequest())) {
        if (message?.$case === 'header') {
          refresh?.recordSnapshotHeader(message.value.sizeBytes, message.value.offset);
        } else if (message?.$case === 'difference') {
          refresh?.recordComparison(message.value);
        }
        if (refresh?.isLogSmallest) {
          return;
        }
        if (message?.$case === 'end') {
          return await this.#install(message.value);
        }
        await this.#handleMessage(message);
      }
      throw new QuorateError('UNAVAILABLE', 'the upstream closed the stream before the snapshot was complete');
    } finally {
      // Closes the file, and keeps the received bytes for the next attempt.
      await inbox.pause();
    }
  }

  async #handleMessage(message: ExportSnapshotResponse['message']): Promise<void> {
    switch (message?.$case) {
      case 'header':
        return await this.#beginCopy(message.value);
      case 'chunk':
        return await this.#receive(message.value);
      case 'compressedChunk':
        return await this.#write(message.value.offset, decompress(message.value.content, maxChunkBytes));
      case 'historyStart':
        return this.#options.inbox.history.begin(message.value);
      case 'history':
        return await this.#options.inbox.history.append(message.value);
      case 'reuse':
        return await this.#copyFromLocalFile(message.value);
    }
  }

  async #buildRequest(): Promise<ExportSnapshotRequest> {
    const { inbox, database, identity, sink, discardsLog, refresh, signal } = this.#options;
    const { snapshotId, bytes } = inbox.resumePoint();
    this.#promisedTerm = latestTermOf(sink, { discardsLog });
    return {
      ...protocolVersions,
      database,
      databaseId: Buffer.from(sink.databaseId ?? []),
      ...identity,
      snapshotId,
      offset: bytes,
      promisedTerm: this.#promisedTerm,
      refresh: await refresh?.describeLocalFile(sink.positions().commit, signal),
      backups: [],
      withHistory: this.#options.withHistory,
      // A replica with a schedule may not hear of the commit before its next refresh.
      acceptsProvisional: refresh === undefined,
    };
  }

  async #beginCopy(message: HeaderMessage): Promise<void> {
    const { inbox, runtime, identity, refresh } = this.#options;
    if (message.format !== snapshotFormat) {
      throw new QuorateError(
        'PROTOCOL_VERSION',
        `the upstream uses snapshot format ${message.format}, this node supports ${snapshotFormat}`,
        {
          hint: 'Upgrade the older of the two nodes.',
        },
      );
    }
    const header = headerOf(message);
    const containsLog = refresh?.snapshotContainsLog(header.position.term);
    await inbox.begin(
      { ...header, containsLog, isProvisional: message.isProvisional },
      message.offset,
      this.#promisedTerm,
    );
    this.#meter = new ProgressMeter(runtime.clock, message.sizeBytes, message.offset);
    this.#snapshotTxId = message.position?.txId ?? 0;
    this.#updateLag(message.sizeBytes - message.offset);
    this.#nextProgressLogAtMs = runtime.clock.monotonicMs() + logIntervalMs;
    const { snapshotId, sizeBytes, offset } = message;
    runtime.logger.info({ replica: identity.replicaName, snapshotId, sizeBytes, offset }, 'copying a snapshot');
  }

  async #receive(chunk: SnapshotChunk): Promise<void> {
    await this.#write(chunk.offset, chunk.content);
    // Frees the memory of the chunk at once, instead of leaving it to garbage collection.
    releaseChunk(chunk);
  }

  async #write(offset: number, content: Uint8Array): Promise<void> {
    await this.#options.inbox.write(offset, content);
    this.#recordProgress(offset + content.length);
  }

  /** Copies a part that has not changed from the replica's own file. */
  async #copyFromLocalFile({ offset, sizeBytes }: SnapshotReuse): Promise<void> {
    const { localFile } = this.#options.refresh ?? {};
    const endByte = offset + sizeBytes;
    if (localFile === undefined || endByte > localFile.sizeBytes) {
      throw new QuorateError(
        'PROTOCOL_ERROR',
        'the upstream refers to a part of a file that this replica does not have',
      );
    }
    const copyBuffer = Buffer.allocUnsafeSlow(Math.min(localCopyChunkBytes, sizeBytes));
    for (let at = offset; at < endByte; at += copyBuffer.length) {
      const part = copyBuffer.subarray(0, Math.min(copyBuffer.length, endByte - at));
      await readFully(localFile, part, at);
      await this.#write(at, part);
    }
  }

  #recordProgress(receivedBytes: number): void {
    const { runtime, identity } = this.#options;
    this.#meter?.setReceivedBytes(receivedBytes);
    this.#updateLag((this.progress?.sizeBytes ?? receivedBytes) - receivedBytes);
    if (runtime.clock.monotonicMs() >= this.#nextProgressLogAtMs) {
      this.#nextProgressLogAtMs += logIntervalMs;
      runtime.logger.info({ replica: identity.replicaName, ...this.progress }, 'copying a snapshot');
    }
  }

  /** Until streaming resumes, the position of the snapshot is all that is known of the upstream. */
  #updateLag(unsentBytes: number): void {
    this.#options.lag.recordHeartbeat({
      tipTxId: this.#snapshotTxId,
      commitTxId: this.#snapshotTxId,
      unsentBytes,
      // The acknowledgements of this replica do not count while it copies.
      counts: false,
    });
  }

  async #install({ sha256 }: SnapshotEnd): Promise<void> {
    this.#options.onInstalling();
    await this.#options.inbox.install(sha256);
    this.#options.refresh?.markSnapshotInstalled();
  }
}

function headerOf({ snapshotId, sizeBytes, databaseId, position }: HeaderMessage): SnapshotHeader {
  const hasValidIds = /^[0-9a-f]{16}$/.test(snapshotId) && databaseId.length === databaseIdBytes;
  if (position === undefined || !hasValidIds) {
    throw new QuorateError('PROTOCOL_ERROR', 'the snapshot header lacks a valid id, database id or position');
  }
  return { snapshotId, sizeBytes, databaseId, position };
}

/** Progress of copying a snapshot. The rate only covers the current attempt. */
export class ProgressMeter {
  readonly #clock: Clock;
  readonly #sizeBytes: number;
  readonly #fromBytes: number;
  readonly #startedAtMs: number;
  #receivedBytes: number;

  constructor(clock: Clock, sizeBytes: number, fromBytes: number) {
    this.#clock = clock;
    this.#sizeBytes = sizeBytes;
    this.#fromBytes = fromBytes;
    this.#receivedBytes = fromBytes;
    this.#startedAtMs = clock.monotonicMs();
  }

  setReceivedBytes(totalBytes: number): void {
    this.#receivedBytes = totalBytes;
  }

  get progress(): SnapshotProgress {
    const seconds = (this.#clock.monotonicMs() - this.#startedAtMs) / 1000;
    const bytesPerSecond = seconds > 0 ? (this.#receivedBytes - this.#fromBytes) / seconds : 0;
    const missingBytes = this.#sizeBytes - this.#receivedBytes;
    return {
      receivedBytes: this.#receivedBytes,
      sizeBytes: this.#sizeBytes,
      bytesPerSecond,
      secondsLeft: bytesPerSecond > 0 ? missingBytes / bytesPerSecond : 0,
    };
  }
}
