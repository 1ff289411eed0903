import type { Http2Server, ServerOptions } from 'node:http2';
import { type AddressInfo, createServer, type Socket, type Server as TcpServer } from 'node:net';
import { type ChannelOptions, experimental, Server, ServerCredentials } from '@grpc/grpc-js';
import { assertInvariant, QuorateError } from '../../errors/interface.ts';
import {
  type NodeAddress,
  type NodeLimits,
  type UnauthenticatedPeers,
  unauthenticatedTimeoutMs,
} from '../../node/interface.ts';
import { holdsInTime } from '../../runtime/interface.ts';
import { checkListening, type LoadedCertificate, type ServerCertificate } from '../../tls/interface.ts';
import { admitCalls } from './call-admission.ts';
import type { RpcContext } from './rpc.ts';
import { forServedCalls, ServedCalls } from './served-calls.ts';
import { type NodeServices, nodeServices, serviceDefinitions } from './services.ts';

/** Usage of a node's gRPC endpoint. */
export interface GrpcUsage {
  readonly connections: number;
  /** Connections rejected because of the limit since the start. */
  readonly refusedConnections: number;
  readonly calls: number;
}

const drainPollMs = 10;

/** How long connections get to end by themselves after the last answer, in milliseconds. A reset can discard an answer that is not read yet. */
const lingerMs = 250;

function channelOptions({ maxMessageBytes, grpcMaxConnectionCalls }: NodeLimits): ChannelOptions {
  return {
    'grpc.max_receive_message_length': maxMessageBytes,
    'grpc.max_send_message_length': -1,
    'grpc.max_concurrent_streams': grpcMaxConnectionCalls,
    'grpc-node.flow_control_window': 4 * 1024 * 1024,
  };
}

/**
 * Limits beyond which Node.js closes a connection with all its calls, so that their writes are in doubt. Its defaults are 1,000 cancelled
 * calls and 33 more a second, and 100 calls in a row above the limit of the connection. One client whose deadlines pass exceeds them.
 */
const connectionTolerance: ServerOptions = {
  streamResetBurst: 20_000,
  streamResetRate: 5_000,
  maxSessionRejectedStreams: 20_000,
};

/** gRPC has no option for these limits, and keeps those of its HTTP/2 servers in a private field. */
function tolerateCancellations(grpc: Server): void {
  const { commonServerOptions } = grpc as unknown as { commonServerOptions: ServerOptions | undefined };
  assertInvariant(commonServerOptions !== undefined, 'gRPC has options for its HTTP/2 servers');
  Object.assign(commonServerOptions, connectionTolerance);
}

/** The HTTP/2 server that handles injected connections, which gRPC keeps in a private field. */
function http2ServerOf(grpc: Server): Http2Server {
  const [server] = (grpc as unknown as { http2Servers: ReadonlyMap<Http2Server, unknown> }).http2Servers.keys();
  assertInvariant(server !== undefined, 'gRPC has an HTTP/2 server');
  return server;
}

interface GrpcParts {
  readonly server: Server;
  readonly listener: GrpcListener;
  readonly context: RpcContext;
  readonly calls: ServedCalls;
  readonly services: NodeServices;
}

/** The gRPC endpoint of a node. */
export class GrpcServer {
  readonly #server: Server;
  readonly #listener: GrpcListener;
  readonly #context: RpcContext;
  readonly #calls: ServedCalls;
  /** The methods that it serves. */
  readonly services: NodeServices;

  private constructor({ server, listener, context, calls, services }: GrpcParts) {
    this.#server = server;
    this.#listener = listener;
    this.#context = context;
    this.#calls = calls;
    this.services = services;
  }

  /** Starts listening; port 0 picks a free port. @throws QuorateError INVALID_ARGUMENT, ADDRESS_IN_USE, IO_ERROR */
  static async listen(context: RpcContext, address: NodeAddress): Promise<GrpcServer> {
    const { certificate, options } = context.node;
    checkListening(address.host, options.tls);
    const calls = new ServedCalls(context);
    const server = new Server({ ...channelOptions(options.limits), interceptors: [calls.interceptor] });
    tolerateCancellations(server);
    const services = nodeServices({ ...context, host: address.host });
    for (const [name, definition] of Object.entries(serviceDefinitions)) {
      server.addService(forServedCalls(definition), calls.handlers(services[name as keyof NodeServices]));
    }
    const connections = server.createConnectionInjector(
      serverCredentials(certificate, options.tls.tlsClientAuth !== 'none'),
    );
    const http2Server = http2ServerOf(server);
    admitCalls(context, http2Server);
    http2Server.on('session', (session) => context.keepalive.watch(session));
    const listener = await GrpcListener.listen(address, options.limits.grpcMaxConnections, context.peers, (socket) => {
      context.unread.connections.add(socket, 'grpc');
      connections.injectConnection(socket);
    });
    return new GrpcServer({ server, listener, context, calls, services });
  }

  get address(): NodeAddress {
    return this.#listener.address;
  }

