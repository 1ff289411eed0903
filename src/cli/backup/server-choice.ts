import { firstTerm } from '../../database/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import { type BackupWithTerm, systemDatabaseName } from '../../node/interface.ts';
import { isoTime } from '../../runtime/interface.ts';

interface RestoredServer {
  /** Empty if the place has no users, which are what tells servers apart. */
  readonly serverId: string;
  readonly databases: readonly string[];
  /** The names that are left out, because a user has deleted the last database with each. */
  readonly deleted: readonly string[];
}

interface Server {
  readonly serverId: string;
  /** Times of its oldest and its newest backup. */
  readonly fromMs: number;
  readonly toMs: number;
}

/**
 * Chooses the databases that are restored together. A place can have the backups of several servers: of one that was restored before,
 * which continues the others, or of different ones, whose databases must not be combined with the users of another.
 * @param wantedId id of the users' database of a server; empty for the newest server
 * @param atMs the time to restore, if it is not the newest; a later deletion does not count
 * @throws QuorateError INVALID_ARGUMENT when it is uncertain which server is meant; BACKUP_NOT_FOUND
 */
export function chooseServer(backups: readonly BackupWithTerm[], wantedId: string, atMs = Infinity): RestoredServer {
  const servers = serversOf(withoutJoiningNodes(backups));
  const newest = servers.at(-1);
  const chosen = wantedId === '' ? newest : serversOf(backups).find(({ serverId }) => serverId === wantedId);
  if (wantedId !== '' && chosen === undefined) {
    throw new QuorateError('BACKUP_NOT_FOUND', `there is no server with the id ${wantedId}`, {
      hint: choices(servers),
    });
  }
  const all = namesOf(backups, atMs);
  const isOwn = ({ serverId }: BackupWithTerm) => chosen === undefined || ['', chosen.serverId].includes(serverId);
  const own = namesOf(backups.filter(isOwn), atMs);
  const isAlone = servers.every((server) => server === newest || server.toMs < (newest?.fromMs ?? 0));
  const hasAll = all.existing.isSubsetOf(own.existing.union(own.deleted));
  if (wantedId === '' && (!isAlone || !hasAll)) {
    throw severalServers(servers);
  }
  // The server may have been restored without a database that its predecessor had deleted.
  const deleted = own.deleted.union(all.deleted.difference(own.existing));
  // A database that has left this place before its first snapshot has nothing here.
  const present = backups.filter(({ movedTo, restorable }) => movedTo === undefined || restorable.length > 0);
  const databases = own.existing.intersection(new Set(present.map(({ database }) => database)));
  return { serverId: chosen?.serverId ?? '', databases: [...databases], deleted: [...deleted] };
}

/**
 * Separates the backups of a server's replicas, which would come back as second primaries. Those of a whole follower stay, because they
 * are meant to replace its upstream.
 */
export function withoutReplicas(all: readonly BackupWithTerm[]): {
  readonly backups: readonly BackupWithTerm[];
  readonly replicas: readonly string[];
} {
  const followers = new Set(
    all
      .filter((backup) => backup.database === systemDatabaseName && backup.isOfReplica)
      .map(({ serverId }) => serverId),
  );
  // An earlier database of the same name must not take the place of a former primary.
  const ownerOf = ({ serverId, database }: BackupWithTerm) => `${serverId}/${database}`;
  const demoted = new Set(all.filter(({ isDemoted }) => isDemoted).map(ownerOf));
  const backups = all.filter(
    (backup) => followers.has(backup.serverId) || !(backup.isOfReplica || demoted.has(ownerOf(backup))),
  );
  const namesIn = (some: readonly BackupWithTerm[]): Set<string> => new Set(some.map(({ database }) => database));
  return { backups, replicas: [...namesIn(all).difference(namesIn(backups))] };
}

/**
 * The backups of a server that their databases have left before a time, so that they lack later writes.
 * @param atMs the time to restore, if it is not the newest
 */
