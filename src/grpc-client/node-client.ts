import {
  Channel,
  type ChannelOptions,
  type ClientOptions,
  connectivityState,
  Metadata,
  type ServiceError,
} from '@grpc/grpc-js';
import { writeAbandonedError } from '../database/interface.ts';
import { QuorateError } from '../errors/interface.ts';
import type { Position } from '../position/interface.ts';
import {
  type AckLevel,
  ActivityClient,
  AdminClient,
  BackupsClient,
  type CreateDatabaseRequest,
  type DatabaseStatus,
  type DeleteDatabaseResponse,
  type DigestResponse,
  type DiscardCopiesResponse,
  type ExecuteRequest,
  type ExecuteResponse,
  type ExportSnapshotRequest,
  GroupsClient,
  type LoginResponse,
  MultiClient,
  NodesClient,
  type OutcomeResponse,
  PublicationsClient,
  QueryClient,
  QueryService,
  RecoveryClient,
  ReplicationClient,
  type Setting,
  type SettingsResponse,
  type StatusResponse,
  type UpdateDatabaseRequest,
  UsersClient,
  VerificationClient,
} from '../proto/interface.ts';
import { type ConnectionPool, errorFromGrpc, isConnected, type PooledConnection } from '../replication/interface.ts';
import { type Clock, createNodeRuntime } from '../runtime/interface.ts';
import type { Statement, TransactionPragmas } from '../sqlite/interface.ts';
import { type ConnectionSecurity, channelSecurity } from '../tls/interface.ts';
import { inSpan, tracing } from '../tracing/interface.ts';
import { unary, writeMessage } from './call.ts';
import { callSpan, withHeaders } from './call-span.ts';
import { stubOn } from './channel-stubs.ts';
import { RemoteActivity } from './remote-activity.ts';
import { RemoteBackups } from './remote-backups.ts';
import { RemoteGroups } from './remote-groups.ts';
import { RemoteMulti } from './remote-multi.ts';
import { RemoteNodes } from './remote-nodes.ts';
import { RemotePublications } from './remote-publications.ts';
import { RemoteRecovery } from './remote-recovery.ts';
import { RemoteUsers } from './remote-users.ts';
import { RemoteVerification } from './remote-verification.ts';
import { type ExecuteCallback, sendOnStream } from './request-stream.ts';
import { fromWireResult, type QueryResult, toWirePragmas, toWireStatement } from './value-codec.ts';
import { executeError, mayWrite, writeError } from './write-errors.ts';

/** Metadata with the name of the user whose write a node forwards. */
export const forwardedUserHeader = 'quorate-user';

/** Maximum response size in bytes; the server's own limit on results is lower. */
const maxReceiveBytes = 256 * 1024 * 1024;

/** Timeout in milliseconds of calls that do little work. */
const shortCallMs = 15_000;

/** Timeout in milliseconds of group changes, for which members may first have to copy data. */
const groupCallMs = 60_000;

const channelOptions: ChannelOptions & ClientOptions = {
  'grpc.max_receive_message_length': maxReceiveBytes,
  'grpc.max_send_message_length': -1,
  'grpc.keepalive_time_ms': 20_000,
  'grpc.keepalive_timeout_ms': 10_000,
  'grpc.enable_channelz': 0,
};

export interface NodeClientOptions {
  readonly host: string;
  readonly port: number;
  /** From an earlier `login`. */
  readonly token?: string | undefined;
  /** Used for deadlines. Default: the system clock. */
  readonly clock?: Clock | undefined;
  /** Default: plain text, allowed only on this machine. */
  readonly security?: ConnectionSecurity | undefined;
  /** For short-lived clients that share their connections. Default: it has a channel of its own. */
  readonly connections?: ConnectionPool | undefined;
  /** Whether SQL shares a stream with the other clients of its connection. Only nodes of a cluster may. Default false. */
  readonly sharesStream?: boolean | undefined;
}

