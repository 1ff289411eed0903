import { type ErrorCode, isQuorateError } from '../errors/interface.ts';
import { type LogPosition, type RecordBatch, TransactionLog } from '../log/interface.ts';
import { ReadConnection, readMultiPartOfFile } from '../sqlite/interface.ts';
import type { DatabaseContext } from './database-context.ts';
import {
  contentPath,
  logPath,
  makeDatabaseWith,
  readSettings,
  settingsExist,
  sqlitePath,
  writeSettings,
} from './database-files.ts';
import { threadedFileWork } from './file-work.ts';
import { FileSnapshotInbox } from './snapshots/snapshot-inbox.ts';
import type { SnapshotInbox } from './snapshots/types.ts';

/** Errors after which an interrupted restore cannot continue with its file. */
const unusableFileCodes: ReadonlySet<ErrorCode> = new Set(['DATABASE_CORRUPT', 'FORMAT_VERSION']);

/**
 * The content of a database while it is restored: a snapshot to which transactions are applied without logging them. Its folder is
 * that of a closed replica, which `startNewHistory` turns into a database. After a crash, it continues where it was.
 */
export class RestoredContent {
  /** Receives the snapshot. */
  readonly inbox: SnapshotInbox;
  readonly #context: DatabaseContext;

  constructor(context: DatabaseContext) {
    this.#context = context;
    this.inbox = new FileSnapshotInbox(context, {
      // These two fields matter only to a replica: whether it accepts nothing but a snapshot, and its last vote in an election.
      isRequired: false,
      promisedTerm: 0,
      check: async () => {},
      verify: async () => {},
      install: async (filePath, header) => {
        const settings = { role: 'replica', term: 0, replication: { enabled: false } } as const;
        makeDatabaseWith(context, settings, { ...header, filePath });
      },
    });
  }

  get #file(): string {
    const { runtime, directory } = this.#context;
    return sqlitePath(contentPath(directory, readSettings(runtime.files, directory).content));
  }

  /** Undefined without a complete snapshot, or if an interrupted restore has left it unusable. @throws QuorateError IO_ERROR */
  position(): LogPosition | undefined {
    const { runtime, directory } = this.#context;
    try {
      const isUnfinished =
        settingsExist(runtime.files, directory) && readSettings(runtime.files, directory).settings.role === 'replica';
      if (!isUnfinished) {
        return undefined;
      }
      using connection = ReadConnection.open(this.#file);
      return connection.readPosition();
    } catch (error) {
      if (isQuorateError(error) && unusableFileCodes.has(error.code)) {
        return undefined;
      }
      throw error;
    }
  }

  /**
   * Applies consecutive records up to their last whole transaction, and checks the structure of the file meanwhile.
   * @throws QuorateError DATABASE_CORRUPT, DIVERGED, DISK_FULL, IO_ERROR, and the errors of `records`
   */
  async apply(records: AsyncIterable<Uint8Array>): Promise<void> {
    const { fileWork = threadedFileWork } = this.#context;
    // The check is queued first, because the replay holds its slot while it waits for the check.
    const checking = fileWork.run({ task: 'check', file: this.#file });
    // An error is reported after the last record.
    checking.catch(() => {});
    let failure: unknown;
    const source = async function* () {
      try {
        yield* records;
        await checking;
      } catch (error) {
        failure = error;
        throw error;
      }
    };
    try {
      await fileWork.run({ task: 'replay', file: this.#file, records: ReadableStream.from(source()) });
    } catch (error) {
      // The stream passes on only the message of an error.
      throw failure ?? error;
    } finally {
      await Promise.allSettled([checking]);
    }
  }
}

/** Consecutive records of the former history, up to the position of the content. */
export interface EarlierRecords {
  /** The position before them, at least transaction 1 unless there are none. */
  readonly after: LogPosition;
  readonly records: readonly Pick<RecordBatch, 'bytes' | 'end'>[];
}

export interface NewHistory {
  /** 16 bytes. */
  readonly databaseId: Uint8Array;
  /** Position of the content. */
  readonly after: LogPosition;
  /** The new log starts with them, so that consumers of change streams that are behind can continue. Default: none. */
  readonly earlier?: EarlierRecords;
  /** Higher than all terms of the former history, so that positions of the two are never confused. */
  readonly term: number;
}

/**
 * Turns a closed replica into the primary of a new database with the same content. Its former upstream and their replicas then
 * refuse each other. After a crash in between, the folder is useless, and its role is `primary` already.
 * @throws QuorateError IO_ERROR, DISK_FULL
 */
export function startNewHistory({ runtime, directory, limits, name }: DatabaseContext, history: NewHistory): void {
  const { files } = runtime;
  const { databaseId, after, term, earlier } = history;
  const { content } = readSettings(files, directory);
  writeSettings(files, directory, { settings: { role: 'primary', term, replication: { enabled: false } }, content });
  const contentDirectory = contentPath(directory, content);
  // Earlier records are kept only for an ordinary database. A new multi-primary member would take them for changes of its own that its hub
  // still lacks.
  const isOrdinary = readMultiPartOfFile(sqlitePath(contentDirectory), { name, databaseId }) === undefined;
  const start = isOrdinary && earlier !== undefined ? earlier : { after, records: [] };
  files.removeSync(logPath(contentDirectory));
  using log = TransactionLog.create(files, logPath(contentDirectory), databaseId, {
    // An empty log starts with the database id.
    after: start.after.txId === 0 ? undefined : start.after,
    segmentSizeBytes: limits.logSegmentBytes,
  });
  for (const { bytes, end } of start.records) {
    log.append(bytes, end.txId - log.tip.txId, end);
    log.sync();
  }
}
