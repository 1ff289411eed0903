/**
 * Keeps the last configuration of each failover group in the node's data folder. The groups normally live in etcd; `quorate cluster
 * recover` creates them again from this file when all data of etcd is unusable.
 */
import path from 'node:path';
import * as v from 'valibot';
import { type GroupConfig, groupConfigSchema } from '../../cluster/interface.ts';
import { asQuorateError } from '../../errors/interface.ts';
import { OptionalFile, type Runtime, Schedule } from '../../runtime/interface.ts';

/** Milliseconds for which changes are collected: the file has all groups, and thousands of them can change in a row. */
const saveDelayMs = 5_000;

function fileOf(directory: string): string {
  return path.join(directory, 'groups.json');
}

/** By database. Empty if the file is missing or damaged. */
export function readRememberedGroups(directory: string, runtime: Runtime): Map<string, GroupConfig> {
  const parse = (value: unknown): readonly GroupConfig[] => v.parse(v.array(groupConfigSchema), value);
  const configs = new OptionalFile({ runtime, path: fileOf(directory), subject: 'the last groups', parse }).read();
  return new Map(configs?.map((config) => [config.database, config]));
}

/** Keeps `groups.json` in the data folder up to date. */
export class RememberedGroups implements Disposable {
  readonly #directory: string;
  readonly #runtime: Runtime;
  readonly #schedule: Schedule;
  readonly #configs: Map<string, GroupConfig>;
  #hasChanged = false;

  constructor(directory: string, runtime: Runtime) {
    this.#directory = directory;
    this.#runtime = runtime;
    this.#schedule = new Schedule(runtime.timers);
    this.#configs = readRememberedGroups(directory, runtime);
  }

  get(database: string): GroupConfig | undefined {
    return this.#configs.get(database);
  }

  /** @param config undefined: the group has ended */
  set(database: string, config: GroupConfig | undefined): void {
    const liveConfig = config?.deleted ? undefined : config;
    // Comparing by identity is enough: the map parses each configuration once, so a heartbeat yields the same object.
    if (liveConfig !== this.#configs.get(database)) {
      liveConfig === undefined ? this.#configs.delete(database) : this.#configs.set(database, liveConfig);
      this.#hasChanged = true;
      // `within` keeps a timer that is already set, so further changes do not postpone the save.
      this.#schedule.within(saveDelayMs, () => this.#save());
    }
  }

  #save(): void {
    const { files, logger } = this.#runtime;
    try {
      files.writeFileAtomicSync(fileOf(this.#directory), Buffer.from(JSON.stringify([...this.#configs.values()])));
      this.#hasChanged = false;
    } catch (error) {
      logger.warn({ error: asQuorateError(error).message }, 'cannot save the last groups');
      this.#schedule.within(saveDelayMs, () => this.#save());
    }
  }

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
    if (this.#hasChanged) {
      this.#save();
    }
  }
}
