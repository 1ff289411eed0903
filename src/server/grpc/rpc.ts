import type { handleServerStreamingCall, handleUnaryCall, Metadata, UntypedServiceImplementation } from '@grpc/grpc-js';
import { asQuorateError, type ErrorCode, QuorateError } from '../../errors/interface.ts';
import { forwardedUserHeader, writeMessage } from '../../grpc-client/interface.ts';
import {
  CooperativeScheduler,
  type Identity,
  maxUnauthenticatedPeers,
  type Node,
  type Permission,
  ReceivedRequests,
  type SqlEndpoint,
  UnauthenticatedPeers,
  UnreadAnswers,
  withoutDataFolderPath,
} from '../../node/interface.ts';
import type { DatabaseStatus } from '../../proto/interface.ts';
import { errorToGrpc } from '../../replication/interface.ts';
import { inSpan, type SpanStart, tracing } from '../../tracing/interface.ts';
import { DecodedRequests } from '../decoding/decoded-requests.ts';
import { Keepalive } from './keepalive.ts';

/** Dependencies of all RPCs. */
export interface RpcContext {
  readonly node: Node;
  /** Errors returned since the start, by code. */
  readonly errors: Map<ErrorCode, number>;
  readonly peers: UnauthenticatedPeers;
  readonly keepalive: Keepalive;
  readonly unread: UnreadAnswers;
  /** For `DatabaseAccess`, which runs the SQL of all clients. */
  readonly sql: SqlEndpoint;
  readonly longWork: CooperativeScheduler;
  readonly received: ReceivedRequests;
  readonly decoded: DecodedRequests;
  /** Address that gRPC listens on. */
  readonly host?: string | undefined;
}

/** Creates the context shared by all endpoints of a node. */
export function rpcContext(node: Node): RpcContext {
  const { runtime, options } = node;
  const unread = new UnreadAnswers(runtime, options.limits);
  return {
    node,
    errors: new Map(),
    peers: new UnauthenticatedPeers(runtime, maxUnauthenticatedPeers),
    keepalive: new Keepalive(runtime.timers),
    unread,
    sql: { node, admit: (user) => unread.admit(user), positionWaitMs: options.databaseLimits.queryTimeoutMs },
    longWork: new CooperativeScheduler(runtime.timers),
    received: new ReceivedRequests(options.limits),
    decoded: new DecodedRequests(runtime),
  };
}

/** The caller of a method. */
export interface Caller {
  readonly identity: Identity;
  readonly address: string;
  /** Of its connection; absent over HTTP. */
  readonly port?: number;
  /** Aborts when the caller disconnects or its deadline passes. */
  readonly signal: AbortSignal;
  /** Whether this node must answer itself: another node has passed the request on, or the user has named this one. */
  readonly isFinalNode?: boolean;
}

/** Who may call a method, and whether that is audited. */
export interface Access<Request> {
  /** Throws if the caller has no permission. */
  may(identity: Identity, request: Request): void;
  /** Name of the action in the audit log; absent if it is not audited. */
  readonly audit?: string;
}

/** A method with one request and one response, for callers over gRPC and HTTP. */
export interface Operation<Request, Response> extends Access<Request> {
  run(request: Request, caller: Caller): Promise<Response> | Response;
  /** Returns the name of the database for spans; absent if the method is not traced. */
  tracedDatabase?(request: Request): string;
  /** Runs the method on another node if this one lacks its database, and returns the answer; undefined to run it here. */
  passOn?(request: Request, caller: Caller): Promise<Response | undefined>;
  /** Returns the database that a node must have to run a request that was passed on; empty for none. */
  neededDatabase?(request: Request): string;
}

/** A method that answers with a stream of messages. */
interface StreamedOperation<Request, Message> extends Access<Request> {
  stream(request: Request, send: (message: Message) => Promise<void>, caller: Caller): Promise<void>;
}

