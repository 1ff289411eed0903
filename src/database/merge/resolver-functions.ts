/**
 * Runs the JavaScript functions with which users resolve conflicts on a multi-primary hub. Each function has a worker thread, so that the
 * writer can wait for it with a time limit and terminate it.
 */
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { MessageChannel, type MessagePort, receiveMessageOnPort, Worker } from 'node:worker_threads';
import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import { type Runtime, siblingModule, type Timers } from '../../runtime/interface.ts';
import type { PlainRow, ResolverCallback, RowConflict } from '../../sqlite/interface.ts';

/**
 * How long the writer waits for the decisions of one transaction, in milliseconds. The wait must be short, because a primary whose writer
 * is blocked for half of its lease, by default 750 ms, does not renew the lease.
 */
const defaultBudgetMs = 500;

/** How long a function is not called after it was too slow or could not start, in milliseconds. Each error is shown as long. */
const cooldownMs = 60_000;

interface ResolverFunctionsOptions {
  readonly runtime: Runtime;
  /** Folder with the files. */
  readonly directory: string;
  /** Called with the last failure, and when there is none any more. */
  readonly onFailure: (failure: QuorateError | undefined) => void;
  /** Time for the decisions of one transaction, in milliseconds. */
  readonly budgetMs?: number;
}

/** The functions that decide conflicts on a hub. They start when they are first needed. */
export class ResolverFunctions implements Disposable {
  readonly #options: ResolverFunctionsOptions;
  readonly #running = new Map<string, ResolverFunction>();
  readonly #pausedUntilMs = new Map<string, number>();
  #reportedUntilMs: number | undefined;
  #isClosed = false;
  /** Time for decisions in the current transaction, in milliseconds. */
  #spentMs = 0;
  /** Resolves when a function has started, or has failed to. */
  pendingStart: Promise<void> | undefined;

  constructor(options: ResolverFunctionsOptions) {
    this.#options = options;
  }

  /** Call this before each transaction. */
  beginTransaction(): void {
    this.#spentMs = 0;
  }

  readonly resolve: ResolverCallback = (file, conflict) => {
    const { budgetMs = defaultBudgetMs } = this.#options;
    const running = this.#running.get(file);
    if (running === undefined && this.#nowMs < (this.#pausedUntilMs.get(file) ?? 0)) {
      return undefined;
    }
    if (running === undefined) {
      this.pendingStart ??= this.#start(file);
      throw new QuorateError('UNAVAILABLE', `${file}, which decides conflicts, is starting`);
    }
    const sinceMs = this.#nowMs;
    try {
      const row = running.resolve(conflict, Math.max(0, budgetMs - this.#spentMs));
      this.#clearExpiredFailure();
      return row;
    } catch (thrown) {
      const error = asQuorateError(thrown);
      if (error.code === 'QUERY_TIMEOUT') {
        this.#running.delete(file);
        this.#pausedUntilMs.set(file, this.#nowMs + cooldownMs);
      }
      this.#reportFailure(error);
      return undefined;
    } finally {
      this.#spentMs += this.#nowMs - sinceMs;
    }
  };

  get #nowMs(): number {
    return this.#options.runtime.clock.monotonicMs();
  }

  async #start(file: string): Promise<void> {
    const { directory, runtime } = this.#options;
    try {
      const started = await ResolverFunction.start(path.join(directory, path.basename(file)), runtime.timers);
      this.#running.set(file, started);
      if (this.#isClosed) {
        this[Symbol.dispose]();
      }
    } catch (error) {
      this.#pausedUntilMs.set(file, this.#nowMs + cooldownMs);
      this.#reportFailure(asQuorateError(error));
    } finally {
      this.pendingStart = undefined;
    }
  }

  /** Reports at most one failure per cooldown, because many conflicts can fail in the same way. */
  #reportFailure(error: QuorateError): void {
    if (this.#nowMs >= (this.#reportedUntilMs ?? 0)) {
      this.#reportedUntilMs = this.#nowMs + cooldownMs;
      this.#options.runtime.logger.warn({ code: error.code, hint: error.hint }, error.message);
      this.#options.onFailure(error);
    }
  }

  #clearExpiredFailure(): void {
    if (this.#reportedUntilMs !== undefined && this.#nowMs >= this.#reportedUntilMs) {
      this.#reportedUntilMs = undefined;
      this.#options.onFailure(undefined);
    }
  }

  [Symbol.dispose](): void {
    this.#isClosed = true;
    if (this.#reportedUntilMs !== undefined) {
      this.#options.onFailure(undefined);
    }
    for (const running of this.#running.values()) {
      running[Symbol.dispose]();
    }
    this.#running.clear();
  }
}

