import { decodeRead } from '../../api/interface.ts';
import type { HranaLimits } from '../../config/interface.ts';
import { type AckLevel, decodePosition, type Position } from '../../database/interface.ts';
import { decodeAckLevel, type ReadConsistency } from '../../node/interface.ts';
import type { SqlValue } from '../../sqlite/interface.ts';
import { tooMany } from '../decoding/request-limits.ts';
import {
  checkCount,
  countOf,
  flagOf,
  indexOf,
  isAbsent,
  type JsonObject,
  listOf,
  malformed,
  numberOf,
  objectOf,
  textOf,
} from '../http/http-messages.ts';
import { isDatabaseName } from './routes.ts';
import { decodeValue } from './values.ts';

/**
 * Decoded Hrana requests. Sources: libsql `docs/HRANA_3_SPEC.md`; where it differs, turso `serverless/PROTOCOL.md`.
 * docs/hrana.md lists what is supported.
 */

export interface NamedValue {
  /** With or without its `:`, `@` or `$`. */
  readonly name: string;
  readonly value: SqlValue;
}

/** Quorate's extension of Hrana: the field `quorate` of a statement, batch or sequence; see docs/hrana.md. */
export interface WireExtension {
  /** Whether to refuse a statement that writes. */
  readonly readOnly: boolean;
  /** Idempotency key of a write. */
  readonly key: string | undefined;
  /** Acknowledgement level of a write. */
  readonly acks: AckLevel | undefined;
  /** Consistency level of a read. */
  readonly consistency: ReadConsistency | undefined;
  /** Position that the node must show first. Takes precedence over `replication_index`, which has no term. */
  readonly position: Position | undefined;
  /** Milliseconds to wait for the position. Default: the limit of the server. */
  readonly waitMs: number | undefined;
}

/** A SQL text, or the id under which it was stored. */
export type SqlReference = { readonly sql: string } | { readonly sqlId: number };

export interface WireStatement {
  readonly sql: SqlReference;
  readonly values: readonly SqlValue[];
  readonly namedValues: readonly NamedValue[];
  readonly wantRows: boolean;
  /** Transaction that the node must show first; 0 for none. */
  readonly waitForTxId: number;
  readonly extension?: WireExtension | undefined;
}

export type WireCondition =
  /** An earlier step succeeded, or failed. */
  | { readonly type: 'ok' | 'error'; readonly step: number }
  | { readonly type: 'not'; readonly condition: WireCondition }
  | { readonly type: 'and' | 'or'; readonly conditions: readonly WireCondition[] }
  | { readonly type: 'is_autocommit' };

interface WireStep {
  readonly condition: WireCondition | undefined;
  readonly statement: WireStatement;
}

export interface WireBatch {
  readonly steps: readonly WireStep[];
  readonly waitForTxId: number;
  readonly extension?: WireExtension | undefined;
}

/** Requests to a stream, over HTTP and WebSocket. */
export type StreamRequest =
  | { readonly type: 'execute'; readonly statement: WireStatement }
  | { readonly type: 'batch'; readonly batch: WireBatch }
  | {
      readonly type: 'sequence';
      readonly sql: SqlReference;
      readonly waitForTxId: number;
      /** If given, the statements are one transaction. */
      readonly extension: WireExtension | undefined;
    }
  | { readonly type: 'describe'; readonly sql: SqlReference; readonly waitForTxId: number }
  | { readonly type: 'get_autocommit' };

/** Requests to store SQL texts. */
type StoreRequest =
  | { readonly type: 'store_sql'; readonly sqlId: number; readonly sql: string }
  | { readonly type: 'close_sql'; readonly sqlId: number };

export type PipelineEntry = StreamRequest | StoreRequest | { readonly type: 'close' };

export interface Pipeline {
  readonly baton: string | undefined;
  readonly requests: readonly PipelineEntry[];
}

