import type { MessagePort } from 'node:worker_threads';
import type { DatabaseStatusJson } from '../admin/interface.ts';
import type { DatabaseLimits } from '../config/interface.ts';
import type { DataThreadStart, LogEntry } from '../database/interface.ts';
import type { SerializedError } from '../errors/interface.ts';
import type { ProcessExit, ReadConsistency, RoleEvent, SubscriptionRequest } from '../node/interface.ts';
import type { CheckpointMode, CheckpointResult, Statement, StatementResult } from '../sqlite/interface.ts';
import type { HostOptions } from './node-options.ts';
import type { DatabaseChange, DatabaseStatus, Health, HealthProblem, UpstreamOptions } from './types.ts';

/** What a thread needs to use a database without going through the node. */
export interface Attachment {
  readonly name: string;
  /** Folder of the database. `positions` says which content folder inside it holds the SQLite file to read. */
  readonly directory: string;
  /** A channel to the writer thread. */
  readonly port: MessagePort;
  /** See `WriterChannel`. */
  readonly signals?: SharedArrayBuffer | undefined;
  readonly limits: Pick<
    DatabaseLimits,
    | 'writerQueueLimit'
    | 'writerQueueBytes'
    | 'transactionIdleTimeoutMs'
    | 'transactionTotalTimeoutMs'
    | 'queryTimeoutMs'
  >;
  /** Positions in shared memory. */
  readonly positions: SharedArrayBuffer;
  /** Whether another process writes the database, so that reads may see a transaction before `positions` has it. */
  readonly isJoined?: boolean | undefined;
  /** Whether writes can be provisional. Absent for another process, for which the node suspends the output gate. */
  readonly isGated?: boolean;
}

/** An application file that a program opens. */
export interface FileRequest {
  /** See `FileLocation`. */
  readonly file: string;
  readonly relativePath: string;
  readonly missedRoot: string | undefined;
  /** Undefined for a primary. */
  readonly upstream: UpstreamOptions | undefined;
  /** Whether a missing file is an error instead of a new database. */
  readonly mustExist: boolean;
  /** Whether the connection only reads, so that the file must not be adopted. */
  readonly readonly: boolean;
  /** The setting of this process, which may not be the one that runs the node. */
  readonly backupTo: string | undefined;
  /** Whether files with other data directories get the same backup target from the environment. */
  readonly sharesBackupTarget: boolean;
  /** Whether the file is open, and a statement has failed because another program has changed it. */
  readonly isKnownChanged?: boolean;
  /** Whether its connections have closed SQLite for the moment. */
  readonly hasClosedReaders?: boolean;
}

export interface OpenedFile {
  /** The name of its database. */
  readonly name: string;
  /** False if the database is in the data directory instead; see `AdoptedFile`. */
  readonly isInPlace: boolean;
  readonly warnings: readonly string[];
  /** What is wrong for as long as the file is open. The process of an earlier version sends none. */
  readonly problems?: readonly HealthProblem[];
  /** Whether the file has a change that is not adopted, so that a read-only connection must read it as a plain SQLite file. */
  readonly isUnadopted?: boolean;
}

/** Requests from the application's thread to the node's thread, with their answers. */
export interface HostCalls {
  /**
   * `signals`: memory of the `ThreadSignals` of a thread that blocks while it waits for answers. `isMovable`: whether the writer must stay
   * free to move between threads, which takes more messages for each write.
   */
  attach: {
    readonly request: {
      readonly name: string;
      readonly signals?: SharedArrayBuffer | undefined;
      readonly isMovable?: boolean | undefined;
    };
    readonly answer: Attachment;
  };
  /** Moves the writer to the application's thread; see `Database.lendWriter`. */
  lend: {
    readonly request: {
      readonly name: string;
      /** The application's thread, with the first request. */
      readonly to?: DataThreadStart | undefined;
      readonly limitMs: number;
      /** Whether the write may call functions of the program. Otherwise the move would only make it faster. */
      readonly isRequired?: boolean | undefined;
    };
    readonly answer: WriterPlace;
  };
  /** Ends the use of an attachment: the database may then be closed while nothing else uses it. */
  detach: { readonly request: { readonly name: string }; readonly answer: undefined };
  create: {
    readonly request: { readonly name: string; readonly template?: string | undefined };
    readonly answer: undefined;
  };
  /** See `ApplicationFiles`. */
  openFile: { readonly request: FileRequest; readonly answer: OpenedFile };
  checkpointFile: {
    readonly request: { readonly name: string; readonly mode: CheckpointMode };
    readonly answer: CheckpointResult | undefined;
  };
  /** Answers with warnings, except in the process of an earlier version. */
  closeFile: {
    readonly request: { readonly name: string; readonly hasWritten: boolean };
    readonly answer: readonly string[] | undefined;
  };
  /** Creates an empty primary unless the database exists. */
  ensure: { readonly request: { readonly name: string }; readonly answer: undefined };
  /** Creates a replica of `upstream`, or makes the existing replica follow it. */
  follow: {
    readonly request: { readonly name: string; readonly upstream: UpstreamOptions };
    readonly answer: undefined;
  };
  update: { readonly request: { readonly name: string; readonly change: DatabaseChange }; readonly answer: undefined };
  refresh: { readonly request: { readonly name: string }; readonly answer: undefined };
  /** @see Quorate.deleteDatabase */
  delete: {
    readonly request: { readonly name: string; readonly source?: string | undefined };
    readonly answer: undefined;
  };
  status: { readonly request: { readonly name?: string | undefined }; readonly answer: readonly DatabaseStatus[] };
  health: { readonly request: undefined; readonly answer: Health };
  /** The role of the node in each group. */
  roles: { readonly request: undefined; readonly answer: readonly RoleEvent[] };
  import: { readonly request: { readonly name: string; readonly path: string }; readonly answer: undefined };
  export: { readonly request: { readonly name: string; readonly path: string }; readonly answer: string };
  digest: { readonly request: { readonly name: string }; readonly answer: { position: string; digest: string } };
  query: {
    readonly request: {
      readonly name: string;
      readonly statement: Statement;
      readonly bigint: boolean;
      readonly timeoutMs?: number | undefined;
      readonly consistency?: ReadConsistency | undefined;
    };
    readonly answer: StatementResult;
  };
  /** The databases of this node, and of the other nodes of its cluster. */
  clusterDatabases: { readonly request: undefined; readonly answer: readonly DatabaseStatusJson[] };
  /** Runs SQL wherever the database is. Unlike a handle, this does not pin it to this node. */
  readAnywhere: { readonly request: { readonly name: string; readonly sql: string }; readonly answer: StatementResult };
  writeAnywhere: {
    readonly request: { readonly name: string; readonly statements: readonly string[] };
    readonly answer: undefined;
  };
  /** Returns the number of the stream. */
  openChanges: {
    readonly request: { readonly name: string; readonly wanted: SubscriptionRequest };
    readonly answer: number;
  };
  /**
   * `processed`: token up to which the consumer has processed everything; `after`: that of the last message that it has received.
   * No messages: the stream has ended.
   */
  nextChanges: {
    readonly request: {
      readonly stream: number;
      readonly processed: string | undefined;
      readonly after: string | undefined;
    };
    readonly answer: readonly Uint8Array[];
  };
  closeChanges: {
    readonly request: { readonly stream: number; readonly processed: string | undefined };
    readonly answer: undefined;
  };
  close: { readonly request: undefined; readonly answer: undefined };
}

