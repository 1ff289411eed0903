/**
 * Stores how far a named consumer of a change stream has got, as a token (an opaque position) in the table `quorate_consumers`. The
 * column `session` has the id of the consumer's current stream, followed by its state as JSON. A consumer "keeps a copy" if it has asked
 * for the existing rows.
 */
import { consumersTableSql, endedSession, sessionIdLength } from '../../../admin/interface.ts';
import { type ChangeRequest, keepsCopy, lacksRows, positionOf, withoutRows } from '../../../changes/interface.ts';
import type { Writer } from '../../../database/interface.ts';
import { asQuorateError, type ErrorCode, isQuorateError, QuorateError } from '../../../errors/interface.ts';
import { inTime, isoTime, type Runtime, Schedule } from '../../../runtime/interface.ts';
import { addedTables, type ConsumerState, consumerStateOf } from './consumer-state.ts';

/** Milliseconds between two writes of the position. */
const storeIntervalMs = 1_000;

/**
 * The position is stored after this many transactions even if none had changes for the consumer. Storing it after each would never end:
 * that is itself a transaction, so idle consumers would keep each other busy.
 */
const maxUnstoredTransactions = 1_000;

/** Milliseconds that the end of a stream may wait for its position to be stored. */
const closeTimeoutMs = 2_000;

/** Errors which mean that the position is lost: every stream that starts at the same token gets them again. */
const lostPositionCodes: ReadonlySet<ErrorCode> = new Set(['CHANGES_EXPIRED', 'DIVERGED']);

/** Errors that come again until the consumer changes its request or its user. */
const refusalCodes: ReadonlySet<ErrorCode> = new Set(['INVALID_ARGUMENT', 'PERMISSION_DENIED']);

/** The token that is stored for a consumer that must start again. No log has the changes after it. */
const lostToken = 'q1-0-0';

/**
 * Creates the row of a consumer, or takes it over by writing the id of this stream into `session`, which fences the previous stream.
 *
 * A row with the same name but another database id means that the database was restored or copied. The restore may have undone changes that
 * the consumer has processed, so the new row gets `lostToken`, and the consumer can continue only with a token of its own. Multi-primary
 * databases are exempt, because each of their primaries has its own id and tokens.
 */
const claimSql = `INSERT INTO quorate_consumers (database_id, name, token, tx_id, session, stored_at)
SELECT :databaseId, :name, ifnull(before.token, :token), ifnull(before.tx_id, :txId), :id || :state, :at
FROM (SELECT 1) LEFT JOIN (
  SELECT iif(token = '', '', '${lostToken}') AS token, iif(token = '', tx_id, 0) AS tx_id FROM quorate_consumers
  WHERE name = :name AND NOT EXISTS (SELECT 1 FROM sqlite_schema WHERE name = 'quorate_members')
  ORDER BY stored_at DESC LIMIT 1) AS before
WHERE true
ON CONFLICT DO UPDATE SET session = :id || substr(session, ${sessionIdLength + 1})
RETURNING token, session`;

const storeSql = `UPDATE quorate_consumers SET token = ?, tx_id = ?, stored_at = ?
WHERE database_id = ? AND name = ? AND session LIKE ? || '%'`;

const sessionSql = `UPDATE quorate_consumers SET session = ?, token = coalesce(?, token)
WHERE database_id = ? AND name = ? AND session LIKE ? || '%'`;

export interface ConsumerPositionOptions {
  readonly name: string;
  readonly databaseId: Uint8Array;
  /** The current writer of the database. @throws QuorateError READ_ONLY_REPLICA, UNAVAILABLE */
  readonly writer: () => Writer;
  readonly user: string;
  readonly runtime: Runtime;
  /** What the stream selects. Absent if this object only stores a position, without a stream. */
  readonly request?: ChangeRequest;
}

/**
 * The position of a named consumer, stored in the database itself, so that it is on every node. A new stream of the same consumer
 * replaces the one before: a crashed consumer must not wait until its old connection is noticed as lost.
 */
export class ConsumerPosition implements AsyncDisposable {
  readonly #options: ConsumerPositionOptions;
  readonly #streamId: string;
  #state: ConsumerState = {};
  #isStateStored = true;
  readonly #schedule: Schedule;
  #onReplaced: (error: QuorateError) => void = () => {};
  #storedTxId = 0;
  /** Whether its position is from the database that this one was restored or copied from. */
  #isPositionLost = false;
  /** Whether the stored position is within the initial copy of existing rows. Progress there does not change the transaction number. */
  #isInInitialCopy = false;
  /** Last transaction whose changes the consumer has received. */
  #receivedTxId = 0;
  #pendingToken: string | undefined;
  #storeQueue: Promise<void> = Promise.resolve();

