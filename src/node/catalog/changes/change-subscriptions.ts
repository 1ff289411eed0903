/**
 * Opens and limits the change streams (change data capture) of a node. A token is an opaque string for a position in the stream. A named
 * consumer has its token stored in the database; one that "keeps a copy" has asked for the existing rows before the changes.
 */
import {
  type ChangeMessage,
  type ChangeRequest,
  type ChangeStream,
  ChangeStreams,
  keepsCopy,
  missing,
  positionOf,
  withCopyMark,
} from '../../../changes/interface.ts';
import { type Database, encodePosition, type OutputGate, type Position } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import { countUsers, exceedsShare, type Runtime } from '../../../runtime/interface.ts';
import { version } from '../../basics/settings/version.ts';
import type { ConsumerPosition } from './consumer-position.ts';
import { requireReadableHistory } from './readable-history.ts';

interface SubscriptionOptions {
  readonly stream: ChangeStream;
  readonly gate: OutputGate;
  /** That of the gate when the stream was opened, because a stream reads ahead. */
  readonly undoCount: number;
  /** Undefined without a name: the consumer keeps its position itself. */
  readonly position: ConsumerPosition | undefined;
  /** Token at which the stream starts; empty if it starts with the existing rows. */
  readonly start: string;
  /** Keeps the log after a token for this stream. */
  readonly holdLog: (token: string) => void;
  readonly onClose: () => void;
}

/** The changes of one database for one client. */
export class ChangeSubscription implements AsyncDisposable {
  readonly #options: SubscriptionOptions;
  #hasStarted = false;
  #failure: QuorateError | undefined;
  #closing: Promise<void> | undefined;

  constructor(options: SubscriptionOptions) {
    this.#options = options;
  }

  /**
   * Returns the next messages, waiting for at least one; none after the stream was disposed. The first is a heartbeat with the token
   * of the start, so that a client that loses its connection misses nothing.
   * @throws QuorateError CHANGES_EXPIRED, CONSUMER_REPLACED, PERMISSION_DENIED, UNAVAILABLE … The stream has then ended.
   */
  async next(): Promise<readonly ChangeMessage[]> {
    const { stream, gate, undoCount, position, start, holdLog } = this.#options;
    if (!this.#hasStarted && this.#closing === undefined) {
      this.#hasStarted = true;
      const json = Buffer.from(JSON.stringify({ token: start, changes: [] }));
      return [{ kind: 'heartbeat', token: start, id: `heartbeat-${start}`, json }];
    }
    const messages = await gate
      .pass(() => stream.next(), undoCount)
      .catch((error: unknown) => {
        if (this.#closing === undefined || this.#failure !== undefined) {
          position?.recordFailure(error);
          throw this.#failure ?? position?.explainLostPosition(error) ?? error;
        }
        return [];
      });
    if (messages.length > 0) {
      position?.clearFailure();
    }
    const newest = messages.at(-1);
    if (newest !== undefined && this.#closing === undefined) {
      holdLog(newest.token);
    }
    const last = messages.findLast(({ kind }) => kind === 'transaction');
    if (last !== undefined) {
      position?.markReceived(last.token);
    }
    return messages;
  }

  /** Records that the consumer has processed everything up to a token. Only the position of a named consumer is stored. */
  markProcessed(token: string): void {
    this.#options.position?.markProcessed(token);
  }

  /** Ends the stream: `next` throws this error. */
  end(reason: QuorateError): void {
    this.#failure ??= reason;
    void this[Symbol.asyncDispose]();
  }

  /** Ends the stream, and stores the position. */
  [Symbol.asyncDispose](): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  async #close(): Promise<void> {
    const { stream, position, onClose } = this.#options;
    onClose();
    await Promise.all([stream[Symbol.asyncDispose](), position?.[Symbol.asyncDispose]()]);
  }
}

interface Subscriber {
  readonly database: Database;
  readonly user: string;
  /** See `Identity.historyStartMs`. */
  readonly historyStartMs: number;
  readonly request: ChangeRequest;
  /** Undefined without a name: the consumer keeps its position itself. */
  readonly position: ConsumerPosition | undefined;
  /** Starts watching the user's permissions, and calls `end` if they are lost. Returns a function that stops watching. */
  readonly watchPermissions: (end: (error: QuorateError) => void) => () => void;
}

/** The open change streams of a node, for all databases and clients. */
export class ChangeSubscriptions implements AsyncDisposable {
  readonly #maxStreams: number;
  readonly #streams: ChangeStreams;
  /** The stream of each subscriber; undefined while it is being opened. */
  readonly #subscriptions = new Map<Subscriber, ChangeSubscription | undefined>();
  #lastStreamId = 0;

  /** @param limit maximum number of streams */
  constructor(runtime: Runtime, limit: number) {
    this.#maxStreams = limit;
    this.#streams = new ChangeStreams({ runtime, version });
  }

