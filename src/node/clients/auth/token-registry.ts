/**
 * Issues and verifies access tokens, and turns a verified token into the identity whose permissions requests check. Users and the public
 * keys of other nodes come from `systemdb`.
 */
import { type KeyObject, randomUUID } from 'node:crypto';
import { isQuorateError, QuorateError } from '../../../errors/interface.ts';
import { BoundedCache, type Clock } from '../../../runtime/interface.ts';
import type { Identity, Login, RequestOrigin } from './authenticator.ts';
import { everyDatabase, type Grant, grantsAllow, type Permission } from './permissions.ts';
import {
  invalidTokenError,
  readToken,
  type ScopedGrant,
  type SignedClaims,
  signToken,
  type TokenClaims,
  type TokenKeys,
} from './token-keys.ts';
import { isUserName } from './user-administration.ts';
import {
  clusterUserName,
  readingSinceMs,
  type StoredUser,
  type UserSource,
  userHasPermission,
} from './user-directory.ts';

/**
 * An identity based on a token. A request can name the user whose write it forwards. A node of the same cluster is trusted with that, and a
 * super-admin only as far as idempotency keys go. For anyone else, the name merely separates keys within the sender's own: the owner
 * `follower/ada` can never be the name of a user.
 */
export class TokenIdentity implements Identity {
  readonly #claims: TokenClaims;
  readonly #tokens: Pick<TokenRegistry, 'requireUser' | 'currentScope'>;
  readonly #forwardedUser: string | undefined;

  constructor(claims: TokenClaims, tokens: Pick<TokenRegistry, 'requireUser' | 'currentScope'>, forwardedUser = '') {
    this.#claims = claims;
    this.#tokens = tokens;
    this.#forwardedUser = isUserName(forwardedUser) ? forwardedUser : undefined;
  }

  get user(): string {
    return (this.isNode ? this.#forwardedUser : undefined) ?? this.#claims.user;
  }

  get idempotencyKeyOwner(): string | undefined {
    const { user } = this.#claims;
    const forwardedUser = this.#forwardedUser;
    if (this.isNode) {
      return forwardedUser;
    }
    if (forwardedUser === undefined || forwardedUser === user) {
      return user;
    }
    return this.isSysadmin ? forwardedUser : `${user}/${forwardedUser}`;
  }

  get isNode(): boolean {
    // The nodes of a cluster log in to each other as this internal user.
    return this.#claims.user === clusterUserName;
  }

  get tokenId(): string {
    return this.#claims.id;
  }

  get isUnscoped(): boolean {
    return this.#claims.scope === undefined;
  }

  get scope(): readonly Grant[] | undefined {
    return this.#tokens.currentScope(this.#claims);
  }

  get isSysadmin(): boolean {
    return isPermitted(() => this.requireSysadmin());
  }

  may(database: string, permission: Permission): boolean {
    // A list asks this for each of thousands of databases, so a refusal must not cost an exception.
    let isGranted = false;
    const check = () => {
      isGranted = this.#isGranted(database, permission);
    };
    return isPermitted(check) && isGranted;
  }

  require(database: string, permission: Permission): void {
    if (this.#isGranted(database, permission)) {
      return;
    }
    if (!this.#isInScope(database, permission) && grantsAllow(this.#claims.scope ?? [], database, permission)) {
      throw new QuorateError('PERMISSION_DENIED', `this token is for a database ${database} that was deleted`, {
        hint: `For a new database of that name, create a new token: quorate token create --scope ${permission}:${database}`,
      });
    }
    const where = database === everyDatabase ? 'every database' : `database ${database}`;
    throw this.#deniedError(`${permission} permission on ${where}`, [permission, database].join(' '));
  }

  requireSysadmin(): void {
    if (!this.#tokens.requireUser(this.#claims).isSysadmin || !this.isUnscoped) {
      throw this.#deniedError('sysadmin permission on this server', 'sysadmin');
    }
  }

  historyStartMs(database: string): number {
    this.require(database, 'read');
    const holder = this.#tokens.requireUser(this.#claims);
    if (!userHasPermission(holder, database, 'admin')) {
      return readingSinceMs(holder, database);
    }
    // An administrator makes a token that can only read for somebody else, so that token is the grant. One that can write must be able
    // to continue a named consumer where its predecessor has stopped.
    return this.#isGranted(database, 'write') ? 0 : this.#claims.issuedAtMs;
  }

  /** @throws QuorateError UNAUTHENTICATED if the user or token is no longer valid */
  #isGranted(database: string, permission: Permission): boolean {
    const holder = this.#tokens.requireUser(this.#claims);
    return this.#isInScope(database, permission) && userHasPermission(holder, database, permission);
  }

