/** Keeps the entries of a coordinator in step with its log in a bucket, whose rules `commit-log.ts` explains. */
import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import type { Runtime, Schedule } from '../../runtime/interface.ts';
import type { CoordinatorChange } from '../coordinator.ts';
import { type CommitLog, coordinatorFolder, type LogObject, type LogStart, trustsClock } from './commit-log.ts';
import type { CoordinatorState } from './coordinator-state.ts';

/** Number of objects that are requested at once when a node expects new ones. */
const readAheadCount = 4;

/** Milliseconds by which deletions are delayed beside a node that relies on its clock for ten seconds; see `trustsClock`. */
const deletionDelayMs = 60_000;

/** How long the log gets, in objects. */
export interface LogLength {
  /** Between two checkpoints. A node that starts reads up to this many. */
  readonly checkpointInterval: number;
  /** Before the last checkpoint. A node that is further behind loads all entries again. */
  readonly keptObjects: number;
}

export const defaultLogLength: LogLength = { checkpointInterval: 128, keptObjects: 64 };

interface LogFollowerOptions {
  readonly log: CommitLog;
  readonly length: LogLength;
  readonly state: CoordinatorState;
  readonly runtime: Runtime;
  readonly schedule: Schedule;
}

/** The last object of the log that the entries include. */
interface LogEnd {
  readonly seq: number;
  readonly writer: string;
}

interface CatchUp {
  /** Whether there probably are new objects, so that several should be requested at once. */
  readonly expectsObjects: boolean;
  /** Whether nobody relies on the absence of new objects, which saves a request. Default: false. */
  readonly isPoll?: boolean;
}

/** Reads and appends objects, and applies them to the entries. Call one method at a time. They throw the errors of `CommitLog`. */
export class LogFollower {
  readonly #options: LogFollowerOptions;
  /** Undefined until the entries are loaded, and when objects after it may have been deleted. */
  #end: LogEnd | undefined;
  #loadCount = 0;
  #checkpointSeq = 0;
  #isWritingCheckpoint = false;
  #isDeleting = false;
  #mustDelayDeletions = false;
  /** When this node last saw an object of another one, by the monotonic clock. */
  otherWriterSeenAtMs = Number.NEGATIVE_INFINITY;

  constructor(options: LogFollowerOptions) {
    this.#options = options;
  }

  get isLoaded(): boolean {
    return this.#end !== undefined;
  }

  /** Reads until the entries have every commit that was made before the call. */
  async catchUp({ expectsObjects, isPoll = false }: CatchUp): Promise<void> {
    const { log, length } = this.#options;
    for (let limit = expectsObjects ? readAheadCount : 1; ; limit = Math.min(4 * limit, length.checkpointInterval)) {
      const end = this.#end;
      if (end === undefined) {
        return await this.#load();
      }
      const objects = await log.read(end.seq + 1, limit);
      if (isPoll && objects.length === 0) {
        return;
      }
      if (await this.#confirmEnd(end)) {
        this.#apply(objects);
        if (objects.length < limit) {
          return;
        }
      }
    }
  }

  /**
   * Appends commits that were decided on the present entries.
   * @returns `lost` if another node was faster, whose commits the entries then have; `unknown` if this node was so far behind that the
   * object may not count
   */
  async append(commits: readonly (readonly CoordinatorChange[])[]): Promise<'appended' | 'lost' | 'unknown'> {
    const end = this.#end as LogEnd;
    const object = await this.#options.log.append(end.seq + 1, commits);
    if (object === undefined) {
      const loadCount = this.#loadCount;
      await this.catchUp({ expectsObjects: true });
      return this.#loadCount === loadCount ? 'lost' : 'unknown';
    }
    if (!(await this.#confirmEnd(end))) {
      await this.#load();
      return 'unknown';
    }
    this.#apply([object]);
    this.#writeCheckpointIfDue();
    return 'appended';
  }

  /** Call this after a request for what follows `end`. If it returns false, the answer proves nothing, and the entries are outdated. */
  async #confirmEnd({ seq, writer }: LogEnd): Promise<boolean> {
    const { log } = this.#options;
    const isInLog = seq === 0 ? !(await log.hasCheckpoint()) : (await log.read(seq, 1))[0]?.writer === writer;
    this.#end = isInLog ? this.#end : undefined;
    return isInLog;
  }

