/** The other end of `request-stream.ts`. Each request has the identity, the limits and the errors that it would have as a call of its own. */
import { Metadata, type ServerDuplexStream } from '@grpc/grpc-js';
import { QuorateError } from '../../errors/interface.ts';
import {
  ExecuteRequest,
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
import { MalformedRequest } from './served-calls.ts';

type ForwardCall = ServerDuplexStream<ForwardRequest, ForwardResponse>;
type Execute = Operation<ExecuteRequest, ExecuteResponse>;

/** A stream ends after an interval of this many milliseconds without requests, so that it delays the shutdown of neither node for long. */
const idleIntervalMs = 500;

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
    this.#call.on('data', (message: ForwardRequest | MalformedRequest) => this.#onMessage(message));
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

  #onMessage(message: ForwardRequest | MalformedRequest): void {
    if (this.#schedule.hasEnded) {
      return;
    }
    if (message instanceof MalformedRequest) {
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
      const { buffer, byteOffset, length } = ExecuteResponse.encode(
        await this.#run(request, user, cancellation.signal),
      ).finish();
      await this.#send(
        { id, answer: { $case: 'response', value: Buffer.from(buffer, byteOffset, length) } },
        user,
        length,
      );
    } catch (error) {
      const value = JSON.stringify(noteFailure(this.#context, error).serialize());
      await this.#send({ id, answer: { $case: 'errorJson', value } }, user, value.length);
    }
    this.#running.delete(id);
    this.#call.resume();
  }

  async #run(bytes: Buffer, user: string, signal: AbortSignal): Promise<ExecuteResponse> {
    const { node, received } = this.#context;
    const identity = node.authenticator.authenticate(
      String(this.#call.metadata.get('authorization')),
      user || undefined,
    );
    const release = received.reserve(identity.user, bytes.length);
    try {
      const request = ExecuteRequest.decode(bytes);
      const run = () => perform(this.#context, this.#execute, request, { identity, ...this.#peer, signal });
      return await inSpan(() => rpcSpan(tracedCall, request.database), run);
    } finally {
      release();
    }
  }

  /** An answer counts as unread for its user until it is sent. */
  async #send(response: ForwardResponse, owner: string, sizeBytes: number): Promise<void> {
    if (this.#schedule.hasEnded) {
      return;
    }
    const { unread } = this.#context;
    const { promise, resolve } = Promise.withResolvers<void>();
    const untrack = unread.trackResponse({ owner, disconnect: () => this.#disconnect() }, sizeBytes);
    this.#sendWaiters.add(resolve);
    if (!this.#schedule.hasEnded) {
      this.#call.write(response, () => resolve());
      await promise;
    }
    this.#sendWaiters.delete(resolve);
    untrack();
  }

  #disconnect(): void {
    this.#abort();
    this.#call.emit('error', failure(this.#context, new QuorateError('OVERLOADED', 'too many answers are unread')));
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
