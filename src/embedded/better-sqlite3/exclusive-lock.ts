import path from 'node:path';
import { lockTimedOut } from '../../database/interface.ts';
import { nodeFileSystem } from '../../runtime/interface.ts';
import { lockFile } from '../../sqlite/interface.ts';

/**
 * `PRAGMA locking_mode = EXCLUSIVE` for one connection: from its first write, no other connection to the file can write. The file itself
 * must stay free for replication and backups, so another one is locked. That lock ends with its process.
 */
export class ExclusiveLock {
  #isExclusive = false;
  #path: string | undefined;
  #held: Disposable | undefined;

  get mode(): 'exclusive' | 'normal' {
    return this.#isExclusive ? 'exclusive' : 'normal';
  }

  /** SQLite ignores any other mode. */
  choose(mode: string): void {
    if (mode === 'exclusive' || mode === 'normal') {
      this.#isExclusive = mode === 'exclusive';
    }
    if (!this.#isExclusive) {
      this.release();
    }
  }

  /** Sets the folder of the database. */
  locate(directory: string): void {
    this.#path = path.join(directory, 'exclusive.lock');
  }

  /** Call this before each transaction that writes. @throws QuorateError DATABASE_LOCKED */
  beforeWrite(timeoutMs: number): void {
    const file = this.#path;
    // The file exists only where a program has used the mode, so that others pay almost nothing.
    if (file === undefined || this.#held !== undefined || !(this.#isExclusive || nodeFileSystem.existsSync(file))) {
      return;
    }
    this.#held = lockFile(file, { timeoutMs, isShared: !this.#isExclusive });
    if (this.#held === undefined) {
      throw lockTimedOut(timeoutMs);
    }
    if (!this.#isExclusive) {
      this.release();
    }
  }

  release(): void {
    this.#held?.[Symbol.dispose]();
    this.#held = undefined;
  }
}
