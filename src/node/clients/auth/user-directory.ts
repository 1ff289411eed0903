/** Reads users, token keys and revoked tokens from `systemdb` and caches them in memory so that checking a request needs no SQL. */
import { createHash, type KeyObject, timingSafeEqual } from 'node:crypto';
import type { Row } from '../../../api/interface.ts';
import type { Database } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import { ReadConnection } from '../../../sqlite/interface.ts';
import { type Grant, grantsAllow, isPermission, type Permission } from './permissions.ts';
import { publicKeyOf } from './token-keys.ts';

/** User name with which the nodes of a cluster call each other; not allowed for other users. */
export const clusterUserName = '$cluster';

/** Minimum length: a secret as hard to guess as a key needs no slow hash. */
const minSecretLength = 32;

/**
 * Adds the internal user for nodes of the same cluster to the users of `systemdb`. It logs in with the cluster secret and has
 * all permissions.
 */
export class ClusterUsers implements UserSource {
  readonly #users: UserSource;
  #secretDigest: Buffer | undefined;
  #clusterUser: StoredUser | undefined;
  #cache: { readonly list: UserList; readonly extended: UserList } | undefined;

  /** @throws QuorateError INVALID_ARGUMENT for a secret that is too short */
  constructor(users: UserSource, secret: string | undefined) {
    this.#users = users;
    if (secret !== undefined) {
      this.useSecret(secret);
    }
  }

