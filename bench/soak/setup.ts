/** What the soak needs of a production setup. */
import { existsSync } from 'node:fs';
import type { NodeClient } from '../../src/grpc-client/interface.ts';
import type { Operation } from '../apps/workloads.ts';

/** The database that gets the transactions and pages. All others are tenants. */
export const mainDatabase = 'app';

/** The migration inserts an event with this id, so that it is checked like any other write. */
export const migrationEventId = 0;

export const migrationSql = `ALTER TABLE event ADD COLUMN note TEXT;
CREATE INDEX event_kind ON event (kind);
INSERT INTO event (id, kind, body) VALUES (${migrationEventId}, 0, 'migrated');`;

export type StopSignal = 'SIGKILL' | 'SIGTERM';

/** A server, or an instance of the application. Its folder has its name. */
export interface SoakNode {
  readonly name: string;
  readonly isRunning: boolean;
  readonly nodeId: string;
  readonly processId: number;
  readonly client: NodeClient;
}

export interface SetupOptions {
  /** Has a folder and a log for each node. */
  readonly directory: string;
  readonly backupUrl: string;
  readonly isProfiled: boolean;
}

/** Disposal stops the nodes, and keeps their files. Calls that create, migrate or release databases can be repeated. */
export interface Setup extends AsyncDisposable {
  readonly nodes: readonly SoakNode[];
  /** The name under which the nodes know a database. */
  storedName(database: string): string;
  /** The data directory in the folder of a node or of a restore. */
  dataDirectory(folder: string): string;
  /** The SQLite file of a database in such a folder. */
  file(folder: string, database: string): string;
  create(database: string): Promise<void>;
  /** Closes the application's connections to a database. */
  release(database: string): Promise<void>;
  migrate(databases: readonly string[]): Promise<void>;
  run(database: string, operation: Operation): Promise<void>;
  /** The ids of all events, as the application reads them. */
  eventIds(database: string): Promise<number[]>;
  /** Stops a node, waits for `whileDown`, and starts the node again. */
  interrupt(node: SoakNode, signal: StopSignal, whileDown: () => Promise<void>): Promise<void>;
  /** Yields the ids of the events that the main database gets from now on. Absent if the setup has no change stream. */
  streamEventIds?(signal: AbortSignal): Promise<AsyncIterable<number>>;
}

export function runningNodes({ nodes }: Setup): SoakNode[] {
  return nodes.filter(({ isRunning }) => isRunning);
}

/** Call this before a fault, whose restart would hide a crash. */
export function requireAlive({ name, processId }: SoakNode): void {
  if (!existsSync(`/proc/${processId}`)) {
    throw new Error(`${name} has crashed`);
  }
}

/** The client of a running node. Only one node is down at a time. */
export function anyClient(setup: Setup): NodeClient {
  return (runningNodes(setup)[0] as SoakNode).client;
}
