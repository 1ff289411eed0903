/**
 * Takes nodes that have lost their lease out of all groups, also idle ones. An idle group that kept a lost voter could not be restored on a
 * new machine, although the bucket has all of its writes. Only a primary removes a member, so each such database is opened once.
 * The primary of `systemdb` does this for deleted groups, which would wait forever for a node whose disk is gone.
 */
import {
  beatsPrefix,
  epochsPrefix,
  type GroupMember,
  mayLeadFromBucket,
  nodesPrefix,
} from '../../../cluster/interface.ts';
import { asQuorateError } from '../../../errors/interface.ts';
import { holdsInTime, mapConcurrently, Schedule } from '../../../runtime/interface.ts';
import { systemDatabaseName } from '../../basics/settings/database-names.ts';
import type { BucketContext } from './bucket-context.ts';
import type { MemberUpkeep } from './member-upkeep.ts';
import { findDeleted } from './missed-deletions.ts';

/** Number of idle databases that are open for this at the same time. */
const maxConcurrentGroups = 4;

/** How long one group may take before the next one gets its turn, and how often it is checked, in milliseconds. */
const groupPolling = { limitMs: 10_000, tickMs: 50 } as const;

/**
 * Number of leases for which idle groups keep an absent member, if a new machine could restore them as they are. Opening them at once would
 * delay the elections and the requests that a failover has left waiting.
 */
const idleGroupDelayLeases = 10;

/** Milliseconds until the next pass, if groups with absent members are left. */
const retryMs = 2_000;

/** Number of former nodes whose entries stay in the coordinator. Each deployment on a new disk leaves one. */
const maxFormerNodes = 20;

/** See the top of this file. */
export class AbsentNodes implements Disposable {
  readonly #context: BucketContext;
  readonly #upkeep: MemberUpkeep;
  readonly #schedule: Schedule;
  #isRunning = false;
  #isDue = false;
  /** Since when some group has had an absent member, by the monotonic clock. */
  #affectedSinceMs: number | undefined;

  constructor(context: BucketContext, upkeep: MemberUpkeep) {
    this.#context = context;
    this.#upkeep = upkeep;
    this.#schedule = new Schedule(context.runtime.timers);
  }

  /** Call this when the lease of a node has changed. */
  checkSoon(): void {
    this.#isDue = true;
    this.#schedule.after(0, () => this.#startPass());
  }

  #startPass(): void {
    const { databases, runtime } = this.#context;
    const affected = this.#affectedGroups();
    this.#affectedSinceMs = affected.length === 0 ? undefined : (this.#affectedSinceMs ?? runtime.clock.monotonicMs());
    // Writes wait in the open databases, which need no turn.
    for (const name of affected.filter((one) => databases.find(one)?.openDatabase !== undefined)) {
      this.#upkeep.run(name);
    }
    if (!this.#isRunning) {
      this.#isRunning = true;
      this.#isDue = false;
      void this.#pass()
        .catch((error: unknown) => {
          runtime.logger.debug({ error: asQuorateError(error).message }, 'could not remove absent nodes');
        })
        .then(() => this.#onPassEnded());
    }
  }

  #onPassEnded(): void {
    this.#isRunning = false;
    if (this.#affectedGroups().length === 0) {
      this.#affectedSinceMs = undefined;
    }
    if (this.#isDue || this.#affectedGroups().length > 0) {
      this.#schedule.within(retryMs, () => this.#startPass());
    }
  }

  async #pass(): Promise<void> {
    const dueGroups = () => this.#affectedGroups().filter((name) => !this.#mayWait(name));
    await mapConcurrently(dueGroups(), maxConcurrentGroups, (name) => this.#cleanGroup(name));
    if (this.#context.memberships.get(systemDatabaseName)?.isLeading && dueGroups().length === 0) {
      if (this.#affectedGroups().length === 0) {
        await this.#deleteFormerNodes();
      }
      await this.#cleanDeletedGroups();
    }
  }

  #mayWait(name: string): boolean {
    const { coordination, databases, runtime } = this.#context;
    const { config } = coordination.map.group(name);
    if (config === undefined || !mayLeadFromBucket(config) || databases.find(name)?.openDatabase !== undefined) {
      return false;
    }
    const nowMs = runtime.clock.monotonicMs();
    return nowMs - (this.#affectedSinceMs ?? nowMs) < idleGroupDelayLeases * config.failover.leaseMs;
  }

  /** A node that returns must still learn of the deletion, so a group without a deletion record waits for a later pass. */
  async #cleanDeletedGroups(): Promise<void> {
    const { coordination, backups } = this.#context;
    const isAbsent = (member: GroupMember) => this.#upkeep.isAbsent(member);
    const waiting = coordination.map
      .databaseNames()
      .flatMap((name) => coordination.map.group(name).config ?? [])
      .filter(({ deleted, members }) => deleted && members.some(isAbsent));
    await mapConcurrently(await findDeleted(backups, waiting), maxConcurrentGroups, ({ database }) =>
      coordination.storeOf(database).removeFromDeletedGroup(isAbsent),
    );
  }

  #affectedGroups(): string[] {
    return [...this.#context.memberships.keys()].filter((name) => this.#hasAbsentMember(name));
  }

  #hasAbsentMember(name: string): boolean {
    const { config } = this.#context.coordination.map.group(name);
    return config !== undefined && !config.deleted && config.members.some((member) => this.#upkeep.isAbsent(member));
  }

  async #cleanGroup(name: string): Promise<void> {
    const { databases, memberships, runtime } = this.#context;
    const managed = databases.find(name);
    const isClean = () => {
      this.#upkeep.run(name);
      return this.#schedule.hasEnded || !this.#hasAbsentMember(name);
    };
    // If another node leads the group, that one removes the member.
    const isLedElsewhere = memberships.get(name)?.primary?.isSelf === false;
    if (managed !== undefined && !isLedElsewhere && !isClean()) {
      await managed.use(() => holdsInTime(runtime, groupPolling, isClean)).catch(() => {});
    }
  }

  async #deleteFormerNodes(): Promise<void> {
    const { coordinator } = this.#context;
    const { entries } = await coordinator.list(epochsPrefix);
    const leases = entries.map(({ key, changedRevision }) => {
      const name = key.slice(epochsPrefix.length);
      return { name, nodeId: name.slice(0, name.lastIndexOf('/')), changedRevision };
    });
    const former = leases.filter((lease) => this.#upkeep.isAbsent(lease));
    const oldest = former.toSorted((a, b) => b.changedRevision - a.changedRevision).slice(maxFormerNodes);
    for (const { name, nodeId, changedRevision } of oldest) {
      const keys = [epochsPrefix + name, beatsPrefix + name, nodesPrefix + nodeId];
      await coordinator.commit(
        [{ key: epochsPrefix + name, changedRevision }],
        keys.map((key) => ({ key, value: undefined })),
      );
    }
  }

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
  }
}
