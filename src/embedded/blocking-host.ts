import { MessageChannel, type MessagePort, SHARE_ENV, type Transferable } from 'node:worker_threads';
import { BlockingPort, ThreadSignals, writeLogEntry } from '../database/interface.ts';
import { QuorateError } from '../errors/interface.ts';
import type { Clock } from '../runtime/interface.ts';
import { alertLogger } from './alert-logger.ts';
import { HostClient } from './host-client.ts';
import {
  aliveMessage,
  type FileThreadCall,
  type FileThreadCalls,
  type HostCall,
  type HostCalls,
  type HostMessage,
} from './host-messages.ts';

/** The size of the young generation of the node's thread, in megabytes. */
const youngGenerationMb = {
  /**
   * The thread sends what the program writes, and must free those buffers soon: otherwise it marks all of its memory several times a
   * second, on all processors, and the program waits.
   */
  usual: 3,
  /** In a small one, the objects of each request to the bucket would outlive two collections, and fill the old generation. */
  withBucket: 48,
} as const;

/** The node's thread shows every second that it is alive while something waits for it, but not while it loads its code. */
const maxSilenceMs = 120_000;

/** One of the nodes of a `BlockingHost`. */
export interface BlockingNode {
  readonly directory: string;
  request<K extends FileThreadCall>(
    kind: K,
    request: FileThreadCalls[K]['request'],
    transfer?: readonly Transferable[],
  ): FileThreadCalls[K]['answer'];
  /** Sends a request that cannot fail, in order with the others, and does not wait for it. */
  notify(kind: 'detach', request: HostCalls['detach']['request']): void;
  requestAsync<K extends HostCall>(kind: K, request: HostCalls[K]['request']): Promise<HostCalls[K]['answer']>;
}

/**
 * The application's end of the thread on which its nodes run, for a program that expects each answer at once: `request` blocks this
 * thread.
 */
export class BlockingHost {
  /** For requests that do not block. */
  readonly client: HostClient;
  readonly #port: BlockingPort;
  /** Memory that tells this thread of messages from the node. */
  readonly signals: SharedArrayBuffer;
  /** Does what the node needs from this thread while that waits for an answer. Returns the milliseconds until it must be called again. */
  meanwhile = () => Infinity;
  readonly #clock: Clock;
  #lastId = 0;

  private constructor(client: HostClient, port: MessagePort, signals: ThreadSignals, clock: Clock) {
    this.client = client;
    this.#port = new BlockingPort(port, signals, () => this.meanwhile());
    this.signals = signals.buffer;
    this.#clock = clock;
  }

  /**
   * Starts the thread. `hasBucket` says whether the coordinator of its first node is a bucket.
   * @throws QuorateError IO_ERROR if its file is missing
   */
  static start(clock: Clock, { hasBucket }: { readonly hasBucket: boolean }): BlockingHost {
    const resourceLimits = { maxYoungGenerationSizeMb: youngGenerationMb[hasBucket ? 'withBucket' : 'usual'] };
    const { port1, port2 } = new MessageChannel();
    const signals = new ThreadSignals();
    const start = { blocking: { port: port2, signals: signals.buffer } };
    // Nodes that start later need the variables of that time, such as credentials.
    const client = HostClient.spawn(start, alertLogger, { transferList: [port2], resourceLimits, env: SHARE_ENV });
    return new BlockingHost(client, port1, signals, clock);
  }

  /** Addresses the node of a data directory. */
  nodeOf(directory: string): BlockingNode {
    return {
      directory,
      request: (kind, request, transfer) => this.request(kind, request, { directory, transfer }),
      notify: (kind, request) => this.#port.post({ id: this.#nextId(), kind, request, directory }),
      requestAsync: (kind, request) => this.client.request(kind, request, directory),
    };
  }

  request<K extends FileThreadCall>(
    kind: K,
    request: FileThreadCalls[K]['request'],
    {
      directory,
      transfer,
    }: { readonly directory?: string; readonly transfer?: readonly Transferable[] | undefined } = {},
  ): FileThreadCalls[K]['answer'] {
    const id = this.#nextId();
    this.#port.post({ id, kind, request, directory }, transfer);
    const message = this.#await((received) => 'id' in received && received.id === id);
    return (message as { readonly answer: unknown }).answer as FileThreadCalls[K]['answer'];
  }

  #nextId(): number {
    this.#lastId += 1;
    return this.#lastId;
  }

  /**
   * Returns the next message that is wanted.
   * @throws QuorateError the error in this message; UNAVAILABLE when the thread shows no sign of life
   */
  #await(isWanted: (message: HostMessage) => boolean): HostMessage {
    let seenMs = this.#clock.monotonicMs();
    while (this.#clock.monotonicMs() - seenMs < maxSilenceMs) {
      const message = this.#port.receive(maxSilenceMs) as HostMessage | typeof aliveMessage | undefined;
      if (message === undefined) {
        continue;
      }
      seenMs = this.#clock.monotonicMs();
      if (message !== aliveMessage && message.kind === 'log') {
        writeLogEntry(alertLogger, message.entry);
      } else if (message !== aliveMessage && isWanted(message)) {
        if ('error' in message) {
          throw QuorateError.deserialize(message.error);
        }
        return message;
      }
    }
    throw new QuorateError('UNAVAILABLE', `the thread of this node has not answered for ${maxSilenceMs / 1000} s`, {
      hint: 'Restart the application. Acknowledged writes are safe.',
    });
  }
}
