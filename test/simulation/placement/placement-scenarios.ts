import { GroupStore, type MoveTarget } from '../../../src/cluster/interface.ts';
import { beginMove } from '../../../src/node/basics/group-config/placement-rules.ts';
import type * as wire from '../../../src/proto/interface.ts';
import { Chance } from '../chance.ts';
import { directCoordinator } from '../groups/coordinator-server.ts';
import type { GroupCluster } from '../groups/group-cluster.ts';
import { nodeIdOf } from '../groups/group-plan.ts';
import { type GroupWorld, noAnswer, sleep, until } from '../groups/group-world.ts';
import type { MemberCopy } from '../groups/member-copy.ts';
import type { MemberNode } from '../groups/member-node.ts';
import { world } from '../simulated-time.ts';
import type { MovingGroup } from './moving-group.ts';
import { copyCount, type PlacementPlan } from './placement-plan.ts';

/** Milliseconds for which a lost node stays away, unless the scenario starts it: longer than any run. */
const lostMs = 1e9;
/** Milliseconds after which the planner replaces a node. */
const repairAfterMs = 8_000;
/** Milliseconds for which the nodes are watched at most after the coordinator was restored. */
const afterRestoreMs = 20_000;

const moveKinds = ['copy', 'primary', 'both', 'back again', 'lost node'] as const;

/** What the person in charge, and bad luck, do to a cluster so that its databases move. */
export class PlacementScenarios {
  readonly #cluster: GroupCluster;
  readonly #world: GroupWorld;
  readonly #plan: PlacementPlan;
  readonly #groups: readonly MovingGroup[];
  readonly #chance: Chance;

  constructor(cluster: GroupCluster, plan: PlacementPlan, groups: readonly MovingGroup[]) {
    this.#cluster = cluster;
    this.#world = cluster.groupWorld;
    this.#plan = plan;
    this.#groups = groups;
    this.#chance = new Chance(this.#world.nodes.seed, 'scenario');
  }

  /** Gives the cluster its settings for placement, and keeps the planner from starting moves. */
  pausePlanner(): Promise<void> {
    return this.#changePlacement({ copies: copyCount, repairAfterMs, paused: true });
  }

  /** Runs the scenario of the seed to its end. */
  run(): Promise<void> {
    const group = this.#groups[0] as MovingGroup;
    switch (this.#plan.scenario) {
      case 'moves':
        return this.#moveAround(group);
      case 'planner':
        return this.#drainAndRepair(group);
      case 'restore':
        return this.#restoreOldBackup(group);
    }
  }

