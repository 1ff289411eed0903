/**
 * The companion: a small process beside a node, which knows what no other machine can know about it.
 *
 * To other nodes, a crash, a partition and a busy event loop all look like missing beats. One lease is then too long for the first, and too
 * short for the last. The companion tells them apart:
 * - When the node's process has exited, it ends that process's epochs at once. A lease protects only what its holder might still do (I5).
 * - While the node runs but its beats are late, it sends them instead. A beat can only delay an election, so this is always safe. It stops
 *   for a node that is suspended, or whose event loop has hung for `hangLimitLeases`.
 *
 * Nothing depends on it: without a companion, a lease expires as usual.
 */
import { type Runtime, Schedule } from '../../runtime/interface.ts';
import type { CompanionBeat, LeaseNotice } from '../leases/companion-link.ts';
import type { NodeStore } from '../leases/node-store.ts';
import { renewalsPerLease } from '../leases/term-lease.ts';

export interface CompanionOptions {
  readonly store: NodeStore;
  /** Its monotonic clock is that of the node. */
  readonly runtime: Pick<Runtime, 'clock' | 'timers'>;
  /** Whether a signal or a debugger has stopped the node's process. */
  readonly isNodeSuspended: () => boolean;
  readonly onBeat: (beat: CompanionBeat) => void;
}

/** A node whose event loop has not run for this many leases counts as hung. */
const hangLimitLeases = 10;

/** A renewal is late after this share of a lease. */
const lateShare = 0.4;

/** Milliseconds between two beats that only keep the connections open. Under load, it takes too long to open one. */
const keepAliveMs = 60_000;

const endAttempts = { count: 3, pauseMs: 50 } as const;

/** See the top of this file. */
export class Companion {
  readonly #options: CompanionOptions;
  readonly #schedule: Schedule;
  /** The last notice about each lease, by its duration. */
  readonly #notices = new Map<number, LeaseNotice>();

  constructor(options: CompanionOptions) {
    this.#options = options;
    this.#schedule = new Schedule(options.runtime.timers);
  }

  get #nowMs(): number {
    return this.#options.runtime.clock.monotonicMs();
  }

  onNotice(notice: LeaseNotice): void {
    const isNew = !this.#notices.has(notice.leaseMs);
    this.#notices.set(notice.leaseMs, notice);
    if (isNew) {
      void this.#watch(notice.leaseMs);
    }
  }

  async #watch(leaseMs: number): Promise<void> {
    let last: CompanionBeat | undefined;
    for (let dueMs = 0; await this.#schedule.pause(Math.max(1, dueMs - this.#nowMs));) {
      const notice = this.#notices.get(leaseMs) as LeaseNotice;
      const lateAtMs = notice.renewedAtMs + lateShare * leaseMs;
      dueMs = Math.min(lateAtMs, (last?.sentAtMs ?? -Infinity) + keepAliveMs);
      if (dueMs <= this.#nowMs) {
        dueMs = this.#nowMs + leaseMs / renewalsPerLease;
        last = await this.#beat(notice, last?.epoch === notice.epoch ? last : undefined).catch(() => last);
      }
    }
  }

  /** Sends a beat if the node deserves one. Returns the last beat of the companion in this epoch. */
  async #beat(notice: LeaseNotice, last: CompanionBeat | undefined): Promise<CompanionBeat | undefined> {
    const { store, isNodeSuspended, onBeat } = this.#options;
    const { leaseMs, epoch, incarnation, renewedAtMs } = notice;
    const sentAtMs = this.#nowMs;
    const isHung = sentAtMs - notice.atMs > hangLimitLeases * leaseMs;
    if (epoch === undefined || isHung || isNodeSuspended()) {
      return last;
    }
    const lastRevision = Math.max(notice.beatRevision, last?.revision ?? 0);
    const lastSentAtMs = last?.sentAtMs ?? -Infinity;
    const wasSilent = sentAtMs - Math.max(renewedAtMs, lastSentAtMs) > leaseMs;
    // The read is needed after a silence, for the reason that `NodeLease` gives. It also has a connection to keep open.
    const readsFirst = wasSilent || sentAtMs - lastSentAtMs >= keepAliveMs;
    const isHeld = !readsFirst || (await store.isHeldBy(notice, incarnation));
    const revision = isHeld ? await store.beat(notice, epoch, 0) : undefined;
    const beat = { leaseMs, epoch, sentAtMs, lastRevision, revision };
    onBeat(beat);
    return beat;
  }

  /** Call this only when no thread of the node's process runs any more. If the coordinator does not answer, the leases expire. */
  async endEpochs(): Promise<void> {
    this.#schedule[Symbol.dispose]();
    await Promise.all([...this.#notices.values()].map((notice) => this.#endEpoch(notice)));
  }

  async #endEpoch(notice: LeaseNotice): Promise<void> {
    const { store, runtime } = this.#options;
    for (let attempt = 0; attempt < endAttempts.count; attempt += 1) {
      try {
        return await store.endEpochOf(notice, notice.incarnation);
      } catch {
        await runtime.timers.sleep(endAttempts.pauseMs);
      }
    }
  }
}
