/**
 * An idle database is closed until it is used again. This file has the summary that answers for it meanwhile, and stores that summary in
 * the file `idle`, so that a node with thousands of databases can start without opening them.
 */
import path from 'node:path';
import {
  type Database,
  type DatabaseContext,
  type DatabasePositions,
  type DatabaseSettings,
  lastSettings,
  type Position,
  type ReplicaHold,
} from '../../../database/interface.ts';
import { unpooledCopy } from '../../../runtime/interface.ts';
import type { TestedBackupStatus } from '../backup/database-backup.ts';
import type { CompletedScrub } from '../upstream/scrubber.ts';

/** What a node knows about an idle database without opening it. */
export interface IdleDatabase {
  readonly settings: DatabaseSettings;
  /** 16 bytes; undefined for a replica that has never met its upstream. */
  readonly databaseId: Uint8Array | undefined;
  readonly positions: DatabasePositions;
  /** The position of the last transaction that readers could see: its number and term. The name is part of the stored file. */
  readonly shown: Position;
  /** The oldest transaction that its log still has. */
  readonly firstTxId: number;
  readonly logBytes: number;
  /** See `LogControl`. Earlier versions neither write nor use it. */
  readonly firstUnmergedTxId?: number | undefined;
  readonly databaseBytes: number;
  /** Whether it has only a part of another database, or of several. */
  readonly isPartial: boolean;
  /** The replicas that have followed it, for which it keeps its log. */
  readonly knownReplicas: readonly ReplicaHold[];
  /** Replica ids of its upstream, the upstream of that, and so on. */
  readonly upstreamPath: readonly string[];
  /** Status of its backups when it was closed. */
  readonly backups: readonly TestedBackupStatus[];
  /** Whether its primary counted its acknowledgements when it was closed. Absent in files of the previous release. */
  readonly isSync?: boolean;
  /** Its last comparison with its upstream. Earlier versions neither write nor use it. */
  readonly scrub?: CompletedScrub | undefined;
}

type ReplicationSummary = Pick<IdleDatabase, 'upstreamPath' | 'backups' | 'isSync'>;

/** Describes a database that is being closed. */
export function summarizeIdleDatabase(database: Database, replicationSummary: ReplicationSummary): IdleDatabase {
  const { settings, databaseId, source, gauges } = database;
  return {
    settings,
    databaseId,
    ...replicationSummary,
    positions: database.positions(),
    shown: database.visiblePosition(),
    firstTxId: source.firstTxId(),
    logBytes: gauges.logBytes,
    databaseBytes: source.databaseBytes(),
    isPartial: gauges.isPartial,
    knownReplicas: gauges.knownReplicas(),
  };
}

/** Thousands of these files are read at startup, so only their version is validated. A damaged file fails to parse as JSON. */
const fileFormat = 2;

interface IdleFileContent extends Omit<IdleDatabase, 'settings' | 'databaseId'> {
  readonly format: number;
  /** In hexadecimal digits. */
  readonly databaseId?: string | undefined;
}

type DatabaseFolder = Pick<DatabaseContext, 'runtime' | 'directory'>;

function idleFilePath({ directory }: DatabaseFolder): string {
  return path.join(directory, 'idle');
}

/**
 * Remembers a closed database, so that the next start need not open it. The file is not fsynced: after a power failure it is
 * missing or damaged, and the database is opened.
 * @throws QuorateError DISK_FULL, IO_ERROR
 */
export function writeIdleFile(folder: DatabaseFolder, { settings, databaseId, ...rest }: IdleDatabase): void {
  const id = databaseId && Buffer.from(databaseId).toString('hex');
  const stored: IdleFileContent = { format: fileFormat, databaseId: id, ...rest };
  folder.runtime.files.replaceFileSync(idleFilePath(folder), Buffer.from(JSON.stringify(stored)));
}

/**
 * Call this before the database is opened. Opening syncs the folder before anything is written, so a power failure cannot bring back an
 * outdated file.
 */
export function removeIdleFile(folder: DatabaseFolder): void {
  if (folder.runtime.files.existsSync(idleFilePath(folder))) {
    folder.runtime.files.removeSync(idleFilePath(folder));
  }
}

/** Returns undefined if the database was not closed cleanly, or its settings cannot be read. */
export function readIdleFile(folder: DatabaseFolder): IdleDatabase | undefined {
  const { files } = folder.runtime;
  try {
    if (!files.existsSync(idleFilePath(folder))) {
      return undefined;
    }
    const text = Buffer.from(files.readFileSync(idleFilePath(folder))).toString();
    const { format, databaseId, ...rest } = JSON.parse(text) as IdleFileContent;
    const id = databaseId === undefined ? undefined : unpooledCopy(Buffer.from(databaseId, 'hex'));
    return format === fileFormat ? { ...rest, settings: lastSettings(folder), databaseId: id } : undefined;
  } catch {
    // The caller then opens the database, which reports any real problem.
    return undefined;
  }
}
