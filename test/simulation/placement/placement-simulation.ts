import { NodeDirectory } from '../../../src/node/basics/data-directory/node-directory.ts';
import { Chance } from '../chance.ts';
import { buildCluster, type GroupCluster } from '../groups/group-cluster.ts';
import { GroupFaults } from '../groups/group-faults.ts';
import { GroupOperator } from '../groups/group-operator.ts';
import { sleep, until } from '../groups/group-world.ts';
import { MemberNode } from '../groups/member-node.ts';
import { OpenReaders } from '../groups/open-readers.ts';
import { faithful } from '../mutation.ts';
import { all, patch } from '../mutation-tools.ts';
import { world } from '../simulated-time.ts';
import { Testbed, type TestbedOptions, type TestbedResult } from '../testbed.ts';
import { MoveFaults } from './move-faults.ts';
import { MovingGroup } from './moving-group.ts';
import { copyCount, type MoveStep, type PlacementPlan, planPlacement } from './placement-plan.ts';
import { PlacementScenarios } from './placement-scenarios.ts';

export interface PlacementResult extends TestbedResult {
  readonly scenario: PlacementPlan['scenario'];
  /** The step of a move at each kill. */
  readonly kills: readonly MoveStep[];
  readonly counts: Readonly<Record<'events' | 'simulatedMs' | 'answered' | 'moves' | 'deleted' | 'kept', number>>;
}

/** Simulated milliseconds within which a scenario must end, and each step of the recovery after it. */
const limitsMs = { scenario: 240_000, recovery: 60_000 } as const;
const maxDefects = 3;

/** Five nodes between which databases move while clients use them, from their creation to equal content on exactly their members. */
export class PlacementSimulation {
  readonly #testbed: Testbed;
  readonly #plan: PlacementPlan;
  readonly #cluster: GroupCluster;
  readonly #groups: readonly MovingGroup[];
  readonly #moveFaults: readonly MoveFaults[];
  readonly #scenarios: PlacementScenarios;

