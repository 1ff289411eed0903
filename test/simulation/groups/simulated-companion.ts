import { Companion } from '../../../src/cluster/companion/companion.ts';
import type { CompanionBeat, CompanionLink, LeaseNotice } from '../../../src/cluster/leases/companion-link.ts';
import { NodeStore } from '../../../src/cluster/leases/node-store.ts';
import { Life } from '../node-life.ts';
import type { ProcessParts } from '../simulated-host.ts';
import type { Crash } from '../simulated-machine.ts';
import type { GroupWorld } from './group-world.ts';
import { SimulatedCoordinator } from './simulated-coordinator.ts';

/** The real companion, as a process of its own on the machine of a node. */
export class SimulatedCompanion implements CompanionLink {
  readonly #life = new Life();
  readonly #node: ProcessParts;
  readonly #world: GroupWorld;
  readonly #companion: Companion;

  constructor(node: ProcessParts, world: GroupWorld, onBeat: (beat: CompanionBeat) => void) {
    const { time } = world.nodes;
    const endpoint = { name: node.name, process: this.#life };
    const link = { server: world.coordinator, calls: world.calls, time, node: endpoint, onError: () => {} };
    this.#node = node;
    this.#world = world;
    this.#companion = new Companion({
      store: new NodeStore(new SimulatedCoordinator(link)),
      runtime: node.runtimeOf(this.#life),
      isNodeSuspended: () => node.thread.pausedUntilMs > time.nowMs,
      onBeat: (beat) => time.after(0, node.life, () => onBeat(beat)),
    });
  }

  send(notice: LeaseNotice): void {
    this.#world.nodes.time.after(0, this.#life, () => this.#companion.onNotice(notice));
  }

  /** The companion may die too, as in a container, or act so late that the node runs again by then. */
  onNodeEnded(crash: Crash | undefined): void {
    const { chance } = this.#node;
    this.#life.alive &&= crash === 'kill' && chance.happens(0.8);
    const delayMs = chance.between(0, chance.pick([5, 5, 3_000]));
    this.#world.nodes.time.after(delayMs, this.#life, () => void this.#companion.endEpochs());
  }

  [Symbol.dispose](): void {
    this.#life.alive = false;
  }
}
