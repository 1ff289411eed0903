import type { RestorePoint } from '../../../backup/interface.ts';
import type { Database, InteractiveTransaction } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import type { Receiver } from '../../../grpc-client/interface.ts';
import type {
  CompareRowsResponse,
  PastRowsRequest,
  PastRowsResponse,
  TransactionChangesRequest,
  TransactionChangesResponse,
  TransactionsRequest,
  TransactionsResponse,
} from '../../../proto/interface.ts';
import { rowKinds } from '../../../sqlite/interface.ts';
import type { ManagedDatabase } from '../../catalog/databases/managed-database.ts';
import { RowPage } from '../../catalog/past-states/row-page.ts';
import type { PastCopy, PastSource } from '../../catalog/past-states/types.ts';
import { type Node, requestedDatabase } from '../../startup/lifecycle/node.ts';
import { compareFiles } from './compare-rows.ts';
import { readFiles } from './read-files.ts';
import { copyRowsBack } from './row-writer.ts';

/** Maximum number of rows or transactions in an answer. */
const maxPageLength = 1_000;

/** How long a restore waits until the newest transactions are in the backup, in milliseconds. */
const backupFlushTimeoutMs = 10_000;

const emptyResponse: PastRowsResponse = {
  pastTxId: 0,
  liveTxId: 0,
  tables: [],
  rowsJson: [],
  more: false,
  restoredTxId: 0,
  progress: undefined,
};

/**
 * Serves the requests for point-in-time recovery of rows: lists past transactions and their changes, compares a database with an earlier
 * state, and copies rows back.
 */
export class RowRecovery {
  readonly #node: Node;

  constructor(node: Node) {
    this.#node = node;
  }

