/**
 * Routes a write: to the local writer on a primary, to the upstream from a replica that forwards writes, or to the current primary of a
 * group, with retries during a failover.
 */

import type { Membership } from '../../../cluster/interface.ts';
import {
  type BeginOptions,
  type Database,
  excusedMsOf,
  type InteractiveTransaction,
  type Position,
  replayTimeFactor,
  type TransactOptions,
  type TransactResult,
  type Writer,
  writeAbandonedError,
} from '../../../database/interface.ts';
import { asQuorateError, endsWithFailover, type Idempotency, QuorateError } from '../../../errors/interface.ts';
import type { Clock, Runtime } from '../../../runtime/interface.ts';
import type { Statement } from '../../../sqlite/interface.ts';
import type { NodeAddress } from '../../basics/settings/follow-settings.ts';
import { resolveUpstream } from '../../basics/settings/follow-settings.ts';
import type { NodeOptions } from '../../basics/settings/node-options.ts';
import type { DatabaseCatalog } from '../../catalog/databases/database-catalog.ts';
import { MemberWriter } from '../../catalog/multi-primary/member-writer.ts';
import type { UpstreamClients } from '../../catalog/upstream/upstream-clients.ts';
import type { Groups } from '../groups/groups.ts';
import type { WritePacer } from '../membership/write-pacer.ts';
import { isNotPrimary, withRetries } from './retries.ts';

/** The parts of a node that decide where a write goes. */
interface WritingNode {
  readonly options: NodeOptions;
  readonly runtime: Runtime;
  readonly address: NodeAddress | undefined;
  readonly databases: DatabaseCatalog;
  readonly upstreams: UpstreamClients;
  readonly isJoining: boolean;
  readonly groups: Groups | undefined;
  requireGroups(): Groups;
}

/** @throws QuorateError UNAVAILABLE while this node waits to join its cluster, whose databases will replace its own */
export function requireJoined({ isJoining }: Pick<WritingNode, 'isJoining'>): void {
  if (isJoining) {
    throw new QuorateError('UNAVAILABLE', 'this server has not joined its cluster yet', {
      hint: 'Try again in a moment.',
    });
  }
}

/**
 * Returns the writer for a database.
 * @param origin `forwarded` if another node of the cluster sent the write; it is not forwarded again, which prevents loops
 * @throws QuorateError READ_ONLY_REPLICA; NOT_IN_GROUP for a database of a group without a coordinator; UNAVAILABLE
 */
export function writerOf(node: WritingNode, database: Database, origin: 'client' | 'forwarded'): Writer {
  const writer = routedWriter(node, database, origin);
  return node.groups?.policy.explainFailures(database.name, writer) ?? writer;
}

function routedWriter(node: WritingNode, database: Database, origin: 'client' | 'forwarded'): Writer {
  const isForwarded = origin === 'forwarded';
  requireJoined(node);
  const { isInGroup, acceptsWrites } = node.databases.get(database.name).specification;
  const groups = isInGroup ? node.requireGroups() : node.groups;
  if (!isInGroup) {
    // Refuses writes while the database is still being created, and may yet get its group.
    node.databases.creations.requireNotRunning(database.name);
  }
  const isGroupMember = isInGroup || groups?.find(database.name) !== undefined;
  // A replica with a full disk could never apply the write that it forwards, so its client would not see it.
  const checkDisk = () => node.databases.checkDisk();
  if (groups !== undefined && isGroupMember && !isForwarded) {
    const { upstreams, runtime, options } = node;
    const membership = () => groups.find(database.name);
    const { groupWriteWaitMs } = options.limits;
    const visibilityWaitMs = options.databaseLimits.queryTimeoutMs;
    const newLocalWriter = () => localWriter(node, database);
    const waits = { waitMs: groupWriteWaitMs, visibilityWaitMs };
    return new GroupWriter({
      database,
      newLocalWriter,
      membership,
      upstreams,
      runtime,
      ...waits,
      checkDisk,
      pacer: groups.pacer,
      refusal: () => groups.policy.gate.refusal(database.name),
    });
  }
  if (database.settings.role === 'primary') {
    const writer = localWriter(node, database);
    return groups !== undefined && isGroupMember ? throttledWriter(writer, database.name, groups.pacer) : writer;
  }
  if (!acceptsWrites || isForwarded) {
    throw readOnlyReplicaError(node, database);
  }
  checkDisk();
  return new ForwardingWriter(database, node, node.options.databaseLimits.queryTimeoutMs);
}

/** Throttles writes that other members have forwarded. `GroupWriter` does that for the writes of this node's own clients. */
function throttledWriter(writer: Writer, database: string, pacer: WritePacer): Writer {
  return {
    transact: (statements, options) =>
      pacer.run(() => writer.transact(statements, options), { database, signal: options?.signal }),
    begin: (options) => pacer.run(() => writer.begin(options), { database, signal: options?.signal }),
  };
}

