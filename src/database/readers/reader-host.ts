/**
 * The code of a reader process: it runs the queries that the node sends on read-only connections, and holds pinned snapshots. The node
 * kills the process to stop a query (reader-pool.ts).
 */
import process from 'node:process';
import { asQuorateError } from '../../errors/interface.ts';
import { BoundedCache, createNodeRuntime } from '../../runtime/interface.ts';
import { type AppliedPosition, ReadConnection, rowBytes, type StatementResult } from '../../sqlite/interface.ts';
import {
  type QueryOutcome,
  type ReadAnswer,
  type ReaderQuery,
  type ReaderReply,
  type ReaderRequest,
  snapshotLost,
} from './reader-messages.ts';

/** Maximum number of open files in one reader process; the least recently used one is closed first. */
const maxConnections = 32;

/** Size of the answers after which they are sent before the next query runs, in bytes. */
const maxAnswersBytes = 1024 * 1024;

/** A query that needs no more than this time and result size may later be sent in a batch with others. */
const maxQuickQueryMs = 1;
const maxQuickQueryBytes = 8 * 1024;

/**
 * A query that takes longer is prepared again for its next run. Otherwise one that takes seconds to prepare would be quick from its second
 * run on, and the node would prepare it on its own thread (`short-reads.ts`).
 */
const maxCachedQueryMs = 10;

const { clock } = createNodeRuntime();

/** A connection with a pinned snapshot. */
interface PinnedSnapshot {
  readonly filePath: string;
  readonly connection: ReadConnection;
  readonly position: AppliedPosition;
}

/** By snapshot id; the node limits their number. */
const snapshots = new Map<number, PinnedSnapshot>();

/** Connections for reuse: opening one takes longer than most transactions. */
const spareConnections: Pick<PinnedSnapshot, 'filePath' | 'connection'>[] = [];
const maxSpareConnections = 16;

/** An LRU cache of connections, by file. */
const connections = new BoundedCache<string, ReadConnection>(maxConnections, (connection, filePath) => {
  connection.close();
  closeSnapshotConnections(filePath);
});

function closeFile(filePath: string): void {
  connections.get(filePath)?.close();
  connections.delete(filePath);
  closeSnapshotConnections(filePath);
}

/** Closes the pinned and the spare connections to a file. */
function closeSnapshotConnections(filePath: string): void {
  for (const [snapshot, pinned] of snapshots) {
    if (pinned.filePath === filePath) {
      unpin(snapshot);
    }
  }
  for (let found = takeSpareConnection(filePath); found !== undefined; found = takeSpareConnection(filePath)) {
    found.close();
  }
}

function takeSpareConnection(filePath: string): ReadConnection | undefined {
  const at = spareConnections.findIndex((entry) => entry.filePath === filePath);
  return at < 0 ? undefined : spareConnections.splice(at, 1)[0]?.connection;
}

function pin({ filePath, snapshot, maxValueBytes }: Extract<ReaderRequest, { kind: 'pin' }>): ReadAnswer {
  const connection = takeSpareConnection(filePath) ?? ReadConnection.open(filePath, { maxValueBytes });
  try {
    const position = connection.pin();
    snapshots.set(snapshot, { filePath, connection, position });
    return answerAt(position, []);
  } catch (error) {
    connection.close();
    throw error;
  }
}

function unpin(snapshot: number): void {
  const pinned = snapshots.get(snapshot);
  snapshots.delete(snapshot);
  try {
    pinned?.connection.unpin();
  } catch {
    return pinned?.connection.close();
  }
  // A connection that was opened on a full or read-only disk cannot be reused.
  if (pinned?.connection.isSingleUse) {
    pinned.connection.close();
  } else if (pinned !== undefined) {
    spareConnections.push(pinned);
  }
  if (spareConnections.length > maxSpareConnections) {
    spareConnections.shift()?.connection.close();
  }
}

function connectionTo({ filePath, maxValueBytes }: ReaderQuery): ReadConnection {
  const connection = connections.get(filePath) ?? ReadConnection.open(filePath, { maxValueBytes });
  connections.setNewest(filePath, connection);
  return connection;
}

function resultBytes({ rows }: StatementResult): number {
  return rows.reduce((size, row) => size + rowBytes(row), 0);
}

