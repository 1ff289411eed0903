import {
  constants,
  type Http2Server,
  type Http2Session,
  type IncomingHttpHeaders,
  type ServerHttp2Stream,
} from 'node:http2';
import { assertInvariant, QuorateError } from '../../errors/interface.ts';
import { forwardedUserHeader } from '../../grpc-client/interface.ts';
import type { ReceivedRequest } from '../../node/interface.ts';
import { AdminService, MultiService, QueryService, ReplicationService } from '../../proto/interface.ts';
import { failure, type RpcContext } from './rpc.ts';

/** Maximum number of concurrent logins per connection. */
const maxConnectionLogins = 32;

/** Maximum size of a login request in bytes. */
const maxLoginBytes = 8 * 1024;

/** Paths of the methods whose requests are streams. */
const requestStreams: ReadonlySet<string> = new Set(
  [AdminService, MultiService, QueryService, ReplicationService]
    .flatMap((service) => Object.values(service))
    .filter(({ requestStream }) => requestStream)
    .map(({ path }) => path),
);

/** Private members of a call in gRPC. */
interface GrpcCall {
  readonly stream: ServerHttp2Stream;
  /** Ends the call for its handler; gRPC then ignores what arrives. */
  notifyOnCancel(): void;
}

const admitted = new WeakMap<ServerHttp2Stream, { readonly user: string; call?: GrpcCall }>();

/** Links a call of gRPC to its admission. Returns the user whose token it had; empty for a login. */
export function claimAdmission(grpcCall: object): string {
  const call = grpcCall as GrpcCall;
  assertInvariant('stream' in call && 'notifyOnCancel' in call, 'a call of gRPC has a stream, and can be cancelled');
  const admission = admitted.get(call.stream);
  if (admission !== undefined) {
    admission.call = call;
  }
  return admission?.user ?? '';
}

type Serve = (stream: ServerHttp2Stream, headers: IncomingHttpHeaders, ...more: unknown[]) => void;

/**
 * Checks the token of a call as soon as its headers arrive. gRPC would first read a whole message, for as many calls as a
 * connection may have. Only logins are read without a token. They are counted here, because HTTP/2 would close the whole
 * connection for exceeding the limit, even if the client was only slightly early.
 */
export function admitCalls(context: RpcContext, server: Http2Server): void {
  const [serve] = server.listeners('stream') as Serve[];
  assertInvariant(serve !== undefined, 'gRPC has a server that takes calls');
  server.removeAllListeners('stream');
  const logins = new WeakMap<Http2Session, Set<ServerHttp2Stream>>();
  const admit: Serve = (stream, headers, ...more) => {
    try {
      if (headers[':path'] === AdminService.login.path) {
        checkLogin(headers);
        limitLogin(context, stream, logins);
      } else {
        const { authorization, [forwardedUserHeader]: forwardedUser } = headers;
        const origin = { address: stream.session?.socket.remoteAddress, userAgent: headers['user-agent'] };
        const { user } = context.node.authenticator.authenticate(authorization, forwardedUser?.toString(), origin);
        acceptPeer(context, stream.session, user);
        admitted.set(stream, { user });
        countReceived(stream, {
          maxMessageBytes: context.node.options.limits.maxMessageBytes,
          received: context.received.begin(user),
          isRequestStream: requestStreams.has(headers[':path'] ?? ''),
          refuse: (error) => interrupt(context, stream, error),
        });
      }
    } catch (error) {
      refuse(context, stream, error);
      return;
    }
    serve(stream, headers, ...more);
    // gRPC answers an unknown method or content type without reading the request. Node.js keeps a paused stream until it has been read.
    if (stream.writableEnded) {
      stream.resume();
    }
  };
  server.on('stream', admit as () => void);
}

/** Marks the connection as authenticated. */
function acceptPeer({ peers, unread }: RpcContext, session: Http2Session | undefined, user?: string): void {
  if (session !== undefined && !session.destroyed) {
    peers.markAuthenticated(session.socket);
    if (user !== undefined) {
      unread.connections.recordUser(session.socket, user);
    }
  }
}

/** Compressed data could expand a thousandfold. @throws QuorateError PROTOCOL_ERROR */
function checkLogin({ 'grpc-encoding': encoding = 'identity' }: IncomingHttpHeaders): void {
  if (encoding !== 'identity') {
    throw new QuorateError('PROTOCOL_ERROR', 'a login request must not be compressed');
  }
}

