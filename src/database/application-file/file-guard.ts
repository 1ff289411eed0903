import type { TransactionLog } from '../../log/interface.ts';
import { type FileState, fileState, nodeFileSystem as files, HeldFile, machine } from '../../runtime/interface.ts';
import { removeWal, WalObserver, type WritingConnection } from '../../sqlite/interface.ts';
import type { SharedPositions } from '../writer/shared-positions.ts';
import {
  type CheckpointRecord,
  hashOf,
  hasRecordedState,
  readRecord,
  recordHash,
  writeRecord,
} from './checkpoint-record.ts';
import { changedFileError, type FileChange, inspectFile } from './file-inspection.ts';

/** Size up to which a closed file is hashed: each time, and when its database closes or its process ends. */
const maxHashedBytes = { always: 256 * 1024, final: 256 * 1024 * 1024 } as const;

interface FileGuardOptions {
  readonly file: string;
  readonly contentDirectory: string;
  readonly positions: SharedPositions;
  readonly log: () => TransactionLog | undefined;
}

/** `changed`: by another program. `incomplete`: a reader keeps the last commits in the WAL. `busy`: a write prevents the close. */
export type CloseOutcome = 'clean' | 'changed' | 'incomplete' | 'busy';

interface OpenFile {
  readonly observer: WalObserver;
  readonly wal: HeldFile | undefined;
  readonly walInode: number | undefined;
  /** The state of the file at the last check or checkpoint. */
  state: FileState | undefined;
  /** The record that was last written. Nothing else writes it while the file is open. */
  record?: CheckpointRecord;
}

/**
 * Keeps the writer from building on changes that another program has made to an application file, which the log would lack (I4). It also
 * records each checkpoint and each close, from which later changes are recognized.
 */
export class FileGuard {
  readonly #options: FileGuardOptions;
  #open: OpenFile | undefined;
  #isUseRecorded = false;

  constructor(options: FileGuardOptions) {
    this.#options = options;
  }

  /** Whether the writer has closed the file until the next write. */
  get isReleased(): boolean {
    return this.#options.positions.get('isFileReleased') === 1;
  }

