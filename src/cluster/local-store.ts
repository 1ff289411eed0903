/**
 * The SQLite schema and the transactions of the local coordinator: a key-value store with revisions and conditional commits like etcd,
 * which the nodes of one machine share. A change log lets mirrors (watches on a key prefix) read only what has changed.
 */
import { QuorateError } from '../errors/interface.ts';
import type { Machine, Runtime } from '../runtime/interface.ts';
import { SharedFile, type SqlValue } from '../sqlite/interface.ts';
import {
  type CommitAnswer,
  type CoordinatorChange,
  type CoordinatorCondition,
  type CoordinatorEntry,
  type CoordinatorListing,
  type MirrorUpdate,
  maxCoordinatorEntries,
} from './coordinator.ts';

const formatVersion = 1;

/** Maximum number of entries in the file; beyond it, calls fail with OVERLOADED. */
const maxStoredEntries = 500_000;

/** Number of changes that the file remembers. A mirror that has missed more reads all entries again. */
const maxLoggedChanges = 10_000;

/** Appended to a prefix, it sorts after all keys with that prefix. */
const highestCodePoint = '\u{10ffff}';

/**
 * Triggers fill the table `changes`, so that it also has the changes of nodes of earlier versions, which do not know it. It is not
 * copied into the next file. Only those nodes use `leases` and `lease_id`.
 */
const schema = `
  CREATE TABLE IF NOT EXISTS state (
    id INTEGER PRIMARY KEY CHECK (id = 1),
    format INTEGER NOT NULL,
    revision INTEGER NOT NULL,
    boot_id TEXT NOT NULL,
    file_id TEXT NOT NULL
  ) STRICT;
  CREATE TABLE IF NOT EXISTS leases (
    id TEXT PRIMARY KEY,
    ttl_ms REAL NOT NULL,
    ends_at_ms REAL NOT NULL
  ) STRICT, WITHOUT ROWID;
  CREATE TABLE IF NOT EXISTS entries (
    key TEXT PRIMARY KEY,
    value TEXT NOT NULL,
    created_revision INTEGER NOT NULL,
    changed_revision INTEGER NOT NULL,
    lease_id TEXT
  ) STRICT, WITHOUT ROWID;
  CREATE INDEX IF NOT EXISTS entries_of_lease ON entries (lease_id);
  CREATE TABLE IF NOT EXISTS changes (id INTEGER PRIMARY KEY, key TEXT NOT NULL) STRICT;
  CREATE TRIGGER IF NOT EXISTS log_insert AFTER INSERT ON entries BEGIN INSERT INTO changes (key) VALUES (new.key); END;
  CREATE TRIGGER IF NOT EXISTS log_update AFTER UPDATE ON entries BEGIN INSERT INTO changes (key) VALUES (new.key); END;
  CREATE TRIGGER IF NOT EXISTS log_delete AFTER DELETE ON entries BEGIN INSERT INTO changes (key) VALUES (old.key); END;
  CREATE TRIGGER IF NOT EXISTS trim_changes AFTER INSERT ON changes BEGIN
    DELETE FROM changes WHERE id <= new.id - ${maxLoggedChanges};
  END;
`;

const tables = ['state', 'leases', 'entries'] as const;

/** How far a mirror has read the changes of a file. */
export interface LocalCursor {
  readonly store: LocalStore;
  readonly changeId: number;
  readonly revision: number;
}

/** Content of a file of the coordinator `local`, and the rules for changing it. No call waits for other processes. */
export class LocalStore implements Disposable {
  readonly #filePath: string;
  readonly #file: SharedFile;
  readonly #machine: Machine;
  readonly #fileId: string;
  #lastSeenRevision = 0;
  /** Why this file must no longer be used. */
  #failure: QuorateError | undefined;

  private constructor(filePath: string, file: SharedFile, machine: Machine) {
    this.#filePath = filePath;
    this.#file = file;
    this.#machine = machine;
    this.#fileId = machine.fileId(filePath) ?? '';
  }