/** Requests on a WebSocket. */
export type ConnectionRequest =
  | StoreRequest
  /** Without a `database`, the stream belongs to the one in the address of the connection. */
  | { readonly type: 'open_stream'; readonly streamId: number; readonly database: string | undefined }
  /** With `atOnce`, the stream ends as with its connection, without waiting for its requests. */
  | { readonly type: 'close_stream'; readonly streamId: number; readonly atOnce: boolean }
  | { readonly type: 'quorate_stop' | 'quorate_progress'; readonly streamId: number }
  | { readonly type: 'stream'; readonly streamId: number; readonly request: StreamRequest }
  | { readonly type: 'open_cursor'; readonly streamId: number; readonly cursorId: number; readonly batch: WireBatch }
  | { readonly type: 'fetch_cursor'; readonly cursorId: number; readonly maxCount: number }
  | { readonly type: 'close_cursor'; readonly cursorId: number }
  | ({ readonly type: 'read' } & WireRead);

/** A read that came as a binary message, and is answered by one. */
export interface WireRead {
  readonly requestId: number;
  readonly streamId: number;
  readonly sqlId: number;
  readonly values: readonly SqlValue[];
  readonly extension: WireExtension;
}

export type ClientMessage =
  | { readonly type: 'hello'; readonly token: string | undefined }
  | { readonly type: 'request'; readonly requestId: number; readonly request: ConnectionRequest };

/** Maximum nesting of conditions. */
const maxConditionDepth = 64;

/** The batches of a pipeline may together have as many steps as this many of the longest. */
const maxFullBatches = 10;

/** Maximum number of entries per fetch of a cursor. */
const maxFetchCount = 10_000;

/**
 * Decodes requests. Unknown fields are ignored. Invalid requests throw PROTOCOL_ERROR, or MESSAGE_TOO_LARGE if a list is too
 * long.
 */
export class RequestDecoder {
  readonly #limits: HranaLimits;

  constructor(limits: HranaLimits) {
    this.#limits = limits;
  }

  pipeline(json: unknown): Pipeline {
    const body = objectOf(json, 'the body');
    const requests = listOf(body.requests, 'requests');
    checkCount(requests, this.#limits.hranaMaxPipeline, 'requests in a pipeline', 'hrana-max-pipeline');
    const entries = requests.map((request) => this.#pipelineEntry(request));
    const maxSteps = maxFullBatches * this.#limits.hranaMaxBatchSteps;
    if (entries.reduce((sum, entry) => sum + (entry.type === 'batch' ? entry.batch.steps.length : 0), 0) > maxSteps) {
      throw tooMany('steps in all batches', maxSteps);
    }
    const closeAt = entries.findIndex(({ type }) => type === 'close');
    if (closeAt >= 0 && closeAt < entries.length - 1) {
      malformed('close must be the last request of a pipeline');
    }
    return { baton: batonOf(body), requests: entries };
  }

  cursor(json: unknown): { readonly baton: string | undefined; readonly batch: WireBatch } {
    const body = objectOf(json, 'the body');
    return { baton: batonOf(body), batch: this.batch(body.batch) };
  }

  clientMessage(json: unknown): ClientMessage {
    const message = objectOf(json, 'a message');
    if (message.type === 'hello') {
      const token = isAbsent(message.jwt) || message.jwt === '' ? undefined : textOf(message.jwt, 'jwt');
      return { type: 'hello', token };
    }
    if (message.type !== 'request') {
      malformed(`unknown message type: ${JSON.stringify(message.type)}`);
    }
    const requestId = numberOf(message.request_id, 'request_id');
    return { type: 'request', requestId, request: this.#connectionRequest(objectOf(message.request, 'request')) };
  }

  #pipelineEntry(json: unknown): PipelineEntry {
    const request = objectOf(json, 'a request');
    return request.type === 'close'
      ? { type: 'close' }
      : (storeRequest(request) ?? this.#streamRequest(request) ?? unknownRequest(request));
  }

  #connectionRequest(request: JsonObject): ConnectionRequest {
    switch (request.type) {
      case 'open_stream':
        return {
          type: 'open_stream',
          streamId: numberOf(request.stream_id, 'stream_id'),
          database: databaseOf(request),
        };
      case 'close_stream': {
        const atOnce = flagOf(objectOf(request.quorate ?? {}, 'quorate').at_once, 'at_once', false);
        return { type: 'close_stream', streamId: numberOf(request.stream_id, 'stream_id'), atOnce };
      }
      case 'quorate_stop':
      case 'quorate_progress':
        return { type: request.type, streamId: numberOf(request.stream_id, 'stream_id') };
      case 'open_cursor':
        return {
          type: 'open_cursor',
          streamId: numberOf(request.stream_id, 'stream_id'),
          cursorId: numberOf(request.cursor_id, 'cursor_id'),
          batch: this.batch(request.batch),
        };
      case 'fetch_cursor': {
        const maxCount = Math.min(countOf(request.max_count, 'max_count'), maxFetchCount);
        return { type: 'fetch_cursor', cursorId: numberOf(request.cursor_id, 'cursor_id'), maxCount };
      }
      case 'close_cursor':
        return { type: 'close_cursor', cursorId: numberOf(request.cursor_id, 'cursor_id') };
      default:
        return storeRequest(request) ?? this.#onStream(request);
    }
  }

  #onStream(json: JsonObject): ConnectionRequest {
    const request = this.#streamRequest(json) ?? unknownRequest(json);
    return { type: 'stream', streamId: numberOf(json.stream_id, 'stream_id'), request };
  }

  #streamRequest(request: JsonObject): StreamRequest | undefined {
    switch (request.type) {
      case 'execute':
        return { type: 'execute', statement: this.statement(request.stmt) };
      case 'batch':
        return { type: 'batch', batch: this.batch(request.batch) };
      case 'sequence': {
        const extension = extensionOf(request.quorate);
        return { type: 'sequence', sql: sqlOf(request), waitForTxId: indexOf(request.replication_index), extension };
      }
      case 'describe':
        return { type: 'describe', sql: sqlOf(request), waitForTxId: indexOf(request.replication_index) };
      case 'get_autocommit':
        return { type: 'get_autocommit' };
      default:
        return undefined;
    }
  }

