/** The gRPC client for etcd: connections to its members, failover between them, authentication, and the classification of its errors. */
import path from 'node:path';
import { type CallOptions, type ChannelOptions, Metadata, type ServiceError, status } from '@grpc/grpc-js';
import { QuorateError } from '../errors/interface.ts';
import { etcd } from '../proto/interface.ts';
import { connectionReason, isConnected } from '../replication/interface.ts';
import type { Clock, Runtime } from '../runtime/interface.ts';
import { type ConnectionSecurity, channelSecurity, isLoopback } from '../tls/interface.ts';
import { type CoordinatorSettings, maxListingBytes } from './coordinator.ts';

/** Pause in milliseconds after all members have failed. */
const roundPauseMs = 50;
/** Minimum timeout per member in milliseconds. */
const minAttemptMs = 100;
/** Milliseconds for which a member that timed out or cannot be reached is used only if no other is left. */
const cooldownMs = 5_000;

export interface EtcdSessionOptions {
  /** Current addresses of the members, at least one; the same array until they change. */
  readonly addresses: () => readonly EtcdAddress[];
  /** Timeout of a request in milliseconds, over all members. */
  readonly timeoutMs: number;
  readonly username?: string | undefined;
  readonly password?: string | undefined;
}

/** One attempt with one member. */
export interface EtcdAttempt {
  readonly member: EtcdMember;
  send<Response>(request: EtcdRequest<Response>): Promise<Response>;
}

/** Sends requests to one etcd member at a time, fails over to the next one when it does not answer, and keeps the authentication token. */
export class EtcdSession implements Disposable {
  #addresses: readonly EtcdAddress[] = [];
  #members: readonly EtcdMember[] = [];
  readonly #options: EtcdSessionOptions;
  readonly #runtime: Runtime;
  readonly #closing = new AbortController();
  /** The member that answered last. */
  #currentIndex = 0;
  /** Members that did not answer: until when to avoid them, and the error. */
  readonly #cooldowns = new Map<EtcdMember, { readonly untilMs: number; readonly error: EtcdError }>();
  #token: Promise<string | undefined> | undefined;
  readonly #switchListeners = new Set<() => void>();

  constructor(options: EtcdSessionOptions, runtime: Runtime) {
    this.#options = options;
    this.#runtime = runtime;
  }

  get currentMember(): EtcdMember {
    const addresses = this.#options.addresses();
    if (addresses !== this.#addresses) {
      this.#replaceMembers(addresses);
    }
    return this.#members[this.#currentIndex] as EtcdMember;
  }

  /** Keeps the connections to members that are still there. */
  #replaceMembers(addresses: readonly EtcdAddress[]): void {
    const before = this.#members;
    const current = before[this.#currentIndex];
    this.#addresses = addresses;
    this.#members = addresses.map((address) => {
      const name = addressName(address);
      return before.find((member) => member.name === name) ?? new EtcdMember(address, this.#runtime.clock);
    });
    this.#currentIndex = Math.max(0, this.#members.indexOf(current as EtcdMember));
    for (const member of before.filter((known) => !this.#members.includes(known))) {
      member.disconnect();
      member.renewalConnection.disconnect();
      this.#cooldowns.delete(member);
    }
    this.#notifySwitch(current);
  }

  /** Timeout per member in milliseconds. */
  get memberTimeoutMs(): number {
    return Math.max(minAttemptMs, this.#options.timeoutMs / this.#options.addresses().length);
  }

  /** Switches from a member to the next one, unless that has already happened. */
  switchFrom(member: EtcdMember): void {
    if (member === this.currentMember) {
      const following = this.#members.map((_, index) => (this.#currentIndex + 1 + index) % this.#members.length);
      const isUsable = (index: number) => !this.#isInCooldown(this.#members[index] as EtcdMember);
      this.#currentIndex = following.find(isUsable) ?? (following[0] as number);
      this.#notifySwitch(member);
    }
  }

  /** Calls `listener` whenever the session has switched to another member. */
  onSwitch(listener: () => void): Disposable {
    this.#switchListeners.add(listener);
    return { [Symbol.dispose]: () => this.#switchListeners.delete(listener) };
  }

  #notifySwitch(before: EtcdMember | undefined): void {
    if (before !== this.#members[this.#currentIndex]) {
      for (const listener of this.#switchListeners) {
        listener();
      }
    }
  }

  /** Avoids a disconnected or stalled member for a while, so that it does not delay every request. */
  #startCooldown(member: EtcdMember, error: EtcdError): void {
    this.#cooldowns.set(member, { untilMs: this.#runtime.clock.monotonicMs() + cooldownMs, error });
  }