  listTransactions(request: TransactionsRequest, signal: AbortSignal): Promise<TransactionsResponse> {
    const limited = { ...request, limit: Math.min(request.limit, maxPageLength) };
    return this.#withSource(request.database, (source) =>
      this.#node.pastStates.runInChildProcess({ kind: 'transactions', source, request: limited }, signal),
    );
  }

  listChanges(request: TransactionChangesRequest, signal: AbortSignal): Promise<TransactionChangesResponse> {
    const limited = { ...request, maxRows: Math.min(request.maxRows, maxPageLength) };
    return this.#withSource(request.database, (source) =>
      this.#node.pastStates.runInChildProcess({ kind: 'changes', source, request: limited }, signal),
    );
  }

  /**
   * Compares the rows with an earlier state, and copies them back.
   * @param begin begins a transaction of the caller, with deferred foreign keys; undefined to change nothing
   * @throws QuorateError INVALID_ARGUMENT, BACKUP_NOT_FOUND, OVERLOADED, and those of `copyRowsBack`
   */
  compareOrRestoreRows(
    request: PastRowsRequest,
    begin: BeginTransaction | undefined,
    signal: AbortSignal,
  ): Promise<PastRowsResponse> {
    return this.#withSource(request.database, async (source, database, managedDatabase) => {
      const point = restorePointOf(request, database);
      const flushBackup = () =>
        Promise.allSettled(
          [...managedDatabase.backup.uploadersByTarget.values()].map((upload) => upload.flush(backupFlushTimeoutMs)),
        );
      const answer = await this.#node.pastStates.withCopyAt(source, point, flushBackup, (copy) =>
        this.#compare(request, { source, copy, begin, signal }),
      );
      return 'progress' in answer ? { ...emptyResponse, ...answer } : answer;
    });
  }

  async #compare(
    request: PastRowsRequest,
    { source, copy, begin, signal }: Comparison,
  ): Promise<PastRowsResponse & { readonly progress: undefined }> {
    const { runtime, pastStates } = this.#node;
    using _slot = await pastStates.readerSlots.acquire(signal);
    // `until` names the earlier state: by a time, by its last transaction, or by the transaction to undo (`undoneTxId`).
    const { until, tables, where, columns, skipRows, unchangedSince } = request;
    const undoneTxId = until?.$case === 'undoneTxId' ? until.value : undefined;
    // The kinds of differences are `changed`, `missing` (only the earlier state has the row) and `new`; the default is all.
    const kinds = request.kinds.length === 0 ? [...rowKinds] : request.kinds;
    const page = new RowPage(Math.min(request.maxRows, maxPageLength));
    const answer = { ...emptyResponse, progress: undefined, pastTxId: copy.txId, tables: [...emptyResponse.tables] };
    const collect = ({ message }: CompareRowsResponse) => {
      if (message?.$case === 'liveTxId') {
        answer.liveTxId = message.value;
      } else if (message?.$case === 'table') {
        answer.tables.push(message.value);
      } else if (message?.$case === 'rowJson') {
        page.add(message.value);
      }
    };
    const files = {
      live: source.file,
      copy: copy.file,
      request: {
        tables,
        where,
        columns,
        kinds,
        maxRows: Math.min(request.maxRows, maxPageLength) + 1,
        // With `writes`, the comparison also returns the statements that copy the rows back.
        writes: begin !== undefined,
      },
      past: {
        undoneTxId,
        // `skipRows` is the number of differing rows on earlier pages.
        skipRows,
        // Rows that a transaction after this one has changed are conflicts, and are not copied back.
        unchangedSinceTxId: unchangedSince || undoneTxId,
        end: copy.hash && { txId: copy.txId, hash: copy.hash },
        // `names` maps the earlier names of tables to their present ones, if any were renamed.
        names: copy.names,
      },
    };
    const compare = (receive: Receiver<CompareRowsResponse>) => compareFiles(runtime, files, receive, signal);
    if (begin === undefined) {
      await compare(collect);
    } else {
      const restored = await copyRowsBack(compare, { begin, clock: runtime.clock, onResponse: collect });
      answer.restoredTxId = restored?.txId ?? 0;
    }
    return { ...answer, rowsJson: page.rows, more: page.hasMore };
  }

  /** Runs an action with the files and backups of a database, and keeps the database open meanwhile. */
  #withSource<Answer>(
    name: string,
    action: (source: PastSource, database: Database, managedDatabase: ManagedDatabase) => Promise<Answer>,
  ): Promise<Answer> {
    const managedDatabase = requestedDatabase(this.#node, name);
    return readFiles(managedDatabase, async (database) => {
      using _suspension = await database.gate.suspend();
      // `requireContent` returns the id of the database, and throws for a replica that has not received its content yet.
      const databaseId = Buffer.from(database.requireContent()).toString('hex');
      // `targets` are the URLs of the backups, and `seal.key` is their encryption key, if they have one.
      const { targets } = managedDatabase.backup;
      const { seal, targetStores } = this.#node.backups;
      const { allowPlainText } = targetStores;
      const source = { database: name, databaseId, file: database.filePath, targets, allowPlainText, key: seal.key };
      return await action(source, database, managedDatabase);
    });
  }
}

type BeginTransaction = () => Promise<InteractiveTransaction>;

interface Comparison {
  readonly source: PastSource;
  readonly copy: PastCopy;
  readonly begin: BeginTransaction | undefined;
  readonly signal: AbortSignal;
}

/** @throws QuorateError INVALID_ARGUMENT */
function restorePointOf({ until }: PastRowsRequest, database: Database): RestorePoint {
  if (until === undefined) {
    throw new QuorateError('INVALID_ARGUMENT', 'name the earlier state: a time or a transaction');
  }
  if (until.$case === 'timeMs') {
    return { kind: 'time', atMs: until.value };
  }
  const { applied } = database.positions();
  if (until.value > applied || (until.$case === 'undoneTxId' && until.value < 1)) {
    throw new QuorateError('INVALID_ARGUMENT', `there is no transaction ${until.value}: the last one is ${applied}`, {
      hint: `List them with: quorate transactions ${database.name}`,
    });
  }
  return { kind: 'transaction', txId: until.$case === 'undoneTxId' ? until.value - 1 : until.value };
}
