import * as v from 'valibot';
import { asQuorateError } from '../../../errors/interface.ts';
import { type Runtime, Schedule } from '../../../runtime/interface.ts';

/** Number of events that a node keeps, and of databases that one of them names. */
const maxEvents = 300;
const maxNamedDatabases = 50;

/**
 * A repeated event is merged into its earlier entry within the first of these windows, or within the second if no other event came in
 * between.
 */
const interleavedMergeWindowMs = 60_000;
const consecutiveMergeWindowMs = 60 * 60_000;

/** Milliseconds after which events are on disk. A node that is killed earlier forgets the last ones. */
const saveDelayMs = 1_000;

const eventSchema = v.object({
  /** `started`, `stopped`, `elected`, `refused`, `problem`, `solved` or `login`. */
  kind: v.string(),
  /** The severity: `broken`, `at-risk`, `note` or `fine`. */
  level: v.string(),
  text: v.string(),
  /** More about it, or what to do; can be empty. */
  detail: v.string(),
  /** Names of databases, not all if there are many; none if it is about the node. */
  databases: v.array(v.string()),
  /** Number of affected databases, including those that are not named. */
  count: v.number(),
  /** First and last time in milliseconds since 1970, and how often. */
  atMs: v.number(),
  lastAtMs: v.number(),
  times: v.number(),
});

const fileSchema = v.object({ format: v.literal(1), events: v.array(eventSchema) });

export type NodeEvent = v.InferOutput<typeof eventSchema>;

/** An event that happens now. */
export type NewEvent = Pick<NodeEvent, 'kind' | 'level' | 'text' | 'detail' | 'databases'>;

/** A bounded list of a node's notable events, such as elections and problems, which is kept across restarts for later diagnosis. */
export class NodeHistory implements Disposable {
  readonly #runtime: Runtime;
  readonly #file: string;
  readonly #schedule: Schedule;
  /** Oldest first. */
  #events: readonly NodeEvent[];
  #isSaved = true;

  /** @param file its path; a missing or damaged one is an empty history */
  constructor(runtime: Runtime, file: string) {
    this.#runtime = runtime;
    this.#file = file;
    this.#schedule = new Schedule(runtime.timers);
    this.#events = readEvents(runtime, file);
  }

  /** Newest first. */
  list(): readonly NodeEvent[] {
    return this.#events.toReversed();
  }

  record(event: NewEvent): void {
    const atMs = Math.round(this.#runtime.clock.nowMs());
    const newest = this.#events.at(-1);
    const earlier = this.#events.findLast(
      (one) =>
        one.kind === event.kind &&
        one.text === event.text &&
        atMs - one.lastAtMs < (one === newest ? consecutiveMergeWindowMs : interleavedMergeWindowMs),
    );
    const otherEvents = this.#events.filter((one) => one !== earlier);
    this.#events = [
      ...otherEvents,
      earlier === undefined ? firstOccurrence(event, atMs) : mergeRepetition(earlier, event, atMs),
    ].slice(-maxEvents);
    this.#isSaved = false;
    // `within` does nothing while the timer named `save` is pending, so a burst of events is written once.
    this.#schedule.within(saveDelayMs, () => this.#save(), 'save');
  }

  #save(): void {
    const { files, logger } = this.#runtime;
    if (this.#isSaved) {
      return;
    }
    try {
      files.writeFileAtomicSync(this.#file, Buffer.from(JSON.stringify({ format: 1, events: this.#events })));
      this.#isSaved = true;
    } catch (error) {
      // The next event tries again, and the log of the server has them all.
      logger.warn({ error: asQuorateError(error).message }, 'could not save what happened');
    }
  }

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
    this.#save();
  }
}

function firstOccurrence(event: NewEvent, atMs: number): NodeEvent {
  const databases = event.databases.slice(0, maxNamedDatabases);
  return { ...event, databases, count: event.databases.length, atMs, lastAtMs: atMs, times: 1 };
}

function mergeRepetition(before: NodeEvent, event: NewEvent, atMs: number): NodeEvent {
  const added = event.databases.filter((name) => !before.databases.includes(name));
  return {
    ...before,
    level: event.level,
    // Keep the details of the first election. An idle database elects only when it is used, perhaps much later, so its timings say nothing
    // about the outage of the others.
    detail: added.length > 0 && event.kind === 'elected' && event.level === before.level ? before.detail : event.detail,
    lastAtMs: atMs,
    times: before.times + 1,
    databases: [...before.databases, ...added].slice(0, maxNamedDatabases),
    count: before.count + added.length,
  };
}

function readEvents({ files }: Runtime, file: string): readonly NodeEvent[] {
  try {
    return v.parse(fileSchema, JSON.parse(Buffer.from(files.readFileSync(file)).toString())).events;
  } catch {
    return [];
  }
}
