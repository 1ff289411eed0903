import type { StartedWriter, WriterStarter } from '../../../src/database/database-context.ts';
import type { DataThreads } from '../../../src/database/interface.ts';
import { QuorateError } from '../../../src/errors/interface.ts';
import type { InlineWriter } from '../inline-writer.ts';
import type { Life } from '../node-life.ts';
import type { ProcessParts } from '../simulated-host.ts';
import type { SimulatedTime } from '../simulated-time.ts';

/** The life of one writer: it stops and pauses with its thread, and also alone. */
class WriterLife implements Life {
  readonly #thread: Life;
  hasEnded = false;
  stall = { sinceMs: 0, untilMs: 0 };

  constructor(thread: Life) {
    this.#thread = thread;
  }

  get alive(): boolean {
    return this.#thread.alive && !this.hasEnded;
  }

  get pausedUntilMs(): number {
    return Math.max(this.#thread.pausedUntilMs, this.stall.untilMs);
  }
}

interface RunningWriter {
  readonly life: WriterLife;
  readonly inline: InlineWriter;
  /** Tells the database that its writer has crashed. Undefined until the database is open. */
  report?: (failure: QuorateError) => void;
}

/** The writers of the databases of one process, in the place of its data threads. */
export class MemberWriters
  implements Pick<DataThreads, 'start' | 'prepare' | 'hasBusyWriter' | typeof Symbol.asyncDispose>
{
  readonly #parts: ProcessParts;
  readonly #time: SimulatedTime;
  /** By database. */
  readonly #writers = new Map<string, RunningWriter>();

  constructor(parts: ProcessParts, time: SimulatedTime) {
    this.#parts = parts;
    this.#time = time;
  }

  get hasBusyWriter(): boolean {
    return [...this.#writers.values()].some(({ life }) => this.#time.nowMs < life.stall.untilMs);
  }

  readonly start: WriterStarter = async (start, logger, onEvent): Promise<StartedWriter> => {
    const life = new WriterLife(this.#parts.thread);
    const writer: RunningWriter = { life, inline: this.#parts.newWriter(life) };
    this.#writers.set(start.name, writer);
    const { client, stop } = await writer.inline.start(start, logger, onEvent);
    const crashed = Promise.withResolvers<void>();
    writer.report = (failure) => {
      crashed.resolve();
      client.fail(failure);
      onEvent(['ended', failure]);
    };
    return {
      client,
      blockedMs: () => (this.#time.nowMs < life.stall.untilMs ? this.#time.nowMs - life.stall.sinceMs : 0),
      stop: async () => {
        // As with a real thread, the host learns of a crash only from its report.
        await Promise.race([crashed.promise, stop()]);
        if (this.#writers.get(start.name) === writer) {
          this.#writers.delete(start.name);
        }
      },
    };
  };

  prepare(): void {}

  /** Whether a database has a writer that has not stopped for ever. */
  isAlive(database: string): boolean {
    return this.#writers.get(database)?.life.alive === true;
  }

  /** The writer of a database does nothing for a while, as in a long fsync. */
  stall(database: string, durationMs: number): void {
    const life = this.#writers.get(database)?.life;
    const { nowMs } = this.#time;
    if (life !== undefined && life.stall.untilMs <= nowMs) {
      life.stall = { sinceMs: nowMs, untilMs: nowMs + durationMs };
    }
  }

  /** The writer of a database ends, and the process goes on. Returns false if the database has no writer. */
  crash(database: string): boolean {
    const { life, inline, report } = this.#writers.get(database) ?? {};
    if (life?.alive !== true || report === undefined) {
      return false;
    }
    life.hasEnded = true;
    inline?.abandon();
    this.#time.after(0, this.#parts.life, () => report(new QuorateError('UNAVAILABLE', 'the writer has crashed')));
    return true;
  }

  /** Lets go of the files of all writers, whose process has ended. */
  abandon(): void {
    for (const { inline } of this.#writers.values()) {
      inline.abandon();
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {}
}