export interface ResolverWorkerData {
  /** URL of the module that exports the function. */
  readonly url: string;
  readonly port: MessagePort;
  /** Becomes 1 when the answer has been sent. */
  readonly answered: Int32Array;
}

export type ResolverAnswer = { readonly row: unknown } | { readonly error: string };

/** How long a thread may take to load the file, in milliseconds. */
const startTimeoutMs = 20_000;

/** Maximum memory of a function, in MiB. */
const maxMemoryMb = 64;

const threadEntry = siblingModule('resolver-thread', import.meta.url);

/** The function of a resolver, on a thread of its own, which can be ended at any time. */
export class ResolverFunction implements Disposable {
  readonly #file: string;
  readonly #worker: Worker;
  readonly #port: MessagePort;
  readonly #answeredFlag: Int32Array;

  private constructor(file: string, worker: Worker, { port, answered }: Omit<ResolverWorkerData, 'url'>) {
    this.#file = file;
    this.#worker = worker;
    this.#port = port;
    this.#answeredFlag = answered;
  }

  /** @throws QuorateError INVALID_ARGUMENT if the file has no such function */
  static async start(file: string, timers: Timers): Promise<ResolverFunction> {
    const { port1: port, port2 } = new MessageChannel();
    const answered = new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT));
    const workerData: ResolverWorkerData = { url: pathToFileURL(file).href, port: port2, answered };
    const worker = new Worker(threadEntry, {
      workerData,
      transferList: [port2],
      name: 'quorate resolver',
      resourceLimits: { maxOldGenerationSizeMb: maxMemoryMb },
    });
    const started = Promise.withResolvers<void>();
    const limit = timers.after(startTimeoutMs, () =>
      started.reject(resolverError(file, `it was not loaded within ${startTimeoutMs} ms`)),
    );
    worker.on('message', () => started.resolve());
    worker.on('error', (error) => {
      // Node.js adds the name of the module above.
      const [reason = ''] = asQuorateError(error).message.split(' imported from ');
      const isMissing = reason.includes(`'${file}'`);
      started.reject(resolverError(file, reason, isMissing ? missingHint : resolverHint));
    });
    const running = new ResolverFunction(file, worker, { port, answered });
    try {
      await started.promise;
      return running;
    } catch (error) {
      running[Symbol.dispose]();
      throw error;
    } finally {
      limit.cancel();
    }
  }

  /**
   * Blocks this thread until the function has returned a row.
   * @throws QuorateError INVALID_ARGUMENT if it fails; QUERY_TIMEOUT after `limitMs`, and then it cannot be used again
   */
  resolve(conflict: RowConflict, limitMs: number): PlainRow {
    Atomics.store(this.#answeredFlag, 0, 0);
    this.#port.postMessage(conflict);
    if (Atomics.wait(this.#answeredFlag, 0, 0, limitMs) === 'timed-out') {
      this[Symbol.dispose]();
      throw new QuorateError('QUERY_TIMEOUT', `${path.basename(this.#file)} has not decided in time`, {
        hint: resolverHint,
      });
    }
    const answer = receiveMessageOnPort(this.#port)?.message as ResolverAnswer;
    if ('error' in answer) {
      throw resolverError(this.#file, answer.error);
    }
    const problem = describeInvalidRow(answer.row, conflict);
    if (problem !== undefined) {
      throw resolverError(this.#file, problem);
    }
    return answer.row as PlainRow;
  }

  [Symbol.dispose](): void {
    this.#port.close();
    void this.#worker.terminate();
  }
}

const resolverHint =
  'Its default export must return a row with the columns that it gets. Until then, the later change wins.';

const missingHint =
  'The file does not exist. A hub needs it in the folder databases/NAME/resolvers of its data folder.';

function resolverError(file: string, reason: string, hint = resolverHint): QuorateError {
  return new QuorateError('INVALID_ARGUMENT', `${path.basename(file)} has failed: ${reason}`, { hint });
}

/** Why a returned value is not a row of the conflict. */
function describeInvalidRow(row: unknown, { current }: RowConflict): string | undefined {
  if (typeof row !== 'object' || row === null) {
    return 'it returned no row';
  }
  const wrong = Object.entries(row).find(([name, value]) => !Object.hasOwn(current, name) || !isSqlValue(value));
  return wrong && `it returned a row with the wrong column or value ${wrong[0]}`;
}

function isSqlValue(value: unknown): boolean {
  return (
    value === null ||
    typeof value === 'string' ||
    (typeof value === 'number' && !Number.isNaN(value)) ||
    (typeof value === 'bigint' && BigInt.asIntN(64, value) === value) ||
    value instanceof Uint8Array
  );
}
