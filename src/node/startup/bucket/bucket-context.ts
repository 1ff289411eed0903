import type { bucketOptions, OptionValues } from '../../../config/interface.ts';
import type { NodeBackups } from '../../catalog/backup/node-backups.ts';
import type { PolicyContext } from '../../topology/groups/group-policy.ts';

export type BucketSettings = OptionValues<typeof bucketOptions>;

/** What the parts of this folder use of the node and its groups. */
export interface BucketContext extends PolicyContext {
  readonly settings: BucketSettings;
  readonly backups: NodeBackups;
}
