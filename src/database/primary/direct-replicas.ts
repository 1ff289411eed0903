/**
 * The fast path of synchronous replication: a socket between the writer's thread and a replica, which spares a commit the detour through
 * the node's thread. Only an authenticated replica may acknowledge (I3), so it must send a secret from the invitation that it got over
 * gRPC. If the socket fails, gRPC resends the records.
 */
import { timingSafeEqual } from 'node:crypto';
import net, { type AddressInfo, type Socket } from 'node:net';
import tls from 'node:tls';
import { QuorateError } from '../../errors/interface.ts';
import { decodeRecord } from '../../log/interface.ts';
import { type Runtime, Schedule } from '../../runtime/interface.ts';
import {
  type DirectCertificate,
  type DirectInvitation,
  type DirectPort,
  DirectPositions,
  type DirectRequest,
  decodeDirectAck,
  encodeDirectRecords,
  type FrameChannel,
  type FrameListener,
  maxDirectRecordBytes,
  type OpenDirectPort,
  SocketFrames,
  secretHalfBytes,
} from '../export/direct-frames.ts';
import type { SharedPositions } from '../writer/shared-positions.ts';
import type { RecordTrace } from '../writer/write-trace.ts';
import type { AckTarget } from './acks.ts';

/** Maximum number of connections to one port that have not authenticated yet; further ones are refused. */
const maxUnauthenticated = 8;

/** How long a port is open for a replica, in milliseconds. */
const offerTimeoutMs = 5_000;

/** Idle time before TCP keep-alive probes begin, in milliseconds. Some firewalls drop connections without traffic. */
const keepAliveMs = 10_000;

export const openDirectPort: OpenDirectPort = async ({ host, port, certificate }, accept) => {
  const options = { noDelay: true, keepAlive: true, keepAliveInitialDelay: keepAliveMs };
  const connected = (socket: Socket) => void new SocketFrames(socket, secretHalfBytes, accept);
  const server =
    certificate === undefined
      ? net.createServer(options, connected)
      : tls.createServer({ ...options, ...tlsOptions(certificate) }, connected);
  server.maxConnections = maxUnauthenticated;
  await new Promise<void>((resolve, reject) => {
    server.on('error', reject);
    server.listen(port, host, resolve);
  });
  return { port: (server.address() as AddressInfo).port, close: () => server.close() };
};

function tlsOptions({ cert, key, ca }: DirectCertificate): tls.TlsOptions {
  const pair = { cert: Buffer.from(cert), key: Buffer.from(key), handshakeTimeout: offerTimeoutMs };
  return ca === undefined ? pair : { ...pair, ca: Buffer.from(ca), requestCert: true, rejectUnauthorized: true };
}

/** How long to wait for an acknowledgement before gRPC sends the records again, in milliseconds. */
const ackTimeoutMs = 500;

/** How often connections are checked while records are sent, in milliseconds. */
const staleCheckIntervalMs = 50;

/** Maximum number of connections and open ports. The node uses one at a time. */
const maxLinks = 8;

interface DirectReplicasOptions {
  readonly runtime: Pick<Runtime, 'clock' | 'timers' | 'random'>;
  readonly positions: SharedPositions;
  /** Absent if this thread cannot open ports. */
  readonly openPort?: OpenDirectPort | undefined;
  readonly onAcknowledged: () => void;
  /** Called when an acknowledgement will not arrive: the node's thread then takes care of the records. */
  readonly onLinkLost: () => void;
}

/**
 * Replicas that are connected to the writer's own thread. The records that clients wait for reach them without the node's thread, and so
 * do their acknowledgements. Everything else is sent over gRPC.
 */
export class DirectReplicas {
  readonly #options: DirectReplicasOptions;
  readonly #links = new Set<DirectLink>();
  readonly #schedule: Schedule;

  constructor(options: DirectReplicasOptions) {
    this.#options = options;
    this.#schedule = new Schedule(options.runtime.timers);
  }

