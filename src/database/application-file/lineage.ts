/**
 * The history of a database before its current log. A takeover breaks the hash chain, so only the log that it has ended can prove that a
 * backup belongs to this copy of the data directory. That log also has the transactions that were not yet uploaded.
 */
import path from 'node:path';
import * as v from 'valibot';
import type { TxId } from '../../log/interface.ts';
import { OptionalFile } from '../../runtime/interface.ts';
import type { DatabaseContext } from '../database-context.ts';
import { ensureSavedFolder } from '../replica/repair.ts';

/** Begins the names of the logs in `saved` that takeovers have ended. */
const endedLogPrefix = 'before-takeover-';

/** Number of ended logs that are kept in addition to those in which a backup ends. */
const maxRecentLogs = 3;

/** How long the first log is kept if no backup is known, in milliseconds. Earlier versions have not noted their backups. */
const unnotedBackupMs = 7 * 24 * 60 * 60_000;

const rangeSchema = v.object({
  /** In hexadecimal. A restore gives the database another id, and another backup. */
  databaseId: v.string(),
  /** The takeover with which the log began; 0 for the first log. Its oldest records may have been deleted since. */
  startTxId: v.number(),
  tipTxId: v.number(),
});

const noteSchema = v.object({
  /** `startTxId` of the newest log that the backup is known to have reached. */
  startTxId: v.number(),
  isInConflict: v.boolean(),
});

/** `backups` has a note for the name of each store. */
const notesSchema = v.object({ databaseId: v.string(), backups: v.record(v.string(), noteSchema) });

type LogRange = v.InferOutput<typeof rangeSchema>;
type BackupNote = v.InferOutput<typeof noteSchema>;
type Location = Pick<DatabaseContext, 'runtime' | 'directory'>;

/** A backup was not compared yet, has reached the current log, or has another history. */
export type BackupRelation = 'unknown' | 'reached' | 'conflict';

/** A log that a takeover has ended. */
export interface EndedLog extends LogRange {
  readonly directory: string;
}

/** The ended logs of a database, and how its backups relate to them. */
export class Lineage {
  readonly #location: Location;
  readonly #databaseId: string;
  readonly #notesFile: OptionalFile<v.InferOutput<typeof notesSchema>>;

  constructor(location: Location, databaseId: Uint8Array) {
    this.#location = location;
    this.#databaseId = Buffer.from(databaseId).toString('hex');
    this.#notesFile = new OptionalFile({
      runtime: location.runtime,
      path: path.join(location.directory, 'backup-lineage.json'),
      subject: 'in which logs the backups end',
      parse: (value) => v.parse(notesSchema, value),
    });
  }

  /** Saves the log of a replaced content, if a takeover has ended it. This can be repeated after a crash. */
  static saveEndedLog(location: Location, logDirectory: string): void {
    const { files, clock } = location.runtime;
    const range = readRange(location, logDirectory);
    if (range !== undefined) {
      const saved = ensureSavedFolder(files, location.directory);
      files.renameSync(logDirectory, path.join(saved, `${endedLogPrefix}${Math.floor(clock.nowMs())}`));
      files.syncDirectorySync(saved);
      new Lineage(location, Buffer.from(range.databaseId, 'hex')).#removeUnneededLogs();
    }
  }

  /** Durably marks the current log as ended. Call this before the settings refer to the next content. */
  markEnded(logDirectory: string, tipTxId: TxId): void {
    const { files } = this.#location.runtime;
    const range: LogRange = { databaseId: this.#databaseId, startTxId: this.#currentStartTxId(), tipTxId };
    if (files.existsSync(logDirectory)) {
      files.writeFileAtomicSync(rangePath(logDirectory), Buffer.from(JSON.stringify(range)));
    }
  }

  /** The ended logs that are kept, oldest first. */
  endedLogs(): EndedLog[] {
    const logs = this.#savedDirectories().flatMap((directory) => {
      const range = readRange(this.#location, directory);
      return range?.databaseId === this.#databaseId ? [{ ...range, directory }] : [];
    });
    return logs.sort((one, other) => one.tipTxId - other.tipTxId);
  }

  #savedDirectories(): string[] {
    const saved = path.join(this.#location.directory, 'saved');
    const names = this.#location.runtime.files.listSync(saved).filter((name) => name.startsWith(endedLogPrefix));
    return names.map((name) => path.join(saved, name));
  }

  #currentStartTxId(): TxId {
    return (this.endedLogs().at(-1)?.tipTxId ?? -1) + 1;
  }

  /** Without a note, a backup can only end in the first log. The process that takes the file over may lack the setting of that backup. */
  #removeUnneededLogs(): void {
    const noted = Object.values(this.#notes()).map(({ startTxId }) => startTxId);
    const logs = this.endedLogs();
    const firstEndedAtMs = Number(path.basename(logs[0]?.directory ?? '').slice(endedLogPrefix.length));
    const keepsFirst = noted.length === 0 && this.#location.runtime.clock.nowMs() - firstEndedAtMs < unnotedBackupMs;
    const starts = new Set([...(keepsFirst ? [0] : noted), logs.at(-1)?.startTxId]);
    const needed = logs.filter(({ startTxId }) => starts.has(startTxId));
    for (const directory of this.#savedDirectories().slice(0, -maxRecentLogs)) {
      if (!needed.some((log) => log.directory === directory)) {
        this.#location.runtime.files.removeSync(directory);
      }
    }
  }

  /** Whether another copy had written to a backup when it was last compared. */
  wasInConflict(store: string): boolean {
    return this.#notes()[store]?.isInConflict === true;
  }

  /** Stores what an uploader has learned. */
  noteBackup(store: string, state: BackupRelation): void {
    const notes = this.#notes();
    const before = notes[store];
    const startTxId = state === 'reached' ? this.#currentStartTxId() : (before?.startTxId ?? 0);
    const isInConflict = state === 'unknown' ? before?.isInConflict === true : state === 'conflict';
    if (before?.startTxId !== startTxId || before.isInConflict !== isInConflict) {
      const backups = { ...notes, [store]: { startTxId, isInConflict } };
      this.#notesFile.write({ databaseId: this.#databaseId, backups });
    }
  }

  #notes(): Record<string, BackupNote> {
    const stored = this.#notesFile.read();
    return stored?.databaseId === this.#databaseId ? stored.backups : {};
  }
}

function rangePath(logDirectory: string): string {
  return path.join(logDirectory, 'ended.json');
}

/** Undefined also for a log that an earlier version has ended. */
function readRange({ runtime }: Location, logDirectory: string): LogRange | undefined {
  const parse = (value: unknown) => v.parse(rangeSchema, value);
  return new OptionalFile({ runtime, path: rangePath(logDirectory), subject: 'the range of a log', parse }).read();
}
