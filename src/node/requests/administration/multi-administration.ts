/**
 * The commands `quorate multi create`, `join` and `leave`. The node of a multi-primary member also has an ordinary replica of the hub, from
 * which the member pulls changed rows.
 */
import path from 'node:path';
import * as v from 'valibot';
import type { Database } from '../../../database/interface.ts';
import { asQuorateError, QuorateError } from '../../../errors/interface.ts';
import type { JoinMultiRequest, LastKey, LeaveMultiRequest } from '../../../proto/interface.ts';
import { OptionalFile, type Runtime } from '../../../runtime/interface.ts';
import {
  addWritersColumnSql,
  conflictsTableSql,
  hubReplicaNameOf,
  initializeMemberFile,
  isForkedMemberError,
  membersTableSql,
  noTransaction,
  requireReplicaSupport,
  resolversTableSql,
} from '../../../sqlite/interface.ts';
import type { NodeAddress } from '../../basics/settings/follow-settings.ts';
import { addCopy, refuseIfDependedOn } from '../../catalog/databases/database-catalog.ts';
import { HubConnection } from '../../catalog/multi-primary/hub-connection.ts';
import { hubNodesFile } from '../../catalog/multi-primary/hub-nodes.ts';
import { deleteHubReplicasOnOtherNodes } from '../../catalog/multi-primary/hub-sharing.ts';
import {
  checkNewMember,
  type NewMember,
  registerMember,
  unregisterMember,
} from '../../catalog/multi-primary/membership-table.ts';
import { readMemberName } from '../../catalog/multi-primary/merge-into.ts';
import { PendingCount } from '../../catalog/multi-primary/pending-count.ts';
import { hasMultiPrimaryRole } from '../../catalog/publications/source-check.ts';
import type { Node } from '../../startup/lifecycle/node.ts';

/** How long a new member may wait for its own registration to arrive in the replica of the hub, in milliseconds. */
const registrationTimeoutMs = 30_000;

interface CopiedMember {
  readonly databaseId: Uint8Array;
  readonly lastKeys: readonly LastKey[];
}

/** Creates and ends multi-primary replication of the databases of a node. */
export class MultiAdministration {
  readonly #node: Node;
  /** Names of the members that are being created. */
  readonly #joiningNames = new Set<string>();

  constructor(node: Node) {
    this.#node = node;
  }

  /**
   * Makes a primary the hub. On an existing hub, adds the column of `quorate_conflicts` that earlier versions lack.
   * @throws QuorateError WRONG_ROLE, UNSUPPORTED_STATEMENT
   */
  async create(name: string): Promise<void> {
    const { databases } = this.#node;
    const database = await databases.wake(name);
    const { kind } = databases.get(name).specification;
    if (kind === 'hub') {
      return await this.#addWritersColumn(database);
    }
    if (kind !== 'primary') {
      const isCopy = kind === 'publication' || kind === 'collection';
      const what = kind === 'member' ? 'member of a hub' : isCopy ? 'read-only copy of other databases' : kind;
      throw new QuorateError('WRONG_ROLE', `${name} is a ${what}`, {
        hint: 'A hub must be a primary. Run this on its server.',
      });
    }
    // Every known replica must run a version that can read the records of a hub.
    requireReplicaSupport('multi-primary replication', database.gauges.knownReplicas());
    await this.#refuseVirtualTables(database);
    // Remove the tables that an interrupted earlier attempt may have left.
    await database.merging.endMultiPrimary();
    await database.writer.transact([membersTableSql, conflictsTableSql, resolversTableSql].map((sql) => ({ sql })));
    await this.#reopen(name);
    await this.#node.groups?.placement?.recordLinks();
  }