/** The methods of a generated service. Those that receive streams, and those named in `Own`, are handlers for gRPC. */
export type Methods<Service, Own extends keyof Service = never> = {
  readonly [Name in keyof Service as string extends Name ? never : Name]: Name extends Own
    ? Service[Name]
    : Service[Name] extends handleUnaryCall<infer Request, infer Response>
      ? Operation<Request, Response>
      : Service[Name] extends handleServerStreamingCall<infer Request, infer Message>
        ? StreamedOperation<Request, Message>
        : Service[Name];
};

/** Requires a permission on the database of the request. */
export function onDatabase(permission: Permission): Access<{ readonly database: string }>['may'] {
  return (identity, { database }) => identity.require(database, permission);
}

/** Requires a super-admin. */
export function sysadminOnly(identity: Identity): void {
  identity.requireSysadmin();
}

/** Allows users to manage themselves with an unscoped token, and super-admins to manage everyone. */
export function themselvesOrSysadmin(identity: Identity, { user }: { readonly user: string }): void {
  if (identity.user !== user || !identity.isUnscoped) {
    identity.requireSysadmin();
  }
}

/** Allows any valid token; the method itself filters its result. */
export function anyUser(): void {}

/** Common part of all kinds of calls. */
interface AnyCall {
  readonly metadata: Metadata;
  getPeer(): string;
  on(event: 'cancelled', listener: () => void): unknown;
}

/** Authenticates a call. @throws QuorateError UNAUTHENTICATED, UNAVAILABLE */
export function authenticate(context: RpcContext, metadata: Metadata): Identity {
  const [authorization, user] = ['authorization', forwardedUserHeader].map((name) => metadata.get(name)[0]?.toString());
  const identity = context.node.authenticator.authenticate(authorization, user);
  context.unread.setOwner(metadata, identity.user);
  return identity;
}

/** Checks the permission of a caller, runs a method, and audits it. */
export async function runAs<Request, Result>(
  context: RpcContext,
  { may, audit }: Access<NoInfer<Request>>,
  { identity, address, request }: Pick<Caller, 'identity' | 'address'> & { readonly request: Request },
  run: () => Promise<Result> | Result,
): Promise<Result> {
  const checked = () => {
    may(identity, request);
    return run();
  };
  const { user, tokenId, isSysadmin: isUnlimited } = identity;
  return audit === undefined
    ? await checked()
    : await context.node.security.audit.run({ action: audit, user, tokenId, address, request, isUnlimited }, checked);
}

/**
 * Runs a method for a caller, here or on a node that has its database. The node that runs it also audits it.
 * @throws QuorateError PERMISSION_DENIED, and those of the method
 */
export function perform<Request, Response>(
  context: RpcContext,
  operation: Operation<Request, Response>,
  request: Request,
  caller: Caller,
): Promise<Response> {
  const runHere = () => runAs(context, operation, { ...caller, request }, () => operation.run(request, caller));
  if (operation.passOn === undefined || caller.isFinalNode || caller.identity.isNode) {
    return runHere();
  }
  return operation.passOn(request, caller).then((answer) => answer ?? runHere());
}

/** Waits for a change of a database, and returns its status. */
export async function statusAfter(
  { node }: RpcContext,
  database: string,
  change: Promise<unknown>,
): Promise<DatabaseStatus> {
  await change;
  return node.databaseStatus(database);
}

/** Counts an error, logs it if it is a bug, and returns it in the form for callers. */
export function noteFailure(context: RpcContext, thrown: unknown): QuorateError {
  // Work that is aborted because its caller has gone throws the reason of the signal.
  const isAborted = thrown instanceof Error && thrown.name === 'AbortError';
  const error = asQuorateError(thrown, isAborted ? 'CANCELLED' : 'INTERNAL');
  tracing()?.fail(error);
  context.errors.set(error.code, (context.errors.get(error.code) ?? 0) + 1);
  if (error.code === 'INTERNAL') {
    context.node.runtime.logger.error({ err: error.cause ?? error }, `a request failed: ${error.message}`);
  }
  return publicError(context, error);
}

