/** Starts a child process that restores a backup and hashes the result, so that the backup can be compared with the live database. */
import type { DatabaseLimits } from '../../../config/interface.ts';
import { siblingModule } from '../../../runtime/interface.ts';
import { runInWorkProcess } from '../../basics/tasks/work-process.ts';

export interface TestRestoreRequest {
  /** URL of the backup. */
  readonly target: string;
  readonly database: string;
  /** 32 hexadecimal digits. */
  readonly databaseId: string;
  /** The encryption key of the backup. */
  readonly key: Uint8Array | undefined;
  /** The last transaction to restore. */
  readonly txId: number;
  /** An empty folder, which is deleted at the end unless the test is cancelled. */
  readonly directory: string;
  readonly limits: DatabaseLimits;
}

export interface RestoredState {
  /** SHA-256 of the content. */
  readonly digest: Uint8Array;
  /** The snapshot from which the restore began: its last transaction, and when it was made, in milliseconds since 1970. */
  readonly snapshot: { readonly txId: number; readonly atMs: number };
}

const childProcessModule = siblingModule('test-restore-main', import.meta.url);

/**
 * Restores a backup into a folder, and returns the digest of its content. This runs in a process of its own, at low priority.
 * @throws QuorateError as `restoreDatabase` does
 */
export async function restoreForTest(request: TestRestoreRequest, signal: AbortSignal): Promise<RestoredState> {
  const results = runInWorkProcess<RestoredState>(childProcessModule, request, signal);
  try {
    return (await results.next()).value as RestoredState;
  } finally {
    await results.return();
  }
}
