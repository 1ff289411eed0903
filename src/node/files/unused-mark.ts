/**
 * A node keeps running after its program has closed all files, but must not keep others from its data directory. So it leaves the file
 * `unused` there, and stops when that is gone: because another process wants the directory, or the directory was deleted or replaced.
 */
import path from 'node:path';
import { isQuorateError } from '../../errors/interface.ts';
import { type FileState, fileState, nodeFileSystem, type Runtime, refusesWrites } from '../../runtime/interface.ts';

/** How long an unused node may take to stop, which includes its last uploads, and how often that is checked, in milliseconds. */
const stopWaitMs = 15_000;
const retryMs = 20;

function markPath(directory: string): string {
  return path.join(directory, 'unused');
}

export class UnusedMark {
  readonly #path: string;
  readonly #state: FileState | undefined;

  private constructor(file: string) {
    this.#path = file;
    this.#state = fileState(file);
  }

  /** @throws QuorateError IO_ERROR, DISK_FULL */
  static create(directory: string): UnusedMark {
    nodeFileSystem.openSync(markPath(directory), 'create').closeSync();
    return new UnusedMark(markPath(directory));
  }

  get isPresent(): boolean {
    try {
      const state = fileState(this.#path);
      return state !== undefined && state.inode === this.#state?.inode && state.changedMs === this.#state.changedMs;
    } catch {
      return false;
    }
  }

  remove(): void {
    nodeFileSystem.removeSync(this.#path);
  }
}

/** Calls `lock` for a data directory. If an unused node has it, makes that stop first. @throws QuorateError as `lock` does */
export async function lockAfterUnusedNode<Lock>(directory: string, runtime: Runtime, lock: () => Lock): Promise<Lock> {
  const { clock, timers } = runtime;
  const untilMs = removeMark(directory, runtime) ? clock.monotonicMs() + stopWaitMs : Number.NEGATIVE_INFINITY;
  for (;;) {
    try {
      return lock();
    } catch (error) {
      if (!isQuorateError(error) || error.code !== 'DATABASE_LOCKED' || clock.monotonicMs() > untilMs) {
        throw error;
      }
      await timers.sleep(retryMs);
    }
  }
}

/** Returns whether there was a mark. */
function removeMark(directory: string, { files }: Runtime): boolean {
  if (!files.existsSync(markPath(directory))) {
    return false;
  }
  try {
    files.removeSync(markPath(directory));
  } catch (error) {
    if (!refusesWrites(error)) {
      throw error;
    }
  }
  return true;
}