  #isInCooldown(member: EtcdMember): boolean {
    return (this.#cooldowns.get(member)?.untilMs ?? -Infinity) > this.#runtime.clock.monotonicMs();
  }

  /** @param reasons errors of the members tried; avoided members are added */
  #unavailableError(reasons: ReadonlyMap<string, EtcdError>): QuorateError {
    const silent = [...this.#cooldowns].filter(([member]) => this.#isInCooldown(member));
    return etcdUnavailableError(
      new Map([...silent.map(([{ name }, { error }]) => [name, error] as const), ...reasons]),
    );
  }

  /**
   * Tries one member after another until one succeeds. `attempt` may run several times, so it must be idempotent.
   * With `isRenewal`, it uses the connection that is reserved for renewals.
   * @throws the `ServiceError` of a final failure; QuorateError COORDINATOR_UNAVAILABLE, CANCELLED
   */
  async withFailover<Result>(
    attempt: (to: EtcdAttempt) => Promise<Result>,
    { isRenewal = false } = {},
  ): Promise<Result> {
    const { clock, timers } = this.#runtime;
    const { timeoutMs } = this.#options;
    const endMs = clock.monotonicMs() + timeoutMs;
    const reasons = new Map<string, EtcdError>();
    for (let attempts = 1; ; attempts += 1) {
      const { currentMember } = this;
      const leftMs = endMs - clock.monotonicMs();
      if (leftMs <= 0) {
        throw this.#unavailableError(reasons);
      }
      try {
        return await this.runOnMember(
          isRenewal ? currentMember.renewalConnection : currentMember,
          Math.min(leftMs, this.memberTimeoutMs),
          attempt,
        );
      } catch (error) {
        if (isUnreachable(error as EtcdError) || (isTimeout(error as EtcdError) && leftMs >= this.memberTimeoutMs)) {
          this.#startCooldown(currentMember, error as EtcdError);
        }
        this.#failOver(currentMember, error as EtcdError, reasons);
      }
      if (attempts % this.#members.length === 0) {
        await timers.sleep(roundPauseMs, this.#closing.signal);
      }
    }
  }

  /** Records the error and fails over to the next member. Throws instead if all members would give the same answer. */
  #failOver(member: EtcdMember, error: EtcdError, reasons: Map<string, EtcdError>): void {
    if (this.#closing.signal.aborted) {
      throw new QuorateError('CANCELLED', 'the coordinator is closed', { cause: error });
    }
    if (isRequestError(error)) {
      throw error;
    }
    // An error that names no cause does not replace an earlier one of the same member.
    const namesCause = !isTimeout(error) && !isClosedChannel(error);
    if (namesCause || !reasons.has(member.name)) {
      reasons.set(member.name, error);
    }
    if (failureKind(error) !== 'elsewhere') {
      throw this.#unavailableError(reasons);
    }
    this.switchFrom(member);
  }

  /** Runs an attempt with one member; repeats it with a new token if etcd rejects the old one. */
  async runOnMember<Result>(
    member: EtcdMember,
    timeoutMs: number,
    attempt: (to: EtcdAttempt) => Promise<Result>,
  ): Promise<Result> {
    const { clock } = this.#runtime;
    const endMs = clock.monotonicMs() + timeoutMs;
    const leftMs = () => Math.max(1, endMs - clock.monotonicMs());
    for (let isFirst = true; ; isFirst = false) {
      try {
        const metadata = await this.requestMetadata(member, leftMs());
        return await attempt({ member, send: (request) => member.send(request, metadata, leftMs()) });
      } catch (thrown) {
        const error = thrown as EtcdError;
        if (isConnectionFailure(error) || !member.isConnected) {
          member.disconnect(error);
        }
        if (!(isFirst && this.#options.username !== undefined && failureKind(error) === 'authenticate')) {
          throw error;
        }
        this.#token = undefined;
      }
    }
  }

  /** Metadata of a request: the token, and the requirement that the member has a leader. */
  async requestMetadata(member: EtcdMember, timeoutMs: number): Promise<Metadata> {
    this.#token ??= this.#authenticate(member, timeoutMs);
    const pending = this.#token;
    try {
      const token = await pending;
      const metadata = new Metadata();
      metadata.set('hasleader', 'true');
      if (token !== undefined) {
        metadata.set('token', token);
      }
      return metadata;
    } catch (error) {
      if (this.#token === pending) {
        this.#token = undefined;
      }
      throw error;
    }
  }

  /** Makes the next request authenticate again. */
  forgetToken(): void {
    this.#token = undefined;
  }

  [Symbol.dispose](): void {
    this.#closing.abort();
    for (const member of this.#members) {
      member[Symbol.dispose]();
    }
  }

  async #authenticate(member: EtcdMember, timeoutMs: number): Promise<string | undefined> {
    const { username, password = '' } = this.#options;
    if (username === undefined) {
      return undefined;
    }
    const authenticate: EtcdRequest<{ token: string }> = ({ auth }, ...call) =>
      auth.authenticate({ name: username, password }, ...call);
    try {
      return (await member.send(authenticate, new Metadata(), timeoutMs)).token;
    } catch (error) {
      if (isAuthenticationOff(error as EtcdError)) {
        this.#runtime.logger.warn(
          { member: member.name },
          'etcd does not use authentication; --etcd-username is ignored',
        );
        return undefined;
      }
      throw error;
    }
  }
}

