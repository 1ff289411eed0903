import { createHmac } from 'node:crypto';
import { isQuorateError, QuorateError } from '../../../errors/interface.ts';
import type { Runtime } from '../../../runtime/interface.ts';
import type { Authenticator, Identity, Login, RequestOrigin } from './authenticator.ts';
import { LoginLimiter, networkOf } from './login-limiter.ts';
import { decoyHash, maxPasswordLength, type PasswordCache, verifyPassword } from './passwords.ts';
import { TokenIdentity, type TokenRegistry } from './token-registry.ts';
import { type ClusterUsers, clusterUserName, type StoredUser, usersMissingError } from './user-directory.ts';

/** Maximum number of logins in the slow hash at once; each takes 32 MiB and about 180 ms of a core. */
export const maxConcurrentLogins = 24;

/** Maximum per address, so that others can still log in. */
export const maxConcurrentLoginsPerAddress = 16;

/** Size in bytes of the HMAC key with which login attempts are identified. */
const guessKeyBytes = 32;

interface PasswordCheck {
  /** Network of the first request. */
  readonly network: string;
  readonly result: Promise<StoredUser | undefined>;
}

export interface PasswordAuthenticatorOptions {
  readonly users: ClusterUsers;
  readonly tokens: TokenRegistry;
  readonly passwords: PasswordCache;
  readonly runtime: Runtime;
  /** Lifetime of a login's token in milliseconds. */
  readonly tokenTtlMs: number;
  /** Whether this node may still lack users, passwords and keys that are valid elsewhere. Default: never. */
  readonly isCatchingUp?: () => boolean;
  /** Called after a successful login, with the user whose hash the password has matched. Must not throw. */
  readonly onLogin?: (user: StoredUser, password: string) => void;
}

/**
 * Checks passwords against the stored slow hashes, issues tokens and authenticates them. A node that is catching up, because its replica of
 * the user tables may be outdated, answers a failed login with a retryable error instead of a refusal.
 */
export class PasswordAuthenticator implements Authenticator {
  readonly #options: PasswordAuthenticatorOptions;
  readonly #limiter: LoginLimiter;
  /** Counts failures while users may be missing here; they no longer count once the node has caught up. */
  readonly #catchUpLimiter: LoginLimiter;
  /** Running checks, by guess: concurrent logins with the same password share one. */
  readonly #runningChecks = new Map<string, PasswordCheck>();
  readonly #guessKey: Uint8Array;
  readonly #decoyHash: string;

  constructor(options: PasswordAuthenticatorOptions) {
    this.#options = options;
    this.#limiter = new LoginLimiter(options.runtime.clock);
    this.#catchUpLimiter = new LoginLimiter(options.runtime.clock);
    const { random } = options.runtime;
    this.#guessKey = random.bytes(guessKeyBytes);
    this.#decoyHash = decoyHash((size) => random.bytes(size));
  }

  /** Number of running checks, and of remembered addresses and users with failures. */
  usage(): { readonly logins: number; readonly limiterKeys: number } {
    return { logins: this.#runningChecks.size, limiterKeys: Math.max(this.#limiter.size, this.#catchUpLimiter.size) };
  }

  async login(user: string, password: string, address: string): Promise<Login> {
    const stored = await this.checkPassword(user, password, address);
    this.#options.onLogin?.(stored, password);
    return this.#options.tokens.issue(stored, this.#options.tokenTtlMs, undefined, 'password login');
  }

  authenticate(authorization: string | undefined, forwardedUser?: string, origin?: RequestOrigin): Identity {
    const [, token] = /^Bearer +([^ ]+)$/i.exec(authorization ?? '') ?? [];
    if (token === undefined) {
      throw new QuorateError('UNAUTHENTICATED', 'the request has no token', {
        hint: 'Log in first (quorate login USER), and send the token as "authorization: Bearer TOKEN".',
      });
    }
    const { tokens } = this.#options;
    const claims = tokens.verify(token, () => this.#requireCaughtUp(), origin);
    try {
      tokens.requireUser(claims);
    } catch (error) {
      if (isQuorateError(error) && error.code === 'UNAUTHENTICATED') {
        this.#requireCaughtUp(error);
      }
      throw error;
    }
    return new TokenIdentity(claims, tokens, forwardedUser);
  }

  get #isCatchingUp(): boolean {
    return this.#options.isCatchingUp?.() === true;
  }

  /** Until the node has caught up, it cannot reject a login or token definitively. @throws QuorateError UNAVAILABLE */
  #requireCaughtUp(cause?: QuorateError): void {
    if (this.#isCatchingUp) {
      throw stillLoadingUsersError(cause);
    }
  }