  /** @throws QuorateError INVALID_ARGUMENT for a secret that is too short */
  useSecret(secret: string): void {
    if (secret.length < minSecretLength) {
      throw new QuorateError('INVALID_ARGUMENT', `the cluster secret needs at least ${minSecretLength} characters`, {
        hint: 'Create one with: openssl rand -hex 32',
      });
    }
    this.#cache = undefined;
    this.#secretDigest = digest(secret);
    this.#clusterUser = {
      name: clusterUserName,
      passwordHash: '',
      isSysadmin: true,
      isActive: true,
      // Changing the secret revokes all earlier tokens.
      tokenGeneration: digest(`generation ${secret}`).toString('hex'),
      createdAtMs: 0,
      grants: [],
    };
  }

  current(): UserList {
    const list = this.#users.current();
    if (this.#clusterUser === undefined) {
      return list;
    }
    if (this.#cache?.list !== list) {
      const users = new Map([...list.users, [clusterUserName, this.#clusterUser] as const]);
      this.#cache = { list, extended: { ...list, users } };
    }
    return this.#cache.extended;
  }

  /** Returns the internal user if the secret is right. */
  userForSecret(secret: string): StoredUser | undefined {
    const isCorrect = this.#secretDigest !== undefined && timingSafeEqual(this.#secretDigest, digest(secret));
    return isCorrect ? this.#clusterUser : undefined;
  }
}

function digest(text: string): Buffer {
  return createHash('sha256').update(text).digest();
}

/** Timeout for SQLite locks in milliseconds; readers of a WAL hardly ever wait. */
const busyTimeoutMs = 1_000;

export interface StoredUser {
  readonly name: string;
  readonly passwordHash: string;
  readonly isSysadmin: boolean;
  readonly isActive: boolean;
  /** Changes whenever all tokens of the user are revoked. */
  readonly tokenGeneration: string;
  readonly createdAtMs: number;
  readonly grants: readonly StoredGrant[];
}

interface StoredGrant extends Grant {
  /** When it began, in milliseconds since 1970. Absent if it came with the user, or from a version that did not record that. */
  readonly grantedAtMs?: number;
}

/** When the oldest of the grants began that let a user read a database, in milliseconds since 1970. */
export function readingSinceMs({ grants, createdAtMs }: StoredUser, database: string): number {
  const reading = grants.filter((grant) => grantsAllow([grant], database, 'read'));
  // The recorded time can be that of an earlier user of this name.
  return Math.max(createdAtMs, Math.min(...reading.map(({ grantedAtMs = 0 }) => grantedAtMs)));
}

/** Permissions of a user without the restrictions of a token. */
export function userHasPermission(
  { isSysadmin, grants }: StoredUser,
  database: string,
  permission: Permission,
): boolean {
  return isSysadmin || grantsAllow(grants, database, permission);
}

export interface StoredKey {
  readonly publicKey: KeyObject;
  readonly nodeId: string;
  /** Milliseconds since 1970; null for a key in use. */
  readonly validUntilMs: number | null;
}

/** All users, keys and revoked tokens at one point in time. */
export interface UserList {
  /** Version of the tables; see `systemTables`. */
  readonly version: number;
  readonly users: ReadonlyMap<string, StoredUser>;
  readonly keys: ReadonlyMap<string, StoredKey>;
  readonly revokedTokens: ReadonlySet<string>;
  /**
   * The id by which scopes name the present or next database of a name. It is 0 for a name that is missing here, and each deletion of a
   * database gives its name a higher id than any before. The id in the database's log would not do: a restore, an import and a takeover
   * change it, and a node without a copy does not have it.
   */
  readonly databaseIds: ReadonlyMap<string, number>;
  /** The highest of these ids. */
  readonly lastDatabaseId: number;
  /** When this server has deleted databases without being able to change `systemdb`, in milliseconds since 1970, by name. */
  readonly deletedHereAtMs?: ReadonlyMap<string, number>;
}

/** Provides the current users. @throws QuorateError UNAVAILABLE while they are not loaded */
export interface UserSource {
  current(): UserList;
}

type SystemDatabase = Pick<Database, 'filePath' | 'positions'>;

/**
 * Caches the content of `systemdb` in memory, and reloads it when the database shows a later transaction. A change is therefore
 * effective as soon as it is committed on this node or applied on a replica. Each request costs a look at the positions in
 * shared memory, each change a read of the tables, whose size is limited.
 */
export class UserDirectory implements UserSource {
  readonly #database: () => SystemDatabase | undefined;
  #list: UserList | undefined;
  #cachedPosition: { readonly filePath: string; readonly term: number; readonly applied: number } | undefined;

  /** @param database the system database; undefined while it is closed, when the cached users remain valid */
  constructor(database: () => SystemDatabase | undefined) {
    this.#database = database;
  }

  current(): UserList {
    const database = this.#database();
    if (database === undefined) {
      if (this.#list === undefined) {
        const hint = 'Try again in a moment. If it persists, check the server log.';
        throw usersMissingError('systemdb is not open, perhaps because this server is starting', hint);
      }
      return this.#list;
    }
    const { applied, term } = database.positions();
    const { filePath } = database;
    const cachedPosition = this.#cachedPosition;
    const isSameHistory =
      term === cachedPosition?.term && filePath === cachedPosition.filePath && applied >= cachedPosition.applied;
    if (this.#list === undefined || !isSameHistory || applied !== cachedPosition.applied) {
      this.#list = readUsers(filePath, isSameHistory ? this.#list : undefined);
      this.#cachedPosition = { filePath, term, applied };
    }
    return this.#list;
  }
}

/** Milliseconds after which a client can ask again whether a node has its users. */
const retryAfterMs = 100;

/** The error while a node may lack users, with `details.retryAfterMs`. */
export function usersMissingError(message: string, hint: string, cause?: QuorateError): QuorateError {
  return new QuorateError('UNAVAILABLE', message, { cause, hint, details: { retryAfterMs } });
}

/** Opens the file of `systemdb` for reading. */
export function connectToUsers(filePath: string): ReadConnection {
  return ReadConnection.open(filePath, { busyTimeoutMs });
}

/** @param earlier the list at an earlier position of the same history */
function readUsers(filePath: string, earlier: UserList | undefined): UserList {
  using connection = connectToUsers(filePath);
  return connection.snapshot(() => {
    if (connection.get("SELECT 1 FROM sqlite_schema WHERE name = 'revoked_tokens'") === undefined) {
      const hint = 'Its systemdb is a replica without data so far. The log of this server says what it waits for.';
      throw usersMissingError('this server has not loaded its users yet', hint);
    }
    const grants = Map.groupBy(readGrants(connection), ({ user }) => String(user));
    const users = connection
      .all('SELECT * FROM users')
      .map((row) => userOf(row, grants.get(String(row['name'])) ?? []));
    const keys = connection.all('SELECT * FROM token_keys').map((row) => [String(row['id']), keyOf(row)] as const);
    const revoked = connection.all('SELECT id FROM revoked_tokens').map(({ id }) => String(id));
    const version = Number(connection.get('SELECT user_version FROM pragma_user_version')?.['user_version']);
    return {
      version,
      users: new Map(users.map((user) => [user.name, user])),
      keys: new Map(keys),
      revokedTokens: new Set(revoked),
      ...readDatabaseIds(connection, earlier),
    };
  });
}

type DatabaseIds = Pick<UserList, 'databaseIds' | 'lastDatabaseId'>;

/** Reads only the ids that are new since an earlier list, because the table has a row for each name that was ever deleted. */
function readDatabaseIds(connection: ReadConnection, earlier: DatabaseIds | undefined): DatabaseIds {
  const { databaseIds, lastDatabaseId } = earlier ?? { databaseIds: new Map<string, number>(), lastDatabaseId: 0 };
  // The table is missing until a primary has upgraded `systemdb`.
  const hasTable = connection.get("SELECT 1 FROM sqlite_schema WHERE name = 'database_ids'") !== undefined;
  const sql = 'SELECT name, id FROM database_ids WHERE id > ? ORDER BY id';
  const added = hasTable ? connection.all(sql, [lastDatabaseId]) : [];
  if (added.length === 0) {
    return { databaseIds, lastDatabaseId };
  }
  const extended = new Map(databaseIds);
  for (const { name, id } of added) {
    extended.set(String(name), Number(id));
  }
  return { databaseIds: extended, lastDatabaseId: Number(added.at(-1)?.['id']) };
}

function readGrants(connection: ReadConnection): readonly Row[] {
  const hasTimes = connection.get("SELECT 1 FROM sqlite_schema WHERE name = 'grant_times'") !== undefined;
  return connection.all(`SELECT * FROM permissions${hasTimes ? ' NATURAL LEFT JOIN grant_times' : ''}`);
}

function userOf(row: Row, grants: readonly Row[]): StoredUser {
  return {
    name: String(row['name']),
    passwordHash: String(row['password_hash']),
    isSysadmin: row['is_sysadmin'] === 1,
    isActive: row['is_active'] === 1,
    tokenGeneration: String(row['token_generation']),
    createdAtMs: Number(row['created_at_ms']),
    // A newer primary may have permissions that this version does not know; they are ignored.
    grants: grants.flatMap(({ database, permission, granted_at_ms: grantedAtMs }) => {
      const name = String(permission);
      const time = typeof grantedAtMs === 'number' && { grantedAtMs };
      return isPermission(name) ? [{ database: String(database), permission: name, ...time }] : [];
    }),
  };
}

function keyOf(row: Row): StoredKey {
  const validUntilMs = row['valid_until_ms'];
  return {
    publicKey: publicKeyOf({ publicKey: String(row['public_key']) }),
    nodeId: String(row['node_id']),
    validUntilMs: validUntilMs === null ? null : Number(validUntilMs),
  };
}
