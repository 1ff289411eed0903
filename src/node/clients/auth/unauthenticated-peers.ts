import type { Socket } from 'node:net';
import type { Runtime, Timer } from '../../../runtime/interface.ts';
import { type ConnectionAddresses, connectionKey } from '../connections/connections.ts';
import { networkOf } from './login-limiter.ts';

/** Maximum number of unauthenticated connections to all ports of a node. */
export const maxUnauthenticatedPeers = 1_000;

/** Milliseconds in which an unauthenticated peer must complete its request. */
export const unauthenticatedTimeoutMs = 10_000;

/** Milliseconds for which a new connection is not closed in favour of newer ones from the same address. */
const gracePeriodMs = 2_000;

interface Peer {
  readonly key: string;
  readonly socket: Socket;
  readonly network: string;
  readonly sinceMs: number;
  readonly timer: Timer | undefined;
}

/**
 * Limits unauthenticated connections. Beyond the limit, a connection of the address with the most is closed, so that a single
 * address cannot lock out others.
 */
export class UnauthenticatedPeers {
  readonly #runtime: Runtime;
  readonly #limit: number;
  /** By connection, oldest first. */
  readonly #peers = new Map<string, Peer>();
  readonly #authenticated = new WeakSet<ConnectionAddresses>();
  #closedCount = 0;

  constructor(runtime: Runtime, limit: number) {
    this.#runtime = runtime;
    this.#limit = limit;
  }

  get size(): number {
    return this.#peers.size;
  }

  /** Connections closed since the start because of the limit or a timeout. */
  get closedCount(): number {
    return this.#closedCount;
  }

  /** Counts a new connection. @param timeoutMs time limit for authentication; default: none */
  add(socket: Socket, timeoutMs?: number): void {
    const peer: Peer = {
      key: connectionKey(socket),
      socket,
      network: networkOf(socket.remoteAddress ?? ''),
      sinceMs: this.#runtime.clock.monotonicMs(),
      timer: timeoutMs === undefined ? undefined : this.#runtime.timers.after(timeoutMs, () => this.#close(peer)),
    };
    this.#peers.set(peer.key, peer);
    socket.once('close', () => this.#forget(peer));
    if (this.#peers.size > this.#limit) {
      this.#evictOne();
    }
  }

  /** Marks a connection as authenticated, so that it no longer counts. */
  markAuthenticated(connection: ConnectionAddresses): void {
    if (!this.#authenticated.has(connection)) {
      this.#authenticated.add(connection);
      this.#forget(this.#peers.get(connectionKey(connection)));
    }
  }

  /**
   * Closes a connection of the network that has the most: its oldest if that is past the grace period, otherwise its newest. Connections
   * within the grace period may be about to authenticate.
   */
  #evictOne(): void {
    const networks = [...Map.groupBy(this.#peers.values(), ({ network }) => network).values()];
    const largestGroup = networks.reduce((one, other) => (other.length > one.length ? other : one));
    const graceCutoffMs = this.#runtime.clock.monotonicMs() - gracePeriodMs;
    this.#close(largestGroup.find(({ sinceMs }) => sinceMs < graceCutoffMs) ?? largestGroup.at(-1));
  }

  #close(peer: Peer | undefined): void {
    this.#closedCount += 1;
    this.#forget(peer);
    peer?.socket.destroy();
  }

  #forget(peer: Peer | undefined): void {
    peer?.timer?.cancel();
    if (peer !== undefined && this.#peers.get(peer.key) === peer) {
      this.#peers.delete(peer.key);
    }
  }
}
