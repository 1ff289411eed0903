/** Keeps the entries of a coordinator in step with its log in a bucket, whose rules `commit-log.ts` explains. */
import { asQuorateError, QuorateError } from '../../errors/interface.ts';
import type { Runtime, Schedule } from '../../runtime/interface.ts';
import type { CoordinatorChange } from '../coordinator.ts';
import { type CommitLog, coordinatorFolder, type LogObject } from './commit-log.ts';
import type { CoordinatorState } from './coordinator-state.ts';

/** Number of objects between two checkpoints. A node that starts reads up to this many. */
const checkpointInterval = 128;

/** Milliseconds from the moment at which a node knows of a checkpoint until it deletes what that one has replaced. */
const deletionDelayMs = 60_000;

/** Milliseconds for which a node relies on having seen the end of the log. Must be much shorter than `deletionDelayMs`. */
const endValidMs = 10_000;

/** Number of objects that are requested at once when a node expects new ones. */
const readAheadCount = 4;

interface LogFollowerOptions {
  readonly log: CommitLog;
  readonly state: CoordinatorState;
  readonly runtime: Runtime;
  readonly schedule: Schedule;
}

/** A moment by both clocks. The monotonic one stands still while a machine sleeps, and the other one can be set back. */
interface Moment {
  readonly monotonicMs: number;
  readonly wallMs: number;
}

/** The last object of the log that the entries include. */
interface LogEnd {
  readonly seq: number;
  readonly writer: string;
}

/** Reads and appends objects, and applies them to the entries. Call one method at a time. They throw the errors of `CommitLog`. */
export class LogFollower {
  readonly #options: LogFollowerOptions;
  readonly #writer: string;
  /** Undefined until the entries are loaded, and when objects after it may have been deleted. */
  #end: LogEnd | undefined;
  /** When the last request was sent that has shown the end of the log. */
  #endSeenAt: Moment | undefined;
  #checkpointSeq = 0;
  #isWritingCheckpoint = false;
  /** When this node last saw an object of another one, by the monotonic clock. */
  otherWriterSeenAtMs = Number.NEGATIVE_INFINITY;

  constructor(options: LogFollowerOptions) {
    this.#options = options;
    this.#writer = Buffer.from(options.runtime.random.bytes(8)).toString('hex');
  }

  get isLoaded(): boolean {
    return this.#end !== undefined;
  }

  /**
   * Reads until the entries have every commit that was made before the call.
   * @param options.expectsObjects whether there probably are new ones, so that several should be requested at once
   */
  async catchUp({ expectsObjects }: { readonly expectsObjects: boolean }): Promise<void> {
    for (let limit = expectsObjects ? readAheadCount : 1; ; limit = Math.min(4 * limit, checkpointInterval)) {
      const end = this.#end ?? (await this.#load());
      const sentAt = this.#now();
      const objects = await this.#options.log.read(end.seq + 1, limit);
      if (await this.#isStillInLog(end)) {
        this.#apply(objects);
        if (objects.length < limit) {
          this.#endSeenAt = sentAt;
          return;
        }
      }
    }
  }

  /**
   * Appends commits that were decided on the present entries.
   * @returns `lost` if another node was faster; `unknown` if this node was away for so long that the object may not count
   */
  async append(commits: readonly (readonly CoordinatorChange[])[]): Promise<'appended' | 'lost' | 'unknown'> {
    const end = this.#end as LogEnd;
    const object = { writer: this.#writer, commits };
    const sentAt = this.#now();
    const isCreated = await this.#options.log.append(end.seq + 1, object);
    if (!(await this.#isStillInLog(end))) {
      return 'unknown';
    }
    if (!isCreated) {
      return 'lost';
    }
    this.#apply([object]);
    this.#endSeenAt = sentAt;
    this.#writeCheckpointIfDue();
    return 'appended';
  }

  /** Whether this node has seen the end of the log so recently that nothing after that can have been deleted. */
  get hasSeenEndRecently(): boolean {
    const now = this.#now();
    const seen = this.#endSeenAt;
    return seen !== undefined && Math.max(now.monotonicMs - seen.monotonicMs, now.wallMs - seen.wallMs) < endValidMs;
  }

  /** Call this after a request for what follows `end`. If it returns false, the answer proves nothing, and the entries are loaded again. */
  async #isStillInLog({ seq, writer }: LogEnd): Promise<boolean> {
    const { log } = this.#options;
    if (this.hasSeenEndRecently) {
      return true;
    }
    const isInLog =
      seq === 0 ? (await log.readStart()).checkpoint === undefined : (await log.read(seq, 1))[0]?.writer === writer;
    this.#end = isInLog ? this.#end : undefined;
    return isInLog;
  }

  async #load(): Promise<LogEnd> {
    const { log, state } = this.#options;
    for (let missingSeq = 0; ; ) {
      const sentAt = this.#now();
      const { checkpoint, lastSeq } = await log.readStart();
      const { seq = 0, writer = '', revision = 0, entries = [] } = checkpoint ?? {};
      const objects = await log.read(seq + 1, Math.max(0, lastSeq - seq));
      if (seq + objects.length >= lastSeq) {
        state.reset(revision, entries);
        this.#end = { seq, writer };
        this.#endSeenAt = sentAt;
        this.#apply(objects);
        this.#onCheckpoint(seq);
        return this.#end;
      }
      // A later checkpoint may have replaced the object meanwhile.
      if (missingSeq === seq + objects.length + 1) {
        throw new QuorateError('BACKUP_CORRUPT', `object ${missingSeq} of ${coordinatorFolder}/log is missing`, {
          hint: 'Nothing but Quorate may delete objects there. To begin again from the backups, see docs/bucket.md.',
        });
      }
      missingSeq = seq + objects.length + 1;
    }
  }

  #apply(objects: readonly LogObject[]): void {
    const { state, runtime } = this.#options;
    for (const { writer, commits } of objects) {
      for (const changes of commits) {
        state.apply(changes);
      }
      this.#end = { seq: (this.#end?.seq ?? 0) + 1, writer };
      if (writer !== this.#writer) {
        this.otherWriterSeenAtMs = runtime.clock.monotonicMs();
      }
    }
  }

  /** Each node counts from the last checkpoint that it has read or written, so one that is killed meanwhile leaves no gap. */
  #writeCheckpointIfDue(): void {
    const { log, state } = this.#options;
    const end = this.#end as LogEnd;
    if (this.#isWritingCheckpoint || end.seq < this.#checkpointSeq + checkpointInterval) {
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

  #onCheckpoint(seq: number): void {
    this.#checkpointSeq = seq;
    if (seq > 0) {
      this.#options.schedule.within(deletionDelayMs, () => this.#prune(seq), 'prune');
    }
  }

  #prune(seq: number): void {
    this.#options.log.deleteBefore(seq).catch((error: unknown) => this.#warn(error, 'cannot delete old commits'));
    if (this.#checkpointSeq > seq) {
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

  #now(): Moment {
    const { clock } = this.#options.runtime;
    return { monotonicMs: clock.monotonicMs(), wallMs: clock.nowMs() };
  }
}
