/** Batches the heartbeats with which primaries renew their role in the coordinator. */
import { type Runtime, Schedule } from '../../runtime/interface.ts';
import {
  type CommitAnswer,
  type Coordinator,
  type CoordinatorChange,
  type CoordinatorCondition,
  maxCommitOperations,
} from '../coordinator.ts';

/** How long a heartbeat waits for those of other groups, in milliseconds. Groups that have shared a commit then stay in phase. */
const batchWindowMs = 50;

interface Heartbeat {
  /** Holds while this node is still the primary of the group. */
  readonly condition: CoordinatorCondition;
  readonly change: CoordinatorChange;
  readonly resolve: (answer: CommitAnswer) => void;
  readonly reject: (error: unknown) => void;
}

/** Sends the heartbeats of a node's groups that have no node lease in one commit, because each commit costs the coordinator an fsync. */
export class HeartbeatBatch implements Disposable {
  readonly #coordinator: Pick<Coordinator, 'commit'>;
  readonly #schedule: Schedule;
  #pendingHeartbeats: Heartbeat[] = [];

  constructor(coordinator: Pick<Coordinator, 'commit'>, { timers }: Pick<Runtime, 'timers'>) {
    this.#coordinator = coordinator;
    this.#schedule = new Schedule(timers);
  }

  /** The answer is the same as for a commit of this heartbeat alone. */
  add(condition: CoordinatorCondition, change: CoordinatorChange): Promise<CommitAnswer> {
    return new Promise((resolve, reject) => {
      this.#pendingHeartbeats.push({ condition, change, resolve, reject });
      if (this.#pendingHeartbeats.length === maxCommitOperations) {
        this.flush();
      } else {
        // `within` keeps a timer that is already set, so the window counts from the first heartbeat of a batch.
        this.#schedule.within(batchWindowMs, () => this.flush());
      }
    });
  }

  /** Sends the waiting heartbeats at once. */
  flush(): void {
    const heartbeats = this.#pendingHeartbeats;
    this.#pendingHeartbeats = [];
    if (heartbeats.length > 0) {
      this.#commit(heartbeats).catch((error: unknown) => {
        for (const { reject } of heartbeats) {
          reject(error);
        }
      });
    }
  }

  async #commit(heartbeats: readonly Heartbeat[]): Promise<void> {
    const conditions = heartbeats.map(({ condition }) => condition);
    const changes = heartbeats.map(({ change }) => change);
    const answer = await this.#coordinator.commit(conditions, changes);
    const mustResendSingly = !answer.done && heartbeats.length > 1;
    // A refused batch means that this node has lost at least one group. Each heartbeat is then sent alone, so that the others succeed.
    for (const { condition, change, resolve } of heartbeats) {
      resolve(mustResendSingly ? await this.#coordinator.commit([condition], [change]) : answer);
    }
  }

  /** Sends no more heartbeats. */
  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
    this.flush();
  }
}
