/**
 * Notices a node without backups in a cluster that has them. Each machine has its own settings and credentials, so a cluster whose machines
 * are replaced one by one would otherwise end its backups without notice. The group of `systemdb` records where the cluster is backed up.
 */
import { asQuorateError, QuorateError } from '../../../errors/interface.ts';
import { Schedule } from '../../../runtime/interface.ts';
import { systemDatabaseName } from '../../basics/settings/database-names.ts';
import type { NodeBackups } from '../../catalog/backup/node-backups.ts';
import type { Groups } from './groups.ts';

/** Time between two attempts to record the location, in milliseconds. */
const retryIntervalMs = 1_000;

/** See the top of this file. */
export class ClusterBackups implements Disposable {
  readonly #backups: NodeBackups;
  readonly #groups: () => Pick<Groups, 'find' | 'storeOf'> | undefined;
  readonly #schedule: Schedule;

  constructor(backups: NodeBackups, groups: () => Pick<Groups, 'find' | 'storeOf'> | undefined) {
    this.#backups = backups;
    this.#groups = groups;
    this.#schedule = new Schedule(backups.runtime.timers);
  }

  /** Records the location of this node, unless the cluster has one. With a bucket as coordinator, no node can lack it. */
  async start(): Promise<void> {
    const { defaultTargets, bucketTarget, runtime } = this.#backups;
    if (defaultTargets.length === 0 || bucketTarget !== undefined || this.#groups() === undefined) {
      return;
    }
    do {
      await this.#record().catch((error: unknown) => {
        runtime.logger.debug({ error: asQuorateError(error).message }, 'could not record the location of the backups');
      });
    } while (this.#location === undefined && (await this.#schedule.pause(retryIntervalMs)));
  }

  async #record(): Promise<void> {
    const { defaultTargets, targetStores } = this.#backups;
    const groups = this.#groups();
    if (groups?.find(systemDatabaseName)?.config !== undefined && this.#location === undefined) {
      const stores = await Promise.all(defaultTargets.map((target) => targetStores.open(target)));
      const backupTo = stores.map(({ name }) => name).join(',');
      await groups
        .storeOf(systemDatabaseName)
        .amendConfig((config) => ({ ...config, backupTo: config.backupTo ?? backupTo }));
    }
  }

  get #location(): string | undefined {
    return this.#groups()?.find(systemDatabaseName)?.config?.backupTo;
  }

  /** Set if the cluster has backups, and this node has neither a location nor `backup-to none`. */
  get missing(): { readonly target: string; readonly error: QuorateError } | undefined {
    const target = this.#backups.isConfigured ? undefined : this.#location;
    if (target === undefined) {
      return undefined;
    }
    const error = new QuorateError(
      'BACKUP_REFUSED',
      `the cluster is backed up to ${target}, but this node has no backup-to`,
      {
        hint: 'Restart it with the backup settings and credentials of the other nodes. To run it without backups, set backup-to to none.',
      },
    );
    return { target, error };
  }

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
  }
}