export interface ExecuteOptions {
  /**
   * Wait until the node shows at least this transaction. If a failover has lost it, the call fails with DIVERGED, unless its
   * term is 0.
   */
  readonly waitFor?: Position | undefined;
  /** Milliseconds. Default: the node's limit. */
  readonly timeoutMs?: number | undefined;
  /** Acknowledgement level for this transaction: async, sync, quorum or applied, with the number of replicas. */
  readonly acks?: AckLevel | undefined;
  /** Idempotency key: a write retried with the same key takes effect only once. */
  readonly key?: string | undefined;
  /** Pragmas that the client has set on its connection. */
  readonly pragmas?: TransactionPragmas | undefined;
  readonly signal?: AbortSignal | undefined;
  /** For `RemoteActivity.stop`. */
  readonly stopToken?: string | undefined;
}

/** For whom a request is sent, and what cancels it. */
interface CallOptions {
  /** Default: the user of this connection. */
  readonly user?: string | undefined;
  /** Aborts when the client has given up. */
  readonly signal?: AbortSignal | undefined;
  /** Aborts when the node can no longer answer. */
  readonly gone?: AbortSignal | undefined;
}

interface ForwardOptions
  extends CallOptions,
    Pick<ExecuteOptions, 'acks' | 'key' | 'pragmas'>,
    Pick<ExecuteRequest, 'lockTimeoutMs' | 'integersAsReals' | 'stopToken'> {
  /** Whether a repeated write gets the same results again, if they are small. Default false. */
  readonly keepsResults?: boolean | undefined;
}

export interface ExecuteAnswer {
  readonly results: readonly QueryResult[];
  /** Last transaction visible to the results, or the one that the statements wrote. */
  readonly txId: number;
  readonly term: number;
  /** Replicas that held the written transaction durably when the call was answered. */
  readonly acks: number;
}

/** A gRPC connection to one node. All calls throw `QuorateError`; UNAVAILABLE if the node is unreachable. */
export class NodeClient implements Disposable {
  /** One TCP connection for all services. */
  readonly #channel: Channel;
  readonly #metadata = new Metadata();
  readonly #clock: Clock;
  readonly #sharesStream: boolean;
  readonly #pooled: PooledConnection | undefined;

  /** @throws QuorateError INVALID_ARGUMENT for plain text to another machine; TLS_FAILED, IO_ERROR */
  constructor(options: NodeClientOptions) {
    const { host, port, token, security } = options;
    this.#clock = options.clock ?? createNodeRuntime().clock;
    this.#sharesStream = options.sharesStream ?? false;
    const address = `${host.includes(':') ? `[${host}]` : host}:${port}`;
    const settings = (): ConstructorParameters<typeof Channel> => {
      const secure = channelSecurity(host, security);
      return [address, secure.credentials, { ...channelOptions, ...secure.options }];
    };
    this.#pooled = options.connections?.acquire(address, settings);
    this.#channel = this.#pooled?.channel ?? new Channel(...settings());
    this.#useToken(token);
  }

  get #admin(): AdminClient {
    return stubOn(this.#channel, AdminClient);
  }

  get #query(): QueryClient {
    return stubOn(this.#channel, QueryClient);
  }

  get #replication(): ReplicationClient {
    return stubOn(this.#channel, ReplicationClient);
  }