  /** Returns the active user with that name and password. @throws QuorateError UNAUTHENTICATED, OVERLOADED, UNAVAILABLE */
  async checkPassword(user: string, password: string, address: string): Promise<StoredUser> {
    const isCatchingUp = this.#isCatchingUp;
    const limiter = isCatchingUp ? this.#catchUpLimiter : this.#limiter;
    const storedUser = this.#findUser(user);
    const guess = this.#guessDigest(user, password, storedUser);
    const isRepeated = limiter.hasFailed(user, address, guess);
    if (!isRepeated) {
      limiter.requireBelowLimits(user, address);
    }
    const stored = isRepeated
      ? undefined
      : await this.#runSharedCheck(guess, address, () => this.#verifyPassword(user, password, storedUser));
    if (stored === undefined) {
      limiter.recordFailure(user, address, guess);
      const refusal = new QuorateError('UNAUTHENTICATED', 'wrong user name or password', {
        details: isRepeated ? { repeated: true } : undefined,
      });
      throw isCatchingUp ? stillLoadingUsersError(refusal) : refusal;
    }
    limiter.recordSuccess(user, address);
    return stored;
  }

  /** @throws QuorateError UNAVAILABLE while there are no users */
  #findUser(user: string): StoredUser | undefined {
    const { users } = this.#options.users.current();
    if (user !== clusterUserName && [...users.keys()].every((name) => name === clusterUserName)) {
      throw usersMissingError(
        'this server has no users yet',
        'It is starting for the first time. Try again in a moment.',
      );
    }
    return users.get(user);
  }

  /** Identifies a password and the hash it is compared with, without revealing either. */
  #guessDigest(user: string, password: string, stored: StoredUser | undefined): string {
    // Longer passwords are always wrong, so the rest need not be hashed.
    const text = JSON.stringify([
      user,
      password.slice(0, maxPasswordLength + 1),
      stored?.passwordHash,
      stored?.isActive,
    ]);
    return createHmac('sha256', this.#guessKey).update(text).digest('base64');
  }

  /** @throws QuorateError OVERLOADED */
  async #runSharedCheck(
    guess: string,
    address: string,
    match: () => Promise<StoredUser | undefined>,
  ): PasswordCheck['result'] {
    const running = this.#runningChecks.get(guess);
    if (running !== undefined) {
      return await running.result;
    }
    const network = networkOf(address);
    const checksFromNetwork = [...this.#runningChecks.values()].filter((check) => check.network === network).length;
    if (checksFromNetwork >= maxConcurrentLoginsPerAddress || this.#runningChecks.size >= maxConcurrentLogins) {
      throw new QuorateError('OVERLOADED', `too many concurrent logins: ${this.#runningChecks.size}`);
    }
    const result = match().finally(() => this.#runningChecks.delete(guess));
    this.#runningChecks.set(guess, { network, result });
    return await result;
  }

  /**
   * Takes the same time for unknown and inactive users as for a wrong password, so that response times do not reveal which names
   * exist, or the passwords of inactive users.
   */
  async #verifyPassword(
    user: string,
    password: string,
    stored: StoredUser | undefined,
  ): Promise<StoredUser | undefined> {
    // The nodes of a cluster log in to each other as this internal user, with the cluster secret as their password.
    if (user === clusterUserName) {
      return this.#options.users.userForSecret(password);
    }
    if (stored?.isActive !== true) {
      await verifyPassword(password, stored?.passwordHash ?? this.#decoyHash);
      return undefined;
    }
    return (await this.#options.passwords.verify(password, stored.passwordHash)) ? stored : undefined;
  }
}

function stillLoadingUsersError(cause: QuorateError | undefined): QuorateError {
  return usersMissingError(
    'this server has just started and is still loading users and keys',
    'Try again in a moment. If it persists, check the status of systemdb: its primary may be unreachable.',
    cause,
  );
}
