/** Turns the bytes of requests into objects, within limits for each request and for all together. */
import { getHeapStatistics } from 'node:v8';
import { QuorateError } from '../../errors/interface.ts';
import type { Runtime } from '../../runtime/interface.ts';
import { maxUnscannedBytes, scanJson } from './json-scan.ts';
import { invalidMessage, scanProtobuf } from './protobuf-scan.ts';
import { commandLimits, type RequestLimits } from './request-limits.ts';

/** The part of the heap for decoded requests. The rest is for their copies on the way to SQLite, for results and for the node. */
const heapShare = 1 / 3;

/** Requests that take at most this many bytes of the heap are not counted. Their connections and calls take as much. */
const maxUncountedBytes = 16 * 1024;

/** Requests that take at most this many bytes of the heap are small: they need no turn, and have room when large ones have none. */
const maxSmallBytes = 1024 * 1024;

/** The room for small requests beyond the capacity, as a part of it. One user can take half of it. */
const smallShare = 1 / 4;

/** JSON up to this size in bytes needs no turn. */
export const maxSmallJsonBytes = 64 * 1024;

/** After a large request was decoded, the next one waits this many times as long as that took. Meanwhile others are served. */
const restFactor = 2;

/** Milliseconds of such waiting that may add up before any request waits. */
const maxOwedRestMs = 50;

/** A part of the heap that is set aside for a request. */
export interface HeapHold {
  /** Call this when the request is no longer needed; may be repeated. */
  release(): void;
  /** Keeps the part for something that outlasts the request, until the returned function is called, too. */
  extend(): () => void;
}

/** For requests that are not counted. */
export const noHold: HeapHold = { release: () => {}, extend: () => noHold.release };

/** A decoded request. */
export interface Decoded<Value> {
  readonly value: Value;
  readonly hold: HeapHold;
}

/** Whose request it is, and what it may contain. */
export interface Sender {
  readonly user: string;
  readonly limits: RequestLimits;
}

/** The request of a generated method. */
export interface RequestType<Message> {
  readonly path: string;
  requestDeserialize(bytes: Buffer): Message;
}

/** Decodes the requests of a node, so that they neither fill its heap nor keep its thread busy. */
export class DecodedRequests {
  readonly #runtime: Pick<Runtime, 'clock' | 'timers'>;
  readonly #capacityBytes: number;
  readonly #bytesByUser = new Map<string, number>();
  #totalBytes = 0;
  /** The end of the last turn that was asked for, by user. */
  readonly #lastTurns = new Map<string, Promise<void>>();
  #lastTurn: Promise<void> = Promise.resolve();
  #restsUntilMs = 0;

  constructor(runtime: Pick<Runtime, 'clock' | 'timers'>, heapBytes = getHeapStatistics().heap_size_limit) {
    this.#runtime = runtime;
    this.#capacityBytes = Math.floor(heapBytes * heapShare);
  }

  /**
   * Decodes JSON at once. What has more than `maxSmallJsonBytes` belongs in `inTurn`.
   * @throws QuorateError MESSAGE_TOO_LARGE, OVERLOADED, PROTOCOL_ERROR
   */
  json(bytes: Buffer, what: string, { user, limits }: Sender): Decoded<unknown> {
    const hold = bytes.length > maxUnscannedBytes ? this.hold(user, scanJson(bytes, limits)) : noHold;
    return this.#build(hold, () => parse(bytes, what));
  }

  /** Decodes protobuf; a large message in its turn. @throws QuorateError MESSAGE_TOO_LARGE, OVERLOADED, PROTOCOL_ERROR */
  protobuf<Message>(
    bytes: Buffer,
    type: RequestType<Message>,
    { user, limits }: Sender,
  ): Decoded<Message> | Promise<Decoded<Message>> {
    const heapBytes = scanProtobuf(type.path, bytes, limits);
    const hold = this.hold(user, heapBytes);
    const build = () => this.#build(hold, () => deserialize(type, bytes));
    return heapBytes > maxSmallBytes ? this.inTurn(user, build) : build();
  }

