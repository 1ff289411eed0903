/**
 * Tracks which versions the replicas of a database run, and their replicas in turn ("indirect" ones), so that a primary logs nothing that
 * one of them cannot apply. `latestOperation` is the highest kind of log operation that a version understands.
 */
import * as v from 'valibot';
import type { IndirectReplica, NodeVersions } from '../../proto/interface.ts';
import { latestOperation, type ReplicaCapabilities, sqliteVersion } from '../../sqlite/interface.ts';
import type { KnownReplica } from '../types.ts';

/** Maximum number of indirect replicas that one replica reports. */
const maxIndirectReplicas = 32;

/** Maximum length of their ids and names, in characters. */
const maxNameLength = 256;

const versionSchema = v.pipe(v.string(), v.regex(/^[\w.+-]{1,64}$/));

export const versionsSchema = v.object({ quorate: versionSchema, node: versionSchema, sqlite: versionSchema });

/** Versions that another node has sent. Malformed ones count as unknown, because they are stored and displayed. */
export function sanitizeVersions(versions: NodeVersions | undefined): NodeVersions | undefined {
  return v.is(versionsSchema, versions) ? versions : undefined;
}

/** Limits and validates the indirect replicas that another node has reported. */
export function sanitizeIndirectReplicas(replicas: readonly IndirectReplica[]): IndirectReplica[] {
  return replicas.slice(0, maxIndirectReplicas).map(({ replicaId, replicaName, versions }) => ({
    replicaId: replicaId.slice(0, maxNameLength),
    replicaName: replicaName.slice(0, maxNameLength),
    versions: sanitizeVersions(versions),
  }));
}

/** The replicas, direct or not, that may restrict what this database logs. */
export function replicasRestrictingLog(knownReplicas: readonly KnownReplica[]): ReplicaCapabilities[] {
  const direct = knownReplicas.map(({ replicaName, latestOperation, versions }) => ({
    replicaName,
    latestOperation,
    versions,
  }));
  const indirect = indirectReplicas(knownReplicas).map(({ replicaName, upstreamName, versions }) => ({
    replicaName: `${replicaName} (a replica of ${upstreamName})`,
    versions,
  }));
  const readers: ReplicaCapabilities[] = [...direct, ...indirect];
  return readers.filter(
    (reader) => hasOtherSqliteVersion(reader) || (reader.latestOperation ?? latestOperation) < latestOperation,
  );
}

/** What a replica reports to its upstream about its own replicas. Its own version stands for those with the same SQLite. */
export function indirectReplicasToReport(knownReplicas: readonly KnownReplica[]): IndirectReplica[] {
  // A replica that is still copying its first snapshot has not sent its versions yet.
  const withReportedVersions = knownReplicas.filter((replica) => replica.latestOperation !== undefined);
  return [...withReportedVersions, ...indirectReplicas(knownReplicas)]
    .filter(hasOtherSqliteVersion)
    .map(({ replicaId, replicaName, versions }) => ({ replicaId, replicaName, versions }))
    .sort((a, b) => (a.replicaId < b.replicaId ? -1 : 1))
    .slice(0, maxIndirectReplicas);
}

function hasOtherSqliteVersion({ versions }: Pick<ReplicaCapabilities, 'versions'>): boolean {
  return versions?.sqlite !== sqliteVersion;
}

/** A former primary reports replicas that now follow this database directly. Its information about them is outdated. */
function indirectReplicas(knownReplicas: readonly KnownReplica[]) {
  const direct = new Set(knownReplicas.map(({ replicaId }) => replicaId));
  return knownReplicas.flatMap(({ replicaName: upstreamName, indirectReplicas: replicas = [] }) =>
    replicas.filter(({ replicaId }) => !direct.has(replicaId)).map((replica) => ({ ...replica, upstreamName })),
  );
}