  private constructor(options: TestbedOptions, readers: OpenReaders) {
    const plan = planPlacement(options.seed);
    this.#testbed = new Testbed('placement', options, maxDefects);
    const cluster = buildCluster(this.#testbed, options.seed, plan, readers);
    const { members } = plan.systemDatabase;
    this.#plan = plan;
    this.#cluster = cluster;
    this.#groups = plan.databases.map((database) => new MovingGroup(cluster.groupWorld, { ...database, members }));
    this.#moveFaults = this.#groups.map((group) => new MoveFaults(cluster, plan, group));
    this.#scenarios = new PlacementScenarios(cluster, plan, this.#groups);
  }

  /** Runs one seed from beginning to end. */
  static async run(options: TestbedOptions): Promise<PlacementResult> {
    using _mutated = (options.mutation ?? faithful).install();
    using readers = new OpenReaders();
    const simulation = new PlacementSimulation(options, readers);
    using _watched = all([MemberNode.watchDatabases(simulation.#cluster.nodes), simulation.#watchRemovals()]);
    try {
      await simulation.#run();
      return simulation.#result();
    } finally {
      await simulation.#testbed.end(simulation.#cluster.nodes);
    }
  }

  /** Tells the groups of both ways in which a node removes the folder of a database, until the result is disposed of. */
  #watchRemovals(): Disposable {
    const onRemoval = (directory: string, isKept: boolean) => {
      for (const group of this.#groups) {
        const copy = group.copies.find(({ folder }) => folder.directory === directory);
        copy?.node.running?.life.alive && group.onRemoval(copy, { isKept });
      }
    };
    return all([
      patch(NodeDirectory.prototype, 'moveDatabaseAway', (move) => {
        return function (this: NodeDirectory, name, targetPath) {
          onRemoval(this.databasePath(name), targetPath.endsWith('.kept'));
          move.call(this, name, targetPath);
        };
      }),
      patch(NodeDirectory.prototype, 'deleteDatabase', (remove) => {
        return function (this: NodeDirectory, name) {
          onRemoval(this.databasePath(name), false);
          return remove.call(this, name);
        };
      }),
    ]);
  }

  async #run(): Promise<void> {
    const { scenario, kill, hasLaggingMembers, hasRandomFaults } = this.#plan;
    this.#testbed.trace.add('plan', JSON.stringify({ scenario, kill, hasLaggingMembers, hasRandomFaults }));
    await this.#complete('the cluster is made', () => this.#createCluster());
    await this.#complete('the moves end', () => this.#runScenario(), limitsMs.scenario);
    // A coordinator that lists former members needs a person, who runs `cluster recover`. Until then, only no data may be deleted.
    if (scenario !== 'restore') {
      await this.#complete('only the members have each database, and are equal', () => this.#recover());
      await this.#judge();
    }
  }

  async #createCluster(): Promise<void> {
    const { groupWorld, nodes } = this.#cluster;
    for (const node of nodes) {
      node.heal();
      node.start();
    }
    await this.#awaitNodes();
    for (const database of [this.#plan.systemDatabase, ...this.#plan.databases]) {
      await new GroupOperator(groupWorld, database, new Chance(groupWorld.nodes.seed, 'operator')).createGroup();
    }
    await this.#scenarios.pausePlanner();
    await Promise.all(this.#groups.map(({ clients }) => clients?.createTables()));
  }

  async #runScenario(): Promise<void> {
    const { groupWorld, nodes, network } = this.#cluster;
    const chance = new Chance(groupWorld.nodes.seed, 'faults');
    const randomFaults = new GroupFaults({ world: groupWorld, nodes, groups: this.#groups, network, chance });
    for (const group of this.#groups) {
      group.clients?.start();
    }
    for (const faults of this.#moveFaults) {
      faults.isEnabled = true;
    }
    if (this.#plan.hasRandomFaults) {
      randomFaults.start();
      void sleep(groupWorld, 2 * this.#plan.faultsMs).then(() => randomFaults.stop());
    }
    await this.#scenarios.run();
    randomFaults.stop();
  }

  async #recover(): Promise<void> {
    const { groupWorld } = this.#cluster;
    await until(groupWorld, () => this.#groups.every(({ isSettled }) => isSettled));
    for (const faults of this.#moveFaults) {
      faults.isEnabled = false;
    }
    await this.#awaitNodes();
    for (const { clients } of this.#groups) {
      await clients?.stop();
    }
    for (const group of this.#groups) {
      await group.probeReplication();
      await group.clients?.probeAll();
    }
    await until(groupWorld, () => this.#useAndCompare());
  }

  /** Opens all copies, and returns whether they are where they belong and equal. */
  #useAndCompare(): boolean {
    for (const group of this.#groups) {
      group.use();
    }
    return this.#groups.every(({ isSettled, isLevel }) => isSettled && isLevel);
  }

  #awaitNodes(): Promise<void> {
    const { groupWorld, nodes } = this.#cluster;
    return until(groupWorld, () => nodes.every((node) => node.isHealthy));
  }

  async #judge(): Promise<void> {
    for (const group of this.#testbed.isFlawless ? this.#groups : []) {
      const { plan, voters } = group;
      if (voters.length !== copyCount) {
        this.#testbed.defect(`${plan.name} has ${voters.length} copies`);
      }
      for (const { rule, message } of (await group.violations()).slice(0, maxDefects)) {
        this.#testbed.defect(`${plan.name}: ${rule}: ${message}`);
      }
    }
  }

  /** Lets time pass until something is done, which must be within a limit. Does nothing after a defect. */
  async #complete(what: string, action: () => Promise<void>, limitMs: number = limitsMs.recovery): Promise<void> {
    const testbed = this.#testbed;
    if (!testbed.isFlawless) {
      return;
    }
    let problem: string | undefined = `not within ${limitMs} ms`;
    let isOver = false;
    const run = async () => {
      problem = await action().then(() => undefined, String);
      isOver = true;
    };
    testbed.time.after(0, world, () => void run());
    await testbed.advance(
      limitMs,
      () => this.#watch(),
      () => isOver || !testbed.isFlawless,
    );
    if (problem !== undefined && testbed.isFlawless) {
      testbed.defect([`${what}: ${problem}`, ...this.#groups.flatMap(describeGroup)].join('\n    '));
    }
  }

  async #watch(): Promise<void> {
    for (const group of this.#groups) {
      await group.watch();
    }
    for (const faults of this.#moveFaults) {
      faults.watch();
    }
  }

  #result(): PlacementResult {
    const { time } = this.#testbed;
    const total = (count: (group: MovingGroup) => number) => this.#groups.reduce((sum, group) => sum + count(group), 0);
    return {
      ...this.#testbed.result(),
      scenario: this.#plan.scenario,
      kills: this.#moveFaults.flatMap(({ kills }) => kills),
      counts: {
        events: time.events,
        simulatedMs: Math.round(time.nowMs),
        answered: total((group) => group.counts().answered),
        moves: this.#moveFaults.reduce((sum, { moves }) => sum + moves, 0),
        deleted: total(({ removals }) => removals.deleted),
        kept: total(({ removals }) => removals.kept),
      },
    };
  }
}

/** The state of a group and its copies, for a failed seed. */
function describeGroup({ plan, config, copies }: MovingGroup): string[] {
  const members = config?.members.map(({ name, learner }) => (learner ? `${name} (learner)` : name));
  const released = config?.released?.map(({ member }) => member.name);
  const group = JSON.stringify({ members, target: config?.target, released });
  return [`${plan.name}: ${group}`, ...copies.map((copy) => `${plan.name}: ${copy.describe()}`)];
}