  async #moveAround(group: MovingGroup): Promise<void> {
    const chance = this.#chance;
    let left: MemberCopy | undefined;
    for (const kind of chance.shuffle(moveKinds)) {
      await sleep(this.#world, chance.between(0, 600));
      await until(this.#world, () => group.config?.released === undefined);
      const { voters, primary = voters[0] as MemberCopy } = group;
      const replica = chance.pick(voters.filter((voter) => voter !== primary));
      const joining = (kind === 'back again' ? left : undefined) ?? chance.pick(othersOf(group));
      const leaving = kind === 'both' || (kind !== 'copy' && chance.happens(0.4)) ? primary : replica;
      if (kind === 'primary') {
        await this.#move(group, { joining: [], leaving: [], primary: nodeIdOf(replica.node.name) });
        continue;
      }
      const target = { ...exchangeOf([joining], [leaving]), ...(kind === 'both' && { primary: idOf(joining) }) };
      await (kind === 'lost node' ? this.#lose(leaving.node) : undefined);
      await this.#move(group, target);
      kind === 'lost node' && leaving.node.start();
      left = group.voters.includes(leaving) ? undefined : leaving;
    }
  }

  async #drainAndRepair(group: MovingGroup): Promise<void> {
    const drained = this.#chance.pick(group.voters).node;
    await this.#changePlacement({ paused: false, drain: { node: drained.name, scope: 'copies' } });
    await this.#awaitEmpty(drained);
    await this.#changePlacement({ drain: { node: drained.name, scope: '' } });
    const lost = this.#chance.pick(group.voters).node;
    await this.#lose(lost);
    await this.#awaitEmpty(lost);
    lost.start();
    await this.pausePlanner();
  }

  #awaitEmpty({ name }: MemberNode): Promise<void> {
    const hasLeft = ({ config }: MovingGroup) => config?.members.every((member) => member.name !== name);
    return until(this.#world, () => this.#groups.every(hasLeft));
  }

  /**
   * The backup has the release of a node that later gets the database again, and lists members that then leave. Some of those are away
   * when they are released, and return with their old copies after the restore.
   */
  async #restoreOldBackup(group: MovingGroup): Promise<void> {
    const chance = this.#chance;
    const { coordinator, nodes } = this.#world;
    const first = chance.pick(group.voters);
    await this.#lose(first.node);
    await this.#move(group, exchangeOf([chance.pick(othersOf(group))], [first]));
    const restore = coordinator.copy();
    const listed = chance.shuffle(group.voters);
    first.node.start();
    const away = listed.filter((_, index) => index < 2 && chance.happens(0.8));
    for (const leaving of [listed.slice(0, 1), listed.slice(1)]) {
      await until(this.#world, () => !group.config?.released?.some(({ member }) => member.name === first.node.name));
      await Promise.all(leaving.filter((copy) => away.includes(copy)).map(({ node }) => this.#lose(node)));
      const joining = othersOf(group).filter((copy) => !listed.includes(copy));
      await this.#move(group, exchangeOf(joining, leaving));
    }
    await group.clients?.probeWrite();
    await sleep(this.#world, chance.between(0, 1_500));
    nodes.trace.add('fault', 'the coordinator is restored');
    coordinator.fail(3 * group.plan.leaseMs);
    restore();
    for (const { node } of away) {
      nodes.time.after(chance.between(0, 3_000), world, () => node.start());
    }
    await Promise.race([this.#reuseUnlistedCopy(group, first), sleep(this.#world, afterRestoreMs)]);
  }

  /**
   * A node with later writes becomes a member again, so it saves and undoes them, and is then released. This never begins if the listed
   * members cannot elect a primary.
   * @param released the node that the backup has released
   */
  async #reuseUnlistedCopy(group: MovingGroup, released: MemberCopy): Promise<void> {
    const unlisted = othersOf(group).filter((copy) => copy !== released);
    await until(this.#world, () => group.voters.some(({ leads }) => leads));
    await group.clients?.probeWrite();
    const withoutData = group.voters.filter(({ folder }) => !folder.files.existsSync(folder.directory));
    await this.#move(group, exchangeOf(unlisted, withoutData));
    await this.#move(group, exchangeOf([], unlisted));
    await until(this.#world, () => group.config?.released === undefined);
  }

  /** Starts a move as the planner does, and resolves when it has ended or was cancelled. */
  async #move(group: MovingGroup, target: MoveTarget): Promise<void> {
    const store = new GroupStore(directCoordinator(this.#world.coordinator), group.plan.name);
    await store.amendConfig((config) => beginMove(config, target, this.#plan.systemDatabase.members));
    await until(this.#world, () => group.config?.target === undefined);
  }

  async #lose(node: MemberNode): Promise<void> {
    while (!node.isHealthy) {
      await until(this.#world, () => node.isHealthy);
    }
    this.#world.nodes.trace.add('fault', `${node.name} is lost`);
    node.crash('power', lostMs);
  }

  /** Sends the command to any node, until one confirms it. */
  #changePlacement(change: Omit<wire.ChangePlacementRequest, 'dryRun'>): Promise<void> {
    const { calls, nodes } = this.#world;
    nodes.trace.add('operator', `asks for ${JSON.stringify(change)}`);
    return until(this.#world, () => {
      const to = this.#chance.pick(this.#cluster.nodes);
      const from = { name: 'operator', process: world };
      const options = { from, to, limitMs: 5_000, silence: noAnswer('UNAVAILABLE', to.name), isLossy: false };
      const run = () =>
        to
          .requireServer()
          .node.requirePlacement()
          .commands.change({ ...change, dryRun: false });
      return calls.make(options, run).then(Boolean, () => false);
    });
  }
}

/** The places on the nodes that are no members. */
function othersOf({ copies, voters }: MovingGroup): MemberCopy[] {
  return copies.filter((copy) => !voters.includes(copy));
}

function idOf({ node }: MemberCopy): string {
  return nodeIdOf(node.name);
}

function exchangeOf(joining: readonly MemberCopy[], leaving: readonly MemberCopy[]): MoveTarget {
  return { joining: joining.map(idOf), leaving: leaving.map(idOf) };
}