  /** Number of streams of a database, or of all. */
  count(name?: string): number {
    return [...this.#subscriptions.keys()].filter(({ database }) => name === undefined || database.name === name)
      .length;
  }

  /** @throws QuorateError OVERLOADED, CHANGES_EXPIRED, INVALID_ARGUMENT … */
  async open(subscriber: Subscriber): Promise<ChangeSubscription> {
    this.#admit(subscriber.user);
    this.#subscriptions.set(subscriber, undefined);
    const stack = new DisposableStack();
    stack.defer(() => this.#subscriptions.delete(subscriber));
    try {
      const subscription = await this.#subscribe(subscriber, stack);
      if (!this.#subscriptions.has(subscriber)) {
        await subscription[Symbol.asyncDispose]();
        throw new QuorateError('UNAVAILABLE', `database ${subscriber.database.name} was closed on this server`);
      }
      this.#subscriptions.set(subscriber, subscription);
      stack.defer(subscriber.watchPermissions((error) => subscription.end(error)));
      return subscription;
    } catch (error) {
      stack.dispose();
      throw error;
    }
  }

  /** Returns a function that moves the hold of a new stream on the log. The hold ends with `resources`. */
  #newLogHold({ source }: Database, resources: DisposableStack): (token: string) => void {
    this.#lastStreamId += 1;
    const reader = `change stream ${this.#lastStreamId}`;
    resources.defer(() => source.keep(reader, undefined, { isStream: true }));
    return (token) => source.keep(reader, positionOf(token).txId + 1, { isStream: true });
  }

  async #subscribe(
    { database, request, position, historyStartMs }: Subscriber,
    resources: DisposableStack,
  ): Promise<ChangeSubscription> {
    const { gate } = database;
    const { undoCount } = gate;
    await gate.awaitCommitted();
    const visible = database.visiblePosition();
    const currentToken = encodePosition(visible);
    if (request.after === '' && request.rows !== true && position === undefined) {
      throw new QuorateError('INVALID_ARGUMENT', 'the token is empty', {
        hint: 'Leave out `after` to get the changes from now on, or add `rows` to get all existing rows first.',
      });
    }
    const requestedToken = request.after || undefined;
    if (requestedToken !== undefined) {
      // An invalid token must not become the position of a consumer.
      requireTransactionExists(database, positionOf(requestedToken));
      await requireReadableHistory(database, positionOf(requestedToken).txId, historyStartMs);
    }
    const start = requestedToken ?? (request.rows === true ? '' : currentToken);
    let subscription: ChangeSubscription | undefined;
    const storedToken = await position?.claim(start, visible.txId, (error) => subscription?.end(error));
    const after = requestedToken ?? storedToken ?? start;
    // A named consumer may have wanted all rows at its first start, and not have processed any.
    const rows = after === '' || (position?.keepsCopy ?? keepsCopy({ ...request, after }));
    const openStream = async () => {
      // A stored position is no proof of earlier access: it may be that of another user, and whoever may write can change it.
      if (requestedToken === undefined && storedToken && storedToken !== start) {
        await requireReadableHistory(database, positionOf(storedToken).txId, historyStartMs);
      }
      return await this.#streams.open(database, { ...request, after: after || undefined, rows });
    };
    const stream = await openStream().catch(async (error: unknown) => {
      position?.recordFailure(error);
      await position?.[Symbol.asyncDispose]();
      throw requestedToken === undefined && position !== undefined ? position.explainLostPosition(error) : error;
    });
    const holdLog = this.#newLogHold(database, resources);
    holdLog(after || currentToken);
    const onClose = () => resources.dispose();
    // The mark in the token says that its consumer keeps a copy.
    const token = rows && after !== '' ? withCopyMark(after) : after;
    subscription = new ChangeSubscription({ stream, gate, undoCount, position, start: token, holdLog, onClose });
    return subscription;
  }

  /** @throws QuorateError OVERLOADED */
  #admit(user: string): void {
    const users = [...this.#subscriptions.keys()].map((subscriber) => subscriber.user);
    // At the limit, users with less than half as many streams as the user with the most still get one.
    if (exceedsShare(user, countUsers(users), users.length, this.#maxStreams)) {
      throw new QuorateError('OVERLOADED', `limit of ${this.#maxStreams} change streams reached`, {
        hint: 'End unused ones, or raise max-change-streams.',
      });
    }
  }

  /** Ends the streams of a database, or of all, before it is closed. */
  async end(reason: QuorateError, name?: string): Promise<void> {
    const ended = [...this.#subscriptions].filter(([{ database }]) => name === undefined || database.name === name);
    for (const [subscriber, subscription] of ended) {
      subscription?.end(reason);
      // For a stream that is still being opened, `open` notices the missing entry and ends it.
      this.#subscriptions.delete(subscriber);
    }
    await Promise.all(ended.map(([, subscription]) => subscription?.[Symbol.asyncDispose]()));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.end(new QuorateError('CANCELLED', 'the node was closed'));
    await this.#streams[Symbol.asyncDispose]();
  }
}

/**
 * Refuses a token whose transaction does not exist, for which the stream would wait forever. Only a primary with a valid lease can know
 * that: a replica may still receive the transaction. A token of a higher term is accepted without a group, because this primary may have
 * been replaced without knowing it.
 * @throws QuorateError DIVERGED
 */
function requireTransactionExists(database: Database, position: Position): void {
  const { tip, term } = database.positions();
  const isBeyondLog = position.term > term ? database.settings.group !== undefined : position.txId > tip;
  if (isBeyondLog && database.leadership.isLeaseValid()) {
    // `missing` creates the error for a token whose transaction is not in the history of the database.
    throw missing(database.name, position);
  }
}
