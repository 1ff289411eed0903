import type { ServerDuplexStream } from '@grpc/grpc-js';
import { indirectReplicasToReport } from '../../database/interface.ts';
import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import type { InboundStream, ManagedDatabase } from '../../node/interface.ts';
import type {
  ExportSnapshotRequest,
  ExportSnapshotResponse,
  ExportTxRequest,
  ReplicateSnapshotRequest,
  ReplicateSnapshotResponse,
  ReplicateTxRequest,
  ReplicateTxResponse,
  ReplicationServer,
} from '../../proto/interface.ts';
import {
  type ChannelListener,
  type LagReport,
  newLagMeter,
  ReplicaSession,
  Seeding,
  type SnapshotProgress,
} from '../../replication/interface.ts';
import { authenticate, callerGone, failure, peerAddress, type RpcContext } from './rpc.ts';
import { LateSession, ServerChannel, serveStream } from './server-channel.ts';

type Channel = ServerChannel<ExportTxRequest, ReplicateTxResponse>;

/**
 * Receives transactions from an external replicator: this node speaks the protocol of a replica, and the caller relays its
 * messages.
 */
export function replicateTx(context: RpcContext): ReplicationServer['replicateTx'] {
  return (call) => {
    const channel: Channel = new ServerChannel(context, call, (replica) => ({ replica }));
    const begin = ({ message }: ReplicateTxRequest) => {
      if (message?.$case !== 'start') {
        throw outOfOrder();
      }
      const { database } = message.value;
      channel.require(database, 'admin');
      const managed = context.node.databases.get(database);
      const start = () => relayed(startSession(context, channel, managed, peerAddress(call)));
      return managed.idleSummary === undefined ? start() : managed.wake().then(start);
    };
    serveStream(call, channel, new LateSession(channel, begin));
  };
}

function outOfOrder(): QuorateError {
  const message = 'ReplicateTx must start with one "start" message, followed by messages of the upstream';
  return new QuorateError('PROTOCOL_ERROR', message);
}

/** Takes the messages of the upstream out of those of the caller. */
function relayed(session: ReplicaSession): ChannelListener<ReplicateTxRequest> {
  return {
    onMessage({ message }) {
      if (message?.$case !== 'upstream') {
        throw outOfOrder();
      }
      session.onMessage(message.value);
    },
    onDrain: () => session.onDrain(),
    onEnd: (error) => session.onEnd(error),
  };
}

function startSession(
  { node }: RpcContext,
  channel: Channel,
  managed: ManagedDatabase,
  address: string,
): ReplicaSession {
  const { name: database } = managed;
  let state: InboundStream['state'] = 'negotiating';
  const releaseStream = managed.acceptStream({
    address,
    get state() {
      return state;
    },
    get lag() {
      return session.lag.report();
    },
    stop: async (reason) => session.end(reason),
  });
  const session = new ReplicaSession({
    sink: managed.require().sink,
    // The caller replaces it with the name on the upstream.
    database,
    identity: managed.following.identity,
    runtime: node.runtime,
    limits: node.options.replicationLimits,
    indirectReplicas: indirectReplicasToReport(managed.require().gauges.knownReplicas()),
    onUpstreamPath: (path, versions) => managed.following.setUpstreamPath(path, versions),
    onStreaming: () => {
      state = 'streaming';
      const isLeft = (error: unknown) =>
        node.runtime.logger.warn({ database, error: String(error) }, 'could not remove a partly received snapshot');
      managed.require().inbox.discard().catch(isLeft);
    },
    onEnd: () => {
      releaseStream();
      managed.following.setUpstreamPath([]);
    },
  });
  session.start(channel).catch((error: unknown) => session.end(asQuorateError(error)));
  return session;
}

type SnapshotCall = ServerDuplexStream<ReplicateSnapshotRequest, ReplicateSnapshotResponse>;

/** Receives a snapshot from an external replicator: this node requests it like any replica, and the caller relays it. */
export function replicateSnapshot(context: RpcContext): ReplicationServer['replicateSnapshot'] {
  return (call) => {
    receiveSnapshot(context, call).then(
      () => call.end(),
      (error: unknown) => call.emit('error', failure(context, error)),
    );
  };
}

