/**
 * Keeps the backup targets of one database when it moves. Each copy stores them in its own settings, so a new copy would use the default of
 * its server, and the backup would end without notice. A cluster that moves databases therefore also stores them in the database's group,
 * from which each member takes them.
 */
import type { GroupConfig, GroupStore } from '../../cluster/interface.ts';
import { asQuorateError } from '../../errors/interface.ts';
import type { Runtime } from '../../runtime/interface.ts';
import { parseBackupSetting } from '../backup/node-backups.ts';
import type { DatabaseCatalog } from '../databases/database-catalog.ts';
import { builtInDatabases } from '../databases/database-names.ts';
import type { Placement } from './placement.ts';

interface SharedBackupSettingsOptions {
  readonly databases: DatabaseCatalog;
  readonly runtime: Runtime;
  readonly groups: { readonly placement: Placement | undefined; storeOf(database: string): GroupStore };
}

/** See the top of this file. */
export class SharedBackupSettings {
  readonly #options: SharedBackupSettingsOptions;
  /** Databases whose settings are being changed. */
  readonly #running = new Set<string>();

  constructor(options: SharedBackupSettingsOptions) {
    this.#options = options;
  }

  /** The targets that the group of a database names; undefined for those of the server. */
  targetsOf(database: string): readonly string[] | undefined {
    return parseBackupSetting(this.#configOf(database)?.backupTo ?? 'default');
  }

  /** Sets the targets for all members. Does nothing for a database that never moves. @throws QuorateError COORDINATOR_UNAVAILABLE */
  async share(database: string, backupTo: string): Promise<void> {
    if (this.#configOf(database) !== undefined) {
      await this.#options.groups.storeOf(database).amendConfig((config) => ({ ...config, backupTo }));
    }
  }

  /** Call this with databases whose groups have changed, or that were opened. After a failure, the next call tries again. */
  synchronize(databases: Iterable<string>): void {
    for (const database of this.#options.groups.placement?.isEnabled ? databases : []) {
      const step = this.#running.has(database) ? undefined : this.#nextStep(database);
      if (step !== undefined) {
        void this.#run(database, step);
      }
    }
  }

  async #run(database: string, step: () => Promise<unknown>): Promise<void> {
    const before = this.#configOf(database);
    this.#running.add(database);
    try {
      await step();
    } catch (thrown) {
      const { code, message: error } = asQuorateError(thrown);
      const message = 'could not synchronize the backup targets of a database with its group';
      this.#options.runtime.logger.warn({ database, code, error }, message);
    }
    this.#running.delete(database);
    if (this.#configOf(database) !== before) {
      this.synchronize([database]);
    }
  }

  /** Undefined if the copy on this node agrees with its group. */
  #nextStep(database: string): (() => Promise<unknown>) | undefined {
    const { databases, groups } = this.#options;
    const config = databases.isInGroup(database) ? this.#configOf(database) : undefined;
    if (config === undefined) {
      return undefined;
    }
    const own = settingText(databases.get(database).settings?.backupTo);
    if (config.backupTo === undefined) {
      // Targets that were set before the cluster spread its databases are shared when the first move begins.
      const isMoving = config.target !== undefined || config.released !== undefined;
      const share = () =>
        groups.storeOf(database).amendConfig((current) => ({ ...current, backupTo: current.backupTo ?? own }));
      return isMoving && own !== 'default' ? share : undefined;
    }
    const backupTo = this.targetsOf(database);
    const adopt = () => databases.changeSettings(database, (_name, current) => ({ ...current, backupTo }));
    return settingText(backupTo) === own ? undefined : adopt;
  }

  #configOf(database: string): GroupConfig | undefined {
    const { placement } = this.#options.groups;
    return placement?.isEnabled && !builtInDatabases.has(database)
      ? placement.cluster.groupOf(database)?.config
      : undefined;
  }
}

/** The opposite of `parseBackupSetting`. */
function settingText(targets: readonly string[] | undefined): string {
  return targets === undefined ? 'default' : targets.join(',') || 'none';
}
