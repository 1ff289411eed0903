/**
 * The folder of a database: `settings.json` with its role, term and promise, and numbered content folders, each with a SQLite file and its
 * log. The settings name the current content, so one atomic write replaces it, and a crash leaves either the old or the new one (I10).
 */

import path from 'node:path';
import * as v from 'valibot';
import { isQuorateError, QuorateError } from '../errors/interface.ts';
import { type LogPosition, type Term, TransactionLog } from '../log/interface.ts';
import { type FileSystem, latestVersion, type StoredFormat, upgradeStored } from '../runtime/interface.ts';
import { innerFilePath, linkedFile, moveWithWal } from './application-file/file-link.ts';
import { hasApplicationFile, placeFile, prepareContent } from './application-file/file-placement.ts';
import type { DatabaseContext } from './database-context.ts';
import { ensureSavedFolder } from './replica/repair.ts';
import { expireSavedContents, keepFileName, takeoverMark } from './saved-contents.ts';
import type { DatabaseSettings, RepairPoint, Upstream } from './types.ts';
import type { RoleSettings } from './writer/writer-messages.ts';

/** How long replaced content is kept, in milliseconds. */
const oldContentRetentionMs = 5000;

type DatabaseLocation = Pick<DatabaseContext, 'runtime' | 'directory'>;
type NewDatabaseLocation = Pick<DatabaseContext, 'runtime' | 'directory' | 'limits'>;

export function databaseExists({ runtime, directory }: DatabaseLocation): boolean {
  return settingsExist(runtime.files, directory);
}

/**
 * Moves the content of a closed replica to `saved`, so that it starts empty, like a new one. Outside of a group, it also forgets
 * its promise. Returns the new path of the content. After a crash in between, the replica has no content, and this can be repeated.
 * @throws QuorateError IO_ERROR, DATABASE_CORRUPT when the settings cannot be read
 */
export function setContentAside({ runtime, directory }: DatabaseLocation): string {
  const { files } = runtime;
  const { settings, content, promise } = readSettings(files, directory);
  const applicationFile = linkedFile(contentPath(directory, content));
  const target = moveToSaved({ runtime, directory }, content);
  if (applicationFile !== undefined && files.existsSync(path.dirname(applicationFile))) {
    moveWithWal(applicationFile, innerFilePath(target));
  }
  files.makeDirectorySync(contentPath(directory, content + 1));
  files.syncDirectorySync(directory);
  const isGroupMember = settings.group !== undefined;
  writeSettings(files, directory, { settings, content: content + 1, promise: isGroupMember ? promise : undefined });
  return target;
}

/**
 * Durably marks the content of a closed database, so that it moves to `saved` when it is replaced.
 * @returns a function that gives its new folder, or only `saved` until the next content has opened; undefined if there is no content
 * @throws QuorateError IO_ERROR, DISK_FULL
 */
export function keepContent({ runtime: { files }, directory }: DatabaseLocation): (() => string) | undefined {
  const { content } = readSettings(files, directory);
  const folder = contentPath(directory, content);
  if (!files.existsSync(folder)) {
    return undefined;
  }
  files.writeFileAtomicSync(path.join(folder, keepFileName), new Uint8Array());
  const saved = ensureSavedFolder(files, directory);
  return () => {
    const name = files.listSync(saved).find((one) => one.startsWith(`${contentName(content)}-`));
    return path.resolve(saved, name ?? '');
  };
}

/** The settings that a database was closed with. @throws QuorateError DATABASE_CORRUPT, IO_ERROR */
export function lastSettings({ runtime, directory }: DatabaseLocation): DatabaseSettings {
  return readSettings(runtime.files, directory).settings;
}

/** The SQLite file of a database that is closed. @throws QuorateError DATABASE_CORRUPT, IO_ERROR */
export function lastSqlitePath({ runtime, directory }: DatabaseLocation): string {
  return sqlitePath(contentPath(directory, readSettings(runtime.files, directory).content));
}

