import { Chance } from '../chance.ts';
import { pickWeighted } from '../fault-schedule.ts';
import type { SimulatedNetwork } from '../simulated-network.ts';
import { world } from '../simulated-time.ts';
import { type GroupWorld, sleep } from './group-world.ts';
import type { MemberCopy } from './member-copy.ts';
import type { MemberNode } from './member-node.ts';
import { watchName } from './simulated-coordinator.ts';
import type { SimulatedGroup } from './simulated-group.ts';

export interface GroupFaultsOptions {
  readonly world: GroupWorld;
  readonly nodes: readonly MemberNode[];
  readonly groups: readonly SimulatedGroup[];
  readonly network: SimulatedNetwork;
  readonly chance: Chance;
}

/** Longest time between two attempts to close a database, in milliseconds. */
const closingIntervalMs = 400;

/** Everything that goes wrong with the nodes and their databases, at random moments, until it is told to stop. */
export class GroupFaults {
  readonly #options: GroupFaultsOptions;
  #stopped = false;

  constructor(options: GroupFaultsOptions) {
    this.#options = options;
  }

  start(): void {
    const { chance, world: shared, nodes } = this.#options;
    for (const node of nodes) {
      node.allowFaults();
    }
    const faultWaitMs = () => -Math.log(1 - chance.random.next()) * shared.plan.faultIntervalMs;
    void this.#repeat(faultWaitMs, () => this.#fault());
    const closing = new Chance(shared.nodes.seed, 'closing');
    const closingWaitMs = () => closing.between(0, closingIntervalMs);
    void this.#repeat(closingWaitMs, () => this.#closeSome(closing));
    if (shared.plan.losesCoordinator) {
      this.#loseCoordinator(new Chance(shared.nodes.seed, 'coordinator'));
    }
  }

