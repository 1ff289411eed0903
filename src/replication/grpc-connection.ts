/** What all gRPC connections between nodes share: channel options, and the conversion between `QuorateError` and gRPC statuses. */
import {
  type ChannelCredentials,
  type ChannelOptions,
  type Client,
  connectivityState,
  Metadata,
  type ServiceError,
  type StatusObject,
  status,
} from '@grpc/grpc-js';
import type { Upstream } from '../database/interface.ts';
import {
  asQuorateError,
  type ErrorCode,
  grpcStatusOf,
  isErrorCode,
  QuorateError,
  type SerializedError,
} from '../errors/interface.ts';
import { type ConnectionSecurity, channelSecurity } from '../tls/interface.ts';

/** Options for connections to upstreams. */
const channelOptions: ChannelOptions = {
  'grpc.max_receive_message_length': 16 * 1024 * 1024,
  'grpc-node.flow_control_window': 4 * 1024 * 1024,
  'grpc.enable_retries': 0,
  'grpc.enable_channelz': 0,
  // Each channel has its own connection, so that the backoff of one does not delay others.
  'grpc.use_local_subchannel_pool': 1,
};

const pingOptions: ChannelOptions = { 'grpc.keepalive_time_ms': 10_000, 'grpc.keepalive_timeout_ms': 5_000 };

export function bearerMetadata(token: string): Metadata {
  const metadata = new Metadata();
  metadata.set('authorization', `Bearer ${token}`);
  return metadata;
}

