import { QuorateError } from '../../../errors/interface.ts';
import { exceedsShare, type Runtime, Schedule } from '../../../runtime/interface.ts';
import type { NodeLimits } from '../../basics/settings/node-options.ts';
import { type ConnectionAddresses, Connections } from './connections.ts';

/** Interval of the checks, in milliseconds. */
const checkIntervalMs = 250;

/** Milliseconds without reading after which a peer may be disconnected to free memory. */
const stallThresholdMs = 2_000;

/** Responses up to this size in bytes are always allowed, so that errors arrive. */
const maxSmallResponseBytes = 64 * 1024;

/** Minimum bytes that count as reading; pings may flow even if the peer reads nothing. */
const minReadBytes = 4 * 1024;

/** A receiver of responses. */
export interface Peer {
  /** Whose limit applies: a user, or an address before login. */
  readonly owner: string;
  /** Bytes sent so far, which grow as the peer reads. Absent for data that waits until the peer asks for it, which has no time limit. */
  readonly sentBytes?: () => number;
  /** Whether the peer has a known reason not to read, which suspends the time limit. The limits of memory still apply. */
  readonly mayBeBusy?: () => boolean;
  readonly disconnect: () => void;
}

interface UnreadResponse {
  readonly peer: Peer;
  readonly bytes: number;
  /** The value of `Peer.sentBytes` when the peer last made progress. */
  sentBytesAtProgress: number | undefined;
  /** Time of the last progress, by the monotonic clock. */
  progressAtMs: number;
}

type UnreadLimits = Pick<NodeLimits, 'unreadTimeoutMs' | 'maxUserUnreadBytes' | 'maxUnreadBytes'>;

interface UnreadUsage {
  readonly bytes: number;
  /** Bytes of the owner with the most. */
  readonly largestOwnerBytes: number;
  /** Peers disconnected since the start. */
  readonly disconnected: number;
}

/**
 * Tracks responses that were sent but not read, because they occupy the server's memory. A peer that does not read is
 * disconnected after a while, and an owner with too much unread data gets nothing more.
 */
export class UnreadAnswers {
  readonly connections: Connections;
  readonly #runtime: Runtime;
  readonly #limits: UnreadLimits;
  readonly #unread = new Set<UnreadResponse>();
  readonly #bytesByOwner = new Map<string, number>();
  readonly #owners = new WeakMap<object, string>();
  #totalBytes = 0;
  #disconnectedCount = 0;
  readonly #schedule: Schedule;

  constructor(runtime: Runtime, limits: UnreadLimits) {
    this.#runtime = runtime;
    this.#limits = limits;
    this.connections = new Connections(runtime.clock);
    this.#schedule = new Schedule(runtime.timers);
  }

