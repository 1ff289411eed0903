/**
 * Detects that a node was started from an old copy of its folder, such as a disk image, before it votes in any group.
 *
 * Such a node has forgotten promises and acknowledgements. Together with a member that lags, it could elect a primary that lacks writes
 * which it has acknowledged itself, or follow a lower term than it has promised. Neither may happen (I1, I5). Its own files cannot reveal
 * this, because they were all rolled back together. So the node increments a counter periodically, first in its folder and then in the
 * coordinator. A folder whose counter is behind the coordinator's was rolled back, and its node becomes a learner in all groups until it
 * has caught up. A coordinator that was rolled back is behind the folders, which needs no action here.
 */
import path from 'node:path';
import * as v from 'valibot';
import { type Coordinator, withdrawVotes } from '../../../cluster/interface.ts';
import { asQuorateError } from '../../../errors/interface.ts';
import { OptionalFile, type Runtime, Schedule } from '../../../runtime/interface.ts';

/** Milliseconds between two increments. A rollback to a copy that was taken since the last increment is not detected. */
const incrementIntervalMs = 10_000;

/** Milliseconds between attempts while the coordinator is unavailable. */
const retryMs = 200;

const counterSchema = v.object({ counter: v.pipe(v.number(), v.safeInteger()) });

export interface RollbackGuardOptions {
  /** The data folder. */
  readonly directory: string;
  readonly nodeId: string;
  readonly coordinator: Coordinator;
  readonly runtime: Runtime;
  /** Whether another running node has this id. This folder is then a duplicate, and must not withdraw the votes of the original. */
  readonly isDuplicateNode: () => Promise<boolean>;
}

/** Withholds this node's votes until its folder is checked for a rollback, and then keeps incrementing the counter. */
export class RollbackGuard implements Disposable {
  readonly #options: RollbackGuardOptions;
  readonly #schedule: Schedule;
  readonly #path: string;
  readonly #key: string;
  #counter: number;
  #mayVote = false;

  constructor(options: RollbackGuardOptions) {
    const { directory, nodeId, runtime } = options;
    this.#options = options;
    this.#schedule = new Schedule(runtime.timers);
    this.#path = path.join(directory, 'progress.json');
    this.#key = `progress/${nodeId}`;
    const parse = (value: unknown) => v.parse(counterSchema, value).counter;
    this.#counter =
      new OptionalFile({ runtime, path: this.#path, subject: 'the progress of the node', parse }).read() ?? 0;
  }

  /** Whether the check is complete. Until then, the coordinator may list this node as a voter although it has forgotten its promises. */
  get mayVote(): boolean {
    return this.#mayVote;
  }

  /** Checks the folder as soon as the coordinator answers, and then calls `onChecked`. */
  start(onChecked: () => void): void {
    this.#checkForRollback().then(
      (isOriginal) => {
        if (!this.#schedule.hasEnded) {
          this.#mayVote = true;
          onChecked();
          if (isOriginal) {
            void this.#keepIncrementing();
          }
        }
      },
      (error: unknown) => {
        this.#options.runtime.logger.debug({ error: asQuorateError(error).message }, 'cannot check the folder yet');
        this.#schedule.after(retryMs, () => this.start(onChecked));
      },
    );
  }

  /**
   * Withdraws this node's votes if its folder was rolled back; returns false for a duplicate node. The local counter catches up only after
   * all votes are withdrawn, so a crash in between repeats the withdrawal.
   */
  async #checkForRollback(): Promise<boolean> {
    const { coordinator, nodeId, runtime, isDuplicateNode } = this.#options;
    const publishedCounter = Number((await coordinator.get(this.#key))?.value ?? 0);
    if (await isDuplicateNode()) {
      return false;
    }
    if (publishedCounter > this.#counter) {
      const { length: groups } = await withdrawVotes(coordinator, nodeId);
      const message = 'the folder of this node is an old copy; it votes again in each group when it has caught up';
      runtime.logger.warn({ groups }, message);
      this.#counter = publishedCounter;
    }
    return true;
  }

  async #keepIncrementing(): Promise<void> {
    const { coordinator, runtime } = this.#options;
    do {
      try {
        this.#counter += 1;
        runtime.files.writeFileAtomicSync(this.#path, Buffer.from(`${JSON.stringify({ counter: this.#counter })}\n`));
        await coordinator.commit([], [{ key: this.#key, value: String(this.#counter) }]);
      } catch (error) {
        // A full disk and a missing coordinator are reported elsewhere.
        runtime.logger.debug({ error: asQuorateError(error).message }, 'cannot publish the progress of this node');
      }
    } while (await this.#schedule.pause(incrementIntervalMs));
  }

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
  }
}
