/** Filters the status of a node by the permissions of the user who asks for it. */
import { QuorateError } from '../../../errors/interface.ts';
import type { DatabaseStatus, StatusResponse } from '../../../proto/interface.ts';
import type { Identity } from '../../clients/auth/authenticator.ts';
import { nodesOf, remoteGroups, remoteStatus } from '../../topology/placement/remote-databases.ts';
import type { ObservedNode } from '../collect/observed-node.ts';

/**
 * Status of the node and of one database or, if the name is empty, of all that the caller may read. Only super-admins see which
 * server is followed, the certificate, and the locations of backups.
 * @throws QuorateError PERMISSION_DENIED, DATABASE_NOT_FOUND
 */
export function visibleStatus(node: ObservedNode, identity: Identity, database = ''): StatusResponse {
  if (database !== '') {
    identity.require(database, 'read');
  }
  const { following, certificate, databases, ...rest } = node.status(database);
  const visible = databases
    .filter((status) => identity.may(status.database, 'read'))
    .map((status) => (identity.isSysadmin ? status : withoutBackupLocations(status)));
  const mayReadRemote = () => remoteGroups(node).some(({ config }) => identity.may(config.database, 'read'));
  if (visible.length === 0 && !mayReadRemote()) {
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
 * Like `visibleStatus` for all databases, with those that only other nodes of the cluster have, and with the nodes of each.
 * @throws QuorateError PERMISSION_DENIED
 */
export function visibleClusterStatus(node: ObservedNode, identity: Identity): StatusResponse {
  const status = visibleStatus(node, identity);
  const placement = node.groups?.placement;
  if (!placement?.isEnabled) {
    return status;
  }
  const local = status.databases.map((one) => {
    const group = placement.cluster.groupOf(one.database);
    return group === undefined ? one : { ...one, nodes: nodesOf(group) };
  });
  const remote = remoteGroups(node).filter(({ config }) => identity.may(config.database, 'read'));
  const databases = [...local, ...remote.map(remoteStatus)];
  return { ...status, databases: databases.sort((a, b) => (a.database < b.database ? -1 : 1)) };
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
    backups: backups.map(({ requests: _, ...backup }) => ({
      ...backup,
      target: '',
      lastError: undefined,
      lastTest: undefined,
    })),
  };
}
