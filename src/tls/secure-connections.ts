import { X509Certificate } from 'node:crypto';
import net from 'node:net';
import os from 'node:os';
import path from 'node:path';
import tls from 'node:tls';
import { type ChannelCredentials, type ChannelOptions, credentials } from '@grpc/grpc-js';
import type { OptionValues, tlsOptions } from '../config/interface.ts';
import { asQuorateError, QuorateError } from '../errors/interface.ts';
import { type FileSystem, nodeFileSystem, type Runtime, Schedule } from '../runtime/interface.ts';
import { renewCertificate } from './certificate-renewal.ts';

/** The state of a certificate, for status and metrics. */
export interface CertificateStatus {
  readonly fingerprint: string;
  readonly expiresAtMs: number;
  /** Why the current files cannot be loaded, and since when. The previous certificate stays in use. */
  readonly lastError: { readonly error: QuorateError; readonly atMs: number } | undefined;
}

type Listener = (certificate: LoadedCertificate) => void;

/**
 * The certificate of a server. It is reloaded when its files change. Polling their content works on every file system, and with
 * folders that are replaced by a symbolic link. Invalid files are ignored.
 */
export class ServerCertificate implements Disposable {
  readonly #runtime: Runtime;
  readonly #paths: CertificatePaths;
  readonly #schedule: Schedule;
  readonly #listeners = new Set<Listener>();
  readonly #renew: () => Promise<void>;
  #current: LoadedCertificate;
  #lastError: CertificateStatus['lastError'];

  private constructor(runtime: Runtime, paths: CertificatePaths, renew: () => Promise<void>) {
    this.#runtime = runtime;
    this.#paths = paths;
    this.#schedule = new Schedule(runtime.timers);
    this.#renew = renew;
    this.#current = loadCertificate(runtime.files, paths);
    this.#warnOfExpiry();
  }

  /** @param renew replaces the files when it is time @throws QuorateError TLS_FAILED, IO_ERROR */
  static open(
    runtime: Runtime,
    paths: CertificatePaths,
    intervalMs: number,
    renew: () => Promise<void>,
  ): ServerCertificate {
    const certificate = new ServerCertificate(runtime, paths, renew);
    certificate.#schedule.every(intervalMs, () => void certificate.refresh());
    return certificate;
  }

  /** Renews the files if necessary, and reloads them. */
  async refresh(): Promise<void> {
    try {
      await this.#renew();
    } catch (thrown) {
      this.#keep(asQuorateError(thrown));
      return;
    }
    this.reload();
  }

  get current(): LoadedCertificate {
    return this.#current;
  }

  /** Calls the listener with each new certificate. Returns a function that unsubscribes it. */
  subscribe(listener: Listener): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  status(): CertificateStatus {
    const { fingerprint, expiresAtMs } = this.#current;
    return { fingerprint, expiresAtMs, lastError: this.#lastError };
  }

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
  }

  /** Reloads the files. An invalid certificate is logged and reported by `status`. */
  reload(): void {
    try {
      const found = loadCertificate(this.#runtime.files, this.#paths);
      this.#lastError = undefined;
      if (!isSame(found, this.#current)) {
        this.#replace(found);
      }
    } catch (thrown) {
      this.#keep(asQuorateError(thrown));
    }
  }

  #replace(found: LoadedCertificate): void {
    this.#current = found;
    const { fingerprint, expiresAtMs } = found;
    this.#runtime.logger.info({ fingerprint, expiresAtMs }, 'loaded a new certificate');
    this.#warnOfExpiry();
    for (const listener of this.#listeners) {
      listener(found);
    }
  }

  #keep(error: QuorateError): void {
    const { clock, logger } = this.#runtime;
    if (this.#lastError?.error.message !== error.message) {
      logger.warn(
        { code: error.code, error: error.message },
        'cannot load the new certificate; the previous one stays in use',
      );
      this.#lastError = { error, atMs: clock.nowMs() };
    }
  }

  #warnOfExpiry(): void {
    const { expiresAtMs, fingerprint } = this.#current;
    if (expiresAtMs <= this.#runtime.clock.nowMs()) {
      this.#runtime.logger.warn(
        { fingerprint, expiresAtMs },
        'the certificate of this server has expired, so clients reject it',
      );
    }
  }
}

