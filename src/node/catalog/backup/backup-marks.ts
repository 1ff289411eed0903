/** Tells the backups of a database outside a group when a node without data must no longer restore them by itself. */
import path from 'node:path';
import * as v from 'valibot';
import { type BackupAccess, markAsDemoted, recordDeparture } from '../../../backup/interface.ts';
import type { Database } from '../../../database/interface.ts';
import { asQuorateError, QuorateError } from '../../../errors/interface.ts';
import { holdsInTime, OptionalFile } from '../../../runtime/interface.ts';
import type { BackupTasks } from './backup-tasks.ts';
import type { NodeBackups } from './node-backups.ts';

/** How long a change of settings waits for its marks, and how often it checks, in milliseconds. The store that is left may be gone. */
const markPolling = { limitMs: 5_000, tickMs: 10 } as const;

/** The content of `owed-demotion.json` in the folder of a database: the term of `markAsDemoted`, or nothing once the marks are stored. */
const owedDemotionSchema = v.object({ term: v.optional(v.number()) });

interface BackupMarksOptions {
  readonly node: NodeBackups;
  readonly accessBackup: (database: Database, target: string, signal: AbortSignal) => Promise<BackupAccess>;
  /** Lets the uploaders of this node read their backups again. Never fails. */
  readonly reloadUploaders: () => Promise<void>;
}

/** What a backup must be told. It is replaced as a whole, so that a task notices a change during its requests. */
interface OwedDeparture {
  /** Undefined if the database has returned. */
  readonly movedTo: readonly string[] | undefined;
}

/** It outlives the open database, which saves requests at each opening. */
export class BackupMarks {
  readonly #options: BackupMarksOptions;
  readonly #owedDepartures = new Map<string, OwedDeparture>();
  #movedTo: readonly string[] | undefined;
  /** By target: the last term in which the database was the primary. */
  readonly #owedDemotions = new Map<string, number>();
  #role: Database['settings']['role'] | undefined;

  constructor(options: BackupMarksOptions) {
    this.#options = options;
  }

  /** Whether a backup still lacks a mark. */
  get isOwing(): boolean {
    return this.#owedDepartures.size > 0 || this.#owedDemotions.size > 0;
  }

  /** Resolves when no mark is owed, or after a time limit. The attempts then go on in the background. */
  async settle(): Promise<void> {
    await holdsInTime(this.#options.node.runtime, markPolling, () => !this.isOwing);
  }

  /** Call this when the database was opened, and after each change of its role or settings. */
  update(database: Database, targets: readonly string[], tasks: BackupTasks): void {
    this.#noteTargets(database, targets);
    this.#noteRole(database, targets);
    for (const target of this.#owedDemotions.keys()) {
      tasks.startWithRetries({ kind: 'demotion', target }, (signal) => this.#storeDemotion(database, target, signal));
    }
    for (const target of this.#owedDepartures.keys()) {
      tasks.startWithRetries({ kind: 'departure', target }, (signal) => this.#storeDeparture(database, target, signal));
    }
  }

  /** A start reads all locations of its node, so one of them suffices. A replica may share them with a primary that still uploads. */
  #noteTargets({ settings, databaseId }: Database, targets: readonly string[]): void {
    const { defaultTargets } = this.#options.node;
    if (settings.role !== 'primary' || settings.group !== undefined || databaseId === undefined) {
      return;
    }
    const hasLeft = settings.backupTo !== undefined && !targets.some((target) => defaultTargets.includes(target));
    const movedTo = hasLeft ? targets : undefined;
    if (movedTo?.join() !== this.#movedTo?.join()) {
      this.#movedTo = movedTo;
      for (const target of defaultTargets) {
        this.#owedDepartures.set(target, { movedTo });
      }
    }
  }

  #noteRole(database: Database, targets: readonly string[]): void {
    const role = database.settings.group === undefined ? database.settings.role : undefined;
    if (this.#role !== 'replica' && role === 'replica' && database.databaseId !== undefined && targets.length > 0) {
      const file = this.#demotionFile(database);
      if (this.#role === 'primary') {
        file.write({ term: database.positions().term });
      }
      const term = this.#role === 'primary' ? database.positions().term : file.read()?.term;
      if (term !== undefined) {
        for (const target of targets) {
          this.#owedDemotions.set(target, term);
        }
      }
    } else if (this.#role === 'replica' && role === 'primary') {
      this.#settleDemotions(database, [...this.#owedDemotions.keys()]);
      // The uploader removes the mark of a former primary with the same location when it sees it.
      void this.#options.reloadUploaders();
    }
    this.#role = role;
  }

  /** The node may stop before a store answers, and the settings do not tell a former primary from other replicas. */
  #demotionFile({ name, directory }: Database): OptionalFile<v.InferOutput<typeof owedDemotionSchema>> {
    return new OptionalFile({
      runtime: this.#options.node.runtime,
      path: path.join(directory, 'owed-demotion.json'),
      subject: 'that its backups must be told of its demotion',
      database: name,
      parse: (value) => v.parse(owedDemotionSchema, value),
    });
  }

  #settleDemotions(database: Database, targets: readonly string[]): void {
    const wasOwing = this.#owedDemotions.size > 0;
    for (const target of targets) {
      this.#owedDemotions.delete(target);
    }
    if (wasOwing && this.#owedDemotions.size === 0) {
      this.#demotionFile(database).write({});
    }
  }

  /** Undefined if the location belongs to a coordinator, or to the original of a copied folder. This node owes it nothing. */
  async #accessOwn(database: Database, target: string, signal: AbortSignal): Promise<BackupAccess | undefined> {
    try {
      return await this.#options.accessBackup(database, target, signal);
    } catch (error) {
      if (asQuorateError(error).code === 'BACKUP_CONFLICT') {
        return undefined;
      }
      throw error;
    }
  }

  async #storeDemotion(database: Database, target: string, signal: AbortSignal): Promise<void> {
    const access = await this.#accessOwn(database, target, signal);
    if (access !== undefined && access.serverId?.() === undefined) {
      // The backup would look like that of another server.
      throw new QuorateError('UNAVAILABLE', 'the id of this server is unknown until systemdb is open');
    }
    const term = this.#owedDemotions.get(target);
    if (access !== undefined && term !== undefined && !(await markAsDemoted(access, term))) {
      throw new QuorateError('BACKUP_UNAVAILABLE', 'another manifest was written meanwhile');
    }
    this.#settleDemotions(database, [target]);
    // The database may be the primary again by now.
    void this.#options.reloadUploaders();
  }

  async #storeDeparture(database: Database, target: string, signal: AbortSignal): Promise<void> {
    const { node } = this.#options;
    const nameOf = async (url: string) => (await node.targetStores.open(url)).name;
    const access = await this.#accessOwn(database, target, signal);
    for (let owed = this.#owedDepartures.get(target); owed; owed = this.#owedDepartures.get(target)) {
      if (access !== undefined) {
        await recordDeparture(access, owed.movedTo && (await Promise.all(owed.movedTo.map(nameOf))));
      }
      if (this.#owedDepartures.get(target) === owed) {
        this.#owedDepartures.delete(target);
      }
    }
  }
}
