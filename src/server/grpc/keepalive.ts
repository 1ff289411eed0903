/**
 * Closes the connections of peers that no longer answer pings. The keepalive of gRPC cannot make an exception for a replica, whose thread
 * answers nothing while it applies a long transaction.
 */
import type { Http2Session } from 'node:http2';
import type { ConnectionAddresses } from '../../node/interface.ts';
import { type Runtime, Schedule } from '../../runtime/interface.ts';

/** Time from the answer to a ping until the next ping, and the time limit for an answer, in milliseconds. */
export const pingIntervalMs = 20_000;
export const pingTimeoutMs = 10_000;

interface Exemption {
  readonly peer: ConnectionAddresses;
  readonly mayBeBusy: () => boolean;
}

/** See the top of this file. */
export class Keepalive {
  readonly #timers: Runtime['timers'];
  readonly #exemptions = new Set<Exemption>();

  constructor(timers: Runtime['timers']) {
    this.#timers = timers;
  }

  /** Keeps the connection of a silent peer while `mayBeBusy` returns true. Returns a function that ends the exemption. */
  exempt(peer: ConnectionAddresses, mayBeBusy: () => boolean): () => void {
    const exemption = { peer, mayBeBusy };
    this.#exemptions.add(exemption);
    return () => this.#exemptions.delete(exemption);
  }

  /** Pings a connection until it is closed. */
  watch(session: Http2Session): void {
    const { remoteAddress, remotePort } = session.socket;
    const schedule = new Schedule(this.#timers);
    const onSilence = () => {
      if (this.isExempt({ remoteAddress, remotePort })) {
        schedule.after(pingTimeoutMs, onSilence);
      } else {
        session.destroy();
      }
    };
    const ping = () => {
      if (!session.destroyed) {
        schedule.after(pingTimeoutMs, onSilence);
        session.ping((error) => (error ? session.destroy() : schedule.after(pingIntervalMs, ping)));
      }
    };
    schedule.after(pingIntervalMs, ping);
    session.once('close', () => schedule[Symbol.dispose]());
  }

  /** Whether a peer may be silent at present. */
  isExempt({ remoteAddress, remotePort }: ConnectionAddresses): boolean {
    return this.#exemptions
      .values()
      .some(
        ({ peer, mayBeBusy }) => peer.remoteAddress === remoteAddress && peer.remotePort === remotePort && mayBeBusy(),
      );
  }
}