  async #addWritersColumn({ writer }: Database): Promise<void> {
    const sql = "SELECT 1 FROM pragma_table_info('quorate_conflicts') WHERE name = 'writers'";
    const { results } = await writer.transact([{ sql }]);
    if (results[0]?.rows.length === 0) {
      await writer.transact([{ sql: addWritersColumnSql }]);
    }
  }

  /** Refuses a database with virtual tables, because merging the rows of a full-text index one by one would corrupt it. */
  async #refuseVirtualTables({ name, writer }: Database): Promise<void> {
    const sql = "SELECT name FROM sqlite_schema WHERE sql LIKE 'CREATE VIRTUAL%'";
    const { results } = await writer.transact([{ sql }]);
    const tables = results[0]?.rows.map(([table]) => String(table)) ?? [];
    if (tables.length > 0) {
      throw new QuorateError('UNSUPPORTED_STATEMENT', `${name} has virtual tables: ${tables.join(', ')}`, {
        hint: 'They cannot be merged. Drop them, or move them to another database.',
      });
    }
  }

  /**
   * Creates a member with the content of the hub's replica on this node.
   * @param createGroup gives the member its group, and may delete the member if that fails
   * @throws QuorateError DATABASE_EXISTS, WRONG_ROLE, UNAVAILABLE …; with the detail `isCopying` if all is well, but the replica has
   * no content yet
   */
  async join(request: JoinMultiRequest, createGroup: () => Promise<void>): Promise<void> {
    const { databases, groups, runtime } = this.#node;
    databases.checkNewName(request.database);
    if (this.#joiningNames.has(request.database)) {
      throw new QuorateError('OVERLOADED', `this server is already joining the hub of ${request.database}`, {
        hint: 'Wait until the other command has ended.',
      });
    }
    this.#joiningNames.add(request.database);
    try {
      await databases.get(hubReplicaNameOf(request.database)).use(async (hub) => {
        const create = () => this.#join(hub, request, createGroup);
        if (groups === undefined) {
          await create();
        } else {
          // While the marker exists, writes are refused: they would be deleted with a member that gets no group.
          await databases.createWithCrashMarker(request.database, create);
        }
        newMemberFile(runtime, hub).write('');
      });
    } finally {
      this.#joiningNames.delete(request.database);
    }
  }

  async #join(
    hub: Database,
    { database: name, member, isSubscriber }: JoinMultiRequest,
    createGroup: () => Promise<void>,
  ): Promise<void> {
    const { databases, runtime, upstreams, identity } = this.#node;
    const databaseId = runtime.random.bytes(16);
    const newMember = { name: member || identity.nodeName, databaseId, nowMs: runtime.clock.nowMs() };
    const file = newMemberFile(runtime, hub);
    const unfinishedMemberId = file.read();
    if (unfinishedMemberId && !(await this.#hasGroup(name, unfinishedMemberId))) {
      await this.#rollBackJoin(hub, Buffer.from(unfinishedMemberId, 'hex'));
    }
    await this.#requireHubAcceptsJoin(hub, newMember, { isSubscriber });
    // Throws UNAVAILABLE with the detail `isCopying` while the replica has not received its content.
    hub.requireContent();
    const writer = upstreams.writer(hub);
    file.write(Buffer.from(databaseId).toString('hex'));
    try {
      // A subscriber cannot see all rows, and without `lastKeys` would assign the keys of hidden ones.
      const { lastKeys, ...position } = isSubscriber
        ? await this.#sendSubscribeRequest(hub, newMember)
        : { ...(await registerMember(writer, newMember)), lastKeys: [] };
      await hub.waitFor(position, registrationTimeoutMs);
      await this.#createMemberFromHub(name, hub, { databaseId, lastKeys });
    } catch (error) {
      await this.#rollBackJoin(hub, databaseId);
      throw error;
    }
    const created = databases.get(name);
    try {
      await createGroup();
    } catch (error) {
      // After a lost race for the name, this node may already have a copy of the winner's database.
      if (databases.find(name) !== created) {
        await this.#rollBackJoin(hub, databaseId);
      }
      throw error;
    }
  }

  /** Whether an interrupted `join` has created the group of its member, which may then be in use on other nodes. */
  async #hasGroup(name: string, hexDatabaseId: string): Promise<boolean> {
    const group = await this.#node.groups?.storeOf(name).read();
    return group?.config?.databaseId === hexDatabaseId && !group.config.deleted;
  }

  /** Removes the member of a failed or interrupted `join` from the hub. If the hub cannot be reached, the next attempt does it. */
  async #rollBackJoin(hub: Database, databaseId: Uint8Array): Promise<void> {
    await this.#unregister(hub, databaseId).then(
      () => newMemberFile(this.#node.runtime, hub).write(''),
      () => {},
    );
  }

  /**
   * Registers or unregisters a writing subscriber with the server of its publication.
   * @param name empty for a subscriber that leaves
   */
  #sendSubscribeRequest(hub: Database, { name: member, databaseId }: Pick<NewMember, 'name' | 'databaseId'>) {
    const request = { databaseId: Buffer.from(databaseId), member };
    return this.#node.upstreams.use(hub, (client, database) => client.multi.subscribe({ ...request, database }));
  }

  async #unregister(hub: Database, databaseId: Uint8Array): Promise<void> {
    // A partial replica is a copy of a publication, so the member is a subscriber.
    if (hub.gauges.isPartial) {
      await this.#sendSubscribeRequest(hub, { name: '', databaseId });
    } else {
      await unregisterMember(this.#node.upstreams.writerOfPrimary(hub), databaseId);
    }
  }

  async #requireHubAcceptsJoin(
    hub: Database,
    { name, databaseId }: NewMember,
    { isSubscriber }: { readonly isSubscriber: boolean },
  ): Promise<void> {
    const start = {
      databaseId: Buffer.from(databaseId),
      mergedTxId: 0,
      mergedTerm: 0,
      scope: '',
      seen: [],
      sentAtMs: 0,
    };
    try {
      await this.#node.upstreams.use(hub, async (client, database) => {
        // An empty push fails if the other database would not accept transactions.
        await client.multi.push({ ...start, database }, new Uint8Array());
        if (!isSubscriber) {
          await checkNewMember(client, database, name);
        }
      });
    } catch (cause) {
      const { code, message, hint } = asQuorateError(cause);
      throw new QuorateError(code, `cannot join the hub: ${message}`, { cause, hint });
    }
  }

  async #createMemberFromHub(name: string, hub: Database, { databaseId, lastKeys }: CopiedMember): Promise<void> {
    const settings = { role: 'primary', replication: { enabled: false } } as const;
    await addCopy(this.#node.databases, name, { source: hub, databaseId, settings }, ({ file, position }) =>
      initializeMemberFile(file, { source: hub.databaseId ?? new Uint8Array(), position, lastKeys }),
    );
  }

  /**
   * Turns a member, a hub without members, a publication or a subscriber into an ordinary primary.
   * @throws QuorateError WRONG_ROLE if it has members or none of these roles; without `force`, UNAVAILABLE as `requireMerged` does
   */
  async leave({ database: name, force }: LeaveMultiRequest): Promise<void> {
    const { databases } = this.#node;
    const database = await databases.wake(name);
    const managed = databases.get(name);
    const { kind, isPartial } = managed.specification;
    const isSubscriber = kind === 'replica' && isPartial;
    if (isSubscriber) {
      refuseIfDependedOn(name, databases.list());
      // Although it is a primary now, the subscriber refuses writes until its definition is removed below.
      await databases.changeSettings(name, (_name, current) => ({
        ...current,
        role: 'primary',
        replication: { enabled: false },
      }));
    }
    const { part } = managed.specification;
    switch (part?.kind) {
      case 'hub':
        await this.#refuseIfHasMembers(database);
        break;
      case 'member':
        if (!force) {
          await requireMerged(this.#node, database, part.hub);
        }
        await this.#leaveHub(database, part.hub);
        break;
      case 'publication': {
        // A subscriber's table of members lists those of its publisher, so they do not prevent leaving. The other two conditions recognize
        // a subscriber that an interrupted attempt has already made a primary.
        const isCopy = isSubscriber || part.source === name || !databases.has(part.source);
        if (!force && !isCopy) {
          await this.#refuseIfHasMembers(database, part.source);
        }
        break;
      }
      case 'collection':
        break;
      default:
        if (kind === 'primary' && (await this.#hasUnfinishedLeave(name))) {
          return await this.#deleteHubReplicas(name);
        }
        throw new QuorateError('WRONG_ROLE', `${name} on this server is no primary of a multi-primary database`, {
          hint: `Run this on the primary. Check: quorate status ${name}`,
        });
    }
    await database.merging.endMultiPrimary();
    await this.#reopen(name);
    if (part?.kind === 'member') {
      await this.#deleteHubReplicas(name);
    }
  }

  /** Whether a primary was a member until an interrupted `leave`, which has not deleted the replica of the hub. */
  async #hasUnfinishedLeave(name: string): Promise<boolean> {
    const replica = this.#node.databases.find(hubReplicaNameOf(name));
    return replica?.specification.kind === 'replica' && hasMultiPrimaryRole(await replica.wake());
  }

  /** Deletes the replica of the hub on all nodes of a former member. */
  async #deleteHubReplicas(name: string): Promise<void> {
    const { databases, groups, upstreams, runtime } = this.#node;
    const hubName = hubReplicaNameOf(name);
    const replica = { name: hubName, databaseId: databases.find(hubName)?.openDatabase?.databaseId };
    await databases.deleteHubReplica(name);
    await deleteHubReplicasOnOtherNodes(
      { otherNodes: groups?.commands.otherDataMembers(name) ?? [], upstreams, logger: runtime.logger },
      replica,
    );
  }

  /** Stores where the hub can be reached, for when this node becomes primary of the member. @throws QuorateError DATABASE_NOT_FOUND … */
  setHubNodes(name: string, nodes: readonly NodeAddress[]): void {
    const { databases, runtime } = this.#node;
    hubNodesFile(runtime, databases.require(name)).write([...nodes]);
  }

  /** @param hub its name, if the database is a publication of it */
  async #refuseIfHasMembers({ name, writer }: Database, hub: string = name): Promise<void> {
    const tables = await writer.transact([{ sql: "SELECT 1 FROM sqlite_schema WHERE name = 'quorate_members'" }]);
    if (tables.results[0]?.rows.length === 0) {
      // A publication without writing subscribers has no table of members.
      return;
    }
    const { results } = await writer.transact([{ sql: 'SELECT name FROM quorate_members' }]);
    const members = results[0]?.rows.map(([member]) => String(member)) ?? [];
    if (members.length > 0) {
      throw new QuorateError('WRONG_ROLE', `${name} still has members: ${members.join(', ')}`, {
        hint: `Run this on each of them first: quorate multi leave ${hub}. For one that is gone: quorate multi remove ${hub} MEMBER`,
      });
    }
  }

  /** Unregisters the member from the hub. A failure is only logged, because a member must be able to leave a hub that is gone. */
  async #leaveHub({ name, databaseId = new Uint8Array() }: Database, hubName: string): Promise<void> {
    const { databases, runtime } = this.#node;
    if (isForkedMemberError(databases.get(name).following.multiPrimaryStatus?.error)) {
      // Both copies of a forked member have the same id. Unregistering it would lock out the other copy, which may still be running.
      return;
    }
    try {
      await this.#unregister(databases.require(hubName), databaseId);
    } catch (error) {
      const reason = asQuorateError(error).message;
      runtime.logger.warn({ database: name, error: reason }, 'the hub could not be told that its member has left');
    }
  }

  /** Reopens a primary, so that it reads from its content what kind of database it now is. */
  async #reopen(name: string): Promise<void> {
    const { databases, groups } = this.#node;
    const reopen = () => databases.get(name).reconfigure((database) => database.leadership.reopen());
    // Reopening ends a pause of writes, on which a running change of the group relies (I1).
    await (groups?.find(name)?.runExclusive(reopen) ?? reopen());
  }
}

