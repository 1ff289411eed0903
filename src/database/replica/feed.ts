/**
 * A feed is the inbound replication stream of a replica. The node opens it (`Feeds`), it runs on the writer's thread (`WriterFeeds`), and
 * it delivers its records through a `DatabaseSink`.
 */
import { asQuorateError, assertInvariant, QuorateError } from '../../errors/interface.ts';
import type { Term } from '../../log/interface.ts';
import { Listeners } from '../listeners.ts';
import type { AwaitedAcks, DatabaseFailure, DatabasePositions, LogEnds, ReplicationSink } from '../types.ts';
import type { SharedPositions } from '../writer/shared-positions.ts';
import type { RecordTrace } from '../writer/write-trace.ts';
import type { WriterClient } from '../writer/writer-client.ts';
import type { WriterCalls } from '../writer/writer-messages.ts';
import type { PendingCall } from '../writer/writer-role.ts';

/**
 * Runs inbound streams of a replica on the writer's own thread: records go straight into the log and are acknowledged there,
 * without a message to another thread. The upper layer defines the start parameters and the events; both must survive structured
 * cloning.
 */
export interface FeedRunner {
  open(start: unknown, sink: ReplicationSink, owner: FeedOwner): RunningFeed;
}

/** Receives the events of a feed, and its end. */
export interface FeedOwner {
  report(event: unknown): void;
  /** Called once, with the error if there was one. */
  onEnd(error: QuorateError | undefined): void;
}

export interface RunningFeed {
  close(): void;
}

/** The module that the writer's thread loads when the first stream is opened. */
interface FeedModule {
  createFeedRunner(): FeedRunner;
}

/** Opens inbound streams from the node's thread. */
export class Feeds {
  readonly #client: () => WriterClient;
  readonly #eventHandlersByFeed = new Map<number, (event: unknown) => void>();
  #lastFeedId = 0;

  constructor(client: () => WriterClient) {
    this.#client = client;
  }

  /** Calls `owner.onEnd` when the stream ends by itself or the writer stops, but not after `close`. */
  open(start: unknown, owner: FeedOwner): RunningFeed {
    const client = this.#client();
    this.#lastFeedId += 1;
    const feed = this.#lastFeedId;
    let isOpen = true;
    const end = (error: QuorateError | undefined) => {
      this.#eventHandlersByFeed.delete(feed);
      if (isOpen) {
        isOpen = false;
        owner.onEnd(error);
      }
    };
    client.call('openFeed', { feed, start }).then(
      () => end(undefined),
      (error: unknown) => end(asQuorateError(error)),
    );
    this.#eventHandlersByFeed.set(feed, (event) => owner.report(event));
    return {
      close: () => {
        isOpen = false;
        client.call('closeFeed', feed).catch(() => {});
      },
    };
  }

  /** Passes an event from the writer's thread to the owner of its feed. */
  dispatchEvent({ feed, event }: { readonly feed: number; readonly event: unknown }): void {
    this.#eventHandlersByFeed.get(feed)?.(event);
  }
}

/** Inbound streams on the writer's thread. */
export class WriterFeeds {
  readonly #sink: DatabaseSink;
  readonly #runner: FeedRunner | undefined;
  readonly #onEvent: (feed: number, event: unknown) => void;
  readonly #runningFeeds = new Map<number, RunningFeed>();

  constructor(sink: DatabaseSink, runner: FeedRunner | undefined, onEvent: (feed: number, event: unknown) => void) {
    this.#sink = sink;
    this.#runner = runner;
    this.#onEvent = onEvent;
  }

  /** Opens a stream; the call is answered when it has ended. */
  open({ feed, start }: Parameters<WriterCalls['openFeed']>[0], call: PendingCall): void {
    if (this.#runner === undefined) {
      throw new QuorateError('NOT_IMPLEMENTED', 'this writer does not support inbound streams');
    }
    const running = this.#runner.open(start, this.#sink, {
      report: (event) => this.#onEvent(feed, event),
      onEnd: (error) => {
        this.#runningFeeds.delete(feed);
        if (error === undefined) {
          call.succeed(undefined);
        } else {
          call.fail(error);
        }
      },
    });
    this.#runningFeeds.set(feed, running);
  }

  close(feed: number): void {
    this.#runningFeeds.get(feed)?.close();
    this.#runningFeeds.delete(feed);
  }

  closeAll(): void {
    for (const feed of this.#runningFeeds.keys()) {
      this.close(feed);
    }
  }

  /** Notifies the streams that positions moved or the database failed. */
  notifyProgress(): void {
    if (this.#runningFeeds.size > 0) {
      this.#sink.notifyProgress();
    }
  }

  setFailure(failure: DatabaseFailure | undefined): void {
    this.#sink.setFailure(failure);
    this.notifyProgress();
  }
}

