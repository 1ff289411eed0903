/**
 * The protocol between the writer of a database, which runs all its writes on one thread, and other threads: requests of clients, calls of
 * the node, replies, and events. A *program* is an application that embeds the node.
 */

import { type MessagePort, receiveMessageOnPort, type Transferable } from 'node:worker_threads';
import type { DatabaseLimits } from '../../config/interface.ts';
import type { QuorateError, SerializedError } from '../../errors/interface.ts';
import type { LogPosition, SizedSegment } from '../../log/interface.ts';
import type {
  AppliedPosition,
  CheckpointMode,
  CheckpointResult,
  ConnectionCounters,
  MergedTransaction,
  ProgramFunction,
  ReplicaCapabilities,
  SqlValue,
  Statement,
  StatementResult,
  TransactionPragmas,
} from '../../sqlite/interface.ts';
import type { MeasuredSpan } from '../../tracing/interface.ts';
import type { CloseOutcome } from '../application-file/file-guard.ts';
import type { DirectInvitation, DirectRequest, OpenDirectPort } from '../export/direct-frames.ts';
import type { WriterPosition } from '../leadership/terms.ts';
import type { HubLocation, MergeRequest, PullReport } from '../merge/types.ts';
import type { AckState, AckTarget } from '../primary/acks.ts';
import type { SavedRecords } from '../replica/repair.ts';
import type {
  AckLevel,
  AckSettings,
  AckStatus,
  AwaitedAcks,
  BeginOptions,
  ConnectedReplicas,
  ConsumerHold,
  DatabaseFailure,
  LogEnds,
  PauseOptions,
  PauseUntil,
  Position,
  RejoinReport,
  RejoinRequest,
  RepairPhase,
  RepairReport,
  RepairRequest,
  Role,
} from '../types.ts';
import type { RecordTrace, TimedWriteStep } from './write-trace.ts';

/** Options that only some transactions use. */
export interface TransactionExtras {
  readonly acks?: AckLevel | undefined;
  readonly key?: string | undefined;
  readonly keepsResults?: boolean | undefined;
  readonly isGated?: boolean | undefined;
  readonly pragmas?: TransactionPragmas | undefined;
  readonly lockTimeoutMs?: number | undefined;
  /** Trace context, in the format of `traceparent`. */
  readonly trace?: string | undefined;
}

/** The id of a request without a reply. */
export const noReply = 0;

/**
 * Requests of a client's transaction. `id` links the reply to the request. They and their replies are tuples, because they are sent
 * for each write, and the structured clone of an object with named fields costs 50 % more.
 */
export type ClientRequest =
  | readonly [
      kind: 'transact',
      id: number,
      statements: readonly Statement[],
      bigint: boolean,
      extras?: TransactionExtras | undefined,
      user?: string | undefined,
    ]
  | readonly [kind: 'begin', id: number, options?: Omit<BeginOptions, 'user' | 'signal'>, user?: string | undefined]
  | readonly [kind: 'run', id: number, transaction: number, statement: Statement, bigint: boolean]
  | readonly [kind: 'describe', id: number, transaction: number, sql: string]
  | readonly [kind: 'commit', id: number, transaction: number, extras?: Pick<TransactionExtras, 'key' | 'trace'>]
  | readonly [kind: 'rollback', id: number, transaction: number];

