/**
 * Promotes a replica outside a group so that no write is lost and only one primary remains: it catches up, makes its upstream read-only,
 * and fetches the last transactions. Whatever prevents that needs `force`, which promotes the replica as it is.
 */
import type { Database, Upstream } from '../../../database/interface.ts';
import { asQuorateError, QuorateError } from '../../../errors/interface.ts';
import type { DatabaseStatus, Successor, UpdateDatabaseRequest } from '../../../proto/interface.ts';
import { isInContactWithUpstream } from '../../../replication/interface.ts';
import { answerInTime, holdsInTime } from '../../../runtime/interface.ts';
import { isLoopback } from '../../../tls/interface.ts';
import { changedSettings } from '../../basics/settings/follow-settings.ts';
import type { ManagedDatabase } from '../../catalog/databases/managed-database.ts';
import type { Node } from '../../startup/lifecycle/node.ts';
import { isReplicationStuck } from '../../status/assess/failures.ts';

/** How long each of the two rounds of catching up may take, and how often it is checked, in milliseconds. */
const catchUpPolling = { limitMs: 30_000, tickMs: 10 } as const;

/** Time limit for a request to the upstream, in milliseconds. */
const requestTimeoutMs = 30_000;

/** The replicas that are being promoted. A second attempt that fails would give the writes back to the upstream of the first. */
const beingPromoted = new WeakSet<ManagedDatabase>();

/**
 * Changes the settings of a database as a user asks.
 * @throws QuorateError WRONG_ROLE for a promotion that needs `force`; OVERLOADED during another one; as `DatabaseCatalog.update` does
 */
export async function updateDatabase(node: Node, { force, ...request }: UpdateDatabaseRequest): Promise<void> {
  const managed = node.databases.get(request.database);
  const { kind, isInGroup } = managed.specification;
  if (request.role !== 'primary' || kind !== 'replica' || isInGroup || force === true) {
    await node.databases.update(request);
    return;
  }
  if (beingPromoted.has(managed)) {
    throw new QuorateError('OVERLOADED', `${request.database} is being promoted already`, {
      hint: 'Wait until the other promotion has ended.',
    });
  }
  beingPromoted.add(managed);
  try {
    await managed.use((database) => new Promotion(node, managed, database).run(request));
  } finally {
    beingPromoted.delete(managed);
  }
}

class Promotion {
  readonly #node: Node;
  readonly #managed: ManagedDatabase;
  readonly #database: Database;
  #mayHaveDemotedUpstream = false;

  constructor(node: Node, managed: ManagedDatabase, database: Database) {
    this.#node = node;
    this.#managed = managed;
    this.#database = database;
  }

  async run(request: UpdateDatabaseRequest): Promise<void> {
    const { databases, address } = this.#node;
    const { name, settings } = this.#database;
    // An invalid request must fail before it has stopped the writes of the upstream.
    changedSettings(name, settings, request, address);
    await databases.checkPromotion(name);
    const successor = this.#asSuccessorOf(this.#requireUpstream(request));
    try {
      await this.#takeOver(request, successor);
      await databases.update(request);
    } catch (error) {
      if (this.#database.settings.role === 'replica') {
        await this.#undo(settings.replication, successor, asQuorateError(error));
      }
      throw error;
    }
  }