/** How long `leave` waits for the hub to merge the member's last transactions, and how often it asks, in milliseconds. */
const mergeTimeoutMs = 10_000;
const pollIntervalMs = 50;

/**
 * Checks that the hub has all transactions of a member, and can learn that it leaves. If the hub has removed the member, there is
 * nothing to wait for.
 * @throws QuorateError UNAVAILABLE; DIVERGED if the hub has merged transactions of another copy of the member
 */
async function requireMerged(node: Node, database: Database, hubName: string): Promise<void> {
  const { databases, upstreams, runtime } = node;
  using connection = new HubConnection(upstreams, runtime.clock);
  const deadlineMs = runtime.clock.nowMs() + mergeTimeoutMs;
  for (;;) {
    const member = await readMemberName(database);
    if (member === undefined) {
      return await requireNothingLeftBehind(node, database, hubName);
    }
    const count = await countPending(database, () => databases.require(hubName), connection).catch((error: unknown) => {
      if (isForkedMemberError(error)) {
        throw error;
      }
      const pending = databases.get(database.name).following.multiPrimaryStatus?.pendingTransactions ?? 0;
      throw leaveRefusedError(node, database.name, hubName, { member, pending, cause: asQuorateError(error) });
    });
    if (count === 0) {
      return;
    }
    if (runtime.clock.nowMs() > deadlineMs) {
      throw leaveRefusedError(node, database.name, hubName, { member, pending: count });
    }
    await runtime.timers.sleep(pollIntervalMs);
  }
}

