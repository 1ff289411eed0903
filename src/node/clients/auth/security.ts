import type { Database } from '../../../database/interface.ts';
import { asQuorateError, isQuorateError, QuorateError } from '../../../errors/interface.ts';
import type { RelayedUser, TokenUse } from '../../../proto/interface.ts';
import { type Runtime, Schedule, type Timer, type Timers } from '../../../runtime/interface.ts';
import type { NodeIdentity } from '../../basics/data-directory/node-directory.ts';
import type { NodeHistory } from '../../basics/history/node-history.ts';
import type { NodeAddress } from '../../basics/settings/follow-settings.ts';
import type { SecurityLimits } from '../../basics/settings/node-options.ts';
import { retryIfDiskRefusesWrites } from '../../basics/tasks/storage-retry.ts';
import { AuditLog } from './audit-log.ts';
import type { Authenticator, Identity, Login } from './authenticator.ts';
import { LocalDeletions } from './local-deletions.ts';
import { LoginCodes, throwInvalidLoginCode } from './login-codes.ts';
import { PasswordAuthenticator } from './password-authenticator.ts';
import { AppliedAdminPassword, PasswordCache } from './passwords.ts';
import { checkGrant, type Grant } from './permissions.ts';
import { type TokenClaims, TokenKeys } from './token-keys.ts';
import { TokenRecords } from './token-records.ts';
import { TokenIdentity, TokenRegistry } from './token-registry.ts';
import { adminUser, UserAdministration } from './user-administration.ts';
import { ClusterUsers, UserDirectory } from './user-directory.ts';

/** Minimum lifetime of a token in milliseconds. */
const minTokenTtlMs = 1_000;

/** Maximum number of tokens in an answer. */
const maxListedTokens = 1_000;

/** Maximum number of permissions in the scope of a token, which is sent with each request. */
const maxScopePermissions = 32;

/** The name of a token is sent with each request, too, and is printed in terminals. */
const tokenNamePattern = /^\P{Cc}{0,100}$/u;

interface NewToken {
  readonly user: string;
  /** 0 for the lifetime of a login's token. */
  readonly ttlMs: number;
  /** Empty for all permissions of the user. */
  readonly scope: readonly Grant[];
  readonly name?: string | undefined;
}

interface SecurityOptions {
  readonly runtime: Runtime;
  readonly node: NodeIdentity;
  readonly limits: SecurityLimits;
  /** Secret with which the nodes of a cluster authenticate each other; undefined without a cluster. */
  readonly clusterSecret?: string | undefined;
  readonly keyPath: string;
  readonly auditPath: string;
  /** File with the hash of the administrator password that was last set in the options. */
  readonly adminPasswordPath: string;
  /** File with the deletions that could not be recorded in the system database. */
  readonly localDeletionsPath: string;
  /** The system database; undefined while it is not open. */
  readonly systemDatabase: () => Database | undefined;
  /** Whether the system database may still lack users and keys that its primary has. */
  readonly isCatchingUp: () => boolean;
  /** The node's history, in which failed logins are recorded. */
  readonly history: Pick<NodeHistory, 'record'>;
}

/**
 * Users, tokens and audit log of one node, and the operations that involve several of them. Users, revoked tokens and the public keys that
 * verify tokens are stored in `systemdb`, which only its primary can change.
 */
export class Security implements Disposable {
  readonly authenticator: Authenticator & Pick<PasswordAuthenticator, 'checkPassword' | 'usage'>;
  readonly users: UserAdministration;
  readonly audit: AuditLog;
  readonly permissionWatch: StreamWatch;
  readonly limits: SecurityLimits;
  readonly loginCodes: LoginCodes;
  readonly #options: SecurityOptions;
  readonly #userDirectory: LocalDeletions;
  readonly #clusterUsers: ClusterUsers;
  readonly #keys: TokenKeys;
  readonly #tokens: TokenRegistry;
  readonly #tokenRecords: TokenRecords;
  #startRetry: Timer | undefined;