/** Whether an error is about the request itself, so that the caller handles it and no other member is tried. */
function isRequestError(error: EtcdError): boolean {
  return isResponseTooLarge(error) || isRevisionMissing(error);
}

const channelOptions: ChannelOptions = {
  // etcd closes connections with more than one ping per 5 s.
  'grpc.keepalive_time_ms': 10_000,
  'grpc.keepalive_timeout_ms': 5_000,
  // Room for the values plus keys and metadata of all entries.
  'grpc.max_receive_message_length': 2 * maxListingBytes,
  'grpc.enable_retries': 0,
  'grpc.use_local_subchannel_pool': 1,
};

/** The etcd services over one connection. */
interface EtcdClients {
  readonly kv: InstanceType<typeof etcd.KVClient>;
  readonly watch: InstanceType<typeof etcd.WatchClient>;
  readonly auth: InstanceType<typeof etcd.AuthClient>;
  readonly cluster: InstanceType<typeof etcd.ClusterClient>;
  readonly maintenance: InstanceType<typeof etcd.MaintenanceClient>;
}

type UnaryCallback<Response> = (error: ServiceError | null, response: Response) => void;

/** Sends a request with the token and the deadline. */
export type EtcdRequest<Response> = (
  clients: EtcdClients,
  ...call: [metadata: Metadata, options: Partial<CallOptions>, callback: UnaryCallback<Response>]
) => void;

/** One etcd member with its connection, which is opened when needed. */
export class EtcdMember implements Disposable {
  readonly #address: EtcdAddress;
  readonly #clock: Clock;
  #clients: EtcdClients | undefined;
  #forRenewals: EtcdMember | undefined;
  #closed = false;
  /** The connection failure that made another call close the last connection, if one did. */
  #disconnectCause: EtcdError | undefined;

  constructor(address: EtcdAddress, clock: Clock) {
    this.#address = address;
    this.#clock = clock;
  }

