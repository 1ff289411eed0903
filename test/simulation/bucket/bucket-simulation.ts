import { standalonePrimary } from '../../../src/node/basics/settings/node-options.ts';
import { Chance } from '../chance.ts';
import { describeFailedSeed } from '../failure-report.ts';
import { buildCluster } from '../groups/group-cluster.ts';
import type { DatabasePlan } from '../groups/group-plan.ts';
import { type GroupWorld, until } from '../groups/group-world.ts';
import type { MemberCopy } from '../groups/member-copy.ts';
import { MemberNode } from '../groups/member-node.ts';
import { OpenReaders } from '../groups/open-readers.ts';
import { type GroupCounts, SimulatedGroup } from '../groups/simulated-group.ts';
import { faithful } from '../mutation.ts';
import { Testbed, type TestbedOptions, type TestbedResult } from '../testbed.ts';
import { BucketFaults } from './bucket-faults.ts';
import { BucketNode, type BucketSite } from './bucket-node.ts';
import { planBucket } from './bucket-plan.ts';

export interface BucketResult extends TestbedResult {
  readonly counts: GroupCounts & { readonly events: number; readonly destroyed: number };
}

/** Simulated milliseconds within which each step of a recovery must end, when nothing goes wrong any more. */
const healingMs = 90_000;
const maxDefects = 3;

/** A database whose members are the machines that exist at the moment. */
class BucketGroup extends SimulatedGroup {
  readonly #faults: BucketFaults;

  constructor(groupWorld: GroupWorld, plan: DatabasePlan, faults: BucketFaults) {
    super(groupWorld, plan);
    this.#faults = faults;
  }

  override get memberCopies(): readonly MemberCopy[] {
    return this.#faults.machines.map((node) => node.copy(this.plan.name));
  }
}

/** One or two machines that come and go, with the real coordinator, elections and uploads in one simulated bucket. */
export class BucketSimulation {
  readonly #testbed: Testbed;
  readonly #site: BucketSite;
  readonly #nodes: readonly BucketNode[];
  readonly #faults: BucketFaults;
  readonly #groups: readonly BucketGroup[];

  private constructor(options: TestbedOptions, readers: OpenReaders) {
    const testbed = new Testbed('bucket', options, maxDefects);
    const plan = planBucket(options.seed);
    const objects = new Map<string, Uint8Array>();
    const newNode = (name: string, groupWorld: GroupWorld) =>
      new BucketNode(name, testbed.directory, { world: groupWorld, plan, objects });
    const { groupWorld, nodes, network } = buildCluster(testbed, options.seed, plan, readers, newNode);
    this.#testbed = testbed;
    this.#site = { world: groupWorld, plan, objects };
    this.#nodes = nodes as readonly BucketNode[];
    const chance = new Chance(options.seed, 'faults');
    this.#faults = new BucketFaults({ site: this.#site, nodes: this.#nodes, network, chance });
    this.#groups = plan.databases.map((database) => new BucketGroup(groupWorld, database, this.#faults));
  }

  /** Runs one seed from beginning to end. */
  static async run(options: TestbedOptions): Promise<BucketResult> {
    using _mutated = (options.mutation ?? faithful).install();
    using readers = new OpenReaders();
    const simulation = new BucketSimulation(options, readers);
    using _watched = MemberNode.watchDatabases(simulation.#nodes);
    try {
      await simulation.#run();
      return simulation.#result();
    } finally {
      await simulation.#testbed.end(simulation.#nodes);
    }
  }

  get #shop(): BucketGroup {
    return this.#groups.at(-1) as BucketGroup;
  }

