import { SharedPositions } from '../database/interface.ts';
import { asQuorateError, type ErrorCode, type QuorateError } from '../errors/interface.ts';
import { encodePosition, type Position } from '../position/interface.ts';
import type { Runtime } from '../runtime/interface.ts';
import { ChangeCursor, type CursorOptions } from './change-cursor.ts';
import { packMessages, type StreamCommand, type StreamReport, type TextMessage } from './change-messages.ts';
import { decodeToken, keepsCopy } from './change-token.ts';
import type { ChangeLimits } from './limits.ts';
import type { ChangeRequest, DatabaseFiles } from './types.ts';

interface ChangeFeedsOptions {
  readonly runtime: Runtime;
  readonly limits: ChangeLimits;
  /** Version of Quorate. */
  readonly version: string;
  /** `transfer`: the buffers that the receiver gets instead of a copy. */
  readonly post: (report: StreamReport, transfer?: ArrayBuffer[]) => void;
}

/** Number of transactions that a feed may lack when streams join it. */
const nearRecords = 1000;

/** The same for streams that get the same messages at the same position. */
export function feedKey({ directory }: DatabaseFiles, request: ChangeRequest): string {
  return JSON.stringify([directory, request.tables, request.where, keepsCopy(request), request.ignoreDrops]);
}

/** All change streams of a node, for its thread. */
export class ChangeFeeds {
  readonly #options: ChangeFeedsOptions;
  readonly #feeds = new Set<ChangeFeed>();
  /** Feeds that are being opened, by their keys. */
  readonly #opening = new Map<string, Promise<void>>();
  /** Streams that were closed while their feed was still at work. */
  readonly #closing = new Map<ChangeFeed, number[]>();

  constructor(options: ChangeFeedsOptions) {
    this.#options = options;
  }

  receive(command: StreamCommand): void {
    if ('open' in command) {
      void this.#open(command);
    } else if ('read' in command) {
      const [feed, member] = this.#find(command.read);
      if (feed !== undefined && member !== undefined) {
        member.unreadBytes -= command.bytes;
        feed.notify();
      }
    } else {
      this.#close(command.close);
    }
  }