/** All other requests by name, with their answers. A promise means that the answer comes later, when the work is done. */
export interface WriterCalls {
  /** Connects another client through this port. Returns the memory of this thread's `ThreadSignals`, if it may block for requests. */
  attach(port: MessagePort): SharedArrayBuffer | undefined;
  setRole(settings: RoleSettings): void;
  /** Switches to the content in another folder. */
  setContent(next: { readonly directory: string; readonly content: number; readonly role: RoleSettings }): void;
  /** Creates an empty log for a replica. */
  initialize(databaseId: Uint8Array): void;
  /** Turns the event `appended`, which carries new records for replicas, on or off. */
  streamRecords(isOn: boolean): void;
  /** Total size of all records up to this one, in bytes. Only the difference between two such values is meaningful. */
  bytesAt(txId: number): number;
  /** Promises to acknowledge nothing of a lower term; answers with the position of this database. */
  promise(term: number): WriterPosition;
  /** Keeps the log from the oldest record that a known replica still needs. Also names the replicas that run an earlier version. */
  retainLog(neededFrom: number, earlierVersionReplicas?: readonly ReplicaCapabilities[]): void;
  /** Makes the writer look for old segments now; see `LogControl.dropThrough`. */
  shortenLog(): void;
  /** Makes the writer stop briefly when SQLite reaches this marker (hexadecimal): an empty record at which copies are compared. */
  awaitMarker(marker: string): void;
  releaseMarker(marker: string): void;
  /** Keeps SQLite's file unchanged so that it can be copied, if that is possible soon; answers with its position, or null. */
  freeze(): Promise<AppliedPosition | null>;
  /** Ends a freeze. Answers whether another thread may checkpoint the WAL now. */
  thaw(): boolean;
  /** Resumes checkpoints. Send this some time after `thaw`. */
  resumeCheckpoints(): void;
  /** Checkpoints the WAL. Answers with the last transaction in the database file; undefined if that is impossible now. */
  checkpoint(): number | undefined;
  /** Runs `PRAGMA wal_checkpoint`. */
  checkpointForClient(mode: CheckpointMode): CheckpointResult;
  /** For an application file; see `FileControl`. */
  checkFile(): void;
  releaseFile(options: { readonly isFinal: boolean }): CloseOutcome;
  /** Opens an inbound stream; answered when it has ended. */
  openFeed(request: { readonly feed: number; readonly start: unknown }): Promise<void>;
  closeFeed(feed: number): void;
  close(): Promise<void>;

  /** This and the following calls are for a primary. Sets the acknowledgements of replicas that its writes need. */
  setAcks(settings: AckSettings | undefined): void;
  /** Reports on the replicas whose acknowledgements count; ignored by a replica. */
  acksChanged(update: AckUpdate): void;
  /** Fails a client's request if it has not begun; ignored by a replica. */
  withdraw(request: number): void;
  import(spec: ImportSpec): Promise<void>;
  /** Writes a record with only this marker; answers with its txId. */
  writeMarker(marker: Uint8Array): Promise<number>;
  /** Opens a TCP port at which a replica can connect to the writer's thread directly. */
  offerDirect(request: DirectRequest): Promise<DirectInvitation>;
  /** Pauses new writes; answers with the end of the log when all of it has reached the state `until`. */
  pauseWrites(limits: PauseLimits): Promise<LogPosition>;
  /** Closes the paused primary and overwrites rows in its file; `setRole` must follow. */
  repairPrimary(request: RepairRequest): RepairReport;
  resumeWrites(): void;
  /** On the hub of a multi-primary database: merges the transactions of a member. */
  merge(request: MergeRequest): Promise<MergedTransaction>;
  /** On a multi-primary member: applies the hub's changes to this database. */
  pullChanges(hub: HubLocation): Promise<PullReport>;
  /** Removes everything that belongs to multi-primary replication from the content. */
  endMerging(): Promise<void>;
  /** On a multi-primary member: records whether the hub may commit a transaction with this idempotency key, or certainly has not. */
  markForwardedKey(key: string, options: { readonly mayCommit: boolean }): Promise<void>;

  /** This and the following calls are for a replica. Appends records from its upstream to the log. */
  append(request: AppendRequest): Promise<void>;
  commitTo(position: Position): void;
  /** Truncates uncommitted records after `txId`; `term` is that of the upstream. */
  truncate(after: { readonly txId: number; readonly term: number }): void;
  /** The last durable and the last committed position of the log, for finding the fork point with the upstream. */
  logEnds(): LogEnds;
  /** Rolls a diverged replica back to the fork point with its upstream, or reports that a snapshot is needed. */
  rejoin(request: RejoinRequest): RejoinReport;
  /** Saves the records after the fork point, or all if that is unknown. */
  saveRecords(request: Pick<RejoinRequest, 'commonTxId'>): SavedRecords;
  repair(request: RepairRequest): RepairReport;
  /** Starts, renews or ends a repair, during which wrong rows do not stop applying. */
  setRepairPhase(phase: RepairPhase): void;
  /** Applies all committed records in one SQLite transaction; in two if a verification needs the state in between. */
  applyCommitted(): Promise<void>;
}

export type WriterCall = keyof WriterCalls;

type CallRequest = readonly [kind: 'call', id: number, name: WriterCall, ...parameters: readonly unknown[]];

export type WriterRequest = ClientRequest | CallRequest;

/** Records from the upstream. */
export interface AppendRequest {
  readonly records: Uint8Array;
  readonly commitTxId: number;
  /** The term of the upstream. */
  readonly term: number;
  /** Which acknowledgements clients of the upstream are waiting for. */
  readonly awaited?: AwaitedAcks | undefined;
  /** The traced transactions among the records. */
  readonly traces?: readonly RecordTrace[] | undefined;
}

