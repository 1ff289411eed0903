import type { EtcdMember, StatusResponse } from '../../../proto/interface.ts';
import type { Runtime } from '../../../runtime/interface.ts';
import type { NodeIdentity } from '../../basics/data-directory/node-directory.ts';
import type { DatabaseCatalog } from '../../catalog/databases/database-catalog.ts';
import type { Groups } from '../../topology/groups/groups.ts';

/** What the status reads of a node. */
export interface ObservedNode {
  readonly identity: NodeIdentity;
  readonly runtime: Runtime;
  readonly databases: DatabaseCatalog;
  readonly groups: Groups | undefined;
  readonly isJoining: boolean;
  requireGroups(): Groups;
  status(database?: string): StatusResponse;
  etcdMembers(): Promise<EtcdMember[]>;
}
