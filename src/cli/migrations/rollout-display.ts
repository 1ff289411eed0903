import type { NodeClient } from '../../grpc-client/interface.ts';
import type { RolloutProgress } from '../../migrations/interface.ts';
import type { LongTransaction } from '../../proto/interface.ts';
import { type Runtime, Schedule } from '../../runtime/interface.ts';
import { longTransactionText } from '../status/progress-text.ts';
import { barText } from '../status/storage-text.ts';
import { lineBarWidth, type ProgressLine } from '../terminal/progress-line.ts';

/** Milliseconds between two requests for the long transactions. */
const refreshMs = 1_000;

/** Shows how many databases `quorate migrate` has finished, and how far the nodes are with the longest running transaction. */
export class RolloutDisplay implements Disposable {
  readonly #runtime: Runtime;
  readonly #line: ProgressLine;
  readonly #schedule: Schedule;
  readonly #startMs: number;
  #progress: RolloutProgress | undefined;
  #transactions: readonly LongTransaction[] = [];

  constructor(client: NodeClient, runtime: Runtime, line: ProgressLine) {
    this.#runtime = runtime;
    this.#line = line;
    this.#schedule = new Schedule(runtime.timers);
    this.#startMs = runtime.clock.monotonicMs();
    void this.#watch(client);
  }

  show(progress: RolloutProgress): void {
    this.#progress = progress;
    this.#transactions = [];
    this.#render();
  }

  async #watch({ activity }: NodeClient): Promise<void> {
    while (await this.#schedule.pause(refreshMs)) {
      // The migration itself reports a node that cannot be reached.
      const all = await activity.progress('').catch((): LongTransaction[] => []);
      const [longest] = all.toSorted((a, b) => b.durationMs - a.durationMs);
      if (longest !== undefined && !this.#schedule.hasEnded) {
        this.#transactions = all.filter(({ database }) => database === longest.database);
        this.#render();
      }
    }
  }

  #render(): void {
    const elapsedMs = this.#runtime.clock.monotonicMs() - this.#startMs;
    const databases = this.#progress === undefined ? [] : [progressText(this.#progress, elapsedMs)];
    this.#line.show('migrating', [...databases, ...this.#transactions.map(longTransactionText)].join('; '));
  }

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
  }
}

/** Databases after which their rate says something about the rest. */
const minDoneForEstimate = 10;

function progressText({ done, failed, total }: RolloutProgress, elapsedMs: number): string {
  const secondsLeft = Math.ceil((elapsedMs / done / 1_000) * (total - done));
  const left = secondsLeft > 120 ? `${Math.round(secondsLeft / 60)} min` : `${secondsLeft} s`;
  const parts = [
    `${done} of ${total}`,
    ...(failed > 0 ? [`${failed} failed`] : []),
    ...(done >= minDoneForEstimate && done < total ? [`${left} left`] : []),
  ];
  return `${barText(done / total, lineBarWidth)}  ${parts.join(', ')}`;
}