  usage(): UnreadUsage {
    const mostBytes = [...this.#bytesByOwner.values()].reduce((most, bytes) => Math.max(most, bytes), 0);
    return { bytes: this.#totalBytes, largestOwnerBytes: mostBytes, disconnected: this.#disconnectedCount };
  }

  /** Records the owner of a request; any object can represent the request. */
  setOwner(request: object, owner: string): void {
    this.#owners.set(request, owner);
  }

  ownerOf(request: object): string | undefined {
    return this.#owners.get(request);
  }

  /** Returns the peer of a connection. */
  peerOf(owner: string, ends: ConnectionAddresses): Peer {
    const { remoteAddress, remotePort, localAddress, localPort } = ends;
    // Copied, because a closed connection no longer has its addresses.
    const connection = { remoteAddress, remotePort, localAddress, localPort };
    return {
      owner,
      sentBytes: () => this.connections.sentBytes(connection),
      disconnect: () => this.connections.disconnect(connection),
    };
  }

  /** Called before work with a possibly large response. @throws QuorateError OVERLOADED */
  admit(owner: string): void {
    if (this.#isOverLimit(owner)) {
      throw new QuorateError(
        'OVERLOADED',
        `${this.#bytesByOwner.get(owner) ?? 0} bytes of earlier responses are still unread`,
        {
          hint: 'Read them or close their connections; see max-user-unread-bytes.',
        },
      );
    }
  }

  /** Counts data sent to a peer until the returned function is called. Disconnects a peer that already has too much. */
  trackResponse(peer: Peer, bytes: number): () => void {
    if (bytes === 0) {
      return () => {};
    }
    if (bytes > maxSmallResponseBytes && this.#isOverLimit(peer.owner)) {
      this.#evictStalled();
      if (this.#isOverLimit(peer.owner)) {
        this.#disconnect(peer, 'too much unread data');
        return () => {};
      }
    }
    const unread: UnreadResponse = {
      peer,
      bytes,
      sentBytesAtProgress: undefined,
      progressAtMs: this.#runtime.clock.monotonicMs(),
    };
    this.#unread.add(unread);
    this.#addBytes(peer.owner, bytes);
    this.#schedule.every(checkIntervalMs, () => this.#checkProgress());
    return () => this.#remove(unread);
  }

  /** Removes all data of a closed peer. */
  forget(peer: Peer): void {
    for (const unread of this.#unread) {
      if (unread.peer === peer) {
        this.#remove(unread);
      }
    }
  }

  /** Whether an owner has reached its limit, or is one of the largest while the total limit is reached. */
  #isOverLimit(owner: string): boolean {
    const { maxUserUnreadBytes, maxUnreadBytes } = this.#limits;
    return (
      (this.#bytesByOwner.get(owner) ?? 0) >= maxUserUnreadBytes ||
      exceedsShare(owner, this.#bytesByOwner, this.#totalBytes, maxUnreadBytes)
    );
  }

  #addBytes(owner: string, bytes: number): void {
    this.#totalBytes += bytes;
    const ownerBytes = (this.#bytesByOwner.get(owner) ?? 0) + bytes;
    if (ownerBytes > 0) {
      this.#bytesByOwner.set(owner, ownerBytes);
    } else {
      this.#bytesByOwner.delete(owner);
    }
  }

  #remove(unread: UnreadResponse): void {
    if (this.#unread.delete(unread)) {
      this.#addBytes(unread.peer.owner, -unread.bytes);
    }
  }

  /** Returns whether there is still something to check. */
  #checkProgress(): boolean {
    const nowMs = this.#runtime.clock.monotonicMs();
    for (const unread of this.#unread) {
      const sentBytes = unread.peer.sentBytes?.();
      if (sentBytes !== undefined && sentBytes - (unread.sentBytesAtProgress ?? sentBytes) >= minReadBytes) {
        unread.progressAtMs = nowMs;
        unread.sentBytesAtProgress = sentBytes;
      }
      unread.sentBytesAtProgress ??= sentBytes;
      const isOverdue = sentBytes !== undefined && nowMs - unread.progressAtMs >= this.#limits.unreadTimeoutMs;
      if (isOverdue && !unread.peer.mayBeBusy?.()) {
        this.#disconnect(unread.peer, 'the client does not read its responses');
      }
    }
    this.#evictStalled();
    return this.#unread.size > 0;
  }

  /** Disconnects the peers that have been stalled the longest, as long as their owners have too much unread data. */
  #evictStalled(): void {
    if (![...this.#bytesByOwner.keys()].some((owner) => this.#isOverLimit(owner))) {
      return;
    }
    const stalledBeforeMs = this.#runtime.clock.monotonicMs() - stallThresholdMs;
    const stalled = [...this.#unread]
      .filter(({ progressAtMs }) => progressAtMs <= stalledBeforeMs)
      .sort((a, b) => a.progressAtMs - b.progressAtMs);
    for (const unread of stalled) {
      if (this.#unread.has(unread) && this.#isOverLimit(unread.peer.owner)) {
        this.#disconnect(unread.peer, 'too much unread data');
      }
    }
  }

  #disconnect(peer: Peer, reason: string): void {
    this.#disconnectedCount += 1;
    this.forget(peer);
    this.#runtime.logger.info({ peer: peer.owner, reason }, 'closed a connection');
    peer.disconnect();
  }
}