  get activity(): RemoteActivity {
    return new RemoteActivity(stubOn(this.#channel, ActivityClient), this.#metadata);
  }

  get verification(): RemoteVerification {
    return new RemoteVerification(stubOn(this.#channel, VerificationClient), this.#metadata, () => this.#shortCall());
  }

  get users(): RemoteUsers {
    return new RemoteUsers(stubOn(this.#channel, UsersClient), this.#metadata, () => this.#shortCall());
  }

  get groups(): RemoteGroups {
    return new RemoteGroups(stubOn(this.#channel, GroupsClient), this.#metadata, () => this.#groupCall());
  }

  get backups(): RemoteBackups {
    return new RemoteBackups(stubOn(this.#channel, BackupsClient), this.#metadata);
  }

  get multi(): RemoteMulti {
    return new RemoteMulti(stubOn(this.#channel, MultiClient), this.#metadata);
  }

  get nodes(): RemoteNodes {
    return new RemoteNodes(stubOn(this.#channel, NodesClient), this.#metadata, () => this.#groupCall());
  }

  get publications(): RemotePublications {
    return new RemotePublications(stubOn(this.#channel, PublicationsClient), this.#metadata);
  }

  get recovery(): RemoteRecovery {
    return new RemoteRecovery(stubOn(this.#channel, RecoveryClient), this.#metadata);
  }

  /** Logs in and uses the token for all following calls. @throws QuorateError UNAUTHENTICATED, OVERLOADED, UNAVAILABLE */
  async login(user: string, password: string): Promise<LoginResponse> {
    const response = await unary<LoginResponse>((callback) =>
      this.#admin.login({ user, password }, new Metadata(), this.#shortCall(), callback),
    );
    this.#useToken(response.token);
    return response;
  }

  /** Status of the node and of one database, or of all. */
  status(database = ''): Promise<StatusResponse> {
    return unary((callback) => this.#admin.status({ database }, this.#metadata, this.#shortCall(), callback));
  }

  /** Like `status` for all databases, with those that only other nodes of the cluster have. */
  clusterStatus(): Promise<StatusResponse> {
    const request = { database: '', everywhere: true };
    return unary((callback) => this.#admin.status(request, this.#metadata, this.#shortCall(), callback));
  }

  createDatabase(request: CreateDatabaseRequest): Promise<DatabaseStatus> {
    return unary((callback) => this.#admin.createDatabase(request, this.#metadata, callback));
  }

  updateDatabase(request: UpdateDatabaseRequest): Promise<DatabaseStatus> {
    return unary((callback) => this.#admin.updateDatabase(request, this.#metadata, callback));
  }

  /** Refreshes a replica with a schedule; resolves when reads see the new state. */
  refreshDatabase(database: string): Promise<DatabaseStatus> {
    return unary((callback) => this.#admin.refreshDatabase({ database }, this.#metadata, callback));
  }

  loadDatabase(database: string): Promise<DatabaseStatus> {
    return unary((callback) => this.#admin.loadDatabase({ database }, this.#metadata, callback));
  }

  unloadDatabase(database: string): Promise<DatabaseStatus> {
    return unary((callback) => this.#admin.unloadDatabase({ database }, this.#metadata, callback));
  }

  /** Returns the names of members of its group that are away, and delete it when they return. */
  async deleteDatabase(database: string): Promise<readonly string[]> {
    const { pending } = await unary<DeleteDatabaseResponse>((callback) =>
      this.#admin.deleteDatabase({ database }, this.#metadata, callback),
    );
    return pending;
  }

  /** Deletes the copies of a database that the node has but its group does not use. */
  discardCopies(database: string): Promise<DiscardCopiesResponse> {
    return unary((callback) => this.#admin.discardCopies({ database }, this.#metadata, callback));
  }

  digest(database: string): Promise<DigestResponse> {
    return unary((callback) => this.#admin.digest({ database }, this.#metadata, callback));
  }

  /** The node's options with their values and sources. */
  async settings(): Promise<readonly Setting[]> {
    const response = await unary<SettingsResponse>((callback) =>
      this.#admin.settings({}, this.#metadata, this.#shortCall(), callback),
    );
    return response.settings;
  }

  /** Stops keeping log for a replica that is gone for good. */
  forgetReplica(database: string, replica: string): Promise<DatabaseStatus> {
    return unary((callback) =>
      this.#admin.forgetReplica({ database, replica, successor: '' }, this.#metadata, callback),
    );
  }

  /** Lets another user continue as a replica of this user. */
  async handOverReplica(database: string, replica: string, successor: string): Promise<void> {
    const request = { database, replica, successor };
    await unary((callback) => this.#admin.forgetReplica(request, this.#metadata, this.#shortCall(), callback));
  }

  /**
   * Creates a database from the bytes of a SQLite file, or fills an empty one.
   * @throws QuorateError COMMIT_IN_DOUBT if the complete file was sent but not answered; otherwise the node's error
   */
  async importDatabase(create: CreateDatabaseRequest, content: AsyncIterable<Uint8Array>): Promise<DatabaseStatus> {
    let stream: ReturnType<AdminClient['importDatabase']> | undefined;
    let isSent = false;
    const toError = (error: ServiceError) => (isSent ? writeError(error) : errorFromGrpc(error));
    const answer = unary<DatabaseStatus>(
      (callback) => {
        stream = this.#admin.importDatabase(this.#metadata, callback);
        return stream;
      },
      { toError },
    );
    let answered = false;
    const done = answer.then(
      () => undefined,
      () => undefined,
    );
    void done.then(() => {
      answered = true;
    });
    stream?.write({ message: { $case: 'create', value: create } });
    try {
      for await (const bytes of content) {
        // A server that rejects the import answers before everything is sent.
        if (answered || stream === undefined) {
          break;
        }
        const chunk = { content: Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength) };
        await Promise.race([writeMessage(stream, { message: { $case: 'chunk', value: chunk } }), done]);
      }
    } catch (error) {
      stream?.cancel();
      throw error;
    }
    isSent = true;
    stream?.end();
    return answer;
  }

  /** Exports a database as the bytes of a plain SQLite file. */
  async *exportDatabase(database: string): AsyncGenerator<Uint8Array> {
    const stream = this.#admin.exportDatabase({ database }, this.#metadata);
    try {
      for await (const chunk of stream) {
        yield (chunk as { content: Buffer }).content;
      }
    } catch (error) {
      throw errorFromGrpc(error as ServiceError);
    } finally {
      stream.cancel();
    }
  }

  /**
   * Runs statements as one transaction.
   * @throws QuorateError COMMIT_IN_DOUBT if a write got no answer; otherwise the node's error
   */
  async execute(
    database: string,
    statements: readonly Statement[],
    options: ExecuteOptions = {},
  ): Promise<ExecuteAnswer> {
    const request = {
      database,
      statements: statements.map(toWireStatement),
      waitForTxId: BigInt(options.waitFor?.txId ?? 0),
      waitForTerm: BigInt(options.waitFor?.term ?? 0),
      timeoutMs: options.timeoutMs ?? 0,
      acks: options.acks,
      idempotencyKey: options.key ?? '',
      keepResults: false,
      stopToken: options.stopToken,
      ...toWirePragmas(options.pragmas),
    };
    const response = await this.#execute(request, { signal: options.signal });
    const { results, txId, term, acks } = response;
    return { results: results.map(fromWireResult), txId: Number(txId), term: Number(term), acks };
  }

  /** Like `execute`, but returns the raw response. */
  async transact(
    database: string,
    statements: readonly Statement[],
    {
      acks,
      key,
      keepsResults = false,
      pragmas,
      signal,
      gone,
      user,
      lockTimeoutMs,
      integersAsReals,
      stopToken,
    }: ForwardOptions,
  ): Promise<ExecuteResponse> {
    const wire = statements.map(toWireStatement);
    const request = { database, statements: wire, waitForTxId: 0n, timeoutMs: 0, acks, keepResults: keepsResults };
    const keyed = { ...request, idempotencyKey: key ?? '', lockTimeoutMs, integersAsReals, stopToken };
    return await this.#execute({ ...keyed, ...toWirePragmas(pragmas) }, { user, signal, gone });
  }

  /** Passes on the read of a user. */
  async read(
    request: Omit<ExecuteRequest, 'acks' | 'idempotencyKey' | 'keepResults' | keyof ReturnType<typeof toWirePragmas>>,
    options: CallOptions,
  ): Promise<ExecuteResponse> {
    const withoutWrite = { acks: undefined, idempotencyKey: '', keepResults: false, ...toWirePragmas(undefined) };
    return await this.#execute({ ...request, ...withoutWrite }, options);
  }

  /** Metadata for the request of this user. */
  #forwarding(user: string | undefined): Metadata {
    return user ? withHeaders(this.#metadata, { [forwardedUserHeader]: user }) : this.#metadata;
  }

  #execute(request: ExecuteRequest, { user = '', signal, gone }: CallOptions): Promise<ExecuteResponse> {
    if (signal?.aborted && mayWrite(request)) {
      return Promise.reject(writeAbandonedError());
    }
    return inSpan(
      () => callSpan(QueryService.execute.path, request.database),
      (span) => {
        const start = (callback: ExecuteCallback) => {
          const sendAlone = () => {
            const plain = this.#forwarding(user);
            return this.#query.execute(
              request,
              span === undefined ? plain : withHeaders(plain, span.headers),
              callback,
            );
          };
          // A trace continues only through the headers of a call.
          return this.#sharesStream && span === undefined && !signal?.aborted && !gone?.aborted
            ? sendOnStream(this.#query, this.#metadata, { request, user, callback, sendAlone })
            : sendAlone();
        };
        const toError = (error: ServiceError) =>
          executeError(error, request, { isConnected: isConnected(this.#query) });
        return unary<ExecuteResponse>(start, { signal, gone, toError });
      },
    );
  }

  /** Opens an interactive transaction. @param user the user whose transaction this is; default: the user of this connection */
  openTransaction(user?: string): ReturnType<QueryClient['transaction']> {
    const headers = tracing()?.headers();
    const metadata = this.#forwarding(user);
    return this.#query.transaction(headers === undefined ? metadata : withHeaders(metadata, headers));
  }

  /** Outcome of a transaction: committed, waiting (in the log, not yet acknowledged) or absent. */
  async outcome(database: string, txId: number, term = 0): Promise<string> {
    const response = await unary<OutcomeResponse>((callback) =>
      this.#admin.outcome({ database, txId, term }, this.#metadata, this.#shortCall(), callback),
    );
    return response.outcome;
  }

  openExportTx(): ReturnType<ReplicationClient['exportTx']> {
    return this.#replication.exportTx(this.#metadata);
  }

  openReplicateTx(): ReturnType<ReplicationClient['replicateTx']> {
    return this.#replication.replicateTx(this.#metadata);
  }

  openReplicateSnapshot(): ReturnType<ReplicationClient['replicateSnapshot']> {
    return this.#replication.replicateSnapshot(this.#metadata);
  }

  openExportSnapshot(request: ExportSnapshotRequest): ReturnType<ReplicationClient['exportSnapshot']> {
    return this.#replication.exportSnapshot(request, this.#metadata);
  }

  /** Resolves when there is a connection, or when connecting has failed: the next call tells why. */
  async connected(): Promise<void> {
    const channel = this.#channel;
    for (;;) {
      const state = channel.getConnectivityState(true);
      if (state !== connectivityState.IDLE && state !== connectivityState.CONNECTING) {
        return;
      }
      await new Promise<void>((resolve) => channel.watchConnectivityState(state, Infinity, () => resolve()));
    }
  }

  [Symbol.dispose](): void {
    if (this.#pooled === undefined) {
      this.#channel.close();
    } else {
      this.#pooled.release();
    }
  }

  #groupCall(): { deadline: number } {
    return { deadline: this.#clock.nowMs() + groupCallMs };
  }

  #shortCall(): { deadline: number } {
    return { deadline: this.#clock.nowMs() + shortCallMs };
  }

  #useToken(token: string | undefined): void {
    if (token === undefined) {
      return;
    }
    // The message of @grpc/grpc-js for such a header would reveal the token.
    if (!/^[\x21-\x7e]+$/.test(token.trim())) {
      throw new QuorateError('INVALID_ARGUMENT', 'this is no token: it is empty, or has spaces or line breaks', {
        hint: 'Use only what "quorate token create" prints on standard output.',
      });
    }
    this.#metadata.set('authorization', `Bearer ${token.trim()}`);
  }
}