/** Runs all statements in one read transaction, so that they and the position belong to the same snapshot. */
function answerQuery(query: ReaderQuery): ReadAnswer {
  if (query.snapshot !== undefined) {
    const { connection, position } = requirePinned(query.snapshot);
    return answerAt(position, resultsOf(connection, query));
  }
  const connection = connectionTo(query);
  try {
    return connection.snapshot(() => {
      const results = resultsOf(connection, query);
      return answerAt(connection.readPosition(), results);
    });
  } finally {
    // A connection that was opened on a full or read-only disk cannot be reused.
    if (connection.isSingleUse) {
      connections.delete(query.filePath);
      connection.close();
    }
  }
}

function answerAt({ txId, term }: AppliedPosition, results: readonly StatementResult[]): ReadAnswer {
  return { results, appliedTxId: txId, appliedTerm: term };
}

function requirePinned(snapshot: number): PinnedSnapshot {
  const found = snapshots.get(snapshot);
  if (found === undefined) {
    throw snapshotLost("its database was closed, or it prevented SQLite's WAL from being reset");
  }
  if (!found.connection.isPinned) {
    throw snapshotLost('an earlier query ran out of memory or temporary disk space');
  }
  return found;
}

function resultsOf(
  connection: ReadConnection,
  { statements, bigint, describe, ...query }: ReaderQuery,
): StatementResult[] {
  const results: StatementResult[] = [];
  let { maxBytes } = query;
  let sinceMs = clock.monotonicMs();
  for (const statement of statements) {
    let result: StatementResult;
    let elapsedMs: number;
    try {
      result = describe
        ? { ...connection.describe(statement.sql), rows: [], changes: 0, lastInsertRowid: 0n }
        : connection.query(statement, { bigint, maxBytes });
    } finally {
      elapsedMs = clock.monotonicMs() - sinceMs;
      if (elapsedMs > maxCachedQueryMs) {
        connection.forget(statement.sql);
      }
    }
    maxBytes -= statements.length > 1 ? resultBytes(result) : 0;
    result.elapsedMs = elapsedMs;
    sinceMs += elapsedMs;
    results.push(result);
  }
  return results;
}

/** Runs queries until their answers reach the size limit of a message. */
function answerAll(queries: readonly ReaderQuery[]): Extract<ReaderReply, { kind: 'done' }> {
  const startMs = clock.monotonicMs();
  const outcomes: QueryOutcome[] = [];
  let size = 0;
  for (const query of queries) {
    const outcome = outcomeOf(() => answerQuery(query));
    outcomes.push(outcome);
    size += outcome.kind === 'answer' ? totalResultBytes(outcome.answer.results) : 0;
    if (size > maxAnswersBytes) {
      break;
    }
  }
  const elapsedMs = clock.monotonicMs() - startMs;
  const wasQuick = elapsedMs <= maxQuickQueryMs * queries.length && size <= maxQuickQueryBytes * queries.length;
  return { kind: 'done', outcomes, wasQuick };
}

function outcomeOf(run: () => ReadAnswer): QueryOutcome {
  try {
    return { kind: 'answer', answer: run() };
  } catch (error) {
    return { kind: 'error', error: asQuorateError(error).serialize() };
  }
}

function totalResultBytes(results: readonly StatementResult[]): number {
  let size = 0;
  for (const result of results) {
    size += resultBytes(result);
  }
  return size;
}

function reply(message: ReaderReply): void {
  // Errors are ignored: if the node has ended, this process exits on `disconnect`.
  process.send?.(message, undefined, undefined, () => {});
}

function handle(request: ReaderRequest): void {
  switch (request.kind) {
    case 'release':
      return closeFile(request.filePath);
    case 'unpin':
      return unpin(request.snapshot);
    case 'queries':
      return reply(answerAll(request.queries));
    case 'pin': {
      const outcome = outcomeOf(() => pin(request));
      return reply({ kind: 'done', outcomes: [outcome], wasQuick: false });
    }
  }
}

/** Serves the node's requests until the channel closes. */
export function serveReads(): void {
  process.on('message', (message) => handle(message as ReaderRequest));
  process.on('disconnect', () => process.exit());
  reply({ kind: 'ready' });
}
