import type { ChangeFilterOptions } from '../sqlite/interface.ts';

/** What a consumer wants to receive. */
export interface ChangeRequest extends Pick<ChangeFilterOptions, 'tables' | 'where'> {
  /** Token of a message: continue after it. Default: from now on. */
  readonly after?: string | undefined;
  /** Deliver all existing rows first (`op` is `r`), then the changes since. With `after`, it only says that the consumer keeps a copy. */
  readonly rows?: boolean | undefined;
  /**
   * Whether a table that was dropped, renamed or rebuilt is passed over (true) or ends the stream (false). Default: it ends the stream of a
   * consumer that keeps a copy (see `keepsCopy`), and is an event for others.
   */
  readonly ignoreDrops?: boolean | undefined;
}

/** One message of a change stream. `docs/change-streams.md` describes its JSON. */
export interface ChangeMessage {
  /**
   * `transaction`: one transaction, a part of a large one, or existing rows. `heartbeat`: nothing has changed for a while.
   */
  readonly kind: 'transaction' | 'heartbeat';
  /**
   * Where to continue after this message. All parts of a large transaction but the last have the token before it, so that a
   * consumer that fails in the middle receives the whole transaction again.
   */
  readonly token: string;
  /**
   * Identifies the message, and is the same each time it is sent. The token does not: parts of a transaction and existing rows have
   * that of another message.
   */
  readonly id: string;
  /** One JSON text in UTF-8, without line breaks. */
  readonly json: Uint8Array;
}

/** The changes of one database for one consumer. */
export interface ChangeStream extends AsyncDisposable {
  /**
   * The next messages, at least one; waits for them. Changes that the consumer has not asked for yet stay in the log, except for
   * a limited number of bytes.
   * @throws QuorateError CHANGES_EXPIRED, DIVERGED, CANCELLED … The stream has then ended.
   */
  next(): Promise<readonly ChangeMessage[]>;
}

/** A database, as the thread of the change streams reads it. */
export interface DatabaseFiles {
  readonly name: string;
  readonly directory: string;
  /** See `Database.sharedPositions`. */
  readonly positions: SharedArrayBuffer;
  /** See `source.member` of a change. */
  readonly member?: string | undefined;
}
