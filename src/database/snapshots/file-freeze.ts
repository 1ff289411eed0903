import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import { FrozenFile } from '../../sqlite/interface.ts';
import type { WalCheckpoints } from '../writer/wal-checkpoints.ts';
import type { PendingCall, WriterServices } from '../writer/writer-role.ts';

/** How long to try to freeze the file, and how often, in milliseconds. */
const freezeTimeoutMs = 1000;
const retryDelayMs = 10;

interface FreezeRequest {
  readonly call: PendingCall;
  readonly deadlineMs: number;
  /** Set between two attempts: each may cost a useless checkpoint. */
  isBackingOff: boolean;
}

/**
 * Keeps the SQLite file of a database unchanged ("frozen") while it is sent as a snapshot, which saves making a copy. The freeze starts
 * between two commits with a checkpoint; later commits stay in the WAL until the end. A reader of an old state can prevent that
 * checkpoint.
 */
export class FileFreeze {
  readonly #services: Pick<WriterServices, 'runtime' | 'file' | 'wake'>;
  readonly #checkpoints: WalCheckpoints;
  #frozenFile: FrozenFile | undefined;
  #pendingRequest: FreezeRequest | undefined;

  constructor(services: Pick<WriterServices, 'runtime' | 'file' | 'wake'>, checkpoints: WalCheckpoints) {
    this.#services = services;
    this.#checkpoints = checkpoints;
  }

  /** Whether the file is not frozen, no freeze is requested, and checkpoints are not suspended. */
  get isIdle(): boolean {
    return this.#frozenFile === undefined && this.#pendingRequest === undefined && !this.#checkpoints.isSuspended;
  }

  /** Answers with the position of the file when it is frozen, or with null if that takes too long. */
  freeze(call: PendingCall): void {
    if (this.#frozenFile !== undefined || this.#pendingRequest !== undefined) {
      throw new QuorateError('OVERLOADED', 'the file of this database is already frozen');
    }
    const nowMs = this.#services.runtime.clock.monotonicMs();
    this.#pendingRequest = { call, deadlineMs: nowMs + freezeTimeoutMs, isBackingOff: false };
    this.#services.wake();
  }

  /** Tries to freeze the file if that was requested. Call this between commits. */
  attemptPendingFreeze(): void {
    const request = this.#pendingRequest;
    if (request === undefined || request.isBackingOff) {
      return;
    }
    try {
      if (this.#tryFreeze()) {
        this.#pendingRequest = undefined;
        request.call.succeed(this.#frozenFile?.position);
      } else if (this.#services.runtime.clock.monotonicMs() >= request.deadlineMs) {
        this.#pendingRequest = undefined;
        request.call.succeed(null);
      } else {
        this.#retryLater(request);
      }
    } catch (error) {
      this.#pendingRequest = undefined;
      request.call.fail(asQuorateError(error));
    }
  }

  #retryLater(request: FreezeRequest): void {
    request.isBackingOff = true;
    this.#services.runtime.timers.after(retryDelayMs, () => {
      request.isBackingOff = false;
      this.#services.wake();
    });
  }

  #tryFreeze(): boolean {
    if (this.#checkpoints.checkpoint() === undefined) {
      return false;
    }
    this.#frozenFile = FrozenFile.open(this.#services.file());
    this.#checkpoints.suspend();
    return true;
  }

  /**
   * Ends the freeze. Returns whether another thread may checkpoint the WAL now. It may not if the WAL is "torn": pages may be missing on
   * disk after a failed fsync.
   */
  thaw(): boolean {
    this.#frozenFile?.[Symbol.dispose]();
    this.#frozenFile = undefined;
    return !this.#checkpoints.isWalTorn;
  }

  close(): void {
    this.#pendingRequest?.call.fail(new QuorateError('CANCELLED', 'the database is closing'));
    this.#pendingRequest = undefined;
    this.thaw();
    this.#checkpoints.resume();
  }
}
