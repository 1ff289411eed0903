import type { Assessment } from '../../../src/node/interface.ts';
import type { ChangeGroupRequest, EtcdMember } from '../../../src/proto/interface.ts';
import { Chance } from '../chance.ts';
import { faithful } from '../mutation.ts';
import { world } from '../simulated-time.ts';
import { Testbed, type TestbedOptions, type TestbedResult } from '../testbed.ts';
import { buildCluster, type GroupCluster } from './group-cluster.ts';
import { type GroupPlan, planGroups } from './group-plan.ts';
import { noAnswer, sleep, until } from './group-world.ts';
import { MemberNode } from './member-node.ts';
import { predictionOn } from './node-prediction.ts';
import { OpenReaders } from './open-readers.ts';
import { SimulatedGroup } from './simulated-group.ts';

/** How often each prediction about a failure was made, and how often advice was followed. */
export type PredictionCounts = Record<'yes' | 'no' | 'unknown' | 'idle' | 'nothingLost' | 'lost' | 'advice', number>;

export interface PredictionResult extends TestbedResult {
  readonly counts: PredictionCounts;
}

/** Simulated milliseconds in which a cluster notices a change, and after which writes count as stopped. */
const settleMs = 5_000;
const writeLimitMs = 8_000;
/** Longer than any simulation. */
const foreverMs = 3_600_000;
/** Steps of advice after which a cluster must be well. */
const maxSteps = 8;

/** One or two databases of the usual plan. Some clusters have only two nodes. */
function planOf(seed: number, chance: Chance): GroupPlan {
  const plan = planGroups(seed);
  const databases = plan.databases.slice(0, chance.pick([1, 1, 2]));
  if (chance.happens(0.9)) {
    return { ...plan, databases, maxOpenDatabases: 100 };
  }
  const nodes = plan.nodes.slice(0, 2);
  const pairs = databases.map((database) => ({
    ...database,
    members: database.members
      .filter(({ name }) => nodes.includes(name))
      .map((member) => ({ ...member, witness: false, nofailover: false })),
    acks: { ...database.acks, acks: Math.min(1, database.acks.acks) },
  }));
  return pairs.every(({ members }) => members.length === 2)
    ? { ...plan, nodes, databases: pairs, maxOpenDatabases: 100 }
    : { ...plan, databases, maxOpenDatabases: 100 };
}

/**
 * Brings a cluster into a random state, reads what status predicts, kills each node in turn, and compares. In the end it follows the
 * advice of status until there is none. The coordinator can stand for a managed etcd: it then answers while most of its voters run.
 */
export class PredictionSimulation {
  readonly #testbed: Testbed;
  readonly #cluster: GroupCluster;
  readonly #groups: readonly SimulatedGroup[];
  readonly #chance: Chance;
  readonly #voters: readonly MemberNode[];
  /** The last acknowledged transaction and its row, by database. */
  readonly #acknowledged = new Map<string, { readonly txId: number; readonly row: number }>();
  readonly #counts: PredictionCounts = { yes: 0, no: 0, unknown: 0, idle: 0, nothingLost: 0, lost: 0, advice: 0 };
  #rows = 0;

