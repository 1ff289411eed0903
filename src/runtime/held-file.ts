import fs from 'node:fs';
import { isFastPathOn } from './fast-paths.ts';

/**
 * Tells cheaply that a path still leads to the same file. `stat` is expensive for a file that is written often: since Linux 6.13, the next
 * write then gets a precise timestamp, as do the writes to other files, whose fsyncs can take longer for it.
 */
export class HeldFile implements Disposable {
  readonly #path: string;
  readonly #descriptor: number;

  private constructor(path: string, descriptor: number) {
    this.#path = path;
    this.#descriptor = descriptor;
  }

  /** Returns undefined on systems without `/proc`, and if the file cannot be opened. Closing ends this process's locks on the file. */
  static open(path: string): HeldFile | undefined {
    try {
      const isPossible = isFastPathOn('held-files') && fs.existsSync('/proc/self/fd');
      return isPossible ? new HeldFile(path, fs.openSync(path, 'r')) : undefined;
    } catch {
      return undefined;
    }
  }

  /** False if the file was deleted, renamed or replaced, and also if its path contains a symbolic link. */
  get isAtItsPath(): boolean {
    try {
      return fs.readlinkSync(`/proc/self/fd/${this.#descriptor}`) === this.#path;
    } catch {
      return false;
    }
  }

  [Symbol.dispose](): void {
    fs.closeSync(this.#descriptor);
  }
}
