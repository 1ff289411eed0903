import type { IncomingMessage } from 'node:http';
import type { Duplex } from 'node:stream';
import { WebSocketServer } from 'ws';
import { QuorateError } from '../../errors/interface.ts';
import { UnauthenticatedPeers } from '../../node/interface.ts';
import { countUsers, exceedsShare, hardFactor } from '../../runtime/interface.ts';
import { type HranaContext, traceHeaders } from './hrana-context.ts';
import { MessageCutter } from './message-cutter.ts';
import { routedSocket } from './routes.ts';
import { type ConnectionUsage, SocketConnection } from './socket-connection.ts';
import { httpError } from './wire-error.ts';

/** Supported subprotocols, preferred first. All are handled alike. */
const subprotocols = ['hrana3', 'hrana2', 'hrana1'] as const;

/** Close code for a server that is stopping, https://www.rfc-editor.org/rfc/rfc6455#section-7.4.1. */
const goingAway = 1001;

/** The length to which an oversized message is cut, and by which it is recognized. */
const cutLength = (maxRequestBytes: number): number => maxRequestBytes + 1;

/** Accepts the WebSocket connections of Hrana, and limits their number. */
export class HranaSockets {
  readonly #context: HranaContext;
  readonly #server: WebSocketServer;
  readonly #connections = new Set<SocketConnection>();
  /** Unauthenticated clients; they can use at most half of the connections. */
  readonly #peers: UnauthenticatedPeers;

  constructor(context: HranaContext) {
    this.#context = context;
    const { hranaMaxConnections, hranaMaxRequestBytes } = context.limits;
    this.#peers = new UnauthenticatedPeers(context.node.runtime, Math.ceil(hranaMaxConnections / 2));
    this.#server = new WebSocketServer({
      noServer: true,
      clientTracking: false,
      // Compression costs more than it saves on a fast network, and needs memory for each connection.
      perMessageDeflate: false,
      maxPayload: cutLength(hranaMaxRequestBytes),
      // A message can be cut inside a character, so only whole ones are checked.
      skipUTF8Validation: true,
      handleProtocols: (offered) => subprotocols.find((name) => offered.has(name)) ?? false,
    });
  }

  /** Usage of each open connection. */
  usage(): readonly ConnectionUsage[] {
    return [...this.#connections].map(({ usage }) => usage);
  }

  /** Handles a WebSocket handshake. */
  upgrade(request: IncomingMessage, socket: Duplex, head: Buffer): void {
    try {
      const database = this.#accept(request);
      const cutter = new MessageCutter(cutLength(this.#context.limits.hranaMaxRequestBytes));
      cutter.attachTo(request.socket);
      this.#server.handleUpgrade(request, socket, cutter.filter(head), (client) => {
        const connection = new SocketConnection(this.#context, {
          client,
          socket: request.socket,
          database,
          trace: traceHeaders(request.headers),
          onGreeted: (user) => {
            this.#admit(user);
            this.#peers.markAuthenticated(request.socket);
            this.#context.peers.markAuthenticated(request.socket);
            this.#context.unread.connections.recordUser(request.socket, user);
          },
        });
        this.#connections.add(connection);
        client.once('close', () => this.#connections.delete(connection));
        this.#peers.add(request.socket);
      });
    } catch (error) {
      refuse(socket, error as QuorateError);
    }
  }

  /** Returns the requested database. @throws QuorateError */
  #accept({ url = '', headers }: IncomingMessage): string {
    const database = routedSocket(url, headers['x-namespace']?.toString());
    if (database === undefined) {
      throw new QuorateError('INVALID_ARGUMENT', `invalid database path ${url}; use / or /NAME`);
    }
    const offered = headers['sec-websocket-protocol']?.split(',').map((name) => name.trim());
    if (offered !== undefined && !subprotocols.some((name) => offered.includes(name))) {
      throw new QuorateError(
        'PROTOCOL_VERSION',
        `unsupported WebSocket subprotocol; use one of ${subprotocols.join(', ')}`,
      );
    }
    const { hranaMaxConnections: limit } = this.#context.limits;
    if (this.#connections.size >= limit) {
      this.#evictSilent();
    }
    const most = Math.max(0, ...countUsers(this.#users()).values());
    // If one user has most connections, the client may be another one: its hello tells.
    if (this.#connections.size >= (most * 2 < limit ? limit : limit * hardFactor)) {
      throw this.#overloaded();
    }
    return database;
  }

  /** Makes room by closing the oldest connection whose client answers no pings, if there is one. */
  #evictSilent(): void {
    const silent = this.#connections.values().find(({ isSilent }) => isSilent);
    if (silent !== undefined) {
      this.#connections.delete(silent);
      silent.terminate();
    }
  }

  /** @throws QuorateError OVERLOADED */
  #admit(user: string): void {
    const { hranaMaxConnections: limit } = this.#context.limits;
    const users = this.#users();
    if (exceedsShare(user, countUsers(users), users.length, limit)) {
      throw this.#overloaded();
    }
  }

  /** The user of each authenticated connection. */
  #users(): string[] {
    return [...this.#connections].flatMap(({ user }) => user ?? []);
  }

  #overloaded(): QuorateError {
    const { hranaMaxConnections } = this.#context.limits;
    return new QuorateError('OVERLOADED', `limit of ${hranaMaxConnections} WebSocket connections reached`, {
      hint: 'Close unused connections, or raise hrana-max-connections.',
    });
  }

  /** Closes all connections and rolls back open transactions. */
  async close(): Promise<void> {
    await Promise.all(
      [...this.#connections].map((connection) => connection.close(goingAway, 'the server is stopping')),
    );
  }
}

/** Rejects a handshake. Without the error handler, a socket error would end the process. */
function refuse(socket: Duplex, error: QuorateError): void {
  socket.on('error', () => socket.destroy());
  const { status, body } = httpError(error);
  const head = `HTTP/1.1 ${status} Refused\r\nConnection: close\r\nContent-Type: application/json\r\n`;
  socket.end(`${head}Content-Length: ${Buffer.byteLength(body)}\r\n\r\n${body}`, () => socket.destroy());
}