  private constructor(options: SecurityOptions, keys: TokenKeys, userDirectory: LocalDeletions, audit: AuditLog) {
    const { runtime, limits, node } = options;
    this.#options = options;
    this.limits = limits;
    this.#keys = keys;
    this.audit = audit;
    this.#userDirectory = userDirectory;
    this.permissionWatch = new StreamWatch(runtime.timers);
    this.loginCodes = new LoginCodes(runtime);
    const users = new ClusterUsers(this.#userDirectory, options.clusterSecret);
    this.#clusterUsers = users;
    this.#tokens = new TokenRegistry({
      keys,
      users,
      clock: runtime.clock,
      nodeId: node.nodeId,
      maxTtlMs: limits.maxTokenTtlMs,
    });
    this.#tokenRecords = new TokenRecords({
      clock: runtime.clock,
      database: options.systemDatabase,
      writableDatabase: () => this.#writableSystemDatabase(),
    });
    const passwords = new PasswordCache(runtime.random);
    this.authenticator = new PasswordAuthenticator({
      users,
      tokens: this.#tokens,
      passwords,
      runtime,
      tokenTtlMs: Math.min(limits.tokenTtlMs, limits.maxTokenTtlMs),
      isCatchingUp: options.isCatchingUp,
      // A login does not wait for this write, which may lack a quorum.
      onLogin: (user, password) => void this.users.rehashPassword(user, password),
    });
    this.users = new UserAdministration({
      users: this.#userDirectory,
      passwords,
      runtime,
      database: () => this.#writableSystemDatabase(),
      ...limits,
    });
  }

  /** @throws QuorateError INVALID_ARGUMENT, IO_ERROR, DISK_FULL */
  static open(options: SecurityOptions): Security {
    const { runtime, node, limits, keyPath, auditPath } = options;
    const keys = TokenKeys.open(keyPath, runtime);
    const { auditFileBytes: maxFileBytes, auditFiles: maxFiles, maxTokenTtlMs } = limits;
    const users = new UserDirectory(options.systemDatabase);
    const userDirectory = LocalDeletions.open({ users, path: options.localDeletionsPath, runtime, maxTokenTtlMs });
    const audit = AuditLog.open({ directory: auditPath, runtime, node, maxFileBytes, maxFiles });
    return new Security(options, keys, userDirectory, audit);
  }

  /** Sets the secret of the cluster, which the first node of a bucket has only once its start is accepted. */
  useClusterSecret(secret: string): void {
    this.#clusterUsers.useSecret(secret);
  }

  /**
   * Prepares the primary of `systemdb`: creates the administrator and publishes the key of this node. Returns a password if it
   * generated one. On a full or read-only disk, existing users can log in, and the rest is retried later.
   */
  async start(adminPassword: string | undefined): Promise<string | undefined> {
    try {
      return await this.#initializeUsers(adminPassword);
    } catch (error) {
      const { runtime } = this.#options;
      this.#startRetry =
        this.counts().users === 0
          ? undefined
          : retryIfDiskRefusesWrites(error, runtime, () => this.start(adminPassword));
      if (this.#startRetry === undefined) {
        throw error;
      }
      runtime.logger.warn(
        { error: asQuorateError(error).message },
        'the disk is full or read-only; user options will be applied later',
      );
      return undefined;
    }
  }

  async #initializeUsers(adminPassword: string | undefined): Promise<string | undefined> {
    const database = this.#options.systemDatabase();
    if (database === undefined) {
      return undefined;
    }
    const { adminPasswordPath, runtime } = this.#options;
    const applied = new AppliedAdminPassword(adminPasswordPath, runtime.files);
    if (database.settings.role !== 'primary') {
      const isNew = await this.users.rememberAdminPassword(adminPassword, applied);
      if (adminPassword !== undefined && isNew) {
        runtime.logger.warn({}, 'ignored the admin password option: this server gets its users from its upstream');
      }
      return undefined;
    }
    const request = { user: adminUser, adminPassword };
    return await this.audit.run({ action: 'server.start', user: '', address: '', request, isVital: true }, async () => {
      // A replica that is away must not keep the server from starting, and a promoted one repeats the upgrade if it lacks it.
      await this.users.upgradeTables({ acks: { kind: 'async' } });
      const generated = await this.users.ensureAdmin(adminPassword, applied);
      await this.publishKeys();
      return generated;
    });
  }

  /**
   * Sets the password of the options if it differs from the one that any node was last started with, for nodes whose folders do not last.
   * @param lastHash what this method has last returned on any node
   */
  async applySharedAdminPassword(adminPassword: string | undefined, lastHash: string | undefined): Promise<string> {
    const { adminPasswordPath, runtime } = this.#options;
    const applied = new AppliedAdminPassword(adminPasswordPath, runtime.files);
    if (lastHash !== undefined) {
      applied.remember(lastHash);
    }
    await this.users.ensureAdmin(adminPassword, applied);
    return applied.read();
  }

  /** Number of users and revoked tokens; 0 while the users are not loaded. */
  counts(): { readonly users: number; readonly revokedTokens: number } {
    try {
      const { users, revokedTokens } = this.#userDirectory.current();
      return { users: users.size, revokedTokens: revokedTokens.size };
    } catch {
      // The reason is reported when a user logs in.
      return { users: 0, revokedTokens: 0 };
    }
  }

  /** Checks a password and records the login. @throws QuorateError UNAUTHENTICATED, OVERLOADED, UNAVAILABLE */
  async logIn(user: string, password: string, address: string): Promise<Login> {
    // `isVital` lets the action run even if the audit log cannot be written.
    const action = { action: 'login', user, address, request: {}, isVital: true } as const;
    try {
      return await this.audit.run(action, () => this.authenticator.login(user, password, address));
    } catch (error) {
      // `repeated` marks a wrong password that has just failed before, and is therefore recorded already.
      if (isQuorateError(error) && error.code === 'UNAUTHENTICATED' && error.details?.['repeated'] !== true) {
        this.#recordFailedLogin(user, address);
      }
      throw error;
    }
  }

  /** Records a failed login in the history. The text is constant, so that many guesses merge into one event and do not evict others. */
  #recordFailedLogin(user: string, address: string): void {
    // An unknown name can be a password that somebody typed into the wrong field.
    const who = this.#userDirectory.current().users.has(user) ? user : 'an unknown user';
    const detail = `The last one was for ${who} from ${address}. The audit log has all of them.`;
    this.#options.history.record({ kind: 'login', level: 'note', text: 'failed login', detail, databases: [] });
  }

  /** Returns the token of a code, and records the login. @throws QuorateError UNAUTHENTICATED if the code was used or has expired */
  redeemCode(code: string, address: string): Promise<Login> {
    const found = this.loginCodes.redeem(code);
    const action = {
      action: 'login',
      user: found?.user ?? '',
      address,
      request: { code: true },
      isVital: true,
    } as const;
    return this.audit.run(action, () => found?.login ?? throwInvalidLoginCode());
  }

  /**
   * Creates a token for a user. The primary of `systemdb` records it first.
   * @throws QuorateError USER_NOT_FOUND, INVALID_ARGUMENT, OVERLOADED; those of a write
   */
  async createToken(request: NewToken, caller: { readonly isSysadmin: boolean }): Promise<Login> {
    const claims = this.#claimsOf(request);
    if (this.#options.systemDatabase()?.settings.role === 'primary') {
      await this.users.upgradeTables();
      await this.#tokenRecords.add({ claims, keyId: this.#keys.signingKey.id }, caller);
    }
    return this.#tokens.sign(claims);
  }

  /** Creates the token of a login link. Like every login, it needs no write. @throws QuorateError USER_NOT_FOUND */
  createLogin(request: NewToken): Login {
    return this.#tokens.sign(this.#claimsOf(request));
  }

  #claimsOf({ user, ttlMs, scope, name = '' }: NewToken): TokenClaims {
    const { tokenTtlMs, maxTokenTtlMs } = this.limits;
    if (ttlMs > maxTokenTtlMs || (ttlMs > 0 && ttlMs < minTokenTtlMs)) {
      throw new QuorateError(
        'INVALID_ARGUMENT',
        `the lifetime of a token must be between ${minTokenTtlMs} and ${maxTokenTtlMs} ms`,
        {
          hint: 'The upper limit is the server option max-token-ttl.',
        },
      );
    }
    if (scope.length > maxScopePermissions) {
      throw new QuorateError(
        'INVALID_ARGUMENT',
        `the scope of a token can have at most ${maxScopePermissions} permissions`,
      );
    }
    if (!tokenNamePattern.test(name)) {
      throw new QuorateError('INVALID_ARGUMENT', 'the name of the token is too long or has control characters', {
        hint: 'Use one line of at most 100 characters.',
      });
    }
    const holder = this.users.require(user);
    return this.#tokens.newClaims(
      holder,
      ttlMs || Math.min(tokenTtlMs, maxTokenTtlMs),
      scope.length === 0 ? undefined : scope,
      name || undefined,
    );
  }

  /** Recorded tokens, and others that were issued or used here since the start, for their users and for super-admins. */
  listTokens({ user, isSysadmin, isUnscoped }: Identity): TokenUse[] {
    return this.#tokens
      .list(this.#tokenRecords.newest(isSysadmin ? undefined : user, maxListedTokens))
      .filter(({ claims }) => isSysadmin || (isUnscoped && claims.user === user))
      .slice(0, maxListedTokens)
      .map(({ claims, usedAtMs, address = '', userAgent = '' }) => ({
        id: claims.id,
        user: claims.user,
        scope: (this.#tokens.currentScope(claims) ?? []).map(({ database, permission }) => ({ database, permission })),
        lastUsedAtMs: Math.round(usedAtMs),
        issuedAtMs: claims.issuedAtMs,
        expiresAtMs: claims.expiresAtMs,
        name: claims.name ?? '',
        address,
        userAgent,
      }));
  }

  /**
   * Describes a user for a request that is relayed to another node.
   * @param readsScopes whether that node certainly applies the scope of a token, which earlier versions ignore
   * @throws QuorateError PERMISSION_DENIED for tokens with a scope, unless it does
   */
  relayedUser({ user, tokenId, isUnscoped, scope }: Identity, { readsScopes = false } = {}): RelayedUser {
    if (!isUnscoped && (!readsScopes || scope === undefined)) {
      throw new QuorateError('PERMISSION_DENIED', 'this token is only valid for requests to the node itself', {
        hint: 'Use a token without a scope, or send the request to the other node.',
      });
    }
    const { tokenGeneration } = this.users.require(user);
    return { name: user, tokenId, tokenGeneration, ...(scope && { scope: { permissions: [...scope] } }) };
  }

  /**
   * The identity for a request that another node has relayed, with the user's permissions on this node.
   * @throws QuorateError PERMISSION_DENIED if it is not the same user
   */
  identityOfRelayedUser(relayed: RelayedUser): Identity {
    const { name: user, tokenId: id, tokenGeneration: generation } = relayed;
    // The other node has left out the permissions on deleted databases.
    const scope = relayed.scope && this.#tokens.bindScope(relayed.scope.permissions.map(checkGrant));
    const claims = { user, generation, id, issuer: '', issuedAtMs: 0, expiresAtMs: 0, scope };
    try {
      this.#tokens.requireUser(claims);
    } catch (cause) {
      const { nodeName } = this.#options.node;
      throw new QuorateError('PERMISSION_DENIED', `${nodeName} has users of its own, and does not know this ${user}`, {
        hint: 'Log in there. To share the users, put them in a group: quorate group create systemdb',
        cause,
      });
    }
    return new TokenIdentity(claims, this.#tokens);
  }

  /**
   * Ends the grants and scopes on a deleted database, so that none of them applies to a new one with the same name. A server that
   * follows the one with the users ends them only for itself. Another member of the group of `systemdb` leaves it to the primary.
   * @param upstream what the database has followed. A copy from the server with the users keeps the grants of its original.
   */
  async forgetDatabase(name: string, upstream?: NodeAddress): Promise<void> {
    const { role, group, replication } = this.#options.systemDatabase()?.settings ?? {};
    if (role === 'primary') {
      return await this.users.forgetDatabase(name);
    }
    const { host, port } = replication?.upstream ?? {};
    const hasOriginalWithUsers = upstream !== undefined && upstream.host === host && upstream.port === port;
    if (role === 'replica' && group === undefined && !hasOriginalWithUsers) {
      this.#userDirectory.record(name);
    }
  }

  /** Whether a token is recorded, or was issued or used here since the start. */
  knowsToken(id: string): boolean {
    return this.#tokens.hasSeen(id) || this.#tokenRecords.has(id);
  }

  /** Revokes a token on all nodes that share this `systemdb`. @throws QuorateError READ_ONLY_REPLICA, OVERLOADED */
  async revokeToken(id: string, caller: { readonly isSysadmin: boolean }): Promise<void> {
    const { runtime } = this.#options;
    await this.users.revokeToken(id, runtime.clock.nowMs() + this.limits.maxTokenTtlMs, caller);
    this.permissionWatch.checkAll();
  }

  /**
   * Creates a new signing key and returns its id. Existing tokens stay valid until they expire, unless `revokeOld` is set; on
   * the primary of `systemdb`, that also revokes the tokens of other nodes.
   */
  async rotateKeys({ revokeOld }: { readonly revokeOld: boolean }): Promise<string> {
    // The argument is how long the tokens of earlier keys stay valid, in milliseconds.
    this.#keys.rotate(revokeOld ? 0 : this.limits.maxTokenTtlMs);
    await this.publishKeys(revokeOld ? 'remove' : 'keep');
    return this.#keys.signingKey.id;
  }

  /**
   * Publishes the keys of this node, so that other nodes accept its tokens. Only possible on the primary of `systemdb`. Each new
   * primary does this, so it also upgrades the tables.
   */
  async publishKeys(otherNodesKeys: 'keep' | 'remove' = 'keep'): Promise<void> {
    const database = this.#options.systemDatabase();
    if (database?.settings.role !== 'primary') {
      return;
    }
    const published = this.#userDirectory.current().keys;
    await this.users.upgradeTables();
    const { validKeys } = this.#keys;
    const isPublished = validKeys.every(({ id, validUntilMs }) => published.get(id)?.validUntilMs === validUntilMs);
    if (!isPublished || otherNodesKeys === 'remove') {
      await this.users.publishKeys(this.#options.node.nodeId, validKeys, otherNodesKeys);
    }
  }

  /** @throws QuorateError READ_ONLY_REPLICA, UNAVAILABLE */
  #writableSystemDatabase(): Database {
    const database = this.#options.systemDatabase();
    if (database === undefined) {
      throw new QuorateError('UNAVAILABLE', 'systemdb is not open, perhaps because this server is starting', {
        hint: 'Try again in a moment. If it persists, check the server log.',
      });
    }
    const { role, replication } = database.settings;
    if (role !== 'primary') {
      const { host = '', port = 0 } = replication.upstream ?? {};
      throw new QuorateError('READ_ONLY_REPLICA', `this server gets its users from ${host}:${port}`, {
        hint: `Change them there: quorate --host ${host} --port ${port} …`,
        details: { primaryHost: host, primaryPort: port },
      });
    }
    return database;
  }

  [Symbol.dispose](): void {
    this.#startRetry?.cancel();
    this.permissionWatch[Symbol.dispose]();
    this.audit[Symbol.dispose]();
  }
}

/** Interval for checking the permissions of open streams, in milliseconds. */
const permissionCheckIntervalMs = 1_000;

interface WatchedStream {
  /** Throws if the stream is no longer allowed. */
  readonly check: () => void;
  readonly end: (error: QuorateError) => void;
}

/** Ends open streams whose user has lost the permission for them. */
class StreamWatch implements Disposable {
  readonly #schedule: Schedule;
  readonly #watched = new Set<WatchedStream>();

  constructor(timers: Timers) {
    this.#schedule = new Schedule(timers);
  }

  /** Watches a stream until it is ended or the returned function is called. */
  add(watched: WatchedStream): () => void {
    this.#watched.add(watched);
    this.#schedule.every(permissionCheckIntervalMs, () => {
      this.checkAll();
      return this.#watched.size > 0;
    });
    return () => this.#watched.delete(watched);
  }

  /** Checks all streams now. */
  checkAll(): void {
    for (const watched of this.#watched) {
      try {
        watched.check();
      } catch (thrown) {
        const error = asQuorateError(thrown);
        // Other errors, such as unavailable users, do not mean that a permission was lost.
        if (error.code === 'PERMISSION_DENIED' || error.code === 'UNAUTHENTICATED') {
          this.#watched.delete(watched);
          watched.end(error);
        }
      }
    }
  }

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
    this.#watched.clear();
  }
}
