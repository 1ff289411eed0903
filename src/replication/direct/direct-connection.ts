/**
 * The replica's side of a direct connection: a socket to the writer thread of its upstream that bypasses gRPC, so that writes are
 * acknowledged sooner. The upstream offers a port and a secret over gRPC, and each side proves its identity with one half of that secret.
 */
import { timingSafeEqual } from 'node:crypto';
import net from 'node:net';
import tls from 'node:tls';
import {
  decodeDirectRecords,
  encodeDirectAck,
  type FrameChannel,
  type FrameListener,
  maxFrameContentBytes,
  SocketFrames,
  secretHalfBytes,
  type Upstream,
} from '../../database/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import { splitRecords } from '../../log/interface.ts';
import type { DirectOffer } from '../../proto/interface.ts';
import { type ConnectionSecurity, socketSecurity } from '../../tls/interface.ts';

/** Time limit for connecting, in milliseconds. The upstream does not keep the port open for longer. */
const connectTimeoutMs = 5_000;

/** Connects to the port of an offer. @throws QuorateError INVALID_ARGUMENT, TLS_FAILED, IO_ERROR */
export function connectDirectly(
  { host }: Pick<Upstream, 'host'>,
  { port }: Pick<DirectOffer, 'port'>,
  security: ConnectionSecurity | undefined,
  listener: FrameListener,
): FrameChannel {
  const tlsOptions = socketSecurity(host, security);
  const address = { host, port, noDelay: true, keepAlive: true };
  const socket = tlsOptions === undefined ? net.connect(address) : tls.connect({ ...address, ...tlsOptions });
  socket.setNoDelay(true);
  socket.setTimeout(connectTimeoutMs, () => socket.destroy());
  socket.once(tlsOptions === undefined ? 'connect' : 'secureConnect', () => socket.setTimeout(0));
  return new SocketFrames(socket, maxFrameContentBytes, () => listener);
}

interface DirectConnectionOptions {
  readonly offer: DirectOffer;
  readonly connect: (listener: FrameListener) => FrameChannel;
  /** Handles received records and returns the number of the last one. Throws to end the connection. */
  readonly onRecords: (records: ReturnType<typeof decodeDirectRecords>) => number;
  /** Called when the connection ends, if the upstream had authenticated itself on it. */
  readonly onEnd: () => void;
}

/**
 * A replica's direct connection to the writer of its upstream. It only carries records that clients wait for, and their
 * acknowledgements. When it ends, gRPC sends again what was not acknowledged.
 */
export class DirectConnection {
  readonly #channel: FrameChannel;
  readonly #options: DirectConnectionOptions;
  #isAuthenticated = false;
  #hasEnded = false;
  /** The last record that has arrived here, and the last one that was acknowledged here. */
  #receivedTxId = 0;
  #acknowledgedTxId = 0;

  constructor(options: DirectConnectionOptions) {
    this.#options = options;
    this.#channel = options.connect({
      onFrame: (content) => (this.#isAuthenticated ? this.#receive(content) : this.#authenticateUpstream(content)),
      onEnd: () => {
        this.#hasEnded = true;
        if (this.#isAuthenticated) {
          options.onEnd();
        }
      },
    });
    this.#channel.send(options.offer.secret.subarray(0, secretHalfBytes));
  }

  /** Authenticates the upstream: only it knows the second half of the secret. */
  #authenticateUpstream(proof: Uint8Array): void {
    const expected = this.#options.offer.secret.subarray(secretHalfBytes);
    if (proof.length !== expected.length || !timingSafeEqual(proof, expected)) {
      throw new QuorateError('UNAUTHENTICATED', 'the port belongs to another program than the upstream');
    }
    this.#isAuthenticated = true;
  }

  #receive(content: Uint8Array): void {
    this.#receivedTxId = this.#options.onRecords(decodeDirectRecords(content));
  }

  /** Acknowledges records that have arrived here. Returns the last one; 0 if the upstream must learn everything over gRPC. */
  acknowledge(durableTxId: number): number {
    const txId = Math.min(durableTxId, this.#receivedTxId);
    if (this.#hasEnded) {
      return 0;
    }
    if (txId > this.#acknowledgedTxId) {
      this.#acknowledgedTxId = txId;
      this.#channel.send(encodeDirectAck(txId));
    }
    return this.#acknowledgedTxId;
  }

  end(): void {
    this.#channel.end();
  }
}

/** Deduplicates the records that a replica receives over gRPC and over its direct connection, so that each is logged once, in order. */
export class RecordDeduplicator {
  lastTxId: number;

  constructor(lastTxId: number) {
    this.lastTxId = lastTxId;
  }

  /**
   * Returns those of some consecutive records that were not received before; undefined if there are none.
   * @throws QuorateError PROTOCOL_ERROR when they are malformed, or others are missing before them
   */
  filterNew(records: Uint8Array): Uint8Array | undefined {
    const range = { afterTxId: this.lastTxId, throughTxId: Number.POSITIVE_INFINITY, pieceBytes: records.length };
    for (const { bytes, firstTxId, lastTxId } of splitRecords(records, range)) {
      if (firstTxId !== this.lastTxId + 1) {
        throw new QuorateError('PROTOCOL_ERROR', `received transaction ${firstTxId} after ${this.lastTxId}`);
      }
      this.lastTxId = lastTxId;
      return bytes;
    }
    return undefined;
  }
}