/** The settings a database opens with: a group member is a replica without an upstream until it gets a role. */
export function settingsAtOpening(settings: DatabaseSettings): DatabaseSettings {
  return settings.group === undefined ? settings : withoutUpstream(settings);
}

/**
 * The settings with which an idle member of a group opens again; undefined if it must wait for a role. A primary continues in its term
 * unless it has promised another, and commits nothing until it gets its lease. A replica follows the same upstream.
 */
function resumedSettings(
  stored: DatabaseSettings,
  promise: TermPromise | undefined,
  closedWith: DatabaseSettings | undefined,
): DatabaseSettings | undefined {
  if (stored.group === undefined || closedWith?.role !== stored.role) {
    return undefined;
  }
  if (stored.role === 'replica') {
    return { ...stored, replication: closedWith.replication };
  }
  return stored.term === closedWith.term && promise?.term === closedWith.term ? stored : undefined;
}

/** The same settings, as a replica without an upstream and its schedule. */
export function withoutUpstream({ replication, ...settings }: DatabaseSettings): DatabaseSettings {
  const { upstream, snapshotSchedule, ...remainingSettings } = replication;
  return { ...settings, role: 'replica', replication: { ...remainingSettings, enabled: false } };
}

/** Makes the folders of a new database. @throws QuorateError DATABASE_EXISTS, IO_ERROR, DISK_FULL */
export function makeDatabase(context: DatabaseContext, settings: DatabaseSettings): void {
  const { files } = context.runtime;
  if (databaseExists(context)) {
    throw new QuorateError('DATABASE_EXISTS', `database ${context.name} already exists`);
  }
  files.makeDirectorySync(contentPath(context.directory, firstContent));
  writeSettings(files, context.directory, { settings, content: firstContent });
  files.syncDirectorySync(path.dirname(context.directory));
}

/** Makes a database with an empty log that has this id. The caller must sync the parent folder. @throws QuorateError IO_ERROR, DISK_FULL */
export function makeEmptyDatabase(
  { runtime: { files }, directory, limits }: NewDatabaseLocation,
  settings: DatabaseSettings,
  databaseId: Uint8Array,
): void {
  const content = contentPath(directory, firstContent);
  files.makeDirectorySync(content);
  TransactionLog.createFiles(files, logPath(content), databaseId, { segmentSizeBytes: limits.logSegmentBytes });
  writeSettings(files, directory, { settings, content: firstContent });
}

/** Content that consists of a SQLite file. */
export interface NewContent {
  readonly databaseId: Uint8Array;
  /** Position of the file. */
  readonly position: LogPosition;
  /** A durable SQLite file; it is moved into the content folder. */
  readonly filePath: string;
  /** A durable log that ends at the position; it is moved there, too. Default: an empty one. */
  readonly logDirectory?: string | undefined;
}

/**
 * Durably creates a complete content folder: its SQLite file, and a log that continues from its position. It is unused until
 * `settings.json` refers to it.
 */
export function buildContent(
  { runtime, directory: databaseDirectory, limits }: NewDatabaseLocation,
  content: number,
  { databaseId, position, filePath, logDirectory }: NewContent,
): void {
  const { files } = runtime;
  const directory = contentPath(databaseDirectory, content);
  files.removeSync(directory);
  files.makeDirectorySync(directory);
  if (logDirectory === undefined) {
    TransactionLog.createFiles(files, logPath(directory), databaseId, {
      // An empty log starts with the database id.
      after: position.txId === 0 ? undefined : position,
      segmentSizeBytes: limits.logSegmentBytes,
    });
  } else {
    files.renameSync(logDirectory, logPath(directory));
    files.syncDirectorySync(path.dirname(logDirectory));
  }
  files.renameSync(filePath, sqlitePath(directory));
  files.syncDirectorySync(path.dirname(filePath));
  files.syncDirectorySync(directory);
  files.syncDirectorySync(databaseDirectory);
}