/** @throws QuorateError OVERLOADED */
function limitLogin(
  context: RpcContext,
  stream: ServerHttp2Stream,
  logins: WeakMap<Http2Session, Set<ServerHttp2Stream>>,
): void {
  const { session } = stream;
  const open = (session && logins.get(session)) ?? new Set();
  if (session === undefined || open.size === maxConnectionLogins) {
    throw new QuorateError(
      'OVERLOADED',
      `the connection has reached its limit of ${maxConnectionLogins} concurrent logins`,
    );
  }
  logins.set(session, open.add(stream));
  let receivedBytes = 0;
  // gRPC resumes the stream when it starts to read.
  stream.pause();
  stream.on('data', (chunk: Buffer) => {
    receivedBytes += chunk.length;
    if (receivedBytes > maxLoginBytes) {
      stream.close(constants.NGHTTP2_ENHANCE_YOUR_CALM);
    }
  });
  stream.once('close', () => {
    open.delete(stream);
    if (Number(stream.sentTrailers?.['grpc-status']) === 0) {
      acceptPeer(context, session);
    }
  });
}

/** Ends a call while its request arrives. */
function interrupt(context: RpcContext, stream: ServerHttp2Stream, error: unknown): void {
  // Otherwise gRPC would still decompress the data that was refused.
  admitted.get(stream)?.call?.notifyOnCancel();
  if (stream.headersSent) {
    stream.close(constants.NGHTTP2_ENHANCE_YOUR_CALM);
  } else {
    refuse(context, stream, error);
    // gRPC may answer what has arrived, too; a second response would throw.
    stream.respond = () => {};
    // A reset in the same turn would overtake the response.
    context.node.runtime.timers.after(0, () => stream.close());
  }
}

/** Responds without reading the request; the stream then closes by itself. */
function refuse(context: RpcContext, stream: ServerHttp2Stream, error: unknown): void {
  const { code, details, metadata } = failure(context, error);
  stream.on('error', () => {});
  stream.respond(
    {
      ...metadata?.toHttp2Headers(),
      ':status': constants.HTTP_STATUS_OK,
      'content-type': 'application/grpc+proto',
      'grpc-status': code,
      'grpc-message': encodeURI(details ?? ''),
    },
    { endStream: true },
  );
}

/** Size of the head of a gRPC message: a flag and the length, https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md */
const headBytes = 5;

/** How many times as large data can become when it is decompressed, https://www.zlib.net/zlib_tech.html. */
const maxCompressionRatio = 1032;

/**
 * Measures the messages of a call, each as soon as its head has arrived: gRPC keeps it in memory until it is complete. A compressed one
 * counts as what it can become, because gRPC decompresses all that arrive at the same time.
 */
class Messages {
  readonly #maxBytes: number;
  #missingHead = headBytes;
  #isCompressed = false;
  #length = 0;
  #missing = 0;

  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes;
  }

  get #size(): number {
    return this.#isCompressed ? Math.min(this.#length * maxCompressionRatio, this.#maxBytes) : this.#length;
  }

  /** Returns the size of the messages that begin and end with this data; of those that end, the compressed ones apart. */
  add(chunk: Buffer): { readonly begun: number; readonly ended: number; readonly endedCompressed: number } {
    const sizes = { begun: 0, ended: 0, endedCompressed: 0 };
    for (let at = 0; at < chunk.length;) {
      if (this.#missingHead > 0) {
        sizes.begun += this.#addToHead(chunk[at] as number);
        at += 1;
      } else {
        const part = Math.min(this.#missing, chunk.length - at);
        this.#missing -= part;
        at += part;
      }
      if (this.#missingHead === 0 && this.#missing === 0) {
        this.#missingHead = headBytes;
        sizes[this.#isCompressed ? 'endedCompressed' : 'ended'] += this.#size;
      }
    }
    return sizes;
  }

  /** Returns the size of the message if the byte completes its head; otherwise 0. */
  #addToHead(byte: number): number {
    if (this.#missingHead === headBytes) {
      this.#isCompressed = byte === 1;
      this.#length = 0;
    } else {
      this.#length = this.#length * 256 + byte;
    }
    this.#missingHead -= 1;
    this.#missing = this.#length;
    return this.#missingHead === 0 ? this.#size : 0;
  }
}

interface CountedCall {
  readonly received: ReceivedRequest;
  readonly isRequestStream: boolean;
  readonly maxMessageBytes: number;
  /** Called when the user has too much; must end the call. */
  readonly refuse: (error: unknown) => void;
}

/** Counts what a call sends: a request until it is answered, or the unfinished message of a request stream. */
function countReceived(stream: ServerHttp2Stream, call: CountedCall): void {
  const { received, isRequestStream, refuse } = call;
  const messages = new Messages(call.maxMessageBytes);
  // gRPC reads on only when it has decompressed and passed on the messages so far.
  let decompressing = 0;
  const count = (chunk: Buffer) => {
    try {
      const { begun, ended, endedCompressed } = messages.add(chunk);
      received.add(begun - (isRequestStream ? ended + decompressing : 0));
      decompressing = endedCompressed;
    } catch (error) {
      stream.off('data', count);
      received.end();
      refuse(error);
    }
  };
  // gRPC resumes the stream when it starts to read.
  stream.pause();
  stream.on('data', count);
  stream.once('close', () => received.end());
}
