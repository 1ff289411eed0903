import { computeQuorumSizes, mayBeElected } from '../../../src/cluster/interface.ts';
import { systemDatabaseName } from '../../../src/node/basics/settings/database-names.ts';
import { logicalDigest } from '../../../src/sqlite/interface.ts';
import { checkEqualContent } from '../../histories/commits.ts';
import { operationsOf, type Violation } from '../../histories/operation.ts';
import { recordsOf } from '../archive.ts';
import { Chance } from '../chance.ts';
import { CommitWatch } from './commit-watch.ts';
import { GroupClients } from './group-clients.ts';
import { finalLists, judge } from './group-judgement.ts';
import { GroupOperator } from './group-operator.ts';
import type { DatabasePlan } from './group-plan.ts';
import { type GroupWorld, until } from './group-world.ts';
import type { MemberCopy } from './member-copy.ts';

/** How much has happened to a group. */
export interface GroupCounts {
  readonly transactions: number;
  readonly calls: number;
  readonly answered: number;
  readonly unknown: number;
  readonly terms: number;
  readonly switchovers: number;
  readonly changes: number;
  readonly closings: number;
  /** How often a primary was closed, and continued in the same term. */
  readonly keptTerms: number;
  readonly saved: number;
}

/** One database of a simulation: its copies, its clients, its operator, and what is checked of it. */
export class SimulatedGroup {
  readonly plan: DatabasePlan;
  /** Of the members with data. */
  readonly copies: readonly MemberCopy[];
  readonly operator: GroupOperator;
  /** Undefined for `systemdb`, which takes no SQL. */
  readonly clients: GroupClients | undefined;
  protected readonly commitWatch = new CommitWatch();
  readonly #world: GroupWorld;

  constructor(groupWorld: GroupWorld, plan: DatabasePlan) {
    const { name, members } = plan;
    const { seed } = groupWorld.nodes;
    this.plan = plan;
    this.#world = groupWorld;
    this.copies = members.filter(({ witness }) => !witness).map((member) => groupWorld.node(member.name).copy(name));
    this.operator = new GroupOperator(groupWorld, plan, new Chance(seed, `operator of ${name}`));
    if (name !== systemDatabaseName) {
      this.clients = new GroupClients(
        groupWorld,
        plan,
        () => this.memberCopies,
        new Chance(seed, `clients of ${name}`),
      );
    }
  }

  /** The copies that belong to the group now: all, unless the database moves between nodes. */
  get memberCopies(): readonly MemberCopy[] {
    return this.copies;
  }

  get primary(): MemberCopy | undefined {
    return this.copies.find(({ leads }) => leads);
  }

  /** Call this after every event. Returns a promise if there are new commits to read. */
  watch(): Promise<unknown> | undefined {
    let reading: Promise<unknown> | undefined;
    let primary: MemberCopy | undefined;
    for (const copy of this.copies) {
      const { database } = copy;
      if (database === undefined) {
        continue;
      }
      copy.check(database);
      // Only its history can show whether a node whose clocks stood still has done harm.
      const leads = copy.leads && !copy.node.hasFrozenLease(this.plan.leaseMs);
      if (leads && primary !== undefined) {
        this.#world.nodes.onDefect(`${this.plan.name}: ${primary.node.name} and ${copy.node.name} both have a lease`);
      }
      primary = leads ? copy : primary;
      if (this.commitWatch.hasNews(copy, database)) {
        reading = Promise.resolve(reading).then(() => this.commitWatch.look(copy, database));
      }
    }
    return reading;
  }

