import type { GroupConfig } from '../../../src/cluster/interface.ts';
import { asQuorateError } from '../../../src/errors/interface.ts';
import { systemDatabaseName } from '../../../src/node/basics/settings/database-names.ts';
import { standalonePrimary } from '../../../src/node/basics/settings/node-options.ts';
import type { Groups } from '../../../src/node/topology/groups/groups.ts';
import type * as wire from '../../../src/proto/interface.ts';
import { createEmptyInGroup } from '../../../src/server/grpc/grouped-databases.ts';
import type { Chance } from '../chance.ts';
import { world } from '../simulated-time.ts';
import type { DatabasePlan } from './group-plan.ts';
import { type GroupWorld, noAnswer, sleep, until } from './group-world.ts';
import type { MemberServer } from './member-server.ts';

/** Milliseconds between two looks, and after which the operator gives a command up. */
const roundMs = 400;
const commandLimitMs = 12_000;

type Change = Partial<wire.ChangeGroupRequest>;

/** The person who looks after a group: creates it, changes the primary, the members and the lease, and in the end has all members back. */
export class GroupOperator {
  readonly #world: GroupWorld;
  readonly #plan: DatabasePlan;
  readonly #chance: Chance;
  #isFinishing = false;
  switchovers = 0;
  changes = 0;

  constructor(groupWorld: GroupWorld, plan: DatabasePlan, chance: Chance) {
    this.#world = groupWorld;
    this.#plan = plan;
    this.#chance = chance;
  }

  /** The group as the coordinator has it now. */
  get config(): GroupConfig | undefined {
    const entry = this.#world.coordinator.get(`groups/${this.#plan.name}/config`);
    return entry && (JSON.parse(entry.value) as GroupConfig);
  }

  /** Whether all members are there, and count. */
  get isWhole(): boolean {
    const { members = [] } = this.config ?? {};
    return members.length === this.#plan.members.length && members.every(({ learner, nosync }) => !learner && !nosync);
  }

  /** Creates the database and its group with all members, while nothing goes wrong. */
  async createGroup(): Promise<void> {
    const { name: database, members, acks, maxLag, leaseMs } = this.#plan;
    const [first, ...others] = members as readonly [wire.GroupMember, ...wire.GroupMember[]];
    const { databases, requireGroups } = this.#world.node(first.name).requireServer().node;
    const newDatabases = database === systemDatabaseName || undefined;
    await databases.create(database, standalonePrimary);
    await requireGroups().creator.create({ database, self: first, maxLag, leaseMs, newDatabases });
    for (const member of others) {
      await until(this.#world, () => this.#join(member));
    }
    await until(this.#world, () => this.isWhole);
    await requireGroups().change({ database, acks });
  }

  /** Creates the database on a node that gives it the group of `systemdb`. Returns whether the node has confirmed that. */
  createInCluster(node: string): Promise<boolean> {
    const { name } = this.#plan;
    return this.#ask(node, 'a new database', (_groups, { context }) =>
      createEmptyInGroup(context, name, standalonePrimary),
    );
  }

  /** Looks after the group until the simulation ends. */
  async run(): Promise<void> {
    for (;;) {
      await sleep(this.#world, roundMs);
      if (this.#isFinishing || this.#chance.happens(0.1)) {
        await this.#bringBack();
      } else if (this.#world.plan.hasOperator && this.#chance.happens(0.2)) {
        // New databases get the members of `systemdb`, which must be those of their plans.
        await (this.#plan.name === systemDatabaseName || this.#chance.happens(0.5)
          ? this.#switchOver()
          : this.#change());
      }
    }
  }

  /** From now on the group gets its members back. */
  finish(): void {
    this.#isFinishing = true;
  }

  /** Any member takes a command, but most go to the primary. */
  #pickNode(): string {
    const { name, members } = this.#plan;
    const leader = members.find((member) => this.#world.node(member.name).copy(name).leads);
    return (leader !== undefined && this.#chance.happens(0.7) ? leader : this.#chance.pick(members)).name;
  }

  /** A member with data, on another node if there is one. */
  #pickOther(node: string): wire.GroupMember | undefined {
    return this.#chance.pick(this.config?.members.filter(({ name, witness }) => name !== node && !witness) ?? []);
  }

  async #switchOver(): Promise<void> {
    const node = this.#pickNode();
    const to = this.#pickOther(node)?.name ?? '';
    const run = ({ commands }: Groups) => commands.switchOver(this.#plan.name, { to, dryRun: false });
    this.switchovers += Number(await this.#ask(node, `a switchover to ${to}`, run));
  }

  async #change(): Promise<void> {
    const node = this.#pickNode();
    // The first member stays, because it may be the only one that can be elected.
    const other = this.#pickOther(this.#plan.members[0]?.name ?? '');
    // At the other levels, `max-lag` loses nothing, but the group needs a heartbeat of its own.
    const maxLag = this.config?.failover.maxLag === undefined ? { maxLag: 1_000 } : { clearMaxLag: true };
    const change = this.#chance.pick<Change>([
      { leaseMs: this.#chance.pick([500, 1_000, 1_500]) },
      ...(this.#plan.acks.level === 'async' ? [] : [maxLag]),
      ...(other === undefined ? [] : [{ remove: other.nodeId }, { member: { ...other, nosync: !other.nosync } }]),
    ]);
    this.changes += Number(await this.#askForChange(node, change));
  }

  /** One who left joins again, and whoever did not count does. */
  async #bringBack(): Promise<void> {
    const { members = [] } = this.config ?? {};
    const missing = this.#plan.members.find((wanted) => !members.some(({ nodeId }) => nodeId === wanted.nodeId));
    const uncounted = members.find(({ nosync }) => nosync);
    if (missing !== undefined) {
      await this.#join(missing);
    } else if (uncounted !== undefined) {
      await this.#askForChange(this.#pickNode(), { member: { ...uncounted, nosync: false } });
    }
  }

  #join(self: wire.GroupMember): Promise<boolean> {
    return this.#ask(self.name, 'joining', (groups) =>
      groups.join({ database: this.#plan.name, self }, { isSysadmin: true }),
    );
  }

  #askForChange(node: string, change: Change): Promise<boolean> {
    const what = `the change ${JSON.stringify(change)}`;
    return this.#ask(node, what, (groups) => groups.change({ ...change, database: this.#plan.name }));
  }

  /** Returns whether the node has confirmed the command. */
  async #ask(
    node: string,
    what: string,
    run: (groups: Groups, server: MemberServer) => Promise<unknown>,
  ): Promise<boolean> {
    const { calls, nodes } = this.#world;
    const to = this.#world.node(node);
    const from = { name: 'operator', process: world };
    const options = { from, to, limitMs: commandLimitMs, silence: noAnswer('UNAVAILABLE', node), isLossy: false };
    nodes.trace.add('operator', `${this.#plan.name}: asks ${node} for ${what}`);
    try {
      await calls.make(options, () => run(to.requireServer().node.requireGroups(), to.requireServer()));
      return true;
    } catch (error) {
      nodes.trace.add('operator', `${this.#plan.name}: ${node} refuses ${what}: ${asQuorateError(error).message}`);
      return false;
    }
  }
}
