import { BackupReader, type StoredSnapshot } from '../../../backup/interface.ts';
import type { Upstream } from '../../../database/interface.ts';
import { asQuorateError, QuorateError } from '../../../errors/interface.ts';
import type { ExportSnapshotRequest, ExportSnapshotResponse, Position } from '../../../proto/interface.ts';
import { maxBackupSnapshots, type SnapshotTransport, snapshotFormat } from '../../../replication/interface.ts';
import type { NodeBackups } from './node-backups.ts';

/** How long a backup may be unavailable before the snapshot is copied from the upstream instead, in milliseconds. */
const maxUnavailableMs = 60_000;

/** A snapshot in a backup. */
interface FoundSnapshot {
  readonly backup: BackupReader;
  readonly snapshot: StoredSnapshot;
  /** The id with which the replica resumes an interrupted copy of this snapshot. */
  readonly snapshotId: string;
}

type SnapshotMessages = AsyncGenerator<ExportSnapshotResponse, void, undefined>;

/**
 * Seeds a new replica from a backup, so that its upstream need not send a whole snapshot. The replica offers the positions of the backup's
 * snapshots, and the upstream chooses one that its log continues. If there is none, or the backup cannot be read, the upstream sends its
 * own snapshot.
 */
export class BackupSeeding implements SnapshotTransport {
  readonly #upstreamTransport: SnapshotTransport;
  readonly #backups: NodeBackups;
  readonly #target: string;
  /** When a read failed for the first time since the last success, by the monotonic clock. */
  #unavailableSinceMs: number | undefined;
  /** URL of the backup from which the snapshot is being copied; undefined if it comes from the upstream. */
  backup: string | undefined;

  /** @param target URL of the backups */
  constructor(upstreams: SnapshotTransport, backups: NodeBackups, target: string) {
    this.#upstreamTransport = upstreams;
    this.#backups = backups;
    this.#target = target;
  }

  async *openSnapshot(upstream: Upstream, request: ExportSnapshotRequest, signal: AbortSignal): SnapshotMessages {
    const { database } = upstream;
    this.backup = undefined;
    // A scheduled replica that refreshes gets only the differences, which only the upstream can compute.
    const found = request.refresh === undefined ? await this.#listSnapshots(database, request, signal) : [];
    const backups = found.map(({ snapshot }) => positionMessage(snapshot));
    let chosen: Position | undefined;
    for await (const response of this.#upstreamTransport.openSnapshot(upstream, { ...request, backups }, signal)) {
      if (response.message?.$case === 'backup') {
        chosen = response.message.value;
      } else {
        if (response.message?.$case === 'header' && found.length > 0) {
          this.#warnOfFallback(database, 'the log of the upstream does not continue it');
        }
        yield response;
      }
    }
    if (chosen !== undefined) {
      try {
        using _slot = await this.#backups.seedingSlots.acquire(1, signal);
        yield* this.#streamSnapshot(found, chosen, request);
      } catch (error) {
        this.#fallBackOrThrow(database, error, signal);
        yield* this.#upstreamTransport.openSnapshot(upstream, { ...request, snapshotId: '', offset: 0 }, signal);
      }
    }
  }

  /** Lists the snapshots of the backup, newest first. An interrupted copy can only resume with the snapshot that it began with. */
  async #listSnapshots(
    database: string,
    { snapshotId }: ExportSnapshotRequest,
    signal: AbortSignal,
  ): Promise<readonly FoundSnapshot[]> {
    const { targetStores, seal, seedingSlots } = this.#backups;
    try {
      using _slot = await seedingSlots.acquire(1, signal);
      const store = await targetStores.open(this.#target);
      const backup = await BackupReader.open(store, database, { ...seal, signal });
      return backup.content.snapshots
        .map((snapshot) => ({ backup, snapshot, snapshotId: Buffer.from(snapshot.sha256).toString('hex', 0, 8) }))
        .filter((found) => snapshotId === '' || found.snapshotId === snapshotId)
        .slice(-maxBackupSnapshots)
        .reverse();
    } catch (error) {
      this.#fallBackOrThrow(database, error, signal);
      return [];
    }
  }

  async *#streamSnapshot(
    found: readonly FoundSnapshot[],
    { txId }: Position,
    request: ExportSnapshotRequest,
  ): SnapshotMessages {
    const { database } = request;
    const { backup, snapshot, snapshotId } =
      found.find(({ snapshot: { position } }) => position.txId === txId) ?? throwUnknownSnapshot();
    this.backup = this.#target;
    this.#backups.runtime.logger.info({ database, backup: this.#target, txId }, 'copying a snapshot from a backup');
    let offset = snapshotId === request.snapshotId ? request.offset : 0;
    const { sizeBytes, sha256 } = snapshot;
    const position = positionMessage(snapshot);
    const databaseId = Buffer.from(backup.databaseId);
    const header = { snapshotId, sizeBytes, databaseId, position, format: snapshotFormat, offset };
    yield { message: { $case: 'header', value: header } };
    for await (const part of backup.snapshotContent(snapshot, offset)) {
      this.#unavailableSinceMs = undefined;
      const content = Buffer.from(part.buffer, part.byteOffset, part.length);
      offset += part.length;
      yield { message: { $case: 'chunk', value: { offset: offset - part.length, content } } };
    }
    yield { message: { $case: 'end', value: { sha256: Buffer.from(sha256) } } };
  }

  /**
   * Handles a failed read of the backup. Returns normally if the caller should fall back to a snapshot from the upstream.
   * @throws QuorateError if the copy was cancelled, or the backup should be tried again before falling back
   */
  #fallBackOrThrow(database: string, thrown: unknown, signal: AbortSignal): void {
    const error = asQuorateError(thrown);
    const nowMs = this.#backups.runtime.clock.monotonicMs();
    this.#unavailableSinceMs ??= nowMs;
    if (signal.aborted || (error.retryable && nowMs - this.#unavailableSinceMs < maxUnavailableMs)) {
      // The message omits the URL of the backup, which not every user who sees this error may know.
      throw new QuorateError(error.code, 'the backup cannot be read at the moment', { cause: error });
    }
    this.backup = undefined;
    this.#warnOfFallback(database, error.message);
  }

  #warnOfFallback(database: string, reason: string): void {
    const fields = { database, backup: this.#target, reason };
    this.#backups.runtime.logger.warn(fields, 'cannot copy from the backup: copying a snapshot from the upstream');
  }
}

function throwUnknownSnapshot(): never {
  throw new QuorateError('PROTOCOL_ERROR', 'the upstream has chosen a snapshot that the backup does not have');
}

function positionMessage({ position: { txId, term, hash } }: StoredSnapshot): Position {
  return { txId, term, hash: Buffer.from(hash) };
}
