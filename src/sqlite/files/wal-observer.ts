import type { DatabaseSync, StatementSync } from 'node:sqlite';
import { nodeFileSystem } from '../../runtime/interface.ts';
import { hasProgressHandler, loadEntryPoint } from '../driver/progress-handler.ts';
import { withErrorsOf } from '../driver/sqlite-errors.ts';
import type { AppliedPosition } from '../driver/types.ts';
import { hasHiddenTables } from '../tables/hidden-tables.ts';
import { hasTable, internalPrefix, StateTable, stateTable } from '../tables/internal-schema.ts';
import {
  frameHeaderBytes,
  initializeOrClose,
  openDatabaseFile,
  runCheckpoint,
  walHeaderBytes,
} from './database-file.ts';
import { defaultBusyTimeoutMs } from './primary-options.ts';

/** Who has made the last commit in a WAL; `nobody` if it has none. */
export type LastWriter = 'quorate' | 'other' | 'nobody';

/**
 * A read-only connection that tells whether another program has written to a file. Every commit of Quorate writes the page of the state
 * table. The statements of other programs do not, but SQLite's backup API does: it writes every page of the file.
 *
 * SQLite deletes the WAL, and this evidence with it, when the last connection closes, unless that is read-only. So close the observer last.
 */
export class WalObserver implements Disposable {
  readonly #db: DatabaseSync;
  readonly #walPath: string;
  /** Prepared at its first use. */
  #findOlderReader: StatementSync | undefined;

  private constructor(db: DatabaseSync, file: string) {
    this.#db = db;
    this.#walPath = `${file}-wal`;
    db.exec('PRAGMA schema_version');
  }

  /** @throws QuorateError IO_ERROR, DISK_FULL, DATABASE_CORRUPT, DATABASE_LOCKED */
  static open(file: string): WalObserver {
    const options = { readOnly: true, timeout: defaultBusyTimeoutMs, allowExtension: hasProgressHandler() };
    return withErrorsOf(file, () =>
      initializeOrClose(openDatabaseFile(file, options), (db) => new WalObserver(db, file)),
    );
  }

  /** Undefined if the file has no internal tables. */
  position(): AppliedPosition | undefined {
    return withErrorsOf(this.#db, () => (hasTable(this.#db, stateTable) ? new StateTable(this.#db).read() : undefined));
  }

  /**
   * Whether a reader of any process needs a state before the last commit. A checkpoint would then skip the pages that have changed since,
   * and the file without its WAL would be malformed. Without the extension this is unknown, and false.
   */
  hasOlderReader(): boolean {
    return (
      hasProgressHandler() &&
      withErrorsOf(this.#db, () => {
        if (this.#findOlderReader === undefined) {
          loadEntryPoint(this.#db, 'sqlite3_wal_readers_init');
          this.#findOlderReader = this.#db.prepare('SELECT quorate_has_older_reader() AS found');
        }
        return this.#findOlderReader.get()?.['found'] === 1;
      })
    );
  }

  lastWriter(): LastWriter {
    return withErrorsOf(this.#db, () => {
      const roots = this.#internalRootPages();
      const { walPages } = runCheckpoint(this.#db, 'noop');
      if (walPages <= 0) {
        return 'nobody';
      }
      const internal = new Set(roots.values());
      const written = new Set(this.#pagesOfLastCommit(walPages).filter((page) => internal.has(page)));
      // Of our own commits, only VACUUM writes all internal tables, which are visible while it runs.
      const isPageCopy = written.size === internal.size && hasHiddenTables(this.#db);
      return written.has(roots.get(stateTable) ?? 0) && !isPageCopy ? 'quorate' : 'other';
    });
  }

  #internalRootPages(): ReadonlyMap<string, number> {
    const tables = this.#db.prepare(
      `SELECT name, rootpage FROM sqlite_schema WHERE name GLOB '${internalPrefix}*' AND rootpage > 0`,
    );
    return new Map(tables.all().map(({ name, rootpage }) => [String(name), Number(rootpage)]));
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
