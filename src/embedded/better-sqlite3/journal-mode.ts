import { readWalMode, writeWalMode } from '../../database/interface.ts';

/** Whether the programs of an open application file have chosen WAL mode. It is kept in memory, because each commit needs it. */
export class JournalMode {
  #contentDirectory: string;
  #isWal: boolean;

  constructor(contentDirectory: string) {
    this.#contentDirectory = contentDirectory;
    this.#isWal = readWalMode(contentDirectory);
  }

  /** Takes the mode along if the open file has got a new content folder, as after a restore. */
  follow(contentDirectory: string): void {
    const hasChanged = contentDirectory !== this.#contentDirectory;
    this.#contentDirectory = contentDirectory;
    if (hasChanged && this.#isWal) {
      writeWalMode(contentDirectory, { isWal: true });
    }
  }

  get isWal(): boolean {
    return this.#isWal;
  }

  /** Notices that another thread or process has chosen WAL mode. As in SQLite, none can end that mode for an open connection. */
  refresh(): boolean {
    this.#isWal ||= readWalMode(this.#contentDirectory);
    return this.#isWal;
  }

  choose(choice: { readonly isWal: boolean }): void {
    this.#isWal = choice.isWal;
    writeWalMode(this.#contentDirectory, choice);
  }
}
