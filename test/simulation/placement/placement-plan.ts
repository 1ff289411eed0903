import { Chance } from '../chance.ts';
import { type DatabasePlan, type GroupPlan, planGroups, planSystemDatabase } from '../groups/group-plan.ts';

/** The moments of a move at which a node can be killed, in their order. */
export const moveSteps = [
  'learner added',
  'caught up',
  'switchover',
  'exchange',
  'left the group',
  'folder moved',
  'release forgotten',
] as const;

export type MoveStep = (typeof moveSteps)[number];

/** The parts that a node can have in a move. A `staying` member is a replica before and after it. */
const moveRoles = ['primary', 'joining', 'leaving', 'staying'] as const;

export type MoveRole = (typeof moveRoles)[number];

/**
 * - `moves`: the simulation chooses the moves, while the planner is paused.
 * - `planner`: a node is drained and another is lost, and the planner chooses the moves.
 * - `restore`: the coordinator goes back to a backup from before two moves.
 */
const scenarios = ['moves', 'planner', 'moves', 'restore', 'moves'] as const;

/** What a seed makes of a cluster whose databases move. */
export interface PlacementPlan extends GroupPlan {
  readonly scenario: (typeof scenarios)[number];
  /** The group of `systemdb`, which has all nodes. */
  readonly systemDatabase: DatabasePlan;
  /** Which node is killed in each move, and when. */
  readonly kill: { readonly step: MoveStep; readonly role: MoveRole };
  /** Whether the primary reaches only the leaving member once the learner has caught up. */
  readonly hasLaggingMembers: boolean;
  /** Whether the random faults of the simulation of groups happen, too. */
  readonly hasRandomFaults: boolean;
}

/** Number of nodes that have each database. */
export const copyCount = 3;

const nodes = ['anna', 'bert', 'cleo', 'dora', 'emil'] as const;

/** The numbers of scenarios, steps and roles have no common divisor, so any 140 seeds in a row have each combination. */
export function planPlacement(seed: number): PlacementPlan {
  const chance = new Chance(seed, 'placement');
  const inTurn = <T>(choices: readonly T[]) => choices[seed % choices.length] as T;
  const scenario = inTurn(scenarios);
  const leaseMs = chance.pick([500, 1_500]);
  const planDatabase = (name: string): DatabasePlan => ({
    ...planSystemDatabase(chance.shuffle(nodes).slice(0, copyCount), leaseMs),
    name,
    isRarelyUsed: scenario !== 'restore' && chance.happens(0.3),
  });
  return {
    ...planGroups(seed),
    scenario,
    nodes,
    systemDatabase: planSystemDatabase(nodes, leaseMs),
    databases: (scenario === 'planner' ? ['red', 'green'] : ['red']).map(planDatabase),
    lateDatabase: undefined,
    hasPlacement: true,
    nodeLeaseShare: 1,
    clockRates: Object.fromEntries(nodes.map((name) => [name, chance.between(0.97, 1.03)])),
    hasOperator: false,
    losesCoordinator: false,
    mainFault: undefined,
    faultIntervalMs: chance.pick([1_500, 4_000]),
    kill: { step: inTurn(moveSteps), role: inTurn(moveRoles) },
    hasLaggingMembers: scenario === 'moves' && chance.happens(0.5),
    hasRandomFaults: scenario !== 'restore' && chance.happens(0.4),
  };
}
