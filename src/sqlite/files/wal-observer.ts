import type { DatabaseSync } from 'node:sqlite';
import { nodeFileSystem } from '../../runtime/interface.ts';
import type { AppliedPosition } from '../driver/types.ts';
import { hasTable, StateTable, stateTable } from '../tables/internal-schema.ts';
import {
  frameHeaderBytes,
  initializeOrClose,
  openDatabaseFile,
  runCheckpoint,
  walHeaderBytes,
} from './database-file.ts';
import { defaultBusyTimeoutMs } from './primary-options.ts';
import { withMappedErrors } from './writing-connection.ts';

/** Who has made the last commit in a WAL; `nobody` if it has none. */
export type LastWriter = 'quorate' | 'other' | 'nobody';

/**
 * A read-only connection that tells whether another program has written to a file. Every commit of Quorate writes the page of the state
 * table, and no other commit does.
 *
 * SQLite deletes the WAL, and this evidence with it, when the last connection closes, unless that is read-only. So close the observer last.
 */
export class WalObserver implements Disposable {
  readonly #db: DatabaseSync;
  readonly #walPath: string;

  private constructor(db: DatabaseSync, file: string) {
    this.#db = db;
    this.#walPath = `${file}-wal`;
    db.exec('PRAGMA schema_version');
  }

  /** @throws QuorateError IO_ERROR, DISK_FULL, DATABASE_CORRUPT, DATABASE_LOCKED */
  static open(file: string): WalObserver {
    const options = { readOnly: true, timeout: defaultBusyTimeoutMs };
    return withMappedErrors(() =>
      initializeOrClose(openDatabaseFile(file, options), (db) => new WalObserver(db, file)),
    );
  }

  /** Undefined if the file has no internal tables. */
  position(): AppliedPosition | undefined {
    return withMappedErrors(() => (hasTable(this.#db, stateTable) ? new StateTable(this.#db).read() : undefined));
  }

  lastWriter(): LastWriter {
    return withMappedErrors(() => {
      const state = this.#db.prepare('SELECT rootpage FROM sqlite_schema WHERE name = ?').get(stateTable);
      const { walPages } = runCheckpoint(this.#db, 'noop');
      if (walPages <= 0) {
        return 'nobody';
      }
      return this.#pagesOfLastCommit(walPages).some((page) => page === state?.['rootpage']) ? 'quorate' : 'other';
    });
  }

  /** A frame begins with its page number, and with a size that only the last frame of a commit has. */
  *#pagesOfLastCommit(frameCount: number): Generator<number, undefined> {
    const frameBytes = frameHeaderBytes + Number(this.#db.prepare('PRAGMA page_size').get()?.['page_size']);
    const header = Buffer.alloc(frameHeaderBytes);
    using wal = nodeFileSystem.openSync(this.#walPath, 'read');
    for (let frame = frameCount - 1; frame >= 0; frame -= 1) {
      wal.readSync(header, walHeaderBytes + frame * frameBytes);
      if (frame < frameCount - 1 && header.readUInt32BE(4) !== 0) {
        return;
      }
      yield header.readUInt32BE(0);
    }
  }

  [Symbol.dispose](): void {
    this.#db.close();
  }
}
