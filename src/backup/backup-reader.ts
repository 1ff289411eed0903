import type { Origin } from '../database/interface.ts';
import { QuorateError } from '../errors/interface.ts';
import {
  decodeRecords,
  type LogPosition,
  type LogRecord,
  type RecordBatch,
  splitRecords,
  type TxId,
  verifyBatch,
} from '../log/interface.ts';
import { unpooledCopy } from '../runtime/interface.ts';
import { summarizeRecord } from '../sqlite/interface.ts';
import {
  type BackupContent,
  currentHistory,
  type HistoryPiece,
  isKnownBy,
  isSamePosition,
  type RestorableStretch,
  rangeOf,
  restorableStretches,
  stretchAt,
  unreadableEnd,
} from './backup-content.ts';
import { BackupFolder, extendedContent, MissingObject, newestContent, readAhead } from './backup-folder.ts';
import { explainBreak, notRestorable } from './broken-chain.ts';
import {
  type DamagedObject,
  type LogRun,
  type NewestContent,
  partKeys,
  type StoredLog,
  type StoredSnapshot,
  snapshotPartBytes,
} from './objects.ts';
import { lastRecordUntil } from './time-search.ts';
import type {
  BackupTransaction,
  ObjectStore,
  RestorableRange,
  RestorePlan,
  RestorePoint,
  Sealer,
  SealOptions,
} from './types.ts';

/** Size from which records are passed on, in bytes. */
const pieceBytes = 4 * 1024 * 1024;

export interface ReaderOptions extends SealOptions {
  /** 32 hexadecimal digits. Default: all databases that had this name. */
  readonly databaseId?: string | undefined;
  /** Cancels all reads. */
  readonly signal?: AbortSignal | undefined;
  /** See `BackupUploaderOptions`. */
  readonly sealer?: Sealer | undefined;
  /** With `databaseId`: what another reader has found a moment ago. Those objects are not read again. */
  readonly earlier?: NewestContent | undefined;
  /** Keeps the first small uploads that are read, because opening a backup reads the recent ones, too. Default false. */
  readonly cachesUploads?: boolean | undefined;
}

/** A position, and the time of its transaction in milliseconds since 1970. */
interface Moment {
  readonly position: LogPosition;
  readonly atMs: number;
}

/**
 * Reads the backup of one database. Objects that are merged or deleted meanwhile are found in their new form. The methods throw
 * BACKUP_UNAVAILABLE, BACKUP_REFUSED, BACKUP_CORRUPT and CANCELLED.
 */
export class BackupReader {
  readonly folder: BackupFolder;
  #content: BackupContent = { logs: [], snapshots: [] };
  #stretches: readonly RestorableStretch[] = [];
  #damaged: readonly DamagedObject[] = [];
  /** See `BackupUploaderOptions`; undefined if an earlier version has written the backup. */
  serverId: string | undefined;
  /** See `Manifest`. */
  isOfReplica = false;
  isDemoted = false;
  /** Undefined for a database that was not restored, and if an earlier version has written the backup. */
  origin: Origin | undefined;
  /** The result of the last `refresh`, with which an uploader can begin. */
  newest: NewestContent | undefined;

  /** Opens the one with the newest transaction. @throws QuorateError as `openBackup` does */
  static async open(store: ObjectStore, database: string, options: ReaderOptions = {}): Promise<BackupReader> {
    const readers = await BackupReader.openAll(store, database, options);
    return readers.reduce((newest, reader) => (reader.newestMs >= newest.newestMs ? reader : newest));
  }

