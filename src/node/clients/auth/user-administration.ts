/**
 * The tables of `systemdb`, the replicated database that holds the users of a server, and all changes to them. Each token carries the token
 * generation of its user, a random value; replacing that value revokes all tokens of the user.
 */
import type { Database, TransactOptions } from '../../../database/interface.ts';
import { asQuorateError, isQuorateError, QuorateError } from '../../../errors/interface.ts';
import { latestVersion, missingSteps, type Runtime, type StoredFormat } from '../../../runtime/interface.ts';
import type { SqlValue, Statement, StatementResult } from '../../../sqlite/interface.ts';
import {
  type AppliedAdminPassword,
  hashPassword,
  maxPasswordLength,
  needsRehash,
  type PasswordCache,
} from './passwords.ts';
import type { Grant, Permission } from './permissions.ts';
import type { PublishedKey } from './token-keys.ts';
import { clusterUserName, type StoredUser, type UserSource, userHasPermission } from './user-directory.ts';

/** Times are milliseconds since 1970. */
const createTables: readonly Statement[] = [
  `CREATE TABLE IF NOT EXISTS users (
    name TEXT PRIMARY KEY NOT NULL,
    password_hash TEXT NOT NULL,
    is_sysadmin INTEGER NOT NULL CHECK (is_sysadmin IN (0, 1)),
    is_active INTEGER NOT NULL CHECK (is_active IN (0, 1)),
    token_generation TEXT NOT NULL,
    created_at_ms INTEGER NOT NULL
  ) STRICT, WITHOUT ROWID`,
  `CREATE TABLE IF NOT EXISTS permissions (
    user TEXT NOT NULL,
    database TEXT NOT NULL,
    permission TEXT NOT NULL,
    PRIMARY KEY (user, database, permission)
  ) STRICT, WITHOUT ROWID`,
  `CREATE TABLE IF NOT EXISTS token_keys (
    id TEXT PRIMARY KEY NOT NULL,
    public_key TEXT NOT NULL,
    node_id TEXT NOT NULL,
    created_at_ms INTEGER NOT NULL,
    valid_until_ms INTEGER
  ) STRICT, WITHOUT ROWID`,
  `CREATE TABLE IF NOT EXISTS revoked_tokens (
    id TEXT PRIMARY KEY NOT NULL,
    keep_until_ms INTEGER NOT NULL
  ) STRICT, WITHOUT ROWID`,
].map((sql) => ({ sql }));

const addTokenTables: readonly Statement[] = [
  `CREATE TABLE IF NOT EXISTS tokens (
    id TEXT PRIMARY KEY NOT NULL,
    user TEXT NOT NULL,
    generation TEXT NOT NULL,
    key_id TEXT NOT NULL,
    issued_at_ms INTEGER NOT NULL,
    expires_at_ms INTEGER NOT NULL,
    claims TEXT NOT NULL
  ) STRICT`,
  'CREATE INDEX IF NOT EXISTS tokens_by_user ON tokens (user, expires_at_ms)',
  'CREATE INDEX IF NOT EXISTS tokens_by_expiry ON tokens (expires_at_ms)',
  // See `UserList.databaseIds`. Rows are never removed, because the tokens of a later database of the name depend on them.
  `CREATE TABLE IF NOT EXISTS database_ids (
    name TEXT PRIMARY KEY NOT NULL,
    id INTEGER NOT NULL UNIQUE
  ) STRICT, WITHOUT ROWID`,
].map((sql) => ({ sql }));

/** When the permissions began that were granted to existing users. Rows can outlast their permissions. */
const addGrantTimes: readonly Statement[] = [
  {
    sql: `CREATE TABLE IF NOT EXISTS grant_times (
      user TEXT NOT NULL,
      database TEXT NOT NULL,
      permission TEXT NOT NULL,
      granted_at_ms INTEGER NOT NULL,
      PRIMARY KEY (user, database, permission)
    ) STRICT, WITHOUT ROWID`,
  },
];

/**
 * The tables of `systemdb`; its `user_version` is their version. Each new primary runs the missing steps. Nodes of the
 * previous version use the same tables during an upgrade, so steps may only add tables.
 */
export const systemTables: StoredFormat<readonly Statement[]> = {
  name: 'systemdb',
  first: 0,
  steps: [createTables, addTokenTables, addGrantTimes],
};

/**
 * For users that are restored from a backup: tokens that were revoked since must not become valid again, and the keys are those of
 * other nodes. Everyone must log in again.
 */
