/**
 * Closes databases that nobody uses, so that a node can have many more databases than it keeps open. Most groups share the lease of their
 * node, and a few send heartbeats of their own.
 */
import { defaultMaxGroups } from '../../../config/interface.ts';
import type { Database } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import { mapConcurrently, noteClosedDatabase, type Runtime, Schedule, Slots } from '../../../runtime/interface.ts';
import type { NodeOptions } from '../../basics/settings/node-options.ts';
import type { DatabaseSpecification } from '../../basics/settings/specification.ts';

/** How many databases are opened or closed in parallel; each uses a core for a moment. */
const maxConcurrency = 4;

/** How long a database must be unused before it is closed, in milliseconds: opening it again costs more than keeping it a moment. */
const minUnusedMs = 3_000;

/** After this time, in milliseconds, an unused database is closed even if there is room for more open ones. */
const idleTimeoutMs = 60_000;

/** Interval of evictions while too many databases are open, in milliseconds. It grows with the number of open databases. */
const minEvictionIntervalMs = 250;
const evictionIntervalPerDatabaseMs = 1;

export interface OpenLimits {
  /** Maximum number of open databases; beyond it, the least recently used ones are closed. */
  readonly maxOpen: number;
  /** Number of databases that stay open, however long they are unused. */
  readonly minOpen: number;
  /** The same as `maxOpen`, for databases whose groups have heartbeats of their own, which take processor time. */
  readonly maxOpenInGroups: number;
  /** Whether groups with a node lease count against `maxOpenInGroups`, too. */
  readonly countsAllGroups?: boolean;
}

type LimitOptions = Pick<NodeOptions['limits'], 'maxOpenDatabases' | 'minOpenDatabases' | 'maxGroups'>;

export function openLimits({ maxOpenDatabases, minOpenDatabases, maxGroups }: LimitOptions): OpenLimits {
  // Members of earlier versions refuse more groups than the option says. Half stay free for databases that are opened suddenly.
  const halfOfMaxGroups = Math.floor(maxGroups / 2);
  // An operator who has lowered `maxGroups` wants fewer open databases, so all groups count then.
  return {
    maxOpen: maxOpenDatabases,
    minOpen: minOpenDatabases,
    maxOpenInGroups: halfOfMaxGroups,
    countsAllGroups: maxGroups < defaultMaxGroups,
  };
}

/** What eviction needs from an open database. */
export interface EvictableDatabase {
  readonly openDatabase: Database | undefined;
  readonly name: string;
  readonly specification: Pick<DatabaseSpecification, 'isInGroup' | 'sources'>;
  /** Whether its group has a heartbeat of its own instead of a node lease. */
  readonly hasHeartbeat: boolean;
  /** When it was last used, by the monotonic clock; undefined if that was after `latestMs`, or while it must stay open. */
  unusedSinceMs(latestMs?: number): number | undefined;
  /** Closes it, unless something has used it after `sinceMs`. */
  closeUnused(sinceMs: number): Promise<void>;
}

interface EvictionCandidate {
  readonly database: EvictableDatabase;
  readonly sinceMs: number;
}

/**
 * The open databases of a node, as an LRU cache. Unused databases are closed after a minute, or within seconds while too many are open, the
 * least recently used first. The limit is soft: a database in use is never closed.
 */
export class OpenDatabases implements Disposable {
  readonly #runtime: Runtime;
  readonly limits: OpenLimits;
  readonly #schedule: Schedule;
  readonly #open = new Set<EvictableDatabase>();
  readonly #openSlots = new Slots(maxConcurrency);

  constructor(runtime: Runtime, limits: OpenLimits) {
    this.#runtime = runtime;
    this.limits = { ...limits, minOpen: Math.min(limits.maxOpen, limits.minOpen) };
    this.#schedule = new Schedule(runtime.timers);
  }

  get size(): number {
    return this.#open.size;
  }

