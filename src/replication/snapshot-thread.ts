/** Entry point of the worker thread that downloads snapshots, one at a time; see `receiveSnapshot`. */

import { parentPort } from 'node:worker_threads';
import { Client, type ServiceError } from '@grpc/grpc-js';
import { asQuorateError, assertInvariant } from '../errors/interface.ts';
import { bearer, errorFromUpstream, upstreamChannel } from './grpc-connection.ts';
import type { SnapshotDownload, SnapshotEvent } from './threaded-snapshot.ts';

/** Maximum number of unprocessed messages; beyond it, the upstream waits. */
const maxWaitingMessages = 8;

/** Bytes before a message in the buffer that gRPC allocates for it. */
const frameHeadBytes = 5;

assertInvariant(parentPort !== null, 'this file runs in a worker thread');
const port = parentPort;
let waiting = 0;
let resume = () => {};
port.on('message', (message: SnapshotDownload | 'taken') => {
  if (message === 'taken') {
    waiting -= 1;
    resume();
  } else {
    waiting = 0;
    void download(message);
  }
});

/**
 * A large message has its own buffer, which is transferred to the other thread; small messages share a buffer and are copied.
 */
function post(message: Buffer): void {
  const isAlone = message.buffer.byteLength === message.length + frameHeadBytes;
  const bytes = isAlone ? message : Uint8Array.from(message);
  port.postMessage({ bytes } satisfies SnapshotEvent, [bytes.buffer as ArrayBuffer]);
}

async function receive({ host, port: serverPort, security, path, request, token }: SnapshotDownload): Promise<void> {
  const same = (bytes: Buffer) => bytes;
  const client = new Client(...upstreamChannel({ host, port: serverPort }, security));
  try {
    const call = client.makeServerStreamRequest(path, same, same, Buffer.from(request), bearer(token));
    for await (const message of call as AsyncIterable<Buffer>) {
      post(message);
      waiting += 1;
      if (waiting >= maxWaitingMessages) {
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
