import type { Database, DatabaseContext } from '../../src/database/interface.ts';
import { Replicator } from '../../src/replication/interface.ts';
import type { DatabaseFolder } from './database-folder.ts';
import type { InlineWriter } from './inline-writer.ts';
import type { NodeWatch } from './node-watch.ts';
import type { NodeWorld } from './node-world.ts';
import { simulatedFileWork } from './simulated-file-work.ts';
import type { ProcessParts } from './simulated-host.ts';

export interface NodeProcessOptions extends ProcessParts {
  readonly folder: DatabaseFolder;
  readonly watch: NodeWatch;
  readonly writer: InlineWriter;
}

/** What a database is opened with on a simulated machine. */
export function databaseContext(options: NodeProcessOptions, nodeWorld: NodeWorld, database: string): DatabaseContext {
  const { runtime, writer, machine, name, chance, life } = options;
  const { time, databaseLimits } = nodeWorld;
  return {
    runtime,
    name: database,
    directory: machine.directory,
    origin: BigInt(name.codePointAt(0) ?? 0),
    limits: databaseLimits,
    startWriter: writer.start,
    fileWork: simulatedFileWork({ time, chance, life, machine, files: runtime.files }),
  };
}

export interface FollowOptions {
  readonly database: Database;
  readonly replicaId: string;
}

/** Follows the upstream that the settings of a database name; undefined when they name none. */
export function followUpstream(
  { name, runtime, life, watch, onInstall }: NodeProcessOptions,
  { replicationLimits, network, mutation }: NodeWorld,
  { database, replicaId }: FollowOptions,
): Replicator | undefined {
  const { role, replication } = database.settings;
  if (role === 'primary' || !replication.enabled || replication.upstream === undefined) {
    return undefined;
  }
  const transport = network.transport(name, life);
  const replicator = new Replicator({
    sink: watch.sink(mutation.sink(database.sink)),
    upstream: replication.upstream,
    transport: watch.transport(mutation.transport(transport), database),
    snapshots: { inbox: watch.inbox(database.inbox, onInstall), transport },
    runtime,
    limits: replicationLimits,
    identity: { replicaId, replicaName: name },
  });
  replicator.start();
  return replicator;
}
