/**
 * Distributed tracing of writes. It times the steps of a transaction in the primary's writer, keeps the trace contexts of recent records so
 * that they can be sent to replicas, and makes spans for logging and applying there.
 */
import type { LogRecord, TxId } from '../../log/interface.ts';
import { BoundedCache, type Clock } from '../../runtime/interface.ts';
import type { MeasuredSpan, Span, SpanStart } from '../../tracing/interface.ts';

/** The trace context of a written transaction, in the format of `traceparent`. */
export type RecordTrace = readonly [txId: TxId, traceparent: string];

/** A step of the writer for a traced transaction, with its times in milliseconds since 1970. */
export type TimedWriteStep = readonly [name: WriteStep, startMs: number, endMs: number];

/** Steps of a transaction, in order; unneeded ones are omitted. */
export type WriteStep =
  /** Waiting in the queue. */
  | 'queue'
  | 'execute'
  /** Waiting until the rest of its commit batch has run and the batch is in the log. */
  | 'group'
  | 'fsync'
  /** Waiting until enough replicas have it on disk. */
  | 'acks'
  /** Committing in SQLite. */
  | 'commit'
  /** Waiting until enough replicas have applied it. */
  | 'applied';

/** Maximum number of reported steps; a transaction that runs again with its batch repeats some. */
const maxSteps = 32;

/** Records the steps of one traced transaction in the writer. */
export class WriteTrace {
  readonly traceparent: string;
  readonly steps: TimedWriteStep[] = [];
  readonly #clock: Clock;
  /** Offset from the monotonic clock to the wall clock. */
  readonly #offsetMs: number;
  #stepStartMs: number;

  constructor(traceparent: string, clock: Clock) {
    this.traceparent = traceparent;
    this.#clock = clock;
    this.#stepStartMs = clock.monotonicMs();
    this.#offsetMs = clock.nowMs() - this.#stepStartMs;
  }

  /** Ends a step; it started when the previous one ended. */
  endStep(step: WriteStep): void {
    const nowMs = this.#clock.monotonicMs();
    if (this.steps.length < maxSteps) {
      this.steps.push([step, this.#offsetMs + this.#stepStartMs, this.#offsetMs + nowMs]);
    }
    this.#stepStartMs = nowMs;
  }
}

/** The span of a transaction that is sent to a writer. */
export function writeSpan(database: string): SpanStart {
  return { name: 'write', kind: 'internal', attributes: { 'db.system.name': 'sqlite', 'db.namespace': database } };
}

/** The trace context to send to the writer; undefined if the span is not sampled. */
export function traceOf(span: Span | undefined): string | undefined {
  return span?.isSampled ? span.headers.traceparent : undefined;
}

interface WriteAnswer {
  readonly txId: number;
  readonly term: number;
  readonly acks: number;
  readonly parts: readonly TimedWriteStep[];
}

/** Adds the writer's answer to the span. */
export function describeWrite(span: Span, { txId, term, acks, parts }: WriteAnswer): void {
  span.set({ 'quorate.tx_id': txId, 'quorate.term': term, 'quorate.acks': acks });
  for (const [step, startMs, endMs] of parts) {
    // Adds a finished child span.
    span.part(`write ${step}`, startMs, endMs);
  }
}

/** Maximum number of stored traces; replicas that are further behind get none. */
const maxTraces = 1024;

/** The traces of the newest records. */
export class RecentTraces {
  readonly #traceparents = new BoundedCache<TxId, string>(maxTraces);
  #newestTxId = 0;
  #unreportedCount = 0;

  /** Number of traces left out of messages that had no room for them. */
  get unreportedCount(): number {
    return this.#unreportedCount;
  }

  add(traces: readonly RecordTrace[]): void {
    for (const [txId, traceparent] of traces) {
      this.#traceparents.set(txId, traceparent);
      this.#newestTxId = txId;
    }
  }

  /** The traces of a range of records, at most `limit`. */
  tracesInRange(firstTxId: TxId, lastTxId: TxId, limit: number): RecordTrace[] {
    const found: RecordTrace[] = [];
    if (firstTxId > this.#newestTxId) {
      return found;
    }
    for (const [txId, traceparent] of this.#traceparents) {
      if (txId < firstTxId || txId > lastTxId) {
        continue;
      }
      if (found.length < limit) {
        found.push([txId, traceparent]);
      } else {
        this.#unreportedCount += 1;
      }
    }
    return found;
  }

  clear(): void {
    this.#traceparents.clear();
    this.#newestTxId = 0;
  }
}

/** Maximum number of traced transactions that wait to be applied; for others, only the logging is traced. */
const maxAwaitingApply = 1024;

/** Received records of traced transactions. */
export interface TracedArrival {
  readonly traces: readonly RecordTrace[];
  /** Milliseconds since 1970. */
  readonly atMs: number;
}

/** Measures the steps of traced transactions on a replica. */
export class ReplicaTraces {
  readonly #database: string;
  readonly #clock: Clock;
  readonly #onSpan: (span: MeasuredSpan) => void;
  /** Counts a transaction whose applying will not be traced. */
  readonly #onTraceDropped: () => void;
  readonly #awaitingApply = new Map<TxId, string>();

  /** @param onTraceDropped called for each transaction beyond `maxAwaitingApply` */
  constructor(database: string, clock: Clock, onSpan: (span: MeasuredSpan) => void, onTraceDropped: () => void) {
    this.#database = database;
    this.#clock = clock;
    this.#onSpan = onSpan;
    this.#onTraceDropped = onTraceDropped;
  }

  /** Adds the time of arrival to the traces of received records; undefined if no record is traced. */
  stampArrival(traces: readonly RecordTrace[] | undefined): TracedArrival | undefined {
    return traces && { traces, atMs: this.#clock.nowMs() };
  }

  /** Call this when received records are durable. */
  recordLogged({ traces, atMs }: TracedArrival): void {
    for (const trace of traces) {
      this.#emitSpan('replica log', trace, atMs);
      if (this.#awaitingApply.size < maxAwaitingApply) {
        this.#awaitingApply.set(...trace);
      } else {
        this.#onTraceDropped();
      }
    }
  }

  /** Call this when records are applied; `sinceMs` is when applying started, by the monotonic clock. */
  recordApplied(records: readonly LogRecord[], sinceMs: number): void {
    if (this.#awaitingApply.size === 0) {
      return;
    }
    const startMs = this.#clock.nowMs() - (this.#clock.monotonicMs() - sinceMs);
    for (const { txId } of records) {
      const traceparent = this.#awaitingApply.get(txId);
      if (traceparent !== undefined) {
        this.#awaitingApply.delete(txId);
        this.#emitSpan('replica apply', [txId, traceparent], startMs);
      }
    }
  }

  /** Call this when the log was truncated. */
  clear(): void {
    this.#awaitingApply.clear();
  }

  #emitSpan(name: string, [txId, traceparent]: RecordTrace, startMs: number): void {
    const attributes = { 'db.system.name': 'sqlite', 'db.namespace': this.#database, 'quorate.tx_id': txId };
    this.#onSpan({ name, traceparent, startMs, endMs: this.#clock.nowMs(), attributes });
  }
}
