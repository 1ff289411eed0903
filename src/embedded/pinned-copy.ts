/**
 * An application reads the file of its database directly, so its node needs a copy. In a cluster that spreads its databases, the node asks
 * for one by adding itself to the pinned nodes of the database, from which the cluster never moves it away.
 */
import { asQuorateError, QuorateError } from '../errors/interface.ts';
import type { Node } from '../node/interface.ts';
import { holdsInTime } from '../runtime/interface.ts';

/** How long an application waits for its copy, and how often that is checked, in milliseconds. */
const copyPolling = { limitMs: 60_000, tickMs: 20 } as const;

/**
 * Makes sure that this node has a database of the cluster, and keeps it. Returns false if the cluster does not spread its databases, or has
 * none with this name.
 * @throws QuorateError INVALID_ARGUMENT if the database is restricted to other zones; UNAVAILABLE if the copy takes too long;
 * COORDINATOR_UNAVAILABLE
 */
export async function pinCopy(node: Node, name: string): Promise<boolean> {
  const placement = node.groups?.placement;
  if (placement?.isEnabled !== true) {
    return false;
  }
  await placement.locate(name);
  const config = placement.cluster.index.groups.get(name)?.config;
  if (config === undefined) {
    return false;
  }
  const { nodeId } = node.identity;
  const hasCopy = () => placement.remoteMembers(name) === undefined;
  requireAllowedZone(name, config.placement?.zones, node.options.cluster?.zone ?? '');
  try {
    if (!config.placement?.pinnedNodes?.includes(nodeId)) {
      await placement.amendRule(name, ({ pinnedNodes = [] }) =>
        pinnedNodes.includes(nodeId) ? undefined : { pinnedNodes: [...pinnedNodes, nodeId] },
      );
    }
  } catch (error) {
    if (!hasCopy()) {
      throw error;
    }
    // Nothing moves while the coordinator is down, and the application can read its copy.
    const hint = 'The cluster may move it away. Open the database again when the coordinator is back.';
    const { message } = asQuorateError(error);
    node.runtime.logger.warn({ database: name, error: message, hint }, 'could not pin the database to this node');
    return true;
  }
  // A move that began before the pin can still take the copy away. The cluster then brings it back.
  const isLeaving = () => placement.cluster.groupOf(name)?.config.target?.leaving.includes(nodeId) === true;
  if (!(await holdsInTime(node.runtime, copyPolling, () => hasCopy() && !isLeaving()))) {
    throw new QuorateError(
      'UNAVAILABLE',
      `database ${name} has not reached this node within ${copyPolling.limitMs} ms`,
      {
        hint: 'The cluster goes on copying it, unless moves are paused or this node is drained: see quorate status. Then open it again.',
      },
    );
  }
  return true;
}

function requireAllowedZone(name: string, zones: readonly string[] | undefined, zone: string): void {
  if (zones !== undefined && zones.length > 0 && !zones.includes(zone)) {
    const where = zone === '' ? 'has no zone' : `is in zone ${zone}`;
    throw new QuorateError(
      'INVALID_ARGUMENT',
      `database ${name} is restricted to the zones ${zones.join(', ')}, and this node ${where}`,
      { hint: 'Run the application in one of those zones, or use quorate/client, which needs no copy.' },
    );
  }
}
