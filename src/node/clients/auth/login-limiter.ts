import { QuorateError } from '../../../errors/interface.ts';
import { BoundedCache, type Clock, unslicedCopy } from '../../../runtime/interface.ts';

/** Period in which failed logins are counted, and how many are allowed in it. */
const windowMs = 60_000;
const failuresPerUserAndAddress = 5;
const failuresPerAddress = 30;
/** Allowed failures of one user from all addresses together. It applies only to addresses without a recent login of the user. */
const failuresPerUser = 60;

/** How long an address with a successful login is exempt from the limit per user. */
const exemptionMs = 24 * 60 * 60 * 1000;

/** Maximum number of keys of each kind; the oldest are dropped, so that an attacker cannot fill the memory. */
export const maxLimiterKeys = 10_000;

/** Significant characters of a user name; no valid name is longer. */
const maxNameLength = 64;

interface Failures {
  /** Distinct guesses; repeating one reveals nothing. */
  readonly guesses: Set<string>;
  readonly sinceMs: number;
}

/**
 * Rate limit against password guessing, per address, per user and address, and per user. A limit per user alone would let
 * anyone lock out the administrator, so addresses with a recent login of the user are exempt from it. Only distinct guesses
 * count: a replica that repeats an outdated password locks nobody out.
 */
export class LoginLimiter {
  readonly #clock: Clock;
  readonly #failures = new BoundedCache<string, Failures>(maxLimiterKeys);
  /** Time of the last successful login, per user and address. */
  readonly #lastSuccessMs = new BoundedCache<string, number>(maxLimiterKeys);

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Number of keys in the larger of the two maps. */
  get size(): number {
    return Math.max(this.#failures.size, this.#lastSuccessMs.size);
  }

  /** @throws QuorateError OVERLOADED, with `details.retryAfterMs`, after too many failures */
  requireBelowLimits(user: string, address: string): void {
    for (const [key, limit] of this.#limitsOf(user, address)) {
      const failures = this.#failuresInWindow(key);
      if (failures !== undefined && failures.guesses.size >= limit) {
        const retryAfterMs = Math.ceil(failures.sinceMs + windowMs - this.#clock.monotonicMs());
        throw new QuorateError('OVERLOADED', 'too many failed logins', {
          hint: `Try again in ${Math.ceil(retryAfterMs / 1_000)} seconds.`,
          details: { retryAfterMs },
        });
      }
    }
  }

  /** @param guess identifies the user, the password, and the hash it was compared with */
  recordFailure(user: string, address: string, guess: string): void {
    for (const [key] of this.#limitsOf(user, address)) {
      const failures = this.#failuresInWindow(key) ?? { guesses: new Set(), sinceMs: this.#clock.monotonicMs() };
      failures.guesses.add(guess);
      // The key contains a slice of the name, which would keep all of a long name in memory.
      this.#failures.setNewest(unslicedCopy(key), failures);
    }
  }

  /** Whether the same guess failed recently from this address. */
  hasFailed(user: string, address: string, guess: string): boolean {
    return this.#failuresInWindow(keysOf(user, address).userAndNetworkKey)?.guesses.has(guess) === true;
  }

  recordSuccess(user: string, address: string): void {
    const { userAndNetworkKey, networkKey } = keysOf(user, address);
    // Only this user's failures are forgiven. Otherwise whoever has one account could guess the passwords of others without a limit.
    for (const guess of this.#failures.get(userAndNetworkKey)?.guesses ?? []) {
      this.#failures.get(networkKey)?.guesses.delete(guess);
    }
    this.#failures.delete(userAndNetworkKey);
    this.#lastSuccessMs.setNewest(userAndNetworkKey, this.#clock.monotonicMs());
  }

  #failuresInWindow(key: string): Failures | undefined {
    const failures = this.#failures.get(key);
    return failures !== undefined && failures.sinceMs + windowMs > this.#clock.monotonicMs() ? failures : undefined;
  }

  #limitsOf(user: string, address: string): [key: string, limit: number][] {
    const { userAndNetworkKey, networkKey, userKey } = keysOf(user, address);
    const lastSuccessMs = this.#lastSuccessMs.get(userAndNetworkKey);
    const isExempt = lastSuccessMs !== undefined && lastSuccessMs + exemptionMs > this.#clock.monotonicMs();
    return [
      [userAndNetworkKey, failuresPerUserAndAddress],
      [networkKey, failuresPerAddress],
      ...(isExempt ? [] : [[userKey, failuresPerUser] satisfies [string, number]]),
    ];
  }
}

function keysOf(user: string, address: string): { userAndNetworkKey: string; networkKey: string; userKey: string } {
  const network = networkOf(address);
  const name = user.slice(0, maxNameLength);
  return { userAndNetworkKey: `both\n${network}\n${name}`, networkKey: `place\n${network}`, userKey: `name\n${name}` };
}

/** An IPv6 user typically controls a whole /64 network, which counts as one address. */
export function networkOf(address: string): string {
  const bare = address.replace(/^\[|\]$/g, '').replace(/^::ffff:(?=\d+\.)/i, '');
  if (!bare.includes(':')) {
    return bare;
  }
  const [head = [], tail = []] = bare.split('::').map((part) => (part === '' ? [] : part.split(':')));
  const zeros = Array<string>(Math.max(0, 8 - head.length - tail.length)).fill('0');
  return [...head, ...zeros, ...tail].slice(0, 4).join(':');
}
