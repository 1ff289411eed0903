/** The list of databases that a node sends to servers that replicate all of its databases. */
import { createHash } from 'node:crypto';
import type { DatabaseSettings } from '../../../database/interface.ts';
import type { ListDatabasesResponse } from '../../../proto/interface.ts';
import type { ManagedDatabase } from '../../catalog/databases/managed-database.ts';
import { elsewhereState } from '../placement/remote-databases.ts';

/** What the list needs of a database. Its replication path has the replica ids of the database, its upstream, and so on. */
export interface DatabaseSummary extends Pick<ManagedDatabase, 'name' | 'databaseId' | 'replicationPath'> {
  readonly state: ManagedDatabase['state'] | typeof elsewhereState;
  readonly settings?: Pick<DatabaseSettings, 'role'> | undefined;
}

/** What `catalogVersion` needs of a `DatabaseCatalog`. */
export interface VersionedCatalog {
  readonly changeCount: number;
  readonly active: { list(): readonly DatabaseSummary[] };
}

/** A text that changes whenever the summary or the settings of a database do. It is computed without visiting idle databases. */
export function catalogVersion({ changeCount, active }: VersionedCatalog): string {
  const hash = createHash('sha256');
  for (const { state, databaseId, replicationPath, settings } of active.list()) {
    hash.update(JSON.stringify([state, replicationPath, settings])).update(databaseId ?? '');
  }
  return `${changeCount} ${hash.digest('hex')}`;
}

/** Answers the polls of followers without building the list again while nothing has changed. */
export class DatabaseListCache {
  #last: { readonly version: string; readonly unchanged: ListDatabasesResponse } | undefined;

  /** @param version differs whenever the result of `build` may */
  answer(version: string, knownDigest: Uint8Array, build: () => ListDatabasesResponse): ListDatabasesResponse {
    if (this.#last?.version === version && this.#last.unchanged.digest.equals(knownDigest)) {
      return this.#last.unchanged;
    }
    const list = build();
    this.#last = { version, unchanged: { ...list, databases: [], deletedIds: [] } };
    return list;
  }
}

/**
 * Lists the databases of a node for servers that follow it. A list of thousands costs both sides a tenth of a second, so it is left out if
 * the caller already has its digest, as with an ETag.
 */
export function databaseList(
  nodeId: string,
  databases: readonly DatabaseSummary[],
  knownDigest: Uint8Array,
  deletedIds: Buffer[] = [],
): ListDatabasesResponse {
  const hash = createHash('sha256').update(nodeId).update(Buffer.concat(deletedIds));
  for (const { name, state, databaseId, replicationPath, settings } of databases) {
    hash.update(JSON.stringify([name, reportedState(state), replicationPath, settings?.role])).update(databaseId ?? '');
  }
  const digest = hash.digest();
  const isUnchanged = Buffer.compare(digest, knownDigest) === 0;
  return isUnchanged
    ? { nodeId, databases: [], deletedIds: [], digest }
    : { nodeId, databases: databases.map(listedDatabase), deletedIds, digest };
}

/** The entry of a database that only other nodes have. A follower keeps its replica of it, and creates none because it is not open. */
export function remoteListEntry({ database }: { readonly database: string }): DatabaseSummary {
  return { name: database, state: elsewhereState, databaseId: undefined, replicationPath: [] };
}

function listedDatabase({
  name,
  state,
  databaseId,
  replicationPath,
  settings,
}: DatabaseSummary): ListDatabasesResponse['databases'][number] {
  const role = settings && { role: settings.role };
  return {
    database: name,
    state: reportedState(state),
    databaseId: Buffer.from(databaseId ?? []),
    path: [...replicationPath],
    ...role,
  };
}

/** Reports an idle database as open, because followers of earlier versions replicate only open databases. */
function reportedState(state: DatabaseSummary['state']): string {
  return state === 'idle' ? 'open' : state;
}
