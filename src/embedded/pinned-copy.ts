/**
 * An application reads the file of its database directly, so its node needs a copy. In a cluster that spreads its databases, the node asks
 * for one by adding itself to the pinned nodes of the database, from which the cluster never moves it away.
 */
import { asQuorateError, QuorateError } from '../errors/interface.ts';
import { applicationWaitMs, builtInDatabases, type Node } from '../node/interface.ts';
import { holdsInTime, Schedule } from '../runtime/interface.ts';

/** How long an application waits for its copy, and how often that is checked, in milliseconds. */
const copyPolling = { limitMs: 60_000, tickMs: 20 } as const;

/** Waits until a database of the bucket is on this node, if that is its coordinator. @throws QuorateError UNAVAILABLE with the reason */
export async function awaitRestored({ groups }: Node, name: string): Promise<void> {
  await groups?.policy.gate.wait(name, { limitMs: applicationWaitMs, outlastsCopy: true });
}

/**
 * Makes sure that this node has a database of the cluster, and keeps it. Returns false if it is not pinned: the cluster does not spread its
 * databases, has none with this name, or its coordinator is down.
 * @throws QuorateError INVALID_ARGUMENT if the database is restricted to other zones; UNAVAILABLE if the copy takes too long;
 * COORDINATOR_UNAVAILABLE
 */
export async function pinCopy(node: Node, name: string): Promise<boolean> {
  await awaitRestored(node, name);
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
    await addPin(node, name);
  } catch (error) {
    if (!hasCopy()) {
      throw error;
    }
    // Nothing moves while the coordinator is down, and the application can read its copy.
    const { message } = asQuorateError(error);
    node.runtime.logger.warn({ database: name, error: message }, 'could not pin the database to this node yet');
    return false;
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

/** The planner ignores the pin of a node outside the zones of the database. @throws QuorateError COORDINATOR_UNAVAILABLE */
async function addPin(node: Node, name: string): Promise<void> {
  const placement = node.requirePlacement();
  const { nodeId } = node.identity;
  if (!placement.cluster.groupOf(name)?.config.placement?.pinnedNodes?.includes(nodeId)) {
    await placement.amendRule(name, ({ pinnedNodes = [] }) =>
      pinnedNodes.includes(nodeId) ? undefined : { pinnedNodes: [...pinnedNodes, nodeId] },
    );
  }
}

/** Milliseconds between two attempts of `PendingPins`. The planner starts moves once a second. */
const pendingPinsIntervalMs = 250;

/**
 * Pins the databases that an application has opened when that was not possible: before its node had reached the coordinator, or before the
 * cluster began to spread its databases. The cluster would otherwise move them away while they are open.
 */
export class PendingPins implements Disposable {
  readonly #node: Node;
  readonly #schedule: Schedule;
  readonly #names = new Set<string>();
  #isRunning = false;

  constructor(node: Node) {
    this.#node = node;
    this.#schedule = new Schedule(node.runtime.timers);
    node.databases.onRemoved((name) => this.#names.delete(name));
  }

  /** Ignores a database that never moves. */
  add(name: string): void {
    if (this.#node.databases.isInGroup(name) && !builtInDatabases.has(name)) {
      this.#names.add(name);
      void (this.#isRunning ? undefined : this.#run());
    }
  }

  async #run(): Promise<void> {
    this.#isRunning = true;
    while (this.#names.size > 0 && (await this.#schedule.pause(pendingPinsIntervalMs))) {
      // The coordinator reports its own failures, and the next round tries again.
      if (this.#node.groups?.placement?.isEnabled) {
        await this.#pinAll().catch(() => {});
      }
    }
    this.#isRunning = false;
  }

  async #pinAll(): Promise<void> {
    for (const name of this.#names) {
      if (this.#node.databases.isInGroup(name)) {
        await addPin(this.#node, name);
      }
      this.#names.delete(name);
    }
  }

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
  }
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
