/** Remembers, in shared memory and across restarts, that the SQLite file may be ahead of the commit position. */
import path from 'node:path';
import type { TransactionLog } from '../../log/interface.ts';
import { locate, type Position, termAt, type VisibleHistory } from '../../position/interface.ts';
import type { FileSystem } from '../../runtime/interface.ts';
import type { SharedPositions } from '../writer/shared-positions.ts';

/** Maximum number of provisional records. Recovery relies on it, so it is part of the stored format. */
export const maxProvisionalRecords = 1_000;

function markPath(contentDirectory: string): string {
  return path.join(contentDirectory, 'provisional');
}

/** Durably marks a content. @throws QuorateError IO_ERROR, DISK_FULL */
export function markProvisional(files: FileSystem, contentDirectory: string): void {
  files.writeFileAtomicSync(markPath(contentDirectory), new Uint8Array());
}

/** The mark of one content, as its writer maintains it. */
export class ProvisionalMark {
  readonly #files: FileSystem;
  readonly #directory: string;
  readonly #positions: SharedPositions;
  #exists: boolean;
  /** A mark that a killed process has left may not be durable. */
  #isDurable = false;

  constructor(files: FileSystem, contentDirectory: string, positions: SharedPositions) {
    this.#files = files;
    this.#directory = contentDirectory;
    this.#positions = positions;
    this.#exists = files.existsSync(markPath(contentDirectory));
  }

  get exists(): boolean {
    return this.#exists;
  }

  /** Call this before SQLite commits a position that is not committed. Returns false if it must not. */
  announce({ txId, term }: Position): boolean {
    const positions = this.#positions;
    const isAllowed = () => positions.get('gateSuspensions') === 0;
    if (txId - positions.get('commit') > maxProvisionalRecords || !isAllowed() || !this.#store()) {
      return false;
    }
    const before = positions.get('provisional');
    positions.set('provisional', txId);
    // A reader that has suspended the gate meanwhile may have missed this position.
    if (!isAllowed()) {
      positions.set('provisional', before);
      return false;
    }
    positions.set('provisionalTerm', term);
    return true;
  }

  #store(): boolean {
    try {
      if (!this.#isDurable) {
        this.#exists = true;
        markProvisional(this.#files, this.#directory);
        this.#isDurable = true;
      }
    } catch {
      // The batch waits for its acknowledgements instead, which needs no space on the disk.
    }
    return this.#isDurable;
  }

  /**
   * Call this when a role has opened the file, before it sets the commit position. Returns the last transaction in the file that is certainly
   * committed.
   * @param log undefined if it cannot be opened
   */
  onOpened(content: VisibleHistory, log: TransactionLog | undefined): number {
    const positions = this.#positions;
    const { appliedTxId, termStarts } = content;
    const announced = { txId: positions.get('provisional'), term: positions.get('provisionalTerm') };
    if (positions.hasProvisional && locate(announced, content) !== 'shown') {
      positions.add('undoCount', 1);
    }
    if (!this.#exists || appliedTxId === 0) {
      positions.set('provisional', 0);
      return appliedTxId;
    }
    positions.set('provisional', appliedTxId);
    positions.set('provisionalTerm', termAt(appliedTxId, termStarts));
    // Records before the log are committed, unless it begins after a provisional snapshot.
    const beforeLogTxId = log === undefined || log.firstTxId > appliedTxId ? 0 : log.firstTxId - 1;
    return Math.max(appliedTxId - maxProvisionalRecords, beforeLogTxId);
  }

  /** Removes the mark if the open file has nothing provisional, so that reads need not wait after the next start. */
  removeIfCommitted(): void {
    if (this.#exists && !this.#positions.hasProvisional) {
      this.#exists = false;
      this.#isDurable = false;
      try {
        this.#files.removeSync(markPath(this.#directory));
      } catch {
        // A mark that stays only makes the next start wait for acknowledgements.
      }
    }
  }
}
