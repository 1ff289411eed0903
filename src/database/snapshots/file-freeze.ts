import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import { FrozenFile } from '../../sqlite/interface.ts';
import type { WalCheckpoints } from '../writer/wal-checkpoints.ts';
import type { Call, WriterServices } from '../writer/writer-role.ts';

/** How long to try to freeze the file, and how often, in milliseconds. */
const timeoutMs = 1000;
const retryMs = 10;

interface FreezeRequest {
  readonly call: Call;
  readonly untilMs: number;
  /** Set between two attempts: each may cost a useless checkpoint. */
  isBackingOff: boolean;
}

/**
 * Freezes the SQLite file of a database while a snapshot is read from it. It starts between two commits with a checkpoint; later
 * commits stay in the WAL until the end. A reader of an old state can prevent it.
 */
export class FileFreeze {
  readonly #services: Pick<WriterServices, 'runtime' | 'file' | 'wake'>;
  readonly #checkpoints: WalCheckpoints;
  #frozen: FrozenFile | undefined;
  #request: FreezeRequest | undefined;

  constructor(services: Pick<WriterServices, 'runtime' | 'file' | 'wake'>, checkpoints: WalCheckpoints) {
    this.#services = services;
    this.#checkpoints = checkpoints;
  }

  /** Whether the file is not frozen, no freeze is requested, and checkpoints are not suspended. */
  get isIdle(): boolean {
    return this.#frozen === undefined && this.#request === undefined && !this.#checkpoints.isSuspended;
  }

  /** Answers with the position of the file when it is frozen, or with null if that takes too long. */
  freeze(call: Call): void {
    if (this.#frozen !== undefined || this.#request !== undefined) {
      throw new QuorateError('OVERLOADED', 'the file of this database is already frozen');
    }
    const nowMs = this.#services.runtime.clock.monotonicMs();
    this.#request = { call, untilMs: nowMs + timeoutMs, isBackingOff: false };
    this.#services.wake();
  }

  /** Call this between commits. */
  step(): void {
    const request = this.#request;
    if (request === undefined || request.isBackingOff) {
      return;
    }
    try {
      if (this.#tryFreeze()) {
        this.#request = undefined;
        request.call.succeed(this.#frozen?.position);
      } else if (this.#services.runtime.clock.monotonicMs() >= request.untilMs) {
        this.#request = undefined;
        request.call.succeed(null);
      } else {
        this.#retryLater(request);
      }
    } catch (error) {
      this.#request = undefined;
      request.call.fail(asQuorateError(error));
    }
  }

  #retryLater(request: FreezeRequest): void {
    request.isBackingOff = true;
    this.#services.runtime.timers.after(retryMs, () => {
      request.isBackingOff = false;
      this.#services.wake();
    });
  }

  #tryFreeze(): boolean {
    if (this.#checkpoints.run() === undefined) {
      return false;
    }
    this.#frozen = FrozenFile.open(this.#services.file());
    this.#checkpoints.suspend();
    return true;
  }

  /** Returns whether another thread may checkpoint the WAL now. */
  thaw(): boolean {
    this.#frozen?.[Symbol.dispose]();
    this.#frozen = undefined;
    return !this.#checkpoints.isWalTorn;
  }

  close(): void {
    this.#request?.call.fail(new QuorateError('CANCELLED', 'the database is closing'));
    this.#request = undefined;
    this.thaw();
    this.#checkpoints.resume();
  }
}