/** Durably creates a closed database with this content, in a folder that exists. */
export function makeDatabaseWith(location: NewDatabaseLocation, settings: DatabaseSettings, content: NewContent): void {
  buildContent(location, firstContent, content);
  writeSettings(location.runtime.files, location.directory, { settings, content: firstContent });
}

/** The files of one database: its settings, and the folder of its current content. */
export class DatabaseFiles {
  readonly #context: DatabaseContext;
  #settings: DatabaseSettings;
  #contentNumber: number;
  /** Cached, because every read request needs it. */
  #sqlitePath: string;
  #replaceThrough: number | undefined;
  #promise: TermPromise | undefined;
  #promotedFrom: StoredSettings['promotedFrom'];
  #repair: RepairPoint | undefined;
  #awaitedRepair: number | undefined;
  /** Whether the awaited repair is a takeover. A restart forgets this, so the replaced content is then kept without a limit. */
  #awaitsTakeover = false;
  /** The last content that was marked to be kept, until it is in `saved`. */
  #contentToSave: number | undefined;
  /**
   * Whether this copy last ran as a primary that waited for no replicas, and nothing was saved since: everything durable in its log is
   * committed.
   */
  #isWholeLogCommitted: boolean;

  /** @throws QuorateError DATABASE_NOT_FOUND, DATABASE_CORRUPT, IO_ERROR */
  constructor(context: DatabaseContext) {
    if (!databaseExists(context)) {
      throw new QuorateError('DATABASE_NOT_FOUND', `database ${context.name} does not exist`);
    }
    const stored = readSettings(context.runtime.files, context.directory);
    const { settings, content, replaceThrough, promise } = stored;
    this.#context = context;
    this.#settings = resumedSettings(settings, promise, context.resumes) ?? settingsAtOpening(settings);
    this.#isWholeLogCommitted = this.#settings.role === 'replica' && isAsyncPrimary(settings);
    this.#promise = promise;
    this.#promotedFrom = stored.promotedFrom;
    this.#repair = stored.repair;
    this.#awaitedRepair = stored.awaitedRepair;
    this.#contentNumber = content;
    this.#sqlitePath = sqlitePath(this.contentDirectory);
    if (this.hasApplicationFile && context.applicationFile === undefined) {
      // The link may lead to the file of another directory now.
      throw new QuorateError(
        'DATABASE_CORRUPT',
        `${context.directory} has only the log of ${path.basename(this.#sqlitePath)}`,
        {
          hint: 'Put the data directory beside that file again, under its original name.',
        },
      );
    }
    this.#replaceThrough = replaceThrough;
    this.#removeOldContent();
  }

  get settings(): DatabaseSettings {
    return this.#settings;
  }

  /** Number of the content folder; it changes when a snapshot is installed. */
  get content(): number {
    return this.#contentNumber;
  }

  /** Set while the replica accepts only a snapshot: the last of its own transactions that the snapshot may lack. */
  get replaceThrough(): number | undefined {
    return this.#replaceThrough;
  }

  /** The last repair that the content includes. A repair declares one copy to be right, and makes the others take a snapshot of it. */
  get repair(): RepairPoint | undefined {
    return this.#repair;
  }

  /** The generation of the repair that the awaited snapshot will bring, if any. */
  get awaitedRepair(): number | undefined {
    return this.#awaitedRepair;
  }

  /** The highest term that this database has promised. */
  get promise(): TermPromise | undefined {
    return this.#promise;
  }