  constructor(options: ConsumerPositionOptions) {
    this.#options = options;
    this.#streamId = Buffer.from(options.runtime.random.bytes(sessionIdLength / 2)).toString('hex');
    this.#schedule = new Schedule(options.runtime.timers);
  }

  /**
   * Becomes the only stream of this consumer.
   * @param token where a new consumer starts; empty: with all existing rows
   * @param txId last transaction whose log it does not need
   * @param onReplaced called when another stream has continued as this consumer
   * @returns the token at which it continues
   */
  async claim(token: string, txId: number, onReplaced: (error: QuorateError) => void): Promise<string> {
    this.#onReplaced = onReplaced;
    const { name, databaseId, runtime, request = {} } = this.#options;
    const at = isoTime(runtime.clock.nowMs());
    const asksForRows = keepsCopy({ rows: request.rows, after: request.after || undefined });
    this.#state = { tables: request.tables, where: request.where, keepsCopy: asksForRows || undefined };
    const state = JSON.stringify(this.#state);
    const claim = { sql: claimSql, parameters: { databaseId, name, token, txId, id: this.#streamId, state, at } };
    const results = await this.#transact([claim]).catch((error: unknown) => {
      if (!isQuorateError(error) || error.code !== 'SQL_ERROR') {
        throw error;
      }
      return this.#transact([{ sql: consumersTableSql }, claim]);
    });
    const [storedToken, session] = results.at(-1)?.rows[0] ?? [];
    this.#isPositionLost = storedToken === lostToken;
    const stored = await this.#updateSelection(String(storedToken), consumerStateOf(String(session)));
    this.#storedTxId = stored === '' ? txId : positionOf(stored).txId;
    this.#isInInitialCopy = stored === '' || lacksRows(stored);
    return stored;
  }

  /**
   * Stores the tables and filter that the consumer selects now. Returns its token, changed so that it also gets the existing rows of newly
   * selected tables if it asks for rows.
   */
  async #updateSelection(token: string, previous: ConsumerState | undefined): Promise<string> {
    const { request } = this.#options;
    if (request === undefined) {
      return token;
    }
    const hadCopy = previous?.keepsCopy ?? (token === '' || keepsCopy({ after: token }));
    this.#state = { ...this.#state, keepsCopy: hadCopy || this.#state.keepsCopy, failure: previous?.failure };
    if (JSON.stringify(previous) === JSON.stringify(this.#state)) {
      return token;
    }
    const needsNoExtraRows = token === '' || this.#isPositionLost || request.rows !== true || Boolean(request.after);
    const addedTableNames = needsNoExtraRows || previous === undefined ? [] : addedTables(previous, request);
    // `withoutRows` keeps the position, and notes in the token that the existing rows of these tables (undefined: all) are still due.
    const next = addedTableNames?.length === 0 ? token : withoutRows(token, addedTableNames);
    await this.#storeSession(this.#streamId, next);
    return next;
  }

  /** Whether this or an earlier stream of the consumer has asked for the existing rows. */
  get keepsCopy(): boolean {
    return this.#state.keepsCopy === true;
  }

  /**
   * Adds the consumer's name and a hint for restarting to an error which means that its position is lost. Returns other errors unchanged.
   */
  explainLostPosition(error: unknown): unknown {
    if (!isQuorateError(error) || !lostPositionCodes.has(error.code)) {
      return error;
    }
    const { name } = this.#options;
    return new QuorateError(error.code, `consumer ${name} cannot continue: ${this.#failureMessageOf(error)}`, {
      cause: error,
      hint: restartHint(error),
      details: error.details,
    });
  }

  #failureMessageOf({ message }: QuorateError): string {
    return this.#isPositionLost
      ? 'the database was restored or copied, and may lack changes that the consumer has processed'
      : message;
  }

