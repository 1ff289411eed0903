import { isDeepStrictEqual } from 'node:util';
import type { Upstream } from '../../../database/interface.ts';
import { asQuorateError, QuorateError } from '../../../errors/interface.ts';
import type { ErrorInfo, ListDatabasesResponse, ServerFollowerStatus } from '../../../proto/interface.ts';
import type { UpstreamDirectory } from '../../../replication/interface.ts';
import { type Backoff, createBackoff, mapConcurrently, type Runtime, Schedule } from '../../../runtime/interface.ts';
import { builtInDatabases } from '../../basics/settings/database-names.ts';
import type { DatabaseCatalog } from '../../catalog/databases/database-catalog.ts';
import type { ManagedDatabase } from '../../catalog/databases/managed-database.ts';
import { catalogVersion, type VersionedCatalog } from './database-list.ts';
import { type FollowPlan, type LocalDatabase, planFollowing } from './follow-plan.ts';

/** Minimum time between two polls for each database of the server, in milliseconds: long lists cost both nodes time. */
const intervalPerDatabaseMs = 1;

/** How many databases are created at the same time. */
const maxConcurrentCreations = 4;

/** How long a new replica may delay the creation of the next one, in milliseconds: large databases are copied beside others. */
const firstContentTimeoutMs = 5_000;

/** How many consecutive responses must lack a database before it is removed here. */
const answersBeforeRemoval = 2;

export interface ServerFollowerOptions {
  readonly databases: Pick<DatabaseCatalog, 'list' | 'find' | 'create' | 'changeSettings'> & VersionedCatalog;
  /** Deletes a database, and lets its backups expire. `check` throws to prevent that. */
  readonly delete: DatabaseCatalog['delete'];
  /** Takes a database off this node and keeps its files. `check` throws to prevent that. */
  readonly setAside: (name: string, check: (database: ManagedDatabase) => void) => Promise<void>;
  /** Lists the databases of the followed server. */
  readonly directory: UpstreamDirectory;
  readonly runtime: Runtime;
  readonly nodeId: string;
  /** The server to follow: the upstream of the built-in database `systemdb`. Undefined without an upstream. */
  readonly upstream: () => Upstream | undefined;
  /** Whether the configured name patterns select a database. */
  readonly isWanted: (name: string) => boolean;
  readonly intervalMs: number;
  /** Longest wait between attempts while the server is unreachable. */
  readonly maxIntervalMs: number;
}

/** The followed server: its node id, its address, and the ids of the databases that were deleted there. */
interface FollowedServer {
  readonly id: string;
  readonly upstream: Upstream;
  readonly deletedIds: readonly Buffer[];
}

/**
 * Follows all databases of another server: polls it for its list, creates replicas of new databases and removes those that are
 * gone there. Databases that users created or changed here are left alone.
 */
export class ServerFollower implements AsyncDisposable {
  readonly #options: ServerFollowerOptions;
  readonly #schedule: Schedule;
  readonly #backoff: Backoff;
  readonly #consecutiveMissesByName = new Map<string, number>();
  /** The databases that are not followed, with the reason. */
  #leftAlone: ReadonlyMap<string, string> = new Map();
  /** Databases of which both servers are primaries: they were promoted here, and the followed server accepts writes again. */
  #splitBrainNames: ReadonlySet<string> = new Set();
  /** The last list from the server; it is reused while its digest is unchanged. */
  #lastAnswer: ListDatabasesResponse | undefined;
  /** The upstream and the version of the catalog for which `#lastAnswer` has left nothing to do. */
  #settledVersion: string | undefined;
  #state = 'asking';
  /** Whether this node once had all databases of the upstream. */
  #hasHadAllDatabases = false;
  #lastError: ErrorInfo | undefined;
  #running: Promise<void> | undefined;

  constructor(options: ServerFollowerOptions) {
    const { runtime, intervalMs, maxIntervalMs } = options;
    this.#options = options;
    this.#schedule = new Schedule(runtime.timers);
    this.#backoff = createBackoff(runtime.random, intervalMs, Math.max(intervalMs, maxIntervalMs));
  }

  start(): void {
    this.#running ??= this.#run();
  }