  async #repeat(waitMs: () => number, action: () => void): Promise<void> {
    const { world: shared } = this.#options;
    await sleep(shared, waitMs());
    while (!this.#stopped) {
      action();
      await sleep(shared, waitMs());
    }
  }

  /** Databases close between any two requests, those that are rarely used more often. */
  #closeSome(chance: Chance): void {
    const { groups, world: shared } = this.#options;
    for (const { plan, copies } of groups) {
      for (const copy of copies.filter(() => chance.happens(plan.isRarelyUsed ? 0.3 : 0.03))) {
        // A pause of the node can delay this fault until after the end of all faults.
        shared.nodes.time.after(0, copy.node.process ?? world, () => this.#stopped || copy.closeIfUnused());
      }
    }
  }

  /** Loses what the coordinator has stored in a while. Restoring a copy takes longer than leases last. */
  #loseCoordinator(chance: Chance): void {
    const { plan, coordinator, nodes } = this.#options.world;
    const outageMs = 3 * Math.max(...plan.databases.map(({ leaseMs }) => leaseMs));
    nodes.time.after(chance.between(0, plan.faultsMs / 3), world, () => {
      const restore = coordinator.copy();
      nodes.time.after(chance.between(100, plan.faultsMs / 3), world, () => {
        nodes.trace.add('fault', 'the coordinator is lost');
        coordinator.fail(outageMs);
        restore();
      });
    });
  }

  /** From now on everything gets well. */
  stop(): void {
    const { world: shared, network, nodes } = this.#options;
    this.#stopped = true;
    network.heal();
    shared.calls.heal();
    shared.coordinator.fail(0);
    for (const node of nodes) {
      node.heal();
    }
  }

  /** The copy that a fault hits. */
  #victim(primaryShare: number): MemberCopy {
    const { chance, groups } = this.#options;
    const { primary, copies } = chance.pick(groups);
    return primary !== undefined && chance.happens(primaryShare) ? primary : chance.pick(copies);
  }

  #fault(): void {
    const { chance, world: shared, nodes, network } = this.#options;
    const mainFault = chance.happens(0.8) ? shared.plan.mainFault : undefined;
    const copy = this.#victim(mainFault === undefined ? 0.5 : 1);
    // A witness has no copy.
    const node = chance.happens(0.9) ? copy.node : chance.pick(nodes);
    const falseExitWeight = shared.plan.hasCompanions ? 6 : 0;
    const faults: readonly (readonly [weight: number, name: string, run: () => void])[] = [
      [3, 'kill', () => node.crash('kill', this.#downMs())],
      [3, 'power', () => node.crash('power', this.#downMs())],
      [3, 'stop the writers', () => this.#stopWriters(node)],
      [2, 'lose an fsync', () => node.planStop({ callsBefore: chance.integer(0, 2), ...lostFsync })],
      [2, 'stop the process', () => node.planEnd(8)],
      [2, 'stop in order', () => node.stop(this.#downMs())],
      [5, 'pause', () => node.pause(this.#longMs())],
      [3, `stalled writer of ${copy.name} on`, () => node.copy(copy.name).stallWriter(this.#longMs())],
      [3, `crashed writer of ${copy.name} on`, () => node.copy(copy.name).crashWriter()],
      [4, 'clock', () => node.setClockError(chance.between(-60_000, 60_000))],
      [1, 'fail an fsync', () => node.failFsync()],
      [1, 'full disk', () => node.fillDisk(chance.between(50, 3_000))],
      [2, 'network', () => shared.nodes.trace.add('network', network.disturb())],
      [3, 'partition', () => this.#part(node, chance.pick(nodes))],
      [3, 'one-way partition', () => this.#partOneWay(node, chance.pick(nodes))],
      [6, 'isolation', () => this.#isolateCompletely(node)],
      [2, 'isolation of members', () => this.#isolate([node], false)],
      [5, 'split', () => this.#isolate(this.#minority(node, copy.name), chance.happens(0.8))],
      [4, 'isolation with a clock that goes back', () => this.#isolateInThePast(node)],
      [3, 'silence with open streams', () => this.#silence(node)],
      [2, 'broken watch', () => shared.calls.cut(watchName, node.name, this.#longMs())],
      [3, 'coordinator link', () => this.#cutCoordinator(node)],
      [3, 'coordinator outage', () => shared.coordinator.fail(this.#longMs())],
      [3, 'weather', () => this.#weather()],
      [falseExitWeight, 'blocked event loop', () => node.blockEventLoop(this.#longMs())],
      [falseExitWeight, 'refused connections', () => this.#refuseMembers(node)],
    ];
    const [, what, run] = faults.find(([, name]) => name === mainFault) ?? pickWeighted(chance, faults);
    shared.nodes.trace.add('fault', `${what} ${node.name}`);
    run();
  }

  #stopWriters(node: MemberNode): void {
    const { chance } = this.#options;
    const moment = chance.pick(['before', 'within', 'after'] as const);
    node.planStop({ callsBefore: chance.integer(0, 12), moment, crash: chance.pick(['kill', 'power']) });
  }

  #part(one: MemberNode, other: MemberNode): void {
    const { network, world: shared } = this.#options;
    const durationMs = this.#longMs();
    if (one !== other) {
      network.part(one, other, durationMs);
      shared.calls.cut(one.name, other.name, durationMs);
      shared.calls.cut(other.name, one.name, durationMs);
    }
  }

  #partOneWay(from: MemberNode, to: MemberNode): void {
    const { network, world: shared } = this.#options;
    const durationMs = this.#longMs();
    if (from !== to) {
      network.partOneWay(from, to, durationMs);
      shared.calls.cut(from.name, to.name, durationMs);
    }
  }

  /** Fewer than half of the nodes, with one of them. */
  #minority(victim: MemberNode, database: string): MemberNode[] {
    const { chance, nodes } = this.#options;
    const durable = (node: MemberNode) => node.copy(database).database?.positions().durable ?? 0;
    const others = nodes.filter((node) => node !== victim).sort((a, b) => durable(b) - durable(a));
    const [furthest] = others;
    const second = chance.happens(0.7) && furthest !== undefined ? furthest : chance.pick(others);
    return nodes.length < 4 ? [victim] : [victim, second];
  }

  #refuseMembers(victim: MemberNode): void {
    this.#isolate([victim], false);
    this.#options.world.calls.refuse(victim.name, this.#longMs());
  }

  #isolateCompletely(victim: MemberNode): void {
    const { plan, calls } = this.#options.world;
    this.#isolate([victim], true);
    if (plan.hasCompanions) {
      calls.refuse(victim.name, this.#longMs());
    }
  }

  /** Somebody sets the clock of a machine that has just been cut off. */
  #isolateInThePast(victim: MemberNode): void {
    this.#isolate([victim], true);
    victim.setClockError(this.#options.chance.between(-120_000, -60_000));
  }

  /** Nodes that only each other, clients and perhaps the coordinator still reach. */
  #isolate(inside: readonly MemberNode[], fromCoordinator: boolean): void {
    const { network, world: shared, nodes, chance } = this.#options;
    const durationMs = chance.happens(0.3) ? this.#longMs() : chance.between(1_500, 8_000);
    const outside = nodes.filter((node) => !inside.includes(node));
    const beyond = fromCoordinator ? [shared.coordinator] : [];
    for (const one of inside) {
      for (const other of outside) {
        network.part(one, other, durationMs);
      }
      for (const { name } of [...outside, ...beyond]) {
        shared.calls.cut(one.name, name, durationMs);
        shared.calls.cut(name, one.name, durationMs);
      }
      if (fromCoordinator && chance.happens(0.5)) {
        // The watch returns later than the calls, so the node acts on an old map.
        shared.calls.cut(watchName, one.name, durationMs + chance.between(0, 2_000));
      }
    }
  }

  /** Nothing leaves a node for a while. What it has sent on its streams arrives afterwards, at one member before the news of an election. */
  #silence(victim: MemberNode): void {
    const { network, world: shared, nodes, chance } = this.#options;
    const durationMs = chance.between(3_000, 7_000);
    const others = nodes.filter((node) => node !== victim);
    for (const other of others) {
      network.partOneWay(victim, other, durationMs);
      shared.calls.cut(victim.name, other.name, durationMs);
    }
    shared.calls.cut(victim.name, shared.coordinator.name, durationMs);
    shared.calls.cut(shared.coordinator.name, chance.pick(others).name, durationMs + chance.between(0, 1_000));
  }

  /** Requests do not get there, or answers do not come back, or neither. */
  #cutCoordinator({ name }: MemberNode): void {
    const { chance, world: shared } = this.#options;
    const durationMs = this.#longMs();
    const way = chance.pick(['there', 'back', 'both']);
    if (way !== 'back') {
      shared.calls.cut(name, shared.coordinator.name, durationMs);
    }
    if (way !== 'there') {
      shared.calls.cut(shared.coordinator.name, name, durationMs);
    }
  }

  #weather(): void {
    const { chance, network, world: shared } = this.#options;
    const delayMs = chance.pick([0.2, 2, 20, 200]);
    network.maxDelayMs = delayMs;
    shared.calls.maxDelayMs = delayMs;
    shared.calls.lossShare = chance.pick([0, 0.05, 0.3]);
    shared.calls.lateShare = chance.pick([0, 0.02, 0.1]);
  }

  /** Longer than a lease, or not. */
  #longMs(): number {
    const { chance } = this.#options;
    return chance.happens(0.3) ? chance.between(10, 500) : chance.between(500, 6_000);
  }

  #downMs(): number {
    const { chance } = this.#options;
    return chance.happens(0.2) ? chance.between(2_000, 8_000) : chance.between(5, 1_500);
  }
}

const lostFsync = { call: 'sync', moment: 'before', crash: 'power' } as const;
