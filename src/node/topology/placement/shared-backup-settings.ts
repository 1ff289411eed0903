/**
 * Keeps the backup targets of one database when it moves. Each copy stores them in its own settings, so a new copy would use the default of
 * its server, and the backup would end without notice. A cluster that moves databases therefore also stores them in the database's group,
 * from which each member takes them.
 *
 * The zones of a database take the same way from its group into the settings of each copy, and from there into its backups.
 */

import { isDeepStrictEqual } from 'node:util';
import type { GroupConfig, GroupStore } from '../../../cluster/interface.ts';
import type { ZoneRule } from '../../../database/interface.ts';
import { asQuorateError } from '../../../errors/interface.ts';
import type { Runtime } from '../../../runtime/interface.ts';
import { hexDatabaseId } from '../../basics/group-config/group-changes.ts';
import { withRule } from '../../basics/group-config/placement-rules.ts';
import { datedZoneChange, restrictionOf, zoneRuleOf } from '../../basics/group-config/zone-rules.ts';
import { builtInDatabases } from '../../basics/settings/database-names.ts';
import { parseBackupSetting } from '../../catalog/backup/node-backups.ts';
import type { DatabaseCatalog } from '../../catalog/databases/database-catalog.ts';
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
      const steps = this.#running.has(database)
        ? []
        : [this.#zonesStep(database) ?? [], this.#targetsStep(database) ?? []].flat();
      if (steps.length > 0) {
        void this.#run(database, () => Promise.all(steps.map((step) => step())));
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
      const message = 'could not synchronize the backup targets or zones of a database with its group';
      this.#options.runtime.logger.warn({ database, code, error }, message);
    }
    this.#running.delete(database);
    if (this.#configOf(database) !== before) {
      this.synchronize([database]);
    }
  }

  /** Undefined if the copy on this node agrees with its group. */
  #zonesStep(database: string): (() => Promise<unknown>) | undefined {
    const { databases } = this.#options;
    const config = databases.isInGroup(database) ? this.#configOf(database) : undefined;
    if (config === undefined) {
      return undefined;
    }
    const copy = databases.get(database);
    const zoneRule = zoneRuleOf(config.placement);
    const before = copy.settings?.zoneRule;
    // The copy of a former database of this name must not store the zones of the present one in its backup.
    const isFormer = () => copy.databaseId !== undefined && hexDatabaseId(copy) !== config.databaseId;
    if (isDeepStrictEqual(zoneRule, before) || isFormer()) {
      return undefined;
    }
    return async () => {
      if (zoneRule) {
        await this.#passZonesToPublications(database, before, zoneRule);
      }
      await databases.changeSettings(database, (_name, current) => ({ ...current, zoneRule }));
    };
  }

  /** A publication has rows of its source, so its zones change with those, unless it was given others. */
  async #passZonesToPublications(source: string, before: ZoneRule | undefined, zoneRule: ZoneRule): Promise<void> {
    const { databases, groups } = this.#options;
    const { zones } = restrictionOf(zoneRule) ?? {};
    const change = (config: GroupConfig) => datedZoneChange(config, withRule(config, { zones }), zoneRule.changedAtMs);
    for (const { specification } of databases.list().filter(({ openDatabase }) => openDatabase !== undefined)) {
      const { name, kind, sources, settings, isInGroup } = specification;
      const isPublication = kind === 'publication' && sources.includes(source);
      if (isPublication && isDeepStrictEqual(settings?.zoneRule?.zones ?? [], before?.zones ?? [])) {
        if (isInGroup) {
          await groups.storeOf(name).amendConfig(change);
        } else {
          await databases.changeSettings(name, (_name, current) => ({ ...current, zoneRule }));
        }
      }
    }
  }

  /** Undefined if the copy on this node agrees with its group. */
  #targetsStep(database: string): (() => Promise<unknown>) | undefined {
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
