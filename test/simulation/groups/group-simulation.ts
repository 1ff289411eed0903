import { Chance } from '../chance.ts';
import { faithful } from '../mutation.ts';
import { Testbed, type TestbedOptions, type TestbedResult } from '../testbed.ts';
import { buildCluster } from './group-cluster.ts';
import { GroupFaults } from './group-faults.ts';
import { type DatabasePlan, type GroupPlan, planGroups } from './group-plan.ts';
import { type GroupWorld, sleep, until } from './group-world.ts';
import { MemberNode } from './member-node.ts';
import { OpenReaders } from './open-readers.ts';
import { type GroupCounts, SimulatedGroup } from './simulated-group.ts';

export interface GroupResult extends TestbedResult {
  /** Of all groups together. */
  readonly counts: GroupCounts & {
    readonly events: number;
    readonly simulatedMs: number;
    readonly lateDatabases: number;
  };
}

/** Simulated milliseconds within which each step of a recovery must end, when nothing goes wrong any more. */
const healingMs = 60_000;
/** Simulated milliseconds after the last fault in which messages may still be late, and nodes may still crash. */
const aftermathMs = 5_000;
/** Simulated milliseconds within which a primary whose writer is stalled is replaced. */
const stallMs = 15_000;
const maxDefects = 3;

/** Nodes with several databases whose groups elect their primaries by themselves, from their creation to equal content. */
export class GroupSimulation {
  readonly #testbed: Testbed;
  readonly #plan: GroupPlan;
  readonly #world: GroupWorld;
  readonly #nodes: readonly MemberNode[];
  /** The databases that exist, as far as their users know. */
  readonly #groups: SimulatedGroup[];
  readonly #faults: GroupFaults;
  readonly #chance: Chance;

