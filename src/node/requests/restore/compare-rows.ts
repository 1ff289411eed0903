/**
 * Starts a child process that compares the rows of a live database with those of a restored copy, so that a user can see the differences
 * and copy rows back.
 */
import type { Receiver } from '../../../grpc-client/interface.ts';
import type { CompareRowsRequest, CompareRowsResponse } from '../../../proto/interface.ts';
import { type Runtime, Slots, siblingModule } from '../../../runtime/interface.ts';
import type { PresentNames } from '../../../sqlite/interface.ts';
import { runInWorkProcess } from '../../basics/tasks/work-process.ts';
import type { Node } from '../../startup/lifecycle/node.ts';
import { readFiles } from './read-files.ts';

/** A request to the process that compares two SQLite files. */
export interface ComparedFiles {
  /** Paths of the two files. */
  readonly live: string;
  readonly copy: string;
  readonly request: Omit<CompareRowsRequest, 'database' | 'copy'>;
  /** Set if the copy is a temporary earlier state (`PastCopy`) instead of a restored database. */
  readonly past?: PastStateOptions | undefined;
}

/** Describes an earlier state, and restricts which of its rows may be copied back. */
export interface PastStateOptions {
  /** The last transaction in the copy. Set only if the copy has no log from which to find its last common transaction with the database. */
  readonly end: { readonly txId: number; readonly hash: Uint8Array } | undefined;
  /** Restricts the comparison to the rows that this transaction has changed; undefined for all rows. */
  readonly undoneTxId: number | undefined;
  /** Rows that a later transaction has changed are conflicts; undefined if there can be none. */
  readonly unchangedSinceTxId: number | undefined;
  /** Number of differing rows to skip, for paging. */
  readonly skipRows: number;
  /** The present names of the tables of the earlier state. */
  readonly names: PresentNames;
}

/** Time limit of a comparison, in milliseconds. While it reads, SQLite cannot reset the WAL of the database, which keeps growing. */
const timeoutMs = 60 * 60_000;

/** Limits the processes of comparisons. They take no slot of the node's budget, because they run only as fast as their clients read. */
const processSlots = new Slots(4);

const childProcessModule = siblingModule('compare-rows-main', import.meta.url);

/**
 * Compares the rows of a database with those of a restored copy on this node, in a process of its own.
 * @throws QuorateError INVALID_ARGUMENT, SQL_ERROR, DATABASE_NOT_FOUND, UNAVAILABLE …
 */
export async function compareRows(
  { databases, runtime }: Node,
  request: CompareRowsRequest,
  receive: Receiver<CompareRowsResponse>,
  signal: AbortSignal,
): Promise<void> {
  const database = databases.get(request.database);
  const restored = databases.get(request.copy);
  // The files are chosen after the wait, in which a database may be deleted, and another one may get its name and thereby its path.
  using _slot = await processSlots.acquire(signal);
  await readFiles(database, (live) =>
    readFiles(restored, async (copy) => {
      // Refuses a replica that has not received its content yet.
      live.requireContent();
      copy.requireContent();
      using _live = await live.gate.suspend();
      using _copy = await copy.gate.suspend();
      return await compareFiles(runtime, { live: live.filePath, copy: copy.filePath, request }, receive, signal);
    }),
  );
}

/** Compares the rows of two SQLite files in a child process, and passes on its messages. The caller limits the number of these processes. */
export async function compareFiles(
  { timers }: Runtime,
  files: ComparedFiles,
  receive: Receiver<CompareRowsResponse>,
  signal: AbortSignal,
): Promise<void> {
  const timeout = new AbortController();
  const timer = timers.after(timeoutMs, () => timeout.abort());
  try {
    for await (const message of runInWorkProcess<CompareRowsResponse>(
      childProcessModule,
      files,
      AbortSignal.any([signal, timeout.signal]),
    )) {
      await receive(message);
    }
  } finally {
    timer.cancel();
  }
}