  #isInScope(database: string, permission: Permission): boolean {
    const { scope } = this;
    return scope === undefined || grantsAllow(scope, database, permission);
  }

  #deniedError(missingPermission: string, grant: string): QuorateError {
    const { user, isUnscoped } = this;
    return new QuorateError(
      'PERMISSION_DENIED',
      `${user} has no ${missingPermission}${isUnscoped ? '' : ' with this token'}`,
      {
        hint: isUnscoped
          ? `A super-admin can grant it: quorate user grant ${user} ${grant}`
          : 'The permission is not in the scope of the token, or not granted to its user. Log in, or request a different token.',
      },
    );
  }
}

function isPermitted(check: () => void): boolean {
  try {
    check();
    return true;
  } catch (error) {
    if (isQuorateError(error) && (error.code === 'PERMISSION_DENIED' || error.code === 'UNAUTHENTICATED')) {
      return false;
    }
    throw error;
  }
}

/** Size of the cache of tokens with a verified signature; the oldest are dropped. */
const maxVerifiedTokens = 10_000;

/** Characters of the longest `user-agent` header that is kept. */
const maxUserAgentLength = 200;

interface TokenRegistryOptions {
  readonly keys: TokenKeys;
  readonly users: UserSource;
  readonly clock: Clock;
  readonly nodeId: string;
  /** Maximum lifetime of any token in milliseconds. */
  readonly maxTtlMs: number;
}

interface VerifiedToken extends SignedClaims {
  /** Milliseconds since 1970; 0 if it has not been used. */
  usedAtMs: number;
  /** The address and user agent of the token's last use. */
  address?: string | undefined;
  userAgent?: string | undefined;
}

/**
 * Issues tokens with the key of this node, and verifies tokens of all nodes that share its `systemdb` and have published their
 * key there. A node always accepts its own tokens, because a replica of `systemdb` cannot publish its key.
 */
export class TokenRegistry {
  readonly #options: TokenRegistryOptions;
  readonly #verifiedTokens = new BoundedCache<string, VerifiedToken>(maxVerifiedTokens);

  constructor(options: TokenRegistryOptions) {
    this.#options = options;
  }

  issue(user: StoredUser, ttlMs: number, scope?: readonly Grant[], name?: string): Login {
    return this.sign(this.newClaims(user, ttlMs, scope, name));
  }

  /** The claims of a token that does not exist until they are signed. */
  newClaims(user: StoredUser, ttlMs: number, scope?: readonly Grant[], name?: string): TokenClaims {
    const { clock, nodeId } = this.#options;
    const issuedAtMs = Math.floor(clock.nowMs());
    return {
      user: user.name,
      generation: user.tokenGeneration,
      id: randomUUID(),
      issuer: nodeId,
      issuedAtMs,
      expiresAtMs: issuedAtMs + ttlMs,
      scope: scope && this.bindScope(scope),
      name,
    };
  }

  sign(claims: TokenClaims): Login {
    const { keys } = this.#options;
    const token = signToken(claims, keys.signingKey);
    this.#verifiedTokens.set(token, { claims, keyId: keys.signingKey.id, usedAtMs: 0 });
    return { token, id: claims.id, expiresAtMs: claims.expiresAtMs };
  }

