/**
 * Limits and prioritizes the elections that one node runs. Each replicated database has a group that elects its own primary, so the failure
 * of one node can cause hundreds of elections at once.
 */
import type { Runtime } from '../runtime/interface.ts';

/**
 * Why an election should run, most urgent first.
 * - `peer`: a candidate on another node waits for this one, which may be the better candidate.
 * - `client`: a request waits for a primary.
 * - `background`: the database is open, but nothing waits for it.
 */
export const electionPriorities = ['peer', 'client', 'background'] as const;
export type ElectionPriority = (typeof electionPriorities)[number];

/** How many elections of a node run at the same time. */
export interface ElectionLimits {
  /**
   * An election starts only while fewer than this many are running. Each priority has slots that the lower ones cannot use; otherwise, two
   * nodes whose candidates all wait for the other node would deadlock.
   */
  readonly maxRunning: Readonly<Record<ElectionPriority, number>>;
  /**
   * For this many milliseconds after a job for a client has ended, background jobs start only while no other job runs, because the replicas
   * of the client's group still have to connect.
   */
  readonly clientHeadStartMs: number;
}

const defaultLimits: ElectionLimits = { maxRunning: { peer: 20, client: 12, background: 4 }, clientHeadStartMs: 500 };

/**
 * An election in a bucket mostly waits for round trips, and concurrent ones share their commits. Clients get no head start: a synchronous
 * program asks for one database after the other, so all elections would run one at a time.
 */
export const bucketElectionLimits: ElectionLimits = {
  maxRunning: { peer: 32, client: 24, background: 16 },
  clientHeadStartMs: 0,
};

/** Minimum and maximum milliseconds until a refused election is retried. */
const retryDelayMs = { min: 200, max: 10_000 } as const;

/** Milliseconds between two retries of a priority, over all groups. This bounds the work of a node that cannot win any election. */
const retrySpacingMs: Readonly<Record<ElectionPriority, number>> = { peer: 20, client: 5, background: 20 };

/** The election of one group, or another change of its primary in the coordinator. It must not throw. */
export type ElectionJob = (priority: ElectionPriority) => Promise<void>;

/**
 * Runs the elections of a node a few at a time. When a node with hundreds of primaries fails, elections that all ran at once would delay
 * each other beyond their time limits, and the renewals of leases with them. Each group has at most one job here.
 */
export class ElectionQueue {
  readonly #runtime: Pick<Runtime, 'clock' | 'random'>;
  readonly #limits: ElectionLimits;
  /** The values are the ranks of the jobs. */
  readonly #waitingJobs: Readonly<Record<ElectionPriority, Map<ElectionJob, number>>> = {
    peer: new Map(),
    client: new Map(),
    background: new Map(),
  };
  readonly #runningJobs = new Set<ElectionJob>();
  #clientJobEndedAtMs = -Infinity;
  /** The time of the latest retry that was planned, by the monotonic clock. */
  readonly #lastRetryAtMs: Record<ElectionPriority, number> = {
    peer: -Infinity,
    client: -Infinity,
    background: -Infinity,
  };

  constructor(runtime: Pick<Runtime, 'clock' | 'random'>, limits = defaultLimits) {
    this.#runtime = runtime;
    this.#limits = limits;
  }

  /**
   * Queues a job, or raises its priority. A job that is running runs again afterwards.
   * @param rank within a priority, the job with the highest rank starts first; among equals, the one that has waited longest
   */
  add(job: ElectionJob, priority: ElectionPriority, rank = 0): void {
    this.#waitingJobs[priority].set(job, rank);
    this.#startNext();
  }

  /** Removes a job that has not started. */
  delete(job: ElectionJob): void {
    for (const priority of electionPriorities) {
      this.#waitingJobs[priority].delete(job);
    }
  }

  /** Plans the retry of a refused election. Returns its time by the monotonic clock. */
  planRetry(priority: ElectionPriority): number {
    const { clock, random } = this.#runtime;
    const nowMs = clock.monotonicMs();
    const spacedMs = Math.max(nowMs + retryDelayMs.min, this.#lastRetryAtMs[priority] + retrySpacingMs[priority]);
    this.#lastRetryAtMs[priority] = Math.min(spacedMs, nowMs + retryDelayMs.max);
    return this.#lastRetryAtMs[priority] + (random.next() * retryDelayMs.min) / 2;
  }

  #concurrencyLimitOf(priority: ElectionPriority): number {
    const { maxRunning, clientHeadStartMs } = this.#limits;
    const hasHeadStart = this.#runtime.clock.monotonicMs() < this.#clientJobEndedAtMs + clientHeadStartMs;
    return priority === 'background' && hasHeadStart ? 1 : maxRunning[priority];
  }

  #startNext(): void {
    for (const priority of electionPriorities) {
      while (this.#runningJobs.size < this.#concurrencyLimitOf(priority)) {
        const job = this.#firstWaiting(priority);
        if (job === undefined) {
          break;
        }
        this.delete(job);
        this.#runningJobs.add(job);
        void this.#run(job, priority);
      }
    }
  }

  #firstWaiting(priority: ElectionPriority): ElectionJob | undefined {
    let first: { readonly job: ElectionJob; readonly rank: number } | undefined;
    for (const [job, rank] of this.#waitingJobs[priority]) {
      if (!this.#runningJobs.has(job) && (first === undefined || rank > first.rank)) {
        first = { job, rank };
      }
    }
    return first?.job;
  }

  async #run(job: ElectionJob, priority: ElectionPriority): Promise<void> {
    try {
      await job(priority);
    } finally {
      this.#runningJobs.delete(job);
      if (priority === 'client') {
        this.#clientJobEndedAtMs = this.#runtime.clock.monotonicMs();
      }
      this.#startNext();
    }
  }
}
