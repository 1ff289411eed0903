import { hasDashboardComment, withDashboardComment } from '../../../admin/interface.ts';
import type { StatementCost } from '../../../proto/interface.ts';
import { type Clock, unslicedCopy } from '../../../runtime/interface.ts';
import { type Statement, type StatementResult, sqlWithoutValues } from '../../../sqlite/interface.ts';
import type { RunningSql, SqlSource } from './running-sql.ts';

/** Maximum number of entries. Beyond it, those with the least total time are evicted. */
const maxEntries = 2_000;

/** Limits of the cache of normalized statements: number of texts, and their total length. Beyond either, the cache is cleared. */
const maxCachedTexts = 5_000;
const maxCachedCharacters = 4 * 1024 * 1024;

/** Only this many characters of a statement are used as its cache key. */
const maxKeyLength = 16 * 1024;

/** Durations are counted in a logarithmic histogram, with this many buckets for each doubling, from a microsecond to about two minutes. */
const bucketsPerDoubling = 4;
const bucketCount = 27 * bucketsPerDoubling;

/**
 * Matches most literals, for a cheap cache key. It need not be exact, as long as texts with the same key normalize to the same statement.
 */
const literalPattern = /'[^']*'|\b\d+(?:\.\d+)?\b/g;

/** What a normalized statement of one user on one database has cost. */
class Entry implements StatementCost {
  readonly database: string;
  readonly user: string;
  readonly sql: string;
  count = 0;
  totalMs = 0;
  maxMs = 0;
  waitedMs = 0;
  rows = 0;
  readonly #buckets = new Uint32Array(bucketCount);

  constructor(database: string, user: string, sql: string) {
    this.database = database;
    this.user = user;
    this.sql = sql;
  }

  add(elapsedMs: number, waitedMs: number, rows: number): void {
    this.count += 1;
    this.totalMs += elapsedMs;
    this.maxMs = Math.max(elapsedMs, this.maxMs);
    this.waitedMs += waitedMs;
    this.rows += rows;
    const bucket = bucketOf(elapsedMs * 1_000);
    this.#buckets[bucket] = (this.#buckets[bucket] as number) + 1;
  }

  get p99Ms(): number {
    let remainingCount = Math.ceil(this.count * 0.99);
    const bucket = this.#buckets.findIndex((count) => {
      remainingCount -= count;
      return remainingCount <= 0;
    });
    return Math.min(this.maxMs, bucketEndMicroseconds(bucket) / 1_000);
  }
}

/** The bucket of a duration: its highest bit, and the two bits after that. */
function bucketOf(microseconds: number): number {
  const value = Math.min(microseconds, 2 ** 27 - 1) | 0;
  if (value < bucketsPerDoubling) {
    return value;
  }
  const doublings = 31 - Math.clz32(value);
  return (doublings - 1) * bucketsPerDoubling + ((value >> (doublings - 2)) & (bucketsPerDoubling - 1));
}

/** Where the next bucket begins, in microseconds. */
function bucketEndMicroseconds(bucket: number): number {
  const next = bucket + 1;
  const doublings = Math.floor(next / bucketsPerDoubling) + 1;
  return next < bucketsPerDoubling ? next : 2 ** doublings * (1 + (next % bucketsPerDoubling) / bucketsPerDoubling);
}

/** The entries of a normalized statement, by database and user. */
interface NormalizedStatement {
  readonly sql: string;
  readonly entries: Map<string, Map<string, Entry>>;
  lastUsedEntry: Entry | undefined;
}

type AnsweredSql = Pick<RunningSql, 'source' | 'statements' | 'startedAtMs'>;

/**
 * Counts which statements of a node take the most time, as `pg_stat_statements` does in PostgreSQL. Statements are normalized: those that
 * differ only in their literal values count as one.
 */
