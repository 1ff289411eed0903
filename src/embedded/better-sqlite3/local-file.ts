import { contentPath, type Position, type SharedPositions, sqlitePath } from '../../database/interface.ts';
import { createNodeRuntime, isFastPathOn } from '../../runtime/interface.ts';
import { type Dialect, type ProgramFunction, ReadConnection } from '../../sqlite/interface.ts';

const { timers } = createNodeRuntime();

/** Reads share a snapshot only after so many without a write: each write has to end the snapshot, which costs more than one read saves. */
const readsBeforeSharing = 8;

export interface LocalFileOptions {
  /** Folder of the database. */
  readonly directory: string;
  readonly positions: SharedPositions;
  /** Whether the writer itself stores the positions. Another process gets them some milliseconds later. */
  readonly hasCurrentPositions: boolean;
  /** Called before a content is first read, which may have provisional transactions. */
  readonly beforeOpen: () => void;
  /** Functions of each connection. */
  readonly functions: readonly ProgramFunction[];
  readonly dialect: Dialect;
}

/** The connection of this thread to the file of a database, for reads. */
export class LocalFile {
  readonly #options: LocalFileOptions;
  #content = 0;
  #connection: ReadConnection | undefined;
  #isPinned = false;
  #holds = 0;
  readonly #mayShare: boolean;
  /** The writer's seqlock version at the last read, and how many reads in a row have seen this number. */
  #seenVersion = -1;
  #reads = 0;
  /** Whether these reads share a snapshot. */
  #isShared = false;

  constructor(options: LocalFileOptions) {
    this.#options = options;
    this.#mayShare = options.hasCurrentPositions && isFastPathOn('shared-snapshots');
  }

  /** Opened again after a snapshot has replaced the file, or when a full disk has room again, but not while it is pinned or held. */
  get connection(): ReadConnection {
    this.#loadVersion();
    return this.#opened;
  }

  /** Ends the shared snapshot if the writer has acquired its lock since it was taken. The file changes only under that lock. */
  #loadVersion(): void {
    const version = this.#options.positions.seqlockVersion;
    if (version !== this.#seenVersion) {
      this.endSharing();
      this.#seenVersion = version;
      this.#reads = 0;
    }
  }

  get #opened(): ReadConnection {
    const { positions, directory, functions, dialect, beforeOpen } = this.#options;
    const content = positions.get('content');
    const isOutdated = content !== this.#content || this.#connection?.isSingleUse === true;
    if (this.#connection === undefined || (isOutdated && !this.#isPinned && this.#holds === 0)) {
      this.close();
      beforeOpen();
      this.#content = content;
      this.#connection = ReadConnection.open(sqlitePath(contentPath(directory, content)), dialect);
      this.#connection.define(functions);
    }
    return this.#connection;
  }

  /**
   * The same for a read outside a transaction. While nothing is written, such reads share a snapshot until the program returns to its event
   * loop: SQLite then needs no locks, which take almost half of the time of a short read.
   */
  get reader(): ReadConnection {
    // The seqlock version is loaded once, before the snapshot is taken. A later number would claim a write that the snapshot lacks.
    const { connection } = this;
    const isWriterIdle = this.#seenVersion % 2 === 0;
    this.#reads += 1;
    const isWorthIt = this.#mayShare && isWriterIdle && this.#reads > readsBeforeSharing;
    if (isWorthIt && !this.#isShared && this.#holds === 0 && !connection.isSingleUse) {
      connection.pin();
      this.#isShared = true;
      timers.after(0, () => this.endSharing());
    }
    return connection;
  }

  /** See `SharedPositions.requireCurrent`. */
  requireCurrent(): void {
    this.#options.positions.requireCurrent();
  }

  /** Call this before a write: SQLite cannot shorten its WAL while a snapshot is used. */
  endSharing(): void {
    if (this.#isShared) {
      this.#isShared = false;
      this.#reads = 0;
      this.#connection?.unpin();
    }
  }

  /** All reads see the same state until `unpin`. */
  pin(): Position {
    this.endSharing();
    const position = this.connection.pin();
    this.#isPinned = true;
    return position;
  }

  unpin(): void {
    this.#connection?.unpin();
    this.#isPinned = false;
  }

  /** Whether the database has been replaced, and nothing reads this file any more. */
  get isObsolete(): boolean {
    return this.isReplaced && this.#holds === 0;
  }

  get isReplaced(): boolean {
    return this.#options.positions.get('replaced') === 1;
  }

  /** Keeps the connection open. Returns a function that ends this. */
  hold(): () => void {
    this.endSharing();
    this.#holds += 1;
    return () => {
      this.#holds -= 1;
    };
  }

  /** Closes the connection until the next read, unless it is pinned or held. Returns whether it is closed. */
  closeIfIdle(): boolean {
    if (!this.#isPinned && this.#holds === 0) {
      this.close();
    }
    return this.#connection === undefined;
  }

  close(): void {
    this.#isShared = false;
    this.#connection?.close();
    this.#connection = undefined;
  }
}
