/**
 * The dependencies that a node passes to each of its databases, and the interface through which a database starts its writer, the component
 * that runs all its writes. Tests replace them to run a database without threads.
 */
import type { DatabaseLimits } from '../config/interface.ts';
import type { QuorateError } from '../errors/interface.ts';
import type { LogPosition } from '../log/interface.ts';
import type { Logger, Runtime } from '../runtime/interface.ts';
import type { FileWork } from './file-work.ts';
import type { DatabaseSettings } from './types.ts';
import type { DataThreadStart } from './writer/data-thread-messages.ts';
import type { WriterClient } from './writer/writer-client.ts';
import type { WriterEvent, WriterStart } from './writer/writer-messages.ts';

/** Where the SQLite file of a database is, if not in its folder; see `application-file/DESIGN.md`. */
export interface ApplicationFile {
  /** Absolute, and without symbolic links. */
  readonly path: string;
  /** Where other files are kept that were found at this path. */
  readonly replacedDirectory: string;
  readonly isUnderRoot: boolean;
}

/** The log of a database that is not open. */
export interface ClosedLog {
  readonly directory: string;
  readonly databaseId: Uint8Array;
  readonly tip: LogPosition;
  /** False for the log of a standby, which its primary uploads. */
  readonly mayUpload: boolean;
}

/** What a node provides to each of its databases. */
export interface DatabaseContext {
  readonly runtime: Runtime;
  readonly name: string;
  /** Folder of this database; docs/internals/snapshot-transfer.md describes its content. */
  readonly directory: string;
  /** Present if the SQLite file belongs at a path that an application has chosen. */
  readonly applicationFile?: ApplicationFile | undefined;
  /** Gives a bucket the end of the log. Returns whether the database can then be copied from there. */
  readonly uploadLog?: ((log: ClosedLog) => Promise<boolean>) | undefined;
  /** Id of the node, written into every record that is created here. */
  readonly origin: bigint;
  readonly limits: DatabaseLimits;
  /** Cancels the opening of a database. */
  readonly signal?: AbortSignal | undefined;
  /** Starts the writer. Default: on a thread of its own. */
  readonly startWriter?: WriterStarter | undefined;
  /** URL of the module that runs inbound replication streams (feeds) on the writer's thread; without it there are none. */
  readonly feedModule?: string | undefined;
  /**
   * Whether a reader of the log, such as a backup, will call `ReplicationSource.keep` soon after opening. Until then, no log is
   * deleted.
   */
  readonly awaitsReader?: boolean | undefined;
  /** For a member of a group: its settings when this process closed it cleanly, so that it can continue without an election. */
  readonly resumes?: DatabaseSettings | undefined;
  /** Whether the folder above `directory` was synced since this database came into it. */
  readonly isParentSynced?: boolean | undefined;
  /** Called when the log has gained or lost a segment. */
  readonly onLogResized?: (() => void) | undefined;
  /** Runs long work on whole files. Default: on separate threads. */
  readonly fileWork?: FileWork | undefined;
  /** Called when the writer of an open database has crashed: close the database, and reopen it if wanted. */
  readonly onWriterEnded?: ((database: AsyncDisposable, reason: QuorateError) => void) | undefined;
  /** Called when the SQLite file was replaced, so that readers switch to the new one. */
  readonly onFileReplaced?: ((oldPath: string, newPath: string) => void) | undefined;
  /** Runs an action while no reader process reads a SQLite file. */
  readonly withoutReaders?: (<Result>(filePath: string, action: () => Promise<Result>) => Promise<Result>) | undefined;
}

/** The writer of an open database. */
export interface StartedWriter {
  readonly client: WriterClient;
  /** How long other databases of the same thread have kept the writer from answering, in milliseconds. */
  blockedMs?(): number;
  /** Called before other threads send requests to the writer directly. */
  pinToThread?(): Promise<void>;
  /** Moves the writer to the thread of a program, an application that embeds the node. Returns false if it is not free in time. */
  lendToProgram?(program: DataThreadStart, terms: LoanTerms): Promise<boolean>;
  /** See `Database.discardWriter`. */
  discard?(): void;
  /** Ends the writer after it has closed its files; does not wait if its client has failed. */
  stop(): Promise<void>;
}

/** Starts a writer and resolves when the database is open. @throws QuorateError why it cannot be opened */
export type WriterStarter = (
  start: WriterStart,
  logger: Logger,
  onEvent: (event: WriterEvent) => void,
  /** Cancels the start; the files are then as after a crash. */
  signal?: AbortSignal | undefined,
) => Promise<StartedWriter>;

/** How a writer is lent to the thread of a program. */
export interface LoanTerms {
  /** How long to wait until the writer is free, in milliseconds. */
  readonly limitMs: number;
  /** Whether the writer returns as soon as another client writes and it is free. Otherwise it returns only when the program does not answer that client. */
  readonly yieldsToOthers: boolean;
}