export class StatementStatistics {
  readonly #clock: Clock;
  readonly #countingSinceMs: number;
  /** Caches the normalized form of a statement by its text, and by its text without literals, so that few statements must be normalized. */
  readonly #normalizedByText = new Map<string, NormalizedStatement>();
  #cachedCharacters = 0;
  /** All normalized statements that have entries, by their text. */
  readonly #normalizedStatements = new Map<string, NormalizedStatement>();
  #entryCount = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
    this.#countingSinceMs = clock.monotonicMs();
  }

  /** How long it has counted, in milliseconds. */
  get durationMs(): number {
    return this.#clock.monotonicMs() - this.#countingSinceMs;
  }

  /** Counts answered statements with the time for which they waited. */
  recordAnswered({ source, statements, startedAtMs }: AnsweredSql, results: readonly StatementResult[]): void {
    let waitedMs = this.#clock.monotonicMs() - startedAtMs;
    for (const { elapsedMs = 0 } of results) {
      waitedMs -= elapsedMs;
    }
    this.recordResults(source, statements, results, Math.max(0, waitedMs));
  }

  /** Counts answered statements. Those that another node ran have no time, and are counted there. */
  recordResults(
    source: SqlSource,
    statements: readonly Statement[],
    results: readonly StatementResult[],
    waitedMs = 0,
  ): void {
    for (let i = 0; i < results.length; i += 1) {
      const { elapsedMs, rows, changes } = results[i] as StatementResult;
      const statement = statements[i];
      if (elapsedMs !== undefined && statement !== undefined) {
        this.#entryOf(source, statement.sql).add(elapsedMs, waitedMs / results.length, rows.length || changes);
      }
    }
  }

  /** Counts an interrupted statement with the time for which it ran. */
  recordInterrupted({ source, statements: [statement], startedAtMs }: AnsweredSql): void {
    if (statement !== undefined) {
      this.#entryOf(source, statement.sql).add(this.#clock.monotonicMs() - startedAtMs, 0, 0);
    }
  }

  #entryOf({ name, identity: { user } }: SqlSource, sql: string): Entry {
    const normalizedStatement = this.#lookUpNormalized(sql);
    const { lastUsedEntry } = normalizedStatement;
    if (lastUsedEntry !== undefined && lastUsedEntry.database === name && lastUsedEntry.user === user) {
      return lastUsedEntry;
    }
    let users = normalizedStatement.entries.get(name);
    if (users === undefined) {
      users = new Map();
      normalizedStatement.entries.set(name, users);
    }
    let entry = users.get(user);
    if (entry === undefined) {
      entry = new Entry(name, user, normalizedStatement.sql);
      users.set(user, entry);
      this.#entryCount += 1;
      if (this.#entryCount > maxEntries) {
        this.#evict(entry);
      }
    }
    normalizedStatement.lastUsedEntry = entry;
    return entry;
  }

  #lookUpNormalized(sql: string): NormalizedStatement {
    const text = sql.length > maxKeyLength ? sql.slice(0, maxKeyLength) : sql;
    return this.#normalizedByText.get(text) ?? this.#normalize(text, sql);
  }

  #normalize(text: string, sql: string): NormalizedStatement {
    const key = text.replace(literalPattern, '?');
    let normalizedStatement = this.#normalizedByText.get(key);
    if (normalizedStatement === undefined) {
      const plain = sqlWithoutValues(sql);
      // The dashboard marks its own statements with an SQL comment. That is kept, so that lists can leave them out.
      const normalized = hasDashboardComment(sql) ? withDashboardComment(plain) : plain;
      normalizedStatement = this.#normalizedStatements.get(normalized) ?? {
        sql: normalized,
        entries: new Map(),
        lastUsedEntry: undefined,
      };
      this.#normalizedStatements.set(normalized, normalizedStatement);
      this.#cache(key, normalizedStatement);
    }
    this.#cache(text, normalizedStatement);
    return normalizedStatement;
  }

  #cache(text: string, normalizedStatement: NormalizedStatement): void {
    this.#cachedCharacters += text.length;
    if (this.#normalizedByText.size >= maxCachedTexts || this.#cachedCharacters > maxCachedCharacters) {
      this.#normalizedByText.clear();
      this.#cachedCharacters = text.length;
    }
    // A slice of a long statement would keep all of that statement in memory.
    this.#normalizedByText.set(unslicedCopy(text), normalizedStatement);
  }

  /** Evicts the tenth of the entries with the least total time, but never the one that was just added. */
  #evict(added: Entry): void {
    const kept = new Set(
      this.#allEntries()
        .sort((one, other) => other.totalMs - one.totalMs)
        .slice(0, maxEntries * 0.9),
    );
    kept.add(added);
    for (const [sql, normalizedStatement] of this.#normalizedStatements) {
      normalizedStatement.lastUsedEntry = undefined;
      for (const [database, users] of normalizedStatement.entries) {
        for (const [user, entry] of users) {
          if (!kept.has(entry)) {
            users.delete(user);
          }
        }
        if (users.size === 0) {
          normalizedStatement.entries.delete(database);
        }
      }
      if (normalizedStatement.entries.size === 0) {
        this.#normalizedStatements.delete(sql);
      }
    }
    this.#normalizedByText.clear();
    this.#cachedCharacters = 0;
    this.#entryCount = kept.size;
  }

  #allEntries(): Entry[] {
    return [...this.#normalizedStatements.values()].flatMap(({ entries }) =>
      [...entries.values()].flatMap((users) => [...users.values()]),
    );
  }

  /** Lists all entries, by descending total time. */
  list(): readonly StatementCost[] {
    return this.#allEntries().sort((one, other) => other.totalMs - one.totalMs);
  }
}
