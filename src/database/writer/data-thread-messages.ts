/**
 * The messages between the node's main thread and a data thread, a worker thread that runs the writers of several databases. Each message
 * names one of these writers by its number.
 */
import type { MessagePort } from 'node:worker_threads';
import type { SerializedError } from '../../errors/interface.ts';
import type { LogEntry } from '../forwarding-logger.ts';
import type { SuccessorStart, WriterRequest, WriterStart, WriterToHost } from './writer-messages.ts';

/** Start parameters of a data thread: its port to the node, and the memory of its `ThreadSignals`. */
export interface DataThreadStart {
  readonly port: MessagePort;
  readonly signals: SharedArrayBuffer;
}

/** Opens a database. `requests`: those that its previous thread had not begun. */
export interface WriterOpening {
  readonly start: WriterStart;
  readonly requests: readonly WriterRequest[];
}

/** A message to a data thread. Its writers have numbers. */
export type ToDataThread =
  | readonly [writer: number, kind: 'requests', requests: readonly WriterRequest[]]
  | readonly [writer: number, kind: 'open', opening: WriterOpening]
  /** Forgets a writer, and closes its files if it has not done that. Answered with `discarded`. */
  | readonly [writer: number, kind: 'discard'];

/** What a data thread reports about one of its writers. */
export interface FromWriter extends WriterToHost {
  readonly log?: LogEntry;
  /** What a successor on another thread would start with; sent only when it has changed. */
  readonly latestStart?: SuccessorStart;
  readonly opened?: true;
  /** Why the writer has ended, or cannot open the database; its files are closed. */
  readonly crashed?: SerializedError;
  /** The answer to `discard`: the files of the writer are closed. */
  readonly discarded?: true;
}

export type FromDataThread = readonly [writer: number, message: FromWriter];
