import type { Clock } from '../../../runtime/interface.ts';
import type { PlannedNode } from './planner/types.ts';

/** Milliseconds for which a node must run before it gets copies or primaries, so that one in a crash loop gets none. */
const settlingMs = 5_000;

interface Observation {
  readonly isAlive: boolean;
  /** By the monotonic clock of this node. */
  readonly sinceMs: number;
}

/**
 * Knows for how long each node of the cluster has been running or away. Every node measures this, so a new planner need not begin to count
 * again. One that has just started counts from its start, which only delays a repair.
 */
export class NodePresence {
  readonly #clock: Clock;
  readonly #isAlive: (nodeId: string) => boolean;
  #observations = new Map<string, Observation>();

  constructor(clock: Clock, isAlive: (nodeId: string) => boolean) {
    this.#clock = clock;
    this.#isAlive = isAlive;
  }

  /** Call this regularly with all nodes. */
  observe(nodeIds: readonly string[]): void {
    this.#observations = new Map(nodeIds.map((nodeId) => [nodeId, this.#currentObservation(nodeId)]));
  }

  #currentObservation(nodeId: string): Observation {
    const isAlive = this.#isAlive(nodeId);
    const last = this.#observations.get(nodeId);
    return last?.isAlive === isAlive ? last : { isAlive, sinceMs: this.#clock.monotonicMs() };
  }

  /** Milliseconds for which a node has been away; undefined if it runs. */
  awayMs(nodeId: string): number | undefined {
    const { isAlive, sinceMs } = this.#currentObservation(nodeId);
    return isAlive ? undefined : this.#clock.monotonicMs() - sinceMs;
  }

  /** Whether a node has begun to run so recently that nothing should move yet. */
  isSettling(nodeId: string): boolean {
    const { isAlive, sinceMs } = this.#currentObservation(nodeId);
    return isAlive && this.#clock.monotonicMs() - sinceMs < settlingMs;
  }

  presenceOf(nodeId: string, repairAfterMs: number): PlannedNode['presence'] {
    const awayMs = this.awayMs(nodeId);
    if (awayMs === undefined) {
      return 'up';
    }
    return awayMs < repairAfterMs ? 'away' : 'lost';
  }
}