/** Writes to a primary on this node. A multi-primary member, whose writes a hub merges later, gets a writer that also knows its hub. */
function localWriter({ databases, upstreams, options }: WritingNode, database: Database): Writer {
  const { specification, following } = databases.get(database.name);
  const { part } = specification;
  const requireMergeable = (): Promise<void> => following.requireMergeable();
  const waitMs = options.databaseLimits.queryTimeoutMs;
  return part?.kind === 'member'
    ? new MemberWriter({ database, hub: databases.find(part.hub)?.openDatabase, upstreams, waitMs, requireMergeable })
    : database.writer;
}

function readOnlyReplicaError(node: WritingNode, database: Database): QuorateError {
  const { upstream } = database.settings.replication;
  const { replicatorStatus, specification } = node.databases.get(database.name);
  if (upstream === undefined) {
    return new QuorateError('READ_ONLY_REPLICA', `database ${database.name} is a read-only replica`, {
      hint:
        replicatorStatus === undefined
          ? `It has no upstream. If it has left a group: quorate group join ${database.name}. Otherwise see: quorate database update --help`
          : 'It is fed by an external replicator; send writes to its source database.',
    });
  }
  const { host, port, database: primary } = resolveUpstream(upstream, node.address);
  return new QuorateError(
    'READ_ONLY_REPLICA',
    `database ${database.name} is a read-only replica of ${host}:${port}/${primary}`,
    {
      hint: specification.isPartial
        ? 'It has a part of another database. Write to that one, or subscribe with --writable: see docs/publications.md.'
        : `Send writes to the primary: quorate --host ${host} --port ${port} query ${primary} …`,
      details: { primaryHost: host, primaryPort: port, primaryDatabase: primary },
    },
  );
}

/**
 * Forwards the writes of a replica to its primary, and answers once they are visible on this replica, so that clients read their own writes
 * here.
 */
class ForwardingWriter implements Writer {
  readonly #database: Database;
  readonly #remote: Writer;
  readonly #waitMs: number;
  readonly #clock: Clock;

  /**
   * @param waitMs milliseconds to wait until a committed write is visible on this replica
   * @param primaryGone aborted when the primary changes or is gone
   */
  constructor(
    database: Database,
    { upstreams, runtime }: Pick<GroupWriterOptions, 'upstreams' | 'runtime'>,
    waitMs: number,
    primaryGone?: AbortSignal,
  ) {
    this.#database = database;
    this.#remote = upstreams.writer(database, primaryGone);
    this.#waitMs = waitMs;
    this.#clock = runtime.clock;
  }

  async transact(statements: readonly Statement[], options?: TransactOptions): Promise<TransactResult> {
    const sentAtMs = this.#clock.monotonicMs();
    const result = await this.#remote.transact(statements, options);
    await this.#awaitVisible(result.position, sentAtMs);
    return result;
  }

  async begin(options?: BeginOptions): Promise<InteractiveTransaction> {
    const transaction = await this.#remote.begin(options);
    return {
      position: transaction.position,
      run: (statement, runOptions) => transaction.run(statement, runOptions),
      describe: (sql) => transaction.describe(sql),
      commit: async (key) => {
        const sentAtMs = this.#clock.monotonicMs();
        const position = await transaction.commit(key);
        await this.#awaitVisible(position, sentAtMs);
        return position;
      },
      rollback: () => transaction.rollback(),
    };
  }

  /** Waits longer while this replica applies a long transaction, and after a write that was long itself. */
  async #awaitVisible(position: Position, sentAtMs: number): Promise<void> {
    const waitMs = this.#waitMs + replayTimeFactor * excusedMsOf(this.#clock.monotonicMs() - sentAtMs);
    for (let limitMs = Math.ceil(waitMs); ; limitMs = this.#waitMs) {
      try {
        return await this.#database.waitFor(position, limitMs);
      } catch (thrown) {
        const cause = asQuorateError(thrown);
        if (cause.code === 'DIVERGED') {
          throw lostInFailoverError(position, cause);
        }
        if (cause.code !== 'WAIT_TIMEOUT' || !this.#database.isAtLongWork) {
          throw notVisibleError(position, cause, this.#waitMs);
        }
      }
    }
  }
}

function notVisibleError({ txId, term }: Position, cause: unknown, waitMs: number): QuorateError {
  const message = `transaction ${txId} is committed on the primary, but did not reach this replica within ${waitMs} ms`;
  return new QuorateError('COMMIT_IN_DOUBT', message, {
    cause,
    hint: 'Nothing is lost. Read from the primary, or wait for the position on this replica.',
    details: { txId, term, committed: true },
  });
}

