import { createHash } from 'node:crypto';
import type { ServerResponse } from 'node:http';
import { QuorateError } from '../../errors/interface.ts';
import type { DatabaseAccess } from '../../node/interface.ts';
import { BoundedCache, countUsers, exceedsShare, type Timer } from '../../runtime/interface.ts';
import type { HranaContext } from './hrana-context.ts';
import { countersOfBaton, isIdleBaton } from './idle-batons.ts';
import { type SqlStore, SqlStream } from './sql-stream.ts';

const batonBytes = 24;
const batonPattern = /^[A-Za-z0-9_-]{32}$/;

interface Kept {
  readonly stream: SqlStream;
  /** Expiry of a stream that holds state. */
  readonly timer: Timer | undefined;
}

/**
 * Keeps HTTP streams between their requests. A baton is a random number that is valid for one request, for the same user and
 * database, and for tokens with at least the permissions of the first one. Batons do not survive a restart. Streams without
 * state have an idle baton (`idle-batons.ts`) and never expire.
 */
export class HttpStreams {
  readonly #context: HranaContext;
  readonly #kept = new Map<string, Kept>();
  readonly #past = new PastRequests();

  constructor(context: HranaContext) {
    this.#context = context;
  }

  /** Number of kept streams. */
  get size(): number {
    return this.#kept.size;
  }

