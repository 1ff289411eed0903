import type { Database, DatabaseSettings, Upstream, Writer } from '../../../database/interface.ts';
import { isQuorateError, QuorateError } from '../../../errors/interface.ts';
import {
  NodeClient,
  RemoteDatabase,
  RemoteWriter,
  type RemoteWriterOptions,
  type WriterConnection,
} from '../../../grpc-client/interface.ts';
import { ConnectionPool, type GrpcReplicationTransport } from '../../../replication/interface.ts';
import { isFastPathOn, type Runtime } from '../../../runtime/interface.ts';
import { type NodeAddress, resolveUpstream } from '../../basics/settings/follow-settings.ts';
import { clusterUserName } from '../../clients/auth/user-directory.ts';

export interface UpstreamClientsOptions {
  /** Provides the node's tokens. */
  readonly transport: GrpcReplicationTransport;
  readonly runtime: Pick<Runtime, 'clock' | 'timers' | 'random'>;
  /** Milliseconds that a write waits for a connection. */
  readonly connectTimeoutMs: number;
  /** The address of this node; undefined while it does not listen. */
  readonly address: () => NodeAddress | undefined;
}

/** A database that need not be open. */
interface Replica {
  readonly name: string;
  readonly settings: DatabaseSettings;
}

interface UpstreamConnection extends WriterConnection {
  readonly client: NodeClient;
}

/**
 * Sends requests other than replication, such as forwarded writes and comparisons, to the upstream of a replica (the database that it
 * follows), with the credentials of that replica.
 */
export class UpstreamClients {
  readonly #options: UpstreamClientsOptions;
  /** For forwarded writes and other single requests, which would otherwise each set up a channel. */
  readonly #connections: ConnectionPool;
  readonly #sharesStreams = isFastPathOn('request-stream');

  constructor(options: UpstreamClientsOptions) {
    this.#options = options;
    this.#connections = new ConnectionPool(options.runtime);
  }

  /**
   * Runs an action with a connection to a replica's upstream and the name of the database there.
   * @throws QuorateError WRONG_ROLE without an upstream; UNAUTHENTICATED, UNAVAILABLE …
   */
  async use<T>(database: Replica, action: (client: NodeClient, name: string) => Promise<T>): Promise<T> {
    const connection = await this.#connect(this.#upstreamOf(database), this.#connections);
    using client = connection.client;
    try {
      return await action(client, connection.database);
    } catch (error) {
      if (isQuorateError(error) && error.code === 'UNAUTHENTICATED') {
        connection.tokenRefused();
      }
      throw error;
    }
  }

  /**
   * Returns a writer for the upstream.
   * @param upstreamGone aborted when the upstream can no longer answer for the database
   */
  writer(database: Replica, upstreamGone?: AbortSignal): Writer {
    const { runtime, connectTimeoutMs } = this.#options;
    const connect = async () => await this.#connect(this.#upstreamOf(database), this.#connections);
    return new RemoteWriter(connect, {
      timers: runtime.timers,
      random: runtime.random,
      waitMs: connectTimeoutMs,
      gone: upstreamGone,
    });
  }

  /** Returns a database of another node, of which this node need not have a replica. */
  remoteDatabase(upstream: Upstream, options: Omit<RemoteWriterOptions, 'timers' | 'random'>): RemoteDatabase {
    const { timers, random } = this.#options.runtime;
    return new RemoteDatabase(() => this.#connect(upstream, this.#connections), { ...options, timers, random });
  }

  /** Returns the writer of a database's primary, which is here or its upstream. */
  writerOfPrimary(database: Database): Writer {
    return database.settings.role === 'primary' ? database.writer : this.writer(database);
  }

  /** Connects to the upstream of a replica; the caller closes the connection. @throws QuorateError as `use` does */
  async connect(database: Replica): Promise<UpstreamConnection> {
    return await this.connectTo(this.#upstreamOf(database));
  }

  #upstreamOf(database: Replica): Upstream {
    const { upstream } = database.settings.replication;
    if (upstream === undefined) {
      throw new QuorateError('WRONG_ROLE', `database ${database.name} has no upstream`, {
        hint: 'A primary has none, and the upstream of a replica fed by an external replicator is unknown here.',
      });
    }
    return this.resolve(upstream);
  }

  /** Replaces the host of an upstream on this node with an address that can be dialled. */
  resolve(upstream: Upstream): Upstream {
    return resolveUpstream(upstream, this.#options.address());
  }

  /** Connects to another node; the caller closes the connection. @throws QuorateError UNAUTHENTICATED, UNAVAILABLE … */
  connectTo(upstream: Upstream): Promise<UpstreamConnection> {
    return this.#connect(upstream, undefined);
  }

  async #connect(upstream: Upstream, connections: ConnectionPool | undefined): Promise<UpstreamConnection> {
    const { transport, runtime } = this.#options;
    const { host, port } = upstream;
    const token = await transport.tokens.get(upstream);
    const client = new NodeClient({
      host,
      port,
      token,
      clock: runtime.clock,
      security: transport.security,
      connections,
      sharesStream: this.#sharesStreams && connections !== undefined && upstream.username === clusterUserName,
    });
    return { client, database: upstream.database, tokenRefused: () => transport.tokens.reportRefused(upstream, token) };
  }
}
