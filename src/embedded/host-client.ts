import process from 'node:process';
import { fileURLToPath } from 'node:url';
import { Worker, type WorkerOptions } from 'node:worker_threads';
import { writeLogEntry } from '../database/interface.ts';
import { asQuorateError, QuorateError, withCaller } from '../errors/interface.ts';
import type { RoleEvent } from '../node/interface.ts';
import { type Logger, nodeFileSystem, PendingRequests, siblingModule } from '../runtime/interface.ts';
import {
  type ExitNotice,
  exitWaitMs,
  type HostCall,
  type HostCalls,
  type HostMessage,
  type HostReady,
  type HostStart,
} from './host-messages.ts';
import { Liveness } from './liveness.ts';
import type { HostOptions } from './node-options.ts';
import { SharedExitListener } from './shared-exit-listener.ts';

/** Success, and what programs commonly report after SIGINT and SIGTERM. */
export const orderlyExitCodes: ReadonlySet<number> = new Set([0, 130, 143]);

const entry = siblingModule('host-thread', import.meta.url);

const earlyExitListener = new SharedExitListener('first');
const lateExitListener = new SharedExitListener('last');

/** `node --input-type=module --eval …` would refuse to start a thread from a file. */
function inherited(): Pick<WorkerOptions, 'execArgv'> {
  const isText = (argument: string) => argument.startsWith('--input-type');
  const isCondition = (argument: string) => argument.startsWith('--conditions');
  return process.execArgv.some(isText) ? { execArgv: process.execArgv.filter(isCondition) } : {};
}

export function nodeClosed(): QuorateError {
  return new QuorateError('DATABASE_UNLOADED', 'this node was closed', { hint: 'Open it again.' });
}

/** The application's end of the thread on which its node runs. */
export class HostClient {
  readonly liveness: Liveness;
  readonly #worker: Worker;
  readonly #logger: Logger;
  readonly #waiting = new PendingRequests();
  readonly #ready = Promise.withResolvers<HostReady>();
  readonly #exited = Promise.withResolvers<void>();
  /** Called when the role of the node in a group has changed. */
  readonly roleListeners = new Set<(event: RoleEvent) => void>();
  #failure: QuorateError | undefined;
  #exitAction: Disposable | undefined;

  private constructor(worker: Worker, logger: Logger) {
    this.#worker = worker;
    this.#logger = logger;
    worker.on('message', (message: HostMessage) => this.#receive(message));
    worker.on('error', (error) => {
      logger.error({ err: error }, "the node's thread failed");
      this.#fail(asQuorateError(error));
    });
    worker.on('exit', () => {
      this.#fail(nodeClosed());
      this.#exited.resolve();
    });
    this.liveness = new Liveness(worker);
    // Nobody may wait for it.
    this.#ready.promise.catch(() => {});
  }

  /** Starts the thread and resolves when the node is open. @throws QuorateError when the node fails to open */
  static async start(options: HostOptions, logger: Logger): Promise<{ host: HostClient; ready: HostReady }> {
    const host = HostClient.spawn({ options }, logger);
    try {
      const ready = await host.liveness.during(host.#ready.promise);
      if ((ready.address ?? options.listen) !== undefined) {
        // A listener behind that of application files would keep their nodes from closing.
        host.#prepareAtExit(earlyExitListener);
      }
      return { host, ready };
    } catch (error) {
      await host.end();
      throw error;
    }
  }

  /** Starts the thread without waiting for it. @throws QuorateError IO_ERROR if its file is missing */
  static spawn(
    start: HostStart,
    logger: Logger,
    more: Pick<WorkerOptions, 'transferList' | 'resourceLimits' | 'env'> = {},
  ): HostClient {
    if (!nodeFileSystem.existsSync(fileURLToPath(entry))) {
      throw new QuorateError('IO_ERROR', `a file of the package quorate is missing: ${fileURLToPath(entry)}`, {
        hint: 'Keep quorate out of bundles, and install it where the program runs; see docs/embed.md.',
      });
    }
    const options = { workerData: start, name: 'quorate node', ...inherited(), ...more };
    const client = new HostClient(new Worker(entry, options), logger);
    if (start.options?.backup?.backupTo !== undefined) {
      client.#prepareAtExit(lateExitListener);
    }
    return client;
  }

  /** Lets the node upload the rest and stop listening when the process ends without closing it, for example after an uncaught error. */
  #prepareAtExit(listener: SharedExitListener): void {
    this.#exitAction ??= listener.add((code) => {
      const done = new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT));
      this.#worker.postMessage({
        kind: 'exit',
        done,
        hasFailed: !orderlyExitCodes.has(code),
        mayWriteLater: false,
      } satisfies ExitNotice);
      Atomics.wait(done, 0, 0, exitWaitMs);
    });
  }

  /** Resolves when the thread has ended, also because of an error. */
  get ended(): Promise<void> {
    return this.#exited.promise;
  }

  /** @param directory see `FileThreadRequest` */
  async request<K extends HostCall>(
    kind: K,
    request: HostCalls[K]['request'],
    directory?: string,
  ): Promise<HostCalls[K]['answer']> {
    if (this.#failure !== undefined) {
      throw this.#failure;
    }
    const id = this.#waiting.newId();
    this.#worker.postMessage({ id, kind, request, directory });
    const answer = Promise.withResolvers<unknown>();
    this.#waiting.add(id, answer);
    return (await withCaller(this.liveness.during(answer.promise))) as HostCalls[K]['answer'];
  }

  /** Closes the node and ends its thread. */
  async close(): Promise<void> {
    try {
      if (this.#failure === undefined) {
        await this.request('close', undefined);
      }
    } finally {
      await this.end();
    }
  }

  /** Ends the thread. */
  async end(): Promise<void> {
    this.#exitAction?.[Symbol.dispose]();
    await this.liveness.during(this.#worker.terminate());
    await this.#exited.promise;
  }

  #receive(message: HostMessage): void {
    switch (message.kind) {
      case 'ready':
        this.#ready.resolve(message.ready);
        return;
      case 'refused':
        this.#ready.reject(QuorateError.deserialize(message.error));
        return;
      case 'log':
        writeLogEntry(this.#logger, message.entry);
        return;
      case 'role':
        for (const listener of this.roleListeners) {
          listener(message.event);
        }
        return;
      case 'answer':
        this.#waiting.take(message.id)?.resolve(message.answer);
        return;
      case 'error':
        this.#waiting.take(message.id)?.reject(QuorateError.deserialize(message.error));
        return;
    }
  }

  #fail(error: QuorateError): void {
    this.#exitAction?.[Symbol.dispose]();
    this.#failure ??= error;
    this.#ready.reject(this.#failure);
    for (const { reject } of this.#waiting.takeAll()) {
      reject(this.#failure);
    }
  }
}
