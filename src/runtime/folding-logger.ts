import { Schedule } from './time.ts';
import type { Logger, Timers } from './types.ts';

/** Length of the period in which lines are counted, and after which the omitted ones are summarized, in milliseconds. */
export const foldingPeriodMs = 30_000;

/** Lines with the same message that are written in one period. */
export const maxRepeats = 50;

/** The same while the previous period had omitted lines. */
export const maxFloodRepeats = 3;

/** Maximum number of different messages that are counted in a period. Further ones count as one message for each level. */
export const maxFoldedMessages = 1_000;

/** Maximum number of databases that a summary names. */
const maxNames = 5;

/** Only so many characters of a message are compared. */
const comparedLength = 200;

type Fields = Readonly<Record<string, unknown>>;

type FoldedLevel = Exclude<keyof Logger, 'debug'>;

/** The lines of one message in the present period. */
interface Repeats {
  readonly level: FoldedLevel;
  /** How many more may be written. */
  allowed: number;
  omitted: number;
  readonly databases: Set<string>;
  last: { readonly fields: Fields; readonly message: string };
}

/**
 * Limits how often the same message is logged, so that a failure that concerns thousands of databases does not flood the log. Messages
 * are the same if they differ only in their fields, their numbers and the name of their database. Dispose of it to get the last summaries.
 */
export class FoldingLogger implements Logger, Disposable {
  readonly #target: Logger;
  readonly #schedule: Schedule;
  readonly #repeats = new Map<string, Repeats>();

  constructor(target: Logger, timers: Timers) {
    this.#target = target;
    this.#schedule = new Schedule(timers);
  }

  debug(fields: Fields, message: string): void {
    this.#target.debug(fields, message);
  }

  info(fields: Fields, message: string): void {
    this.#log('info', fields, message);
  }

  warn(fields: Fields, message: string): void {
    this.#log('warn', fields, message);
  }

  error(fields: Fields, message: string): void {
    this.#log('error', fields, message);
  }

  #log(level: FoldedLevel, fields: Fields, message: string): void {
    const database = typeof fields['database'] === 'string' ? fields['database'] : undefined;
    const pattern = `${level} ${patternOf(message, database)}`;
    const key = this.#repeats.has(pattern) || this.#repeats.size < maxFoldedMessages ? pattern : level;
    const last = { fields, message };
    const repeats = this.#repeats.get(key) ?? { level, allowed: maxRepeats, omitted: 0, databases: new Set(), last };
    this.#repeats.set(key, repeats);
    this.#schedule.every(foldingPeriodMs, () => this.#summarize());
    if (repeats.allowed > 0 || this.#schedule.hasEnded) {
      repeats.allowed -= 1;
      this.#target[level](fields, message);
      return;
    }
    repeats.omitted += 1;
    repeats.last = last;
    if (database !== undefined && repeats.databases.size < maxNames) {
      repeats.databases.add(database);
    }
  }

  /** Ends a period. Returns whether a message is still being folded. */
  #summarize(): boolean {
    for (const [key, repeats] of this.#repeats) {
      const { level, omitted, databases, last } = repeats;
      if (omitted === 0) {
        this.#repeats.delete(key);
        continue;
      }
      const names = databases.size === 0 ? {} : { databases: [...databases].join(', ') };
      this.#target[level](
        { ...last.fields, omitted, ...names },
        `${last.message} (the last of ${omitted} omitted lines)`,
      );
      repeats.allowed = maxFloodRepeats;
      repeats.omitted = 0;
      databases.clear();
    }
    return this.#repeats.size > 0;
  }

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
    this.#summarize();
  }
}

function patternOf(message: string, database: string | undefined): string {
  return message
    .slice(0, comparedLength)
    .replace(/[\w-]+/g, (word) => (word === database || /\d/.test(word) ? '*' : word));
}
