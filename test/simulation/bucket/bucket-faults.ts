import type { Chance } from '../chance.ts';
import { sleep } from '../groups/group-world.ts';
import type { SimulatedNetwork } from '../simulated-network.ts';
import type { BucketNode, BucketSite } from './bucket-node.ts';
import { bucketEndpoint } from './remote-bucket.ts';

/** One machine stays unused, for the restore at the end. */
const reservedMachines = 1;

export interface BucketFaultsOptions {
  readonly site: BucketSite;
  readonly nodes: readonly BucketNode[];
  readonly network: SimulatedNetwork;
  readonly chance: Chance;
}

/** The platform that starts and destroys the machines, and everything that goes wrong with them and their bucket. */
export class BucketFaults {
  readonly #options: BucketFaultsOptions;
  #usedCount = 0;
  #isOver = false;

  constructor(options: BucketFaultsOptions) {
    this.#options = options;
  }

  /** The machines that were started and still have their disks. */
  get machines(): readonly BucketNode[] {
    return this.#options.nodes.slice(0, this.#usedCount).filter(({ isDestroyed }) => !isDestroyed);
  }

  get destroyedCount(): number {
    return this.#usedCount - this.machines.length;
  }

  /** Starts a machine with an empty disk. */
  addMachine(): BucketNode {
    const node = this.#options.nodes[this.#usedCount] as BucketNode;
    this.#usedCount += 1;
    node.heal();
    node.start();
    return node;
  }

  destroy(node: BucketNode, how: 'kill' | 'stop'): void {
    node.isDestroyed = true;
    how === 'kill' || !node.isHealthy ? node.crash('kill', 0) : node.stop(0);
  }

  async run(): Promise<void> {
    const { site, chance, nodes } = this.#options;
    for (const node of site.plan.hasNetwork ? [] : nodes) {
      this.#isolate(node, Infinity, { fromBucket: false });
    }
    for (;;) {
      await sleep(site.world, chance.between(0, 2 * site.plan.faultIntervalMs));
      if (this.#isOver) {
        return;
      }
      const primary = this.machines.find((node) => node.copy('shop').leads);
      const victim = primary !== undefined && chance.happens(0.7) ? primary : chance.pick(this.machines);
      const [name, happen] = chance.pick(Object.entries(this.#faultsOf(victim)));
      site.world.nodes.trace.add('fault', `${name} of ${victim.name}`);
      await happen();
    }
  }

  stop(): void {
    const { site, network } = this.#options;
    this.#isOver = true;
    network.heal();
    site.world.calls.heal();
    for (const node of this.#options.nodes) {
      node.heal();
    }
  }

  #faultsOf(victim: BucketNode): Record<string, () => unknown> {
    const { site, chance } = this.#options;
    const { calls } = site.world;
    const durationMs = chance.between(0.2, 2.5) * site.plan.leaseMs;
    return {
      crash: () => victim.crash(chance.pick(['kill', 'power']), chance.between(10, durationMs)),
      restart: () => victim.stop(chance.between(10, durationMs)),
      pause: () => victim.pause(durationMs),
      'pause with an overlapping instance': () => this.#overlap(victim, () => victim.pause(durationMs)),
      suspension: () => victim.suspend(2 * durationMs),
      'suspension with an overlapping instance': () => this.#overlap(victim, () => victim.suspend(2 * durationMs)),
      'suspension that ends after a takeover': () => this.#resumeBesideSuccessor(victim),
      'deployment whose new instance dies': () => this.#abortedDeployment(),
      'isolation with an overlapping instance': () =>
        this.#overlap(victim, () => this.#isolate(victim, durationMs, { fromBucket: true })),
      deployment: () => this.#overlap(victim, () => {}),
      loss: () => this.#replace(victim),
      partition: () => this.#isolate(victim, durationMs, { fromBucket: false }),
      isolation: () => this.#isolate(victim, durationMs, { fromBucket: true }),
      'loss of the answers of the bucket': () => calls.cut(bucketEndpoint.name, victim.name, durationMs),
      'outage of the bucket': () => this.machines.map(({ name }) => calls.cut(name, bucketEndpoint.name, durationMs)),
      'change of the network': () => {
        calls.lossShare = chance.pick([0, 0.05]);
        calls.lateShare = chance.pick([0, 0.05]);
      },
    };
  }

  #isolate(victim: BucketNode, durationMs: number, { fromBucket }: { readonly fromBucket: boolean }): void {
    const { site, nodes, network } = this.#options;
    const cut = (name: string, forMs: number) => {
      site.world.calls.cut(victim.name, name, forMs);
      site.world.calls.cut(name, victim.name, forMs);
    };
    const partedMs = site.plan.hasNetwork ? durationMs : Infinity;
    for (const other of nodes.filter((node) => node !== victim)) {
      network.part(victim, other, partedMs);
      cut(other.name, partedMs);
    }
    fromBucket && cut(bucketEndpoint.name, durationMs);
  }

  /** Starts a further machine, and removes the victim later, as a rolling deployment does. */
  async #overlap(victim: BucketNode, meanwhile: () => void, minOverlapMs = 0): Promise<void> {
    const { site, chance } = this.#options;
    meanwhile();
    if (this.#hasSpareMachine && this.machines.length <= site.plan.machines) {
      this.addMachine();
      await sleep(site.world, minOverlapMs + chance.between(0.1, 3) * site.plan.leaseMs);
      if (!this.#isOver && this.#mayLose(victim)) {
        this.destroy(victim, chance.pick(['stop', 'stop', 'kill']));
      }
    }
  }

  /** The victim resumes with a lease that looks valid to it, after another machine has had time to answer as the primary. */
  async #resumeBesideSuccessor(victim: BucketNode): Promise<void> {
    const { site, chance } = this.#options;
    const durationMs = chance.between(1.5, 2.5) * site.plan.leaseMs;
    await this.#overlap(victim, () => victim.suspend(durationMs), durationMs);
  }

  async #abortedDeployment(): Promise<void> {
    const { site, chance } = this.#options;
    if (this.#hasSpareMachine && this.machines.length <= site.plan.machines && site.plan.level === 'bucket') {
      const successor = this.addMachine();
      await sleep(site.world, chance.between(0.1, 2) * site.plan.leaseMs);
      this.#isOver || this.destroy(successor, 'kill');
    }
  }

  #replace(victim: BucketNode): void {
    if (this.#hasSpareMachine && this.#mayLose(victim)) {
      this.destroy(victim, 'kill');
      this.machines.length < this.#options.site.plan.machines && this.addMachine();
    }
  }

  get #hasSpareMachine(): boolean {
    return this.#usedCount < this.#options.nodes.length - reservedMachines;
  }

  /** Writes that two machines have acknowledged need one of them, until the groups have recorded the loss of the other. */
  #mayLose(victim: BucketNode): boolean {
    const { site, nodes } = this.#options;
    const isGone = (name: string) => nodes.some((node) => node.name === name && node.isDestroyed);
    const groups = victim.running?.server?.node.groups;
    const hasNoLostMember = (database: string) =>
      groups?.find(database)?.config?.members.every(({ name }) => !isGone(name)) === true;
    return site.plan.level === 'bucket' || site.plan.databases.every(({ name }) => hasNoLostMember(name));
  }
}
