import type { ServiceError } from '@grpc/grpc-js';
import type { QuorateError } from '../errors/interface.ts';
import { errorFromGrpc } from '../replication/interface.ts';

/** A unary method of a generated client, with request and metadata already bound. */
type UnaryStart<Response> = (callback: (error: ServiceError | null, response: Response) => void) => { cancel(): void };

export interface UnaryOptions {
  /** Cancels the call when aborted. */
  readonly signal?: AbortSignal | undefined;
  /** Cancels it, too. `AbortSignal.any` would leave a reference for each call in this signal, which lives long. */
  readonly gone?: AbortSignal | undefined;
  /** Converts an error. Default: `errorFromGrpc`. */
  readonly toError?: (error: ServiceError) => QuorateError;
}

/** A unary call as a promise. @throws QuorateError */
export function unary<Response>(
  start: UnaryStart<Response>,
  { signal, gone, toError = errorFromGrpc }: UnaryOptions = {},
): Promise<Response> {
  return new Promise((resolve, reject) => {
    const cancel = () => call.cancel();
    const call = start((error, response) => {
      signal?.removeEventListener('abort', cancel);
      gone?.removeEventListener('abort', cancel);
      if (error === null) {
        resolve(response);
      } else {
        reject(toError(error));
      }
    });
    if (signal?.aborted || gone?.aborted) {
      cancel();
    } else {
      signal?.addEventListener('abort', cancel, { once: true });
      gone?.addEventListener('abort', cancel, { once: true });
    }
  });
}

/** The part of a stream that sends messages. */
export interface MessageSink<Out> {
  readonly destroyed: boolean;
  write(message: Out): boolean;
  once(event: string, listener: () => void): unknown;
  off(event: string, listener: () => void): unknown;
}

/** Writes a message and waits for the receiver if it is slower. Returns at once if the stream has failed. */
export async function writeMessage<Out>(stream: MessageSink<Out>, message: Out): Promise<void> {
  if (stream.write(message) || stream.destroyed) {
    return;
  }
  await new Promise<void>((resolve) => {
    const go = () => {
      for (const event of ['drain', 'error', 'close', 'finish']) {
        stream.off(event, go);
      }
      resolve();
    };
    for (const event of ['drain', 'error', 'close', 'finish']) {
      stream.once(event, go);
    }
  });
}