  status(): ServerFollowerStatus {
    const upstream = this.#options.upstream();
    return {
      upstream: upstream === undefined ? '' : `${upstream.host}:${upstream.port}`,
      state: this.#state,
      lastError: this.#lastError,
      leftAlone: [...this.#leftAlone].map(([name, reason]) => `${name}: ${reason}`),
    };
  }

  /** Address of the followed server if it is a primary of this database, too; otherwise undefined. */
  otherPrimaryOf(database: string): string | undefined {
    return this.#splitBrainNames.has(database) ? this.status().upstream : undefined;
  }

  /** @throws QuorateError UNAVAILABLE while databases of the upstream may be missing here since the start */
  requireAllDatabasesKnown(): void {
    if (!this.#hasHadAllDatabases && this.#options.upstream() !== undefined) {
      throw new QuorateError('UNAVAILABLE', 'this server does not know all databases of its upstream yet', {
        hint: 'Try again in a moment. If it lasts, see: quorate status',
      });
    }
  }

  /** Stops polling and waits for running changes. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#schedule[Symbol.dispose]();
    await this.#running;
  }

  async #run(): Promise<void> {
    let delayMs = 0;
    do {
      delayMs = await this.#poll();
    } while (await this.#schedule.pause(delayMs));
  }

  /** Polls once and applies the result; returns the wait until the next poll. */
  async #poll(): Promise<number> {
    const { directory, intervalMs } = this.#options;
    const upstream = this.#options.upstream();
    if (upstream === undefined) {
      this.#state = 'stopped';
      this.#splitBrainNames = new Set();
      return intervalMs;
    }
    let answer: ListDatabasesResponse;
    try {
      answer = await directory.listDatabases(upstream, this.#schedule.signal, this.#lastAnswer);
    } catch (error) {
      this.#reportUnreachable(asQuorateError(error));
      return this.#backoff.nextDelayMs();
    }
    const version = JSON.stringify([upstream, catalogVersion(this.#options.databases)]);
    const isUnchanged = this.#state === 'following' && answer === this.#lastAnswer && version === this.#settledVersion;
    this.#lastAnswer = answer;
    this.#backoff.reset();
    this.#state = 'following';
    this.#lastError = undefined;
    if (!isUnchanged) {
      this.#detectSplitBrain(answer);
      const { create, redirect, missing } = await this.#planAndExecute(answer, upstream);
      this.#settledVersion = create.length + redirect.length + missing.length === 0 ? version : undefined;
    }
    this.#hasHadAllDatabases = true;
    return Math.max(intervalMs, answer.databases.length * intervalPerDatabaseMs);
  }

  #reportUnreachable({ code, message, hint = '' }: QuorateError): void {
    const { runtime } = this.#options;
    if (this.#schedule.hasEnded) {
      return;
    }
    if (this.#lastError?.message !== message) {
      runtime.logger.warn({ code, error: message }, 'could not list the databases of the followed server');
    }
    this.#state = 'unreachable';
    this.#splitBrainNames = new Set();
    this.#lastError = { code, message, hint, atMs: runtime.clock.nowMs() };
  }

  #detectSplitBrain({ databases: listed }: ListDatabasesResponse): void {
    const { databases, runtime } = this.#options;
    const remotePrimaryIds = new Map(
      listed.filter(({ role }) => role === 'primary').map((one) => [one.database, one.databaseId]),
    );
    const isPrimaryOnBoth = ({ name, databaseId, settings }: ManagedDatabase) =>
      settings?.role === 'primary' &&
      databaseId !== undefined &&
      remotePrimaryIds.get(name)?.equals(databaseId) === true;
    const split = databases.list().filter(isPrimaryOnBoth);
    for (const { name } of split.filter((one) => !this.#splitBrainNames.has(one.name))) {
      runtime.logger.error(
        { database: name },
        'two primaries: the followed server accepts writes to this database, too',
      );
    }
    this.#splitBrainNames = new Set(split.map(({ name }) => name));
  }

  async #planAndExecute(answer: ListDatabasesResponse, upstream: Upstream): Promise<FollowPlan> {
    const { nodeId, databases, isWanted } = this.#options;
    const plan = planFollowing({
      nodeId,
      upstream: answer,
      local: databases.list().map((database) => localDatabase(database, upstream)),
      // Built-in databases follow the server's replication options instead.
      isWanted: (name) => !builtInDatabases.has(name) && isWanted(name),
    });
    const leftAlone = new Map(plan.leftAlone);
    const tryOrSkip = async (name: string, action: () => Promise<unknown>) => {
      try {
        await action();
      } catch (error) {
        leftAlone.set(name, asQuorateError(error).message);
      }
    };
    await this.#execute(plan, { id: answer.nodeId, upstream, deletedIds: answer.deletedIds }, tryOrSkip);
    this.#reportSkipped(leftAlone);
    return plan;
  }

  async #execute(
    { create, redirect, missing }: FollowPlan,
    server: FollowedServer,
    tryOrSkip: (name: string, action: () => Promise<unknown>) => Promise<void>,
  ): Promise<void> {
    await mapConcurrently(create, maxConcurrentCreations, (name) => tryOrSkip(name, () => this.#create(name, server)));
    for (const name of redirect) {
      await tryOrSkip(name, () => this.#redirect(name, server));
    }
    for (const name of this.#confirmMissing(missing)) {
      await tryOrSkip(name, () => this.#remove(name, server));
    }
  }

  /** Names of databases that were missing in enough consecutive responses. */
  #confirmMissing(missing: readonly string[]): string[] {
    const counts = missing.map((name) => [name, (this.#consecutiveMissesByName.get(name) ?? 0) + 1] as const);
    this.#consecutiveMissesByName.clear();
    for (const [name, count] of counts) {
      this.#consecutiveMissesByName.set(name, count);
    }
    return counts.filter(([, count]) => count >= answersBeforeRemoval).map(([name]) => name);
  }

  async #create(name: string, { id, upstream }: FollowedServer): Promise<void> {
    const { databases, runtime } = this.#options;
    if (this.#schedule.hasEnded) {
      return;
    }
    const replica = await databases.create(name, {
      ...upstream,
      role: '',
      enabled: true,
      database: name,
      followed: id,
    });
    runtime.logger.info({ database: name }, 'started to follow a new database of the followed server');
    // Wait for the first content. Otherwise thousands of empty replicas would be open at once, and none of them could be closed.
    if (replica.firstFollowAttempt !== undefined) {
      await Promise.race([replica.firstFollowAttempt, this.#schedule.pause(firstContentTimeoutMs)]);
    }
  }

  async #redirect(name: string, { id, upstream }: FollowedServer): Promise<void> {
    await this.#options.databases.changeSettings(name, (_name, current) => {
      requireFollowed(name, current.replication.followed);
      const redirected = { enabled: true, upstream: { ...upstream, database: name }, followed: id };
      return { ...current, replication: { ...current.replication, ...redirected } };
    });
  }

  /** A server that was put back to an earlier state lacks databases that nobody has deleted, and this node may have their only copy. */
  async #remove(name: string, { id, deletedIds }: FollowedServer): Promise<void> {
    const { databases, setAside, runtime } = this.#options;
    const databaseId = databases.find(name)?.databaseId;
    const check = ({ settings }: ManagedDatabase) => requireFollowed(name, settings?.replication.followed, id);
    if (databaseId !== undefined && deletedIds.some((deletedId) => deletedId.equals(databaseId))) {
      await this.#options.delete(name, check);
      runtime.logger.warn({ database: name }, 'deleted a database because it was deleted on the followed server');
    } else {
      await setAside(name, check);
    }
    this.#consecutiveMissesByName.delete(name);
  }

  /** Logs why a database is not followed, once for each name and reason. */
  #reportSkipped(leftAlone: ReadonlyMap<string, string>): void {
    for (const [database, reason] of leftAlone) {
      if (this.#leftAlone.get(database) !== reason) {
        this.#options.runtime.logger.warn({ database, reason }, 'cannot follow a database of the followed server');
      }
    }
    this.#leftAlone = leftAlone;
  }
}

/** Ends the replication of all databases that were created by following a whole server. */
export async function stopFollowing(databases: Pick<DatabaseCatalog, 'list' | 'changeSettings'>): Promise<void> {
  for (const { name, specification } of databases.list()) {
    if (specification.settings?.replication.followed !== undefined && specification.upstream !== undefined) {
      await databases.changeSettings(name, (_name, current) => ({
        ...current,
        replication: { ...current.replication, enabled: false },
      }));
    }
  }
}

function localDatabase(
  { name, specification, openDatabase, idleSummary, databaseId }: ManagedDatabase,
  upstream: Upstream,
): LocalDatabase {
  const isCurrent = isDeepStrictEqual(specification.upstream, { ...upstream, database: name });
  return {
    name,
    databaseId: databaseId ?? new Uint8Array(),
    followedNodeId: specification.settings?.replication.followed,
    // A database that cannot be opened cannot be redirected either; it is checked again once it is open.
    hasConfiguredUpstream: (openDatabase ?? idleSummary) === undefined || isCurrent,
  };
}

/**
 * Checks that following a server still manages a database.
 * @param followedNodeId the id of the server that it was created for, from its settings
 * @throws QuorateError WRONG_ROLE if a user has taken the database over meanwhile
 */
function requireFollowed(name: string, followedNodeId: string | undefined, upstreamId = followedNodeId): void {
  if (followedNodeId === undefined || followedNodeId !== upstreamId) {
    throw new QuorateError('WRONG_ROLE', `database ${name} is no longer managed by following another server`);
  }
}