export function leftBehind(backups: readonly BackupWithTerm[], serverId: string, atMs = Infinity): BackupWithTerm[] {
  return backups.filter(
    (backup) =>
      backup.movedTo !== undefined &&
      (serverId === '' || ['', serverId].includes(backup.serverId)) &&
      (backup.restorable.at(-1)?.toMs ?? 0) < atMs,
  );
}

/** The names of the backups, by whether their last database was deleted until a time. */
function namesOf(backups: readonly BackupWithTerm[], atMs: number): Record<'existing' | 'deleted', Set<string>> {
  const names = { existing: new Set<string>(), deleted: new Set<string>() };
  const lastMs = ({ restorable, deletedAtMs = 0 }: BackupWithTerm) =>
    Math.max(restorable.at(-1)?.toMs ?? 0, deletedAtMs);
  for (const [name, same] of Map.groupBy(backups, ({ database }) => database)) {
    const begun = same.filter(({ restorable }) => (restorable[0]?.fromMs ?? 0) <= atMs);
    const deletedAtMs = begun.toSorted((a, b) => lastMs(a) - lastMs(b)).at(-1)?.deletedAtMs;
    names[deletedAtMs !== undefined && deletedAtMs <= atMs ? 'deleted' : 'existing'].add(name);
  }
  return names;
}

/**
 * Refuses the newest server if it has not been restored from an earlier one: it may have started with an empty folder by mistake.
 * @param unrelatedIds the servers that it does not continue
 * @throws QuorateError INVALID_ARGUMENT
 */
export function refuseOtherServers(backups: readonly BackupWithTerm[], unrelatedIds: readonly string[]): void {
  const servers = serversOf(withoutJoiningNodes(backups));
  if (servers.some(({ serverId }) => unrelatedIds.includes(serverId))) {
    throw severalServers(servers);
  }
}

function severalServers(servers: readonly Server[]): QuorateError {
  return new QuorateError('INVALID_ARGUMENT', 'several servers have their backups in this place', {
    hint: choices(servers),
  });
}

/**
 * Leaves out the users that nodes have had for a moment, before they joined a group and got its users. Such a node has written nothing
 * else, and nothing after the first term. The group writes in later terms, because its primary is elected.
 */
function withoutJoiningNodes(backups: readonly BackupWithTerm[]): readonly BackupWithTerm[] {
  const isUsers = ({ database }: BackupWithTerm) => database === systemDatabaseName;
  const isElected = ({ latestTerm }: BackupWithTerm) => latestTerm > firstTerm;
  const data = backups.filter((backup) => !isUsers(backup) && backup.restorable.length > 0);
  const owners = new Set(data.map(({ serverId }) => serverId));
  // The backups of earlier versions name no server, so one from the first term can belong to any.
  const hasUnknownOwner = data.some((backup) => backup.serverId === '' && !isElected(backup));
  if (hasUnknownOwner || !backups.some((backup) => isUsers(backup) && isElected(backup))) {
    return backups;
  }
  return backups.filter((backup) => !isUsers(backup) || isElected(backup) || owners.has(backup.serverId));
}

/** Those whose users can be restored, the newest one last. */
function serversOf(backups: readonly BackupWithTerm[]): readonly Server[] {
  return backups
    .filter(({ database, restorable }) => database === systemDatabaseName && restorable.length > 0)
    .map(({ serverId }) => {
      const ranges = backups.filter((backup) => backup.serverId === serverId).flatMap(({ restorable }) => restorable);
      const fromMs = ranges.map((range) => range.fromMs);
      const toMs = ranges.map((range) => range.toMs);
      return { serverId, fromMs: Math.min(...fromMs), toMs: Math.max(...toMs) };
    })
    .sort((a, b) => a.toMs - b.toMs);
}

function choices(servers: readonly Server[]): string {
  const listed = servers.map(({ serverId, fromMs, toMs }) => {
    return `--database-id ${serverId} (${isoTime(fromMs)} to ${isoTime(toMs)})`;
  });
  return `Choose one by the id of its ${systemDatabaseName}: ${listed.join(', ')}`;
}
