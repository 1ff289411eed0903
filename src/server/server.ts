import type { HranaLimits } from '../config/interface.ts';
import type { NodeAddress, NodeOptions } from '../node/interface.ts';
import {
  advertisedAddress,
  checkTlsOptions,
  EventLoopWatch,
  HungWriters,
  Node,
  restoreIfEmpty,
  version,
} from '../node/interface.ts';
import type { Runtime } from '../runtime/interface.ts';
import { type SpanExport, startTracing, type TracingOptions } from '../tracing/interface.ts';
import { GrpcServer } from './grpc/grpc-server.ts';
import { rpcContext } from './grpc/rpc.ts';
import { HttpServer } from './http/http-server.ts';

export interface ServerOptions extends NodeOptions {
  /** Address to listen on. */
  readonly host: string;
  /** gRPC port; 0 picks a free one. */
  readonly port: number;
  /** HTTP port; 0 picks a free one. */
  readonly httpPort: number;
  /** Limits for Hrana clients. */
  readonly hrana: HranaLimits;
  readonly tracing: TracingOptions;
}

/**
 * Serves the node in another way, too: called when the data folder is locked, and before anything else starts. What it returns ends with
 * the endpoints.
 */
export type ServeBeside = (node: Node) => Promise<AsyncDisposable>;

/** Milliseconds that the endpoints get to send their last answers if a write has used up the time for requests. */
const minCloseMs = 500;

interface ServerParts {
  readonly beside: AsyncDisposable | undefined;
  readonly node: Node;
  readonly grpc: GrpcServer;
  readonly http: HttpServer;
  readonly eventLoop: EventLoopWatch;
  readonly spans: SpanExport | undefined;
}

/** A node with its network endpoints; `quorate server` runs it. */
export class Server implements AsyncDisposable {
  readonly node: Node;
  readonly grpc: GrpcServer;
  readonly #http: HttpServer;
  readonly #eventLoop: EventLoopWatch;
  readonly #spans: SpanExport | undefined;
  readonly #beside: AsyncDisposable | undefined;
  #hungWriters: readonly string[] = [];

  private constructor({ node, grpc, http, eventLoop, spans, beside }: ServerParts) {
    this.#beside = beside;
    this.node = node;
    this.grpc = grpc;
    this.#http = http;
    this.#eventLoop = eventLoop;
    this.#spans = spans;
  }

  /**
   * Opens the data folder and starts listening. Resolves when every database is open or has failed.
   * @param signal cancels the startup
   * @throws QuorateError DATABASE_LOCKED, ADDRESS_IN_USE, TLS_FAILED, INVALID_ARGUMENT, IO_ERROR, CANCELLED
   */
  static async start(
    options: ServerOptions,
    runtime: Runtime,
    signal?: AbortSignal,
    serveBeside?: ServeBeside,
  ): Promise<Server> {
    checkTlsOptions(options);
    await using resources = new AsyncDisposableStack();
    const advertiseAddress = await advertisedAddress(options.host, options.cluster);
    const cluster = options.cluster && { ...options.cluster, advertiseAddress };
    const node = resources.use(await Node.open({ ...options, cluster }, runtime, signal));
    const beside = await serveBeside?.(node);
    resources.use(beside);
    const eventLoop = resources.use(new EventLoopWatch(runtime));
    const instance = { 'service.instance.id': node.identity.nodeId, 'service.version': version };
    const spans = await startTracing(options.tracing, runtime, instance);
    resources.use(spans);
    const context = rpcContext(node);
    const { host } = options;
    const grpc = await GrpcServer.listen(context, { host, port: options.port });
    resources.defer(() => grpc.close(0));
    const http = await HttpServer.listen({ ...context, eventLoop, spans, grpc }, options.hrana, {
      host,
      port: options.httpPort,
    });
    resources.defer(() => http.close(0));
    await restoreIfEmpty(node, { signal });
    await node.start(dialable(grpc.address), dialable(http.address));
    resources.move();
    return new Server({ node, grpc, http, eventLoop, spans, beside });
  }

  get grpcAddress(): NodeAddress {
    return this.grpc.address;
  }

  get httpAddress(): NodeAddress {
    return this.#http.address;
  }

  /**
   * Graceful shutdown: fails the health checks, keeps serving until load balancers notice, then gives up its primary roles, ends streams,
   * waits for running requests and closes the databases. Acknowledged writes are durable even without it.
   */
  async [Symbol.asyncDispose](): Promise<void> {
    const { drainDelayMs, drainTimeoutMs } = this.node.options.limits;
    this.node.beginDrain();
    if (drainDelayMs > 0) {
      await this.node.runtime.timers.sleep(drainDelayMs);
    }
    const { runtime } = this.node;
    const databases = [...this.node.openDatabases];
    using hung = new HungWriters({ runtime, databases, drainTimeoutMs: drainTimeoutMs });
    await this.node.handOverEarly();
    const endMs = runtime.clock.monotonicMs() + drainTimeoutMs;
    await hung.awaitRunningWrites();
    await this.node.resign();
    this.node.stopStreams();
    const remainingMs = Math.max(Math.ceil(endMs - runtime.clock.monotonicMs()), Math.min(drainTimeoutMs, minCloseMs));
    await Promise.all([this.grpc.close(remainingMs), this.#http.close(remainingMs)]);
    this.#eventLoop[Symbol.dispose]();
    await this.#beside?.[Symbol.asyncDispose]();
    await this.node[Symbol.asyncDispose]();
    await this.#spans?.[Symbol.asyncDispose]();
    this.#hungWriters = hung.abandonedDatabases;
  }

  /** Databases whose writers were still stuck at shutdown. Their threads keep the process from exiting until it is killed. */
  get hungWriters(): readonly string[] {
    return this.#hungWriters;
  }
}

/** Returns the address at which a node can connect to itself. */
export function dialable({ host, port }: NodeAddress): NodeAddress {
  const loopback = host === '0.0.0.0' ? '127.0.0.1' : '::1';
  return { host: host === '0.0.0.0' || host === '::' ? loopback : host, port };
}