  *[Symbol.iterator](): Generator<Database, void, undefined> {
    for (const { openDatabase } of this.#open) {
      if (openDatabase !== undefined) {
        yield openDatabase;
      }
    }
  }

  add(database: EvictableDatabase): void {
    this.#open.add(database);
    this.#scheduleEviction();
  }

  delete(database: EvictableDatabase): void {
    this.#open.delete(database);
    // Prompts the process to free the memory of closed databases, which Node and the C library would otherwise keep.
    noteClosedDatabase();
  }

  /**
   * Runs `open` in one of a few slots, which limit how many databases are opened at the same time.
   * @throws QuorateError UNAVAILABLE while the node stops
   */
  async withOpenSlot<T>(open: () => Promise<T>): Promise<T> {
    using _slot = await this.#openSlots.acquire();
    if (this.#schedule.hasEnded) {
      throw new QuorateError('UNAVAILABLE', 'this server is stopping');
    }
    return await open();
  }

  #scheduleEviction(): void {
    const { size } = this.#open;
    const { minOpen } = this.limits;
    const close = () => void this.#evict().then(() => this.#scheduleEviction());
    // `soon` and `later` name two independent timers; `within` does nothing while the timer of that name is pending.
    if (this.#countOverLimit > 0 || this.#groupCountOverLimit > 0) {
      this.#schedule.within(Math.max(minEvictionIntervalMs, size * evictionIntervalPerDatabaseMs), close, 'soon');
    } else if (size > minOpen) {
      this.#schedule.within(idleTimeoutMs / 4, close, 'later');
    }
  }

  get #countOverLimit(): number {
    return this.#open.size - this.limits.maxOpen;
  }

  get #groupCountOverLimit(): number {
    return [...this.#open].filter((database) => this.#countsAsGroup(database)).length - this.limits.maxOpenInGroups;
  }

  #countsAsGroup(database: EvictableDatabase): boolean {
    return this.limits.countsAllGroups ? database.specification.isInGroup : database.hasHeartbeat;
  }

  async #evict(): Promise<void> {
    const { size } = this.#open;
    const { minOpen } = this.limits;
    const nowMs = this.#runtime.clock.monotonicMs();
    const isExpired = ({ sinceMs }: EvictionCandidate) => nowMs - sinceMs >= idleTimeoutMs;
    const candidates = this.#evictionCandidates();
    const overLimit = candidates.slice(0, Math.max(0, this.#countOverLimit));
    const overGroupLimit = candidates
      .filter(({ database }) => this.#countsAsGroup(database))
      .slice(0, Math.max(0, this.#groupCountOverLimit));
    const longUnused = candidates.filter(isExpired).slice(0, Math.max(0, size - minOpen));
    const toClose = [...new Set([...longUnused, ...overLimit, ...overGroupLimit])];
    // Closing is urgent only beyond a limit. Otherwise it goes one database at a time, so that clients hardly notice it.
    const concurrency = overLimit.length + overGroupLimit.length > 0 ? maxConcurrency : 1;
    await mapConcurrently(toClose, concurrency, async ({ database, sinceMs }) => {
      if (!this.#schedule.hasEnded) {
        await database.closeUnused(sinceMs).catch((error: unknown) => {
          const fields = { database: database.name, error: String(error) };
          this.#runtime.logger.warn(fields, 'could not close an idle database');
        });
      }
    });
  }

  /** The databases that may be closed, the least recently used first. */
  #evictionCandidates(): EvictionCandidate[] {
    const sourcesInUse = new Set([...this.#open].flatMap(({ specification }) => specification.sources));
    const latestMs = this.#runtime.clock.monotonicMs() - minUnusedMs;
    return [...this.#open]
      .map((database) => ({ database, sinceMs: database.unusedSinceMs(latestMs) ?? Number.POSITIVE_INFINITY }))
      .filter(({ database, sinceMs }) => sinceMs <= latestMs && !sourcesInUse.has(database.name))
      .sort((one, other) => one.sinceMs - other.sinceMs);
  }

  /** Opens and closes no more databases. */
  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
  }
}