/** @throws QuorateError UNAVAILABLE if the hub has removed a member before it had all its transactions */
async function requireNothingLeftBehind({ databases }: Node, database: Database, hubName: string): Promise<void> {
  const { name, databaseId = new Uint8Array() } = database;
  const pending = new PendingCount(database);
  await pending.update(await databases.require(hubName).merging.lastMergedOf(databaseId));
  if (pending.transactions > 0) {
    throw new QuorateError('UNAVAILABLE', `the hub has removed this member, but ${lacksText(pending.transactions)}`, {
      hint: `Only this database has these writes. To keep it as an ordinary one: quorate multi leave ${name} --force`,
      details: { pendingTransactions: pending.transactions },
    });
  }
}

function lacksText(pending: number): string {
  return `lacks ${pending} ${pending === 1 ? 'transaction' : 'transactions'} of this member`;
}

/** Asks the hub what it has merged, and counts the transactions after that. */
async function countPending(database: Database, hub: () => Database, connection: HubConnection): Promise<number> {
  const { databaseId = new Uint8Array() } = database;
  const positionQuery = { databaseId, merged: noTransaction, records: new Uint8Array() };
  const merged = await connection.push(hub(), positionQuery, new AbortController().signal);
  await database.merging.requireOwnTransaction(merged);
  const pending = new PendingCount(database);
  await pending.update(merged);
  return pending.transactions;
}