  /**
   * Opens the backups of all databases that have had this name, at least one.
   * @throws QuorateError BACKUP_NOT_FOUND, BACKUP_KEY_REQUIRED, FORMAT_VERSION, and those of the methods
   */
  static async openAll(store: ObjectStore, database: string, options: ReaderOptions): Promise<BackupReader[]> {
    const { databaseId, signal, earlier, sealer, cachesUploads, ...seal } = options;
    const ids = databaseId === undefined ? await store.folders(`${database}/`, signal) : [databaseId];
    const readers = ids.map((id) => {
      const folder = new BackupFolder({
        store,
        database,
        databaseId: unpooledCopy(Buffer.from(id, 'hex')),
        seal,
        sealer,
        signal,
        cachesUploads,
      });
      return new BackupReader(folder);
    });
    await Promise.all(readers.map((reader) => reader.refresh(earlier)));
    // A backup that was asked for by its id can still be waiting for its first snapshot.
    const found = readers.filter((reader) => databaseId !== undefined || reader.#stretches.length > 0);
    if (found.length === 0) {
      throw new QuorateError('BACKUP_NOT_FOUND', `${store.name} has no backup of database ${database}`);
    }
    return found;
  }

  private constructor(folder: BackupFolder) {
    this.folder = folder;
  }

  get databaseId(): Uint8Array {
    return this.folder.databaseId;
  }

  get content(): BackupContent {
    return this.#content;
  }

  /** Manifests and recent uploads that could not be read: the backup is used without them. */
  get damaged(): readonly DamagedObject[] {
    return this.#damaged;
  }

  /** Time of the newest transaction, in milliseconds since 1970. */
  get newestMs(): number {
    const { logs, snapshots } = this.#content;
    return Math.max(0, snapshots.at(-1)?.atMs ?? 0, logs.at(-1)?.runs.at(-1)?.lastMs ?? 0);
  }

  /** The highest term of all transactions, also of those that a failover dropped. */
  get latestTerm(): number {
    const { logs, snapshots } = this.#content;
    const ends = [
      ...snapshots.map(({ position }) => position),
      ...logs.flatMap(({ runs }) => runs.map(({ end }) => end)),
    ];
    return ends.reduce((latest, { term }) => Math.max(latest, term), 0);
  }

  /** Finds what was uploaded, merged or removed since. */
  async refresh(earlier?: NewestContent): Promise<void> {
    const completeAtMs = this.folder.storeClockMs;
    const content = (earlier && (await extendedContent(this.folder, earlier))) ?? (await newestContent(this.folder));
    this.newest = { ...content, completeAtMs };
    const { manifest, recent, damaged } = content;
    const logs = [...(manifest?.logs ?? []), ...recent].filter(({ runs }) => runs.length > 0);
    // The transactions of a damaged upload are a gap.
    const endsWithGap = recent.at(-1)?.runs.length === 0;
    this.#damaged = damaged;
    this.serverId = manifest?.serverId;
    this.isOfReplica = manifest?.isOfReplica === true;
    this.isDemoted = manifest?.isDemoted === true;
    this.origin = manifest?.origin;
    this.#content = { logs, snapshots: manifest?.snapshots ?? [] };
    this.#stretches = [...restorableStretches(this.#content), ...(endsWithGap ? [unreadableEnd] : [])];
  }

  /**
   * Call this when a read has failed, and repeat the read: the object was merged or deleted, and the backup does not need it any
   * more. @throws the error in any other case
   */
  async findAgain(error: unknown): Promise<void> {
    if (!(error instanceof MissingObject)) {
      throw error;
    }
    await this.refresh();
    const { logs, snapshots } = this.#content;
    const parts = snapshots.flatMap((snapshot) => [...partKeys(this.folder.path, snapshot)]);
    if (parts.includes(error.key) || logs.some(({ key }) => key === error.key)) {
      throw error;
    }
  }

  /** What can be restored; transactions are missing between two ranges. */
  restorable(): readonly RestorableRange[] {
    return this.#stretches.flatMap((stretch) => rangeOf(stretch) ?? []);
  }

  /** Whether it may be possible to restore a moment; `plan` knows for certain. */
  reaches(point: RestorePoint): boolean {
    return stretchAt(this.#stretches, point) !== undefined;
  }

  /** What to read to restore a moment. @throws QuorateError BACKUP_NOT_FOUND, BACKUP_CORRUPT with the nearest moments that can be restored */
  async plan(point: RestorePoint): Promise<RestorePlan> {
    for (;;) {
      try {
        return await this.#plan(point);
      } catch (error) {
        await this.findAgain(error).catch((failure: unknown) => {
          throw this.explain(failure);
        });
      }
    }
  }

  /** If a restore from `snapshot` has failed at a broken part of the backup, adds to its error which states can still be restored. */
  explain(error: unknown, snapshot?: StoredSnapshot): unknown {
    return explainBreak(error, { folder: this.folder, stretches: this.#stretches, snapshot });
  }

  async #plan(point: RestorePoint): Promise<RestorePlan> {
    const stretch = stretchAt(this.#stretches, point);
    const target = stretch && (await this.#momentIn(stretch, point));
    const snapshot = target && (await this.#snapshotFor(stretch, target.position));
    if (stretch === undefined || target === undefined || snapshot === undefined) {
      throw notRestorable(this.folder, this.restorable(), point);
    }
    const pieces = piecesBetween(stretch, snapshot.position.txId, target.position.txId);
    const logs = new Set(pieces.map(({ log }) => log));
    return {
      databaseId: this.databaseId,
      snapshot,
      end: target.position,
      endMs: target.atMs,
      sizeBytes: snapshot.storedBytes + sum([...logs].map(({ sizeBytes }) => sizeBytes)),
      recordBytes: sum(pieces.map(({ run }) => run.sizeBytes)),
    };
  }

  /** The newest snapshot of the same history up to a position. */
  async #snapshotFor({ snapshots }: RestorableStretch, end: LogPosition): Promise<StoredSnapshot | undefined> {
    for (const snapshot of snapshots.toReversed()) {
      if (await this.leadsTo(snapshot.position, end)) {
        return snapshot;
      }
    }
    return undefined;
  }

  async #momentIn(stretch: RestorableStretch, point: RestorePoint): Promise<Moment> {
    const last =
      point.kind === 'time'
        ? await this.#lastUntil(stretch, point.atMs)
        : await this.#lastRecord(stretch, point.kind === 'latest' ? Infinity : point.txId);
    return last ?? { position: stretch.after, atMs: stretch.snapshots[0]?.atMs ?? 0 };
  }

  /** The last transaction of a stretch up to one; undefined if all are later. */
  async #lastRecord({ pieces }: RestorableStretch, throughTxId: TxId): Promise<Moment | undefined> {
    for (const piece of pieces.filter(({ run }) => run.after.txId < throughTxId).reverse()) {
      const { run, end } = piece;
      if (end === run.end && end.txId <= throughTxId) {
        return { position: end, atMs: run.lastMs };
      }
      const last = (await this.#recordsOf(piece)).findLast(({ txId }) => txId <= throughTxId);
      if (last !== undefined) {
        return momentOf(last);
      }
    }
    return undefined;
  }

  /** The last transaction of a stretch up to a time; undefined if all are later. */
  async #lastUntil({ pieces, snapshots }: RestorableStretch, atMs: number): Promise<Moment | undefined> {
    // A snapshot proves that its transactions were written before it, whatever their times. The log before it may be damaged.
    const proof = snapshots.findLast((snapshot) => isKnownBy(snapshot.atMs, atMs));
    const proven = pieces.findLast(({ run, end }) => end === run.end && end.txId === proof?.position.txId);
    const isProven = proven !== undefined && proven.run.lastMs <= atMs;
    if (isProven && pieces.slice(pieces.indexOf(proven) + 1).every(({ run }) => !mayContain(run, 0, atMs))) {
      return { position: proven.end, atMs: proven.run.lastMs };
    }
    const last = await lastRecordUntil(pieces, atMs, (piece) => this.#recordsOf(piece));
    return last && momentOf(last);
  }

  async #recordsOf({ log, run, end }: HistoryPiece): Promise<LogRecord[]> {
    const { runs } = await this.folder.readLog(log.key);
    const { records = new Uint8Array() } = runs.find(({ seq }) => seq === run.seq) ?? {};
    return Array.from(decodeRecords(records)).filter(({ txId }) => txId <= end.txId);
  }

  /** Whether the current history has this position, and leads from there to `end` without a gap. */
  async leadsTo(position: LogPosition, end: LogPosition): Promise<boolean> {
    const stretch = this.#stretchWith(position, end);
    const known = stretch && (await this.#lastRecord(stretch, position.txId));
    return stretch !== undefined && isSamePosition(known?.position ?? stretch.after, position);
  }

  /** The position of a transaction, if the uploads from there to `end` have no gap and at most `maxBytes`. */
  async positionWithin(txId: TxId, end: LogPosition, maxBytes: number): Promise<LogPosition | undefined> {
    const stretch = this.#stretchWith({ txId }, end);
    if (stretch === undefined) {
      return undefined;
    }
    const sizeBytes = piecesBetween(stretch, txId, end.txId).reduce((sum, { run }) => sum + run.sizeBytes, 0);
    return sizeBytes > maxBytes ? undefined : ((await this.#lastRecord(stretch, txId))?.position ?? stretch.after);
  }

  #stretchWith(after: Pick<LogPosition, 'txId'>, end: LogPosition): RestorableStretch | undefined {
    const isInOrder = after.txId <= end.txId;
    return this.#stretches.find((stretch) => {
      return isInOrder && stretch.after.txId <= after.txId && end.txId <= stretch.end.txId;
    });
  }

  /**
   * The content of a snapshot from `offset` on.
   * @throws QuorateError BACKUP_CORRUPT when a part is missing, perhaps because the snapshot is no longer in the backup
   */
  async *snapshotContent(snapshot: StoredSnapshot, offset = 0): AsyncGenerator<Uint8Array, void, undefined> {
    const firstPart = Math.floor(offset / snapshotPartBytes);
    let skippedBytes = offset % snapshotPartBytes;
    const parts = [...partKeys(this.folder.path, snapshot)].slice(firstPart);
    const objects = parts.map((key) => ({ key, sizeBytes: snapshotPartBytes }));
    for await (const content of readAhead(objects, ({ key }) => this.readPart(key))) {
      yield content.subarray(skippedBytes);
      skippedBytes = 0;
    }
  }

  /** A part of a snapshot. @throws QuorateError BACKUP_CORRUPT when it is missing */
  async readPart(key: string): Promise<Uint8Array> {
    return (await this.folder.read(key)).body;
  }

  /**
   * The verified records after a position, up to `end`.
   * @throws QuorateError BACKUP_NOT_FOUND when the backup no longer leads from one to the other
   */
  async *records(after: LogPosition, end: LogPosition): AsyncGenerator<RecordBatch, void, undefined> {
    for (let position = after; position.txId < end.txId;) {
      try {
        for await (const batch of this.#storedRecords(position, end)) {
          position = batch.end;
          yield batch;
        }
      } catch (error) {
        await this.findAgain(error);
      }
    }
  }

  async *#storedRecords(after: LogPosition, end: LogPosition): AsyncGenerator<RecordBatch, void, undefined> {
    const stretch = this.#stretchWith(after, end);
    if (stretch === undefined) {
      throw notRestorable(this.folder, this.restorable(), { kind: 'transaction', txId: end.txId });
    }
    let reached = after;
    const objects = objectsOf(piecesBetween(stretch, after.txId, end.txId));
    for await (const { key, runs } of readAhead(objects, (object) => this.#read(object))) {
      for (const { records, throughTxId } of runs) {
        const range = { afterTxId: reached.txId, throughTxId: Math.min(throughTxId, end.txId), pieceBytes };
        for (const { bytes } of splitRecords(records, range)) {
          const batch = follow(key, bytes, reached);
          reached = batch.end;
          yield batch;
        }
      }
    }
    if (reached.txId < end.txId) {
      throw new QuorateError('BACKUP_CORRUPT', `transaction ${reached.txId + 1} is missing`);
    }
  }

  async #read({ log: { key }, pieces }: StoredPieces): Promise<PieceRecords> {
    const { runs } = await this.folder.readLog(key);
    return {
      key,
      runs: runs.flatMap(({ seq, records }) => {
        const piece = pieces.find(({ run }) => run.seq === seq);
        return piece === undefined ? [] : [{ records, throughTxId: piece.end.txId }];
      }),
    };
  }

  /** All transactions between two times in the order of their uploads, also those that a failover dropped. */
  async *transactions(fromMs = 0, toMs = Infinity): AsyncGenerator<BackupTransaction, void, undefined> {
    for (let seq: number | undefined = 0; seq !== undefined;) {
      try {
        for await (const { run, endTxId } of this.#runsBetween(seq, fromMs, toMs)) {
          seq = run.seq;
          for (const { txId, term, hash, timeMs, sizeBytes, operations } of decodeRecords(run.records)) {
            if (timeMs >= fromMs && timeMs <= toMs) {
              const position = { txId, term, hash };
              yield { position, atMs: timeMs, sizeBytes, ...summarizeRecord(operations), isLost: txId > endTxId };
            }
          }
        }
        seq = undefined;
      } catch (error) {
        await this.findAgain(error);
      }
    }
  }

  /**
   * The transactions of the current history before one, the newest first.
   * @param untilMs leaves out uploads that begin after this time, in milliseconds since 1970
   */
  async *recordsBefore(beforeTxId: TxId, untilMs = Infinity): AsyncGenerator<LogRecord, void, undefined> {
    for (let nextTxId: TxId | undefined = beforeTxId; nextTxId !== undefined;) {
      try {
        for await (const record of this.#recordsBefore(nextTxId, untilMs)) {
          nextTxId = record.txId;
          yield record;
        }
        nextTxId = undefined;
      } catch (error) {
        await this.findAgain(error);
      }
    }
  }

  async *#recordsBefore(txId: TxId, untilMs: number): AsyncGenerator<LogRecord, void, undefined> {
    const isWanted = ({ run }: HistoryPiece) => run.after.txId + 1 < txId && mayContain(run, 0, untilMs);
    for (const object of objectsOf(currentHistory(this.#content.logs).filter(isWanted)).reverse()) {
      const { runs } = await this.#read(object);
      for (const { records, throughTxId } of runs.toReversed()) {
        yield* Array.from(decodeRecords(records))
          .filter((record) => record.txId < txId && record.txId <= throughTxId)
          .reverse();
      }
    }
  }

  /** The uploads after `afterSeq` with transactions of that time, and how far each belongs to the current history. */
  async *#runsBetween(afterSeq: number, fromMs: number, toMs: number) {
    const { logs } = this.#content;
    const ends = new Map(currentHistory(logs).map(({ run, end }) => [run.seq, end.txId]));
    const isWanted = (run: LogRun) => run.seq > afterSeq && mayContain(run, fromMs, toMs);
    const wanted = logs
      .filter(({ runs }) => runs.some(isWanted))
      .map(({ key, runs }) => ({ key, sizeBytes: bytesOf(runs) }));
    for await (const { runs } of readAhead(wanted, ({ key }) => this.folder.readLog(key))) {
      for (const run of runs.filter(isWanted)) {
        yield { run, endTxId: ends.get(run.seq) ?? 0 };
      }
    }
  }
}

function momentOf({ txId, term, hash, timeMs }: LogRecord): Moment {
  return { position: { txId, term, hash: Uint8Array.from(hash) }, atMs: timeMs };
}

/** Whether an upload may have transactions of that time. After a clock has been corrected, later ones can have an earlier time. */
function mayContain({ firstMs, lastMs }: LogRun, fromMs: number, toMs: number): boolean {
  return lastMs < firstMs || (firstMs <= toMs && lastMs >= fromMs);
}

/** An object with parts of the current history. */
interface StoredPieces {
  readonly log: StoredLog;
  readonly pieces: readonly HistoryPiece[];
  readonly sizeBytes: number;
}

interface PieceRecords {
  readonly key: string;
  readonly runs: readonly { readonly records: Uint8Array; readonly throughTxId: TxId }[];
}

function piecesBetween({ pieces }: RestorableStretch, afterTxId: TxId, throughTxId: TxId): HistoryPiece[] {
  return pieces.filter(({ run, end }) => end.txId > afterTxId && run.after.txId < throughTxId);
}

function objectsOf(pieces: readonly HistoryPiece[]): StoredPieces[] {
  return [...Map.groupBy(pieces, ({ log }) => log)].map(([log, own]) => ({
    log,
    pieces: own,
    sizeBytes: bytesOf(log.runs),
  }));
}

function bytesOf(runs: readonly { readonly sizeBytes: number }[]): number {
  return sum(runs.map(({ sizeBytes }) => sizeBytes));
}

function sum(numbers: readonly number[]): number {
  return numbers.reduce((total, number) => total + number, 0);
}

/** Verifies records. @throws QuorateError BACKUP_CORRUPT when they do not continue the position before */
function follow(key: string, records: Uint8Array, before: LogPosition): RecordBatch {
  try {
    return verifyBatch(records, before);
  } catch (cause) {
    throw new QuorateError('BACKUP_CORRUPT', `${key} does not continue transaction ${before.txId}`, {
      cause,
      details: { object: key },
    });
  }
}
