/**
 * Asks other nodes to open the databases of which this one is primary. A node that returns lacks all of them at once, and the calls share
 * a connection with votes and lease confirmations. So each node gets only a few calls at a time, however many databases it lacks.
 */
import type { GroupMember } from '../../../cluster/interface.ts';
import { Schedule, type Timers } from '../../../runtime/interface.ts';

/** Maximum number of concurrent calls to one node. */
export const maxWakeCalls = 4;

/** Milliseconds between the end of a call and the start of the one that takes its place. */
export const wakePauseMs = 100;

interface MemberWakerOptions {
  readonly timers: Timers;
  /** Whether a member runs, but is not connected to this primary. */
  readonly isMissing: (member: GroupMember, database: string) => boolean;
  /** Makes a member open a database. The call must have a time limit. */
  readonly wake: (member: GroupMember, database: string) => Promise<unknown>;
}

interface NodeQueue {
  /** The member in each database that waits for a call, the oldest first. It has at most one entry for each open database. */
  readonly waiting: Map<string, GroupMember>;
  /** The databases whose calls run, or have just ended. */
  readonly called: Set<string>;
}

/** See the top of this file. */
export class MemberWaker implements Disposable {
  readonly #options: MemberWakerOptions;
  readonly #schedule: Schedule;
  /** By node id. A node has a queue only while it gets calls. */
  readonly #queues = new Map<string, NodeQueue>();

  constructor(options: MemberWakerOptions) {
    this.#options = options;
    this.#schedule = new Schedule(options.timers);
  }

  /** Wakes a member in its turn, if it is missing now and then. A repeated request keeps the place of the first. */
  request(member: GroupMember, database: string): void {
    if (this.#schedule.hasEnded || !this.#options.isMissing(member, database)) {
      return;
    }
    const queue = this.#queues.get(member.nodeId) ?? { waiting: new Map(), called: new Set() };
    this.#queues.set(member.nodeId, queue);
    if (!queue.called.has(database)) {
      queue.waiting.set(database, member);
      this.#startCalls(member.nodeId, queue);
    }
  }

  /** Drops the requests for a database. */
  forget(database: string): void {
    for (const { waiting } of this.#queues.values()) {
      waiting.delete(database);
    }
  }

  #startCalls(nodeId: string, queue: NodeQueue): void {
    for (const [database, member] of queue.waiting) {
      if (queue.called.size >= maxWakeCalls) {
        return;
      }
      queue.waiting.delete(database);
      if (this.#options.isMissing(member, database)) {
        void this.#call(member, database, queue);
      }
    }
    if (queue.called.size === 0) {
      this.#queues.delete(nodeId);
    }
  }

  async #call(member: GroupMember, database: string, queue: NodeQueue): Promise<void> {
    queue.called.add(database);
    // The next check of the group repeats a call that has failed.
    await this.#options.wake(member, database).catch(() => {});
    const startNext = () => {
      queue.called.delete(database);
      this.#startCalls(member.nodeId, queue);
    };
    this.#schedule.after(wakePauseMs, startNext, `${member.nodeId} ${database}`);
  }

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
  }
}
