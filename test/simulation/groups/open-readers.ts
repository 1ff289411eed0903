import { DatabaseSync } from 'node:sqlite';
import type { ReaderPool } from '../../../src/database/interface.ts';
import { ReadConnection, type Statement } from '../../../src/sqlite/interface.ts';
import { patch } from '../mutation-tools.ts';

/**
 * Connections of readers that stay open between reads, as on a server: opening one takes longer than a read. SQLite empties its
 * write-ahead log when the last connection to a file is closed, so a reader is closed before any other connection to its file.
 */
export class OpenReaders implements Disposable {
  readonly #readers = new Map<string, ReadConnection>();
  readonly #watch: Disposable;

  constructor() {
    const close = (filePath: string | null) => this.#close(filePath ?? '');
    this.#watch = patch(DatabaseSync.prototype, 'close', (original) => {
      return function (this: DatabaseSync) {
        close(this.isOpen ? this.location() : null);
        original.call(this);
      };
    });
  }

  /** Runs statements on a SQLite file, as the readers of a server do. */
  query(filePath: string, statements: readonly Statement[]): Awaited<ReturnType<ReaderPool['query']>> {
    const connection = this.#readers.get(filePath) ?? ReadConnection.open(filePath);
    this.#readers.set(filePath, connection);
    const { txId, term } = connection.readPosition();
    const results = statements.map((statement) => connection.query(statement));
    return { results, appliedTxId: txId, appliedTerm: term };
  }

  #close(filePath: string): void {
    const reader = this.#readers.get(filePath);
    this.#readers.delete(filePath);
    reader?.close();
  }

  [Symbol.dispose](): void {
    for (const filePath of this.#readers.keys()) {
      this.#close(filePath);
    }
    this.#watch[Symbol.dispose]();
  }
}
