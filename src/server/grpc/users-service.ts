import { isQuorateError, QuorateError } from '../../errors/interface.ts';
import type { NodeClient } from '../../grpc-client/interface.ts';
import { checkGrant, type Identity, type Node, type StoredUser, systemDatabaseName } from '../../node/interface.ts';
import type {
  CreateTokenRequest,
  CreateTokenResponse,
  DatabasePermission,
  DatabaseStatus,
  GrantRequest,
  User,
  UsersServer,
} from '../../proto/interface.ts';
import { type Access, anyUser, type Methods, type RpcContext, sysadminOnly, themselvesOrSysadmin } from './rpc.ts';

/** Name of the permission that makes a user a super-admin. */
const sysadmin = 'sysadmin';

/** The Users service: users, permissions and tokens. */
export function usersService({ node }: RpcContext): Methods<UsersServer> {
  const { users, authenticator, permissionWatch } = node.security;
  return {
    createUser: {
      may: sysadminOnly,
      audit: 'user.create',
      run(request, { identity }) {
        const { user: name, password, sysadmin: isSysadmin, permissions } = request;
        const here = async () =>
          wireUser(await users.create({ name, password, isSysadmin, grants: permissions.map(checkGrant) }));
        return changeUsers(node, { identity, here, there: (primary) => primary.create(request) });
      },
    },
    listUsers: { may: sysadminOnly, run: () => ({ users: users.list().map(wireUser) }) },
    setPassword: {
      may: themselvesOrSysadmin,
      audit: 'user.password',
      async run(request, { identity, address }) {
        const { user, password, currentPassword } = request;
        if (!identity.isSysadmin) {
          // A stolen token must not be enough to lock out its owner.
          await authenticator.checkPassword(user, currentPassword, address);
        }
        const here = () => users.setPassword(user, password);
        await changeUsers(node, { identity, here, there: (primary) => primary.setPassword(request) });
        permissionWatch.checkAll();
        return {};
      },
    },
    setActive: {
      may: sysadminOnly,
      audit: 'user.set-active',
      async run({ user, active }, { identity }) {
        const here = async () => wireUser(await users.setActive(user, active));
        const there = (primary: NodeClient['users']) => primary.setActive(user, active);
        const changed = await changeUsers(node, { identity, here, there });
        permissionWatch.checkAll();
        return changed;
      },
    },
    deleteUser: {
      may: sysadminOnly,
      audit: 'user.delete',
      async run({ user }, { identity }) {
        await changeUsers(node, { identity, here: () => users.delete(user), there: (primary) => primary.delete(user) });
        permissionWatch.checkAll();
        return {};
      },
    },
    grant: {
      may: sysadminOnly,
      audit: 'user.grant',
      run(request, { identity }) {
        const here = () => changePermission(users, request, true);
        return changeUsers(node, { identity, here, there: (primary) => primary.grant(request) });
      },
    },
    revoke: {
      may: sysadminOnly,
      audit: 'user.revoke',
      async run(request, { identity }) {
        const here = () => changePermission(users, request, false);
        const changed = await changeUsers(node, { identity, here, there: (primary) => primary.revoke(request) });
        permissionWatch.checkAll();
        return changed;
      },
    },
    ...tokenMethods(node),
  };
}

type TokenMethods = Pick<
  Methods<UsersServer>,
  'createToken' | 'createLoginCode' | 'listTokens' | 'revokeToken' | 'revokeTokens' | 'rotateKeys'
>;

function tokenMethods(node: Node): TokenMethods {
  const { security } = node;
  const { users, permissionWatch } = security;
  return {
    createToken: {
      may: ofCallerOrSysadmin,
      audit: 'token.create',
      run: (request, { identity }) => createToken(node, { ...request, user: request.user || identity.user }, identity),
    },
    createLoginCode: {
      may: ofCallerOrSysadmin,
      audit: 'token.create-code',
      async run({ user }, { identity }) {
        const request = { user: user || identity.user, scope: [], ttlMs: 0, name: 'login link' };
        const here = async () => security.createLogin(request);
        const there = (primary: NodeClient['users']) => primary.createToken(request);
        const login = await (isMemberWithPrimary(node) ? changeUsers(node, { identity, here, there }) : here());
        return { ...security.loginCodes.create(request.user, login), httpUrl: node.httpUrl ?? '' };
      },
    },
    listTokens: { may: anyUser, run: (_, { identity }) => ({ tokens: security.listTokens(identity) }) },
    revokeToken: {
      may(identity, { id }) {
        // Any caller may revoke the token that it uses.
        if (identity.tokenId !== id) {
          identity.requireSysadmin();
        }
      },
      audit: 'token.revoke',
      async run({ id }, { identity }) {
        await revokeToken(node, id, identity);
        return {};
      },
    },
    revokeTokens: {
      may: ofCallerOrSysadmin,
      audit: 'token.revoke-all',
      async run(request, { identity }) {
        const user = request.user || identity.user;
        const here = () => users.revokeTokens(user);
        await changeUsers(node, { identity, here, there: (primary) => primary.revokeTokens(user) });
        permissionWatch.checkAll();
        return {};
      },
    },
    rotateKeys: {
      may: sysadminOnly,
      audit: 'token.rotate-keys',
      run: async ({ revokeOld }) => ({ keyId: await security.rotateKeys({ revokeOld }) }),
    },
  };
}