async function receiveSnapshot(context: RpcContext, call: SnapshotCall): Promise<void> {
  const messages = new CallMessages(call);
  const first = await messages.next();
  if (first?.$case !== 'start') {
    throw snapshotOutOfOrder();
  }
  const { database } = first.value;
  authenticate(context, call.metadata).require(database, 'admin');
  const managed = context.node.databases.get(database);
  await managed.use(() => new InboundSnapshot(context, call, messages, managed).run());
}

function snapshotOutOfOrder(): QuorateError {
  return new QuorateError(
    'PROTOCOL_ERROR',
    'ReplicateSnapshot must start with one "start" message, followed by messages of the upstream',
  );
}

/** Messages of a call, one at a time, with backpressure. */
class CallMessages {
  readonly #iterator: AsyncIterator<ReplicateSnapshotRequest>;
  readonly #broken = Promise.withResolvers<never>();

  constructor(call: SnapshotCall) {
    this.#iterator = call[Symbol.asyncIterator]() as AsyncIterator<ReplicateSnapshotRequest>;
    this.#broken.promise.catch(() => {});
    for (const event of ['cancelled', 'close']) {
      call.on(event, () => this.break(callerGone()));
    }
  }

  /** Returns undefined at the end. @throws QuorateError CANCELLED, and the error passed to `break` */
  async next(): Promise<ReplicateSnapshotRequest['message']> {
    const arrived = this.#iterator.next().catch((cause: unknown) => Promise.reject(callerGone(cause)));
    const { value, done } = await Promise.race([arrived, this.#broken.promise]);
    return done === true ? undefined : value.message;
  }

  /** Makes the current and all later reads fail. */
  break(reason: QuorateError): void {
    this.#broken.reject(reason);
  }
}

/** An incoming snapshot. */
class InboundSnapshot implements InboundStream {
  readonly #call: SnapshotCall;
  readonly #messages: CallMessages;
  readonly #managed: ManagedDatabase;
  readonly #seeding: Seeding;
  readonly #measure: () => LagReport;
  readonly #ended = Promise.withResolvers<void>();
  state: InboundStream['state'] = 'copying';

  constructor({ node }: RpcContext, call: SnapshotCall, messages: CallMessages, managed: ManagedDatabase) {
    this.#call = call;
    this.#messages = messages;
    this.#managed = managed;
    const { runtime, options } = node;
    const { sink, inbox } = managed.require();
    const lag = newLagMeter(runtime.clock, options.replicationLimits);
    this.#measure = () => lag.report();
    this.#seeding = new Seeding({
      inbox,
      // The caller replaces it with the name on the upstream.
      database: managed.name,
      identity: managed.following.identity,
      sink,
      runtime,
      lag,
      open: (request) => this.#carried(request),
      onInstalling: () => {
        this.state = 'installing';
      },
    });
  }

  get address(): string {
    return peerAddress(this.#call);
  }

  get lag(): LagReport {
    return this.#measure();
  }

  get snapshot(): SnapshotProgress | undefined {
    return this.#seeding.progress;
  }

  async stop(reason: QuorateError): Promise<void> {
    this.#messages.break(reason);
    await this.#ended.promise;
  }

  /** @throws QuorateError WRONG_ROLE, DIVERGED, DISK_FULL, PROTOCOL_ERROR …; the received part is kept, to resume later */
  async run(): Promise<void> {
    const release = this.#managed.acceptStream(this);
    try {
      await this.#seeding.run();
    } finally {
      release();
      this.#ended.resolve();
    }
  }

  async *#carried(replica: ExportSnapshotRequest): AsyncGenerator<ExportSnapshotResponse> {
    this.#call.write({ replica });
    for (let message = await this.#messages.next(); message !== undefined; message = await this.#messages.next()) {
      if (message.$case !== 'upstream') {
        throw snapshotOutOfOrder();
      }
      yield message.value;
    }
  }
}