  async #load(): Promise<void> {
    for (let failedAtSeq: number | undefined; ;) {
      const start = await this.#options.log.readStart();
      const missingSeq = await this.#loadFrom(start);
      if (missingSeq === undefined) {
        return;
      }
      // The first time, a later checkpoint may have replaced the object meanwhile.
      if (missingSeq === failedAtSeq) {
        throw new QuorateError('BACKUP_CORRUPT', `object ${missingSeq} of ${coordinatorFolder}/log is missing`, {
          hint: 'Nothing but Quorate may delete objects there. To begin again from the backups, see docs/bucket.md.',
        });
      }
      failedAtSeq = missingSeq;
    }
  }

  /** Replaces the entries, or returns the number of an object that is missing for that. */
  async #loadFrom({ checkpoint, lastSeq }: LogStart): Promise<number | undefined> {
    const { log, state } = this.#options;
    const { seq = 0, writer = '', revision = 0, entries = [] } = checkpoint ?? {};
    const objects = await log.read(seq + 1, Math.max(0, lastSeq - seq));
    if (seq + objects.length < lastSeq) {
      return seq + objects.length + 1;
    }
    if (!(await this.#confirmEnd({ seq, writer }))) {
      return seq;
    }
    state.reset(revision, entries);
    this.#loadCount += 1;
    this.#end = { seq, writer };
    this.#mustDelayDeletions ||= seq > 0 && trustsClock(writer);
    this.#apply(objects);
    this.#onCheckpoint(seq);
    return undefined;
  }

  #apply(objects: readonly LogObject[]): void {
    const { log, state, runtime } = this.#options;
    for (const { writer, commits } of objects) {
      for (const changes of commits) {
        state.apply(changes);
      }
      this.#end = { seq: (this.#end?.seq ?? 0) + 1, writer };
      this.#mustDelayDeletions ||= trustsClock(writer);
      if (!log.isOwn(writer)) {
        this.otherWriterSeenAtMs = runtime.clock.monotonicMs();
      }
    }
  }

  /** Each node counts from the last checkpoint that it has read or written, so one that is killed meanwhile leaves no gap. */
  #writeCheckpointIfDue(): void {
    const { log, length, state } = this.#options;
    const end = this.#end as LogEnd;
    if (this.#isWritingCheckpoint || end.seq < this.#checkpointSeq + length.checkpointInterval) {
      return;
    }
    this.#isWritingCheckpoint = true;
    log
      .writeCheckpoint({ ...end, revision: state.revision, entries: state.list('') })
      .then(
        () => this.#onCheckpoint(end.seq),
        (error: unknown) => this.#warn(error, 'cannot write a checkpoint of the coordinator'),
      )
      .finally(() => {
        this.#isWritingCheckpoint = false;
      });
  }

  /** Deletions begin at once, because a node may live for only a few seconds. */
  #onCheckpoint(seq: number): void {
    this.#checkpointSeq = seq;
    if (seq > 0 && !this.#isDeleting) {
      this.#isDeleting = true;
      const delayMs = this.#mustDelayDeletions ? deletionDelayMs : 0;
      this.#options.schedule.after(delayMs, () => void this.#prune(seq), 'prune');
    }
  }

  async #prune(checkpointSeq: number): Promise<void> {
    const { log, length } = this.#options;
    await log
      .deleteBefore({ checkpointSeq, objectSeq: checkpointSeq - length.keptObjects })
      .catch((error: unknown) => this.#warn(error, 'cannot delete old commits'));
    this.#isDeleting = false;
    if (this.#checkpointSeq > checkpointSeq) {
      this.#onCheckpoint(this.#checkpointSeq);
    }
  }

  #warn(thrown: unknown, message: string): void {
    const { runtime, schedule } = this.#options;
    const { code, message: error } = asQuorateError(thrown);
    if (!schedule.hasEnded) {
      runtime.logger.warn({ code, error }, message);
    }
  }
}
