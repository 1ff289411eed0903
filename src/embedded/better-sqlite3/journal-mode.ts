import path from 'node:path';
import { nodeFileSystem as files } from '../../runtime/interface.ts';

/**
 * Whether a program has chosen WAL mode for an application file. As in SQLite, that choice outlasts the connection. The file itself is
 * always in WAL mode, so an empty file in the content folder records it. A replaced or restored file has a new folder without it.
 */
export class JournalMode {
  #contentDirectory: string;
  #isWal: boolean;

  constructor(contentDirectory: string) {
    this.#contentDirectory = contentDirectory;
    this.#isWal = files.existsSync(this.#markPath);
  }

  get #markPath(): string {
    return path.join(this.#contentDirectory, 'wal-mode');
  }

  /** Takes the mode along if the open file has got a new content folder, as after a takeover. */
  follow(contentDirectory: string): void {
    const hasChanged = contentDirectory !== this.#contentDirectory;
    this.#contentDirectory = contentDirectory;
    if (hasChanged && this.#isWal) {
      this.#mark();
    }
  }

  get isWal(): boolean {
    return this.#isWal;
  }

  /** @param mode the argument of `PRAGMA journal_mode` */
  choose(mode: string): void {
    this.#isWal = mode.toLowerCase() === 'wal';
    if (!this.#isWal) {
      files.removeSync(this.#markPath);
    } else if (!files.existsSync(this.#markPath)) {
      this.#mark();
    }
  }

  #mark(): void {
    try {
      files.openSync(this.#markPath, 'create')[Symbol.dispose]();
    } catch {
      // A program must also start on a full disk. Without the mark, later connections only checkpoint more often.
    }
  }
}
