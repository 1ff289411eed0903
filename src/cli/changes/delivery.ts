import { setImmediate } from 'node:timers/promises';
import {
  type Change,
  type ChangedTransaction,
  type ChangeOptions,
  type Row,
  type SqlValue,
  TextBytes,
} from '../../api/interface.ts';
import { withoutCopyMark } from '../../changes/interface.ts';
import { asQuorateError, type SerializedError } from '../../errors/interface.ts';
import { createBackoff, type Runtime } from '../../runtime/interface.ts';
import { batchByLength, RawText, valueJson } from '../../sqlite/interface.ts';
import type { DeadLetters } from './dead-letters.ts';
import { idStart, type Message, type Sink } from './sink.ts';

/** Milliseconds before the first and between later attempts to deliver. */
const firstRetryMs = 1_000;
const maxRetryMs = 60_000;

/** Minimum milliseconds between two calls of `betweenBatches`. A quiet stream has a batch without messages every 10 seconds. */
const pauseMs = 1_000;

/** What a delivery reports. */
export type DeliveryEvent =
  | { readonly kind: 'retrying'; readonly error: SerializedError; readonly delayMs: number }
  /** Another process delivers instead of this one. */
  | { readonly kind: 'waiting'; readonly consumer: string }
  | { readonly kind: 'dead-letters'; readonly error: SerializedError; readonly messages: number };

/** A database, or what adds something to its streams. */
export interface ChangeSource {
  changes(options: ChangeOptions): AsyncIterable<ChangedTransaction>;
}

export interface DeliveryOptions {
  readonly database: ChangeSource;
  readonly changes: ChangeOptions & { readonly consumer: string };
  readonly sink: Pick<Sink, 'send'>;
  /** Called from time to time between two deliveries. */
  readonly betweenBatches?: () => Promise<void>;
  /** Undefined to retry forever. */
  readonly deadLetters: Pick<DeadLetters, 'add'> | undefined;
  /** How long a delivery is retried before it becomes dead letters. */
  readonly retryForMs: number;
  readonly runtime: Pick<Runtime, 'clock' | 'timers' | 'random'>;
  readonly report: (event: DeliveryEvent) => void;
}

/**
 * Delivers all changes to a sink, in order and at least once. Ends when `stop` aborts, after the attempt that is running.
 * @throws QuorateError if the changes cannot be read
 */
export async function deliverChanges(options: DeliveryOptions, stop: AbortSignal): Promise<void> {
  const { database, changes, runtime, betweenBatches } = options;
  let delivered: string | undefined;
  let calledMs = Number.NEGATIVE_INFINITY;
  const open = (signal: AbortSignal) =>
    database.changes({ ...changes, readBigInts: true, heartbeats: true, processed: () => delivered, signal });
  for await (const { messages, token } of batchesOf(changes.consumer, open, stop)) {
    if (messages.length > 0 && !(await deliver(messages, options, stop))) {
      return;
    }
    delivered = token;
    if (betweenBatches !== undefined && runtime.clock.monotonicMs() - calledMs >= pauseMs) {
      await betweenBatches();
      calledMs = runtime.clock.monotonicMs();
    }
  }
}

/** Returns false if it was stopped before the messages arrived. */
async function deliver(messages: readonly Message[], options: DeliveryOptions, stop: AbortSignal): Promise<boolean> {
  const { clock, timers, random } = options.runtime;
  const backoff = createBackoff(random, firstRetryMs, maxRetryMs);
  const endMs = clock.monotonicMs() + options.retryForMs;
  while (!stop.aborted) {
    try {
      await attempt(messages, options, endMs);
      return true;
    } catch (error) {
      const delayMs = Math.round(backoff.nextDelayMs());
      options.report({ kind: 'retrying', error: asQuorateError(error).serialize(), delayMs });
      await timers.sleep(delayMs, stop).catch(() => {});
    }
  }
  return false;
}

/** @throws QuorateError if the messages are neither delivered nor dead letters */
async function attempt(
  messages: readonly Message[],
  { sink, deadLetters, changes, runtime, report }: DeliveryOptions,
  endMs: number,
): Promise<void> {
  try {
    await sink.send(messages);
  } catch (thrown) {
    if (deadLetters === undefined || runtime.clock.monotonicMs() < endMs) {
      throw thrown;
    }
    const error = asQuorateError(thrown).serialize();
    await deadLetters.add(changes.consumer, messages, error.message);
    report({ kind: 'dead-letters', error, messages: messages.length });
  }
}

/** Size of a batch in bytes; only a single change can be larger. Web frameworks accept 100 kB by default. */
export const maxBatchBytes = 64 * 1024;

/** Messages that are delivered together; none if only time has passed. */
interface Batch {
  readonly messages: readonly Message[];
  /** Position of a consumer that has them; undefined if that is within the first transaction. */
  readonly token: string | undefined;
}