  /** Remembers an error that the next stream would get too. It is stored when this stream ends, so that the status reports it. */
  recordFailure(error: unknown): void {
    if (!isQuorateError(error) || !(lostPositionCodes.has(error.code) || refusalCodes.has(error.code))) {
      return;
    }
    // A log that is too short is not stored as a failure, because another node may have a longer one. If the primary's log is too short,
    // the status derives that from the position.
    if (error.details?.['oldest'] !== undefined) {
      return;
    }
    const message = this.#failureMessageOf(error);
    const hint = lostPositionCodes.has(error.code) ? restartHint(error) : (error.hint ?? '');
    const previous = this.#state.failure;
    const atMs = previous?.message === message ? previous.atMs : Math.floor(this.#options.runtime.clock.nowMs());
    this.#state = { ...this.#state, failure: { code: error.code, message, hint, atMs } };
  }

  /**
   * Clears a stored failure. Call this only after the stream has read the log: a start alone proves nothing, because a service manager
   * restarts the consumer after each failure.
   */
  clearFailure(): void {
    if (this.#state.failure !== undefined) {
      this.#state = { ...this.#state, failure: undefined };
      this.#isStateStored = false;
      this.#schedule.within(storeIntervalMs, () => void this.#enqueueStore());
    }
  }

  /** Call this for each message with changes. */
  markReceived(token: string): void {
    this.#receivedTxId = positionOf(token).txId;
  }

  /** Records that the consumer has processed everything up to a token, and schedules storing it. */
  markProcessed(token: string): void {
    const hasChanges = this.#receivedTxId > this.#storedTxId || this.#isInInitialCopy;
    if (hasChanges || positionOf(token).txId >= this.#storedTxId + maxUnstoredTransactions) {
      this.#pendingToken = token;
      this.#schedule.within(storeIntervalMs, () => void this.#enqueueStore());
    }
  }

  /** Writes one position at a time. */
  #enqueueStore(): Promise<void> {
    this.#storeQueue = this.#storeQueue.then(() => this.#storePending());
    return this.#storeQueue;
  }

  async #storePending(): Promise<void> {
    const { name, runtime } = this.#options;
    const next = this.#pendingToken;
    this.#pendingToken = undefined;
    try {
      if (next !== undefined) {
        await this.#storeUnlessReplaced(next);
      }
      if (!this.#isStateStored) {
        await this.#storeSession(this.#streamId);
        this.#isStateStored = true;
      }
    } catch (error) {
      // This fails while there is no primary, for example. The consumer can continue: at worst, it gets some changes again.
      const fields = { consumer: name, error: asQuorateError(error).message };
      runtime.logger.info(fields, 'could not store the position of a consumer; will try again');
      this.#pendingToken ??= next;
      this.#schedule.within(storeIntervalMs, () => void this.#enqueueStore());
    }
  }

  /** Stores a position, unless another stream has replaced this one. */
  async #storeUnlessReplaced(token: string): Promise<void> {
    const isStored = await this.store(token, this.#streamId);
    this.#storedTxId = positionOf(token).txId;
    this.#isInInitialCopy = lacksRows(token);
    if (!isStored) {
      this.#onReplaced(replacedError(this.#options));
    }
  }

  /**
   * Stores a position now.
   * @param streamId the stream that must still be the last one of the consumer; default: any
   * @returns false if there is no such consumer
   */
  async store(token: string, streamId = ''): Promise<boolean> {
    const { name, databaseId, runtime } = this.#options;
    const at = isoTime(runtime.clock.nowMs());
    const parameters = [token, positionOf(token).txId, at, databaseId, name, streamId];
    const [result] = await this.#transact([{ sql: storeSql, parameters }]);
    return result?.changes === 1;
  }

  /**
   * Stores the state of the consumer, unless another stream has replaced this one.
   * @param streamId that of this stream, or `endedSession` for others that wait for its end
   * @param token default: the stored one stays
   */
  async #storeSession(streamId: string, token?: string): Promise<void> {
    const { name, databaseId } = this.#options;
    const session = `${streamId}${JSON.stringify(this.#state)}`;
    await this.#transact([{ sql: sessionSql, parameters: [session, token ?? null, databaseId, name, this.#streamId] }]);
  }

  async #transact(statements: Parameters<Writer['transact']>[0]) {
    const { writer, user } = this.#options;
    return (await writer().transact(statements, { user })).results;
  }

  /** Stores the last position. Without a primary, the consumer gets some changes again later. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#schedule[Symbol.dispose]();
    const timeoutError = () =>
      new QuorateError('WAIT_TIMEOUT', 'the position of a consumer could not be stored in time');
    const ended = this.#enqueueStore().then(() => this.#storeSession(endedSession));
    await inTime(this.#options.runtime.timers, closeTimeoutMs, ended, timeoutError).catch(() => {});
  }
}

function replacedError({ name, databaseId }: ConsumerPositionOptions): QuorateError {
  return new QuorateError('CONSUMER_REPLACED', `another stream continues as consumer ${name}, or it was forgotten`, {
    hint: 'Run one process for each consumer, or give each its own name.',
    details: { databaseId: Buffer.from(databaseId).toString('hex') },
  });
}

/**
 * How to restart a consumer. `rows: true` is mentioned last, because a consumer without a copy would mistake every existing row for a
 * change.
 */
function restartHint({ details }: QuorateError): string {
  const restart = 'delete its row in quorate_consumers (quorate consumer forget), and start it again';
  return details?.['table'] === undefined
    ? `To continue with the changes from now on, ${restart}. If it keeps a copy of the rows, add rows: true (--rows).`
    : `If it keeps no copy of the rows, start it with ignoreDrops: true (--ignore-drops). Otherwise ${restart} with rows: true (--rows).`;
}