  private constructor(options: TestbedOptions, readers: OpenReaders) {
    this.#testbed = new Testbed('prediction', options, 1);
    this.#chance = new Chance(options.seed, 'prediction');
    const plan = planOf(options.seed, this.#chance);
    this.#cluster = buildCluster(this.#testbed, options.seed, plan, readers);
    this.#groups = plan.databases.map((database) => new SimulatedGroup(this.#cluster.groupWorld, database));
    this.#voters = this.#cluster.nodes.slice(0, this.#chance.pick([0, 0, 1, 2, 3, 3, 3, 5]));
    this.#testbed.trace.add('plan', JSON.stringify({ databases: plan.databases, voters: this.#voters.length }));
  }

  /** Runs one seed from beginning to end. */
  static async run(options: TestbedOptions): Promise<PredictionResult> {
    using _mutated = (options.mutation ?? faithful).install();
    using readers = new OpenReaders();
    const simulation = new PredictionSimulation(options, readers);
    const testbed = simulation.#testbed;
    using _watched = MemberNode.watchDatabases(simulation.#cluster.nodes);
    try {
      let isOver = false;
      const run = async () => {
        await simulation.#run().catch((error: unknown) => testbed.defect(String(error)));
        isOver = true;
      };
      testbed.time.after(0, world, () => void run());
      await testbed.advance(
        foreverMs / 4,
        async () => {},
        () => isOver,
      );
      if (!isOver && testbed.isFlawless) {
        testbed.defect('the simulation does not end');
      }
      return { ...testbed.result(), counts: simulation.#counts };
    } finally {
      await testbed.end(simulation.#cluster.nodes);
    }
  }

  get #running(): MemberNode[] {
    return this.#cluster.nodes.filter(({ running }) => running !== undefined);
  }

  async #run(): Promise<void> {
    await this.#start(this.#cluster.nodes);
    for (const { operator, clients } of this.#groups) {
      await operator.createGroup();
      await clients?.createTables();
    }
    await this.#writeAll();
    await this.#disturb();
    await this.#compareWrites();
    for (const node of this.#running) {
      await this.#compareFailure(node);
    }
    await this.#followAdvice();
  }

  /** Changes rules of groups, and stops nodes. */
  async #disturb(): Promise<void> {
    const chance = this.#chance;
    for (const { plan } of this.#groups.filter(() => chance.happens(0.3))) {
      const last = plan.members.at(-1) as (typeof plan.members)[number];
      const member = { ...last, nosync: !last.witness };
      const change = chance.pick([{ automatic: false }, { pauseMs: foreverMs }, { member }]);
      // The rules of a group may need that member.
      await this.#change(plan.name, change).catch(() => {});
    }
    const stopped = chance.pick(this.#cluster.nodes.length > 3 ? [0, 1, 1, 2] : [0, 0, 0, 1]);
    for (let count = 0; count < stopped; count += 1) {
      this.#kill(chance.pick(this.#running));
    }
  }

  async #compareWrites(): Promise<void> {
    await this.#settle();
    const observer = this.#chance.pick(this.#running);
    const [statement] = (await this.#predict(observer)).outlook;
    const own = this.#groups.filter(({ plan }) => plan.members.some(({ name }) => name === observer.name));
    const works = await this.#writeAll(own);
    if (own.length > 0 && statement?.level === (works ? 'broken' : 'fine')) {
      throw new Error(`${observer.name} said "${statement.text}", but writes ${works ? 'work' : 'fail'}`);
    }
  }

  async #compareFailure(victim: MemberNode): Promise<void> {
    await this.#settle();
    if (this.#chance.happens(0.3)) {
      await this.#writeWithoutReplicas(victim);
    }
    const observer = this.#chance.pick(this.#running);
    const { failures, outlook } = await this.#predict(observer);
    const said = `${observer.name} said "${outlook.map(({ text }) => text).join('; ')}"`;
    const { writesContinue = 'unknown' } = failures.find(({ node }) => node === victim.name) ?? {};
    this.#kill(victim);
    this.#cluster.network.heal();
    const before = new Map(this.#acknowledged);
    const lacksCopy = this.#groups.some((group) => !this.#hasCopy(group));
    await sleep(this.#cluster.groupWorld, settleMs);
    const continues = await this.#writeAll();
    const isLost = lacksCopy || (continues && !(await this.#haveRows(before)));
    const promisesAll = outlook.some(({ text }) => text === 'nothing would be lost');
    const mayFail = outlook.some(({ text }) => /^(one node|\d+ nodes) may fail$/.test(text));
    if (writesContinue === (continues ? 'no' : 'yes') || (mayFail && !continues)) {
      throw new Error(
        `${said} and ${writesContinue} for ${victim.name}, but writes ${continues ? 'continue' : 'stop'}`,
      );
    }
    if (promisesAll && isLost) {
      throw new Error(`${said}, but an acknowledged write is lost with ${victim.name}`);
    }
    this.#counts[writesContinue] += 1;
    this.#counts.nothingLost += Number(promisesAll);
    this.#counts.lost += Number(isLost);
    await this.#start([victim]);
    await this.#writeAll();
  }

  /** Cuts the streams of a node, so that writes which need no replica are only there. */
  async #writeWithoutReplicas(node: MemberNode): Promise<void> {
    const led = this.#groups.filter(({ primary, plan }) => primary?.node === node && plan.acks.level === 'async');
    for (const other of led.length === 0 ? [] : this.#running.filter((one) => one !== node)) {
      this.#cluster.network.part(node, other, foreverMs);
    }
    await this.#writeAll(led);
  }

  /** Each step must be accepted, and must change what status advises. In the end, writes work. */
  async #followAdvice(): Promise<void> {
    const observer = this.#chance.pick(this.#running);
    const followed: string[] = [];
    await this.#settle();
    for (;;) {
      const { advice } = await this.#predict(observer);
      const step = this.#stepOf(advice, observer);
      if (step === undefined) {
        break;
      }
      if (followed.includes(advice) || followed.push(advice) > maxSteps) {
        throw new Error(`this advice has not helped: ${followed.join(' | ')}`);
      }
      await step();
      await sleep(this.#cluster.groupWorld, 2 * settleMs);
      this.#counts.advice += 1;
    }
    const own = this.#groups.filter(({ plan }) => plan.members.some(({ name }) => name === observer.name));
    if (!(await this.#writeAll(own))) {
      throw new Error(`writes fail after all advice: ${followed.join(' | ')}`);
    }
  }

  /** The first thing that an advice says. Undefined if there is none, or if it needs a machine or a member that the plan lacks. */
  #stepOf(advice: string, observer: MemberNode): (() => Promise<unknown>) | undefined {
    const [, names] = /^Start (.+?) again/.exec(advice) ?? [];
    if (names !== undefined) {
      return () => this.#start(names.split(/, | and /).map((name) => this.#cluster.groupWorld.node(name)));
    }
    const [, leaderless, to] = /quorate failover (\w+) --to (\w+)$/.exec(advice) ?? [];
    if (leaderless !== undefined && to !== undefined) {
      const node = this.#cluster.groupWorld.node(to);
      const request = { database: leaderless, to, force: false, dryRun: false };
      return () => this.#ask(node, () => node.requireServer().node.requireGroups().commands.failOver(request));
    }
    if (advice.includes('may be slow') || advice.startsWith('Wait for the election')) {
      // A replica that is behind catches up by itself, after its next attempt to connect.
      return async () => {};
    }
    const [, closed] = /quorate query (\w+) "SELECT 1"$/.exec(advice) ?? [];
    if (closed !== undefined) {
      return () =>
        this.#ask(observer, () =>
          observer
            .requireServer()
            .access(closed)
            .read([{ sql: 'SELECT 1' }], {}),
        );
    }
    const [, command, database = '', flags = ''] = /quorate group (update|resume) (\w+) ?(.*)$/.exec(advice) ?? [];
    const quorum = { level: 'quorum', acks: 0, whenShort: '', degradeAfterMs: 0, timeoutMs: 0 };
    const changes = { '': { pauseMs: 0 }, '--automatic': { automatic: true }, '--acks quorum': { acks: quorum } };
    if (command !== undefined && flags in changes) {
      return () => this.#change(database, changes[flags as keyof typeof changes]);
    }
    if (
      advice !== '' &&
      !/^(Let .* join|Add a member with data|Wait until another node has started a member)/.test(advice)
    ) {
      throw new Error(`nobody can follow this advice: ${advice}`);
    }
    return undefined;
  }

  async #change(database: string, change: Partial<ChangeGroupRequest>): Promise<void> {
    const node = this.#running.find((one) => one.copy(database).managed !== undefined) as MemberNode;
    await this.#ask(node, () =>
      node
        .requireServer()
        .node.requireGroups()
        .change({ ...change, database }),
    );
  }

  /** Lets time pass, and often closes the databases meanwhile. */
  async #settle(): Promise<void> {
    const { groupWorld } = this.#cluster;
    await sleep(groupWorld, settleMs);
    for (const { copies } of this.#groups.filter(() => this.#chance.happens(0.4))) {
      for (const copy of copies) {
        copy.closeIfUnused();
      }
      await sleep(groupWorld, settleMs / 2);
    }
  }

