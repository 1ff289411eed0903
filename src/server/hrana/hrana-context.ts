import type { IncomingHttpHeaders } from 'node:http';
import type { HranaLimits } from '../../config/interface.ts';
import type { SpanStart, TraceHeaders } from '../../tracing/interface.ts';
import { type RequestLimits, requestLimits } from '../decoding/request-limits.ts';
import type { RpcContext } from '../grpc/rpc.ts';
import { RequestDecoder } from './request-decoder.ts';
import { SqlTexts } from './sql-texts.ts';

/** Shared dependencies of the Hrana endpoints. */
export interface HranaContext extends RpcContext {
  readonly limits: HranaLimits;
  readonly jsonLimits: RequestLimits;
  readonly decoder: RequestDecoder;
  readonly texts: SqlTexts;
}

export function hranaContext(context: RpcContext, limits: HranaLimits): HranaContext {
  return {
    ...context,
    sql: {
      ...context.sql,
      maxResultBytes: limits.hranaMaxResponseBytes,
      writeWaitMs: limits.hranaWriteWaitMs,
      positionWaitMs: limits.hranaPositionWaitMs,
    },
    limits,
    jsonLimits: requestLimits('json', limits.hranaMaxRequestBytes),
    decoder: new RequestDecoder(limits),
    texts: new SqlTexts(limits.hranaMaxSqlBytes, context.longWork),
  };
}

/** Trace headers of an HTTP request; duplicate headers are ignored. */
export function traceHeaders({ traceparent, tracestate }: IncomingHttpHeaders): TraceHeaders {
  return {
    traceparent: typeof traceparent === 'string' ? traceparent : undefined,
    tracestate: typeof tracestate === 'string' ? tracestate : undefined,
  };
}

/** Span of a Hrana request. */
export function hranaSpan(request: string, database: string, headers: TraceHeaders): SpanStart {
  const attributes = { 'db.system.name': 'sqlite', 'db.namespace': database, 'db.operation.name': request };
  return { name: `hrana ${request}`, kind: 'server', headers, attributes };
}
