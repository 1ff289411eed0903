/** Entry of the process that restores a backup for a test; `restoreForTest` starts it. */
import path from 'node:path';
import { BackupReader, openObjectStore, restoreDatabase } from '../../../backup/interface.ts';
import { Database } from '../../../database/interface.ts';
import { createNodeRuntime, lowerThreadPriority } from '../../../runtime/interface.ts';
import { serveWork } from '../../basics/tasks/work-process.ts';
import type { RestoredState, TestRestoreRequest } from './test-restore.ts';

async function restoredDigest(request: TestRestoreRequest): Promise<RestoredState> {
  const { target, database: name, databaseId, key, txId, directory } = request;
  const runtime = createNodeRuntime();
  // Doubling the required free space makes the restore fail before it fills the disk so far that live databases refuse writes.
  const limits = { ...request.limits, minFreeBytes: 2 * request.limits.minFreeBytes };
  // The node has read this target to find the transaction, so its options allow the connection.
  await using store = await openObjectStore(target, runtime, { allowPlainText: true });
  try {
    const backup = await BackupReader.open(store, name, { key, databaseId });
    // This throwaway copy belongs to no node.
    const context = { runtime, name, directory: path.join(directory, 'restored'), origin: 0n, limits };
    const workDirectory = path.join(directory, 'unfinished');
    const { snapshot } = await restoreDatabase({
      backup,
      point: { kind: 'transaction', txId },
      context,
      workDirectory,
    });
    await using restored = await Database.open(context);
    const { digest } = await restored.digest();
    return { digest, snapshot: { txId: snapshot.position.txId, atMs: snapshot.atMs } };
  } finally {
    // This process deletes the files, because that can take seconds and would block the node's thread.
    runtime.files.removeSync(directory);
  }
}

// The priority is lowered first, so that threads that start later inherit it.
lowerThreadPriority();
serveWork(async function* (request: TestRestoreRequest) {
  yield await restoredDigest(request);
});
