/**
 * Saves the writes that only a removed node has.
 *
 * After `quorate cluster recover` or a forced removal, the cluster continues without the last writes of the machines that were taken for lost.
 * Such a machine can return, and two of them can even accept new writes before they meet the others. Its copy stays as it is, but nobody
 * could tell from that copy what the cluster lacks. So the node compares its log with that of a member before it leaves the group.
 */
import {
  countsForAcks,
  type GroupConfig,
  type GroupMember,
  type NodeCoordination,
} from '../../../cluster/interface.ts';
import { asQuorateError, errorCodes } from '../../../errors/interface.ts';
import { createBackoff, type Runtime, Schedule, Slots } from '../../../runtime/interface.ts';
import type { NodeIdentity } from '../../basics/data-directory/node-directory.ts';
import type { NodeHistory } from '../../basics/history/node-history.ts';
import type { ManagedDatabase } from '../../catalog/databases/managed-database.ts';
import type { GrpcGroupPeers } from '../../topology/peers/group-peers.ts';

/** Maximum number of concurrent comparisons. Each opens a database on a member. */
const maxComparisons = 4;

/** Backoff in milliseconds while no member answers. That can take long, because the survivor of a recovery is started by hand. */
const retryBackoffMs = { initial: 200, max: 5_000 } as const;

interface LeftBehindWritesOptions {
  readonly identity: NodeIdentity;
  readonly map: Pick<NodeCoordination['map'], 'group'>;
  readonly peers: Pick<GrpcGroupPeers, 'upstream'>;
  readonly history: Pick<NodeHistory, 'record'>;
  readonly runtime: Runtime;
}

/** Saves the transactions that the cluster lacks to a file before a removed node leaves a group, so that none is dropped silently (I6). */
export class LeftBehindWrites implements Disposable {
  readonly #options: LeftBehindWritesOptions;
  readonly #schedule: Schedule;
  readonly #comparisonSlots = new Slots(maxComparisons);

  constructor(options: LeftBehindWritesOptions) {
    this.#options = options;
    this.#schedule = new Schedule(options.runtime.timers);
  }

  /**
   * Compares the database with the members in rotation until one answers, and saves what that one lacks. Does nothing while the group lists
   * this node, or if its database is deleted.
   * @throws QuorateError CANCELLED if the node stops first. It is still in the group then, so its next start repeats this
   */
  async save(database: ManagedDatabase, config: GroupConfig): Promise<void> {
    const { identity, runtime } = this.#options;
    if (config.deleted || config.members.some(({ nodeId }) => nodeId === identity.nodeId)) {
      return;
    }
    const backoff = createBackoff(runtime.random, retryBackoffMs.initial, retryBackoffMs.max);
    for (let attempt = 0; ; attempt += 1) {
      // The map is this node's watched copy of the coordinator, which lists the current members.
      const members = this.#options.map.group(database.name).config?.members.filter(countsForAcks) ?? [];
      const member = members[attempt % members.length];
      try {
        return await (member && this.#saveWritesMissingOn(database, member));
      } catch (thrown) {
        const { code, message: error } = asQuorateError(thrown);
        if (errorCodes[code].retry === undefined && !this.#schedule.hasEnded) {
          const message = 'cannot tell which writes only this node has; export the database to keep them';
          return runtime.logger.warn({ database: database.name, code, error }, message);
        }
      }
      await runtime.timers.sleep(backoff.nextDelayMs(), this.#schedule.signal);
    }
  }

  async #saveWritesMissingOn(database: ManagedDatabase, member: GroupMember): Promise<void> {
    using _slot = await this.#comparisonSlots.acquire(this.#schedule.signal);
    const { peers, history, runtime } = this.#options;
    const { name } = database;
    const { transactions, file } = await database.saveDivergence(peers.upstream(member, name));
    if (transactions > 0) {
      const text = `${transactions} transactions of ${name} that the cluster lacks were saved`;
      runtime.logger.warn({ database: name, transactions, file }, text);
      history.record({ kind: 'saved', level: 'at-risk', text, detail: file, databases: [name] });
    }
  }

  [Symbol.dispose](): void {
    this.#schedule[Symbol.dispose]();
  }
}