  #build<Value>(hold: HeapHold, decode: () => Value): Decoded<Value> {
    try {
      return { value: decode(), hold };
    } catch (error) {
      hold.release();
      throw error;
    }
  }

  /** Runs the decoding of a large request. They run one at a time with pauses in between, and the users take turns. */
  inTurn<Result>(user: string, decode: () => Result): Promise<Result> {
    const result = (this.#lastTurns.get(user) ?? Promise.resolve()).then(() => {
      const turn = this.#lastTurn.then(() => this.#afterRest(decode));
      this.#lastTurn = endOf(turn);
      return turn;
    });
    const end: Promise<void> = endOf(result).then(() => {
      if (this.#lastTurns.get(user) === end) {
        this.#lastTurns.delete(user);
      }
    });
    this.#lastTurns.set(user, end);
    return result;
  }

  async #afterRest<Result>(decode: () => Result): Promise<Result> {
    const { clock, timers } = this.#runtime;
    const owedMs = this.#restsUntilMs - clock.monotonicMs();
    if (owedMs > maxOwedRestMs) {
      await timers.sleep(owedMs);
    }
    const startMs = clock.monotonicMs();
    try {
      return decode();
    } finally {
      this.#restsUntilMs = Math.max(this.#restsUntilMs, startMs) + (1 + restFactor) * (clock.monotonicMs() - startMs);
    }
  }

  /** Sets a part of the heap aside for a request. @throws QuorateError MESSAGE_TOO_LARGE, OVERLOADED */
  hold(user: string, heapBytes: number): HeapHold {
    if (heapBytes <= maxUncountedBytes) {
      return noHold;
    }
    this.#requireRoom(user, heapBytes);
    this.#add(user, heapBytes);
    const holders = new Set<object>();
    const extend = () => {
      const release = () => {
        if (holders.delete(release) && holders.size === 0) {
          this.#add(user, -heapBytes);
        }
      };
      holders.add(release);
      return release;
    };
    return { release: extend(), extend: () => (holders.size > 0 ? extend() : noHold.release) };
  }

  #requireRoom(user: string, heapBytes: number): void {
    const limitBytes = this.#capacityBytes;
    if (heapBytes > limitBytes) {
      throw new QuorateError('MESSAGE_TOO_LARGE', `the request needs more than ${limitBytes} bytes of memory`, {
        hint: 'Split it into several requests, or give the server a larger heap with --max-old-space-size in NODE_OPTIONS.',
        details: { limitBytes },
      });
    }
    const ownBytes = this.#bytesByUser.get(user) ?? 0;
    const total = this.#totalBytes + heapBytes;
    const hasRoom =
      heapBytes > maxSmallBytes
        ? total <= limitBytes && ownBytes < limitBytes / 2
        : total <= limitBytes * (1 + smallShare) && ownBytes < limitBytes * (1 + smallShare / 2);
    if (!hasRoom) {
      throw new QuorateError('OVERLOADED', 'the unanswered requests leave no memory for this one', {
        hint: 'Send fewer large requests at once, or give the server a larger heap with --max-old-space-size in NODE_OPTIONS.',
        details: { limitBytes },
      });
    }
  }

  #add(user: string, deltaBytes: number): void {
    this.#totalBytes += deltaBytes;
    const bytes = (this.#bytesByUser.get(user) ?? 0) + deltaBytes;
    if (bytes === 0) {
      this.#bytesByUser.delete(user);
    } else {
      this.#bytesByUser.set(user, bytes);
    }
  }
}

/** Bytes of the heap that a `GrowingHold` sets aside at once. A large part would be refused because of the request that asks for it. */
const stepBytes = 2 * maxUncountedBytes;

/** A part of the heap for what a user builds up piece by piece. */
export class GrowingHold {
  readonly #decoded: DecodedRequests;
  readonly #user: string;
  readonly #steps: HeapHold[] = [];

  constructor(decoded: DecodedRequests, user: string) {
    this.#decoded = decoded;
    this.#user = user;
  }

  /** @throws QuorateError OVERLOADED; it then keeps its size */
  growTo(heapBytes: number): void {
    const beforeBytes = this.#steps.length * stepBytes;
    try {
      while ((this.#steps.length + 1) * stepBytes <= heapBytes) {
        this.#steps.push(this.#decoded.hold(this.#user, stepBytes));
      }
    } catch (error) {
      this.shrinkTo(beforeBytes);
      throw error;
    }
  }

  shrinkTo(heapBytes: number): void {
    while (this.#steps.length * stepBytes > heapBytes) {
      this.#steps.pop()?.release();
    }
  }
}

/**
 * Parses JSON of a few kilobytes that needs no hold, such as a login.
 * @throws QuorateError MESSAGE_TOO_LARGE, PROTOCOL_ERROR
 */
export function parseSmallJson(bytes: Buffer, what: string): unknown {
  if (bytes.length > maxUnscannedBytes) {
    scanJson(bytes, commandLimits);
  }
  return parse(bytes, what);
}

function parse(bytes: Buffer, what: string): unknown {
  try {
    return JSON.parse(bytes.toString()) as unknown;
  } catch {
    throw new QuorateError('PROTOCOL_ERROR', `${what} is not JSON`);
  }
}

function deserialize<Message>(type: RequestType<Message>, bytes: Buffer): Message {
  try {
    return type.requestDeserialize(bytes);
  } catch (cause) {
    throw invalidMessage(cause);
  }
}

/** Resolves to nothing, so that a queue does not keep the last request in memory. */
function endOf(work: Promise<unknown>): Promise<void> {
  const nothing = () => {};
  return work.then(nothing, nothing);
}
