/**
 * Detects the failures of a database that its condition shares with the history of the node or with a command. A detector takes only the
 * part of the status that it needs, because the whole is too expensive to poll for thousands of databases.
 */
import type { DatabaseStatus } from '../../../proto/interface.ts';

/** States that a replica cannot leave without an administrator. */
const stuckReplicaStates: ReadonlySet<string> = new Set(['diverged', 'refused', 'stopped', 'snapshot-needed']);

/** Whether a replica needs an administrator to continue. */
export function isReplicationStuck({ state }: { readonly state: string }): boolean {
  return stuckReplicaStates.has(state);
}

/** Whether a primary commits nothing, because too few replicas are connected. */
export function isBlockedByQuorum({ quorum, acks }: Pick<DatabaseStatus, 'quorum' | 'acks'>): boolean {
  return quorum !== undefined && quorum.connected < quorum.needed && acks?.whenShort === 'block';
}
