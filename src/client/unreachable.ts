import { type ErrorCode, QuorateError } from '../errors/interface.ts';

interface WrongAddress {
  /** Code or text of the error that shows it. */
  readonly sign: RegExp;
  readonly code: ErrorCode;
  /** Default: the text of the error. */
  readonly reason?: string;
  readonly hint: string;
}

const httpPortHint = 'Use the HTTP port of the node: 3380 by default. Port 3322 is for gRPC.';

/** What shows that no node will ever answer at an address, however long the client waits. */
const wrongAddresses: readonly WrongAddress[] = [
  { sign: /^HPE_/, code: 'PROTOCOL_ERROR', reason: 'the server there does not speak HTTP', hint: httpPortHint },
  { sign: /not a Quorate node/, code: 'PROTOCOL_ERROR', hint: httpPortHint },
  {
    sign: /wrong version number/,
    code: 'TLS_FAILED',
    reason: 'the server there does not use TLS',
    hint: 'Use http:// instead of https://, and the HTTP port of the node.',
  },
  {
    sign: /^(CERT_|DEPTH_ZERO_|ERR_TLS_CERT_|SELF_SIGNED_|UNABLE_TO_)/,
    code: 'TLS_FAILED',
    hint: 'Set `ca` to the certificate authority of the nodes, and use a host name in their certificates.',
  },
];

function find(cause: unknown): WrongAddress | undefined {
  const { code = '', message = '' } = (cause ?? {}) as Partial<NodeJS.ErrnoException>;
  return wrongAddresses.find(({ sign }) => sign.test(code) || sign.test(message));
}

/** The error for an address at which no node answers now. */
export function unreachable(url: URL | string, cause: Error): QuorateError {
  const { host } = new URL(url);
  const {
    reason = cause.message,
    hint = 'Check that the server is running, and that this is its HTTP port. With TLS, use https://.',
  } = find(cause) ?? {};
  return new QuorateError('UNAVAILABLE', `${host} cannot be reached: ${reason}`, { cause, hint });
}

/** The error to report instead of `unreachable` if waiting for a node at this address cannot help. */
export function wrongAddress({ message, hint, cause }: QuorateError): QuorateError | undefined {
  const found = find(cause);
  return found && new QuorateError(found.code, message, { hint, cause });
}
