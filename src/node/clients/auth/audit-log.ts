import path from 'node:path';
import { asQuorateError, type ErrorCode, QuorateError } from '../../../errors/interface.ts';
import {
  type Clock,
  type FileHandle,
  type FileSystem,
  isoTime,
  type Runtime,
  refusesWrites,
} from '../../../runtime/interface.ts';
import type { NodeIdentity } from '../../basics/data-directory/node-directory.ts';

/** An administrative action, successful or not. */
export interface AuditedAction {
  /** For example `user.create`. */
  readonly action: string;
  /** Name of the user; empty if not authenticated. */
  readonly user: string;
  /** Id of the token, if any. */
  readonly tokenId?: string | undefined;
  /** Source address of the request; empty for the node itself. */
  readonly address: string;
  /** The request, without secrets. */
  readonly request: unknown;
  /** Whether the user is exempt from the limit of entries per minute. */
  readonly isUnlimited?: boolean | undefined;
  /** The action runs even if its entry cannot be written. Used for logins, so that reads remain possible on a full disk. */
  readonly isVital?: true;
}

interface AuditLogOptions {
  readonly directory: string;
  readonly runtime: Runtime;
  readonly node: NodeIdentity;
  readonly maxFileBytes: number;
  readonly maxFiles: number;
}

const filePattern = /^audit-(\d+)\.jsonl$/;

/** Maximum size of an entry in bytes; the request is omitted from larger ones. */
const maxEntryBytes = 64 * 1024;

/** Outcomes that are not recorded because nothing was done. */
const unrecordedCodes: ReadonlySet<ErrorCode> = new Set(['OVERLOADED', 'UNAVAILABLE']);

/** Whether a failed action gets an entry. Retries get none, so that they cannot push older entries out of the log. */
function isRecorded({ code, details }: QuorateError): boolean {
  // `repeated` marks a login with a wrong password that has just failed before.
  return !unrecordedCodes.has(code) && details?.['repeated'] !== true;
}

/** Digits of a file's number, so that names sort numerically. */
const numberDigits = 8;

/**
 * Audit log: the administrative actions of a node as files of JSON lines. An entry is on disk before its action is answered.
 * Files are append-only; when there are too many, the oldest is deleted. Reserved disk space keeps the log writable for a while
 * when the disk is full.
 */
export class AuditLog implements Disposable {
  readonly #options: AuditLogOptions;
  readonly #reserve: DiskReserve;
  readonly #limiter: EntryLimiter;
  /** Undefined if the disk is read-only. */
  #file: FileHandle | undefined;
  #fileNumber = 0;
  #sizeBytes = 0;
  /** Entries lost since the last successful one. */
  #lostEntries = 0;
  #failedEntries = 0;

  private constructor(options: AuditLogOptions) {
    this.#options = options;
    this.#limiter = new EntryLimiter(options.runtime.clock);
    this.#reserve = new DiskReserve(options.runtime.files, `${options.directory}.reserve`);
  }

  /** Opens the newest file, now or once the disk is writable. @throws QuorateError IO_ERROR */
  static open(options: AuditLogOptions): AuditLog {
    options.runtime.files.makeDirectorySync(options.directory);
    const log = new AuditLog(options);
    try {
      log.#openNewest();
      log.#reserve.allocate(options.directory);
    } catch (error) {
      if (!refusesWrites(error)) {
        throw error;
      }
    }
    return log;
  }