/** Only a token of the primary of `systemdb` is recorded, and valid on all its replicas. Without a primary, the token is valid here. */
async function createToken(node: Node, request: CreateTokenRequest, identity: Identity): Promise<CreateTokenResponse> {
  const here = () => node.security.createToken({ ...request, scope: request.scope.map(checkGrant) }, identity);
  const onPrimary = () => changeUsers(node, { identity, here, there: (primary) => primary.createToken(request) });
  if (node.databases.isInGroup(systemDatabaseName)) {
    return await (isMemberWithPrimary(node) ? onPrimary() : here());
  }
  const followsServer = node.databases.find(systemDatabaseName)?.specification.upstream !== undefined;
  // The upstream may be away, or refuse the user with which this server replicates.
  return await (followsServer ? onPrimary().catch(here) : here());
}

/**
 * Revokes an id even if it is unknown, because it can be that of a login on another node.
 * @throws QuorateError TOKEN_NOT_FOUND after that, because it can as well be mistyped
 */
async function revokeToken(node: Node, id: string, identity: Identity): Promise<void> {
  const { security } = node;
  const here = async () => {
    await security.revokeToken(id, { isSysadmin: identity.isSysadmin });
    return false;
  };
  const there = async (primary: NodeClient['users']) => {
    try {
      await primary.revokeToken(id);
      return true;
    } catch (error) {
      if (isQuorateError(error) && error.code === 'TOKEN_NOT_FOUND') {
        return false;
      }
      throw error;
    }
  };
  const isKnownThere = await changeUsers(node, { identity, here, there });
  security.permissionWatch.checkAll();
  if (!isKnownThere && id !== identity.tokenId && !security.knowsToken(id)) {
    throw new QuorateError('TOKEN_NOT_FOUND', `the token ${id} is unknown; the id was revoked all the same`, {
      hint: 'If you mistyped it, your token still works: find its id with "quorate token list". Logins and the tokens of versions before 0.5 are known only to nodes that have seen them since their start.',
    });
  }
}

const ofCallerOrSysadmin: Access<{ readonly user: string }>['may'] = (identity, { user }) =>
  themselvesOrSysadmin(identity, { user: user || identity.user });

/** @throws QuorateError INVALID_ARGUMENT, USER_NOT_FOUND … */
async function changePermission(
  users: Node['security']['users'],
  request: GrantRequest,
  isGranted: boolean,
): Promise<User> {
  const { user, permission, database } = request;
  if (permission !== sysadmin) {
    const grant = checkGrant(request);
    return wireUser(await (isGranted ? users.grant(user, grant) : users.revoke(user, grant)));
  }
  if (database !== '') {
    throw new QuorateError('INVALID_ARGUMENT', 'sysadmin applies to the whole server, not to a database', {
      hint: 'Omit the database.',
    });
  }
  return wireUser(await users.setSysadmin(user, isGranted));
}

function wireUser({ name, isSysadmin, isActive, createdAtMs, grants }: StoredUser): User {
  const permissions = grants.map(({ database, permission }): DatabasePermission => ({ database, permission }));
  return { user: name, sysadmin: isSysadmin, active: isActive, createdAtMs, permissions };
}

function isMemberWithPrimary({ groups }: Node): boolean {
  return groups?.find(systemDatabaseName)?.primary !== undefined;
}

/** A change of users or tokens. */
interface UserChange<T> {
  readonly identity: Identity;
  /** Makes it as the primary of `systemdb`. @throws QuorateError READ_ONLY_REPLICA elsewhere */
  readonly here: () => Promise<T>;
  /** Asks the primary for the same. */
  readonly there: (users: NodeClient['users']) => Promise<T>;
}

/** Milliseconds between attempts to find the primary. */
const tickMs = 50;

/** Milliseconds to wait until this node shows a change that the primary has made. */
const shownMs = 5_000;

/**
 * Makes a change on the primary of `systemdb`, as writes are: here, or there with the credentials of this node. During a failover, it
 * waits for the next primary.
 */
async function changeUsers<T>(node: Node, { identity, here, there }: UserChange<T>): Promise<T> {
  const { runtime, upstreams, options } = node;
  const untilMs = runtime.clock.monotonicMs() + options.limits.groupWriteWaitMs;
  for (;;) {
    const managed = node.databases.find(systemDatabaseName);
    const database = managed?.openDatabase;
    if (database === undefined || managed?.specification.upstream === undefined || identity.isNode) {
      return await here();
    }
    const isInGroup = node.databases.isInGroup(systemDatabaseName);
    let hasBegun = false;
    try {
      return await upstreams.use(database, async (client) => {
        await primaryStatus(client, isInGroup);
        hasBegun = true;
        const answer = await there(client.users);
        const { commitTxId: txId, term } = await primaryStatus(client, false);
        await database.waitFor({ txId, term }, shownMs).catch(() => {});
        return answer;
      });
    } catch (error) {
      if (!hasBegun && isQuorateError(error) && error.code === 'PERMISSION_DENIED') {
        // The user with which this server replicates may not change others.
        return await here();
      }
      if (hasBegun || !isInGroup || runtime.clock.monotonicMs() > untilMs) {
        throw error;
      }
    }
    await runtime.timers.sleep(tickMs);
  }
}

/** @throws QuorateError UNAVAILABLE, PERMISSION_DENIED; STEPPED_DOWN if another member of the group is primary */
async function primaryStatus(client: NodeClient, mustLead: boolean): Promise<DatabaseStatus> {
  const [status] = (await client.status(systemDatabaseName)).databases;
  if (status === undefined || (mustLead && status.role !== 'primary')) {
    throw new QuorateError('STEPPED_DOWN', `the group ${systemDatabaseName} has no primary now`, {
      hint: `See why with: quorate explain failover ${systemDatabaseName}`,
    });
  }
  return status;
}
