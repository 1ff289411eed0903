/**
 * Limits the direct connections of a node. A direct connection is a socket between a replica and the writer thread of its primary, which
 * bypasses gRPC to shorten the wait for acknowledgements. The primary offers it; a database is "busy" while it logs many transactions.
 */
import type { Clock } from '../../runtime/interface.ts';

/** Maximum number of direct connections from the databases of one node. Each costs a TLS handshake, a socket and its buffers. */
export const maxDirectConnections = 32;

/** A database that is not busy gets an offer only while the node has fewer connections than this. */
export const maxConnectionsWhenNotBusy = 4;

/** A connection that has carried no record for this long, in milliseconds, is evicted when a busy database needs its slot. */
const evictAfterUnusedMs = 10_000;

/** A direct connection, or an offer of one. */
export interface BudgetedConnection {
  readonly hasEnded: boolean;
  /** When its database last wrote, by the monotonic clock. */
  readonly usedAtMs: number;
  end(): void;
}

/** Decides which databases of a node get a direct connection. */
export class DirectConnectionBudget {
  readonly #clock: Clock;
  readonly #connections = new Set<BudgetedConnection>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Returns whether the connection may be offered. It then counts until it has ended. */
  admit(connection: BudgetedConnection, { isBusy }: { readonly isBusy: boolean }): boolean {
    const evictionCutoffMs = this.#clock.monotonicMs() - evictAfterUnusedMs;
    for (const existing of this.#connections) {
      if (isBusy && this.#connections.size >= maxDirectConnections && existing.usedAtMs <= evictionCutoffMs) {
        existing.end();
      }
      if (existing.hasEnded) {
        this.#connections.delete(existing);
      }
    }
    const hasRoom = this.#connections.size < (isBusy ? maxDirectConnections : maxConnectionsWhenNotBusy);
    if (hasRoom) {
      this.#connections.add(connection);
    }
    return hasRoom;
  }
}
