/** Runs the writer and the file work of a database on the calling thread, for tests that control the clock and the file system. */
import { createHash } from 'node:crypto';
import { assertInvariant } from '../../errors/interface.ts';
import type { Runtime } from '../../runtime/interface.ts';
import { checkSnapshot } from '../../sqlite/interface.ts';
import type { WriterStarter } from '../database-context.ts';
import type { FileWork, MaintenanceTask } from '../file-work.ts';
import { Database, type DatabaseContext, type DatabaseSettings, type FeedRunner } from '../interface.ts';
import { replayRecords } from '../maintenance-thread.ts';
import { WriterClient } from '../writer/writer-client.ts';
import { WriterCore } from '../writer/writer-core.ts';
import type { WriterToHost } from '../writer/writer-messages.ts';

/** Opens a database, or makes it with these settings. */
export async function openOnThisThread(
  context: DatabaseContext,
  settings: DatabaseSettings,
  feeds?: FeedRunner,
): Promise<Database> {
  const contextWithWriter = { ...context, startWriter: writerOnThisThread(context.runtime, feeds) };
  return Database.exists(contextWithWriter)
    ? Database.open(contextWithWriter)
    : Database.create(contextWithWriter, settings);
}

/** A `FileWork` without threads, which supports only the tasks that receiving and restoring a snapshot need. */
export const fileWorkOnThisThread: FileWork = {
  async run<T>(task: MaintenanceTask) {
    if (task.task === 'replay') {
      return (await replayRecords(task.file, task.records)) as T;
    }
    assertInvariant(task.task === 'check', `only received snapshots are checked, not ${task.task}`);
    return checkSnapshot(task.file) as T;
  },
  hasher: (handle) => ({
    advance: () => {},
    async digest(sizeBytes) {
      const content = Buffer.alloc(sizeBytes);
      return createHash('sha256')
        .update(content.subarray(0, handle.readSync(content, 0)))
        .digest();
    },
    [Symbol.asyncDispose]: async () => {},
  }),
};

/** A `WriterStarter` whose writer runs on this thread, and gets its messages through microtasks. */
export function writerOnThisThread(runtime: Runtime, feeds?: FeedRunner): WriterStarter {
  return async (start, _logger, onEvent) => {
    let deliver: (message: unknown) => void = () => {};
    const noListeners = { onMessage: () => {}, onClose: () => {}, close: () => {} };
    const client = new WriterClient(
      { ...noListeners, post: (message) => queueMicrotask(() => deliver(message)) },
      start.limits,
      start.name,
    );
    const receive = ({ events = [], replies = [] }: WriterToHost) => {
      for (const event of events) {
        onEvent(event);
      }
      client.receive(replies);
    };
    const onMessage = (listener: (message: unknown) => void) => {
      deliver = listener;
    };
    const host = {
      ...noListeners,
      onMessage,
      post: (message: unknown) => queueMicrotask(() => receive(message as WriterToHost)),
    };
    new WriterCore(runtime, start, host, queueMicrotask, { feedRunner: feeds }).open();
    return {
      client,
      stop: () => client.call('close'),
    };
  };
}
