/**
 * The log before a snapshot. A member of a group receives it with the snapshot, so that consumers of change streams, backups and
 * `quorate transactions` can continue on that member.
 *
 * The snapshot is valid without it. If the history is incomplete or does not fit the disk, the log therefore begins at the snapshot.
 */
import path from 'node:path';
import { asQuorateError } from '../../errors/interface.ts';
import type { LogPosition } from '../../log/interface.ts';
import type { DatabaseContext } from '../database-context.ts';
import { runMaintenance, smallFileBytes } from '../file-work.ts';
import { requireFreeBytes } from '../free-space-guard.ts';
import { buildLog, type LogBuild } from './log-building.ts';
import type { SnapshotHeader } from './types.ts';

type HistoryContext = Pick<DatabaseContext, 'runtime' | 'limits' | 'name'>;

/** Collects records in a file, and then makes a log of them. */
export class ReceivedHistory {
  readonly #context: HistoryContext;
  readonly #directory: string;
  /** The position before the first record; undefined while there is no usable history. */
  #start: LogPosition | undefined;
  #sizeBytes = 0;

  constructor(context: HistoryContext, directory: string) {
    this.#context = context;
    this.#directory = directory;
  }

  get #recordsPath(): string {
    return path.join(this.#directory, 'records');
  }

  /** @param start undefined to discard what was received */
  begin(start: LogPosition | undefined): void {
    this.#start = start;
    this.#sizeBytes = 0;
    this.#context.runtime.files.removeSync(this.#directory);
  }

  /** @param bytes continue the earlier ones, and may end within a record */
  async append(bytes: Uint8Array): Promise<void> {
    if (this.#start === undefined) {
      return;
    }
    const { files } = this.#context.runtime;
    try {
      files.makeDirectorySync(this.#directory);
      // The log needs as much room again as the records.
      requireFreeBytes(files, this.#directory, this.#sizeBytes + 2 * bytes.length, this.#context.limits.minFreeBytes);
      using handle = files.openSync(this.#recordsPath, this.#sizeBytes === 0 ? 'create' : 'readwrite');
      await handle.write(bytes, this.#sizeBytes);
      this.#sizeBytes += bytes.length;
    } catch (error) {
      this.#giveUp(error);
    }
  }

  /** Returns the folder of a durable log that ends at the snapshot; undefined if there is none. */
  async toLog({ databaseId, position }: SnapshotHeader): Promise<string | undefined> {
    if (this.#start === undefined) {
      return undefined;
    }
    const { runtime, limits } = this.#context;
    const build: LogBuild = {
      file: this.#recordsPath,
      target: path.join(this.#directory, 'log'),
      databaseId,
      start: this.#start,
      end: position,
      segmentSizeBytes: limits.logSegmentBytes,
    };
    try {
      const isSmall = this.#sizeBytes <= smallFileBytes;
      if (isSmall) {
        await buildLog(runtime.files, build);
      } else {
        await runMaintenance({ task: 'build log', ...build });
      }
      return build.target;
    } catch (error) {
      this.#giveUp(error);
      return undefined;
    }
  }

  #giveUp(thrown: unknown): void {
    const { code, message: error } = asQuorateError(thrown);
    const { runtime, name } = this.#context;
    runtime.logger.warn({ database: name, code, error }, 'this copy lacks the log before its snapshot');
    this.begin(undefined);
  }
}