  /** Binds permissions to the databases that have their names now. */
  bindScope(scope: readonly Grant[]): ScopedGrant[] {
    return scope.map(({ database, permission }) => ({ database, permission, databaseId: this.#databaseId(database) }));
  }

  /** The scope of a token without the databases that were deleted since; undefined if it has no scope. */
  currentScope({ scope, issuedAtMs }: TokenClaims): readonly Grant[] | undefined {
    return scope?.filter(({ database, databaseId }) => {
      const deletedHereAtMs = this.#options.users.current().deletedHereAtMs?.get(database) ?? -Infinity;
      return databaseId === this.#databaseId(database) && issuedAtMs > deletedHereAtMs;
    });
  }

  #databaseId(name: string): number {
    return this.#options.users.current().databaseIds.get(name) ?? 0;
  }

  /** Whether a token was issued or used here since the start. */
  hasSeen(id: string): boolean {
    return [...this.#verifiedTokens.values()].some(({ claims }) => claims.id === id);
  }

  /** The valid ones of the recorded tokens and of those that were issued or used here since the start, the latest use first. */
  list(recorded: readonly SignedClaims[]): readonly Readonly<VerifiedToken>[] {
    const isValid = ({ claims, keyId }: VerifiedToken) => {
      try {
        this.requireUser(claims);
        const isUsable = this.#publicKey(keyId) !== undefined && this.currentScope(claims)?.length !== 0;
        return isUsable && claims.user !== clusterUserName && !this.#hasExpired(claims);
      } catch {
        return false;
      }
    };
    const all = [...recorded.map((token) => ({ ...token, usedAtMs: 0 })), ...this.#verifiedTokens.values()];
    const byId = new Map(all.map((token) => [token.claims.id, token]));
    return [...byId.values()].filter(isValid).sort((a, b) => b.usedAtMs - a.usedAtMs);
  }

  /**
   * Verifies a token and returns its claims.
   * @param onUnknownKey called for a token that may be valid although its key is unknown here; may throw
   * @throws QuorateError UNAUTHENTICATED, UNAVAILABLE
   */
  verify(token: string, onUnknownKey: () => void = () => {}, origin?: RequestOrigin): TokenClaims {
    const cached = this.#verifySignature(token, onUnknownKey);
    const { claims } = cached;
    if (this.#hasExpired(claims)) {
      throw invalidTokenError('the token has expired');
    }
    cached.usedAtMs = this.#options.clock.nowMs();
    if (origin !== undefined) {
      cached.address = origin.address;
      // A slice would keep the whole header in memory, so a long one is left out.
      cached.userAgent = (origin.userAgent?.length ?? 0) > maxUserAgentLength ? undefined : origin.userAgent;
    }
    return claims;
  }

  #hasExpired({ expiresAtMs, issuedAtMs }: TokenClaims): boolean {
    const { clock, maxTtlMs } = this.#options;
    // Revocations are remembered only for `maxTtlMs`, so a token that lived longer could become valid again.
    return Math.min(expiresAtMs, issuedAtMs + maxTtlMs) <= clock.nowMs();
  }

  /**
   * Returns the user of a token unless the token was revoked. Does not check its expiry.
   * @throws QuorateError UNAUTHENTICATED, UNAVAILABLE
   */
  requireUser({ user: name, generation, id }: TokenClaims): StoredUser {
    const { users, revokedTokens } = this.#options.users.current();
    const user = users.get(name);
    if (user === undefined || !user.isActive) {
      throw invalidTokenError(user === undefined ? `user ${name} no longer exists` : `user ${name} is disabled`);
    }
    if (user.tokenGeneration !== generation || revokedTokens.has(id)) {
      throw invalidTokenError('the token was revoked');
    }
    return user;
  }

  #verifySignature(token: string, onUnknownKey: () => void): VerifiedToken {
    const cached = this.#verifiedTokens.get(token);
    if (cached !== undefined && this.#publicKey(cached.keyId) !== undefined) {
      return cached;
    }
    const read = readToken(token, (id, claims) => {
      const key = this.#publicKey(id);
      if (key === undefined && !this.#hasExpired(claims)) {
        onUnknownKey();
      }
      return key;
    });
    const verifiedToken = { ...read, usedAtMs: 0 };
    this.#verifiedTokens.set(token, verifiedToken);
    return verifiedToken;
  }

  #publicKey(id: string): KeyObject | undefined {
    const { keys, users, clock } = this.#options;
    const localKey = keys.publicKey(id);
    if (localKey !== undefined) {
      return localKey;
    }
    const published = users.current().keys.get(id);
    const isValid = (published?.validUntilMs ?? Infinity) > clock.nowMs();
    return isValid ? published?.publicKey : undefined;
  }
}
