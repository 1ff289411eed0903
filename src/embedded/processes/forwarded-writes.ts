import type { Database } from '../../database/interface.ts';
import { endsWithFailover, isQuorateError, type QuorateError } from '../../errors/interface.ts';
import { canCopyFileAgain, type Node, writerOf } from '../../node/interface.ts';
import { SurvivingWriter } from './surviving-writer.ts';

/** How often a write is tried while the primary is gone, in milliseconds. */
const retryMs = 100;

/** Sends the writes of a replica to its primary, and again for a while after it has lost that. */
export function forwardedWrites(node: Node, database: Database): SurvivingWriter {
  const { clock, timers } = node.runtime;
  // The writer of a group waits for the next primary itself.
  const isInGroup = () => node.groups?.find(database.name) !== undefined;
  const patienceMs = () => (isInGroup() ? retryMs : node.options.limits.groupWriteWaitMs);
  return new SurvivingWriter(() => {
    let lostMs: number | undefined;
    const hasEnded = (error: unknown) => {
      if (!isFailover(error)) {
        return false;
      }
      lostMs ??= clock.monotonicMs() - Number(error.details?.['waitedMs'] ?? 0);
      return clock.monotonicMs() - lostMs < patienceMs();
    };
    return async (continues) => {
      if (lostMs !== undefined) {
        await timers.sleep(retryMs);
      } else if (!continues) {
        await requireUnchangedFile(node, database);
      }
      return { writer: writerOf(node, database, 'client'), hasEnded };
    };
  }, node.runtime);
}

/** A replica with a changed application file could not show the write that its primary commits. @throws QuorateError FILE_CHANGED */
async function requireUnchangedFile({ databases }: Node, database: Database): Promise<void> {
  const managed = databases.find(database.name);
  if (managed !== undefined && canCopyFileAgain(managed) && !database.isAtLongWork) {
    await database.applicationFile?.check();
  }
}

/** A write that is known to be committed only waits for this replica, which another attempt does not speed up. */
function isFailover(error: unknown): error is QuorateError {
  return isQuorateError(error) && error.details?.['committed'] !== true && endsWithFailover(error);
}