  private constructor(options: TestbedOptions, readers: OpenReaders) {
    const { seed } = options;
    this.#testbed = new Testbed('group', options, maxDefects);
    const plan = planGroups(seed);
    const { groupWorld, nodes, network } = buildCluster(this.#testbed, seed, plan, readers);
    this.#plan = plan;
    this.#chance = new Chance(seed, 'simulation');
    this.#world = groupWorld;
    this.#nodes = nodes;
    this.#groups = plan.databases.map((database) => new SimulatedGroup(this.#world, database));
    const chance = new Chance(seed, 'faults');
    this.#faults = new GroupFaults({ world: this.#world, nodes: this.#nodes, groups: this.#groups, network, chance });
  }

  /** Runs one seed from beginning to end. */
  static async run(options: TestbedOptions): Promise<GroupResult> {
    using _mutated = (options.mutation ?? faithful).install();
    using readers = new OpenReaders();
    const simulation = new GroupSimulation(options, readers);
    using _watched = MemberNode.watchDatabases(simulation.#nodes);
    try {
      await simulation.#run();
      return simulation.#result();
    } finally {
      await simulation.#testbed.end(simulation.#nodes);
    }
  }

  async #run(): Promise<void> {
    const { databaseLimits: _, replicationLimits: __, ...told } = this.#plan;
    const { trace, time } = this.#testbed;
    trace.add('plan', JSON.stringify(told));
    await this.#begin();
    if (!this.#testbed.isFlawless) {
      return;
    }
    this.#faults.start();
    for (const group of this.#groups) {
      void group.operator.run();
      group.clients?.start();
    }
    const creation = this.#plan.lateDatabase && this.#createLate(this.#plan.lateDatabase);
    await this.#advance(this.#plan.faultsMs, () => !this.#testbed.isFlawless);
    trace.add('world', 'everything gets well');
    this.#faults.stop();
    const calmAtMs = time.nowMs + aftermathMs;
    await this.#complete('the late database has its tables', async () => await creation);
    await this.#recover();
    if (this.#plan.endsWithStall) {
      await this.#advance(calmAtMs - time.nowMs, () => !this.#testbed.isFlawless);
      await this.#awaitLevel();
      await this.#complete('only the group of a stalled writer fails over', () => this.#stallOneWriter());
    }
    await this.#awaitLevel();
    for (const group of this.#testbed.isFlawless ? this.#groups : []) {
      for (const { rule, message } of (await group.violations()).slice(0, maxDefects)) {
        this.#testbed.defect(`${group.plan.name}: ${rule}: ${message}`);
      }
    }
  }

  /** The groups are made while all is well. */
  async #begin(): Promise<void> {
    for (const node of this.#nodes) {
      node.heal();
      node.start();
    }
    await this.#awaitNodes();
    await this.#completeForAll('the groups are made', async ({ operator, clients }) => {
      await operator.createGroup();
      await clients?.createTables();
    });
  }

  /** Creates a database during the faults, mostly while a node is away. */
  async #createLate(plan: DatabasePlan): Promise<void> {
    const chance = this.#chance;
    const group = new SimulatedGroup(this.#world, plan);
    await sleep(this.#world, chance.between(0, this.#plan.faultsMs / 2));
    const creator = chance.pick(this.#nodes);
    if (chance.happens(0.7)) {
      chance.pick(this.#nodes.filter((node) => node !== creator)).crash('kill', chance.between(1_000, 6_000));
    }
    if (await group.operator.createInCluster(creator.name)) {
      this.#groups.push(group);
      await group.clients?.createTables();
      group.clients?.start();
    }
  }

  /** When all is well, the groups get their members back, and whoever writes to or reads from any member gets an answer. */
  async #recover(): Promise<void> {
    await this.#awaitNodes();
    await this.#completeForAll('all members count', async (group) => {
      const { operator, clients, plan } = group;
      operator.finish();
      await clients?.stop();
      await until(this.#world, () => {
        if (!operator.isWhole && operator.config?.members.length === plan.members.length && group.isIdleAndLevel) {
          group.use();
        }
        return operator.isWhole;
      });
    });
    await this.#completeForAll('a write reaches all members', (group) => group.probeReplication());
    await this.#completeForAll('all members answer', async ({ clients }) => await clients?.probeAll());
  }

  #awaitNodes(): Promise<void> {
    return this.#complete('all nodes run', () => until(this.#world, () => this.#nodes.every((node) => node.isHealthy)));
  }

  async #awaitLevel(): Promise<void> {
    const isLevel = () => this.#groups.every((group) => group.isLevel);
    const useAll = () => this.#useAllUntil(isLevel);
    // Something can happen between the end of the wait and its report.
    do {
      await this.#complete('all members have the same', useAll);
    } while (this.#testbed.isFlawless && !isLevel());
  }

  #useAllUntil(condition: () => boolean): Promise<void> {
    return until(this.#world, () => {
      for (const group of this.#groups) {
        group.use();
      }
      return condition();
    });
  }

  /** The groups that share the lease of its node must keep their primaries and terms. */
  async #stallOneWriter(): Promise<void> {
    const { time, trace } = this.#testbed;
    const group = this.#chance.pick(this.#groups);
    const stalled = group.primary;
    if (stalled === undefined || !group.canReplace(stalled)) {
      return;
    }
    const others = this.#groups.filter((other) => other !== group);
    const terms = () => others.map(({ plan, primary }) => `${plan.name} ${primary?.database?.settings.term}`).join();
    const before = terms();
    const endMs = time.nowMs + stallMs;
    trace.add('fault', `stalled writer of ${stalled.name} on ${stalled.node.name}`);
    stalled.stallWriter(stallMs);
    const isReplaced = () => group.primary !== undefined && group.primary !== stalled;
    await this.#useAllUntil(() => isReplaced() || terms() !== before || time.nowMs >= endMs);
    if (terms() !== before) {
      throw new Error(`the terms of other groups were ${before}, and are ${terms()}`);
    }
    if (!isReplaced()) {
      throw new Error(`${group.plan.name} has no new primary`);
    }
  }

  #completeForAll(what: string, action: (group: SimulatedGroup) => Promise<void>): Promise<void> {
    return this.#complete(what, async () => void (await Promise.all(this.#groups.map(action))));
  }

  #complete(what: string, action: () => Promise<void>): Promise<void> {
    const describe = () =>
      this.#groups.flatMap(({ copies }) => copies.map((copy) => `${copy.name}: ${copy.describe()}`));
    return this.#testbed.complete({ what, limitMs: healingMs, watch: () => this.#watch(), describe }, action);
  }

  #advance(durationMs: number, done: () => boolean): Promise<void> {
    return this.#testbed.advance(durationMs, () => this.#watch(), done);
  }

  async #watch(): Promise<void> {
    for (const group of this.#groups) {
      const reading = group.watch();
      if (reading !== undefined) {
        await reading;
      }
    }
  }

  #result(): GroupResult {
    const { time } = this.#testbed;
    return {
      ...this.#testbed.result(),
      counts: {
        ...this.#groups.map((group) => group.counts()).reduce(addCounts),
        events: time.events,
        simulatedMs: Math.round(time.nowMs),
        lateDatabases: this.#groups.length - this.#plan.databases.length,
      },
    };
  }
}

/** The sums of two sets of counts. */
function addCounts(one: GroupCounts, other: GroupCounts): GroupCounts {
  const names = Object.keys(one) as (keyof GroupCounts)[];
  return { ...one, ...Object.fromEntries(names.map((name) => [name, one[name] + other[name]])) };
}
