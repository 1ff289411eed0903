/**
 * Deletes the backup of a database one retention period after a user has deleted the database. No other backup expires: after an accidental
 * start with an empty folder, the one that nobody continues is the only real copy.
 *
 * The deletion is recorded beside the backup, so any node that uses that location completes it. Each step can be repeated.
 */
import * as v from 'valibot';
import {
  type BackupId,
  BackupReader,
  type Deletion,
  DeletionRecords,
  deletionSchema,
  neverMs,
} from '../../../backup/interface.ts';
import type { GroupStore } from '../../../cluster/interface.ts';
import { asQuorateError } from '../../../errors/interface.ts';
import { answerInTime, OptionalFile, Schedule } from '../../../runtime/interface.ts';
import { hexDatabaseId } from '../../basics/group-config/group-changes.ts';
import { type NodeBackups, parseBackupSetting } from '../backup/node-backups.ts';
import type { DatabaseCatalog } from '../databases/database-catalog.ts';
import type { ManagedDatabase } from '../databases/managed-database.ts';
import { type BackupUse, backupUse, type NameHolders } from './backup-use.ts';

/** Milliseconds until the first round and between later ones, unless the retention is shorter. */
const roundDelayMs = { first: 60_000, later: 3_600_000 } as const;

/** How long the deletion of a database waits for its records, in milliseconds. */
const recordTimeoutMs = 3_000;

/** Differences between clocks are rounded down to this many milliseconds, so that a repeated record has the same key. */
const clockStepMs = 3_600_000;

/** Maximum length of each list in `stateSchema`. The backups of the oldest entries beyond it are kept. */
const maxRemembered = 10_000;

const unsentSchema = v.object({
  target: v.string(),
  deletion: deletionSchema,
  /** The record of a replica is only for a backup that no primary has written. */
  isOfReplica: v.optional(v.boolean()),
  /** Set for a target that the database had left. Without a record, its departure would refuse every start without data. */
  isLeftBehind: v.optional(v.boolean()),
});

const stateSchema = v.object({
  /** Records that their targets may lack. */
  unsent: v.array(unsentSchema),
  /** Targets with records of this node. Those of single databases would otherwise be forgotten with them. */
  targets: v.array(v.string()),
});

type State = v.InferOutput<typeof stateSchema>;

/** The backup of a database that is about to be deleted. */
interface OwnBackup {
  /** Empty for a replica, and if it is unknown. */
  readonly databaseId: string;
  readonly targets: readonly string[];
  /** The targets of the node that the database has left for others, or for none. */
  readonly leftTargets?: readonly string[];
  /** Call this after the deletion, because writes go on until then. */
  readonly readEnd?: () => Deletion['end'];
}

interface ClusterNames {
  storeOf(database: string): GroupStore;
  holdersOf(database: string): Omit<NameHolders, 'copy'>;
}

interface BackupExpiryOptions {
  readonly backups: NodeBackups;
  readonly databases: DatabaseCatalog;
  /** Undefined without a coordinator. */
  readonly groups: () => ClusterNames | undefined;
  readonly statePath: string;
}

/** See the top of this file. */
export class BackupExpiry implements Disposable {
  readonly #options: BackupExpiryOptions;
  readonly #schedule: Schedule;
  readonly #file: OptionalFile<State>;
  #state: State = { unsent: [], targets: [] };
  #isStarted = false;

  constructor(options: BackupExpiryOptions) {
    const { runtime } = options.backups;
    const parse = (value: unknown) => v.parse(stateSchema, value);
    this.#options = options;
    this.#schedule = new Schedule(runtime.timers);
    this.#file = new OptionalFile({ runtime, path: options.statePath, subject: 'the deleted databases', parse });
    this.#state = this.#file.read() ?? this.#state;
  }

  /** Call this when the node knows its databases. */
  start(): void {
    const { defaultTargets, retentionClock } = this.#options.backups;
    if (defaultTargets.length > 0) {
      // A short run may upload nothing, and still lets the backups age.
      retentionClock.observe();
    }
    this.#isStarted = true;
    this.#scheduleRound(roundDelayMs.first);
  }

