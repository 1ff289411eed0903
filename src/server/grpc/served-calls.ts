import {
  type Metadata,
  type Responder,
  ServerInterceptingCall,
  type ServerInterceptor,
  type ServiceDefinition,
  type UntypedServiceImplementation,
} from '@grpc/grpc-js';
import { asQuorateError, type QuorateError } from '../../errors/interface.ts';
import type { ConnectionAddresses, Peer, UnreadAnswers } from '../../node/interface.ts';
import { QueryService, ReplicationService } from '../../proto/interface.ts';
import { type Decoded, type HeapHold, noHold, type RequestType, type Sender } from '../decoding/decoded-requests.ts';
import { requestLimits } from '../decoding/request-limits.ts';
import { claimAdmission } from './call-admission.ts';
import type { Keepalive } from './keepalive.ts';
import { failure, handlerOf, type RpcContext } from './rpc.ts';

/** Replaces a request that is invalid or beyond a limit; gRPC itself would report an internal error to the caller. */
export class RefusedRequest {
  readonly error: QuorateError;

  constructor(error: unknown) {
    this.error = asQuorateError(error);
  }
}

/** Returns a message of a request stream. @throws QuorateError if it was refused */
export function accepted<Message>(message: Message | RefusedRequest): Message {
  if (message instanceof RefusedRequest) {
    throw message.error;
  }
  return message;
}

/** A message as it has arrived. gRPC would decode it at once, without telling for which call. */
interface Undecoded {
  readonly bytes: Buffer;
  readonly type: RequestType<object>;
}

/** The memory of a message of a request stream. */
export interface ReceivedMessage {
  readonly sizeBytes: number;
  /** It ends when the next message arrives, unless the handler extends it. */
  readonly hold: HeapHold;
}

const memory = Symbol('memory');

interface Measured {
  [memory]?: ReceivedMessage;
}

/** Returns the memory of a message of a request stream. */
export function memoryOf(message: object): ReceivedMessage {
  return (message as Measured)[memory] ?? { sizeBytes: 0, hold: noHold };
}

/** Returns the limits for the gRPC messages of a user. */
export function grpcSender({ node }: RpcContext, user: string): Sender {
  return { user, limits: requestLimits('protobuf', node.options.limits.maxMessageBytes) };
}

/** Common part of all kinds of calls; `request` is absent for request streams. */
interface ServedCall {
  readonly request?: unknown;
  emit(event: 'error', status: object): unknown;
}

type Handler = (call: ServedCall, callback?: (status: object) => void) => void;

/** Counts the open calls of a server, and decodes their requests. */
export class ServedCalls {
  readonly #context: RpcContext;
  #open = 0;
  #openRequests = 0;

  constructor(context: RpcContext) {
    this.#context = context;
  }

  /** Open calls. */
  get open(): number {
    return this.#open;
  }

  /** Whether a call is open that ends by itself, unlike a stream that lasts as long as its caller wants. */
  get hasOpenRequests(): boolean {
    return this.#openRequests > 0;
  }