  /** Usage of stored SQL per stream. */
  get stored(): readonly SqlStore['usage'][] {
    return [...this.#kept.values()].map(({ stream }) => stream.store.usage);
  }

  /**
   * Answers a request whose baton is no longer valid as before, if it is the same request. Returns undefined for all others.
   * @param hasSql whether the request runs SQL
   * @throws QuorateError STREAM_EXPIRED, COMMIT_IN_DOUBT
   */
  answerAgain(request: BatonRequest, hasSql: boolean): Promise<string> | undefined {
    const { baton } = request;
    const isPast = isForOneRequest(baton) && !this.#kept.has(baton);
    return isPast ? this.#past.answerAgain(baton, request, hasSql) : undefined;
  }

  /** Remembers a request that begins. Returns a function that takes its answer; undefined if it was not sent. */
  remember(request: BatonRequest): (answer: string | undefined) => void {
    const { baton } = request;
    return isForOneRequest(baton) ? this.#past.begin(baton, request) : () => {};
  }

  /**
   * Returns the stream for a request.
   * @param ends whether the request also closes the stream, so that it is never kept
   * @throws QuorateError OVERLOADED, STREAM_EXPIRED, PROTOCOL_ERROR
   */
  streamOf(baton: string | undefined, access: DatabaseAccess, ends: boolean): SqlStream {
    if (baton !== undefined && !isIdleBaton(baton)) {
      return this.#take(baton, access);
    }
    const stream = this.open(access, ends);
    const counters = baton === undefined ? undefined : countersOfBaton(baton);
    if (counters !== undefined) {
      stream.session.continueWith(counters);
    }
    return stream;
  }

  /** @param ends see `streamOf`. @throws QuorateError OVERLOADED */
  open(access: DatabaseAccess, ends: boolean): SqlStream {
    const { hranaMaxHttpStreams } = this.#context.limits;
    if (!ends && this.#isFullFor(access.identity.user) && !this.#dropEmpty()) {
      throw new QuorateError('OVERLOADED', `limit of ${hranaMaxHttpStreams} HTTP streams reached`, {
        hint: 'Close unused transactions, or raise hrana-max-http-streams.',
        details: { limit: hranaMaxHttpStreams },
      });
    }
    return new SqlStream(this.#context, access);
  }

  #isFullFor(user: string): boolean {
    const { hranaMaxHttpStreams } = this.#context.limits;
    if (this.#kept.size < hranaMaxHttpStreams) {
      return false;
    }
    const users = [...this.#kept.values()].map(({ stream }) => stream.session.access.identity.user);
    return exceedsShare(user, countUsers(users), users.length, hranaMaxHttpStreams);
  }

  /** Takes a stream for one request and invalidates its baton. @throws QuorateError STREAM_EXPIRED, PROTOCOL_ERROR */
  #take(baton: string, access: DatabaseAccess): SqlStream {
    if (!isForOneRequest(baton)) {
      throw new QuorateError('PROTOCOL_ERROR', 'invalid baton');
    }
    const kept = this.#kept.get(baton);
    if (kept === undefined || !access.hasPermissionsOf(kept.stream.session.access)) {
      throw streamExpired();
    }
    this.#kept.delete(baton);
    kept.timer?.cancel();
    return kept.stream;
  }

  newBaton(): string {
    return Buffer.from(this.#context.node.runtime.random.bytes(batonBytes)).toString('base64url');
  }

  /** Keeps a stream for the next request. */
  keep(baton: string, stream: SqlStream): void {
    const holds = !isEmpty(stream);
    const expire = () => this.#expire(baton);
    const { timers } = this.#context.node.runtime;
    const timer = holds ? timers.after(this.#context.limits.hranaStreamIdleTimeoutMs, expire) : undefined;
    this.#kept.set(baton, { stream, timer });
  }

  #expire(baton: string): void {
    const kept = this.#kept.get(baton);
    if (kept !== undefined) {
      this.#kept.delete(baton);
      this.#past.expire(baton, kept.stream.session.access);
      kept.stream.close().catch(() => {});
    }
  }

  /** Drops one stream without state to make room. */
  #dropEmpty(): boolean {
    for (const [baton, { timer }] of this.#kept) {
      if (timer === undefined) {
        this.#expire(baton);
        return true;
      }
    }
    return false;
  }

  /** Closes all streams and rolls back their transactions. */
  async closeAll(): Promise<void> {
    const kept = [...this.#kept.values()];
    this.#kept.clear();
    for (const { timer } of kept) {
      timer?.cancel();
    }
    await Promise.all(kept.map(({ stream }) => stream.close()));
  }
}

function isForOneRequest(baton: string | undefined): baton is string {
  return baton !== undefined && batonPattern.test(baton);
}

/** Whether a stream holds no state, so that a new one is equivalent. */
export function isEmpty({ session, store }: SqlStream): boolean {
  return !session.holdsState && store.isEmpty;
}

/** Closes a stream if its client disconnects before the response is complete. Returns a function that stops watching. */
export function closeWithClient(stream: SqlStream, response: ServerResponse): () => void {
  const onClose = () => {
    if (!response.writableEnded) {
      stream.close().catch(() => {});
    }
  };
  response.on('close', onClose);
  return () => response.off('close', onClose);
}

/** Number of used batons whose requests are remembered; the oldest is forgotten first. */
const maxPastRequests = 1_000;

/** Longest answer that is kept, in characters. The answer to a COMMIT is short. */
const maxAnswerLength = 16 * 1024;

export interface BatonRequest {
  readonly baton: string | undefined;
  readonly access: DatabaseAccess;
  /** The decoded JSON. */
  readonly body: unknown;
}

interface Past {
  readonly access: DatabaseAccess;
  /** Undefined if the stream expired without a request. */
  readonly digest: string | undefined;
  /** Undefined if it is not kept. */
  readonly answer: Promise<string | undefined>;
}

/**
 * Remembers requests whose batons are used up. HTTP clients and proxies send a request again by themselves when its connection
 * breaks, so the same request gets the same answer.
 */
class PastRequests {
  readonly #past = new BoundedCache<string, Past>(maxPastRequests);

  /** Remembers a request that begins. Returns a function that takes its answer; undefined if it was not sent. */
  begin(baton: string, { access, body }: BatonRequest): (answer: string | undefined) => void {
    const { promise, resolve } = Promise.withResolvers<string | undefined>();
    this.#past.set(baton, { access, digest: digestOf(body), answer: promise });
    return (answer) => resolve(answer !== undefined && answer.length <= maxAnswerLength ? answer : undefined);
  }

  /** Remembers that a stream has expired, so no request with this baton has run. */
  expire(baton: string, access: DatabaseAccess): void {
    this.#past.set(baton, { access, digest: undefined, answer: Promise.resolve(undefined) });
  }

  /**
   * Returns the answer to a request that was sent before.
   * @param hasSql whether the request runs SQL, which may have been committed
   * @throws QuorateError STREAM_EXPIRED if the request certainly had no effect; otherwise COMMIT_IN_DOUBT
   */
  async answerAgain(baton: string, { access, body }: BatonRequest, hasSql: boolean): Promise<string> {
    const past = this.#past.get(baton);
    if (past !== undefined && (past.digest !== digestOf(body) || !access.hasPermissionsOf(past.access))) {
      throw streamExpired();
    }
    const answer = await past?.answer;
    if (answer !== undefined) {
      return answer;
    }
    throw hasSql ? inDoubt() : streamExpired();
  }
}

function streamExpired(): QuorateError {
  return new QuorateError('STREAM_EXPIRED', 'the stream has expired, and its uncommitted changes were rolled back', {
    hint: 'Open a new stream. Open transactions expire when idle for longer than hrana-stream-idle-timeout, as when db.transaction(async (tx) => …) waits for a write with db instead of tx.',
  });
}

function inDoubt(): QuorateError {
  const message = 'the stream has ended. If this request was sent before, it may have been committed';
  return new QuorateError('COMMIT_IN_DOUBT', message, {
    hint: 'Check the data before you retry. Writes with an idempotency key can be retried safely.',
  });
}

function digestOf(body: unknown): string {
  return createHash('sha256').update(JSON.stringify(body)).digest('base64url');
}