  #requireUpstream({ replicationDelayMs }: UpdateDatabaseRequest): Upstream {
    const { upstream, delayMs } = this.#database.settings.replication;
    if (delayMs !== undefined && replicationDelayMs !== 0) {
      const hint = `To keep the earlier state: quorate database export ${this.#database.name} FILE. To apply everything, add --replication-delay 0ms.`;
      throw this.#refusal('it is delayed, and a promotion applies all the transactions that it holds back', hint);
    }
    if (upstream === undefined) {
      throw this.#refusal('it has no upstream, so its primary may still accept writes', 'Stop the primary.');
    }
    return this.#node.upstreams.resolve(upstream);
  }

  async #takeOver(request: UpdateDatabaseRequest, successor: Successor): Promise<void> {
    const before = await this.#askUpstream();
    this.#requireWritesEndAt(before, successor);
    this.#requireBackupContinues(before, request);
    await this.#managed.update((current) => {
      const { snapshotSchedule: _schedule, delayMs: _delay, ...replication } = current.replication;
      return { ...current, replication: { ...replication, enabled: true } };
    });
    // Most of the lag is made up while the upstream still accepts writes. Being in contact also proves that both have the same history.
    await this.#catchUp(() => this.#isInContact && this.#database.positions().durable >= before.commitTxId);
    this.#mayHaveDemotedUpstream = before.role === 'primary';
    const after = await this.#askUpstream({ role: 'replica', replicationEnabled: false, ...successor, successor });
    await this.#catchUp(() => this.#database.positions().durable >= after.commitTxId);
  }

  /** The address of this database, with the name of the node if the upstream could not tell it from other replicas by its address. */
  #asSuccessorOf(upstream: Upstream): Successor {
    const { address, options, identity } = this.#node;
    const host = options.cluster?.advertiseAddress ?? address?.host;
    const isDistinct =
      host !== undefined && !['0.0.0.0', '::'].includes(host) && isLoopback(host) === isLoopback(upstream.host);
    // Programs on one machine have the same name by default, and no port that would tell them apart.
    const nodeName = address === undefined ? `${identity.nodeName}-${identity.nodeId}` : identity.nodeName;
    return {
      primaryHost: isDistinct ? host : nodeName,
      primaryPort: address?.port ?? upstream.port,
      primaryDatabase: this.#database.name,
    };
  }

  /** Accepts a primary, and a former one that an interrupted promotion of this replica has left read-only. */
  #requireWritesEndAt({ state, role, inGroup, replication }: DatabaseStatus, successor: Successor): void {
    if (state !== 'open' && state !== 'idle') {
      throw this.#refusal(`its upstream is ${state}`, 'Make the upstream work again.');
    }
    if (inGroup) {
      throw this.#refusal('its upstream belongs to a group, which would go on accepting writes', 'Stop its clients.');
    }
    const { primaryHost, primaryPort, primaryDatabase } = successor;
    const isSuccessor =
      replication !== undefined &&
      replication.primaryHost === primaryHost &&
      replication.primaryPort === primaryPort &&
      replication.primaryDatabase === primaryDatabase;
    if (role !== 'primary' && !isSuccessor) {
      const hint = 'Let it follow the primary itself, with --replication-primary-host.';
      throw this.#refusal('its upstream is a replica, whose primary may still accept writes', hint);
    }
  }

  /** The backup of the upstream ends with its writes, and would go on reporting that it is current. */
  #requireBackupContinues({ backups: [backup] }: DatabaseStatus, { backupTo }: UpdateDatabaseRequest): void {
    const hasChosen = (backupTo ?? this.#database.settings.backupTo) !== undefined || this.#node.backups.isConfigured;
    if (backup !== undefined && !hasChosen) {
      const reason = `its upstream is backed up to ${backup.target}, and this node makes no backup`;
      throw new QuorateError('WRONG_ROLE', `${this.#database.name} was not promoted: ${reason}`, {
        hint: 'Add --backup-to with a location, or with none for no backup. In a program, open the node with backup.to.',
      });
    }
  }

  /** Returns the status of the upstream, after a change if one is given. */
  async #askUpstream(change?: Omit<UpdateDatabaseRequest, 'database'>): Promise<DatabaseStatus> {
    const { upstreams, runtime } = this.#node;
    const answer = upstreams.use(this.#database, async (client, database) =>
      change === undefined
        ? ((await client.status(database)).databases[0] as DatabaseStatus)
        : await client.updateDatabase({ database, ...change }),
    );
    try {
      return await answerInTime(runtime.timers, requestTimeoutMs, 'the answer of the upstream', answer);
    } catch (thrown) {
      const cause = asQuorateError(thrown);
      if (cause.code === 'WRONG_ROLE') {
        this.#mayHaveDemotedUpstream = false;
        throw this.#refusal(`its upstream has changed its role: ${cause.message}`, 'Let it follow the new primary.');
      }
      if (cause.code !== 'PERMISSION_DENIED') {
        throw this.#refusal(`its upstream cannot be asked: ${cause.message}`, 'Make the upstream reachable.');
      }
      this.#mayHaveDemotedUpstream = false;
      const hint = 'First give it a user with admin permission there, with --replication-primary-username.';
      throw this.#refusal('its user may not end the writes of its upstream', hint);
    }
  }

  get #isInContact(): boolean {
    const status = this.#managed.replicatorStatus;
    return status !== undefined && isInContactWithUpstream(status);
  }

  async #catchUp(isDone: () => boolean): Promise<void> {
    const isStuck = (): boolean => {
      const status = this.#managed.replicatorStatus;
      return status === undefined || isReplicationStuck(status) || status.lastError?.code === 'STALE_TERM';
    };
    await holdsInTime(this.#node.runtime, catchUpPolling, () => isDone() || isStuck());
    if (!isDone()) {
      const reason = this.#managed.replicatorStatus?.reason || `not within ${catchUpPolling.limitMs} ms`;
      const hint = `Try again when it has: quorate status ${this.#database.name}.`;
      throw this.#refusal(`it has not caught up with its upstream: ${reason}`, hint);
    }
  }

  /** Lets the upstream accept writes again unless another replica has taken over, and this replica follow it as before. */
  async #undo(
    replication: Database['settings']['replication'],
    successor: Successor,
    cause: QuorateError,
  ): Promise<void> {
    await this.#managed.update((current) => ({ ...current, replication }));
    if (this.#mayHaveDemotedUpstream) {
      await this.#askUpstream({ role: 'primary', force: true, successor }).catch(() => {
        if (!this.#mayHaveDemotedUpstream) {
          return;
        }
        const hint =
          'The upstream may have stayed read-only. Repeat this command, or promote the upstream with --force.';
        throw new QuorateError(cause.code, cause.message, { cause, hint });
      });
    }
  }

  #refusal(reason: string, remedy: string): QuorateError {
    return new QuorateError('WRONG_ROLE', `${this.#database.name} was not promoted: ${reason}`, {
      hint: `${remedy} To promote it as it is, pass --force (force: true in a program): it lacks the writes that it has not received, and the former primary must take no more.`,
    });
  }
}