  get contentDirectory(): string {
    return contentPath(this.#context.directory, this.#contentNumber);
  }

  get sqlitePath(): string {
    return this.#sqlitePath;
  }

  get hasApplicationFile(): boolean {
    return this.#sqlitePath !== innerFilePath(this.contentDirectory);
  }

  get logPath(): string {
    return logPath(this.contentDirectory);
  }

  /** Does not open the file: closing it would release the locks that SQLite holds on it in this process. */
  sqliteBytes(): number {
    return this.#context.runtime.files.fileSizeSync(this.sqlitePath);
  }

  /** Size of SQLite's WAL; 0 when there is none. */
  walBytes(): number {
    return this.#context.runtime.files.fileSizeSync(`${this.sqlitePath}-wal`);
  }

  freeBytes(): number {
    return this.#context.runtime.files.freeBytesSync(this.#context.directory);
  }

  /** The settings that the writer needs. */
  get role(): RoleSettings {
    const { role, term, replication, acks } = this.#settings;
    const { enabled, upstream, delayMs, snapshotSchedule } = replication;
    const appliesOnlyOnRefresh = enabled && snapshotSchedule !== undefined;
    const primary = upstream === undefined ? '' : `${upstream.host}:${upstream.port}/${upstream.database}`;
    return {
      role,
      term,
      primary,
      acks,
      delayMs,
      appliesOnlyOnRefresh,
      isWholeLogCommitted: this.#isWholeLogCommitted,
      wasPromoted: this.#promotedFrom !== undefined,
    };
  }

  /** Durably stores the settings. `replaceThrough` belongs to one upstream, so it is dropped when the upstream changes. */
  saveSettings(settings: DatabaseSettings, promise = this.#promise): void {
    const replaceThrough = hasSameUpstream(settings, this.#settings) ? this.#replaceThrough : undefined;
    this.#write({ settings, content: this.#contentNumber, replaceThrough, promise });
  }

  /**
   * Makes this copy a replica without an upstream. In a group it opens as one whatever is stored, so a full or read-only disk does not
   * stop another member of the group from becoming primary.
   */
  stepDown(): void {
    const settings = withoutUpstream(this.#settings);
    try {
      this.saveSettings(settings);
    } catch (error) {
      if (settings.group === undefined) {
        throw error;
      }
      this.#settings = settings;
    }
  }

  /** Durably switches to the content in this folder, which is a snapshot at `txId`. */
  switchToContent(content: number, txId: number): void {
    const generation = this.#awaitedRepair;
    const repair =
      generation === undefined ? this.#repair : { generation, txId, ...(this.#awaitsTakeover && { isTakeover: true }) };
    const context = this.#context;
    const { contentDirectory: previous } = this;
    const next = contentPath(context.directory, content);
    const isPlaced = this.hasApplicationFile && hasApplicationFile(context);
    if (isPlaced) {
      prepareContent(context, next);
    }
    this.#write({ settings: this.#settings, content, promise: this.#promise, repair });
    if (isPlaced) {
      placeFile(context, next, { txId, previous });
      this.#sqlitePath = sqlitePath(next);
    }
  }

  /** Durably marks the current content, so that it is moved to `saved` instead of being deleted when a snapshot has replaced it. */
  markContentToKeep({ mayExpire }: { readonly mayExpire: boolean }): void {
    const text = mayExpire && this.#awaitsTakeover ? takeoverMark : '';
    this.#context.runtime.files.writeFileAtomicSync(path.join(this.contentDirectory, keepFileName), Buffer.from(text));
    this.#contentToSave = this.#contentNumber;
  }

  /** Moves a replaced content to `saved` without the usual delay. Call this when no further read will begin. */
  saveReplacedContent(): void {
    if (this.#contentToSave !== undefined && this.#contentToSave !== this.#contentNumber) {
      this.#tryToRemoveOldContent();
    }
  }

  /** Durably declares the content to be the result of a repair. */
  setRepair(repair: RepairPoint): void {
    this.#write({ settings: this.#settings, content: this.#contentNumber, promise: this.#promise, repair });
  }

  /**
   * Durably restricts the replica to taking a snapshot, which may lack transactions up to this one.
   * @param repair the repair that the snapshot will bring
   */
  requireSnapshot(replaceThrough: number, repair?: Omit<RepairPoint, 'txId'>): void {
    const awaitedRepair = repair?.generation;
    this.#awaitsTakeover = repair?.isTakeover === true;
    const promise = this.#promise;
    this.#write({ settings: this.#settings, content: this.#contentNumber, replaceThrough, awaitedRepair, promise });
  }

  /** Durably allows the replica to follow a lower term than it has promised. */
  forgetPromise(): void {
    this.#write({ settings: this.#settings, content: this.#contentNumber, replaceThrough: this.#replaceThrough });
  }

  /** Removes the replaced content after a delay, because readers may be about to open it. */
  removeOldContentLater(isOpen: () => boolean): void {
    this.#context.runtime.timers.after(oldContentRetentionMs, () => {
      if (isOpen()) {
        this.#tryToRemoveOldContent();
      }
    });
  }

  /** Files that cannot be removed now are removed when the database is next opened. */
  #tryToRemoveOldContent(): void {
    const { runtime, name } = this.#context;
    try {
      this.#removeOldContent();
    } catch (error) {
      runtime.logger.warn(
        { database: name, error: String(error) },
        'cannot remove the content that a snapshot has replaced',
      );
    }
  }

