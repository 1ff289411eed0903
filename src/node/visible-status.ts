/** Filters the status of a node by the permissions of the user who asks for it. */
import { QuorateError } from '../errors/interface.ts';
import type { DatabaseStatus, StatusResponse } from '../proto/interface.ts';
import type { Identity } from './auth/authenticator.ts';
import type { Node } from './node.ts';

/**
 * Status of the node and of one database or, if the name is empty, of all that the caller may read. Only super-admins see which
 * server is followed, the certificate, and the locations of backups.
 * @throws QuorateError PERMISSION_DENIED, DATABASE_NOT_FOUND
 */
export function visibleStatus(node: Node, identity: Identity, database = ''): StatusResponse {
  if (database !== '') {
    identity.require(database, 'read');
  }
  const { following, certificate, databases, ...rest } = node.status(database);
  const visible = databases
    .filter((status) => identity.may(status.database, 'read'))
    .map((status) => (identity.isSysadmin ? status : withoutBackupLocations(status)));
  if (visible.length === 0) {
    throw new QuorateError(
      'PERMISSION_DENIED',
      `${identity.user} has no read permission for any database on this server`,
    );
  }
  const sysadminFields = identity.isSysadmin
    ? { following, certificate }
    : { following: undefined, certificate: undefined };
  return { ...rest, databases: visible, ...sysadminFields };
}

/**
 * The status of a database for users who are not super-admins: without the locations of backups, and without the errors and test results
 * that can reveal them.
 */
export function withoutBackupLocations({ backups, replicator, ...status }: DatabaseStatus): DatabaseStatus {
  const { snapshot } = replicator ?? {};
  return {
    ...status,
    replicator: replicator && { ...replicator, snapshot: snapshot && { ...snapshot, source: '' } },
    backups: backups.map((backup) => ({ ...backup, target: '', lastError: undefined, lastTest: undefined })),
  };
}