  async #open({ open: id, database, request: wanted }: Extract<StreamCommand, { open: number }>): Promise<void> {
    try {
      // Streams that leave the feed continue with this request and another token.
      const request = { ...wanted, rows: keepsCopy(wanted) };
      const key = feedKey(database, request);
      const position = this.#sharedPosition(database, request);
      // Many consumers may start at the same time.
      await this.#opening.get(key);
      const shared = position && this.feedAt(key, position);
      if (position !== undefined && shared !== undefined) {
        shared.add([{ id, unreadBytes: 0, afterTxId: position.txId }]);
      } else {
        await this.#openFeed(id, { key, database, request });
      }
      this.#options.post({ opened: id });
    } catch (error) {
      this.#options.post({ failed: [id], error: asQuorateError(error).serialize() });
    }
  }

  async #openFeed(id: number, own: Pick<FeedOptions, 'key' | 'database' | 'request'>): Promise<void> {
    const { runtime, limits, version } = this.#options;
    const feed = new ChangeFeed({ runtime, limits, version, ...own, owner: this }, [
      { id, unreadBytes: 0, afterTxId: 0 },
    ]);
    const opening = feed.open();
    const settled = opening.then(
      () => this.#run(feed),
      () => {},
    );
    this.#opening.set(own.key, settled);
    await settled;
    this.#opening.delete(own.key);
    await opening;
  }

  /** Where a stream without existing rows starts. @throws QuorateError INVALID_ARGUMENT */
  #sharedPosition({ positions }: DatabaseFiles, { after, rows }: ChangeRequest): Position | undefined {
    if (after === undefined) {
      return rows === true ? undefined : new SharedPositions(positions).visiblePosition();
    }
    const token = decodeToken(after);
    return token.rows === undefined ? token.log : undefined;
  }

  #run(feed: ChangeFeed): void {
    this.#feeds.add(feed);
    void feed.run();
  }

  #find(id: number): [feed: ChangeFeed | undefined, member: FeedMember | undefined] {
    const feed = [...this.#feeds].find(({ members }) => members.has(id));
    return [feed, feed?.members.get(id)];
  }

  #close(id: number): void {
    const [feed] = this.#find(id);
    feed?.members.delete(id);
    if (feed === undefined || feed.members.size > 0) {
      this.#options.post({ closed: id });
      return;
    }
    this.#closing.set(feed, [...(this.#closing.get(feed) ?? []), id]);
    feed.notify();
  }

  send({ members }: ChangeFeed, messages: readonly TextMessage[]): void {
    const first = messages[0]?.txId ?? 0;
    const [all = [], some = []] = [false, true].map((isAhead) =>
      [...members.values()].filter(({ afterTxId }) => afterTxId >= first === isAhead),
    );
    this.#post(all, messages);
    for (const member of some) {
      this.#post(
        [member],
        messages.filter(({ kind, txId }) => txId > member.afterTxId - Number(kind === 'heartbeat')),
      );
    }
  }

  #post(members: readonly FeedMember[], messages: readonly TextMessage[]): void {
    if (members.length === 0 || messages.length === 0) {
      return;
    }
    const pack = packMessages(messages);
    for (const member of members) {
      member.unreadBytes += pack.bytes.length;
    }
    this.#options.post({ streams: members.map(({ id }) => id), pack }, [pack.bytes.buffer]);
  }

  feedAt(key: string, wanted: Position, except?: ChangeFeed): ChangeFeed | undefined {
    const { txId, term } = wanted;
    const found = [...this.#feeds].find((feed) => {
      const position = feed.cursor.sharedPosition;
      const isNear = position?.term === term && position.txId <= txId && position.txId + nearRecords >= txId;
      return feed !== except && feed.members.size > 0 && feed.options.key === key && isNear;
    });
    // A transaction that this node does not have yet may have been lost in a failover. Then the next one has its number.
    const positions = found && new SharedPositions(found.options.database.positions);
    return positions?.presenceOf(wanted) === 'shown' ? found : undefined;
  }

  separate(feed: ChangeFeed, members: readonly FeedMember[]): void {
    const { options, cursor } = feed;
    this.#run(new ChangeFeed({ ...options, request: { ...options.request, after: cursor.token } }, members));
  }

  /** Streams that have joined a feed at a later position do not need the changes for which it has failed. */
  #separateAhead({ options, cursor, members }: ChangeFeed): void {
    const { txId = 0, term = 0 } = cursor.sharedPosition ?? {};
    for (const member of [...members.values()].filter(({ afterTxId }) => afterTxId > txId)) {
      members.delete(member.id);
      const after = encodePosition({ txId: member.afterTxId, term });
      this.#run(new ChangeFeed({ ...options, request: { ...options.request, after } }, [member]));
    }
  }

  ended(feed: ChangeFeed, error?: QuorateError): void {
    this.#feeds.delete(feed);
    if (error !== undefined) {
      this.#separateAhead(feed);
      this.#options.post({ failed: [...feed.members.keys()], error: error.serialize() });
    }
    for (const id of this.#closing.get(feed) ?? []) {
      this.#options.post({ closed: id });
    }
    this.#closing.delete(feed);
  }
}

/** A stream, as the thread knows it. */
interface FeedMember {
  readonly id: number;
  /** Size of the messages that its consumer has not taken yet. */
  unreadBytes: number;
  /** It has everything up to this transaction. */
  readonly afterTxId: number;
}

interface FeedOptions extends CursorOptions {
  readonly runtime: Runtime;
  /** See `feedKey`. */
  readonly key: string;
  readonly owner: FeedOwner;
}

interface FeedOwner {
  send(feed: ChangeFeed, messages: readonly TextMessage[]): void;
  /** Another feed with the same messages, which streams at this position can join. */
  feedAt(key: string, position: Position, except?: ChangeFeed): ChangeFeed | undefined;
  /** Starts another feed for streams that have fallen behind. */
  separate(feed: ChangeFeed, members: readonly FeedMember[]): void;
  ended(feed: ChangeFeed, error?: QuorateError): void;
}

/** Errors after which another attempt cannot succeed. */
const finalErrors: ReadonlySet<ErrorCode> = new Set(['CHANGES_EXPIRED', 'DIVERGED', 'INVALID_ARGUMENT']);

/**
 * Sends the changes of one database, from one position on, to streams with the same filter. So the changes are read and encoded
 * only once for all streams that keep up. One that does not continues separately, until it has caught up.
 */
class ChangeFeed {
  readonly options: FeedOptions;
  readonly members = new Map<number, FeedMember>();
  readonly cursor: ChangeCursor;
  readonly #positions: SharedPositions;
  #news = Promise.withResolvers<void>();
  #lastSentMs: number;
  /**
   * The applied transaction before the cursor last looked for changes. A large range takes several steps, and what commits between them
   * would otherwise wait for the next write or heartbeat.
   */
  #appliedBeforeRange = 0;
  #failures = 0;