  #removeOldContent(): void {
    removeOtherContents(this.#context, this.#contentNumber);
    this.#contentToSave = undefined;
    if (this.#repair !== undefined) {
      expireSavedContents(this.#context);
    }
  }

  #formerUpstream({ role }: DatabaseSettings): StoredSettings['promotedFrom'] {
    const { upstream } = this.#settings.replication;
    const isPromoted = role === 'primary' && upstream !== undefined;
    return isPromoted
      ? { host: upstream.host, port: upstream.port }
      : role === 'primary'
        ? this.#promotedFrom
        : undefined;
  }

  #write(stored: StoredSettings): void {
    const promotedFrom = this.#formerUpstream(stored.settings);
    const repair = stored.repair ?? this.#repair;
    const awaitedRepair =
      stored.replaceThrough === undefined ? undefined : (stored.awaitedRepair ?? this.#awaitedRepair);
    const { runtime, directory } = this.#context;
    writeSettings(runtime.files, directory, { ...stored, promotedFrom, repair, awaitedRepair });
    this.#promotedFrom = promotedFrom;
    this.#repair = repair;
    this.#awaitedRepair = awaitedRepair;
    this.#settings = stored.settings;
    this.#isWholeLogCommitted = false;
    this.#contentNumber = stored.content;
    this.#sqlitePath = sqlitePath(this.contentDirectory);
    this.#replaceThrough = stored.replaceThrough;
    this.#promise = stored.promise;
  }
}

/** Whether these are settings of a primary that waits for no replicas. */
function isAsyncPrimary({ role, acks }: DatabaseSettings): boolean {
  return role === 'primary' && (acks === undefined || acks.level.kind === 'async');
}

function hasSameUpstream(one: DatabaseSettings, other: DatabaseSettings): boolean {
  const upstreamKey = ({ role, replication: { upstream } }: DatabaseSettings) =>
    `${role} ${upstream?.host}:${upstream?.port}/${upstream?.database}`;
  return upstreamKey(one) === upstreamKey(other);
}

const contentPattern = /^content-[1-9]\d*$/;

/** Number of the first content folder; each installed snapshot takes the next one. */
export const firstContent = 1;

/**
 * The folder with `data.sqlite` and `log/` of a database. `settings.json` next to it names the current one, so that one atomic
 * write replaces the whole content.
 */
export function contentPath(databaseDirectory: string, content: number): string {
  return path.join(databaseDirectory, contentName(content));
}

function contentName(content: number): string {
  return `content-${content}`;
}

function contentNumber(name: string): number {
  return Number(name.slice('content-'.length));
}

function isContentName(name: string): boolean {
  return contentPattern.test(name);
}

/** The SQLite file of a content. */
export function sqlitePath(contentDirectory: string): string {
  return linkedFile(contentDirectory) ?? innerFilePath(contentDirectory);
}

/** The folder of the log of a content. */
export function logPath(contentDirectory: string): string {
  return path.join(contentDirectory, 'log');
}

