/** Decides whether a soak has passed. Each function returns the problems that it finds, as sentences. */
import { median } from '../measuring/median.ts';

const maxExamples = 5;

function describeIds(problem: string, ids: readonly number[]): string[] {
  return ids.length === 0 ? [] : [`${problem}: ${ids.length}, such as ${ids.slice(0, maxExamples).join(', ')}`];
}

function without(ids: readonly number[], others: readonly number[]): number[] {
  const excluded = new Set(others);
  return ids.filter((id) => !excluded.has(id));
}

/** Further stored events are no problem, because a write without an answer may have committed. */
export function missingWrites(copy: string, acknowledged: readonly number[], stored: readonly number[]): string[] {
  return describeIds(`${copy} lacks acknowledged writes`, without(acknowledged, stored));
}

/** @param digests of the content on each node and in the restored backup */
export function differingCopies(database: string, digests: Readonly<Record<string, string>>): string[] {
  const copies = Object.entries(digests).map(([place, digest]) => `${place} ${digest}`);
  return new Set(Object.values(digests)).size > 1 ? [`the copies of ${database} differ: ${copies.join(', ')}`] : [];
}

/** A change stream must deliver each stored event once, and nothing else. */
export function streamProblems(stored: readonly number[], streamed: readonly number[]): string[] {
  const repeated = streamed.toSorted((a, b) => a - b).filter((id, index, sorted) => id === sorted[index - 1]);
  return [
    ...describeIds('the change stream lacks events', without(stored, streamed)),
    ...describeIds('the change stream has events that are not stored', without(streamed, stored)),
    ...describeIds('the change stream repeats events', repeated),
  ];
}

/** A kill or a restart, from the signal until the node is back. Times are milliseconds since 1970. */
export interface Fault {
  readonly nodeId: string;
  readonly startMs: number;
  readonly endMs: number;
}

/** The end of a primary's term. */
export interface RoleLoss {
  readonly database: string;
  readonly nodeId: string;
  /** When the node got the role. */
  readonly sinceMs: number;
  /** When the next term's election began. */
  readonly atMs: number;
  readonly isPlanned: boolean;
}

/** An idle database elects on first use, so a fault also explains a much later election, if the stopped node had the role then. */
export function unexplainedRoleLosses(losses: readonly RoleLoss[], faults: readonly Fault[]): string[] {
  const isExplained = ({ nodeId, sinceMs, atMs }: RoleLoss) =>
    faults.some(
      (fault) => fault.nodeId === nodeId && fault.startMs <= atMs && (atMs <= fault.endMs || sinceMs <= fault.startMs),
    );
  return losses
    .filter((loss) => !loss.isPlanned && !isExplained(loss))
    .map(
      ({ database, atMs }) =>
        `the primary of ${database} lost its role without a fault at ${new Date(atMs).toISOString()}`,
    );
}

/** What a node uses, with all its processes. */
export interface Resources {
  readonly memoryMb: number;
  readonly threads: number;
  readonly openFiles: number;
  /** The SQLite files and the logs of existing databases, which grow with each write. */
  readonly databaseMb: number;
  readonly logMb: number;
  /** The WALs of tenants fill slowly until their first checkpoint, so only the largest shows whether they are bounded. */
  readonly walMb: number;
  readonly largestWalMb: number;
  /** All other files, such as etcd and the remains of deleted databases. */
  readonly otherDiskMb: number;
}

/** Steps that are no trend: about one reader process, the size to which a WAL is truncated, or one preallocated WAL file of etcd. */
const toleratedSteps = { memoryMb: 64, threads: 16, openFiles: 64, largestWalMb: 64, otherDiskMb: 80 } as const;
const toleratedShare = 0.1;

/** Compares the medians of the first and the last third of the samples, which a node has given in the second half of a run. */
export function growingResources(node: string, samples: readonly Resources[]): string[] {
  const third = Math.ceil(samples.length / 3);
  const early = (name: keyof Resources) => median(samples.slice(0, third).map((sample) => sample[name]));
  const late = (name: keyof Resources) => median(samples.slice(-third).map((sample) => sample[name]));
  const newDataMb = Math.max(0, late('databaseMb') - early('databaseMb'));
  return (Object.keys(toleratedSteps) as (keyof typeof toleratedSteps)[]).flatMap((name) => {
    const cachedMb = name === 'memoryMb' ? newDataMb : 0;
    const limit = early(name) + Math.max(toleratedSteps[name], toleratedShare * early(name)) + cachedMb;
    const growth = `from ${Math.round(early(name))} to ${Math.round(late(name))}`;
    return late(name) > limit ? [`${name} of ${node} still grows in the second half, ${growth}`] : [];
  });
}