  #openNewest(): FileHandle {
    const { files } = this.#options.runtime;
    const newest = fileNumbers(this.#options).at(-1);
    const file =
      newest === undefined
        ? createFile(this.#options, 1)
        : files.openSync(filePath(this.#options, newest), 'readwrite');
    this.#file = file;
    this.#fileNumber = newest ?? 1;
    this.#sizeBytes = file.sizeSync();
    this.#truncateTornLine(file);
    return file;
  }

  /** Failed entries since the start. */
  get failedEntries(): number {
    return this.#failedEntries;
  }

  /** Number of files, and size of the newest one in bytes. */
  usage(): { readonly files: number; readonly fileBytes: number } {
    return { files: fileNumbers(this.#options).length, fileBytes: this.#sizeBytes };
  }

  /**
   * Runs an action and records its outcome. If an entry was lost or cannot be written, only vital actions run until the log is
   * writable again.
   * @throws QuorateError errors of the action; IO_ERROR or DISK_FULL if the log cannot be written; OVERLOADED for a user with
   * too many entries
   */
  async run<T>(action: AuditedAction, run: () => Promise<T> | T): Promise<T> {
    if (action.isVital !== true) {
      if (action.isUnlimited !== true) {
        this.#limiter.count(action.user);
      }
      this.#guardWrite(action, 'not started', () => this.#requireRoom());
    }
    let result: T;
    try {
      result = await run();
    } catch (thrown) {
      const error = asQuorateError(thrown);
      if (isRecorded(error)) {
        this.#append(action, error.code);
      }
      throw thrown;
    }
    this.#append(action, 'ok');
    return result;
  }

  #requireRoom(): void {
    const { directory } = this.#options;
    this.#reserve.allocate(directory);
    this.#reserve.requireRoom(directory, maxEntryBytes);
    this.#recordLostEntries();
  }

  #append(action: AuditedAction, outcome: string): void {
    this.#guardWrite(action, outcome, () => {
      this.#recordLostEntries();
      this.#write(this.#lineOf(action, outcome));
    });
  }

  /** Records the number of lost entries before the next one. */
  #recordLostEntries(): void {
    if (this.#lostEntries > 0) {
      const request = { lostEntries: this.#lostEntries };
      this.#write(this.#lineOf({ action: 'audit.resume', user: '', address: '', request }, 'ok'));
      this.#lostEntries = 0;
    }
  }

  /** Runs a write to the log. If it fails, counts the entry as lost, and rethrows the error unless the action is vital. */
  #guardWrite({ action, user, isVital }: AuditedAction, outcome: string, record: () => void): void {
    try {
      record();
    } catch (error) {
      this.#lostEntries += 1;
      this.#failedEntries += 1;
      const { logger } = this.#options.runtime;
      logger.error({ err: error, action, user, outcome }, 'could not write an audit log entry');
      if (isVital !== true) {
        throw error;
      }
    }
  }

