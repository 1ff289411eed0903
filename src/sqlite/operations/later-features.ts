/** Protects rolling upgrades: refuses to log a feature while a known replica runs a version of Quorate that could not apply it. */
import { QuorateError } from '../../errors/interface.ts';
import { operationKinds } from './operation-format.ts';

/** Highest kind of operation that this version can apply. */
export const latestOperation: number = Math.max(...Object.values(operationKinds));

/** What replicas of some earlier versions cannot follow, with the highest kind of operation of the first version that can. */
const laterFeatures = [
  { name: 'multi-primary replication', since: operationKinds.merge },
  { name: 'strings in double quotes in a schema', since: operationKinds.merge },
] as const;

export type LaterFeature = (typeof laterFeatures)[number]['name'];

/** A replica of this database, with what is known about the records that it can apply. */
export interface ReplicaCapabilities {
  readonly replicaName: string;
  /** Highest kind of operation that it can apply, if that is known. */
  readonly latestOperation?: number | undefined;
  /** Undefined if it has not sent them: earlier versions of Quorate never do. */
  readonly versions?: { readonly sqlite: string } | undefined;
}

/** The replicas that need an upgrade, and the features that are refused until then. */
export interface MissingUpgrade {
  /** Names of replicas. */
  readonly replicas: readonly string[];
  readonly refused: readonly string[];
}

/** Undefined if all known replicas can follow everything. */
export function missingUpgrade(readers: readonly ReplicaCapabilities[]): MissingUpgrade | undefined {
  const refused = laterFeatures.filter(({ since }) => earlierThan(since, readers).length > 0);
  const latest = Math.max(...refused.map(({ since }) => since));
  return refused.length === 0
    ? undefined
    : { replicas: earlierThan(latest, readers), refused: refused.map(({ name }) => name) };
}

/**
 * Call this before something is logged that may use the feature. `isUsed` is only called while a replica cannot follow.
 * @throws QuorateError UNSUPPORTED_STATEMENT
 */
export function requireReaders(
  feature: LaterFeature,
  readers: readonly ReplicaCapabilities[],
  isUsed: () => boolean = () => true,
): void {
  const since = laterFeatures.find(({ name }) => name === feature)?.since ?? latestOperation;
  const names = earlierThan(since, readers).join(', ');
  if (names !== '' && isUsed()) {
    throw new QuorateError(
      'UNSUPPORTED_STATEMENT',
      `${feature}: replicas with an earlier version cannot follow: ${names}`,
      {
        hint: `Upgrade the nodes of these replicas first: ${names}. To forget a replica that is gone for good: quorate database forget-replica DATABASE REPLICA`,
      },
    );
  }
}

function earlierThan(since: number, readers: readonly ReplicaCapabilities[]): string[] {
  const earlier = readers.filter((reader) => (reader.latestOperation ?? latestOperation) < since);
  return earlier.map(({ replicaName }) => replicaName);
}
