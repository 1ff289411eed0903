/**
 * Applies the server's `--replication-*` options to its built-in databases at startup, and refuses options that contradict the data folder.
 */
import { lookup } from 'node:dns/promises';
import { type DatabaseSettings, firstTerm, readSettings } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import type { Runtime } from '../../../runtime/interface.ts';
import { systemDatabaseName } from '../../basics/settings/database-names.ts';
import { type NodeAddress, newDatabaseSettings } from '../../basics/settings/follow-settings.ts';
import { type FollowRequest, type NodeOptions, standalonePrimary } from '../../basics/settings/node-options.ts';
import type { DatabaseCatalog } from '../../catalog/databases/database-catalog.ts';
import type { NodeServices } from '../../catalog/services/node-services.ts';

/** Converts the server's replication options into a request for one of its databases. @param database its name on the upstream */
function followRequest({ replication }: NodeOptions, database: string): FollowRequest {
  const { enabled, host, port, username, password } = replication;
  if (enabled === undefined) {
    return standalonePrimary;
  }
  return {
    role: '',
    enabled,
    host: host ?? '',
    port: port ?? 0,
    database: enabled || host !== undefined ? database : '',
    username: username ?? '',
    password: password ?? '',
  };
}

/** A server before startup. */
interface StartingNode {
  readonly options: NodeOptions;
  readonly runtime: Runtime;
  /** Folder of `systemdb`. */
  readonly systemPath: string;
  /** Settings of `systemdb`; undefined in a new folder. */
  readonly settings: DatabaseSettings | undefined;
  readonly address: NodeAddress | undefined;
}

/**
 * Refuses to start as a replica with the data folder of a primary, such as a copy of it: the server would accept writes that
 * the configured upstream never gets. A promoted replica keeps its options and stays a primary.
 * @throws QuorateError WRONG_ROLE
 */
export async function checkReplicationFlags(node: StartingNode): Promise<void> {
  const { options, runtime, systemPath, settings, address } = node;
  if (!options.replication.enabled || settings?.role !== 'primary') {
    return;
  }
  const { promotedFrom } = readSettings(runtime.files, systemPath);
  const { upstream } = newDatabaseSettings(
    systemDatabaseName,
    followRequest(options, systemDatabaseName),
    address,
  ).replication;
  const isPromoted =
    promotedFrom === undefined
      ? settings.term > firstTerm
      : promotedFrom.port === upstream?.port && (await isSameHost(promotedFrom.host, upstream.host));
  if (!isPromoted) {
    const primary = `${upstream?.host}:${upstream?.port}`;
    const message = `cannot start as a replica of ${primary}: ${options.directory} is the data folder of a primary`;
    throw new QuorateError('WRONG_ROLE', message, {
      hint: `To follow ${primary}, start with an empty --dir: the content is copied from there. To keep this server a primary, remove the replication options.`,
    });
  }
}

/** Whether two names or addresses resolve to the same machine. */
async function isSameHost(one: string, other: string): Promise<boolean> {
  if (one === other) {
    return true;
  }
  const [addresses, others] = await Promise.all([one, other].map(addressesOf));
  return addresses?.some((address) => others?.includes(address)) === true;
}

/** Returns no addresses if the name cannot be resolved. */
async function addressesOf(host: string): Promise<readonly string[]> {
  const found = await lookup(host, { all: true }).catch(() => []);
  return found.map(({ address }) => address);
}

interface BuiltInDatabaseOptions extends Pick<NodeServices, 'options' | 'runtime'> {
  readonly databases: DatabaseCatalog;
  /** Whether this node follows databases of this name. */
  readonly isWanted: (name: string) => boolean;
}

/** Creates a built-in database if it is missing. Applies the server's replication options to it, unless a user has made it a primary. */
export async function ensureBuiltInDatabase(
  { options, runtime, databases, isWanted }: BuiltInDatabaseOptions,
  name: string,
  upstreamDatabase: string,
): Promise<void> {
  const { enabled, host, port, username, password } = options.replication;
  const shouldFollow = name === systemDatabaseName || isWanted(name);
  if (!databases.has(name)) {
    await databases.create(name, shouldFollow ? followRequest(options, upstreamDatabase) : standalonePrimary);
    return;
  }
  const database = databases.get(name);
  if (enabled === undefined || !shouldFollow || database.openDatabase === undefined) {
    return;
  }
  if (database.openDatabase.settings.role === 'primary') {
    if (enabled) {
      runtime.logger.warn({ database: name }, 'stays a primary: replication options do not demote it');
    }
    return;
  }
  await databases.update({
    database: name,
    replicationEnabled: enabled,
    primaryHost: host,
    primaryPort: port,
    primaryDatabase: upstreamDatabase,
    primaryUsername: username,
    // The server's administrator can read the stored password anyway.
    primaryPassword: password ?? database.openDatabase.settings.replication.upstream?.password,
  });
}
