import { fileState } from '../../runtime/interface.ts';
import { type CheckpointMode, type CheckpointResult, removeWal } from '../../sqlite/interface.ts';
import type { DatabaseComponents } from '../database-gauges.ts';
import { hasRecordedState, isUntouched, readRecord } from './checkpoint-record.ts';

/** The application file of an open database, as the node's thread sees it. */
export class FileControl {
  readonly #components: DatabaseComponents;

  constructor(components: DatabaseComponents) {
    this.#components = components;
  }

  /** Whether the writer has closed the file until the next write. */
  get isReleased(): boolean {
    return this.#components.positions.get('isFileReleased') === 1;
  }

  /**
   * Like `check`, but does not wait for the writer if the file looks as it has left it. While the writer has the file open, commits of other
   * programs are therefore noticed only at the next write.
   */
  async checkIfTouched(): Promise<void> {
    const { contentDirectory, sqlitePath } = this.#components.files;
    const isAsLeft = this.isReleased
      ? isUntouched(contentDirectory, sqlitePath)
      : hasRecordedState(readRecord(contentDirectory), fileState(sqlitePath));
    if (!isAsLeft) {
      await this.check();
    }
  }

  /** @throws QuorateError FILE_CHANGED if another program has changed the file */
  async check(): Promise<void> {
    await this.#components.client().call('checkFile');
  }

  /** Moves the commits from the WAL into the file. It is incomplete if a reader or an open transaction prevents that. */
  async checkpoint(mode: CheckpointMode): Promise<CheckpointResult> {
    const { snapshots, client } = this.#components;
    await snapshots.awaitCopies({ onlySmall: true });
    return this.isReleased
      ? { complete: true, walPages: 0, checkpointedPages: 0 }
      : await client().call('checkpointForClient', mode);
  }

  /**
   * Makes the file complete and records a clean close. A primary also closes it until the next write.
   * @param options.isFinal whether the file will not be opened again soon
   * @returns whether a reader has kept the last commits out of the file
   */
  async release(options: { readonly isFinal: boolean }): Promise<{ readonly isIncomplete: boolean }> {
    const { snapshots, client, files } = this.#components;
    let isIncomplete = false;
    if (!this.isReleased || options.isFinal) {
      await snapshots.awaitCopies({ onlySmall: false });
      isIncomplete = (await client().call('releaseFile', options)) === 'incomplete';
    } else if (isUntouched(files.contentDirectory, files.sqlitePath)) {
      // Read-only connections leave an empty WAL.
      removeWal(files.sqlitePath);
    }
    if (options.isFinal) {
      files.saveReplacedContent();
    }
    return { isIncomplete };
  }
}