  async #predict(observer: MemberNode): Promise<Pick<Assessment, 'outlook' | 'failures' | 'advice'>> {
    const { outlook, failures, advice, hasIdleGroups } = await this.#ask(observer, () =>
      predictionOn(observer.requireServer().node, this.#etcd()),
    );
    const told = [outlook.map(({ text }) => text), failures, advice];
    this.#testbed.trace.add('status', `${observer.name}: ${JSON.stringify(told)}`);
    this.#counts.idle += Number(hasIdleGroups);
    return { outlook, failures, advice };
  }

  get #hasMajority(): boolean {
    const voters = this.#voters;
    return voters.length === 0 || 2 * voters.filter(({ running }) => running !== undefined).length > voters.length;
  }

  #etcd(): EtcdMember[] {
    return this.#voters.map(({ name, running }) => ({
      name,
      address: name,
      role: 'voter',
      problem: '',
      healthy: running !== undefined && this.#hasMajority,
      databaseBytes: Number(running !== undefined),
    }));
  }

  #kill(node: MemberNode): void {
    node.crash(this.#chance.pick(['kill', 'power']), foreverMs);
    this.#cluster.groupWorld.coordinator.fail(this.#hasMajority ? 0 : foreverMs);
  }

  async #start(nodes: readonly MemberNode[]): Promise<void> {
    for (const node of nodes) {
      if (node.running !== undefined) {
        throw new Error(`${node.name} runs already`);
      }
      node.heal();
      node.start();
    }
    this.#cluster.groupWorld.coordinator.fail(this.#hasMajority ? 0 : foreverMs);
    await until(this.#cluster.groupWorld, () => nodes.every(({ isHealthy }) => isHealthy));
  }

  #hasCopy({ plan, copies }: SimulatedGroup): boolean {
    const { txId = 0 } = this.#acknowledged.get(plan.name) ?? {};
    return copies.some(
      ({ managed }) => ((managed?.openDatabase?.positions() ?? managed?.idleSummary?.positions)?.durable ?? -1) >= txId,
    );
  }

  async #haveRows(rows: ReadonlyMap<string, { readonly row: number }>): Promise<boolean> {
    const found = this.#groups.map(async (group) => {
      const sql = `SELECT 1 FROM register WHERE key = ${rows.get(group.plan.name)?.row}`;
      return (await this.#transact(group, sql))?.results[0]?.rows.length === 1;
    });
    return (await Promise.all(found)).every(Boolean);
  }

  /** Returns whether each database has acknowledged a write. */
  async #writeAll(groups = this.#groups): Promise<boolean> {
    const writes = groups.map(async (group) => {
      this.#rows += 1;
      const row = this.#rows;
      const result = await this.#transact(group, `INSERT OR REPLACE INTO register VALUES (${row}, 0)`);
      result && this.#acknowledged.set(group.plan.name, { txId: result.position.txId, row });
      return result !== undefined;
    });
    return (await Promise.all(writes)).every(Boolean);
  }

  /** Tries the members that run, until one succeeds or the time is over. */
  async #transact({ plan, copies }: SimulatedGroup, sql: string) {
    const { time } = this.#testbed;
    const nodes = copies.map(({ node }) => node).filter(({ isHealthy }) => isHealthy);
    for (const endMs = time.nowMs + writeLimitMs; nodes.length > 0 && time.nowMs < endMs;) {
      const node = this.#chance.pick(nodes);
      try {
        return await this.#ask(node, () => node.requireServer().access(plan.name).transact([{ sql }]));
      } catch {
        await sleep(this.#cluster.groupWorld, 500);
      }
    }
    return undefined;
  }

  #ask<T>(to: MemberNode, run: () => Promise<T>): Promise<T> {
    const options = { to, limitMs: writeLimitMs, silence: noAnswer('UNAVAILABLE', to.name), isLossy: false };
    return this.#cluster.groupWorld.calls.make({ ...options, from: { name: 'client', process: world } }, run);
  }
}