  /** Opens a port for a replica. @throws if that is impossible */
  async inviteReplica({ address, positions }: DirectRequest): Promise<DirectInvitation> {
    const { openPort, runtime } = this.#options;
    this.#closeStaleLinks();
    if (openPort === undefined || this.#links.size >= maxLinks) {
      throw new QuorateError('OVERLOADED', 'this thread opens no port for another replica');
    }
    const secret = runtime.random.bytes(2 * secretHalfBytes);
    const link = new DirectLink(new DirectPositions(positions), secret, this.#options, () => this.#links.delete(link));
    this.#links.add(link);
    try {
      const port = await openPort(address, (channel) => link.accept(channel));
      link.setPort(port);
      runtime.timers.after(offerTimeoutMs, () => link.expireOffer());
      return { port: port.port, secret };
    } catch (error) {
      link.end();
      throw error;
    }
  }

  /**
   * Sends new records to the replicas that have everything before them.
   * @returns whether there is one, and its acknowledgement is enough
   */
  send(records: Uint8Array, { durable, applied }: AckTarget, traces: readonly RecordTrace[]): boolean {
    if (this.#links.size === 0 || durable.count !== 1 || applied.count > 0 || records.length > maxDirectRecordBytes) {
      return false;
    }
    // `within` sets a timer unless one with the same name, here 'tidy', is already pending.
    this.#schedule.within(staleCheckIntervalMs, () => this.#closeStaleLinks(), 'tidy');
    const firstTxId = decodeRecord(records).txId;
    const ready = [...this.#links].filter((link) => link.canSendWithoutGap(firstTxId));
    if (ready.length === 0) {
      return false;
    }
    const { positions } = this.#options;
    const commitTxId = positions.get('commit');
    const content = encodeDirectRecords({ commitTxId, traces, records });
    for (const link of ready) {
      link.send(content, { txId: durable.txId, bytes: positions.get('tipBytes') + records.length, commitTxId });
    }
    return true;
  }

  /** Closes the connections that the node has given up, and those whose acknowledgement is overdue. */
  #closeStaleLinks(): void {
    for (const link of this.#links) {
      if (link.positions.hasEnded || link.unacknowledgedMs >= ackTimeoutMs) {
        link.end();
      }
    }
    if ([...this.#links].some(({ isAwaitingAck }) => isAwaitingAck)) {
      this.#schedule.within(staleCheckIntervalMs, () => this.#closeStaleLinks(), 'tidy');
    }
  }

  /** The last record that one of these replicas has on disk; 0 if there is none. */
  get durableTxId(): number {
    let latest = 0;
    for (const { positions } of this.#links) {
      latest = positions.isOpen ? Math.max(latest, positions.get('durable')) : latest;
    }
    return latest;
  }

  /** Whether one of these replicas is expected to acknowledge a record soon. */
  expectsAckFor(txId: number): boolean {
    return [...this.#links].some(({ positions }) => positions.isOpen && positions.get('sent') >= txId);
  }

  /** Ends all connections. Their unacknowledged records are sent again over gRPC. */
  close(): void {
    this.#schedule.cancel('tidy');
    for (const link of this.#links) {
      link.end();
    }
  }
}

/** The end of the records that were sent. */
interface SentPosition {
  readonly txId: number;
  readonly bytes: number;
  readonly commitTxId: number;
}

/** The connection to one replica, from the moment its port is opened. */
class DirectLink {
  readonly positions: DirectPositions;
  readonly #secret: Uint8Array;
  readonly #options: DirectReplicasOptions;
  readonly #onEnd: () => void;
  readonly #unauthenticatedChannels = new Set<FrameChannel>();
  #port: DirectPort | undefined;
  #channel: FrameChannel | undefined;
  /** When the oldest record without an acknowledgement was sent, by the monotonic clock. */
  #waitingSinceMs: number | undefined;
  #hasEnded = false;

  constructor(positions: DirectPositions, secret: Uint8Array, options: DirectReplicasOptions, onEnd: () => void) {
    this.positions = positions;
    this.#secret = secret;
    this.#options = options;
    this.#onEnd = onEnd;
  }

  setPort(port: DirectPort): void {
    if (this.#hasEnded) {
      port.close();
      throw new QuorateError('CANCELLED', 'the database has changed its role');
    }
    this.#port = port;
  }

  accept(channel: FrameChannel): FrameListener {
    this.#unauthenticatedChannels.add(channel);
    return {
      onFrame: (content) =>
        channel === this.#channel ? this.#acknowledge(content) : this.#authenticate(channel, content),
      onEnd: () => {
        this.#unauthenticatedChannels.delete(channel);
        if (channel === this.#channel) {
          this.end();
        }
      },
    };
  }

  /** Accepts the connection whose first frame is the first half of the secret, and answers with the second half. */
  #authenticate(channel: FrameChannel, proof: Uint8Array): void {
    const expected = this.#secret.subarray(0, secretHalfBytes);
    const isReplica = proof.length === secretHalfBytes && timingSafeEqual(proof, expected);
    if (!isReplica || this.#channel !== undefined || !this.positions.open()) {
      channel.end();
      return;
    }
    this.#unauthenticatedChannels.delete(channel);
    this.#channel = channel;
    this.#closePort();
    channel.send(this.#secret.subarray(secretHalfBytes));
  }

  #closePort(): void {
    this.#port?.close();
    this.#port = undefined;
    for (const channel of this.#unauthenticatedChannels) {
      channel.end();
    }
  }

  /** Handles an acknowledgement. @throws QuorateError PROTOCOL_ERROR for a record that was not sent here */
  #acknowledge(content: Uint8Array): void {
    const txId = decodeDirectAck(content);
    const sentTxId = this.positions.get('sent');
    if (!this.positions.isOpen) {
      this.end();
      return;
    }
    if (txId > sentTxId) {
      throw new QuorateError('PROTOCOL_ERROR', `transaction ${txId} was acknowledged, but only ${sentTxId} was sent`);
    }
    if (txId > this.positions.get('durable')) {
      this.positions.set('durable', txId);
      this.#waitingSinceMs = txId === sentTxId ? undefined : this.#options.runtime.clock.monotonicMs();
      this.#options.onAcknowledged();
    }
  }

  /** Whether a record can be sent without a gap: the one before it was sent on this connection, or acknowledged over gRPC. */
  canSendWithoutGap(txId: number): boolean {
    const { positions } = this;
    return positions.isOpen && (positions.get('sent') === txId - 1 || positions.get('confirmed') >= txId - 1);
  }

  /** Sends a frame with records. The positions are stored first, because the replica may also acknowledge the records over gRPC. */
  send(content: Uint8Array, { txId, bytes, commitTxId }: SentPosition): void {
    this.positions.set('sentBytes', bytes);
    this.positions.set('sentCommit', commitTxId);
    this.positions.set('sent', txId);
    this.#waitingSinceMs ??= this.#options.runtime.clock.monotonicMs();
    this.#channel?.send(content);
  }

  /** Whether the replica has not acknowledged all that it was sent. */
  get isAwaitingAck(): boolean {
    return this.#waitingSinceMs !== undefined;
  }

  /** How long the replica has owed an acknowledgement without sending any, in milliseconds. */
  get unacknowledgedMs(): number {
    const sinceMs = this.#waitingSinceMs;
    return sinceMs === undefined ? 0 : this.#options.runtime.clock.monotonicMs() - sinceMs;
  }

  /** Ends the offer if nobody has accepted it. */
  expireOffer(): void {
    if (this.#channel === undefined) {
      this.end();
    }
  }

  end(): void {
    if (!this.#hasEnded) {
      this.#hasEnded = true;
      this.positions.end();
      this.#closePort();
      this.#channel?.end();
      this.#onEnd();
      if (this.isAwaitingAck) {
        this.#options.onLinkLost();
      }
    }
  }
}
