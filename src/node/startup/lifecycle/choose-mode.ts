/** The one place that knows all cluster modes. */
import { QuorateError } from '../../../errors/interface.ts';
import { checkListening } from '../../../tls/interface.ts';
import { addressTowardsEtcd, firstAddress } from '../../basics/settings/advertised-address.ts';
import type { ClusterSettings, NodeOptions } from '../../basics/settings/node-options.ts';
import type { NodeBackups } from '../../catalog/backup/node-backups.ts';
import { BucketMode } from '../bucket/bucket-mode.ts';
import { openBucket } from '../bucket/bucket-start.ts';
import { usesSharedAuthority } from '../bucket/shared-authority.ts';
import type { Admission } from '../managed/admission.ts';
import { ManagedMode } from '../managed/managed-mode.ts';
import { ClusterMode, type ModeHost } from '../modes/cluster-mode.ts';

/** @throws QuorateError as `openBucket` does */
export async function chooseMode(options: NodeOptions, backups: NodeBackups): Promise<ClusterMode> {
  switch (options.cluster?.coordinator) {
    case 'bucket':
      return new BucketMode(options, await openBucket(options, options.cluster, backups));
    case 'managed':
      return new ManagedMode(options);
    default:
      return new ClusterMode(options);
  }
}

/** Checks the TLS options before the node opens, unless its mode will complete them. @throws QuorateError INVALID_ARGUMENT */
export function checkTlsOptions(options: NodeOptions & { readonly host: string }): void {
  if (options.cluster?.coordinator !== 'bucket' || !usesSharedAuthority(options)) {
    checkListening(options.host, options.tls);
  }
}

/**
 * The address with which others reach a node that listens on `host`; undefined for that one.
 * @throws QuorateError INVALID_ARGUMENT if there is no such address
 */
export async function advertisedAddress(
  host: string,
  settings: ClusterSettings | undefined,
): Promise<string | undefined> {
  const listensOnAllAddresses = host === '0.0.0.0' || host === '::';
  if (settings === undefined || settings.advertiseAddress !== undefined || !listensOnAllAddresses) {
    return settings?.advertiseAddress;
  }
  switch (settings.coordinator) {
    case 'bucket':
      // In a container, the first address is the only one.
      return firstAddress(host);
    case 'etcd':
      return await addressTowardsEtcd(host, settings);
    default:
      return undefined;
  }
}

/** The commands of `quorate cluster`. @throws QuorateError NOT_IN_GROUP in another mode, UNAVAILABLE during the start */
export function requireAdmission(mode: ClusterMode, node: ModeHost): Admission {
  node.requireGroups();
  if (mode instanceof ManagedMode) {
    return mode.admission(node);
  }
  throw new QuorateError('NOT_IN_GROUP', 'this node does not run the etcd of its cluster', {
    hint: 'Ask a node whose config file has "coordinator": "managed". See docs/production.md.',
  });
}
