/**
 * Keeps the last configuration of each group in the node's data folder. The groups normally live in etcd; `quorate cluster recover` creates
 * them again from this file when all data of etcd is unusable.
 */
import path from 'node:path';
import * as v from 'valibot';
import { type GroupConfig, groupConfigSchema } from '../../../cluster/interface.ts';
import { asQuorateError } from '../../../errors/interface.ts';
import { OptionalFile, type Runtime, Schedule } from '../../../runtime/interface.ts';
import { systemDatabaseName } from '../../basics/settings/database-names.ts';

/** Milliseconds for which changes are collected: the file has all groups, and thousands of them can change in a row. */
const saveDelayMs = 5_000;

/** Number of groups that are written at once. */
const groupsPerPart = 1_000;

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
  #changeCount = 0;
  #savedChangeCount = 0;
  #isSaving = false;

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
      if (database === systemDatabaseName && !this.#configs.has(database) && !this.#isSaving) {
        // Without this group, a node that restarts cannot recognize the etcd of its cluster at another address.
        this.#schedule.after(0, () => void this.#save());
      }
      if (liveConfig === undefined) {
        this.#configs.delete(database);
      } else {
        this.#configs.set(database, liveConfig);
      }
      this.#changeCount += 1;
      this.#scheduleSave();
    }
  }

  #scheduleSave(): void {
    if (!this.#isSaving && this.#savedChangeCount < this.#changeCount) {
      // `within` keeps a timer that is already set, so further changes do not postpone the save.
      this.#schedule.within(saveDelayMs, () => void this.#save());
    }
  }

  async #save(): Promise<void> {
    const changeCount = this.#changeCount;
    this.#isSaving = true;
    try {
      await this.#replaceFile([...this.#configs.values()]);
      this.#savedChangeCount = changeCount;
    } catch (error) {
      this.#warnOfFailedSave(error);
    }
    this.#isSaving = false;
    this.#scheduleSave();
  }

  /** Writes in parts: the text of 100,000 groups at once would block the node for longer than its lease allows. */
  async #replaceFile(configs: readonly GroupConfig[]): Promise<void> {
    const { files } = this.#runtime;
    const partialPath = `${fileOf(this.#directory)}.partial`;
    files.removeSync(partialPath);
    {
      using file = files.openSync(partialPath, 'create');
      let sizeBytes = 0;
      for (const text of jsonInParts(configs)) {
        const part = Buffer.from(text);
        await file.write(part, sizeBytes);
        sizeBytes += part.length;
      }
      await file.sync();
    }
    // A node that has stopped meanwhile has saved a later state.
    if (!this.#schedule.hasEnded) {
      files.renameSync(partialPath, fileOf(this.#directory));
      files.syncDirectorySync(this.#directory);
    }
  }

  #warnOfFailedSave(error: unknown): void {
    this.#runtime.logger.warn({ error: asQuorateError(error).message }, 'cannot save the last groups');
  }

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
    try {
      if (this.#savedChangeCount < this.#changeCount) {
        const content = Buffer.from(JSON.stringify([...this.#configs.values()]));
        this.#runtime.files.writeFileAtomicSync(fileOf(this.#directory), content);
      }
    } catch (error) {
      this.#warnOfFailedSave(error);
    }
  }
}

/** The parts of the JSON text of a list. */
function* jsonInParts(configs: readonly GroupConfig[]): Generator<string, void> {
  let opening = '[';
  for (let start = 0; start < configs.length; start += groupsPerPart) {
    yield opening + JSON.stringify(configs.slice(start, start + groupsPerPart)).slice(1, -1);
    opening = ',';
  }
  yield configs.length === 0 ? '[]' : ']';
}