/** Removes the path of the data folder from an error for callers. */
export function publicError({ node }: RpcContext, error: QuorateError): QuorateError {
  const { code, message, hint, details, cause } = error;
  const shown = withoutDataFolderPath(message, node.options);
  return shown === message ? error : new QuorateError(code, shown, { hint, details, cause });
}

/** Converts an error to a gRPC status. */
export function failure(context: RpcContext, thrown: unknown): ReturnType<typeof errorToGrpc> {
  return errorToGrpc(noteFailure(context, thrown));
}

/** Error for a stream that ended early because the caller disconnected. */
export function callerGone(cause?: unknown): QuorateError {
  return new QuorateError('CANCELLED', 'the caller disconnected', { cause });
}

/** The address of the caller's machine, without its port. */
export function peerAddress(call: Pick<AnyCall, 'getPeer'>): string {
  return peerOf(call).address;
}

/** Where a caller connects from. */
export function peerOf(call: Pick<AnyCall, 'getPeer'>): { readonly address: string; readonly port?: number } {
  const [peer, address = peer, port] = /^(.*):(\d+)$/.exec(call.getPeer()) ?? [call.getPeer()];
  return port === undefined ? { address } : { address, port: Number(port) };
}

type Handler = UntypedServiceImplementation[string];

/** Returns the gRPC handler of a method. */
export function handlerOf(context: RpcContext, method: object): Handler {
  if ('run' in method) {
    return unaryHandler(context, method as Operation<object, object>);
  }
  return 'stream' in method ? streamHandler(context, method as StreamedOperation<object, object>) : (method as Handler);
}

function unaryHandler<Request, Response>(
  context: RpcContext,
  operation: Operation<Request, Response>,
): handleUnaryCall<Request, Response> {
  return (call, callback) => {
    const abort = new AbortController();
    let answered = false;
    call.on('cancelled', () => {
      // gRPC emits this at the end of every call; aborting only when needed saves some microseconds.
      if (!answered) {
        abort.abort();
      }
    });
    const { request } = call;
    const answer = async () => {
      const identity = authenticate(context, call.metadata);
      return await perform(context, operation, request, {
        identity,
        ...peerOf(call),
        signal: abort.signal,
      });
    };
    const respond = () =>
      answer()
        .finally(() => {
          answered = true;
        })
        .then(
          (response) => callback(null, response),
          (error: unknown) => callback(failure(context, error)),
        );
    const database = operation.tracedDatabase?.(request);
    void (database === undefined ? respond() : inSpan(() => rpcSpan(call, database), respond));
  };
}

function streamHandler<Request, Message>(
  context: RpcContext,
  operation: StreamedOperation<Request, Message>,
): handleServerStreamingCall<Request, Message> {
  return (call) => {
    const { request } = call;
    const gone = new AbortController();
    call.on('cancelled', () => gone.abort());
    const answer = async () => {
      const identity = authenticate(context, call.metadata);
      const caller = { identity, address: peerAddress(call), signal: gone.signal };
      const send = (message: Message) => writeMessage(call, message);
      await runAs(context, operation, { ...caller, request }, () => operation.stream(request, send, caller));
    };
    answer().then(
      () => call.end(),
      (error: unknown) => call.emit('error', failure(context, error)),
    );
  };
}

interface SpannedCall {
  readonly metadata: Metadata;
  /** `/package.Service/Method` */
  getPath(): string;
}

/** Span of an incoming call, as a child of the client's span. */
export function rpcSpan(call: SpannedCall, database?: string): SpanStart {
  const method = call.getPath().slice(1);
  return {
    name: method,
    kind: 'server',
    headers: { traceparent: header(call, 'traceparent'), tracestate: header(call, 'tracestate') },
    attributes: {
      'rpc.system.name': 'grpc',
      'rpc.method': method,
      'db.system.name': 'sqlite',
      ...(database === undefined ? {} : { 'db.namespace': database }),
    },
  };
}

function header({ metadata }: SpannedCall, name: string): string | undefined {
  return metadata.get(name)[0]?.toString();
}