  statement(json: unknown): WireStatement {
    const statement = objectOf(json, 'stmt');
    return {
      sql: sqlOf(statement),
      values: listOf(statement.args, 'args').map(decodeValue),
      namedValues: listOf(statement.named_args, 'named_args').map(namedValue),
      wantRows: flagOf(statement.want_rows, 'want_rows', true),
      waitForTxId: indexOf(statement.replication_index),
      extension: extensionOf(statement.quorate),
    };
  }

  batch(json: unknown): WireBatch {
    const batch = objectOf(json, 'batch');
    const steps = listOf(batch.steps, 'steps');
    checkCount(steps, this.#limits.hranaMaxBatchSteps, 'steps in a batch', 'hrana-max-batch-steps');
    return {
      steps: steps.map((step, index) => this.#step(step, index)),
      waitForTxId: indexOf(batch.replication_index),
      extension: extensionOf(batch.quorate),
    };
  }

  #step(json: unknown, index: number): WireStep {
    const step = objectOf(json, 'a step');
    const condition = isAbsent(step.condition) ? undefined : conditionOf(step.condition, index, 0);
    return { condition, statement: this.statement(step.stmt) };
  }
}

/** Decodes a read that is a binary message. @throws QuorateError PROTOCOL_ERROR */
export function binaryMessage(message: Buffer): ClientMessage {
  const { requestId, streamId, sqlId, values, position, waitMs } = decodeRead(message);
  const extension = { key: undefined, acks: undefined, consistency: undefined, readOnly: true, position, waitMs };
  return { type: 'request', requestId, request: { type: 'read', requestId, streamId, sqlId, values, extension } };
}

function unknownRequest(request: JsonObject): never {
  malformed(`unknown request type: ${JSON.stringify(request.type)}`);
}

function databaseOf({ quorate }: JsonObject): string | undefined {
  const { database } = objectOf(quorate ?? {}, 'quorate');
  if (isAbsent(database)) {
    return undefined;
  }
  const name = textOf(database, 'database');
  return isDatabaseName(name) ? name : malformed('database must be the name of a database');
}

function batonOf(body: JsonObject): string | undefined {
  return isAbsent(body.baton) ? undefined : textOf(body.baton, 'baton');
}

function storeRequest(request: JsonObject): StoreRequest | undefined {
  switch (request.type) {
    case 'store_sql':
      return { type: 'store_sql', sqlId: numberOf(request.sql_id, 'sql_id'), sql: textOf(request.sql, 'sql') };
    case 'close_sql':
      return { type: 'close_sql', sqlId: numberOf(request.sql_id, 'sql_id') };
    default:
      return undefined;
  }
}

function sqlOf({ sql, sql_id: sqlId }: JsonObject): SqlReference {
  if (isAbsent(sql) === isAbsent(sqlId)) {
    malformed('a statement needs either sql or sql_id');
  }
  return isAbsent(sql) ? { sqlId: numberOf(sqlId, 'sql_id') } : { sql: textOf(sql, 'sql') };
}

function namedValue(json: unknown): NamedValue {
  const named = objectOf(json, 'a named argument');
  return { name: textOf(named.name, 'the name of an argument'), value: decodeValue(named.value) };
}

/** @param index of the step with the condition, which may refer only to earlier steps */
function conditionOf(json: unknown, index: number, depth: number): WireCondition {
  if (depth > maxConditionDepth) {
    malformed(`conditions can be nested at most ${maxConditionDepth} levels deep`);
  }
  const condition = objectOf(json, 'a condition');
  const inner = (part: unknown) => conditionOf(part, index, depth + 1);
  switch (condition.type) {
    case 'ok':
    case 'error': {
      const step = countOf(condition.step, 'step');
      return step < index ? { type: condition.type, step } : malformed('a condition must refer to an earlier step');
    }
    case 'not':
      return { type: 'not', condition: inner(condition.cond) };
    case 'and':
    case 'or':
      return { type: condition.type, conditions: listOf(condition.conds, 'conds').map(inner) };
    case 'is_autocommit':
      return { type: 'is_autocommit' };
    default:
      return malformed(`unknown condition type: ${JSON.stringify(condition.type)}`);
  }
}

/** Decodes the field `quorate`. @throws QuorateError PROTOCOL_ERROR, INVALID_ARGUMENT */
function extensionOf(json: unknown): WireExtension | undefined {
  if (isAbsent(json)) {
    return undefined;
  }
  const { read_only: readOnly, key, acks, consistency, position, wait_ms: waitMs } = objectOf(json, 'quorate');
  return {
    readOnly: flagOf(readOnly, 'read_only', false),
    key: isAbsent(key) ? undefined : textOf(key, 'key'),
    acks: isAbsent(acks) ? undefined : acksOf(objectOf(acks, 'acks')),
    consistency: isAbsent(consistency) ? undefined : consistencyOf(objectOf(consistency, 'consistency')),
    position: isAbsent(position) ? undefined : decodePosition(textOf(position, 'position')),
    waitMs: optionalCount(waitMs, 'wait_ms'),
  };
}

function acksOf({ level, acks }: JsonObject): WireExtension['acks'] {
  return decodeAckLevel({ level: textOf(level, 'level'), acks: optionalCount(acks, 'acks') ?? 0 });
}

function consistencyOf(consistency: JsonObject): ReadConsistency {
  switch (consistency.level) {
    case 'linearizable':
      return { level: 'linearizable' };
    case 'bounded':
      return {
        level: 'bounded',
        maxLagMs: optionalCount(consistency.max_lag_ms, 'max_lag_ms'),
        maxLagTransactions: optionalCount(consistency.max_lag_transactions, 'max_lag_transactions'),
      };
    default:
      return malformed(`unknown consistency level: ${JSON.stringify(consistency.level)}`);
  }
}

function optionalCount(value: unknown, what: string): number | undefined {
  return isAbsent(value) ? undefined : countOf(value, what);
}