/** Removes unused content folders: unfinished ones, and those that a snapshot has replaced. Those to keep are moved to `saved`. */
function removeOtherContents(location: DatabaseLocation, content: number): void {
  const { files } = location.runtime;
  for (const name of files.listSync(location.directory)) {
    if (isContentName(name) && contentNumber(name) !== content) {
      const folder = path.join(location.directory, name);
      if (files.existsSync(path.join(folder, keepFileName))) {
        moveToSaved(location, contentNumber(name));
      } else {
        files.removeSync(folder);
      }
    }
  }
}

/** Moves a content folder to `saved`, if it exists. Returns its new path. */
function moveToSaved({ runtime: { files, clock }, directory }: DatabaseLocation, content: number): string {
  const saved = ensureSavedFolder(files, directory);
  const target = path.join(saved, `${contentName(content)}-${Math.floor(clock.nowMs())}`);
  if (files.existsSync(contentPath(directory, content))) {
    files.renameSync(contentPath(directory, content), target);
    files.syncDirectorySync(saved);
  }
  return target;
}

const settingsFileName = 'settings.json';

type Json = Record<string, unknown>;

/** The upgrade steps of this format run in memory; the file gets the latest version when it is next written. */
const settingsFormat: StoredFormat<(settings: Json) => void> = { name: 'settings file', first: 1, steps: [] };

/** Files of Quorate 0.1.0 have no version. */
const versionSchema = v.looseObject({ format: v.optional(v.pipe(v.number(), v.integer()), settingsFormat.first) });

const upstreamSchema = v.object({
  host: v.string(),
  port: v.pipe(v.number(), v.integer(), v.minValue(1), v.maxValue(65_535)),
  database: v.string(),
  username: v.string(),
  password: v.string(),
});

const positiveInteger = v.pipe(v.number(), v.integer(), v.minValue(1));

const ackSchema = v.object({
  level: v.variant('kind', [
    v.object({ kind: v.literal('async') }),
    v.object({ kind: v.literal('sync'), acks: positiveInteger }),
    v.object({ kind: v.literal('quorum') }),
    v.object({ kind: v.literal('bucket') }),
    v.object({ kind: v.literal('applied'), acks: positiveInteger }),
  ]),
  members: v.array(v.string()),
  whenShort: v.picklist(['block', 'degrade']),
  degradeAfterMs: v.pipe(v.number(), v.minValue(0)),
  timeoutMs: v.pipe(v.number(), v.minValue(1)),
  hasBucket: v.optional(v.boolean()),
});

const term = v.pipe(v.number(), v.integer(), v.minValue(0));

/** Validates a `ZoneRule`. */
export const zoneRuleSchema = v.object({
  zones: v.array(v.string()),
  copies: v.optional(positiveInteger),
  changedAtMs: v.number(),
});

const settingsSchema = v.object({
  content: v.pipe(v.string(), v.check(isContentName, 'invalid name of a content folder')),
  role: v.picklist(['primary', 'replica']),
  replaceThrough: v.optional(v.pipe(v.number(), v.integer(), v.minValue(0))),
  term,
  group: v.optional(v.object({ id: v.pipe(v.string(), v.minLength(1)) })),
  hasLeftGroup: v.optional(v.boolean()),
  promisedTerm: v.optional(term),
  promisedTo: v.optional(v.string()),
  promotedFrom: v.optional(v.pick(upstreamSchema, ['host', 'port'])),
  repair: v.optional(
    v.object({
      generation: positiveInteger,
      txId: v.pipe(v.number(), v.integer(), v.minValue(0)),
      isTakeover: v.optional(v.boolean()),
    }),
  ),
  awaitedRepair: v.optional(positiveInteger),
  backupTo: v.optional(v.array(v.string())),
  zoneRule: v.optional(zoneRuleSchema),
  acks: v.optional(ackSchema),
  replication: v.object({
    enabled: v.boolean(),
    upstream: v.optional(upstreamSchema),
    delayMs: v.optional(v.pipe(v.number(), v.integer(), v.minValue(0))),
    // Earlier versions stored `every 5M` for minutes, which is no longer accepted as input.
    snapshotSchedule: v.optional(
      v.pipe(
        v.string(),
        v.transform((text) => text.replace(/(?<=\d\s*)M(?![A-Za-z])/, 'm')),
      ),
    ),
    forwardWrites: v.optional(v.boolean()),
    // Id of the node whose whole server is followed, if that created this replica.
    followed: v.optional(v.string()),
  }),
});

