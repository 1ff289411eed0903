/**
 * The interface between the core of a database's writer, which owns the log and the ports, and its present role as primary or replica. The
 * role is replaced at each promotion or demotion. The errors for requests that meet the wrong role are here, too.
 */

import { QuorateError } from '../../errors/interface.ts';
import type { Runtime } from '../../runtime/interface.ts';
import type {
  CheckpointMode,
  CheckpointResult,
  LogRetentionNeeds,
  ProgramFunction,
  ReplicaCapabilities,
  WritingConnection,
} from '../../sqlite/interface.ts';
import type { FileGuard } from '../application-file/file-guard.ts';
import type { FreeSpaceGuard } from '../free-space-guard.ts';
import type { ProvisionalMark } from '../output-gate/provisional-mark.ts';
import type { DirectReplicas } from '../primary/direct-replicas.ts';
import type { Role } from '../types.ts';
import type { MarkerWatch } from '../verify/marker-watch.ts';
import type { HybridClock } from './hybrid-clock.ts';
import type { SharedPositions } from './shared-positions.ts';
import type { ClientRequest, WriterStart } from './writer-messages.ts';
import type { WriterOutbox } from './writer-outbox.ts';

/** Services of the writer core for its role. */
export interface WriterServices {
  readonly runtime: Runtime;
  readonly start: WriterStart;
  /** The SQLite file. */
  readonly file: () => string;
  /** Present if that is an application file. */
  readonly fileGuard?: () => FileGuard | undefined;
  readonly provisionalMark: () => ProvisionalMark;
  readonly positions: SharedPositions;
  readonly hybridClock: HybridClock;
  /** Stops the writer at a marker, an empty record at which copies are compared. */
  readonly markers: MarkerWatch;
  /** The known replicas that run an earlier version. */
  readonly earlierVersionReplicas: () => readonly ReplicaCapabilities[];
  /** Makes the core call the role's `work` soon. */
  readonly wake: () => void;
  /** Call this before an idle connection is closed, because SQLite may then checkpoint a WAL that must be repaired first. */
  readonly beforeClose: () => void;
  /** Runs a client's `PRAGMA wal_checkpoint`. */
  readonly checkpoint: (mode: CheckpointMode) => CheckpointResult;
  readonly outbox: WriterOutbox;
  /** Replicas with a socket to the writer's own thread. */
  readonly directReplicas: Pick<DirectReplicas, 'durableTxId'>;
  readonly freeSpace: FreeSpaceGuard;
  /** Called when records are durable and a client of the upstream waits for that. */
  readonly onDurable: () => void;
  readonly onFailure: (failure: QuorateError | undefined) => void;
  /** Called with the last failure of a function that decides conflicts. */
  readonly onResolverFailure: (failure: QuorateError | undefined) => void;
}

/** Answers one request. */
export interface PendingCall {
  /** Functions of the client. Only a client on the writer's thread can have any. */
  readonly functions?: readonly ProgramFunction[] | undefined;
  succeed(value: unknown): void;
  fail(error: QuorateError): void;
}

/** The behaviour of a database as primary or as replica. */
export interface WriterRole {
  /** Handles a client's request, and answers it now or later. */
  accept(request: ClientRequest, call: PendingCall): void;
  /** Does a limited part of the waiting work; returns whether there is more. */
  work(): boolean;
  /** The connection to the SQLite file; undefined while a transaction is open in it, and after a failure. */
  readonly idleConnection: WritingConnection | undefined;
  /** Which records the log must keep because the content refers to them; undefined while that is unknown. */
  logNeeds(databaseId: Uint8Array): LogRetentionNeeds | undefined;
  /** Whether everything that was begun is finished, so that another thread could continue from the files. */
  readonly mayMove: boolean;
  /** Fails waiting requests with `reason` and closes SQLite; the log stays open. */
  close(reason?: QuorateError): void;
}

/** The error for requests that wait on a primary when it steps down. */
export function steppedDown(): QuorateError {
  return new QuorateError('STEPPED_DOWN', 'the database changed its role before the request was started', {
    hint: 'Nothing was written. Retry on the new primary, or here in a moment.',
  });
}

export function wrongRole(database: string, requiredRole: Role): QuorateError {
  return new QuorateError('WRONG_ROLE', `database ${database} is not a ${requiredRole}`, {
    hint: `Its role may have changed. Check: quorate status ${database}`,
  });
}

/** @param primary address of the primary; empty if unknown */
export function readOnlyReplica(database: string, primary: string): QuorateError {
  const where = primary === '' ? 'its primary' : `its primary ${primary}`;
  return new QuorateError(
    'READ_ONLY_REPLICA',
    `database ${database} is a read-only replica of ${primary === '' ? 'another node' : primary}`,
    {
      hint: `Send writes to ${where}.`,
      details: { primary },
    },
  );
}
