import { type ChildProcess, fork } from 'node:child_process';
import process from 'node:process';
import { fileURLToPath } from 'node:url';
import type { QuorateError } from '../../errors/interface.ts';
import { siblingModule } from '../../runtime/interface.ts';
import { environmentWithTemporaryFolder } from '../../sqlite/interface.ts';
import {
  queryTooLarge,
  type ReaderReply,
  type ReaderRequest,
  type ReaderTask,
  tooLargeSignal,
} from './reader-messages.ts';

const mebibyte = 1024 * 1024;
const defaultMaxBytes = 1024 * mebibyte;

/** Signals of a process that has exceeded its memory limit: from its watchdog, or from the limit of its JavaScript heap. */
const tooLargeSignals: ReadonlySet<string> = new Set([tooLargeSignal, 'SIGABRT']);

/** Outcome of a request to a reader process. */
export type ReaderOutcome =
  | Extract<ReaderReply, { readonly kind: 'done' }>
  /** The process ended; `tooLarge` is set if the query needed too much memory. */
  | { readonly kind: 'ended'; readonly reason: string; readonly tooLarge: QuorateError | undefined };

export interface ReaderProcessOptions {
  /** Memory limit, in bytes. Default 1 GiB. */
  readonly maxBytes: number | undefined;
  /** The process is ready for a query: it has started, or finished one. */
  onIdle(): void;
  /** The process has exited. Called once, after the outcome of its running query. */
  onExit(reason: string): void;
}

const entryPath = fileURLToPath(siblingModule('reader-main', import.meta.url));

/**
 * The node's handle of a child process that runs one read at a time. Node.js cannot interrupt a SQLite statement, so a query is stopped by
 * killing its process.
 */
export class ReaderProcess {
  readonly #child: ChildProcess;
  readonly #exited: Promise<void>;
  readonly #options: ReaderProcessOptions;
  readonly #maxBytes: number;
  #onOutcome: ((outcome: ReaderOutcome) => void) | undefined;
  #hasExited = false;

  private constructor(child: ChildProcess, options: ReaderProcessOptions, maxBytes: number) {
    this.#child = child;
    this.#options = options;
    this.#maxBytes = maxBytes;
    child.on('message', (message) => this.#receive(message as ReaderReply));
    this.#exited = new Promise((resolve) => {
      const end = (reason: string) => {
        if (!this.#hasExited) {
          this.#end(reason);
          resolve();
        }
      };
      child.on('exit', (code, signal) => end(signal ?? `exit code ${code}`));
      child.on('error', (error) => {
        // After an error of the channel the process still runs; if the start failed, there is no process.
        child.kill('SIGKILL');
        if (child.pid === undefined) {
          end(error.message);
        }
      });
    });
  }

  static start(options: ReaderProcessOptions): ReaderProcess {
    const { maxBytes = defaultMaxBytes } = options;
    // Garbage counts as memory, so the heap limit must be well below the process limit.
    const maxHeapMebibytes = Math.ceil(maxBytes / mebibyte / 2);
    const child = fork(entryPath, [`${maxBytes}`, `${process.pid}`], {
      serialization: 'advanced',
      env: environmentWithTemporaryFolder(),
      execArgv: [`--max-old-space-size=${maxHeapMebibytes}`],
      stdio: ['ignore', 'ignore', 'inherit', 'ipc'],
    });
    return new ReaderProcess(child, options, maxBytes);
  }

  get processId(): number | undefined {
    return this.#child.pid;
  }

  /** Runs a request; the process must be idle. */
  run(task: ReaderTask, settle: (outcome: ReaderOutcome) => void): void {
    this.#onOutcome = settle;
    this.#send(task);
  }

  /** Closes the connection to a file, after the running query. */
  release(filePath: string): void {
    this.#send({ kind: 'release', filePath });
  }

  /** Releases a pinned snapshot, after the running query. */
  unpin(snapshot: number): void {
    this.#send({ kind: 'unpin', snapshot });
  }

  /** Kills the process immediately. The outcome of a running query is `ended`. */
  kill(): void {
    this.#child.kill('SIGKILL');
  }

  /** Resolves when the process has exited. */
  exited(): Promise<void> {
    return this.#exited;
  }

  #send(request: ReaderRequest): void {
    if (this.#child.connected) {
      // If the channel breaks, the process ends, which settles the query.
      this.#child.send(request, () => {});
    }
  }

  #receive(reply: ReaderReply): void {
    if (reply.kind === 'done') {
      this.#finish(reply);
    }
    this.#options.onIdle();
  }

  #finish(outcome: ReaderOutcome): void {
    const settle = this.#onOutcome;
    this.#onOutcome = undefined;
    settle?.(outcome);
  }

  #end(reason: string): void {
    this.#hasExited = true;
    const tooLarge = tooLargeSignals.has(reason) ? queryTooLarge(this.#maxBytes) : undefined;
    this.#finish({ kind: 'ended', reason, tooLarge });
    this.#options.onExit(reason);
  }
}
