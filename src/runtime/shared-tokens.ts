import { asQuorateError, type QuorateError } from '../errors/interface.ts';
import { BoundedCache } from './bounded-cache.ts';
import type { Clock } from './types.ts';

/** Fraction of its lifetime after which a token is renewed, so that it does not expire during a request. */
const renewAfter = 0.9;

/** Maximum number of cached logins. The oldest are dropped. */
const maxLogins = 1_000;

export interface IssuedToken {
  readonly token: string;
  /** Milliseconds since 1970. */
  readonly expiresAtMs: number;
}

interface Kept {
  readonly outcome: Promise<string>;
  token: string | undefined;
  /** When the next login is allowed, on the monotonic clock. */
  untilMs: number;
}

/**
 * Caches login tokens. Callers with the same key share a login, even while it is running. After a refused login, the next one has
 * to wait, because servers limit failed logins.
 */
export class SharedTokens {
  readonly #clock: Clock;
  readonly #refusedRetryMs: number;
  readonly #kept = new BoundedCache<string, Kept>(maxLogins);

  /** @param refusedRetryMs delay after a refused login, in milliseconds */
  constructor(clock: Clock, refusedRetryMs: number) {
    this.#clock = clock;
    this.#refusedRetryMs = refusedRetryMs;
  }

  /**
   * @param key identifies server, user and password
   * @throws what `logIn` throws
   */
  get(key: string, logIn: () => Promise<IssuedToken>): Promise<string> {
    const known = this.#kept.get(key);
    if (known !== undefined && this.#clock.monotonicMs() < known.untilMs) {
      return known.outcome;
    }
    const { promise: outcome, resolve, reject } = Promise.withResolvers<string>();
    const kept: Kept = { outcome, token: undefined, untilMs: Infinity };
    this.#kept.setNewest(key, kept);
    this.#logIn(logIn, kept).then(resolve, reject);
    return outcome;
  }

  /** Drops a token that the server has refused. */
  refused(key: string, token: string): void {
    // Several connections may report the same token after it was replaced.
    if (this.#kept.get(key)?.token === token) {
      this.#kept.delete(key);
    }
  }

  async #logIn(logIn: () => Promise<IssuedToken>, kept: Kept): Promise<string> {
    const startMs = this.#clock.monotonicMs();
    try {
      const { token, expiresAtMs } = await logIn();
      const lifeMs = expiresAtMs - this.#clock.nowMs();
      // If the clocks differ too much, use the token until it is refused.
      kept.untilMs = lifeMs > 0 ? startMs + lifeMs * renewAfter : Infinity;
      kept.token = token;
      return token;
    } catch (thrown) {
      const error = asQuorateError(thrown);
      kept.untilMs = startMs + this.#waitMs(error);
      throw error;
    }
  }

  /** How long to wait after a failed login. */
  #waitMs({ code, details }: QuorateError): number {
    if (code === 'UNAUTHENTICATED') {
      return this.#refusedRetryMs;
    }
    const retryAfterMs = code === 'OVERLOADED' ? Number(details?.retryAfterMs ?? 0) : 0;
    return Math.min(retryAfterMs, this.#refusedRetryMs);
  }
}
