/**
 * The interfaces through which the server authenticates requests and checks the permissions of their users. A super-admin (sysadmin) has
 * all permissions; the scope of a token limits it to some of the permissions of its user.
 */
import type { Grant, Permission } from './permissions.ts';

/**
 * The user of a request. Permissions are checked on every call, so a long-lived connection loses them when its user does. Only
 * the expiry of the token is not checked again.
 */
export interface Identity {
  /** The name of the user whose resource limits apply. */
  readonly user: string;
  /** Owner of the idempotency keys in the request; undefined if a node of an earlier version did not name it. */
  readonly idempotencyKeyOwner: string | undefined;
  /** Whether a node of the same cluster sent the request. */
  readonly isNode: boolean;
  /** Id of the token. */
  readonly tokenId: string;
  /** Whether the token has all permissions of its user; tokens with a scope cannot create other tokens. */
  readonly isUnscoped: boolean;
  /** The permissions to which the token is limited, without those on deleted databases; absent if it has no scope. */
  readonly scope?: readonly Grant[] | undefined;
  /** Whether the user is a super-admin with an unscoped token. False if the user or token is no longer valid. */
  readonly isSysadmin: boolean;
  /**
   * Whether the user has a permission on a database of this node, or on all (`*`). False if the user or token is no longer
   * valid.
   */
  may(database: string, permission: Permission): boolean;
  /** @throws QuorateError PERMISSION_DENIED; UNAUTHENTICATED if the user or token is no longer valid */
  require(database: string, permission: Permission): void;
  /** @throws QuorateError PERMISSION_DENIED; UNAUTHENTICATED if the user or token is no longer valid */
  requireSysadmin(): void;
  /**
   * The time from which the user may see the past changes of a database, in milliseconds since 1970; 0 for all of them.
   * @throws QuorateError PERMISSION_DENIED; UNAUTHENTICATED if the user or token is no longer valid
   */
  historyStartMs(database: string): number;
}

export interface Login {
  /** Sent as header or metadata `authorization: Bearer TOKEN` in later requests. */
  readonly token: string;
  readonly id: string;
  /** Milliseconds since 1970. */
  readonly expiresAtMs: number;
}

/** Where a request comes from. It helps people to tell logins apart, and proves nothing. */
export interface RequestOrigin {
  readonly address: string | undefined;
  readonly userAgent?: string | undefined;
}

/** Authenticates requests. The rest of the server knows users only through this interface. */
export interface Authenticator {
  /**
   * @param address source of the request, for the limit on failed logins
   * @throws QuorateError UNAUTHENTICATED, OVERLOADED; UNAVAILABLE while this node has not loaded its users
   */
  login(user: string, password: string, address: string): Promise<Login>;
  /**
   * @param authorization header or metadata of that name: `Bearer TOKEN`
   * @param forwardedUser the user whose write a node forwards, as that node says
   * @throws QuorateError UNAUTHENTICATED; UNAVAILABLE while this node has not loaded its users
   */
  authenticate(authorization: string | undefined, forwardedUser?: string, origin?: RequestOrigin): Identity;
}
