/** The permissions that a user can have on a database, which of them imply others, and the validation of grants. */

import { QuorateError } from '../../../errors/interface.ts';
import { systemDatabaseName } from '../../basics/settings/database-names.ts';

/** In a grant: all databases except `systemdb`. */
export const everyDatabase = '*';

/**
 * Permissions on a database. `read`: rows and status. `write`: any SQL, including schema changes. `admin`: everything else,
 * including replication. `replication`: only replication.
 */
export type Permission = 'read' | 'write' | 'admin' | 'replication';

/** Permissions implied by each permission. */
const impliedPermissions: Readonly<Record<Permission, readonly Permission[]>> = {
  read: [],
  write: ['read'],
  admin: ['write', 'read', 'replication'],
  replication: [],
};

const databasePattern = /^[a-z0-9][a-z0-9_-]{0,62}$/;

/** A permission on one database, or on all except `systemdb`. */
export interface Grant {
  readonly database: string;
  readonly permission: Permission;
}

/** Whether one of the grants includes the permission. For the database `*`, only a grant on `*` counts. */
export function grantsAllow(grants: readonly Grant[], database: string, permission: Permission): boolean {
  return grants.some((grant) => coversDatabase(grant, database) && includesPermission(grant.permission, permission));
}

function coversDatabase(grant: Grant, database: string): boolean {
  return grant.database === database || (grant.database === everyDatabase && database !== systemDatabaseName);
}

function includesPermission(held: Permission, wanted: Permission): boolean {
  return held === wanted || impliedPermissions[held].includes(wanted);
}

/** Whether a string is the name of a permission. */
export function isPermission(text: string): text is Permission {
  return Object.hasOwn(impliedPermissions, text);
}

/**
 * Validates a grant. Writing to `systemdb` would allow users to make themselves super-admins, and reading it reveals all
 * password hashes. Therefore only `replication` can be granted on it, and only by name.
 * @throws QuorateError INVALID_ARGUMENT
 */
export function checkGrant({ database, permission }: { database: string; permission: string }): Grant {
  if (!isPermission(permission)) {
    throw new QuorateError('INVALID_ARGUMENT', `invalid permission: ${JSON.stringify(permission)}`, {
      hint: `Use ${Object.keys(impliedPermissions).join(', ')}, or sysadmin without a database.`,
    });
  }
  if (database !== everyDatabase && !databasePattern.test(database)) {
    throw new QuorateError('INVALID_ARGUMENT', `invalid database name: ${JSON.stringify(database)}`, {
      hint: 'Use the name of a database, or * for all except systemdb.',
    });
  }
  if (database === systemDatabaseName && permission !== 'replication') {
    throw new QuorateError('INVALID_ARGUMENT', `${permission} cannot be granted on ${systemDatabaseName}`, {
      hint: 'It contains the users. Only replication can be granted on it; everything else needs a super-admin.',
    });
  }
  return { database, permission };
}