  /**
   * Runs a user's deletion of a database, and records it if it succeeds. Deleting a replica leaves the backup of its original alone.
   * @param options.isOfUpstream whether the replica goes because its original was deleted
   */
  async recordDeletion<Result>(
    database: string,
    run: () => Promise<Result>,
    { isOfUpstream = false } = {},
  ): Promise<Result> {
    const { runtime, retentionMs, retentionClock } = this.#options.backups;
    const { databaseId, targets, leftTargets = [], readEnd } = await this.#backupOf(database, { isOfUpstream });
    const result = await run();
    if (databaseId !== '' && targets.length + leftTargets.length > 0) {
      retentionClock.observe();
      const deletedAtMs = Math.ceil(runtime.clock.nowMs());
      const expiresAtMs = Math.ceil(deletedAtMs + retentionMs);
      const deletion = { database, databaseId, deletedAtMs, expiresAtMs, end: readEnd?.() };
      const records = [
        ...targets.map((target) => ({ target, deletion, isOfReplica: isOfUpstream })),
        ...leftTargets.map((target) => ({
          target,
          deletion: { ...deletion, expiresAtMs: neverMs },
          isLeftBehind: true,
        })),
      ];
      this.#save({ unsent: [...this.#state.unsent, ...records] });
      const sending = Promise.all(records.map((record) => this.#send(record)));
      await answerInTime(runtime.timers, recordTimeoutMs, 'recording the deletion', sending).catch((error: unknown) =>
        this.#warn(error, { database }),
      );
    }
    return result;
  }

  async #backupOf(database: string, { isOfUpstream }: { readonly isOfUpstream: boolean }): Promise<OwnBackup> {
    const { databases, backups, groups } = this.#options;
    const copy = databases.find(database);
    if (copy !== undefined && !copy.specification.isInGroup) {
      const leftTargets = backups.defaultTargets.filter((target) => !copy.backup.targets.includes(target));
      return copy.specification.isOriginal || isOfUpstream
        ? { ...backupOfSingleCopy(copy), leftTargets }
        : { databaseId: '', targets: [] };
    }
    // The copy and the map may still have the id from before a restore.
    const group = (await groups()?.storeOf(database).read())?.config;
    const own = copy?.settings?.backupTo ?? parseBackupSetting(group?.backupTo ?? 'default') ?? [];
    return { databaseId: group?.databaseId ?? '', targets: [...new Set([...own, ...backups.defaultTargets])] };
  }

  /** Whether a database uses a backup, according to the map. */
  knownUseOf(backup: BackupId & { readonly isDeleted: boolean }): BackupUse {
    const { databases, groups } = this.#options;
    const holders = groups()?.holdersOf(backup.database) ?? { group: undefined, mayBeElsewhere: false };
    return this.#isStarted ? backupUse(backup, { ...holders, copy: databases.find(backup.database) }) : 'unknown';
  }

  /** The same according to the coordinator. @throws QuorateError COORDINATOR_UNAVAILABLE */
  async readUseOf(backup: BackupId & { readonly isDeleted: boolean }): Promise<BackupUse> {
    await this.#options.groups()?.storeOf(backup.database).read();
    return this.knownUseOf(backup);
  }

  /** Whether a target has a coordinator that this node does not use, so that it cannot know which backups there are needed. */
  async #isForeign(target: string): Promise<boolean> {
    try {
      await this.#options.backups.guard.admit(target, this.#schedule.signal);
      return false;
    } catch (error) {
      if (asQuorateError(error).code !== 'BACKUP_CONFLICT') {
        throw error;
      }
      return true;
    }
  }

  /** A replica may share the location of its primary, which records the deletion itself, with its own retention. */
  async #isLeftToPrimary({ target, deletion, isOfReplica }: State['unsent'][number]): Promise<boolean> {
    if (isOfReplica !== true) {
      return false;
    }
    const { targetStores, seal } = this.#options.backups;
    const options = { ...seal, databaseId: deletion.databaseId, signal: this.#schedule.signal };
    return !(await BackupReader.open(await targetStores.open(target), deletion.database, options)).isOfReplica;
  }

  async #send(record: State['unsent'][number]): Promise<void> {
    const { targetStores, seal } = this.#options.backups;
    if (!(await this.#isForeign(record.target)) && !(await this.#isLeftToPrimary(record))) {
      const store = await targetStores.open(record.target);
      const records = new DeletionRecords(store, seal, this.#schedule.signal);
      const { deletion, isLeftBehind } = record;
      await (isLeftBehind
        ? records.addWithoutExpiry(deletion, deletion.deletedAtMs, { needsDeparture: true })
        : records.add(byClockOfStore(deletion, store.clockMs)));
    }
    const { unsent, targets } = this.#state;
    this.#save({ unsent: unsent.filter((one) => one !== record), targets: [...new Set([...targets, record.target])] });
  }

  #save(change: Partial<State>): void {
    const { unsent, targets } = { ...this.#state, ...change };
    this.#state = { unsent: unsent.slice(-maxRemembered), targets: targets.slice(-maxRemembered) };
    if (!this.#schedule.hasEnded) {
      this.#file.write(this.#state);
    }
  }

  #scheduleRound(delayMs: number): void {
    this.#schedule.after(Math.min(delayMs, this.#options.backups.retentionMs), () => void this.#runRound());
  }