function addressOf({ host, port }: Pick<Upstream, 'host' | 'port'>): string {
  return host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`;
}

/** Constructor arguments of a client for an upstream. @throws QuorateError INVALID_ARGUMENT, TLS_FAILED, IO_ERROR */
export function upstreamChannelArguments(
  upstream: Pick<Upstream, 'host' | 'port'>,
  security: ConnectionSecurity | undefined,
  { sendsPings }: { readonly sendsPings: boolean } = { sendsPings: true },
): [address: string, credentials: ChannelCredentials, options: ChannelOptions] {
  const { credentials, options } = channelSecurity(upstream.host, security);
  return [addressOf(upstream), credentials, { ...channelOptions, ...(sendsPings && pingOptions), ...options }];
}

/** The trailer that carries code, message, hint and details as JSON; plain gRPC clients still get status and message. */
const trailerName = 'quorate-error-bin';

/** Trailers are HTTP/2 headers, and peers refuse headers larger than a few kilobytes. */
const maxTextLength = 2_000;

/** Quorate's codes for statuses that gRPC itself produces when the peer could not answer. */
const codesOfStatus = new Map<number, ErrorCode>([
  [status.CANCELLED, 'CANCELLED'],
  [status.INVALID_ARGUMENT, 'INVALID_ARGUMENT'],
  [status.DEADLINE_EXCEEDED, 'UNAVAILABLE'],
  [status.PERMISSION_DENIED, 'PERMISSION_DENIED'],
  [status.RESOURCE_EXHAUSTED, 'MESSAGE_TOO_LARGE'],
  [status.UNIMPLEMENTED, 'NOT_IMPLEMENTED'],
  [status.UNAVAILABLE, 'UNAVAILABLE'],
  [status.UNAUTHENTICATED, 'UNAUTHENTICATED'],
]);

const hintsOfStatus = new Map<number, string>([
  [status.UNAVAILABLE, 'Check that the server is running, and its host and port.'],
  [status.DEADLINE_EXCEEDED, 'The peer did not answer in time. Check the network connection.'],
  [status.UNIMPLEMENTED, 'The peer is not a Quorate server, or has another version.'],
]);

function truncateText(text: string): string {
  return text.length > maxTextLength ? `${text.slice(0, maxTextLength)}…` : text;
}

/** An error as JSON for a peer. */
export function encodeError(error: QuorateError): string {
  const { code, message, hint, details } = error.serialize();
  const body: SerializedError = {
    code,
    message: truncateText(message),
    hint: hint === undefined ? undefined : truncateText(hint),
    details,
  };
  return JSON.stringify(body);
}

/** Undefined unless the text is a result of `encodeError`, with a code that this version knows. */
export function decodeError(json: string, cause?: unknown): QuorateError | undefined {
  try {
    const { code, message, hint, details } = JSON.parse(json) as SerializedError;
    const isValid = isErrorCode(code) && typeof message === 'string';
    return isValid ? new QuorateError(code, message, { hint, details, cause }) : undefined;
  } catch {
    return undefined;
  }
}

/** Converts any error to a gRPC status, for a call's callback or its `error` event. */
export function errorToGrpc(thrown: unknown): StatusObject {
  const error = asQuorateError(thrown);
  const { code, message } = error;
  const metadata = new Metadata();
  metadata.set(trailerName, Buffer.from(encodeError(error)));
  return { code: grpcStatusOf(code), details: `${code}: ${truncateText(message)}`, metadata };
}

function readTrailer(error: ServiceError): QuorateError | undefined {
  const value = error.metadata?.get(trailerName)[0];
  return Buffer.isBuffer(value) ? decodeError(value.toString(), error) : undefined;
}

/** TLS errors, and hints for them. */
const tlsFailures: readonly (readonly [text: RegExp, hint: string])[] = [
  [
    /unable to verify|self[- ]signed|unable to get (local )?issuer/i,
    "Set --tls-ca to the server's certificate authority, and check that this is the right server.",
  ],
  [
    /certificate has expired|certificate is not yet valid/i,
    'Renew the certificate of the server: quorate tls join --renew',
  ],
  [
    /does not match certificate's altnames/i,
    'Connect with a name in the certificate of the server, or issue a certificate for this name: quorate tls join --names',
  ],
  [
    /alert certificate required|alert unknown ca|alert certificate expired|alert bad certificate/i,
    'The server requires a client certificate of its authority: set --tls-cert and --tls-key.',
  ],
  [/wrong version number/i, 'The server does not use TLS on this port: remove --tls and --tls-ca.'],
];

/** A server that requires TLS or another certificate closes the connection without an error message. */
const closedByServerPattern = /Failed to connect \(|disconnected before secure TLS connection|ECONNRESET/;
const closedHint =
  'The server closed the connection. It may require TLS (--tls-ca, which "quorate login" remembers), or reject the client certificate (--tls-cert).';

/** The peer answers, but not with HTTP/2. */
const notGrpcPattern = /Last error: Protocol error|alert no application protocol/;
const notGrpcHint =
  'The server there does not speak gRPC. Use the gRPC port of the node: 3322 by default. Port 3380 is for HTTP.';

/** Whether a client is connected now. If not, gRPC may retry for minutes an address to which the name no longer resolves. */
export function isConnected(client: Client): boolean {
  return client.getChannel().getConnectivityState(false) === connectivityState.READY;
}

/** The text that grpc-js adds to the system error. */
const noConnectionPattern =
  /^No connection established\. Last error: (?:Error: )?(.*?)(?: \(\d{4}-[^)]*\))?\. Resolution note:.*$/s;

/** Extracts from the details of a gRPC error why there is no connection. Other texts are returned unchanged. */
export function connectionReason(details: string): string {
  return details.replace(noConnectionPattern, '$1');
}

function messageOf({ details, message }: ServiceError): string {
  return (details || message).replace(noConnectionPattern, 'No connection established: $1');
}

function connectionError(error: ServiceError): QuorateError | undefined {
  const failure = tlsFailures.find(([text]) => text.test(error.details));
  if (failure !== undefined) {
    const [, hint] = failure;
    const reason = error.details.split('\n')[0] ?? '';
    return new QuorateError('TLS_FAILED', reason, { hint, cause: error });
  }
  return closedByServerPattern.test(error.details)
    ? new QuorateError('UNAVAILABLE', messageOf(error), { hint: closedHint, cause: error })
    : undefined;
}

/** gRPC's texts for a connection that broke during a call; it has no separate status for that. */
const brokenCallPattern = /RST_STREAM|Call ended without gRPC status|No status information received/;

/** Whether a call or its connection was ended with HTTP/2's ENHANCE_YOUR_CALM. gRPC gives that the status of a message that is too large. */
export function isExcessiveLoad({ code, details }: ServiceError): boolean {
  return code === status.RESOURCE_EXHAUSTED && details.startsWith('Bandwidth exhausted');
}

const corruptionCodes: ReadonlySet<ErrorCode> = new Set(['DATABASE_CORRUPT', 'LOG_CORRUPT']);

/** A rejected token may only have expired, so a replica treats it as temporary, and logs in again. */
export function loginRequiredError(cause: QuorateError): QuorateError {
  return new QuorateError('UNAVAILABLE', `the upstream requires a new login: ${cause.message}`, { cause });
}

/** Like `errorFromGrpc`, for a replica. */
export function errorFromUpstream(error: ServiceError): QuorateError {
  return asErrorOfUpstream(errorFromGrpc(error));
}

/** Corruption on the upstream becomes UNAVAILABLE, so that it is not mistaken for damage of the replica. */
export function asErrorOfUpstream(peerError: QuorateError): QuorateError {
  return corruptionCodes.has(peerError.code)
    ? new QuorateError('UNAVAILABLE', `the copy of the upstream is damaged, this one is not: ${peerError.message}`, {
        hint: 'Restore the upstream, or make this replica the primary: quorate database update DATABASE --role primary --force',
        cause: peerError,
      })
    : peerError;
}

/** The error from the peer, or one that explains why it could not be reached. The gRPC error is its cause. */
export function errorFromGrpc(error: ServiceError): QuorateError {
  const trailerError = readTrailer(error);
  if (trailerError !== undefined) {
    return trailerError;
  }
  if (isExcessiveLoad(error)) {
    return new QuorateError(
      'UNAVAILABLE',
      'the peer has ended the call, because it gets too many calls or cancellations',
      {
        hint: 'Send fewer requests at once.',
        cause: error,
      },
    );
  }
  const connectionFailure = error.code === status.UNAVAILABLE ? connectionError(error) : undefined;
  if (connectionFailure !== undefined) {
    return connectionFailure;
  }
  const isBroken = error.code === status.INTERNAL && brokenCallPattern.test(error.details);
  const code = isBroken ? 'UNAVAILABLE' : (codesOfStatus.get(error.code) ?? 'PROTOCOL_ERROR');
  const message = messageOf(error).replace(/^Cancelled on client$/, 'the request was cancelled before it was answered');
  const hint = notGrpcPattern.test(error.details) ? notGrpcHint : hintsOfStatus.get(error.code);
  return new QuorateError(code, message, { hint, cause: error });
}

/** gRPC's texts for calls that never left this node, or that the peer did not read. */
const neverStartedPattern =
  /^(No connection established|Name resolution failed|Channel closed before call started|Stream refused by server|Attempted to send message|Request message serialization failure)/;

/**
 * Whether the error proves that the peer did not execute the request: the peer says so, or never got it. After any other error,
 * the peer may have executed it.
 */
export function provesNotExecuted(error: ServiceError): boolean {
  // If the peer rejects a request as too large, there are headers; if this side rejects an answer, there are none.
  const isStatusFromPeer = error.metadata?.get('content-type').length > 0;
  const isRejectedUnread =
    isStatusFromPeer && (error.code === status.UNIMPLEMENTED || error.code === status.RESOURCE_EXHAUSTED);
  return readTrailer(error) !== undefined || isRejectedUnread || neverStartedPattern.test(error.details);
}
