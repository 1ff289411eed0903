/**
 * Entry of a data thread: a worker thread that runs the writers of many databases. An uncaught error from a replication socket ends only
 * the writer that owns the socket; any other ends the thread.
 */
import process from 'node:process';
import { workerData } from 'node:worker_threads';
import type { DataThreadStart } from './data-thread-messages.ts';
import { WriterHost } from './writer-host.ts';

const host = new WriterHost(workerData as DataThreadStart);

process.on('uncaughtException', (error) => {
  if (!host.endSocketOwner(error)) {
    throw error;
  }
});

host.listen();