  constructor(options: FeedOptions, members: readonly FeedMember[]) {
    this.options = options;
    this.cursor = new ChangeCursor(options);
    this.#positions = new SharedPositions(options.database.positions);
    this.#lastSentMs = options.runtime.clock.monotonicMs();
    this.add(members);
  }

  add(members: readonly FeedMember[]): void {
    for (const member of members) {
      this.members.set(member.id, member);
    }
    this.notify();
  }

  /** Call this when a stream has ended, or its consumer has taken messages. */
  notify(): void {
    this.#news.resolve();
    this.#news = Promise.withResolvers();
  }

  /** Checks the request. @throws QuorateError INVALID_ARGUMENT, CHANGES_EXPIRED, DIVERGED … */
  async open(): Promise<void> {
    try {
      await this.cursor.open();
    } catch (error) {
      this.cursor[Symbol.dispose]();
      throw error;
    }
  }

  /** Runs until it has no more streams. */
  async run(): Promise<void> {
    let failure: QuorateError | undefined;
    while (this.members.size > 0 && failure === undefined) {
      try {
        await this.#step();
        this.#failures = 0;
      } catch (error) {
        failure = await this.#failed(asQuorateError(error));
      }
    }
    this.cursor[Symbol.dispose]();
    this.options.owner.ended(this, failure);
  }

  /** Returns the error if it is final. */
  async #failed(error: QuorateError): Promise<QuorateError | undefined> {
    const { limits, runtime } = this.options;
    this.#failures += 1;
    if (finalErrors.has(error.code) || this.#failures >= limits.attempts) {
      return error;
    }
    await Promise.race([runtime.timers.sleep(limits.retryMs), this.#news.promise]);
    return undefined;
  }

  async #step(): Promise<void> {
    if (!this.#hasReader()) {
      return this.#waitForReader();
    }
    if (this.cursor.isAtEnd) {
      this.#appliedBeforeRange = this.#positions.get('applied');
    }
    const messages = await this.cursor.next();
    if (messages.length > 0) {
      this.#send(messages);
    } else if (this.#sinceSentMs() >= this.options.limits.heartbeatMs && !this.cursor.isInTransaction) {
      this.#send([this.cursor.heartbeat()]);
    }
    if (this.cursor.isAtEnd) {
      await this.#waitAfter(this.#appliedBeforeRange);
    } else if (messages.length === 0) {
      // While nothing matches the filter, other streams have their turn, too.
      await this.options.runtime.timers.sleep(0);
    }
  }

  async #waitForReader(): Promise<void> {
    const { limits, runtime } = this.options;
    const news = this.#news.promise;
    const isReading = await Promise.race([news.then(() => true), runtime.timers.sleep(limits.releaseMs)]);
    if (isReading !== true) {
      this.cursor.release();
      await news;
    }
  }

  /**
   * Whether a consumer needs more. Those that have fallen behind the others continue separately, so that they do not delay them. In
   * between is enough room for consumers that are equally fast but have their turns one after the other.
   */
  #hasReader(): boolean {
    const { limits, owner } = this.options;
    const members = [...this.members.values()];
    if (members.every(({ unreadBytes }) => unreadBytes >= limits.unreadBytes / 4)) {
      return false;
    }
    const behind = members.filter(({ unreadBytes }) => unreadBytes >= limits.unreadBytes);
    if (behind.length > 0 && !this.cursor.isInTransaction) {
      for (const { id } of behind) {
        this.members.delete(id);
      }
      owner.separate(this, behind);
    }
    return true;
  }

  #send(messages: readonly TextMessage[]): void {
    this.#lastSentMs = this.options.runtime.clock.monotonicMs();
    this.options.owner.send(this, messages);
  }

  #sinceSentMs(): number {
    return this.options.runtime.clock.monotonicMs() - this.#lastSentMs;
  }

  async #waitAfter(applied: number): Promise<void> {
    const { key, limits, owner, runtime } = this.options;
    await runtime.timers.sleep(Math.max(limits.pauseMs, (1000 * this.members.size) / limits.sendsPerSecond));
    if (this.members.size === 0) {
      return;
    }
    const position = this.cursor.sharedPosition;
    const other = position && owner.feedAt(key, position, this);
    if (position !== undefined && other !== undefined) {
      const { txId } = position;
      // A stream may have joined this feed with a later position.
      const members = [...this.members.values()];
      other.add(members.map((member) => ({ ...member, afterTxId: Math.max(member.afterTxId, txId) })));
      this.members.clear();
      return;
    }
    const untilHeartbeatMs = Math.max(1, limits.heartbeatMs - this.#sinceSentMs());
    await Promise.race([this.#positions.waitWhileAt(applied, untilHeartbeatMs), this.#news.promise]);
  }
}
