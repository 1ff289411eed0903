/** Implements the coordinator on a SQLite file that the nodes of one machine share. Mirrors (watches on a key prefix) poll that file. */
import path from 'node:path';
import { asQuorateError, QuorateError } from '../errors/interface.ts';
import { type Machine, type Runtime, Schedule, machine as thisMachine } from '../runtime/interface.ts';
import type {
  CommitAnswer,
  Coordinator,
  CoordinatorChange,
  CoordinatorCondition,
  CoordinatorEntry,
  CoordinatorListing,
  MirrorListener,
} from './coordinator.ts';
import { LocalFile, LocalGenerations } from './local-generations.ts';
import type { LocalCursor, LocalStore } from './local-store.ts';

/** Milliseconds between attempts to lock the file; locks usually last less than one. */
const lockRetryMs = 2;

/** Milliseconds after which a lock counts as stuck, and the nodes switch to a copy of the file. */
const stuckLockMs = 1_000;

interface LocalCoordinatorOptions {
  /** Folder shared by the nodes of this machine; created if missing. */
  readonly directory: string;
  /** Milliseconds that a call may wait for the lock of the file. */
  readonly timeoutMs: number;
  /** Tells when the machine has rebooted or a file was replaced. Default: the machine that this process runs on. */
  readonly machine?: Machine;
}

/** Coordinator for nodes on one machine: a SQLite file in a shared folder; see `docs/coordinators.md`. */
export class LocalCoordinator implements Coordinator {
  readonly #file: LocalFile;
  readonly #runtime: Runtime;
  readonly #timeoutMs: number;
  readonly #mirrors: LocalMirrors;
  readonly #closing = new AbortController();

  private constructor(file: LocalFile, runtime: Runtime, timeoutMs: number) {
    this.#file = file;
    this.#runtime = runtime;
    this.#timeoutMs = timeoutMs;
    this.#mirrors = new LocalMirrors(file, runtime);
  }

  /** @throws QuorateError INVALID_ARGUMENT for a network folder; FORMAT_VERSION, COORDINATOR_UNAVAILABLE */
  static async open(options: LocalCoordinatorOptions, runtime: Runtime): Promise<LocalCoordinator> {
    const directory = path.resolve(options.directory);
    const { machine = thisMachine, timeoutMs } = options;
    const generations = () => LocalGenerations.open({ directory, machine, ...runtime });
    const file = await retryWhileLocked({
      runtime,
      timeoutMs,
      action: () => LocalFile.open(generations(), runtime, machine),
      progressMarker: () => '',
      // A generation is one copy of the file. Replacing it leaves behind the process that holds its lock.
      takeOver: () => generations().replaceGeneration(generations().currentGeneration()),
    });
    return new LocalCoordinator(file, runtime, timeoutMs);
  }

  get(key: string): Promise<CoordinatorEntry | undefined> {
    return this.#read((store) => store.get(key));
  }

  list(prefix: string): Promise<CoordinatorListing> {
    return this.#read((store) => store.list(prefix));
  }

  keys(prefix: string): Promise<string[]> {
    return this.#read((store) => store.keys(prefix));
  }

  commit(conditions: readonly CoordinatorCondition[], changes: readonly CoordinatorChange[]): Promise<CommitAnswer> {
    return this.#change((store) => store.commit(conditions, changes));
  }

  renew(conditions: readonly CoordinatorCondition[], changes: readonly CoordinatorChange[]): Promise<CommitAnswer> {
    return this.#change((store) => store.renew(conditions, changes));
  }

  mirror(prefix: string, listener: MirrorListener): Disposable {
    return this.#mirrors.add(prefix, listener);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#closing.signal.aborted) {
      return;
    }
    this.#closing.abort();
    this.#mirrors[Symbol.dispose]();
    this.#file[Symbol.dispose]();
  }

  /** Runs a read, which is repeated if the file is replaced meanwhile and must therefore be idempotent. */
  #read<Result>(action: (store: LocalStore) => Result): Promise<Result> {
    return this.#runWithLockRetries(() => this.#file.read(action));
  }

  /** Runs a change, and updates the mirrors of this process. */
  async #change<Result>(action: (store: LocalStore) => Result): Promise<Result> {
    const result = await this.#runWithLockRetries(() => this.#file.change(action));
    this.#mirrors.checkSoon();
    return result;
  }

  #runWithLockRetries<Result>(action: () => Result): Promise<Result> {
    return retryWhileLocked({
      runtime: this.#runtime,
      timeoutMs: this.#timeoutMs,
      signal: this.#closing.signal,
      action,
      progressMarker: () => this.#file.dataVersion,
      takeOver: () => this.#file.switchToNextGeneration(),
    });
  }
}