export type HostCall = keyof HostCalls;

export type HostRequest = {
  [K in HostCall]: { readonly id: number; readonly kind: K; readonly request: HostCalls[K]['request'] };
}[HostCall];

/** Answers the requests to one node. */
export interface HostHandler {
  handle<K extends HostCall>(kind: K, request: HostCalls[K]['request']): Promise<HostCalls[K]['answer']>;
}

/** Requests to the thread that runs the nodes of all application files; see `FileNodes`. */
export interface FileThreadCalls extends HostCalls {
  /** Sent before the first file of a data directory is opened. Answers whether its node had to be started. */
  useNode: {
    readonly request: { readonly options: HostOptions; readonly isReplica: boolean };
    readonly answer: boolean;
  };
  /** Sent when the last one was closed. */
  leaveNode: { readonly request: undefined; readonly answer: { readonly hasNodes: boolean } };
  /** Answers with warnings. */
  prepareExit: { readonly request: ProcessExit; readonly answer: readonly string[] };
  /** See `HostedNode.closeGrpc`; for all nodes. */
  closeGrpc: { readonly request: undefined; readonly answer: undefined };
}

export type FileThreadCall = keyof FileThreadCalls;

/** `directory` is the data directory of the node that is meant. */
export type FileThreadRequest = {
  [K in FileThreadCall]: {
    readonly id: number;
    readonly kind: K;
    readonly request: FileThreadCalls[K]['request'];
    readonly directory?: string | undefined;
  };
}[FileThreadCall];

/** How long a process that ends waits for its nodes, in milliseconds. */
export const exitWaitMs = 10_000;

/** What a node reports once it is open. */
export interface HostReady {
  readonly nodeId: string;
  readonly nodeName: string;
  /** Listen address; absent without a listener. */
  readonly address?: { readonly host: string; readonly port: number } | undefined;
  readonly generatedPassword?: string | undefined;
}

/** Sent when the process ends. The application's thread cannot receive messages any more, so it waits until `done` is 1. */
export interface ExitNotice extends ProcessExit {
  readonly kind: 'exit';
  readonly done: Int32Array;
}

export type HostMessage =
  | { readonly kind: 'ready'; readonly ready: HostReady }
  | { readonly kind: 'refused'; readonly error: SerializedError }
  | { readonly kind: 'answer'; readonly id: number; readonly answer: unknown }
  | { readonly kind: 'error'; readonly id: number; readonly error: SerializedError }
  | { readonly kind: 'role'; readonly event: RoleEvent }
  | { readonly kind: 'log'; readonly entry: LogEntry };

/** The thread runs one node for the library, or those of application files, whose program blocks while it waits on a second channel. */
export type HostStart =
  | { readonly options: HostOptions; readonly blocking?: undefined }
  | {
      readonly options?: undefined;
      readonly blocking: { readonly port: MessagePort; readonly signals: SharedArrayBuffer };
    };

/** Sent through the second channel while a request takes long. */
export const aliveMessage = 'alive';

/**
 * Where a writer is after a program has asked for it: on the program's thread; in use by others during the whole time limit; or where it
 * cannot come from, such as another process or machine.
 */
export type WriterPlace = 'here' | 'busy' | 'elsewhere';
