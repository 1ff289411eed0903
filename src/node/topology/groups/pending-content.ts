/** Makes requests wait for a database that is being created, here or on another node, or that this node has yet to get from its bucket. */
import { holdsInTime, type Runtime } from '../../../runtime/interface.ts';
import type { DatabaseCatalog } from '../../catalog/databases/database-catalog.ts';
import type { Groups } from './groups.ts';

/** How often a request looks whether its database has been created, in milliseconds. */
const creationTickMs = 10;

/** The parts of a node that are needed here. */
interface WaitingNode {
  readonly runtime: Runtime;
  readonly databases: DatabaseCatalog;
  readonly groups: Groups | undefined;
}

/** Whether a request must call `awaitContent` first. */
export function awaitsContent(node: WaitingNode, database: string): boolean {
  return node.groups?.policy.gate.isOpen(database) === false || isBeingCreated(node, database);
}

/**
 * After a creation that takes longer than `limitMs`, the request meets the database as it is.
 * @throws QuorateError UNAVAILABLE with the reason if the bucket takes too long
 */
export async function awaitContent(node: WaitingNode, database: string, limitMs: number): Promise<void> {
  await holdsInTime(node.runtime, { limitMs, tickMs: creationTickMs }, () => !isBeingCreated(node, database));
  await node.groups?.policy.gate.wait(database, { limitMs });
}

function isBeingCreated({ databases, groups }: WaitingNode, database: string): boolean {
  return databases.isCreating(database) || groups?.creator.awaitsCopy(database) === true;
}
