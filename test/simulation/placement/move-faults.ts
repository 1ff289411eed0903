import type { MoveTarget } from '../../../src/cluster/interface.ts';
import { Chance } from '../chance.ts';
import type { GroupCluster } from '../groups/group-cluster.ts';
import { nodeIdOf } from '../groups/group-plan.ts';
import type { MemberCopy } from '../groups/member-copy.ts';
import type { MovingGroup } from './moving-group.ts';
import type { MoveRole, MoveStep, PlacementPlan } from './placement-plan.ts';

/** Milliseconds for which members lag. It is longer than an election takes, and shorter than a change of a group may wait. */
const lagMs = 4_000;

/** Notices the steps of the moves of one database, and kills a node at the step that the seed has chosen, once in each move. */
export class MoveFaults {
  /** The step of each kill so far. */
  readonly kills: MoveStep[] = [];
  moves = 0;
  isEnabled = false;
  readonly #cluster: GroupCluster;
  readonly #plan: PlacementPlan;
  readonly #group: MovingGroup;
  readonly #chance: Chance;
  /** The running move or the last one, with the steps that it has reached. */
  #move: { readonly target: MoveTarget; readonly steps: Set<MoveStep> } | undefined;
  #hadTarget = false;

  constructor(cluster: GroupCluster, plan: PlacementPlan, group: MovingGroup) {
    this.#cluster = cluster;
    this.#plan = plan;
    this.#group = group;
    this.#chance = new Chance(cluster.groupWorld.nodes.seed, `moves of ${group.plan.name}`);
  }

  /** Call this after every event. */
  watch(): void {
    const { target } = this.#group.config ?? {};
    if (target !== undefined && !this.#hadTarget) {
      this.#move = { target, steps: new Set() };
      this.moves += 1;
      this.#trace(`begins the move ${JSON.stringify(target)}`);
    }
    this.#hadTarget = target !== undefined;
    for (const step of this.#presentSteps()) {
      if (this.#move?.steps.has(step) === false) {
        this.#move.steps.add(step);
        this.#trace(`has reached the step: ${step}`);
        this.isEnabled && this.#disturb(step);
      }
    }
  }

  /** The steps whose signs are visible now. */
  #presentSteps(): MoveStep[] {
    const { config, primary, plan } = this.#group;
    const { target, released } = config ?? {};
    const tip = primary?.database?.positions().commit ?? Infinity;
    const leaving = this.#copiesIn('leaving');
    const isReleased = released !== undefined && leaving.length > 0 && target?.leaving[0] === undefined;
    const signs: Readonly<Record<MoveStep, boolean>> = {
      'learner added': target?.joining[0] !== undefined,
      'caught up': this.#copiesIn('joining').some(({ database }) => (database?.positions().durable ?? 0) >= tip),
      switchover: this.#cluster.groupWorld.coordinator.get(`groups/${plan.name}/planned`) !== undefined,
      exchange: isReleased,
      'left the group': isReleased && leaving.some(({ managed }) => managed?.specification.isInGroup === false),
      'folder moved': isReleased && leaving.some(({ folder }) => !folder.files.existsSync(folder.directory)),
      'release forgotten': released === undefined && this.#move?.steps.has('exchange') === true,
    };
    return (Object.keys(signs) as MoveStep[]).filter((step) => signs[step]);
  }

  /** During a switchover, the primary is the member that had the role last. */
  #copiesIn(role: MoveRole): MemberCopy[] {
    const { copies, voters, plan } = this.#group;
    const { joining = [], leaving = [] } = this.#move?.target ?? {};
    const among = (nodeIds: readonly string[]) => copies.filter(({ node }) => nodeIds.includes(nodeIdOf(node.name)));
    if (role === 'joining' || role === 'leaving') {
      return among(role === 'joining' ? joining : leaving);
    }
    const { value = '{}' } = this.#cluster.groupWorld.coordinator.get(`groups/${plan.name}/term`) ?? {};
    const { nodeId = '' } = JSON.parse(value) as { readonly nodeId?: string };
    const others = among([nodeId, ...joining, ...leaving]);
    return role === 'primary' ? among([nodeId]) : voters.filter((voter) => !others.includes(voter));
  }

  #disturb(step: MoveStep): void {
    const chance = this.#chance;
    const { kill, hasLaggingMembers } = this.#plan;
    if (step === 'caught up' && hasLaggingMembers) {
      this.#letMembersLag();
    }
    const victim = step === kill.step ? this.#copiesIn(kill.role).find(({ node }) => node.running) : undefined;
    if (victim !== undefined) {
      this.#trace(`loses its ${kill.role} node ${victim.node.name}`);
      this.kills.push(step);
      victim.node.crash(chance.pick(['kill', 'power']), chance.pick([50, 1_000, 6_000]));
    }
  }

  /** For a while, writes are acknowledged by the primary and the leaving member alone. */
  #letMembersLag(): void {
    const { primary, clients } = this.#group;
    if (primary !== undefined) {
      this.#trace('has members that lag');
      for (const { node } of [...this.#copiesIn('joining'), ...this.#copiesIn('staying')]) {
        this.#cluster.network.partOneWay(primary.node, node, lagMs);
      }
      void clients?.writeOnce(primary.node);
    }
  }

  #trace(what: string): void {
    this.#cluster.groupWorld.nodes.trace.add('move', `${this.#group.plan.name} ${what}`);
  }
}
