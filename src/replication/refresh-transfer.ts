import type { CurrentFile } from '../database/interface.ts';
import type { QuorateError } from '../errors/interface.ts';
import type { SnapshotDifference, SnapshotRefresh } from '../proto/interface.ts';
import { choosePieceBytes, hashPieces } from './file-pieces.ts';

/** A compressed log up to this size in bytes is received without checking whether a snapshot would be smaller. */
const shortLogBytes = 1024 * 1024;

/**
 * The same limit as a fraction of the database file; the larger one applies. Comparing pages reads the whole file on both nodes, which
 * costs more than receiving a short log.
 */
const shortLogFraction = 1 / 256;

/**
 * What a refresh has transferred, and how many bytes each way needs after compression; undefined if it was not possible or not
 * examined.
 */
export interface TransferReport {
  readonly kind: 'log' | 'pages' | 'file';
  readonly logBytes?: number | undefined;
  readonly pagesBytes?: number | undefined;
  readonly fileBytes?: number | undefined;
}

/** The content of a replica that is refreshed. */
export interface RefreshedContent {
  /** Bytes of the SQLite file. */
  databaseBytes(): number;
  /** Undefined for a replica without content. */
  currentFile(): Promise<CurrentFile | undefined>;
}

/**
 * Finds the cheapest way to refresh a replica that connects only on a schedule: the log since the last refresh, the changed pages, or the
 * whole file. The replicator reports each size to this object as it learns it.
 */
export class RefreshTransfer {
  readonly #content: RefreshedContent;
  #localFile: CurrentFile | undefined;
  #logBytes: number | undefined;
  /** Term of the upstream when it confirmed that it has the replica's log. */
  #logTerm: unknown;
  #pagesBytes: number | undefined;
  #fileBytes: number | undefined;
  /** Bytes that the snapshot needs; undefined until it is known. */
  #snapshotBytes: number | undefined;
  #isSnapshotInstalled = false;

  constructor(content: RefreshedContent) {
    this.#content = content;
  }

  /** Largest log that is received; for a longer one, a snapshot is examined first. */
  get maxLogBytes(): number {
    return this.#isSnapshotInstalled || this.isLogSmallest
      ? Number.POSITIVE_INFINITY
      : Math.max(shortLogBytes, this.#content.databaseBytes() * shortLogFraction);
  }

  /** Whether the log was found to need no more bytes than a snapshot. */
  get isLogSmallest(): boolean {
    return this.#logBytes !== undefined && this.#snapshotBytes !== undefined && this.#logBytes <= this.#snapshotBytes;
  }

  get report(): TransferReport {
    const sizes = { logBytes: this.#logBytes, pagesBytes: this.#pagesBytes, fileBytes: this.#fileBytes };
    return { kind: this.#isSnapshotInstalled ? (this.#pagesBytes === undefined ? 'file' : 'pages') : 'log', ...sizes };
  }

  /** Call this when the log is too long, or the upstream no longer has it. */
  recordLogRefused({ details }: QuorateError): void {
    const bytes = details?.['logBytes'];
    this.#logTerm = details?.['term'];
    this.#logBytes = typeof bytes === 'number' ? bytes : undefined;
    this.#snapshotBytes = undefined;
  }

  /** Call this when the upstream begins to send a log of this many bytes. */
  recordLogStarted(bytes: number): void {
    if (!this.#isSnapshotInstalled) {
      this.#logBytes = bytes;
    }
  }

  /** Whether a snapshot of this term has everything that is committed in the replica's log. */
  snapshotContainsLog(snapshotTerm: number): boolean {
    return this.#logTerm === snapshotTerm;
  }

  /** Without room for a second copy of the file, the log is received, whatever its size. Returns whether that is possible. */
  tryFallBackToLog({ code }: QuorateError): boolean {
    if (code !== 'DISK_FULL' || this.#logBytes === undefined) {
      return false;
    }
    this.#snapshotBytes = Number.POSITIVE_INFINITY;
    this.#pagesBytes = undefined;
    this.#fileBytes = undefined;
    return true;
  }

  /** Describes the replica's own file to the upstream. Reading it ends with the signal. */
  async describeLocalFile(committedTxId: number, signal?: AbortSignal): Promise<SnapshotRefresh> {
    this.#localFile = abortableFile(signal, await this.#content.currentFile());
    const pieceBytes = this.#localFile === undefined ? 0 : choosePieceBytes(this.#localFile.sizeBytes);
    const hashes = this.#localFile === undefined ? Buffer.alloc(0) : await hashPieces(this.#localFile, pieceBytes);
    return { pieceBytes, hashes, logBytes: this.#logBytes ?? 0, committedTxId };
  }

  /** Call this when the upstream has compared its file with that of the replica. */
  recordComparison({ changedBytes, fileBytes }: SnapshotDifference): void {
    this.#snapshotBytes = changedBytes;
    this.#fileBytes = fileBytes;
    this.#pagesBytes = this.#localFile !== undefined && changedBytes < fileBytes ? changedBytes : undefined;
  }

  /** Call this when the upstream begins to send a file. An upstream of an earlier version has not compared it before. */
  recordSnapshotHeader(fileBytes: number, offset: number): void {
    if (this.#snapshotBytes === undefined) {
      this.#snapshotBytes = fileBytes - offset;
      this.#fileBytes = fileBytes;
      this.#pagesBytes = undefined;
    }
  }

  /** The replica's own file, whose equal parts are not sent. */
  get localFile(): CurrentFile | undefined {
    return this.#localFile;
  }

  markSnapshotInstalled(): void {
    this.#isSnapshotInstalled = true;
  }
}

function abortableFile(signal: AbortSignal | undefined, file: CurrentFile | undefined): CurrentFile | undefined {
  return (
    file && {
      sizeBytes: file.sizeBytes,
      read: async (target, offset) => {
        signal?.throwIfAborted();
        return await file.read(target, offset);
      },
    }
  );
}
