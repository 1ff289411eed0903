/** Tells the backups of a database outside a group when a node without data must no longer restore them by itself. */
import { type BackupAccess, recordDeparture } from '../../../backup/interface.ts';
import type { Database } from '../../../database/interface.ts';
import { holdsInTime } from '../../../runtime/interface.ts';
import type { BackupTasks } from './backup-tasks.ts';
import type { NodeBackups } from './node-backups.ts';

/** How long a change of settings waits for its marks, and how often it checks, in milliseconds. The store that is left may be gone. */
const markPolling = { limitMs: 5_000, tickMs: 10 } as const;

interface BackupMarksOptions {
  readonly node: NodeBackups;
  readonly accessBackup: (database: Database, target: string, signal: AbortSignal) => Promise<BackupAccess>;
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

  constructor(options: BackupMarksOptions) {
    this.#options = options;
  }

  /** Whether a backup still lacks a mark. */
  get isOwing(): boolean {
    return this.#owedDepartures.size > 0;
  }

  /** Resolves when no mark is owed, or after a time limit. The attempts then go on in the background. */
  async settle(): Promise<void> {
    await holdsInTime(this.#options.node.runtime, markPolling, () => !this.isOwing);
  }

  /** Call this when the database was opened, and after each change of its role or settings. */
  update(database: Database, targets: readonly string[], tasks: BackupTasks): void {
    this.#noteTargets(database, targets);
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

  async #storeDeparture(database: Database, target: string, signal: AbortSignal): Promise<void> {
    const { node, accessBackup } = this.#options;
    const nameOf = async (url: string) => (await node.targetStores.open(url)).name;
    const access = await accessBackup(database, target, signal);
    for (let owed = this.#owedDepartures.get(target); owed; owed = this.#owedDepartures.get(target)) {
      await recordDeparture(access, owed.movedTo && (await Promise.all(owed.movedTo.map(nameOf))));
      if (this.#owedDepartures.get(target) === owed) {
        this.#owedDepartures.delete(target);
      }
    }
  }
}