  /**
   * Tracks the start and end of calls. It also prevents gRPC from running the handler of a call whose caller has already
   * disconnected.
   */
  readonly interceptor: ServerInterceptor = ({ path, requestStream, responseStream }, call) => {
    const isRequest = !responseStream || path === QueryService.forward.path;
    let isOpen = false;
    const sent = new SentMessages(this.#context, call, path);
    const received = new ReceivedMessages(this.#context, claimAdmission(call), { isStream: requestStream });
    return new CountedCall(call, sent, {
      start: (next) =>
        next({
          onReceiveMetadata: (metadata, pass) => {
            isOpen = true;
            this.#open += 1;
            this.#openRequests += Number(isRequest);
            sent.request = metadata;
            pass(metadata);
          },
          onReceiveMessage: (message: Undecoded, pass) => received.decode(message, pass),
          // gRPC calls this at the end of every call.
          onCancel: () => {
            this.#open -= Number(isOpen);
            this.#openRequests -= Number(isOpen && isRequest);
            isOpen = false;
            sent.end();
            received.end();
          },
        }),
    });
  };

  /** Returns the handlers of a service, which answer refused requests with their error. */
  handlers(service: object): UntypedServiceImplementation {
    const entries = Object.entries(service).map(([name, method]) => [
      name,
      this.#serve(handlerOf(this.#context, method) as Handler),
    ]);
    return Object.fromEntries(entries) as UntypedServiceImplementation;
  }

  #serve(handler: Handler): Handler {
    return (call, callback) => {
      if (!(call.request instanceof RefusedRequest)) {
        handler(call, callback);
        return;
      }
      const status = failure(this.#context, call.request.error);
      if (callback === undefined) {
        call.emit('error', status);
      } else {
        callback(status);
      }
    };
  }
}

/** Adapts a service definition to `ServedCalls`: its interceptor decodes the requests, and responses are measured. */
export function forServedCalls(service: ServiceDefinition): ServiceDefinition {
  const entries = Object.entries(service).map(([name, type]) => {
    const requestDeserialize = (bytes: Buffer): Undecoded => ({ bytes, type });
    return [name, { ...type, requestDeserialize, responseSerialize: measured(type.responseSerialize) }];
  });
  return Object.fromEntries(entries) as ServiceDefinition;
}

/** Decodes the messages of a call, which gRPC passes one at a time. The first one, which begins a stream, and the latest count as in use. */
class ReceivedMessages {
  readonly #context: RpcContext;
  readonly #sender: Sender;
  readonly #isStream: boolean;
  #first: HeapHold | undefined;
  #latest = noHold;
  #hasEnded = false;

  constructor(context: RpcContext, user: string, { isStream }: { readonly isStream: boolean }) {
    this.#context = context;
    this.#sender = grpcSender(context, user);
    this.#isStream = isStream;
  }

  decode({ bytes, type }: Undecoded, pass: (message: object) => void): void {
    this.#latest.release();
    const accept = (decoded: Decoded<object>) => pass(this.#keep(decoded, bytes.length));
    const refuse = (error: unknown) => pass(new RefusedRequest(error));
    let decoded: Decoded<object> | Promise<Decoded<object>>;
    try {
      decoded = this.#context.decoded.protobuf(bytes, type, this.#sender);
    } catch (error) {
      refuse(error);
      return;
    }
    if (decoded instanceof Promise) {
      void decoded.then(accept, refuse);
    } else {
      accept(decoded);
    }
  }

  #keep({ value, hold }: Decoded<Measured>, sizeBytes: number): object {
    if (this.#isStream) {
      value[memory] = { sizeBytes, hold };
    }
    if (this.#hasEnded) {
      hold.release();
    } else if (this.#first === undefined) {
      this.#first = hold;
    } else {
      this.#latest = hold;
    }
    return value;
  }

  end(): void {
    this.#hasEnded = true;
    this.#first?.release();
    this.#latest.release();
  }
}

/** A call as passed to an interceptor. */
type InterceptedCall = ConstructorParameters<typeof ServerInterceptingCall>[0];

const replicationPaths: ReadonlySet<string> = new Set(Object.values(ReplicationService).map(({ path }) => path));

/** Size of the last serialized message, which gRPC does not report. */
let lastBytes = 0;

/** Wraps a serializer to record the size of its result. */
function measured(serialize: (message: never) => Buffer): (message: never) => Buffer {
  return (message) => {
    const bytes = serialize(message);
    lastBytes = bytes.length;
    return bytes;
  };
}

/** The message of a call that its caller has not read yet; gRPC sends one at a time. */
class SentMessages {
  readonly #unread: UnreadAnswers;
  readonly #keepalive: Keepalive;
  readonly #call: InterceptedCall;
  readonly #path: string;
  #peer: Peer | undefined;
  #remove = () => {};
  /** Metadata of the request. */
  request: Metadata | undefined;

  constructor({ unread, keepalive }: RpcContext, call: InterceptedCall, path: string) {
    this.#keepalive = keepalive;
    this.#unread = unread;
    this.#call = call;
    this.#path = path;
  }

  begin(bytes: number): void {
    this.#peer ??= this.#newPeer();
    this.#remove = this.#unread.trackResponse(this.#peer, bytes);
  }

  end(): void {
    this.#remove();
  }

  /** A replica that does not read has its own limit, separate from other replicas and from the queries of its user. */
  #newPeer(): Peer {
    const connection = this.#call.getConnectionInfo();
    const { remoteAddress = '' } = connection;
    const user = (this.request && this.#unread.ownerOf(this.request)) ?? remoteAddress;
    if (!replicationPaths.has(this.#path)) {
      return this.#unread.peerOf(user, connection);
    }
    const peer = this.#unread.peerOf(replicaOwner(user, connection), connection);
    return { ...peer, mayBeBusy: () => this.#keepalive.isExempt(connection) };
  }
}

/** Whose limit applies to what a replica has not read. */
export function replicaOwner(user: string, { remoteAddress = '' }: ConnectionAddresses): string {
  return `${user} at ${remoteAddress} (replication)`;
}

/** A call whose responses count as unread until they are sent. */
class CountedCall extends ServerInterceptingCall {
  readonly #sent: SentMessages;

  constructor(call: InterceptedCall, sent: SentMessages, responder: Responder) {
    super(call, responder);
    this.#sent = sent;
  }

  override sendMessage(message: unknown, callback: () => void): void {
    lastBytes = 0;
    super.sendMessage(message, () => {
      this.#sent.end();
      callback();
    });
    if (lastBytes > 0) {
      this.#sent.begin(lastBytes);
    }
  }
}