/** The positions of the counted replicas, or which of them are connected. */
export type AckUpdate = AckState | { readonly connected: ConnectedReplicas };

export interface ImportSpec {
  readonly sourcePath: string;
  /** Split into several transactions; readers see each of them. */
  readonly inParts: boolean;
}

export interface PauseLimits extends PauseOptions {
  readonly limitMs: number;
  readonly until: PauseUntil;
}

/** Whether a request is refused when the disk is nearly full. Those that end a transaction never are. */
export function startsWrite([kind]: ClientRequest): boolean {
  return kind === 'transact' || kind === 'begin' || kind === 'run';
}

export interface RoleSettings {
  readonly role: Role;
  readonly term: number;
  /** `host:port/database` of the primary, for display; empty if unknown. */
  readonly primary: string;
  readonly acks?: AckSettings | undefined;
  /** Delay before a replica applies records, in milliseconds. */
  readonly delayMs?: number | undefined;
  /** Whether a replica applies records only on the call `applyCommitted`, because it is refreshed on a schedule. */
  readonly appliesOnlyOnRefresh?: boolean | undefined;
  /** Whether a new primary must start its term. */
  readonly beginsTerm?: boolean | undefined;
  /** Whether a primary had an upstream before, so that an empty log does not mean a new database. */
  readonly wasPromoted?: boolean | undefined;
  /** Whether it last ran as a primary that waited for no replicas, so that its whole log is committed. */
  readonly isWholeLogCommitted?: boolean | undefined;
}

/** Result of a statement, with its columns and rows only if it returns any. Some are stored in the log, without their times. */
export type CompactResult =
  | readonly [changes: number, lastInsertRowid: bigint, elapsedMs?: number | undefined, counters?: ConnectionCounters]
  | readonly [
      changes: number,
      lastInsertRowid: bigint,
      columns: readonly string[],
      columnTypes: readonly (string | null)[],
      rows: readonly (readonly SqlValue[])[],
      elapsedMs?: number | undefined,
      counters?: ConnectionCounters,
    ];

export type WriterReply =
  readonly [id: number, error: null, value: unknown] | readonly [id: number, error: SerializedError];

/** The value of a reply to `begin`. */
export type BeginReplyValue = readonly [transaction: number, position: Position];

/** The value of a reply to `transact`. `acks` counts the replicas that have the transaction; `steps` is present only if it is traced. */
export type TransactReplyValue = readonly [
  term: number,
  txId: number,
  results: readonly CompactResult[],
  acks: number,
  steps?: readonly TimedWriteStep[],
];

/** Events from the writer to the node: a name and one value, or several in the tuples for each write. */
export type WriterEvent =
  /** Followed by `moved` in the same message. */
  | readonly [kind: 'appended', records: Uint8Array, lastTxId: number, traces?: readonly RecordTrace[]]
  /** The positions have advanced. `byProgram`: the node found this by polling a writer on the thread of a program. */
  | readonly [kind: 'moved', tipTxId: number, commitTxId: number, byProgram?: boolean]
  | readonly [kind: 'ack-status', status: AckStatus]
  /** The acknowledgements that the writer waits for. */
  | readonly [kind: 'acks-wanted', ackTarget: AckTarget]
  /** SQLite is exactly at the awaited marker, and the writer has stopped. */
  | readonly [kind: 'at-marker', reached: { readonly marker: string; readonly txId: number }]
  | readonly [kind: 'failure', failure: DatabaseFailure | undefined]
  /** The last failure of a function that resolves conflicts. */
  | readonly [kind: 'resolver-failure', failure: DatabaseFailure | undefined]
  /** Named consumers of change streams, when one has moved. */
  | readonly [kind: 'consumers', consumers: readonly ConsumerHold[]]
  /** The writer has crashed; its files are closed. */
  | readonly [kind: 'ended', reason: QuorateError]
  /** The end of the log was truncated. */
  | readonly [kind: 'truncated', tipTxId: number]
  | readonly [kind: 'feed', report: { readonly feed: number; readonly event: unknown }]
  | readonly [kind: 'log-opened', databaseId: Uint8Array]
  /** A step of this replica for a traced transaction. */
  | readonly [kind: 'traced', span: MeasuredSpan];

/** Messages from the writer to the node. */
export interface WriterToHost {
  readonly events?: readonly WriterEvent[];
  readonly replies?: readonly WriterReply[];
}