  async #run(): Promise<void> {
    const { level, leaseMs, machines, hasNetwork, faultsMs, maxOpenDatabases } = this.#site.plan;
    const { clients } = this.#shop;
    this.#testbed.trace.add('plan', JSON.stringify({ level, leaseMs, machines, hasNetwork, maxOpenDatabases }));
    await this.#complete('the first machine has its databases', () => this.#begin());
    clients?.start();
    void this.#faults.run();
    await this.#advance(faultsMs, () => !this.#testbed.isFlawless);
    this.#faults.stop();
    await this.#complete('all machines answer', async () => {
      await clients?.stop();
      await until(this.#site.world, () => this.#faults.machines.every((node) => node.isHealthy));
      await clients?.probeAll();
    });
    await this.#judge();
    await this.#complete('a new machine continues from the bucket alone', () => this.#replaceAllMachines());
    await this.#judge();
  }

  async #begin(): Promise<void> {
    const first = this.#faults.addMachine();
    await until(this.#site.world, () => first.isHealthy);
    const { databases, requireGroups } = first.requireServer().node;
    const { name } = this.#shop.plan;
    await databases.create(name, standalonePrimary);
    await requireGroups().creator.createInheritedGroup(name);
    await this.#shop.clients?.createTables();
    this.#site.plan.machines === 2 && this.#faults.addMachine();
  }

  /** At the level `quorum`, only a stop in order makes the bucket complete. */
  async #replaceAllMachines(): Promise<void> {
    if (this.#site.plan.level === 'quorum') {
      // A machine whose request to the bucket is still paused cannot record that.
      const resumedAtMs = Math.max(...this.#faults.machines.map(({ postponedUntilMs }) => postponedUntilMs));
      await until(this.#site.world, () => this.#testbed.time.nowMs >= resumedAtMs);
    }
    for (const node of this.#faults.machines) {
      this.#faults.destroy(node, this.#site.plan.level === 'bucket' ? 'kill' : 'stop');
    }
    await until(this.#site.world, () => this.#nodes.every(({ running }) => running === undefined));
    this.#faults.addMachine();
    await this.#shop.clients?.probeAll();
  }

  async #judge(): Promise<void> {
    const shop = this.#shop;
    do {
      await this.#complete('all machines have the same', () =>
        until(this.#site.world, () => {
          shop.use();
          return shop.isLevel;
        }),
      );
    } while (this.#testbed.isFlawless && !shop.isLevel);
    for (const { rule, message } of this.#testbed.isFlawless ? (await shop.violations()).slice(0, maxDefects) : []) {
      this.#testbed.defect(`${rule}: ${message}`);
    }
  }

  #complete(what: string, action: () => Promise<void>): Promise<void> {
    const describe = () =>
      this.#groups.flatMap(({ memberCopies }) => memberCopies.map((copy) => `${copy.name}: ${copy.describe()}`));
    return this.#testbed.complete({ what, limitMs: healingMs, watch: () => this.#watch(), describe }, action);
  }

  #advance(durationMs: number, done: () => boolean): Promise<void> {
    return this.#testbed.advance(durationMs, () => this.#watch(), done);
  }

  async #watch(): Promise<void> {
    for (const group of this.#groups) {
      await group.watch();
    }
  }

  #result(): BucketResult {
    const counts = {
      ...this.#shop.counts(),
      events: this.#testbed.time.events,
      destroyed: this.#faults.destroyedCount,
    };
    return { ...this.#testbed.result(), counts };
  }
}

export function describeBucketFailure(result: BucketResult): string {
  return describeFailedSeed(`seed ${result.seed} of the bucket`, `--bucket --seed ${result.seed}`, result);
}

export function summarizeBucket({ seed, counts, defects, traceDigest }: BucketResult): string {
  return [
    `seed ${seed}: ${defects.length === 0 ? 'well' : 'FAILED'}`,
    `${counts.events} events`,
    `${counts.transactions} transactions in ${counts.terms} terms`,
    `${counts.calls} calls, of which ${counts.answered} were answered and ${counts.unknown} are in doubt`,
    `${counts.destroyed} machines destroyed, ${counts.saved} changes saved`,
    `trace ${traceDigest.slice(0, 16)}`,
  ].join(', ');
}