  /** A write at one member must reach all others, whether they are open or not, without a request to them. */
  async probeReplication(): Promise<void> {
    const { txId = 0 } = (await this.clients?.probeWrite()) ?? {};
    const hasWrite = ({ managed }: MemberCopy) =>
      ((managed?.openDatabase?.positions() ?? managed?.idleSummary?.positions)?.applied ?? 0) >= txId;
    await until(this.#world, () => this.memberCopies.every(hasWrite));
  }

  /** Opens all copies, and keeps them open for a while. */
  use(): void {
    for (const { managed } of this.memberCopies) {
      // The state of the copy has the reason if this fails.
      managed?.wake().catch(() => {});
    }
  }

  /** Whether all members have closed the database with the same transactions. A learner among them gets its vote only at the next use. */
  get isIdleAndLevel(): boolean {
    const applied = new Set(this.memberCopies.map(({ managed }) => managed?.idleSummary?.positions.applied));
    return applied.size === 1 && !applied.has(undefined);
  }

  /** Whether one member leads, all follow it, and each shows what it has. */
  get isLevel(): boolean {
    const { primary } = this;
    const tip = primary?.database?.positions().tip;
    const isLevel = ({ database, node }: MemberCopy) =>
      database?.failure() === undefined &&
      database?.positions().applied === tip &&
      database?.positions().tip === tip &&
      node.running?.server?.node.groups?.find(this.plan.name)?.primary?.member.name === primary?.node.name;
    return primary !== undefined && this.memberCopies.every(isLevel);
  }

  /** Whether the other members can elect a primary without this one. */
  canReplace(primary: MemberCopy): boolean {
    const { config } = this.operator;
    if (config === undefined) {
      return false;
    }
    const others = config.members.filter(({ name }) => name !== primary.node.name);
    const { answers, holders, votes } = computeQuorumSizes(config);
    return others.some(mayBeElected) && this.copies.length > Math.max(answers, holders) && others.length >= votes;
  }

  /** Everything that must not be in its content and its history. Call this while the group is level. */
  async violations(): Promise<Violation[]> {
    const primary = this.primary as MemberCopy;
    const contents = this.memberCopies.map(({ node, database }) => {
      const { txId, digest } = logicalDigest(database?.filePath ?? '');
      return { node: node.name, txId, digest: Buffer.from(digest).toString('hex').slice(0, 16) };
    });
    const history = judge({
      finalTerms: await this.#finalTerms(primary),
      operations: operationsOf(this.clients?.history.events ?? []),
      commits: this.commitWatch.commits,
      saved: this.copies.flatMap((copy) => copy.savedChanges()),
      mayLose: this.plan.mayLose,
      final: this.clients === undefined ? new Map() : finalLists(primary.database?.filePath ?? ''),
    });
    return [...checkEqualContent(contents), ...history];
  }

  /** From the log of the primary, and before its beginning from what was committed. */
  async #finalTerms(primary: MemberCopy): Promise<Map<number, number>> {
    const { database } = primary;
    const { firstTxId } = database?.gauges.storage() ?? { firstTxId: 1 };
    const records = await recordsOf(primary, firstTxId, database?.positions().tip ?? 0);
    const [first] = records;
    const before = first && this.commitWatch.termsBefore(first.txId, Buffer.from(first.hash).toString('hex'));
    return new Map([...(before ?? []), ...records.map(({ txId, term }) => [txId, term] as const)]);
  }

  counts(): GroupCounts {
    const { events = [] } = this.clients?.history ?? {};
    const ended = (type: string) => events.filter((event) => event.type === type).length;
    const { commits } = this.commitWatch;
    return {
      transactions: Math.max(0, ...commits.map(({ txId }) => txId)),
      calls: ended('invoke'),
      answered: ended('ok'),
      unknown: ended('info'),
      terms: new Set(commits.filter(({ role }) => role === 'primary').map(({ term }) => term)).size,
      switchovers: this.operator.switchovers,
      changes: this.operator.changes,
      closings: this.copies.reduce((sum, copy) => sum + copy.closings, 0),
      keptTerms: this.copies.reduce((sum, copy) => sum + copy.keptTerms, 0),
      saved: this.copies.reduce((sum, copy) => sum + copy.savedChanges().length, 0),
    };
  }
}