export const invalidateAllTokensStatements: readonly Statement[] = [
  'DELETE FROM token_keys',
  'DELETE FROM revoked_tokens',
  'UPDATE users SET token_generation = lower(hex(randomblob(12)))',
].map((sql) => ({ sql }));

/** Name of the super-admin that the first start creates. */
export const adminUser = 'admin';

/** Minimum length of a password in characters. */
const minPasswordLength = 8;

/** Maximum number of permissions per user; each node keeps them in memory. */
const maxGrants = 1_000;

/** Pause after a failed rehash, so that logins do not each compute a hash while `systemdb` refuses writes. */
const rehashRetryMs = 60_000;

const namePattern = /^[A-Za-z0-9][A-Za-z0-9._@-]{0,62}$/;

export function isUserName(name: string): boolean {
  return namePattern.test(name);
}

const tokenIdPattern = /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/;

interface NewUser {
  readonly name: string;
  readonly password: string;
  readonly isSysadmin: boolean;
  readonly grants: readonly Grant[];
}

interface UserAdministrationOptions {
  readonly users: UserSource;
  readonly passwords: PasswordCache;
  readonly runtime: Runtime;
  /** The system database if this node can change users. @throws QuorateError READ_ONLY_REPLICA, UNAVAILABLE */
  readonly database: () => Pick<Database, 'writer'>;
  readonly maxUsers: number;
  readonly maxRevokedTokens: number;
}

/** SQL condition: an active super-admin remains without this user. */
const notTheLastSysadmin =
  '(NOT (is_sysadmin AND is_active) OR (SELECT count(*) FROM users WHERE is_sysadmin AND is_active) > 1)';

/** Manages users, permissions, keys and revoked tokens in `systemdb`. Each call is one replicated transaction. */
export class UserAdministration {
  readonly #options: UserAdministrationOptions;
  #isRehashing = false;
  #nextRehashAtMs = 0;

  constructor(options: UserAdministrationOptions) {
    this.#options = options;
  }

