import type { DatabaseLimits, ReplicationLimits } from '../../../src/config/interface.ts';
import { systemDatabaseName } from '../../../src/node/basics/settings/database-names.ts';
import type * as wire from '../../../src/proto/interface.ts';
import { Chance } from '../chance.ts';
import { databaseLimits, keepsLog, replicationLimits } from '../cluster-plan.ts';

/** What a seed makes of one database and its group. */
export interface DatabasePlan {
  readonly name: string;
  /** The first one creates the database. */
  readonly members: readonly wire.GroupMember[];
  readonly acks: wire.GroupAcks;
  readonly maxLag: number | undefined;
  readonly leaseMs: number;
  /** Whether acknowledged writes may be lost with the primary that alone had them; they are saved then. */
  readonly mayLose: boolean;
  /** Whether its clients take breaks, so that it is often closed. */
  readonly isRarelyUsed: boolean;
}

/** What a seed makes of a cluster. */
export interface GroupPlan {
  readonly nodes: readonly string[];
  /** The databases that exist before the first fault. */
  readonly databases: readonly DatabasePlan[];
  /** A database that is created during the faults. It gets the group of `systemdb`, which is then among the databases. */
  readonly lateDatabase: DatabasePlan | undefined;
  /** Probability that a node starts with the option `node-lease`. */
  readonly nodeLeaseShare: number;
  /** Whether nodes have companions. The faults then include what looks like an exit, but is none. */
  readonly hasCompanions: boolean;
  /** How fast the clock of each node runs. */
  readonly clockRates: Readonly<Record<string, number>>;
  /** Whether people change the groups and their primaries. */
  readonly hasOperator: boolean;
  /** Whether the coordinator is lost and continues from an earlier copy. Changes of the members could not be lost safely. */
  readonly losesCoordinator: boolean;
  /** Whether one writer stalls at the end, when nothing else goes wrong. */
  readonly endsWithStall: boolean;
  /** Whether the nodes take part in placement, so that databases can move. Default false. */
  readonly hasPlacement?: boolean;
  readonly maxOpenDatabases: number;
  readonly windowBytes: number;
  /** In some seeds, most faults are of this kind and hit a primary, so that other faults do not cut its effects short. */
  readonly mainFault: (typeof partitions | typeof otherMainFaults)[number] | undefined;
  /** Mean time between two faults, in milliseconds. */
  readonly faultIntervalMs: number;
  /** For how long there are faults, in milliseconds. */
  readonly faultsMs: number;
  readonly databaseLimits: DatabaseLimits;
  readonly replicationLimits: ReplicationLimits;
}

const nodeNames = ['anna', 'bert', 'cleo', 'dora', 'emil'] as const;
const databaseNames = ['red', 'green', 'blue'] as const;
const partitions = ['silence with open streams', 'split', 'isolation'] as const;
const otherMainFaults = ['isolation with a clock that goes back', 'kill'] as const;
const leasesMs = [500, 1_500] as const;

export const nodePort = 3322;

/** The id of a node, in 16 hexadecimal digits. */
export function nodeIdOf(name: string): string {
  return Buffer.from(name).toString('hex').padEnd(16, '0');
}