function isSame(a: LoadedCertificate, b: LoadedCertificate): boolean {
  const sameAuthorities = a.ca === undefined || b.ca === undefined ? a.ca === b.ca : a.ca.equals(b.ca);
  return a.cert.equals(b.cert) && a.key.equals(b.key) && sameAuthorities;
}

/** A certificate and its matching private key, both PEM. */
interface KeyPair {
  readonly cert: Buffer;
  readonly key: Buffer;
}

/** The certificate of a server. */
export interface LoadedCertificate extends KeyPair {
  /** CA certificates that verify clients. */
  readonly ca: Buffer | undefined;
  /** SHA-256 of the certificate, in the usual format `AB:CD:…`. */
  readonly fingerprint: string;
  /** Milliseconds since 1970. */
  readonly expiresAtMs: number;
}

interface CertificatePaths {
  readonly certPath: string;
  readonly keyPath: string;
  readonly caPath: string | undefined;
}

/** Reads and checks the files. @throws QuorateError TLS_FAILED, IO_ERROR */
function loadCertificate(files: FileSystem, { certPath, keyPath, caPath }: CertificatePaths): LoadedCertificate {
  const pair = readKeyPair(files, certPath, keyPath);
  const { fingerprint256, validToDate } = new X509Certificate(pair.cert);
  const ca = caPath === undefined ? undefined : readAuthorities(files, caPath);
  return { ...pair, ca, fingerprint: fingerprint256, expiresAtMs: validToDate.getTime() };
}

/** @throws QuorateError TLS_FAILED if they are invalid or do not match; IO_ERROR */
export function readKeyPair(files: FileSystem, certPath: string, keyPath: string): KeyPair {
  const cert = Buffer.from(files.readFileSync(certPath));
  const key = Buffer.from(files.readFileSync(keyPath));
  attempt(`${certPath} and ${keyPath} are not a certificate and its key`, () => tls.createSecureContext({ cert, key }));
  return { cert, key };
}

/** @throws QuorateError TLS_FAILED, IO_ERROR */
export function readAuthorities(files: FileSystem, caPath: string): Buffer {
  const ca = Buffer.from(files.readFileSync(caPath));
  // OpenSSL accepts a file without certificates, and then trusts no one.
  attempt(`no certificate in ${caPath}`, () => new X509Certificate(ca));
  return ca;
}

function attempt(failure: string, action: () => unknown): void {
  try {
    action();
  } catch (cause) {
    throw new QuorateError('TLS_FAILED', `${failure}: ${(cause as Error).message}`, {
      cause,
      hint: 'Use PEM files. To create them: quorate tls init, quorate tls join',
    });
  }
}

/** The TLS options of a node. */
export type TlsSettings = OptionValues<typeof tlsOptions>;

/** Checks the TLS options for listening on an address. @throws QuorateError INVALID_ARGUMENT */
export function checkListening(
  host: string,
  { tlsCert, tlsKey, tlsCa, tlsClientAuth, allowPlainText }: TlsSettings,
): void {
  if ((tlsCert === undefined) !== (tlsKey === undefined)) {
    throw new QuorateError('INVALID_ARGUMENT', '--tls-cert and --tls-key must be used together', {
      hint: 'Add the missing option.',
    });
  }
  if (tlsClientAuth !== 'none' && (tlsCert === undefined || tlsCa === undefined)) {
    throw new QuorateError(
      'INVALID_ARGUMENT',
      `--tls-client-auth ${tlsClientAuth} needs --tls-ca, --tls-cert and --tls-key`,
      {
        hint: 'Use --tls-ca with the CA certificate that signed the client certificates.',
      },
    );
  }
  if (tlsCert === undefined && !allowPlainText && !isLoopback(host)) {
    throw new QuorateError('INVALID_ARGUMENT', `refusing to listen on ${host} without TLS`, {
      hint: 'Use --tls-cert and --tls-key; to create them: quorate tls init. To listen without encryption: --allow-plain-text',
    });
  }
}

/**
 * Loads the certificate of a server; undefined if it has none.
 * @param names host names and IP addresses of the server, for renewals
 * @throws QuorateError TLS_FAILED, IO_ERROR
 */