  /** @throws QuorateError USER_EXISTS, INVALID_ARGUMENT; OVERLOADED at the limit of users */
  async create({ name, password, isSysadmin, grants }: NewUser): Promise<StoredUser> {
    const { runtime, maxUsers } = this.#options;
    if (!isUserName(name)) {
      throw new QuorateError('INVALID_ARGUMENT', `invalid user name: ${JSON.stringify(name)}`, {
        hint: 'Use 1 to 63 letters, digits, ".", "_", "@" and "-", starting with a letter or digit.',
      });
    }
    if (grants.length > maxGrants) {
      throw new QuorateError('INVALID_ARGUMENT', `a user can have at most ${maxGrants} permissions`);
    }
    const hash = await this.#validateAndHash(password);
    const insert = `INSERT INTO users SELECT ?, ?, ?, 1, ?, ? WHERE (SELECT count(*) FROM users) < ${maxUsers}
      ON CONFLICT (name) DO NOTHING`;
    const values = [name, hash, Number(isSysadmin), this.#newTokenGeneration(), Math.floor(runtime.clock.nowMs())];
    const selectExisting = { sql: 'SELECT 1 FROM users WHERE name = ?', parameters: [name] };
    // The password hash ensures that the grants apply only to the user inserted above, not to an existing one.
    const grantRows = grants.map(({ database, permission }) => ({
      sql: 'INSERT INTO permissions SELECT name, ?, ? FROM users WHERE name = ? AND password_hash = ? ON CONFLICT DO NOTHING',
      parameters: [database, permission, name, hash],
    }));
    const [existing, inserted] = await this.#transact([
      selectExisting,
      { sql: insert, parameters: values },
      ...grantRows,
    ]);
    if (existing?.rows.length === 1) {
      throw new QuorateError('USER_EXISTS', `user ${name} already exists`);
    }
    if (inserted?.changes !== 1) {
      throw new QuorateError('OVERLOADED', `this server has reached its limit of ${maxUsers} users`, {
        hint: 'Delete a user, or raise max-users.',
      });
    }
    return this.require(name);
  }

  /** All users, sorted by name. */
  list(): StoredUser[] {
    return [...this.#options.users.current().users.values()].sort((a, b) => (a.name < b.name ? -1 : 1));
  }

  /** Whether a user still exists and has a permission. The nodes of a cluster have all. */
  may(name: string, database: string, permission: Permission): boolean {
    const user = this.#options.users.current().users.get(name);
    return name === clusterUserName || (user?.isActive === true && userHasPermission(user, database, permission));
  }

  /** @throws QuorateError USER_NOT_FOUND */
  require(name: string): StoredUser {
    const user = this.#options.users.current().users.get(name);
    if (user === undefined) {
      throw new QuorateError('USER_NOT_FOUND', `user ${JSON.stringify(name)} does not exist`, {
        hint: 'List the users with: quorate user list',
      });
    }
    return user;
  }

  /** Also revokes all tokens of the user. @throws QuorateError USER_NOT_FOUND, INVALID_ARGUMENT */
  async setPassword(name: string, password: string): Promise<void> {
    this.require(name);
    const parameters = [await this.#validateAndHash(password), this.#newTokenGeneration(), name];
    await this.#changeUser(name, 'UPDATE users SET password_hash = ?, token_generation = ? WHERE name = ?', parameters);
  }

  /**
   * Replaces a weak hash that a password has just matched, and keeps the user's tokens valid. Never rejects: on a replica, during another
   * rehash or after a failure, the hash stays until a later login.
   */
  async rehashPassword({ name, passwordHash }: StoredUser, password: string): Promise<void> {
    const { runtime, passwords, database } = this.#options;
    if (!needsRehash(passwordHash) || this.#isRehashing || runtime.clock.monotonicMs() < this.#nextRehashAtMs) {
      return;
    }
    this.#isRehashing = true;
    try {
      // This throws on a replica, before the slow hash.
      database();
      // The condition on the old hash prevents overwriting a password that was changed meanwhile.
      const sql = 'UPDATE users SET password_hash = ? WHERE name = ? AND password_hash = ?';
      await this.#transact([{ sql, parameters: [await passwords.hash(password), name, passwordHash] }]);
    } catch (error) {
      this.#nextRehashAtMs = runtime.clock.monotonicMs() + rehashRetryMs;
      runtime.logger.debug({ user: name, error: asQuorateError(error).message }, 'postponed rehashing a password');
    } finally {
      this.#isRehashing = false;
    }
  }

  /** A disabled user cannot log in and has no valid tokens. @throws QuorateError USER_NOT_FOUND, INVALID_ARGUMENT */
  async setActive(name: string, isActive: boolean): Promise<StoredUser> {
    const sql = `UPDATE users SET is_active = ?, token_generation = ? WHERE name = ? AND (? OR ${notTheLastSysadmin})`;
    await this.#changeUser(name, sql, [Number(isActive), this.#newTokenGeneration(), name, Number(isActive)]);
    return this.require(name);
  }

  /** @throws QuorateError USER_NOT_FOUND, INVALID_ARGUMENT for the last super-admin */
  async delete(name: string): Promise<void> {
    const permissions = {
      sql: 'DELETE FROM permissions WHERE user = ? AND user NOT IN (SELECT name FROM users)',
      parameters: [name],
    };
    await this.#changeUser(name, `DELETE FROM users WHERE name = ? AND ${notTheLastSysadmin}`, [name], [permissions]);
  }

  /** @throws QuorateError USER_NOT_FOUND, INVALID_ARGUMENT for the last super-admin */
  async setSysadmin(name: string, isSysadmin: boolean): Promise<StoredUser> {
    const sql = `UPDATE users SET is_sysadmin = ? WHERE name = ? AND (? OR ${notTheLastSysadmin})`;
    await this.#changeUser(name, sql, [Number(isSysadmin), name, Number(isSysadmin)]);
    return this.require(name);
  }

  /** @throws QuorateError USER_NOT_FOUND */
  async grant(name: string, { database, permission }: Grant): Promise<StoredUser> {
    const { grants } = this.require(name);
    if (grants.length >= maxGrants) {
      throw new QuorateError('OVERLOADED', `${name} has reached the limit of ${maxGrants} permissions`, {
        hint: 'Grant it on all databases (*), or revoke other permissions.',
      });
    }
    await this.upgradeTables();
    const purge = {
      sql: `DELETE FROM grant_times AS t WHERE NOT EXISTS (
        SELECT 1 FROM permissions p WHERE (p.user, p.database, p.permission) = (t.user, t.database, t.permission))`,
    };
    // Granting a permission again keeps its time, so that the consumers of the user continue.
    const recordTime = {
      sql: 'INSERT INTO grant_times SELECT ?1, ?2, ?3, ?4 WHERE (?1, ?2, ?3) NOT IN permissions',
      parameters: [name, database, permission, Math.floor(this.#options.runtime.clock.nowMs())],
    };
    const sql = 'INSERT INTO permissions SELECT name, ?, ? FROM users WHERE name = ? ON CONFLICT DO NOTHING';
    // A promoted server still stores the grants that it has ended only for itself. Such a one must begin anew.
    const hasEndedHere =
      this.#options.users.current().deletedHereAtMs?.has(database) === true &&
      !grants.some((held) => held.database === database && held.permission === permission);
    const removeEnded = {
      sql: 'DELETE FROM permissions WHERE user = ? AND database = ? AND permission = ? AND ?',
      parameters: [name, database, permission, Number(hasEndedHere)],
    };
    await this.#transact([removeEnded, purge, recordTime, { sql, parameters: [database, permission, name] }]);
    return this.require(name);
  }

  /** Revokes exactly one grant. @throws QuorateError USER_NOT_FOUND; INVALID_ARGUMENT if it does not exist */
  async revoke(name: string, { database, permission }: Grant): Promise<StoredUser> {
    this.require(name);
    const sql = 'DELETE FROM permissions WHERE user = ? AND database = ? AND permission = ?';
    const [result] = await this.#transact([{ sql, parameters: [name, database, permission] }]);
    if (result?.changes !== 1) {
      throw new QuorateError('INVALID_ARGUMENT', `${name} has no grant for ${permission} on ${database}`, {
        hint: 'List the grants with: quorate user list. A broader grant may include this permission.',
      });
    }
    return this.require(name);
  }

  /** Ends all grants and scopes on a deleted database, so that none of them applies to a new one with the same name. */
  async forgetDatabase(database: string): Promise<void> {
    await this.upgradeTables();
    await this.#transact([
      { sql: 'DELETE FROM permissions WHERE database = ?', parameters: [database] },
      { sql: 'REPLACE INTO database_ids SELECT ?, coalesce(max(id), 0) + 1 FROM database_ids', parameters: [database] },
    ]);
  }

  /** Revokes all tokens of a user. @throws QuorateError USER_NOT_FOUND */
  async revokeTokens(name: string): Promise<void> {
    await this.#changeUser(name, 'UPDATE users SET token_generation = ? WHERE name = ?', [
      this.#newTokenGeneration(),
      name,
    ]);
  }

  /**
   * Revokes one token. Half of the limit of revoked tokens is reserved for super-admins.
   * @param keepUntilMs when it has certainly expired and need not be remembered any longer
   */
  async revokeToken(id: string, keepUntilMs: number, { isSysadmin }: { readonly isSysadmin: boolean }): Promise<void> {
    if (!tokenIdPattern.test(id)) {
      throw new QuorateError('INVALID_ARGUMENT', 'invalid token id', {
        hint: 'Use the id that was printed with the token (its "jti" claim), not the token itself, which is a secret.',
      });
    }
    const { runtime, users } = this.#options;
    const maxRevokedTokens = Math.ceil(this.#options.maxRevokedTokens / (isSysadmin ? 1 : 2));
    const purge = { sql: 'DELETE FROM revoked_tokens WHERE keep_until_ms <= ?', parameters: [runtime.clock.nowMs()] };
    const insert = {
      sql: `INSERT INTO revoked_tokens SELECT ?, ? WHERE (SELECT count(*) FROM revoked_tokens) < ${maxRevokedTokens}
        ON CONFLICT DO NOTHING`,
      parameters: [id, Math.ceil(keepUntilMs)],
    };
    await this.#transact([purge, insert]);
    if (!users.current().revokedTokens.has(id)) {
      throw new QuorateError('OVERLOADED', `limit of ${maxRevokedTokens} revoked tokens reached`, {
        hint: 'Revoke all tokens of a user instead (quorate token revoke --user USER), or raise max-revoked-tokens.',
      });
    }
  }

  /**
   * Publishes the keys of a node to all nodes that share this `systemdb`.
   * @param otherNodesKeys whether to keep the keys of other nodes
   */
  async publishKeys(nodeId: string, keys: readonly PublishedKey[], otherNodesKeys: 'keep' | 'remove'): Promise<void> {
    const drop =
      otherNodesKeys === 'remove'
        ? { sql: 'DELETE FROM token_keys' }
        : {
            sql: 'DELETE FROM token_keys WHERE node_id = ? OR valid_until_ms <= ?',
            parameters: [nodeId, this.#options.runtime.clock.nowMs()],
          };
    const inserts = keys.map(({ id, publicKey, createdAtMs, validUntilMs }) => ({
      sql: 'INSERT INTO token_keys VALUES (?, ?, ?, ?, ?)',
      parameters: [id, publicKey, nodeId, createdAtMs, validUntilMs],
    }));
    await this.#transact([drop, ...inserts]);
  }

  /**
   * Creates the tables and the administrator on the first start of a primary. On later starts, sets the administrator password
   * if the options have changed. Returns the password if it was generated.
   */
  async ensureAdmin(password: string | undefined, appliedPassword: AppliedAdminPassword): Promise<string | undefined> {
    await this.upgradeTables();
    const { users, runtime } = this.#options;
    if (users.current().users.size === 0) {
      const initialPassword = password ?? Buffer.from(runtime.random.bytes(18)).toString('base64url');
      const { passwordHash } = await this.create({
        name: adminUser,
        password: initialPassword,
        isSysadmin: true,
        grants: [],
      });
      appliedPassword.remember(passwordHash);
      return password === undefined ? initialPassword : undefined;
    }
    if (password === undefined) {
      await this.rememberAdminPassword(password, appliedPassword);
    } else {
      await this.#applyAdminPassword(password, appliedPassword);
    }
    return undefined;
  }

  /** Creates the tables, or adds those that an earlier version lacks. A newer primary may have added more. */
  async upgradeTables(options?: Pick<TransactOptions, 'acks'>): Promise<void> {
    const latest = latestVersion(systemTables);
    const steps = missingSteps(systemTables, Math.min(this.#tableVersion, latest), 'systemdb');
    if (steps.length > 0) {
      await this.#transact([...steps.flat(), { sql: `PRAGMA user_version = ${latest}` }], options);
    }
  }

  /** The version of the tables; 0 if there are none. This only reads, because a server must start on a full disk too. */
  get #tableVersion(): number {
    try {
      return this.#options.users.current().version;
    } catch (error) {
      if (isQuorateError(error) && error.code === 'UNAVAILABLE') {
        return 0;
      }
      throw error;
    }
  }

  /**
   * Remembers the password of the options without setting it, so that only a different one takes effect at the next start of a
   * primary.
   */
  async rememberAdminPassword(password: string | undefined, appliedPassword: AppliedAdminPassword): Promise<boolean> {
    const isNew = password === undefined ? !appliedPassword.isRemembered : !(await appliedPassword.matches(password));
    if (isNew) {
      const { random } = this.#options.runtime;
      appliedPassword.remember(
        password === undefined ? '' : await hashPassword(password, (size) => random.bytes(size)),
      );
    }
    return isNew;
  }

  /** Sets the password if the options have changed since the last start. Otherwise the stored password may be newer. */
  async #applyAdminPassword(password: string, appliedPassword: AppliedAdminPassword): Promise<void> {
    const { users, runtime } = this.#options;
    const admin = users.current().users.get(adminUser);
    if (admin !== undefined && (await this.#options.passwords.verify(password, admin.passwordHash))) {
      return appliedPassword.remember(admin.passwordHash);
    }
    if (admin !== undefined && appliedPassword.isRemembered && !(await appliedPassword.matches(password))) {
      await this.setPassword(adminUser, password);
      runtime.logger.info({ user: adminUser }, 'changed the administrator password');
      return appliedPassword.remember(this.require(adminUser).passwordHash);
    }
    await this.rememberAdminPassword(password, appliedPassword);
    const reason =
      admin === undefined
        ? 'the user was deleted'
        : 'the stored password may be newer. To change the password, restart with a different value';
    runtime.logger.warn({ user: adminUser }, `ignored the admin password option: ${reason}`);
  }

  async #validateAndHash(password: string): Promise<string> {
    if (password.length < minPasswordLength || password.length > maxPasswordLength) {
      throw new QuorateError(
        'INVALID_ARGUMENT',
        `a password must have ${minPasswordLength} to ${maxPasswordLength} characters`,
      );
    }
    return await this.#options.passwords.hash(password);
  }

  #newTokenGeneration(): string {
    return Buffer.from(this.#options.runtime.random.bytes(12)).toString('base64url');
  }

  /** Changes one user. The SQL condition prevents changing the last super-admin. */
  async #changeUser(
    name: string,
    sql: string,
    parameters: SqlValue[],
    furtherStatements: readonly Statement[] = [],
  ): Promise<void> {
    this.require(name);
    const [result] = await this.#transact([{ sql, parameters }, ...furtherStatements]);
    if (result?.changes !== 1) {
      this.require(name);
      throw new QuorateError('INVALID_ARGUMENT', `${name} is the last active super-admin of this server`, {
        hint: 'Add another one first: quorate user grant USER sysadmin',
      });
    }
  }

  async #transact(statements: readonly Statement[], options?: TransactOptions): Promise<readonly StatementResult[]> {
    return (await this.#options.database().writer.transact(statements, options)).results;
  }
}