  /** @throws QuorateError DATABASE_LOCKED, DATABASE_CORRUPT, IO_ERROR, DISK_FULL */
  static open(filePath: string, { clock, logger }: Runtime, machine: Machine): LocalStore {
    const file = SharedFile.open(filePath, schema);
    try {
      const store = new LocalStore(filePath, file, machine);
      const warning = file.write(() => store.#initializeState(clock.nowMs()));
      if (warning !== undefined) {
        logger.warn({ file: filePath }, warning);
      }
      return store;
    } catch (error) {
      file[Symbol.dispose]();
      throw error;
    }
  }

  /**
   * Copies a file, even while another process holds its lock.
   * @throws QuorateError DATABASE_CORRUPT, IO_ERROR, DISK_FULL
   */
  static copy(from: string, to: string, machine: Machine): void {
    using source = SharedFile.open(from);
    using target = SharedFile.open(to, schema);
    const rows = source.read(() => {
      const existingTables = new Set(
        source.rows("SELECT name FROM sqlite_schema WHERE type = 'table'").map(({ name }) => name),
      );
      return tables.flatMap((table) =>
        existingTables.has(table)
          ? source.rows(`SELECT * FROM ${table}`).map((row) => ({ table, values: Object.values(row) }))
          : [],
      );
    });
    target.write(() => {
      for (const { table, values } of rows) {
        target.run(`INSERT INTO ${table} VALUES (${values.map(() => '?').join(', ')})`, ...values);
      }
      target.run('UPDATE state SET file_id = ?', machine.fileId(to) ?? '');
    });
  }

  /** Changes when another process has changed something. */
  get dataVersion(): number {
    return this.#file.dataVersion;
  }

  get(key: string): CoordinatorEntry | undefined {
    return this.#inReadTransaction(() => this.#selectEntries('WHERE key = ?', key)[0]);
  }

  list(prefix: string): CoordinatorListing {
    const end = prefix + highestCodePoint;
    const limit = maxCoordinatorEntries + 1;
    return this.#inReadTransaction((revision) => ({
      revision,
      entries: this.#selectEntries('WHERE key >= ? AND key < ? ORDER BY key LIMIT ?', prefix, end, limit),
    }));
  }

  keys(prefix: string): string[] {
    const sql = 'SELECT key FROM entries WHERE key >= ? AND key < ? ORDER BY key';
    return this.#inReadTransaction(() =>
      this.#file.rows(sql, prefix, prefix + highestCodePoint).map(({ key }) => String(key)),
    );
  }

  /** Reads the wanted entries under a prefix that have changed since a cursor, or all of them if that is not known. */
  changesSince(
    cursor: LocalCursor | undefined,
    prefix: string,
    wants: (key: string) => boolean,
  ): { readonly update: MirrorUpdate; readonly cursor: LocalCursor } {
    return this.#inReadTransaction((revision) => {
      const changeId = Number(this.#file.rows('SELECT max(id) AS id FROM changes')[0]?.id ?? 0);
      const isComplete = cursor?.store !== this || changeId - cursor.changeId > maxLoggedChanges;
      const rows = isComplete
        ? this.#file.rows('SELECT key FROM entries WHERE key >= ? AND key < ?', prefix, prefix + highestCodePoint)
        : this.#file.rows('SELECT DISTINCT key FROM changes WHERE id > ?', cursor.changeId);
      const entries: CoordinatorEntry[] = [];
      const deletedKeys: string[] = [];
      for (const key of rows.map((row) => String(row.key)).filter((key) => key.startsWith(prefix) && wants(key))) {
        const [entry] = this.#selectEntries('WHERE key = ?', key);
        if (entry === undefined) {
          deletedKeys.push(key);
        } else {
          entries.push(entry);
        }
      }
      return { update: { revision, isComplete, entries, deletedKeys }, cursor: { store: this, changeId, revision } };
    });
  }

  commit(conditions: readonly CoordinatorCondition[], changes: readonly CoordinatorChange[]): CommitAnswer {
    return this.#inWriteTransaction((revision) => {
      if (!conditions.every((condition) => this.#conditionHolds(condition))) {
        return { done: false, revision };
      }
      if (changes.length === 0) {
        return { done: true, revision };
      }
      const next = this.#nextRevision();
      for (const change of changes) {
        this.#applyChange(change, next);
      }
      this.#checkEntryLimit();
      return { done: true, revision: next };
    });
  }

  /**
   * Like `commit`, without an fsync, which can take longer than a lease while a large transaction is written to the same disk. A power
   * failure ends all nodes of this coordinator with their leases, so it does not matter whether their last renewals survive.
   */
  renew(conditions: readonly CoordinatorCondition[], changes: readonly CoordinatorChange[]): CommitAnswer {
    return this.#file.withoutFsync(() => this.commit(conditions, changes));
  }

  [Symbol.dispose](): void {
    this.#file[Symbol.dispose]();
  }

  /** First transaction of this process. @returns a warning for the administrator, if any */
  #initializeState(nowMs: number): string | undefined {
    const [state] = this.#file.rows('SELECT format, revision, boot_id, file_id FROM state');
    const { bootId } = this.#machine;
    if (state === undefined) {
      this.#file.run('INSERT INTO state VALUES (1, ?, 0, ?, ?)', formatVersion, bootId, this.#fileId);
      return undefined;
    }
    if (state.format !== formatVersion) {
      throw new QuorateError('FORMAT_VERSION', `${this.#filePath} has the unsupported format ${state.format}`, {
        hint: 'Another version of Quorate created it. Run the same version on all nodes of this machine.',
      });
    }
    const isCopy = state.file_id !== this.#fileId;
    // The original may have continued after the copy was made. It created less than one revision per millisecond, so jumping to the current
    // time passes all of its revisions.
    const startRevision = isCopy ? Math.max(Number(state.revision), Math.floor(nowMs)) : Number(state.revision);
    this.#file.run('UPDATE state SET revision = ?, boot_id = ?, file_id = ?', startRevision, bootId, this.#fileId);
    if (isCopy || state.boot_id !== bootId) {
      this.#removeLeases();
    }
    return isCopy ? `the coordinator's file is a copy; its revisions continue at ${startRevision}` : undefined;
  }

  #inReadTransaction<Result>(action: (revision: number) => Result): Result {
    return this.#file.read(() => action(this.#verifyFile()));
  }

  #inWriteTransaction(action: (revision: number) => CommitAnswer): CommitAnswer {
    const answer = this.#file.write(() => action(this.#verifyFile()));
    this.#lastSeenRevision = answer.revision;
    return answer;
  }

  /** Checks that the file was not replaced or reset, and returns its revision. @throws QuorateError COORDINATOR_UNAVAILABLE */
  #verifyFile(): number {
    if (this.#failure !== undefined) {
      throw this.#failure;
    }
    const [state] = this.#file.rows('SELECT revision, boot_id FROM state');
    const revision = Number(state?.revision);
    if (this.#machine.fileId(this.#filePath) !== this.#fileId) {
      throw this.#markFailed(
        'was removed or replaced',
        'Do not change the coordinator folder while nodes are running. Restart them.',
      );
    }
    if (state?.boot_id !== this.#machine.bootId) {
      throw this.#markFailed(
        'is used by another machine, or by a container with a separate clock',
        'Nodes on several machines need --coordinator etcd.',
      );
    }
    if (revision < this.#lastSeenRevision) {
      throw this.#markFailed(
        'was reset to an earlier state',
        'Restart all nodes of this machine with a copy of the folder.',
      );
    }
    this.#lastSeenRevision = revision;
    return revision;
  }

  #markFailed(what: string, hint: string): QuorateError {
    this.#failure = new QuorateError('COORDINATOR_UNAVAILABLE', `${this.#filePath} ${what}`, { hint });
    return this.#failure;
  }

  #nextRevision(): number {
    return Number(this.#file.rows('UPDATE state SET revision = revision + 1 RETURNING revision')[0]?.revision);
  }

  /** Ends the leases of nodes of earlier versions, whose clock is no longer valid. */
  #removeLeases(): void {
    if (this.#file.run('DELETE FROM entries WHERE lease_id IS NOT NULL') > 0) {
      this.#nextRevision();
    }
    this.#file.run('DELETE FROM leases');
  }

  #conditionHolds({ key, changedRevision }: CoordinatorCondition): boolean {
    return (this.#selectEntries('WHERE key = ?', key)[0]?.changedRevision ?? 0) === changedRevision;
  }

  #applyChange({ key, value }: CoordinatorChange, revision: number): void {
    if (value === undefined) {
      this.#file.run('DELETE FROM entries WHERE key = ?', key);
      return;
    }
    this.#file.run(
      `INSERT INTO entries VALUES (?1, ?2, ?3, ?3, NULL)
       ON CONFLICT DO UPDATE SET value = ?2, changed_revision = ?3, lease_id = NULL`,
      key,
      value,
      revision,
    );
  }

  #checkEntryLimit(): void {
    const [row] = this.#file.rows('SELECT count(*) AS count FROM entries');
    if (Number(row?.count) > maxStoredEntries) {
      throw new QuorateError('OVERLOADED', `${this.#filePath} has reached its limit of ${maxStoredEntries} entries`, {
        hint: 'Delete databases that are no longer needed, or move the groups to etcd: quorate group move',
        details: { limit: maxStoredEntries },
      });
    }
  }

  #selectEntries(condition: string, ...parameters: readonly SqlValue[]): CoordinatorEntry[] {
    const sql = `SELECT key, value, created_revision, changed_revision FROM entries ${condition}`;
    return this.#file.rows(sql, ...parameters).map((row) => ({
      key: String(row.key),
      value: String(row.value),
      createdRevision: Number(row.created_revision),
      changedRevision: Number(row.changed_revision),
    }));
  }
}