/** Loads the module for inbound streams when the first one is opened: a primary never needs it. */
export class LazyFeeds implements FeedRunner {
  readonly #module: string;
  #runner: Promise<FeedRunner> | undefined;

  constructor(module: string) {
    this.#module = module;
  }

  open(start: unknown, sink: ReplicationSink, owner: FeedOwner): RunningFeed {
    this.#runner ??= this.#load();
    let feed: RunningFeed | undefined;
    let isClosed = false;
    this.#runner
      .then((runner) => {
        if (!isClosed) {
          feed = runner.open(start, sink, owner);
        }
      })
      .catch((error: unknown) => owner.onEnd(asQuorateError(error)));
    return {
      close: () => {
        isClosed = true;
        if (feed === undefined) {
          owner.onEnd(undefined);
        } else {
          feed.close();
        }
      },
    };
  }

  async #load(): Promise<FeedRunner> {
    const { createFeedRunner } = (await import(this.#module)) as FeedModule;
    return createFeedRunner();
  }
}

/** The writer as a stream uses it: from another thread, or on its own. */
export type SinkClient = Pick<WriterClient, 'call' | 'send'>;

interface DatabaseSinkOptions {
  readonly client: () => SinkClient;
  readonly positions: SharedPositions;
  readonly databaseId: () => Uint8Array | undefined;
  /** Whether the writer was fenced and continues on another thread. This sink must then acknowledge nothing to its upstream. */
  readonly isWriterFenced?: () => boolean;
}

/** Passes the records of a replica to its writer. */
export class DatabaseSink implements ReplicationSink {
  readonly #options: DatabaseSinkOptions;
  readonly #listeners = new Listeners();
  #failure: DatabaseFailure | undefined;

  constructor(options: DatabaseSinkOptions) {
    this.#options = options;
  }

  get databaseId(): Uint8Array | undefined {
    return this.#options.databaseId();
  }

  positions(): DatabasePositions {
    return this.#options.positions.read();
  }

  /** Size of the logged records that are not yet applied, in bytes. */
  unappliedBytes(): number {
    const { positions } = this.#options;
    return Math.max(0, positions.get('tipBytes') - positions.get('appliedBytes'));
  }

  /** The positions that the replica reports to its upstream: its last durable record, its last committed one, and samples between. */
  logEnds(): Promise<LogEnds> {
    return this.#options.client().call('logEnds');
  }

  initialize(databaseId: Uint8Array): Promise<void> {
    return this.#options.client().call('initialize', databaseId);
  }

  /** The highest term that this replica has voted for. A fenced writer reports the maximum, so that its stream refuses every upstream. */
  promisedTerm(): Term {
    const { positions, isWriterFenced } = this.#options;
    return isWriterFenced?.() ? Number.MAX_SAFE_INTEGER : positions.get('promised');
  }

  truncateAfter(txId: number, term: Term): Promise<void> {
    return this.#options.client().call('truncate', { txId, term });
  }

  /** The buffer moves to the writer thread: the caller must not use it again. */
  append(
    records: Uint8Array,
    commitTxId: number,
    term: Term,
    awaited?: AwaitedAcks,
    traces?: readonly RecordTrace[],
  ): Promise<void> {
    // A view of a larger buffer is copied before the transfer, with the `slice` of Uint8Array: that of Buffer would not copy.
    const transferable =
      records.byteLength === records.buffer.byteLength ? records : Uint8Array.prototype.slice.call(records);
    assertInvariant(transferable.buffer instanceof ArrayBuffer, 'records are not in shared memory');
    const request = { records: transferable, commitTxId, term, awaited, traces };
    return this.#options.client().call('append', request);
  }

  commitTo(commitTxId: number, term: Term): void {
    if (commitTxId > this.positions().commit) {
      // A lost message is harmless: the next heartbeat repeats the position.
      this.#options.client().send('commitTo', { txId: commitTxId, term });
    }
  }

  /** Applies all committed records in one SQLite transaction; for a replica that is refreshed on a schedule. */
  applyAllCommitted(): Promise<void> {
    return this.#options.client().call('applyCommitted');
  }

  subscribe(listener: () => void): () => void {
    return this.#listeners.subscribe(listener);
  }

  failure(): DatabaseFailure | undefined {
    return this.#failure;
  }

  setFailure(failure: DatabaseFailure | undefined): void {
    this.#failure = failure;
  }

  notifyProgress(): void {
    this.#listeners.notify();
  }
}