/** Opens a stream that ends when the signal aborts. */
type OpenStream = (signal: AbortSignal) => AsyncIterable<ChangedTransaction>;

/**
 * Reads a stream in batches of everything that has arrived, up to a limit. So a slow receiver gets fewer, larger ones.
 * @param consumer its name, which distinguishes its messages from those of others
 * @param stop ends the batches, but not before the current one has been delivered
 */
async function* batchesOf(consumer: string, open: OpenStream, stop: AbortSignal): AsyncGenerator<Batch> {
  await using reader = new Reader(open, stop);
  let token: string | undefined;
  let messages: Message[] = [];
  let bytes = 0;
  for (let transaction = await reader.next(); transaction !== undefined; transaction = await reader.next()) {
    for (const message of messagesOf(consumer, transaction)) {
      const size = Buffer.byteLength(message.json);
      if (bytes > 0 && bytes + size > maxBatchBytes) {
        yield { messages, token };
        [messages, bytes] = [[], 0];
      }
      messages.push(message);
      bytes += size;
    }
    token = transaction.token;
    if (!(await reader.hasNext())) {
      yield { messages, token };
      [messages, bytes] = [[], 0];
    }
  }
}

/** Reads one transaction ahead, to know whether another one has arrived. */
class Reader implements AsyncDisposable {
  readonly #stop: AbortSignal;
  readonly #end = new AbortController();
  readonly #stream: AsyncIterator<ChangedTransaction>;
  #next: Promise<ChangedTransaction | undefined>;

  constructor(open: OpenStream, stop: AbortSignal) {
    this.#stop = stop;
    this.#stream = open(this.#end.signal)[Symbol.asyncIterator]();
    this.#next = this.#request();
  }

  #request(): Promise<ChangedTransaction | undefined> {
    const next = this.#stream.next().then(
      ({ done, value }) => (done === true ? undefined : value),
      (error: unknown) => {
        if (this.#end.signal.aborted) {
          return undefined;
        }
        throw error;
      },
    );
    // An error during a delivery is thrown afterwards, by `next`.
    next.catch(() => {});
    return next;
  }

  /** Waits for the next transaction; undefined at the end, or if the consumer stops. */
  async next(): Promise<ChangedTransaction | undefined> {
    const end = () => this.#end.abort();
    this.#stop.addEventListener('abort', end);
    const transaction = this.#stop.aborted ? undefined : await this.#next;
    this.#stop.removeEventListener('abort', end);
    if (transaction !== undefined) {
      this.#next = this.#request();
    }
    return transaction;
  }

  async hasNext(): Promise<boolean> {
    const next = this.#next.catch(() => undefined);
    return (await Promise.race([next, setImmediate(undefined)])) !== undefined;
  }

  /** Waits until the stream has stored the consumer's position. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#end.abort();
    await this.#next.catch(() => {});
    await this.#stream.return?.();
  }
}

function* messagesOf(consumer: string, { token, changes }: ChangedTransaction): Generator<Message> {
  const [first] = changes;
  // Existing rows can have the token of a transaction.
  const rows = first?.op === 'r' ? 'rows-' : '';
  const id = `${idStart(consumer, first?.source.member)}${rows}${withoutCopyMark(token)}`;
  let part = 0;
  let sent = 0;
  // A transaction is always divided in the same way, so that its parts keep their ids.
  for (const jsons of batchByLength(changes.values().map(changeJson), maxBatchBytes, (json) =>
    Buffer.byteLength(json),
  )) {
    part += 1;
    sent += jsons.length;
    const isLast = sent === changes.length;
    const isWhole = isLast && part === 1;
    const place = isWhole ? '' : `"part":${part},"isLast":${isLast},`;
    const json = `{"token":${JSON.stringify(token)},${place}"changes":[${jsons.join()}]}`;
    // Another version can divide the transaction differently. What comes before its last change was in earlier parts, in any case.
    const order = changes[sent - 1]?.transaction?.total_order ?? part;
    yield { id: isWhole ? id : `${id}-${order}`, json };
  }
}

/** The JSON of a transaction whose integers are `bigint`, as servers send it over HTTP. */
export function transactionJson({ token, changes }: ChangedTransaction): string {
  return `{"token":${JSON.stringify(token)},"changes":[${changes.map(changeJson).join()}]}`;
}

function changeJson({ op, before, after, ...about }: Change): string {
  return `{"op":"${op}","before":${rowJson(before)},"after":${rowJson(after)},${JSON.stringify(about).slice(1)}`;
}

export function rowJson(row: Row | null): string {
  const fields = Object.entries(row ?? {}).map(([name, value]) => `${JSON.stringify(name)}:${fieldJson(value)}`);
  return row === null ? 'null' : `{${fields.join()}}`;
}

/** Text that is not valid UTF-8 differs from a blob only by its class. */
function fieldJson(value: SqlValue): string {
  return valueJson(value instanceof TextBytes ? new RawText(value) : value);
}
