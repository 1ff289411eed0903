/**
 * Protects rolling upgrades: refuses to log a feature while a known replica runs a version of Quorate that could not apply it. A log
 * record consists of *operations*, whose kinds are numbered as they were added, so the highest kind that a replica knows stands for its
 * version.
 */
import { QuorateError } from '../../errors/interface.ts';
import { operationKinds } from './operation-format.ts';

/** Functions need no operation of their own. These numbers only mark the versions that have them, so the next kind is 14. */
const vectorsKind = 12;
const soundexKind = 13;

/** Highest kind of operation that this version can apply. */
export const latestOperation: number = Math.max(soundexKind, ...Object.values(operationKinds));

/** The features that replicas of earlier versions cannot apply, each with the highest kind of operation of the first version that can. */
const versionedFeatures = [
  { name: 'multi-primary replication', firstOperationKind: operationKinds.merge },
  { name: 'strings in double quotes in a schema', firstOperationKind: operationKinds.merge },
  { name: 'transactions in chunks', firstOperationKind: operationKinds.chunk },
  { name: 'vector functions in a schema', firstOperationKind: vectorsKind },
  { name: 'soundex() in a schema', firstOperationKind: soundexKind },
] as const;

export type VersionedFeature = (typeof versionedFeatures)[number]['name'];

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
export function missingUpgrade(replicas: readonly ReplicaCapabilities[]): MissingUpgrade | undefined {
  const refused = versionedFeatures.filter(
    ({ firstOperationKind }) => namesOfOutdatedReplicas(firstOperationKind, replicas).length > 0,
  );
  const latest = Math.max(...refused.map(({ firstOperationKind }) => firstOperationKind));
  return refused.length === 0
    ? undefined
    : { replicas: namesOfOutdatedReplicas(latest, replicas), refused: refused.map(({ name }) => name) };
}

/**
 * Call this before something is logged that may use the feature. `isUsed` is only called while a replica cannot follow.
 * @throws QuorateError UNSUPPORTED_STATEMENT
 */
export function requireReplicaSupport(
  feature: VersionedFeature,
  replicas: readonly ReplicaCapabilities[],
  isUsed: () => boolean = () => true,
): void {
  const names = replicasWithout(feature, replicas).join(', ');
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

/** The names of the replicas that cannot apply a feature. */
export function replicasWithout(feature: VersionedFeature, replicas: readonly ReplicaCapabilities[]): string[] {
  const firstOperationKind =
    versionedFeatures.find(({ name }) => name === feature)?.firstOperationKind ?? latestOperation;
  return namesOfOutdatedReplicas(firstOperationKind, replicas);
}

function namesOfOutdatedReplicas(firstOperationKind: number, replicas: readonly ReplicaCapabilities[]): string[] {
  const earlier = replicas.filter((replica) => (replica.latestOperation ?? latestOperation) < firstOperationKind);
  return earlier.map(({ replicaName }) => replicaName);
}