  #lineOf({ action, user, tokenId, address, request }: AuditedAction, outcome: string): Uint8Array {
    const { runtime, node } = this.#options;
    const entry = {
      time: isoTime(runtime.clock.nowMs()),
      node: node.nodeName,
      nodeId: node.nodeId,
      user: auditedRequest(user),
      ...(tokenId !== undefined && { tokenId }),
      address,
      action,
      request: auditedRequest(request),
      outcome,
    };
    const line = lineOf(entry);
    return line.length > maxEntryBytes ? lineOf({ ...entry, request: '[too long]' }) : line;
  }

  #write(line: Uint8Array): void {
    this.#reserve.releaseIfNeeded(() => {
      let file = this.#file ?? this.#openNewest();
      if (this.#sizeBytes > 0 && this.#sizeBytes + line.length > this.#options.maxFileBytes) {
        file = this.#rotate(file);
      }
      try {
        file.writeSync(line, this.#sizeBytes);
        file.syncSync();
      } catch (error) {
        // Removes a partial entry, which a shorter next one would not overwrite completely.
        file.truncateSync(this.#sizeBytes);
        throw error;
      }
      this.#sizeBytes += line.length;
    });
  }

  #rotate(fullFile: FileHandle): FileHandle {
    const next = createFile(this.#options, this.#fileNumber + 1);
    fullFile.closeSync();
    this.#file = next;
    this.#fileNumber += 1;
    this.#sizeBytes = 0;
    const { runtime, maxFiles } = this.#options;
    for (const old of fileNumbers(this.#options).slice(0, -maxFiles)) {
      runtime.files.removeSync(filePath(this.#options, old));
    }
    return next;
  }

  /** Removes a partial last line after a crash; its action was never answered. */
  #truncateTornLine(file: FileHandle): void {
    const start = Math.max(0, this.#sizeBytes - maxEntryBytes);
    const tail = Buffer.alloc(this.#sizeBytes - start);
    file.readSync(tail, start);
    const end = start + tail.lastIndexOf('\n') + 1;
    if (end < this.#sizeBytes) {
      file.truncateSync(end);
      this.#sizeBytes = end;
    }
  }

  [Symbol.dispose](): void {
    this.#file?.closeSync();
  }
}

function lineOf(entry: object): Buffer {
  return Buffer.from(`${JSON.stringify(entry)}\n`);
}

function createFile(options: AuditLogOptions, number: number): FileHandle {
  const { files } = options.runtime;
  const file = files.openSync(filePath(options, number), 'create');
  files.syncDirectorySync(options.directory);
  return file;
}

function filePath({ directory }: AuditLogOptions, number: number): string {
  return path.join(directory, `audit-${String(number).padStart(numberDigits, '0')}.jsonl`);
}

/** Numbers of the existing files, ascending. */
function fileNumbers({ directory, runtime }: AuditLogOptions): number[] {
  return runtime.files.listSync(directory).flatMap((name) => {
    const match = filePattern.exec(name);
    return match === null ? [] : [Number(match[1])];
  });
}

/** Matches names of fields that contain secrets. */
const secretNamePattern = /password|token$|secret/i;

/** Recorded characters of a string, and entries of a list. */
const maxTextLength = 256;
const maxListLength = 32;

/** Recorded depth of nested messages. */
const maxDepth = 4;

/**
 * Prepares a request for the audit log: omits empty fields, replaces secrets by `[secret]` and bytes by their count, and
 * truncates long strings and lists, so that one request cannot fill the log.
 */
function auditedRequest(request: unknown): unknown {
  return redacted(request, 0);
}

function redacted(value: unknown, depth: number): unknown {
  if (typeof value === 'string') {
    return value.length > maxTextLength ? `${value.slice(0, maxTextLength)}…` : value;
  }
  if (typeof value === 'bigint') {
    return Number(value);
  }
  if (value instanceof Uint8Array) {
    return `[${value.length} bytes]`;
  }
  if (typeof value !== 'object' || value === null) {
    return value;
  }
  if (depth === maxDepth) {
    return '…';
  }
  if (Array.isArray(value)) {
    return value.slice(0, maxListLength).map((entry: unknown) => redacted(entry, depth + 1));
  }
  return Object.fromEntries(nonEmptyFields(value).map(([name, field]) => [name, redactedField(name, field, depth)]));
}

function nonEmptyFields(message: object): [string, unknown][] {
  return Object.entries(message).filter(
    ([, field]) => field !== undefined && field !== '' && field !== 0 && !(Array.isArray(field) && field.length === 0),
  );
}

function redactedField(name: string, field: unknown, depth: number): unknown {
  return secretNamePattern.test(name) ? '[secret]' : redacted(field, depth + 1);
}

/** Room for some thousand audit log entries. */
const reserveBytes = 1024 * 1024;

/** Minimum free space for recreating the reserve; otherwise it would take the space that it has just freed. */
const minFreeToAllocateBytes = 8 * reserveBytes;

/** A file that reserves disk space for data that must be written even when the disk is full. */
class DiskReserve {
  readonly #files: FileSystem;
  readonly #path: string;
  #isAllocated: boolean;

  constructor(files: FileSystem, path: string) {
    this.#files = files;
    this.#path = path;
    this.#isAllocated = files.fileSizeSync(path) === reserveBytes;
  }

  /** Creates the file if it is missing and the disk has room. */
  allocate(directory: string): void {
    if (this.#isAllocated || this.#files.freeBytesSync(directory) < minFreeToAllocateBytes) {
      return;
    }
    try {
      this.#files.writeFileAtomicSync(this.#path, new Uint8Array(reserveBytes));
      this.#isAllocated = true;
    } catch (error) {
      if (!refusesWrites(error)) {
        throw error;
      }
    }
  }

  /** @throws QuorateError DISK_FULL if neither the reserve nor the disk has enough room */
  requireRoom(directory: string, neededBytes: number): void {
    const freeBytes = this.#isAllocated ? neededBytes : this.#files.freeBytesSync(directory);
    if (freeBytes < neededBytes) {
      throw new QuorateError('DISK_FULL', `the disk has only ${freeBytes} bytes free, too few for the audit log`, {
        hint: 'Free some disk space. Reads and logins still work.',
        details: { freeBytes, neededBytes },
      });
    }
  }

  /** Runs `write`. If the disk is full, deletes the reserve and tries again. */
  releaseIfNeeded(write: () => void): void {
    try {
      write();
    } catch (error) {
      if (!this.#isAllocated || !refusesWrites(error)) {
        throw error;
      }
      this.#isAllocated = false;
      this.#files.removeSync(this.#path);
      write();
    }
  }
}

const windowMs = 60_000;

/** Maximum number of entries that one user can cause within the window. */
export const maxUserEntries = 600;

/**
 * Limits the entries that one user can cause. Each entry is fsynced and takes the place of an older one, so otherwise
 * anyone could keep the server busy and remove the traces of earlier actions.
 */
class EntryLimiter {
  readonly #clock: Clock;
  readonly #counts = new Map<string, number>();
  #windowStartMs = Number.NEGATIVE_INFINITY;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** @throws QuorateError OVERLOADED, with `details.retryAfterMs` */
  count(user: string): void {
    const nowMs = this.#clock.monotonicMs();
    if (nowMs - this.#windowStartMs >= windowMs) {
      this.#counts.clear();
      this.#windowStartMs = nowMs;
    }
    const count = this.#counts.get(user) ?? 0;
    if (count >= maxUserEntries) {
      const retryAfterMs = Math.ceil(this.#windowStartMs + windowMs - nowMs);
      throw new QuorateError('OVERLOADED', `${user} has sent ${maxUserEntries} audited requests within a minute`, {
        hint: `Try again in ${Math.ceil(retryAfterMs / 1_000)} seconds.`,
        details: { retryAfterMs },
      });
    }
    this.#counts.set(user, count + 1);
  }
}
