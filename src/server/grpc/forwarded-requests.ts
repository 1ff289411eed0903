/** The other end of `request-stream.ts`. Each request has the identity, the limits and the errors that it would have as a call of its own. */
import { Metadata, type ServerDuplexStream } from '@grpc/grpc-js';
import { QuorateError } from '../../errors/interface.ts';
import {
  type ExecuteRequest,
  ExecuteResponse,
  type ForwardRequest,
  type ForwardResponse,
  type QueryServer,
  QueryService,
} from '../../proto/interface.ts';
import { Schedule } from '../../runtime/interface.ts';
import { inSpan } from '../../tracing/interface.ts';
import {
  authenticate,
  failure,
  noteFailure,
  type Operation,
  peerOf,
  perform,
  type RpcContext,
  rpcSpan,
} from './rpc.ts';
import { grpcSender, RefusedRequest } from './served-calls.ts';

type ForwardCall = ServerDuplexStream<ForwardRequest, ForwardResponse>;
type Execute = Operation<ExecuteRequest, ExecuteResponse>;

/** A stream ends after an interval of this many milliseconds without requests, so that it delays the shutdown of neither node for long. */
const idleIntervalMs = 500;

/** A larger answer is sent in parts, so that it does not delay those of other users. */
const partBytes = 60 * 1024;

const tracedCall = { metadata: new Metadata(), getPath: () => QueryService.execute.path };

export function forwardRpc(context: RpcContext, execute: Execute): QueryServer['forward'] {
  return (call) => {
    try {
      if (!authenticate(context, call.metadata).isNode) {
        throw new QuorateError('PERMISSION_DENIED', 'only nodes of the cluster can forward requests');
      }
      new ForwardedRequests(context, execute, call).start();
    } catch (error) {
      call.emit('error', failure(context, error));
    }
  };
}

class ForwardedRequests {
  readonly #context: RpcContext;
  readonly #execute: Execute;
  readonly #call: ForwardCall;
  readonly #peer: ReturnType<typeof peerOf>;
  readonly #schedule: Schedule;
  /** The requests whose answers have not been sent, by id. */
  readonly #running = new Map<number, AbortController>();
  /** Ends the waits for answers to be sent, which gRPC never reports once the stream is broken. */
  readonly #sendWaiters = new Set<() => void>();
  #wasUsed = true;

  constructor(context: RpcContext, execute: Execute, call: ForwardCall) {
    this.#context = context;
    this.#execute = execute;
    this.#call = call;
    this.#peer = peerOf(call);
    this.#schedule = new Schedule(context.node.runtime.timers);
  }

  start(): void {
    this.#call.on('data', (message: ForwardRequest | RefusedRequest) => this.#onMessage(message));
    this.#call.on('cancelled', () => this.#abort());
    this.#call.write({ id: 0, answer: { $case: 'ready', value: true } });
    this.#schedule.every(idleIntervalMs, () => this.#closeIfIdle());
  }

  #closeIfIdle(): void {
    if (this.#running.size === 0 && !(this.#wasUsed && this.#context.node.isReady)) {
      this.#schedule[Symbol.dispose]();
      this.#call.write({ id: 0, answer: { $case: 'closed', value: true } });
      this.#call.end();
    }
    this.#wasUsed = false;
  }

  #onMessage(message: ForwardRequest | RefusedRequest): void {
    if (this.#schedule.hasEnded) {
      return;
    }
    if (message instanceof RefusedRequest) {
      this.#abort();
      this.#call.emit('error', failure(this.#context, message.error));
    } else if (message.request === undefined) {
      this.#running.get(message.id)?.abort();
    } else {
      void this.#serve(message, message.request);
    }
  }

  async #serve({ id, user }: ForwardRequest, request: Buffer): Promise<void> {
    const cancellation = new AbortController();
    this.#wasUsed = true;
    this.#running.set(id, cancellation);
    if (this.#running.size >= this.#context.node.options.limits.grpcMaxConnectionCalls) {
      this.#call.pause();
    }
    try {
      await this.#sendResponse(id, user, await this.#run(request, user, cancellation.signal));
    } catch (error) {
      const value = JSON.stringify(noteFailure(this.#context, error).serialize());
      await this.#send(id, { $case: 'errorJson', value });
    }
    this.#running.delete(id);
    this.#call.resume();
  }

  async #run(bytes: Buffer, user: string, signal: AbortSignal): Promise<ExecuteResponse> {
    const { node, received, decoded } = this.#context;
    const identity = node.authenticator.authenticate(
      String(this.#call.metadata.get('authorization')),
      user || undefined,
    );
    const release = received.reserve(identity.user, bytes.length);
    try {
      const sender = grpcSender(this.#context, identity.user);
      const { value: request, hold } = await decoded.protobuf(bytes, QueryService.execute, sender);
      const run = () => perform(this.#context, this.#execute, request, { identity, ...this.#peer, signal });
      return await inSpan(() => rpcSpan(tracedCall, request.database), run).finally(hold.release);
    } finally {
      release();
    }
  }

  /** A response counts as unread for its user until it is sent. One above the limit is dropped alone, because others share the stream. */
  async #sendResponse(id: number, owner: string, response: ExecuteResponse): Promise<void> {
    const { buffer, byteOffset, length } = ExecuteResponse.encode(response).finish();
    let isDropped = false;
    const disconnect = () => {
      isDropped = true;
    };
    const untrack = this.#context.unread.trackResponse({ owner, disconnect }, length);
    let rest = Buffer.from(buffer, byteOffset, length);
    for (; rest.length > partBytes && !isDropped; rest = rest.subarray(partBytes)) {
      await this.#send(id, { $case: 'part', value: rest.subarray(0, partBytes) });
    }
    await this.#send(id, isDropped ? { $case: 'dropped', value: true } : { $case: 'response', value: rest });
    untrack();
  }

  async #send(id: number, answer: ForwardResponse['answer']): Promise<void> {
    if (!this.#schedule.hasEnded) {
      const { promise, resolve } = Promise.withResolvers<void>();
      this.#sendWaiters.add(resolve);
      this.#call.write({ id, answer }, () => resolve());
      await promise;
      this.#sendWaiters.delete(resolve);
    }
  }

  #abort(): void {
    this.#schedule[Symbol.dispose]();
    for (const cancellation of this.#running.values()) {
      cancellation.abort();
    }
    for (const resolve of this.#sendWaiters) {
      resolve();
    }
  }
}