export function planGroups(seed: number): GroupPlan {
  const chance = new Chance(seed, 'groups');
  const nodes = nodeNames.slice(0, chance.happens(0.25) ? 5 : 3);
  const hasOperator = chance.happens(0.5);
  const losesCoordinator = !hasOperator && chance.happens(0.25);
  const usualLeaseMs = chance.pick(leasesMs);
  const system = !losesCoordinator && chance.happens(0.25) ? planSystemDatabase(nodes, usualLeaseMs) : undefined;
  const count = system === undefined && nodes.length === 3 ? chance.integer(2, 3) : 2;
  const databases = databaseNames.slice(0, count).map((name) => planDatabase(name, nodes, usualLeaseMs, chance));
  return {
    nodes,
    databases: system === undefined ? databases : [...databases, system],
    lateDatabase: system && { ...system, name: 'late', isRarelyUsed: chance.happens(0.5) },
    nodeLeaseShare: chance.pick([1, 1, 1, 1, 0.7, 0]),
    clockRates: Object.fromEntries(nodes.map((name) => [name, chance.between(0.97, 1.03)])),
    hasCompanions: [1, 2, 3].includes(seed % 7),
    hasOperator,
    losesCoordinator,
    endsWithStall: chance.happens(0.2),
    maxOpenDatabases: chance.pick([1, 100]),
    windowBytes: chance.pick([4_096, 65_536]),
    faultIntervalMs: chance.pick([300, 800, 2_500]),
    faultsMs: chance.pick([6_000, 12_000]),
    databaseLimits: {
      ...databaseLimits(chance),
      ...(databases.some(({ mayLose }) => mayLose) && keepsLog),
      queryTimeoutMs: 2_000,
    },
    replicationLimits: { ...replicationLimits(chance), dedicatedStreams: chance.pick([0, 0, 0, 8]) },
    mainFault: chance.happens(0.2)
      ? (chance.pick([...partitions, undefined]) ?? chance.pick(otherMainFaults))
      : undefined,
  };
}

/** Most groups have the same lease duration, so that they share the lease of their node. */
function planDatabase(name: string, nodes: readonly string[], usualLeaseMs: number, chance: Chance): DatabasePlan {
  const first = chance.happens(0.5) ? 0 : chance.integer(0, nodes.length - 1);
  const names = [...nodes.slice(first), ...nodes.slice(0, first)].slice(0, chance.happens(0.3) ? 3 : undefined);
  const witness = chance.happens(0.2) ? names.at(-1) : undefined;
  const members = names.map((node, index) => ({
    ...plainMember(node),
    priority: chance.pick([0, 0, 1]),
    nofailover: node !== witness && index > 0 && chance.happens(0.1),
    witness: node === witness,
  }));
  const acks = planAcks(chance, members.filter((member) => !member.witness).length);
  const mayLose = acks.level === 'async' && chance.happens(0.7);
  return {
    name,
    members,
    acks,
    maxLag: mayLose ? chance.pick([5, 1_000]) : undefined,
    leaseMs: chance.happens(0.8) ? usualLeaseMs : chance.pick(leasesMs),
    mayLose,
    isRarelyUsed: chance.happens(0.5),
  };
}

/** A database on all of these nodes, whose writes wait for a majority. */
export function planSystemDatabase(nodes: readonly string[], leaseMs: number): DatabasePlan {
  return {
    name: systemDatabaseName,
    members: nodes.map(plainMember),
    acks: { level: 'quorum', acks: 0, whenShort: 'block', degradeAfterMs: 0, timeoutMs: 3_000 },
    maxLag: undefined,
    leaseMs,
    mayLose: false,
    isRarelyUsed: false,
  };
}

function plainMember(name: string): wire.GroupMember {
  return {
    nodeId: nodeIdOf(name),
    name,
    host: name,
    port: nodePort,
    httpUrl: '',
    zone: '',
    priority: 0,
    nofailover: false,
    nosync: false,
    witness: false,
    learner: false,
  };
}

function planAcks(chance: Chance, dataMembers: number): wire.GroupAcks {
  const quorum = { level: 'quorum', acks: 0 };
  const syncOne = { level: 'sync', acks: 1 };
  const level = chance.pick([
    quorum,
    quorum,
    syncOne,
    syncOne,
    ...(dataMembers > 2 ? [{ level: 'sync', acks: 2 }] : []),
    ...(dataMembers > 3 ? [syncOne, syncOne] : []),
    { level: 'async', acks: 0 },
  ]);
  return { ...level, whenShort: 'block', degradeAfterMs: 0, timeoutMs: chance.pick([500, 3_000]) };
}