export function openCertificate(
  runtime: Runtime,
  settings: TlsSettings,
  names: readonly string[],
): ServerCertificate | undefined {
  const { tlsCert, tlsKey, tlsCa, tlsReloadIntervalMs } = settings;
  if (tlsCert === undefined || tlsKey === undefined) {
    return undefined;
  }
  const paths = { certPath: path.resolve(tlsCert), keyPath: path.resolve(tlsKey), caPath: absolute(tlsCa) };
  return ServerCertificate.open(runtime, paths, tlsReloadIntervalMs, () => renewCertificate(runtime, settings, names));
}

/** How a node connects to its upstreams. */
export function upstreamSecurity(settings: TlsSettings): ConnectionSecurity {
  const { tlsCert, tlsKey, tlsCa, replicationTls, allowPlainText } = settings;
  if (replicationTls ?? (tlsCert !== undefined || tlsCa !== undefined)) {
    return { kind: 'tls', caPath: absolute(tlsCa), certPath: absolute(tlsCert), keyPath: absolute(tlsKey) };
  }
  return { kind: 'plain', beyondLoopback: allowPlainText };
}

function absolute(file: string | undefined): string | undefined {
  return file === undefined ? undefined : path.resolve(file);
}

/** How to connect to a server. Plain data, so that it can be sent to other threads. */
export type ConnectionSecurity =
  | {
      readonly kind: 'plain';
      /** Whether unencrypted connections to other machines are allowed. */
      readonly beyondLoopback: boolean;
    }
  | {
      readonly kind: 'tls';
      /** Absolute path of the trusted CA certificates. Default: those of the system. */
      readonly caPath?: string | undefined;
      /** Absolute paths of the client certificate and its key, for servers that require one. */
      readonly certPath?: string | undefined;
      readonly keyPath?: string | undefined;
    };

export const plainOnLoopback: ConnectionSecurity = { kind: 'plain', beyondLoopback: false };

const loopback = new net.BlockList();
loopback.addSubnet('127.0.0.0', 8, 'ipv4');
loopback.addAddress('::1', 'ipv6');

/** Whether a host is this machine, by a loopback address or `localhost`. */
export function isLoopback(host: string): boolean {
  const family = net.isIP(host);
  return family === 0 ? host.toLowerCase() === 'localhost' : loopback.check(host, family === 6 ? 'ipv6' : 'ipv4');
}

/** The same for the host of a URL. */
export function isLoopbackUrl({ hostname }: URL): boolean {
  return isLoopback(hostname.replace(/^\[|\]$/g, ''));
}

/**
 * Refuses the URL of an unencrypted service on another machine, unless the user has allowed that.
 * @throws QuorateError INVALID_ARGUMENT
 */
export function requireEncryption(
  url: URL,
  { allowPlainText, remedy }: { readonly allowPlainText: boolean; readonly remedy: string },
): void {
  if (!allowPlainText && !isLoopbackUrl(url)) {
    throw new QuorateError('INVALID_ARGUMENT', `the connection to ${url.host} would not be encrypted`, {
      hint: `${remedy}, or add --allow-plain-text if others cannot read the network.`,
    });
  }
}

/** Networks of containers and virtual machines on this one, which others cannot reach. */
const virtualNetwork = /^(docker|br-[0-9a-f]{12}$|veth|virbr|cni|flannel|cali|podman|lxcbr|lxdbr)/;

/** An address of this machine. */
export interface OwnAddress {
  readonly address: string;
  readonly family: 'IPv4' | 'IPv6';
  /** Whether only containers or virtual machines of this machine can reach it. */
  readonly isVirtual: boolean;
}

/**
 * Addresses of this machine, except those of the loopback. None where the operating system hides them, as from a service that may not
 * use AF_NETLINK.
 */
export function ownAddresses(): readonly OwnAddress[] {
  try {
    return Object.entries(os.networkInterfaces()).flatMap(([name, addresses = []]) => {
      const isVirtual = virtualNetwork.test(name);
      return addresses
        .filter(({ internal }) => !internal)
        .map(({ address, family }) => ({ address, family, isVirtual }));
    });
  } catch {
    return [];
  }
}

