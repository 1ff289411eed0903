import { firstTerm } from '../../database/interface.ts';
import { QuorateError } from '../../errors/interface.ts';
import { type BackupWithTerm, systemDatabaseName } from '../../node/interface.ts';
import { isoTime } from '../../runtime/interface.ts';

interface RestoredServer {
  /** Empty if the place has no users, which are what tells servers apart. */
  readonly serverId: string;
  readonly databases: readonly string[];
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
 * @throws QuorateError INVALID_ARGUMENT when it is uncertain which server is meant; BACKUP_NOT_FOUND
 */
export function chooseServer(backups: readonly BackupWithTerm[], wantedId: string): RestoredServer {
  const servers = serversOf(withoutJoiningNodes(backups));
  const newest = servers.at(-1);
  const chosen = wantedId === '' ? newest : serversOf(backups).find(({ serverId }) => serverId === wantedId);
  if (wantedId !== '' && chosen === undefined) {
    throw new QuorateError('BACKUP_NOT_FOUND', `there is no server with the id ${wantedId}`, {
      hint: choices(servers),
    });
  }
  const names = new Set(backups.map(({ database }) => database));
  const isOwn = ({ serverId }: BackupWithTerm) => chosen === undefined || ['', chosen.serverId].includes(serverId);
  const databases = new Set(backups.filter(isOwn).map(({ database }) => database));
  const isAlone = servers.every((server) => server === newest || server.toMs < (newest?.fromMs ?? 0));
  if (wantedId === '' && (!isAlone || databases.size < names.size)) {
    throw severalServers(servers);
  }
  return { serverId: chosen?.serverId ?? '', databases: [...databases] };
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
