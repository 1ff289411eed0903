import { Chance } from '../chance.ts';
import { databaseLimits, replicationLimits } from '../cluster-plan.ts';
import { type DatabasePlan, type GroupPlan, planSystemDatabase } from '../groups/group-plan.ts';

/** What a seed makes of one or two machines and their bucket. `nodes` are all machines that may ever run, in the order of their use. */
export interface BucketPlan extends GroupPlan {
  readonly level: 'bucket' | 'quorum';
  readonly leaseMs: number;
  /** Number of machines that run while nothing goes wrong. */
  readonly machines: 1 | 2;
  /** Whether the machines can reach each other while faults happen. */
  readonly hasNetwork: boolean;
  /** Whether the answers of the bucket have its time. */
  readonly hasStoreClock: boolean;
}

const maxMachines = 12;

export function planBucket(seed: number): BucketPlan {
  const chance = new Chance(seed, 'bucket');
  const nodes = Array.from({ length: maxMachines }, (_, index) => `m${index + 1}`);
  const level = chance.pick(['bucket', 'quorum'] as const);
  const leaseMs = chance.pick([3_000, 6_000]);
  const system = planSystemDatabase(nodes, leaseMs);
  const shop: DatabasePlan = {
    ...system,
    name: 'shop',
    acks: { ...system.acks, level },
    isRarelyUsed: chance.happens(0.3),
  };
  const machines = chance.happens(0.6) ? 2 : 1;
  return {
    nodes,
    level,
    leaseMs,
    machines,
    hasNetwork: machines === 2 || chance.happens(0.3),
    hasStoreClock: chance.happens(0.5),
    databases: [system, shop],
    lateDatabase: undefined,
    hasCompanions: false,
    nodeLeaseShare: 1,
    clockRates: Object.fromEntries(nodes.map((name) => [name, chance.between(0.97, 1.03)])),
    hasOperator: false,
    losesCoordinator: false,
    endsWithStall: false,
    maxOpenDatabases: chance.pick([1, 100]),
    windowBytes: 65_536,
    mainFault: undefined,
    faultIntervalMs: chance.pick([2_000, 6_000]),
    faultsMs: 30_000,
    databaseLimits: { ...databaseLimits(chance), queryTimeoutMs: 2_000 },
    replicationLimits: replicationLimits(chance),
  };
}
