/**
 * A node keeps running after its program has closed all files, but must not keep others from its data directory. So it leaves the file
 * `unused` there, and stops when another process has written a request into it. If the file is gone, the directory was deleted or replaced.
 */
import path from 'node:path';
import { isQuorateError } from '../../../errors/interface.ts';
import { type FileState, fileState, nodeFileSystem, type Runtime } from '../../../runtime/interface.ts';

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

  get state(): 'untouched' | 'stop requested' | 'gone' {
    const state = nodeFileSystem.existsSync(this.#path) ? fileState(this.#path) : undefined;
    if (state === undefined || state.inode !== this.#state?.inode) {
      return 'gone';
    }
    if (state.sizeBytes > 0) {
      return 'stop requested';
    }
    return state.changedMs === this.#state.changedMs ? 'untouched' : 'gone';
  }

  remove(): void {
    nodeFileSystem.removeSync(this.#path);
  }
}

/** Calls `lock` for a data directory. If an unused node has it, makes that stop first. @throws QuorateError as `lock` does */
export async function lockAfterUnusedNode<Lock>(directory: string, runtime: Runtime, lock: () => Lock): Promise<Lock> {
  const { clock, timers } = runtime;
  const untilMs = requestStop(directory, runtime) ? clock.monotonicMs() + stopWaitMs : Number.NEGATIVE_INFINITY;
  for (;;) {
    try {
      const locked = lock();
      removeMark(directory, runtime);
      return locked;
    } catch (error) {
      if (!isQuorateError(error) || error.code !== 'DATABASE_LOCKED' || clock.monotonicMs() > untilMs) {
        throw error;
      }
      await timers.sleep(retryMs);
    }
  }
}

/** Returns whether there is a mark. The request needs no free space. */
function requestStop(directory: string, { files }: Runtime): boolean {
  try {
    using mark = files.openSync(markPath(directory), 'readwrite');
    mark.truncateSync(1);
    return true;
  } catch {
    return false;
  }
}

function removeMark(directory: string, { files }: Runtime): void {
  try {
    files.removeSync(markPath(directory));
  } catch {
    // On a read-only disk, nobody can write a request into it either.
  }
}