interface LockedCall<Result> {
  readonly runtime: Runtime;
  readonly timeoutMs: number;
  readonly signal?: AbortSignal;
  readonly action: () => Result;
  /** Returns a value that changes when other processes make progress. */
  readonly progressMarker: () => string;
  /** Called when the lock is held without progress. */
  readonly takeOver: () => void;
}

/**
 * Retries while other processes hold the lock, without blocking this process. If the holder is stalled, switches to a copy of
 * the file.
 */
async function retryWhileLocked<Result>(call: LockedCall<Result>): Promise<Result> {
  const { clock, timers } = call.runtime;
  const endMs = clock.monotonicMs() + call.timeoutMs;
  const stallThresholdMs = Math.min(stuckLockMs, call.timeoutMs / 2);
  let progressMarker: string | undefined;
  let progressAtMs = 0;
  const isStalled = () => {
    const now = call.progressMarker();
    if (now !== progressMarker) {
      progressMarker = now;
      progressAtMs = clock.monotonicMs();
    }
    return clock.monotonicMs() - progressAtMs > stallThresholdMs;
  };
  for (let wasLocked = false; ; wasLocked = true) {
    try {
      if (wasLocked && isStalled()) {
        call.takeOver();
      }
      return call.action();
    } catch (thrown) {
      const error = asQuorateError(thrown);
      if (error.code !== 'DATABASE_LOCKED' || clock.monotonicMs() >= endMs) {
        throw toUnavailableError(error, call.timeoutMs);
      }
    }
    await timers.sleep(lockRetryMs, call.signal);
  }
}

function toUnavailableError(error: QuorateError, timeoutMs: number): QuorateError {
  // Errors of SQLite and of the file system have a cause, and mean that the coordinator is unavailable. Others are about the call.
  if (error.cause === undefined) {
    return error;
  }
  const isLocked = error.code === 'DATABASE_LOCKED';
  const what = isLocked ? `another process has locked its file for ${timeoutMs} ms` : error.message;
  return new QuorateError('COORDINATOR_UNAVAILABLE', `the local coordinator is unavailable: ${what}`, {
    cause: error,
    hint: isLocked ? 'A suspended node process probably holds the lock. Resume or kill it.' : error.hint,
  });
}

/** Milliseconds between checks for changes of other processes; a check takes a few microseconds. */
const pollIntervalMs = 20;

interface LocalMirror {
  readonly prefix: string;
  readonly listener: MirrorListener;
  /** How far the listener has got; undefined before its first update. */
  cursor: LocalCursor | undefined;
}

/** Polls the file for changes, as long as there are mirrors. */
class LocalMirrors implements Disposable {
  readonly #file: LocalFile;
  readonly #runtime: Runtime;
  readonly #mirrors = new Set<LocalMirror>();
  readonly #schedule: Schedule;
  /** `LocalFile.dataVersion` at the last successful check. */
  #dataVersion: string | undefined;
  #hasReportedFailure = false;

  constructor(file: LocalFile, runtime: Runtime) {
    this.#file = file;
    this.#runtime = runtime;
    this.#schedule = new Schedule(runtime.timers);
  }

  add(prefix: string, listener: MirrorListener): Disposable {
    const mirror: LocalMirror = { prefix, listener, cursor: undefined };
    this.#mirrors.add(mirror);
    this.checkSoon();
    return { [Symbol.dispose]: () => this.#mirrors.delete(mirror) };
  }

  /** Checks soon after a change of this process, which `dataVersion` does not show. */
  checkSoon(): void {
    this.#dataVersion = undefined;
    this.#schedulePoll(0);
  }

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
    this.#mirrors.clear();
  }

  #schedulePoll(delayMs: number): void {
    if (this.#mirrors.size > 0) {
      this.#schedule.after(delayMs, () => this.#pollChanges());
    }
  }

  #pollChanges(): void {
    try {
      const { dataVersion } = this.#file;
      if (dataVersion !== this.#dataVersion) {
        for (const mirror of this.#mirrors) {
          this.#updateMirror(mirror);
        }
        this.#dataVersion = dataVersion;
      }
      this.#hasReportedFailure = false;
    } catch (error) {
      this.#reportFailure(error);
    }
    this.#schedulePoll(pollIntervalMs);
  }

  #updateMirror(mirror: LocalMirror): void {
    const { prefix, listener, cursor: before } = mirror;
    const wants = (key: string) => listener.wantsKey(key);
    const { update, cursor } = this.#file.read((store) => store.changesSince(before, prefix, wants));
    mirror.cursor = cursor;
    // A complete update lists all keys anew, instead of the changes since the last one.
    if (update.isComplete || cursor.revision !== before?.revision) {
      listener.update(update);
    }
  }

  #reportFailure(error: unknown): void {
    if (!this.#hasReportedFailure && asQuorateError(error).code !== 'DATABASE_LOCKED') {
      this.#hasReportedFailure = true;
      this.#runtime.logger.warn({ err: error }, 'could not watch the local coordinator; retrying');
    }
  }
}
