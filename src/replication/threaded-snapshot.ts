/**
 * Downloads a snapshot from an upstream on a worker thread, and hands its messages to the caller. Threads are reused for later downloads.
 */
import { on } from 'node:events';
import { Worker } from 'node:worker_threads';
import { QuorateError, type SerializedError } from '../errors/interface.ts';
import { decodeSnapshotMessage, type ExportSnapshotResponse } from '../proto/interface.ts';
import { backgroundWork, SpareThreads, siblingModule } from '../runtime/interface.ts';
import type { ConnectionSecurity } from '../tls/interface.ts';

/** Start parameters of a thread that receives a snapshot. */
export interface SnapshotDownload {
  readonly host: string;
  readonly port: number;
  readonly security: ConnectionSecurity | undefined;
  readonly token: string;
  /** gRPC path of the method. */
  readonly path: string;
  /** The encoded request message. */
  readonly request: Uint8Array;
}

/** Events of the thread: a message of the stream, or its end. Each processed message is confirmed with `taken`. */
export type SnapshotEvent =
  { readonly bytes: Uint8Array } | { readonly end: true } | { readonly error: SerializedError };

const workerModuleUrl = siblingModule('snapshot-thread', import.meta.url);

/** How long a thread waits for the next snapshot, in milliseconds: starting one takes longer than copying a small database. */
const spareThreadTimeoutMs = 5_000;

const spareThreads = new SpareThreads(
  () => new Worker(workerModuleUrl, { name: 'quorate snapshot' }),
  spareThreadTimeoutMs,
);

/**
 * Receives a snapshot on its own thread. Otherwise HTTP/2 and gRPC would keep the node's network thread busy, and their garbage
 * would trigger collections all the time, which are only cheap on a thread with little else in memory.
 *
 * @throws QuorateError UNAVAILABLE, UNAUTHENTICATED, CANCELLED …
 */
export async function* receiveSnapshot(
  call: SnapshotDownload,
  signal: AbortSignal,
): AsyncGenerator<ExportSnapshotResponse> {
  // The option `max-snapshot-copies` limits these threads. They take no slot, because they wait for another node.
  using _job = backgroundWork.begin('snapshot');
  const worker = await spareThreads.acquire();
  const streamClosed = Promise.withResolvers<void>();
  const watchForStreamEnd = (event: SnapshotEvent) => ('bytes' in event ? undefined : streamClosed.resolve());
  worker.on('message', watchForStreamEnd);
  let isComplete = false;
  try {
    worker.postMessage(call);
    // The thread limits the number of messages that wait here.
    for await (const [message] of on(worker, 'message', { signal, close: ['exit'] })) {
      const event = message as SnapshotEvent;
      isComplete ||= !('bytes' in event);
      if ('error' in event) {
        throw QuorateError.deserialize(event.error);
      }
      if ('end' in event) {
        return;
      }
      const { buffer, byteOffset, length } = event.bytes;
      const response = decodeSnapshotMessage(Buffer.from(buffer, byteOffset, length));
      isComplete = response.message?.$case === 'end';
      yield response;
      worker.postMessage('taken');
    }
    throw new QuorateError('INTERNAL', 'the thread that receives a snapshot has crashed');
  } catch (error) {
    throw signal.aborted
      ? new QuorateError('CANCELLED', 'copying the snapshot was cancelled', { cause: error })
      : error;
  } finally {
    // After the last message, the thread is kept for the next snapshot in the background, so the caller need not wait for the stream to
    // close.
    if (isComplete) {
      worker.postMessage('taken');
      spareThreads.keep(
        worker,
        streamClosed.promise.then(() => void worker.off('message', watchForStreamEnd)),
      );
    } else {
      await worker.terminate();
    }
  }
}
