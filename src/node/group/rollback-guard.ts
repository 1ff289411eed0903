/**
 * Notices that a node was started from an old copy of its folder, such as a disk image, before it votes in any group.
 *
 * Such a node has forgotten promises and acknowledgements. Together with a member that lags, it could elect a primary without writes that it
 * has acknowledged itself (I1, I5). Its own files cannot show that. So it advances a counter now and then, first in its folder and then in the
 * coordinator. A folder that is behind the coordinator was put back, and its node becomes a learner in all groups until it has caught up. A
 * coordinator that was put back is behind the folders, which means nothing.
 */
import path from 'node:path';
import * as v from 'valibot';
import { type Coordinator, withdrawVotes } from '../../cluster/interface.ts';
import { asQuorateError } from '../../errors/interface.ts';
import { OptionalFile, type Runtime, Schedule } from '../../runtime/interface.ts';

/** Milliseconds between two steps of the counter. A copy of a running node that is put back sooner than this is not noticed. */
const advanceMs = 10_000;

/** Milliseconds between attempts while the coordinator is unavailable. */
const retryMs = 200;

const counterSchema = v.object({ counter: v.pipe(v.number(), v.safeInteger()) });

export interface RollbackGuardOptions {
  /** The data folder. */
  readonly directory: string;
  readonly nodeId: string;
  readonly coordinator: Coordinator;
  readonly runtime: Runtime;
  /** Whether another running node has this id. This folder is then a second copy, and must not take the votes of the original. */
  readonly isDuplicateNode: () => Promise<boolean>;
}

/** See the top of this file. */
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

  /** Whether the groups in the coordinator say truly where this node has a vote. */
  get mayVote(): boolean {
    return this.#mayVote;
  }

  /** Checks the folder as soon as the coordinator answers, and then calls `onChecked`. */
  start(onChecked: () => void): void {
    this.#check().then(
      (isOriginal) => {
        if (!this.#schedule.hasEnded) {
          this.#mayVote = true;
          onChecked();
          void (isOriginal ? this.#keepAdvancing() : undefined);
        }
      },
      (error: unknown) => {
        this.#options.runtime.logger.debug({ error: asQuorateError(error).message }, 'cannot check the folder yet');
        this.#schedule.after(retryMs, () => this.start(onChecked));
      },
    );
  }

  /** Returns false for a twin. The counter catches up only after all votes are withdrawn, so a crash in between repeats this. */
  async #check(): Promise<boolean> {
    const { coordinator, nodeId, runtime, isDuplicateNode } = this.#options;
    const published = Number((await coordinator.get(this.#key))?.value ?? 0);
    if (await isDuplicateNode()) {
      return false;
    }
    if (published > this.#counter) {
      const { length: groups } = await withdrawVotes(coordinator, nodeId);
      const message = 'the folder of this node is an old copy; it votes again in each group when it has caught up';
      runtime.logger.warn({ groups }, message);
      this.#counter = published;
    }
    return true;
  }

  async #keepAdvancing(): Promise<void> {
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
    } while (await this.#schedule.pause(advanceMs));
  }

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
  }
}