  get usage(): GrpcUsage {
    const { connections, refused } = this.#listener;
    return { connections, refusedConnections: refused, calls: this.#calls.open };
  }

  /** Stops accepting calls, and waits up to `drainMs` for running ones. */
  async close(drainMs: number): Promise<void> {
    this.#listener.stop();
    const { runtime } = this.#context.node;
    const timer = runtime.timers.after(drainMs, () => this.#server.forceShutdown());
    await Promise.all([
      new Promise((resolve) => this.#server.tryShutdown(resolve)),
      // Node.js marks all sessions as closed at once, so that gRPC does not wait for their calls.
      holdsInTime(runtime, { limitMs: drainMs, tickMs: drainPollMs }, () => !this.#calls.hasOpenRequests),
    ]);
    timer.cancel();
    const linger = { limitMs: Math.min(drainMs, lingerMs), tickMs: drainPollMs };
    await holdsInTime(runtime, linger, () => this.#listener.connections === 0);
    this.#listener.destroy();
  }
}

/** Accepts connections up to a limit and passes them to gRPC, which has no such limit. */
class GrpcListener {
  readonly #server: TcpServer;
  readonly #sockets = new Set<Socket>();
  readonly address: NodeAddress;
  #refused = 0;

  private constructor(server: TcpServer, host: string) {
    this.#server = server;
    this.address = { host, port: (server.address() as AddressInfo).port };
    server.on('connection', (socket) => {
      this.#sockets.add(socket);
      socket.once('close', () => this.#sockets.delete(socket));
    });
    server.on('drop', () => {
      this.#refused += 1;
    });
  }

  /** Starts listening; port 0 picks a free port. @throws QuorateError ADDRESS_IN_USE, IO_ERROR */
  static async listen(
    { host, port }: NodeAddress,
    maxConnections: number,
    peers: UnauthenticatedPeers,
    accept: (socket: Socket) => void,
  ): Promise<GrpcListener> {
    const server = createServer({ noDelay: true });
    server.maxConnections = maxConnections;
    await new Promise<void>((resolve, reject) => {
      server.once('error', (cause: NodeJS.ErrnoException) => reject(listenError(cause, { host, port }, '--port')));
      server.listen(port, host, resolve);
    });
    const listener = new GrpcListener(server, host);
    server.on('connection', (socket) => {
      accept(socket);
      peers.add(socket, unauthenticatedTimeoutMs);
    });
    return listener;
  }

  /** Open connections. */
  get connections(): number {
    return this.#sockets.size;
  }

  /** Connections rejected because of the limit. */
  get refused(): number {
    return this.#refused;
  }

  /** Stops accepting connections. */
  stop(): void {
    this.#server.close();
  }

  /** Closes the remaining connections. */
  destroy(): void {
    for (const socket of this.#sockets) {
      socket.destroy();
    }
  }
}

type CertificateProvider = Parameters<typeof experimental.createCertificateProviderServerCredentials>[0];

/**
 * Credentials of the gRPC endpoint: plain text without a certificate, otherwise TLS. A replaced certificate applies to new
 * connections.
 */
function serverCredentials(certificate: ServerCertificate | undefined, asksClients: boolean): ServerCredentials {
  if (certificate === undefined) {
    return ServerCredentials.createInsecure();
  }
  const provider = certificateProvider(certificate);
  // Despite their names, the first parameter provides the certificate and the second the CAs.
  return experimental.createCertificateProviderServerCredentials(provider, asksClients ? provider : null, asksClients);
}

/** Provides the current certificate to each new listener, and later ones when they are replaced. */
function certificateProvider(certificate: ServerCertificate): CertificateProvider {
  const ends = new Map<object, () => void>();
  const listen = (listener: object, notify: (loaded: LoadedCertificate) => void) => {
    // Deferred, because the server subscribes to the credentials only after it has requested the certificate.
    queueMicrotask(() => notify(certificate.current));
    ends.set(listener, certificate.subscribe(notify));
  };
  const leave = (listener: object) => {
    ends.get(listener)?.();
    ends.delete(listener);
  };
  return {
    addCaCertificateListener: (listener) =>
      listen(listener, ({ ca }) => listener(ca === undefined ? null : { caCertificate: ca })),
    removeCaCertificateListener: leave,
    addIdentityCertificateListener: (listener) =>
      listen(listener, ({ cert, key }) => listener({ certificate: cert, privateKey: key })),
    removeIdentityCertificateListener: leave,
  };
}

/** Why a server cannot listen on an address, whose port is set by `option`. */
export function listenError(cause: NodeJS.ErrnoException, { host, port }: NodeAddress, option: string): QuorateError {
  if (cause.code === 'EADDRINUSE') {
    const target = `${host.includes(':') ? `[${host}]` : host}:${port}`;
    const hint = `Stop the program that uses this port, or choose another one with ${option}.`;
    return new QuorateError('ADDRESS_IN_USE', `${target} is already in use`, { cause, hint });
  }
  return new QuorateError('IO_ERROR', cause.message, { cause, hint: `Check --address and ${option}.` });
}
