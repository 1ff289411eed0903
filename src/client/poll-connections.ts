import { Agent as HttpAgent } from 'node:http';
import { Agent as HttpsAgent } from 'node:https';
import type { Socket } from 'node:net';
import { QuorateError } from '../errors/interface.ts';
import { Slots, type Timers } from '../runtime/interface.ts';
import { type JsonRequest, requestJson } from './http-json.ts';

/** Number of connections that are opened without delay. */
const baseConnections = 2;

/** How long a poll waits for one of them before it opens another. The limit keeps slow polls of one database from holding up others. */
export const growthDelayMs = 100;

/** Maximum number of connections. Further polls wait, within their time limit. */
const maxConnections = 16;

/**
 * The pool of HTTP connections for polls to one node. The polls of many clients come in bursts. To save TLS handshakes, a short burst
 * shares the open connections, and each connection stays open until it has been idle for `idleTimeoutMs`.
 */
export class PollConnections {
  readonly #agent: HttpAgent;
  readonly #timers: Timers;
  readonly #slots = new Slots(baseConnections);
  #isClosed = false;

  constructor(url: string, idleTimeoutMs: number, timers: Timers) {
    const Agent = url.startsWith('https:') ? HttpsAgent : HttpAgent;
    this.#agent = new Agent({ keepAlive: true, maxSockets: maxConnections, timeout: idleTimeoutMs });
    this.#timers = timers;
  }

  /** @throws QuorateError CANCELLED if the pool is closed; otherwise as `requestJson` does */
  async request(request: Omit<JsonRequest, 'agent'>): Promise<unknown> {
    const mustWait = this.#slots.isFull && this.#freeSockets().length === 0;
    using _slot = mustWait ? await this.#awaitSlot() : this.#slots.tryAcquire();
    if (this.#isClosed) {
      throw new QuorateError('CANCELLED', 'the client was closed');
    }
    return await requestJson({ ...request, agent: this.#agent });
  }

  /** Returns undefined if no slot is released within `growthDelayMs`. */
  async #awaitSlot(): Promise<Disposable | undefined> {
    const timeout = new AbortController();
    const timer = this.#timers.after(growthDelayMs, () => timeout.abort());
    const slot = await this.#slots.acquire(timeout.signal).catch(() => undefined);
    timer.cancel();
    return slot;
  }

  #freeSockets(): Socket[] {
    return Object.values(this.#agent.freeSockets).flatMap((sockets) => sockets ?? []);
  }

  /** Closes each connection when its poll has ended. */
  close(): void {
    this.#isClosed = true;
    this.#agent.maxFreeSockets = 0;
    for (const socket of this.#freeSockets()) {
      socket.destroy();
    }
  }
}
