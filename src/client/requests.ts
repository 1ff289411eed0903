import {
  type AckLevel,
  type BatchStatement,
  type Consistency,
  type Row,
  type RowOptions,
  rowsOf,
  type SqlParameters,
} from '../api/interface.ts';
import { QuorateError } from '../errors/interface.ts';
import { decodePosition, encodePosition, type Position } from '../position/interface.ts';
import type { LinkedStream } from './node-link.ts';
import { binaryValues, decodeResult, encodeParameters, type WireResult } from './values.ts';
import { errorFromWire, type WireError } from './wire-error.ts';

/** What a node reports about an executed request. */
export interface Receipt {
  /** Undefined inside a transaction. */
  readonly position: Position | undefined;
  readonly acks: number;
  readonly repeated: boolean;
}

export interface ReadRequest {
  readonly sql: string;
  readonly args: SqlParameters | undefined;
  readonly consistency: Consistency;
  /** Position of the session. */
  readonly after: Position | undefined;
  readonly waitMs: number;
}

export interface WriteRequest {
  readonly key: string | undefined;
  readonly acks: AckLevel | undefined;
}

const noPosition: Position = { txId: 0, term: 0 };

interface BatchAnswer {
  readonly result: {
    readonly step_results: readonly (WireResult | null)[];
    readonly step_errors: readonly (WireError | null)[];
  };
}

/** Rows that are decoded as their caller wants them. */
type RowDecoder = <R extends object = Row>(options: RowOptions) => R[];

/** Runs one read-only statement. @throws what `LinkedStream.request` does */
export async function sendRead(
  stream: LinkedStream,
  request: ReadRequest,
  timeoutMs: number,
): Promise<{ readonly rows: RowDecoder; readonly position: Position | undefined }> {
  const { sql, args, consistency, after, waitMs } = request;
  const values = hasWireLevel(consistency) ? undefined : binaryValues(args);
  const answer = values && stream.read({ sql, values, position: after ?? noPosition, waitMs }, timeoutMs);
  if (answer !== undefined) {
    const { position, columns = [], rows } = await answer;
    const decode: RowDecoder = ({ readBigInts = false, returnArrays }) =>
      rowsOf({ columns, rows: rows(readBigInts) }, returnArrays);
    // A pragma of the connection is answered without a position, which must not be taken for that of a stale node.
    return { rows: decode, position: position.txId === noPosition.txId ? undefined : position };
  }
  const position = after && encodePosition(after);
  const quorate = { read_only: true, consistency: wireConsistency(consistency), position, wait_ms: waitMs };
  // Older nodes understand only the transaction number.
  const index = after === undefined ? {} : { replication_index: String(after.txId) };
  const stmt = { sql, ...encodeParameters(args), ...index, quorate };
  const { result, receipt } = await execute(stream, stmt, timeoutMs);
  return { rows: (options) => decodeResult(result, options).rows as never, position: receipt.position };
}

/** Runs one statement as a transaction. @throws what `LinkedStream.request` does */
export async function sendWrite(
  stream: LinkedStream,
  { sql, args }: BatchStatement,
  { key, acks }: WriteRequest,
  timeoutMs: number,
): Promise<{ readonly result: WireResult; readonly receipt: Receipt }> {
  const quorate = { key, acks: wireAcks(acks) };
  return await execute(stream, { sql, ...encodeParameters(args), quorate }, timeoutMs);
}

/**
 * Runs one statement inside a transaction.
 * @param quorate the transaction's idempotency key for COMMIT; empty for a statement that must not begin or end a transaction
 */
export async function sendInside(
  stream: LinkedStream,
  { sql, args }: BatchStatement,
  timeoutMs: number,
  quorate?: { readonly key?: string },
): Promise<{ readonly result: WireResult; readonly receipt: Receipt }> {
  return await execute(stream, { sql, ...encodeParameters(args), quorate }, timeoutMs);
}

async function execute(stream: LinkedStream, stmt: object, timeoutMs: number) {
  const { result } = await stream.request<{ readonly result: WireResult }>({ type: 'execute', stmt }, timeoutMs);
  return { result, receipt: receiptOf(result) };
}

/**
 * Runs statements as one transaction.
 * @throws what `LinkedStream.request` does; `details.statement` is the index of the failed one
 */
export async function sendBatch(
  stream: LinkedStream,
  statements: readonly BatchStatement[],
  { key, acks }: WriteRequest,
  timeoutMs: number,
): Promise<{ readonly results: readonly WireResult[]; readonly receipt: Receipt }> {
  const inner = statements.map(({ sql, args }) => ({ sql, ...encodeParameters(args) }));
  const texts = [{ sql: 'BEGIN IMMEDIATE' }, ...inner, { sql: 'COMMIT' }];
  const steps = texts.map((stmt, i) => (i === 0 ? { stmt } : { stmt, condition: { type: 'ok', step: i - 1 } }));
  const batch = { steps, quorate: { key, acks: wireAcks(acks) } };
  const { result } = await stream.request<BatchAnswer>({ type: 'batch', batch }, timeoutMs);
  const failed = result.step_errors.findIndex((error) => error !== null);
  if (failed >= 0) {
    throw stepError(result.step_errors[failed] as WireError, failed, statements.length);
  }
  const results = result.step_results.filter((step) => step !== null);
  return { results: results.slice(1, -1), receipt: receiptOf(results.at(-1)) };
}

/**
 * Runs the statements of a text as one transaction.
 * @throws what `LinkedStream.request` does
 */
export async function sendScript(
  stream: LinkedStream,
  sql: string,
  { key, acks }: WriteRequest,
  timeoutMs: number,
): Promise<{ readonly results: readonly WireResult[]; readonly receipt: Receipt }> {
  const request = { type: 'sequence', sql, quorate: { key, acks: wireAcks(acks) } };
  return { results: [], receipt: receiptOf(await stream.request<Pick<WireResult, 'quorate'>>(request, timeoutMs)) };
}

function stepError(wire: WireError, step: number, count: number): QuorateError {
  const { code, message, hint, details } = errorFromWire(wire);
  const statement = step >= 1 && step <= count ? { statement: step - 1 } : {};
  return new QuorateError(code, message, { hint, details: { ...details, ...statement } });
}

function receiptOf(result: Pick<WireResult, 'quorate'> | undefined): Receipt {
  const { position, acks = 0, repeated = false } = result?.quorate ?? {};
  return { position: position === undefined ? undefined : decodePosition(position), acks, repeated };
}

/** Whether the node itself must find out how fresh it is. */
function hasWireLevel(consistency: Consistency): boolean {
  return consistency === 'linearizable' || (typeof consistency === 'object' && !('position' in consistency));
}

function wireConsistency(consistency: Consistency): object | undefined {
  if (typeof consistency === 'object' && !('position' in consistency)) {
    const { maxLagMs, maxLagTransactions } = consistency;
    const whole = (limit: number | undefined) => limit && Math.floor(limit);
    return { level: 'bounded', max_lag_ms: whole(maxLagMs), max_lag_transactions: whole(maxLagTransactions) };
  }
  return consistency === 'linearizable' ? { level: 'linearizable' } : undefined;
}

function wireAcks(level: AckLevel | undefined): object | undefined {
  return level && { level: level.kind, ...('acks' in level && { acks: level.acks }) };
}
