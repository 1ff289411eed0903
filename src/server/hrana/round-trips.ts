import type { WebSocket } from 'ws';
import type { Timers } from '../../runtime/interface.ts';

/** Milliseconds after which a request goes on without the pong. */
const maxRoundTripMs = 2_000;

/** Finds out when all messages have arrived that a client has sent so far: its pong follows them. */
export class RoundTrips {
  readonly #client: WebSocket;
  readonly #timers: Timers;
  /** By the number in their ping. There is at most one for each stream. */
  readonly #waiting = new Map<number, () => void>();
  #lastNumber = 0;

  constructor(client: WebSocket, timers: Timers) {
    this.#client = client;
    this.#timers = timers;
    client.on('pong', (data) => this.#endUpTo(Number(String(data))));
    client.once('close', () => this.#endUpTo(this.#lastNumber));
  }

  /** Resolves when the client has answered a new ping. */
  next(): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#lastNumber += 1;
    const number = this.#lastNumber;
    const timer = this.#timers.after(maxRoundTripMs, () => this.#endUpTo(number));
    this.#waiting.set(number, resolve);
    this.#client.ping(String(number));
    return promise.finally(() => timer.cancel());
  }

  /** A client may answer only the latest of several pings: https://www.rfc-editor.org/rfc/rfc6455#section-5.5.3 */
  #endUpTo(last: number): void {
    for (const [number, resolve] of this.#waiting) {
      if (number <= last) {
        this.#waiting.delete(number);
        resolve();
      }
    }
  }
}