  async #runRound(): Promise<void> {
    const { backups, databases } = this.#options;
    const targets = new Set([
      ...backups.defaultTargets,
      ...this.#state.targets,
      ...this.#state.unsent.map(({ target }) => target),
      ...databases.active.list().flatMap(({ openDatabase }) => openDatabase?.settings.backupTo ?? []),
    ]);
    for (const target of targets) {
      if (!this.#schedule.hasEnded) {
        await this.#visit(target).catch((error: unknown) => this.#warn(error, { target }));
      }
    }
    this.#scheduleRound(roundDelayMs.later);
  }

  /** @throws the first error of a record, after trying the others */
  async #visit(target: string): Promise<void> {
    const { targetStores, seal, retentionClock, retentionMs } = this.#options.backups;
    retentionClock.observe();
    for (const record of this.#state.unsent.filter((one) => one.target === target)) {
      await this.#send(record);
    }
    const store = await targetStores.open(target);
    const records = new DeletionRecords(store, seal, this.#schedule.signal);
    const before = this.#state;
    const deletions = await records.list();
    if (deletions.length === 0 && this.#state === before && before.targets.includes(target)) {
      this.#save({ targets: before.targets.filter((one) => one !== target) });
    }
    if (deletions.length === 0 || (await this.#isForeign(target))) {
      return;
    }
    let failure: unknown;
    for (const deletion of deletions) {
      const { deletedAtMs, expiresAtMs } = deletion;
      const isDue =
        deletedAtMs <= retentionClock.cutoffMs(Math.max(expiresAtMs - deletedAtMs, retentionMs), store.clockMs);
      if (!this.#schedule.hasEnded && (isDue || this.knownUseOf({ ...deletion, isDeleted: true }) === 'used')) {
        await this.#settle(records, deletion, { isDue }).catch((error: unknown) => {
          failure ??= error;
        });
      }
    }
    if (failure !== undefined) {
      throw failure;
    }
  }

  /** Deletes a backup that is due, or only the record if its database lives on. */
  async #settle(records: DeletionRecords, deletion: Deletion, { isDue }: { readonly isDue: boolean }): Promise<void> {
    const use = await this.readUseOf({ ...deletion, isDeleted: true });
    if (use === 'unknown' || (use === 'unused' && !isDue)) {
      return;
    }
    if (use === 'unused' && (await records.isFinal(deletion))) {
      await records.eraseBackup(deletion);
      this.#options.backups.runtime.logger.info({ ...deletion }, 'the backup of a deleted database has expired');
    }
    await records.remove(deletion);
  }

  #warn(thrown: unknown, subject: Readonly<Record<string, string>>): void {
    const { code, message: error, hint } = asQuorateError(thrown);
    if (!this.#schedule.hasEnded) {
      const message = 'the backups of deleted databases cannot expire now; trying again within an hour';
      this.#options.backups.runtime.logger.warn({ ...subject, code, error, hint }, message);
    }
  }

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
  }
}

/** Postpones the expiry if the clock of this node is far behind that of the store, by which other nodes judge the record. */
function byClockOfStore(deletion: Deletion, storeClockMs = 0): Deletion {
  const behindMs = Math.floor((storeClockMs - deletion.deletedAtMs) / clockStepMs) * clockStepMs;
  return behindMs > 0 ? { ...deletion, expiresAtMs: deletion.expiresAtMs + behindMs } : deletion;
}

/** Other servers may have a database with the same id. A backup to which this copy does not upload may be theirs. */
function backupOfSingleCopy(copy: ManagedDatabase): OwnBackup {
  const { backup, openDatabase, idleSummary, settings } = copy;
  const isInConflict = (target: string) => backup.uploadersByTarget.get(target)?.status().state === 'conflict';
  return {
    databaseId: hexDatabaseId(copy),
    targets: backup.targets.filter((target) => !isInConflict(target)),
    readEnd: () => ({
      term: Math.max(settings?.term ?? 0, (openDatabase?.positions() ?? idleSummary?.positions)?.term ?? 0),
      txId: openDatabase?.positions().commit ?? idleSummary?.shown.txId ?? 0,
    }),
  };
}