  /** Call this before a writing connection is opened. @throws QuorateError as `check` does */
  open(): void {
    const { file, positions } = this.#options;
    this.check();
    this.#open ??= {
      state: fileState(file),
      observer: WalObserver.open(file),
      wal: HeldFile.open(`${file}-wal`),
      walInode: fileState(`${file}-wal`)?.inode,
    };
    positions.set('isFileReleased', 0);
  }

  /** Like `open`, for a primary that continues on another thread. It leaves a changed file released, so that only writes are refused. */
  resume(): void {
    if (this.#findChange() === undefined) {
      this.open();
    } else {
      this.#options.positions.set('isFileReleased', 1);
    }
  }

  /** Checks the file whenever this connection has taken SQLite's write lock. */
  watch(connection: WritingConnection): void {
    connection.guardWrites(({ mayOthersHaveCommitted }) => {
      if (mayOthersHaveCommitted || !this.#isAsLeft()) {
        this.check();
      }
      this.#recordUse();
    });
  }

  /** A transaction can write to the WAL without a record in the log, so the log alone does not show that the file is in use again. */
  #recordUse(): void {
    if (!this.#isUseRecorded) {
      this.#writeRecord({
        ...this.#readRecord(),
        isClosed: false,
        use: this.#use({ isCheckpointing: false }),
      });
      this.#isUseRecorded = true;
    }
  }

  #use({ isCheckpointing }: { readonly isCheckpointing: boolean }): CheckpointRecord['use'] {
    return { walInode: this.#open?.walInode, bootId: machine.bootId, isCheckpointing };
  }

  /** @throws QuorateError FILE_CHANGED if another program has changed the file; IO_ERROR, DISK_FULL */
  check(): void {
    const change = this.#findChange();
    if (change !== undefined) {
      throw changedFileError(this.#options, change);
    }
  }

  #isAsLeft(): boolean {
    const { file } = this.#options;
    const state = fileState(file);
    const hasSameWal = this.#open?.wal?.isAtItsPath || fileState(`${file}-wal`)?.inode === this.#open?.walInode;
    return hasSameWal && hasRecordedState({ state: this.#open?.state }, state);
  }

  /** Like `findChange`, but begins with the quick check that each transaction makes. */
  #findChangeSeenBy(connection: WritingConnection): FileChange | undefined {
    return this.#isAsLeft() && !connection.mayOthersHaveCommitted ? undefined : this.#findChange();
  }

  #findChange(): FileChange | undefined {
    const { file, contentDirectory, log } = this.#options;
    const open = this.#open;
    const state = fileState(file);
    if (open !== undefined && state?.inode !== open.state?.inode) {
      return { kind: 'moved', wasComplete: true };
    }
    if (open !== undefined && fileState(`${file}-wal`)?.inode !== open.walInode) {
      // A program that reads its file ends SQLite's lock on it. The next viewer then takes itself for the last connection.
      return { kind: 'lost WAL', wasComplete: true };
    }
    const change = inspectFile({ file, contentDirectory, log: log(), observer: open?.observer });
    if (change === undefined) {
      this.#accept(state);
    }
    return change;
  }

  /** Records a state that differs only in its metadata, so that the next check is quick. */
  #accept(state: FileState | undefined): void {
    const record = this.#readRecord();
    if (!hasRecordedState(record, state)) {
      this.#writeRecord({ ...record, state });
    }
    if (this.#open !== undefined) {
      this.#open.state = state;
    }
  }

  /**
   * Runs a checkpoint, unless its pages would be written into another program's content, or a reader would let it write only some of them.
   * @param run returns the last transaction in the file, or undefined if the checkpoint is incomplete
   */
  checkpoint(connection: WritingConnection, run: () => number | undefined): number | undefined {
    if (this.#open === undefined || (!this.#isAsLeft() && this.#findChange() !== undefined)) {
      return undefined;
    }
    if (this.#open.observer.hasOlderReader()) {
      return undefined;
    }
    const before = this.#readRecord();
    this.#writeRecord({ ...before, isClosed: false, use: this.#use({ isCheckpointing: true }) });
    let txId: number | undefined;
    try {
      txId = run();
      return txId;
    } finally {
      // A checkpoint that fails may have written pages, too.
      this.#recordCheckpoint(connection, this.#open, before, txId);
    }
  }

  #recordCheckpoint(
    connection: WritingConnection,
    open: OpenFile,
    before: CheckpointRecord,
    txId: number | undefined,
  ): void {
    const { file } = this.#options;
    const use = this.#use({ isCheckpointing: false });
    // With the commit of another program in it, the file must differ from its record, because the WAL may be emptied next.
    if (this.#isAsLeft() || (connection.mayOthersHaveCommitted && open.observer.lastWriter() === 'other')) {
      this.#writeRecord({ ...before, use });
    } else {
      const state = fileState(file);
      open.state = state;
      this.#writeRecord({ txId: txId ?? before.txId, isClosed: false, state, use });
    }
  }

  /**
   * Makes the file complete without its WAL, and durably records that. After a clean close, the caller must delete the WAL.
   * @param checkpoint like `run` of the method `checkpoint`, which it calls
   */
  recordClose(connection: WritingConnection, checkpoint: () => number | undefined): CloseOutcome {
    const { positions } = this.#options;
    const change = this.#findChangeSeenBy(connection);
    this.#isUseRecorded = false;
    if (change !== undefined) {
      this.#recordChange(change, connection);
      return 'changed';
    }
    if (checkpoint() === undefined) {
      return 'incomplete';
    }
    // A commit of another program between the first check and the checkpoint must not be recorded as ours.
    if (this.#findChangeSeenBy(connection) !== undefined) {
      return 'busy';
    }
    const record = this.#readRecord();
    const txId = positions.get('applied');
    if (!record.isClosed || record.txId !== txId) {
      this.#writeRecord({ txId, isClosed: true, state: this.#open?.state });
    }
    return 'clean';
  }

  #recordChange({ kind, wasComplete }: FileChange, connection: WritingConnection): void {
    const { file, contentDirectory, positions } = this.#options;
    if (kind !== 'changed') {
      // The connection still has the original file, wherever that is. Its WAL must not be applied to the next file at this path.
      connection.checkpoint('passive');
      if (fileState(`${file}-wal`)?.inode === this.#open?.walInode) {
        files.removeSync(`${file}-wal`);
        files.removeSync(`${file}-shm`);
      }
    }
    if (wasComplete && files.existsSync(contentDirectory)) {
      this.#writeRecord({
        txId: positions.get('applied'),
        isClosed: true,
        ...(kind === 'moved' && { wasMoved: true }),
      });
    }
    if (wasComplete && kind === 'changed') {
      removeWal(file);
    }
  }

  #readRecord(): CheckpointRecord {
    return this.#open?.record ?? readRecord(this.#options.contentDirectory);
  }

  #writeRecord(record: CheckpointRecord): void {
    writeRecord(this.#options.contentDirectory, record);
    if (this.#open !== undefined) {
      this.#open.record = record;
    }
  }

  /** Call this after the writing connection was closed. @param options.isFinal whether the file will not be opened again soon */
  release({ isFinal }: { readonly isFinal: boolean }): void {
    const { file, contentDirectory, positions } = this.#options;
    this.close();
    positions.set('isFileReleased', 1);
    const record = readRecord(contentDirectory);
    const isAsClosed = () => record.isClosed && hasRecordedState(record, fileState(file));
    if (!isAsClosed() || files.fileSizeSync(`${file}-wal`) > 0) {
      return;
    }
    removeWal(file);
    const isSmall = files.fileSizeSync(file) <= maxHashedBytes[isFinal ? 'final' : 'always'];
    // The WAL exists for as long as any connection is open.
    if (record.sha256 === undefined && isSmall && !files.existsSync(`${file}-wal`)) {
      const sha256 = hashOf(file);
      if (isAsClosed()) {
        recordHash(contentDirectory, record, sha256);
      }
    }
  }

  /** Closes the file and leaves its WAL, for a writer on another thread or for recovery. */
  close(): void {
    this.#open?.wal?.[Symbol.dispose]();
    this.#open?.observer[Symbol.dispose]();
    this.#open = undefined;
  }
}
