/**
 * Entry point of the worker thread that downloads snapshots over gRPC, one at a time, to keep that work off the node's network thread. It
 * posts each message to its parent, which answers `taken` when it has processed one; this gives backpressure.
 */

import { parentPort } from 'node:worker_threads';
import { Client, type ServiceError } from '@grpc/grpc-js';
import { asQuorateError, assertInvariant } from '../errors/interface.ts';
import { bearerMetadata, errorFromUpstream, upstreamChannelArguments } from './grpc-connection.ts';
import type { SnapshotDownload, SnapshotEvent } from './threaded-snapshot.ts';

/** Maximum number of unprocessed messages; beyond it, the upstream waits. */
const maxUnprocessedMessages = 8;

/** Bytes before a message in the buffer that gRPC allocates for it. */
const grpcFrameHeaderBytes = 5;

assertInvariant(parentPort !== null, 'this file runs in a worker thread');
const port = parentPort;
let unprocessedMessages = 0;
let resume = () => {};
port.on('message', (message: SnapshotDownload | 'taken') => {
  if (message === 'taken') {
    unprocessedMessages -= 1;
    resume();
  } else {
    unprocessedMessages = 0;
    void download(message);
  }
});

/**
 * A large message has its own buffer, which is transferred to the other thread; small messages share a buffer and are copied.
 */
function postToParent(message: Buffer): void {
  const hasOwnBuffer = message.buffer.byteLength === message.length + grpcFrameHeaderBytes;
  const bytes = hasOwnBuffer ? message : Uint8Array.from(message);
  port.postMessage({ bytes } satisfies SnapshotEvent, [bytes.buffer as ArrayBuffer]);
}

async function receive({ host, port: serverPort, security, path, request, token }: SnapshotDownload): Promise<void> {
  const passThrough = (bytes: Buffer) => bytes;
  const client = new Client(...upstreamChannelArguments({ host, port: serverPort }, security));
  try {
    const call = client.makeServerStreamRequest(
      path,
      passThrough,
      passThrough,
      Buffer.from(request),
      bearerMetadata(token),
    );
    for await (const message of call as AsyncIterable<Buffer>) {
      postToParent(message);
      unprocessedMessages += 1;
      if (unprocessedMessages >= maxUnprocessedMessages) {
        await new Promise<void>((resolve) => {
          resume = resolve;
        });
      }
    }
  } catch (error) {
    throw errorFromUpstream(error as ServiceError);
  } finally {
    client.close();
  }
}

async function download(call: SnapshotDownload): Promise<void> {
  const end: SnapshotEvent = await receive(call).then(
    () => ({ end: true }),
    (error: unknown) => ({ error: asQuorateError(error).serialize() }),
  );
  port.postMessage(end);
}