interface LeaveObstacle {
  readonly member: string;
  readonly pending: number;
  /** Why the hub cannot be reached. */
  readonly cause?: QuorateError;
}

function leaveRefusedError(
  { databases }: Node,
  name: string,
  hubName: string,
  { member, pending, cause }: LeaveObstacle,
) {
  const hubDatabase = databases.find(hubName)?.settings?.replication.upstream?.database ?? name;
  const problems = [
    ...(cause === undefined ? [] : [`the hub cannot be reached (${cause.message})`]),
    ...(pending === 0 ? [] : [`the hub ${lacksText(pending)}`]),
  ];
  return new QuorateError('UNAVAILABLE', problems.join(', and '), {
    cause,
    hint: `Check: quorate status ${name}. To leave all the same: quorate multi leave ${name} --force, and then on the hub: quorate multi remove ${hubDatabase} ${member}`,
    details: { pendingTransactions: pending },
  });
}

/**
 * Keeps the database id of a new member, in hexadecimal, in the folder of the hub's replica until the join has ended. If it is
 * interrupted, the next attempt removes that member from the hub, whose name would be taken otherwise. Empty if there is none.
 */
function newMemberFile(runtime: Runtime, { directory }: Pick<Database, 'directory'>): OptionalFile<string> {
  const parse = (value: unknown) => v.parse(v.string(), value);
  return new OptionalFile({
    runtime,
    path: path.join(directory, 'new-member.json'),
    parse,
    subject: 'the id of a new member',
  });
}