/** The content of `settings.json`. */
interface StoredSettings {
  readonly settings: DatabaseSettings;
  /** Number of the current content folder. */
  readonly content: number;
  /**
   * Set by `quorate database rejoin`: this replica accepts only a snapshot, which may lack transactions up to this one. Those
   * that only this replica had are saved.
   */
  readonly replaceThrough?: number | undefined;
  readonly repair?: RepairPoint | undefined;
  /** Only with `replaceThrough`: the generation of the repair that the snapshot will bring. */
  readonly awaitedRepair?: number | undefined;
  readonly promise?: TermPromise | undefined;
  /** Upstream of a primary before its promotion. */
  readonly promotedFrom?: Pick<Upstream, 'host' | 'port'> | undefined;
}

/** A promise to acknowledge nothing of a lower term, and in this term only records of its candidate. */
export interface TermPromise {
  readonly term: Term;
  /** Id of the node that got the promise. */
  readonly candidate: string;
}

export function settingsExist(files: FileSystem, directory: string): boolean {
  return files.existsSync(path.join(directory, settingsFileName));
}

/** @throws QuorateError DATABASE_CORRUPT when the file is not what Quorate wrote; FORMAT_VERSION */
export function readSettings(files: FileSystem, directory: string): StoredSettings {
  const file = path.join(directory, settingsFileName);
  const text = Buffer.from(files.readFileSync(file)).toString('utf8');
  try {
    const stored = v.parse(versionSchema, JSON.parse(text));
    // Brings the parsed JSON to the latest format in place; refuses a file of a newer format.
    upgradeStored(settingsFormat, { version: stored.format, place: file, target: stored, save: () => {} });
    const {
      content: name,
      replaceThrough,
      promisedTerm,
      promisedTo = '',
      promotedFrom,
      repair,
      awaitedRepair,
      ...settings
    } = v.parse(settingsSchema, stored);
    const promise = promisedTerm === undefined ? undefined : { term: promisedTerm, candidate: promisedTo };
    return { settings, content: contentNumber(name), replaceThrough, promise, promotedFrom, repair, awaitedRepair };
  } catch (cause) {
    if (isQuorateError(cause)) {
      throw cause;
    }
    throw new QuorateError('DATABASE_CORRUPT', `cannot read ${file}: ${(cause as Error).message}`, {
      cause,
      hint: 'Restore the file from a backup, or fix it by hand; docs/internals/data-directory.md lists its fields.',
    });
  }
}

/**
 * Writes the file atomically and durably, readable by its owner only, since it may hold the upstream's password. An unchanged
 * file is not written again: a replica gets its flags at each start, also on a full disk.
 */
export function writeSettings(files: FileSystem, directory: string, stored: StoredSettings): void {
  const { settings, content, replaceThrough, promise, promotedFrom, repair, awaitedRepair } = stored;
  const state = {
    format: latestVersion(settingsFormat),
    content: contentName(content),
    replaceThrough,
    promisedTerm: promise?.term,
    promisedTo: promise?.candidate,
    promotedFrom,
    repair,
    awaitedRepair,
  };
  const text = Buffer.from(`${JSON.stringify({ ...state, ...settings }, null, 2)}\n`);
  const file = path.join(directory, settingsFileName);
  if (settingsExist(files, directory) && Buffer.compare(files.readFileSync(file), text) === 0) {
    // An earlier attempt may have failed just before this step.
    return files.syncDirectorySync(directory);
  }
  files.writeFileAtomicSync(file, text, 0o600);
}