  /** Address for display. */
  get name(): string {
    return addressName(this.#address);
  }

  /** @throws QuorateError TLS_FAILED, IO_ERROR for invalid or unreadable TLS files */
  get clients(): EtcdClients {
    if (this.#closed) {
      throw new QuorateError('CANCELLED', 'the coordinator is closed');
    }
    this.#clients ??= connect(this.name, this.#address);
    return this.#clients;
  }

  /** The same member over a second connection, on which renewals do not wait behind large reads or many calls. */
  get renewalConnection(): EtcdMember {
    this.#forRenewals ??= new EtcdMember(this.#address, this.#clock);
    return this.#forRenewals;
  }

  get isConnected(): boolean {
    return this.#clients !== undefined && isConnected(this.#clients.kv);
  }

  /** Closes the connection. The next call opens a new one without backoff, reads the certificates again and resolves the name again. */
  disconnect(cause?: EtcdError): void {
    this.#disconnectCause = cause !== undefined && isConnectionFailure(cause) ? cause : undefined;
    this.#clients?.kv.close();
    this.#clients = undefined;
  }

  /** Prevents new connections. */
  [Symbol.dispose](): void {
    this.#closed = true;
    this.disconnect();
    this.#forRenewals?.[Symbol.dispose]();
  }

  /** Sends a request. Rejects with gRPC's `ServiceError`. */
  async send<Response>(request: EtcdRequest<Response>, metadata: Metadata, timeoutMs: number): Promise<Response> {
    const { clients } = this;
    const deadline = this.#clock.nowMs() + timeoutMs;
    return new Promise((resolve, reject) => {
      request(clients, metadata, { deadline }, (error, response) =>
        error === null ? resolve(response) : reject(this.#rootCause(error)),
      );
    });
  }

  /** A call that was waiting when another one closed the connection learns only that. The user needs to know why it was closed. */
  #rootCause(error: ServiceError): EtcdError {
    return isClosedChannel(error) ? (this.#disconnectCause ?? error) : error;
  }
}

function connect(name: string, { host, security }: EtcdAddress): EtcdClients {
  const { credentials, options } = channelSecurity(host, security);
  const kv = new etcd.KVClient(name, credentials, { ...channelOptions, ...options });
  const shared = { channelOverride: kv.getChannel() };
  return {
    kv,
    watch: new etcd.WatchClient(name, credentials, shared),
    auth: new etcd.AuthClient(name, credentials, shared),
    cluster: new etcd.ClusterClient(name, credentials, shared),
    maintenance: new etcd.MaintenanceClient(name, credentials, shared),
  };
}

const defaultEtcdPort = 2379;
const maxEtcdMembers = 16;

/** Address of an etcd member, with the connection security. */
export interface EtcdAddress {
  readonly host: string;
  readonly port: number;
  readonly security: ConnectionSecurity;
}

function addressName({ host, port }: Pick<EtcdAddress, 'host' | 'port'>): string {
  return host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`;
}

/** Parses the option `etcd-endpoints` together with the TLS options. @throws QuorateError INVALID_ARGUMENT */
export function etcdAddresses(settings: CoordinatorSettings): EtcdAddress[] {
  const texts = (settings.etcdEndpoints ?? '').split(',').flatMap((text) => text.trim() || []);
  if (texts.length === 0 || texts.length > maxEtcdMembers) {
    throw invalidEndpointsError(
      `expected 1 to ${maxEtcdMembers} addresses, got ${texts.length}`,
      'Separate the addresses by commas.',
    );
  }
  if ((settings.etcdCert === undefined) !== (settings.etcdKey === undefined)) {
    throw new QuorateError('INVALID_ARGUMENT', '--etcd-cert and --etcd-key must be used together', {
      hint: 'Set both options, or neither.',
    });
  }
  return texts.map((text) => addressOf(text, settings));
}

function addressOf(text: string, settings: CoordinatorSettings): EtcdAddress {
  const { etcdCa, etcdCert, etcdKey, allowPlainText } = settings;
  const hasTlsOptions = etcdCa !== undefined || etcdCert !== undefined;
  const url = URL.parse(text.includes('://') ? text : `${hasTlsOptions ? 'https' : 'http'}://${text}`);
  if (url === null || !hasOnlyHostAndPort(url)) {
    if (text.includes('@')) {
      throw invalidEndpointsError(
        'an address must not contain credentials',
        'Use --etcd-username and --etcd-password-file.',
      );
    }
    throw invalidEndpointsError(
      `invalid address ${JSON.stringify(text)}`,
      'Use http://HOST:PORT or https://HOST:PORT.',
    );
  }
  const host = url.hostname.replace(/^\[|\]$/g, '');
  // The URL parser drops the default port of the scheme, so the port is read from the text.
  const port = /:\d+\/?$/.test(text) ? Number(/:(\d+)\/?$/.exec(text)?.[1]) : defaultEtcdPort;
  if (url.protocol === 'https:') {
    const paths = { caPath: absolutePath(etcdCa), certPath: absolutePath(etcdCert), keyPath: absolutePath(etcdKey) };
    return { host, port, security: { kind: 'tls', ...paths } };
  }
  if (hasTlsOptions) {
    throw invalidEndpointsError(`${text} does not use TLS, but TLS options are set`, 'Use https:// for that address.');
  }
  if (!allowPlainText && !isLoopback(host)) {
    throw invalidEndpointsError(
      `refusing to connect to ${host} without TLS`,
      'Use https:// addresses (and --etcd-ca), or allow it with --allow-plain-text.',
    );
  }
  return { host, port, security: { kind: 'plain', beyondLoopback: allowPlainText } };
}

function hasOnlyHostAndPort({ protocol, hostname, pathname, search, hash, username, password }: URL): boolean {
  const isHttp = protocol === 'http:' || protocol === 'https:';
  return isHttp && hostname !== '' && pathname.length <= 1 && `${search}${hash}${username}${password}` === '';
}

function invalidEndpointsError(what: string, hint: string): QuorateError {
  return new QuorateError('INVALID_ARGUMENT', `--etcd-endpoints: ${what}`, { hint });
}

function absolutePath(file: string | undefined): string | undefined {
  return file === undefined ? undefined : path.resolve(file);
}

/**
 * What to do after a failed request:
 * - `authenticate`: the token is invalid, and the request was not processed
 * - `elsewhere`: another member, or this one later, may succeed
 * - `final`: all members would give the same answer
 */
type FailureKind = 'authenticate' | 'elsewhere' | 'final';

/** etcd reports some errors only as texts; these are from api/v3rpc/rpctypes/error.go. */
const invalidTokenPattern = /invalid auth token|revision of auth store is old|user name is empty/;
const missingRevisionPattern = /required revision (has been compacted|is a future revision)/;
const authenticationOffPattern = /authentication is not enabled/;
const finalErrorPattern = /permission denied|invalid user ID or password|database space exceeded/;
const finalStatuses: ReadonlySet<number> = new Set([status.INVALID_ARGUMENT, status.UNIMPLEMENTED]);

/** How grpc-js fails the calls that wait for a connection when their channel is closed. */
const closedChannelText = /^Channel closed before call started/;

const hints: readonly (readonly [text: RegExp, hint: string])[] = [
  [/user name is empty/, 'etcd requires authentication: set --etcd-username and --etcd-password.'],
  [/invalid user ID or password/, 'Check --etcd-username and --etcd-password.'],
  [
    /permission denied/,
    'Grant the user (--etcd-username, or else the name in --etcd-cert) readwrite permission on --etcd-prefix.',
  ],
  [/database space exceeded/, 'Compact and defragment etcd, then disarm its alarm.'],
  [
    /certificate|self.signed|issuer|SSL|TLS|ECONNRESET|socket hang up/i,
    'Check https://, --etcd-ca, --etcd-cert and --etcd-key.',
  ],
];

/** A gRPC error, or another one, such as for an unreadable certificate. */
export type EtcdError = ServiceError | QuorateError;

export function failureKind(error: EtcdError): FailureKind {
  if (error instanceof QuorateError) {
    return 'elsewhere';
  }
  if (invalidTokenPattern.test(error.details)) {
    return 'authenticate';
  }
  const isFinal = finalErrorPattern.test(error.details) || finalStatuses.has(error.code) || isResponseTooLarge(error);
  return isFinal ? 'final' : 'elsewhere';
}

/** Whether etcd has compacted the requested revision, or has not reached it. */
export function isRevisionMissing(error: EtcdError): boolean {
  return !(error instanceof QuorateError) && missingRevisionPattern.test(error.details);
}

function isAuthenticationOff(error: EtcdError): boolean {
  return !(error instanceof QuorateError) && authenticationOffPattern.test(error.details);
}

/** Whether the response exceeds the limit of this client. */
export function isResponseTooLarge(error: EtcdError): boolean {
  return !(error instanceof QuorateError) && /[Rr]eceived message larger/.test(error.details);
}

/** Whether the connection itself has failed. */
export function isConnectionFailure(error: EtcdError): boolean {
  return !(error instanceof QuorateError) && error.code === status.UNAVAILABLE;
}

/** Whether the member is unreachable. One without a leader answers with the same status, but with a text from etcd itself. */
function isUnreachable(error: EtcdError): boolean {
  return isConnectionFailure(error) && !describeEtcdError(error).startsWith('etcdserver:');
}

function isTimeout(error: EtcdError): boolean {
  return !(error instanceof QuorateError) && error.code === status.DEADLINE_EXCEEDED;
}

function isClosedChannel(error: EtcdError): boolean {
  return !(error instanceof QuorateError) && closedChannelText.test(error.details);
}

export function describeEtcdError(error: EtcdError): string {
  if (error instanceof QuorateError) {
    return error.message;
  }
  const text = isTimeout(error) ? 'no answer in time' : connectionReason(error.details).split('\n')[0];
  return text || `gRPC status ${error.code}`;
}

/** @param reasons last error of each member, by its address */
export function etcdUnavailableError(
  reasons: ReadonlyMap<string, EtcdError>,
  { inDoubt = false }: { inDoubt?: boolean } = {},
): QuorateError {
  const texts = [...reasons].map(([name, error]) => `${name}: ${describeEtcdError(error)}`);
  const all = texts.join('; ');
  const hint =
    hints.find(([text]) => text.test(all))?.[1] ??
    'Check that a majority of the etcd members is running and reachable.';
  return new QuorateError('COORDINATOR_UNAVAILABLE', `etcd is unavailable (${all || 'no member answered in time'})`, {
    cause: [...reasons.values()].at(-1),
    hint: inDoubt ? `The change may still have been made. ${hint}` : hint,
    details: { members: [...reasons.keys()].join(','), inDoubt },
  });
}