function lostInFailoverError({ txId, term }: Position, cause: QuorateError): QuorateError {
  const message = `transaction ${txId} was committed on a primary that has since been replaced: ${cause.message}`;
  return new QuorateError('COMMIT_IN_DOUBT', message, { cause, hint: cause.hint, details: { txId, term } });
}

interface GroupWriterOptions {
  readonly database: Database;
  /** Writes to this node's database, as its primary. Default: its own writer. */
  readonly newLocalWriter?: (() => Writer) | undefined;
  /** Undefined while this node does not know its groups yet. */
  readonly membership: () => Membership | undefined;
  readonly upstreams: Pick<UpstreamClients, 'writer'>;
  readonly runtime: Runtime;
  /** Called before a write is forwarded. @throws QuorateError DISK_FULL if this node could not apply it */
  readonly checkDisk?: (() => void) | undefined;
  /** The reason, if this node cannot reach the primary however long a write waits. */
  readonly refusal?: (() => QuorateError | undefined) | undefined;
  /** Limits how many writes start at a time while the node is overloaded. */
  readonly pacer?: WritePacer | undefined;
  /** Milliseconds that a write waits for a new primary. */
  readonly waitMs: number;
  /** Milliseconds to wait until a forwarded write is visible on this node. */
  readonly visibilityWaitMs: number;
}

/** Writes to a database of a group, on whichever member is primary. Writes wait during a failover. */
export class GroupWriter implements Writer {
  readonly #options: GroupWriterOptions;

  constructor(options: GroupWriterOptions) {
    this.#options = options;
  }

  transact(statements: readonly Statement[], options: TransactOptions = {}): Promise<TransactResult> {
    const idempotency = options.key === undefined ? 'none' : 'caller-key';
    return this.#withRetries(idempotency, options, (writer, limitedOptions) =>
      writer.transact(statements, limitedOptions),
    );
  }

  begin(options: BeginOptions = {}): Promise<InteractiveTransaction> {
    return this.#withRetries('no-effect', options, (writer, limitedOptions) => writer.begin(limitedOptions));
  }

  #withRetries<Options extends BeginOptions | TransactOptions, Result>(
    idempotency: Idempotency,
    options: Options,
    action: (writer: Writer, options: Options) => Promise<Result>,
  ): Promise<Result> {
    const { database, runtime, waitMs, refusal, pacer } = this.#options;
    return withRetries(runtime.clock, {
      idempotency,
      waitMs,
      refusal: () => (options.signal?.aborted ? writeAbandonedError() : refusal?.()),
      lockTimeoutMs: options.lockTimeoutMs,
      attempt: (deadline) => {
        // Choose the writer only when the write starts: the primary may change while the pacer delays it.
        const start = () => action(this.#currentWriter(), deadline.withRemainingTimeout(options));
        return pacer?.run(start, { database: database.name, signal: options.signal }) ?? start();
      },
      isTransient: (error) => isNotPrimary(error) || endsWithFailover(error),
      explain: (error) => (isNotPrimary(error) ? this.#noPrimaryError(error) : error),
      term: () => this.#options.membership()?.primary?.term,
      pause: (_error, delayMs) => this.#awaitChangeOfGroup(delayMs),
    });
  }

  /** Also puts the election of this group ahead of those that nobody waits for. */
  async #awaitChangeOfGroup(limitMs: number): Promise<void> {
    const membership = this.#options.membership();
    membership?.requestPrimary();
    await (membership?.waitForReconcile(limitMs) ?? this.#options.runtime.timers.sleep(limitMs));
  }

  /** @throws QuorateError UNAVAILABLE while no primary is known; DATABASE_NOT_FOUND after the deletion of the database */
  #currentWriter(): Writer {
    const { database, newLocalWriter, visibilityWaitMs } = this.#options;
    const { config, primary } = this.#options.membership() ?? {};
    if (config?.deleted) {
      throw new QuorateError('DATABASE_NOT_FOUND', `database ${database.name} was deleted`);
    }
    if (primary === undefined) {
      throw this.#noPrimaryError();
    }
    if (primary.isSelf) {
      return newLocalWriter?.() ?? database.writer;
    }
    this.#options.checkDisk?.();
    // Writes are forwarded to the upstream of this database, which may still be the previous primary.
    const { upstream } = database.settings.replication;
    if (upstream?.host !== primary.member.host || upstream.port !== primary.member.port) {
      throw this.#noPrimaryError();
    }
    return new ForwardingWriter(database, this.#options, visibilityWaitMs, primary.goneSignal);
  }

  #noPrimaryError(cause?: QuorateError): QuorateError {
    const { database, waitMs } = this.#options;
    return new QuorateError('UNAVAILABLE', `the group ${database.name} has had no primary for ${waitMs} ms`, {
      cause,
      hint: `See why with: quorate explain failover ${database.name}`,
    });
  }
}