/** Start parameters of a writer. */
export interface WriterStart {
  /** The content folder: `data.sqlite` and `log/`. */
  readonly directory: string;
  readonly name: string;
  /** Id of this node, which is written into each record that it creates. */
  readonly origin: bigint;
  readonly limits: DatabaseLimits;
  readonly role: RoleSettings;
  /** Memory of the `SharedPositions` of the database. */
  readonly positions: SharedArrayBuffer;
  /** The oldest record that a known replica still needs. */
  readonly neededFrom: number;
  /** See `DatabaseContext`. */
  readonly isParentSynced?: boolean | undefined;
  /** URL of the module for inbound streams. */
  readonly feedModule?: string | undefined;
  /** The sequence number at which the `WriterLock` starts. Default: 0. */
  readonly lockSequence?: number | undefined;
  /** Memory of a `SharedLogTail`, if another thread may continue. */
  readonly logTail?: SharedArrayBuffer | undefined;
  /** Segments of the log, if another thread has already opened it. */
  readonly segments?: readonly SizedSegment[] | undefined;
}

/** The start parameters that change while a writer is open. */
export type SuccessorStart = Pick<WriterStart, 'directory' | 'role' | 'segments'>;

/** One end of a channel to or from a writer: a MessagePort, or a simulated one. */
export interface WriterPort {
  /** Called before a client posts these requests. If the writer moves at this moment, none that expects an answer is sent twice. */
  beforePost?(requests: readonly WriterRequest[]): void;
  post(message: unknown, transfer?: readonly Transferable[]): void;
  onMessage(listener: (message: unknown) => void): void;
  /**
   * Passes the next message to the listener without the event loop, and returns whether there was one. Blocks the thread for at
   * most `limitMs`. Absent if messages only arrive through the event loop.
   */
  receive?(limitMs: number): boolean;
  /** Opens a TCP port for a replica. Absent if replicas cannot connect to this thread. */
  readonly openPort?: OpenDirectPort;
  /** Memory of the `ThreadSignals` of the writer's thread. Absent if it never blocks while it waits for messages. */
  readonly signals?: SharedArrayBuffer | undefined;
  /** Whether the writer is on the thread of a program. */
  readonly isOfProgram?: boolean;
  /** The SQL functions that a client on the writer's thread has defined. */
  functions?(): readonly ProgramFunction[];
  /** Called when the writer acquires its lock. Absent if nothing else runs on its thread. */
  onLock?(): void;
  /** Ends the writer after an error, and no other one on its thread. Absent if errors are left to the caller. */
  endWriter?(error: unknown): void;
  onClose(listener: () => void): void;
  close(): void;
}

/** The channel through a port of this thread. `onPost` is called after each message. */
export function portChannel(port: MessagePort, onPost: () => void = () => {}): WriterPort {
  let listen: (message: unknown) => void = () => {};
  return {
    post: (message, transfer) => {
      port.postMessage(message, transfer as Transferable[]);
      onPost();
    },
    onMessage: (listener) => {
      listen = listener;
      port.on('message', listener);
    },
    receive: () => {
      const next = receiveMessageOnPort(port);
      if (next !== undefined) {
        listen(next.message);
      }
      return next !== undefined;
    },
    onClose: (listener) => port.on('close', listener),
    close: () => port.close(),
  };
}

const noColumns: readonly never[] = [];

export function compactResult(result: StatementResult): CompactResult {
  const { changes, lastInsertRowid, columns, columnTypes, rows, elapsedMs, counters } = result;
  if (counters !== undefined) {
    return columns.length === 0
      ? [changes, lastInsertRowid, elapsedMs, counters]
      : [changes, lastInsertRowid, columns, columnTypes, rows, elapsedMs, counters];
  }
  return columns.length === 0
    ? [changes, lastInsertRowid, elapsedMs]
    : [changes, lastInsertRowid, columns, columnTypes, rows, elapsedMs];
}

function hasColumns(compact: CompactResult): compact is Extract<CompactResult, { readonly 4: unknown }> {
  return compact.length > 4;
}

export function expandResult(compact: CompactResult): StatementResult {
  if (!hasColumns(compact)) {
    const [changes, lastInsertRowid, elapsedMs, counters] = compact;
    return {
      columns: noColumns,
      columnTypes: noColumns,
      rows: noColumns,
      changes,
      lastInsertRowid,
      elapsedMs,
      counters,
    };
  }
  const [changes, lastInsertRowid, columns, columnTypes, rows, elapsedMs, counters] = compact;
  return { columns, columnTypes, rows, changes, lastInsertRowid, elapsedMs, counters };
}