/** Credentials and options for a gRPC client. */
export interface ChannelSecurity {
  readonly credentials: ChannelCredentials;
  readonly options: ChannelOptions;
}

/** gRPC would send every call to the proxy in `https_proxy`, which is meant for the internet, even calls to this machine. */
const withoutProxy: ChannelOptions = { 'grpc.enable_http_proxy': 0 };

/** Maximum number of hosts whose credentials are kept. */
const maxKeptCredentials = 100;

interface KeptCredentials {
  /** The content of the files. */
  readonly files: readonly (Buffer | undefined)[];
  readonly credentials: ChannelCredentials;
}

/** Creating credentials takes a millisecond of this thread, and many requests connect again while a primary is gone. */
const keptCredentials = new Map<string, KeptCredentials>();

/**
 * Credentials for a connection to a host. The files are read each time, so new connections use replaced files.
 * @throws QuorateError INVALID_ARGUMENT for an unencrypted connection to another machine; TLS_FAILED, IO_ERROR
 */
export function channelSecurity(host: string, security: ConnectionSecurity = plainOnLoopback): ChannelSecurity {
  if (security.kind === 'plain') {
    requirePlainText(host, security.beyondLoopback);
    return { credentials: credentials.createInsecure(), options: withoutProxy };
  }
  return {
    credentials: secureCredentials(host, security),
    // gRPC sends the host as the server name, but TLS does not allow IP addresses there (RFC 6066, section 3).
    options: net.isIP(host) === 0 ? withoutProxy : { ...withoutProxy, 'grpc.ssl_target_name_override': 'localhost' },
  };
}

function secureCredentials(
  host: string,
  { caPath, certPath, keyPath }: Extract<ConnectionSecurity, { kind: 'tls' }>,
): ChannelCredentials {
  const paths = certPath === undefined || keyPath === undefined ? [caPath] : [caPath, certPath, keyPath];
  const files = paths.map((file) => (file === undefined ? undefined : Buffer.from(nodeFileSystem.readFileSync(file))));
  const name = JSON.stringify([host, ...paths]);
  const kept = keptCredentials.get(name);
  if (kept?.files.every((content, index) => content?.equals(files[index] ?? Buffer.alloc(0)) ?? true)) {
    return kept.credentials;
  }
  const ca = caPath === undefined ? null : readAuthorities(nodeFileSystem, caPath);
  const pair =
    certPath === undefined || keyPath === undefined ? undefined : readKeyPair(nodeFileSystem, certPath, keyPath);
  const created = credentials.createSsl(ca, pair?.key ?? null, pair?.cert ?? null, {
    checkServerIdentity: (_name, certificate) => tls.checkServerIdentity(host, certificate),
  });
  if (keptCredentials.size >= maxKeptCredentials) {
    keptCredentials.clear();
  }
  keptCredentials.set(name, { files, credentials: created });
  return created;
}

/**
 * TLS options of a socket to a host, with the same checks as `channelSecurity`; undefined without TLS.
 * @throws QuorateError INVALID_ARGUMENT, TLS_FAILED, IO_ERROR
 */
export function socketSecurity(
  host: string,
  security: ConnectionSecurity = plainOnLoopback,
): tls.ConnectionOptions | undefined {
  if (security.kind === 'plain') {
    requirePlainText(host, security.beyondLoopback);
    return undefined;
  }
  const { caPath, certPath, keyPath } = security;
  return {
    ...(caPath === undefined ? {} : { ca: readAuthorities(nodeFileSystem, caPath) }),
    ...(certPath === undefined || keyPath === undefined ? {} : readKeyPair(nodeFileSystem, certPath, keyPath)),
    ...(net.isIP(host) === 0 ? { servername: host } : {}),
    checkServerIdentity: (_name, certificate) => tls.checkServerIdentity(host, certificate),
  };
}

function requirePlainText(host: string, beyondLoopback: boolean): void {
  if (!beyondLoopback && !isLoopback(host)) {
    throw new QuorateError('INVALID_ARGUMENT', `refusing an unencrypted connection to ${host}`, {
      hint: 'Use TLS: --tls-ca with the CA certificate of that server. To connect without encryption: --allow-plain-text',
    });
  }
}
