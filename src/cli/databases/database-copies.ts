import { asQuorateError, isQuorateError, QuorateError } from '../../errors/interface.ts';
import type { NodeClient } from '../../grpc-client/interface.ts';
import type { DatabaseStatus, GroupMember } from '../../proto/interface.ts';
import type { CommandContext, Given } from '../command-context.ts';
import { type DatabaseAddress, parseDatabaseAddress } from './database-options.ts';
import type { comparisonOptions } from './row-repair.ts';

/** A database on a node to which a command is connected. */
export interface Copy {
  /** Name of the node. */
  readonly name: string;
  readonly nodeId: string;
  readonly client: NodeClient;
  /** Name of the database on that node. */
  readonly database: string;
  /** When the command connected. */
  readonly status: DatabaseStatus;
}

/** The current status of a copy. */
export async function statusOf({ client, database }: Pick<Copy, 'client' | 'database'>): Promise<DatabaseStatus> {
  return (await copyAt(client, database)).status;
}

/** The database with this name on the node of a client. */
export async function copyAt(client: NodeClient, database: string): Promise<Copy> {
  const { nodeName: name, nodeId, databases } = await client.status(database);
  return { name, nodeId, client, database, status: databases[0] as DatabaseStatus };
}

/**
 * The copies of a database that a command can reach: the one on its server, the other members of its group, and replicas whose addresses
 * the user gives. Addresses that replicas say about themselves are never used, because the credentials of the user would go there.
 */
export class Copies implements Disposable {
  readonly #context: CommandContext;
  readonly #values: Given<typeof comparisonOptions>;
  readonly #clients = new DisposableStack();
  readonly all: Copy[] = [];
  /** Members of the group that do not answer, or do not accept the user. */
  readonly unreachable: { readonly name: string; readonly reason: string }[] = [];
  isInGroup = false;

  constructor(context: CommandContext, values: Given<typeof comparisonOptions>) {
    this.#context = context;
    this.#values = values;
  }

  /** @param addresses of further replicas, as HOST:PORT or HOST:PORT/DATABASE */
  async connect(database: string, addresses: readonly string[]): Promise<void> {
    const { client } = this.#values;
    const members = await membersOf(client, database);
    const own = await copyAt(client, database);
    this.isInGroup = members.length > 0;
    this.all.push(own);
    for (const member of members.filter(({ nodeId, witness }) => nodeId !== own.nodeId && !witness)) {
      await this.#addMember(member, database).catch((error: unknown) => {
        this.unreachable.push({ name: member.name, reason: asQuorateError(error).message });
      });
    }
    for (const address of addresses) {
      await this.#addAddress('--with', address);
    }
  }

  /** @throws QuorateError WRONG_ROLE if it is not among the copies */
  get primary(): Copy {
    const [{ name, database, status }] = this.all as [Copy];
    const primary = this.all.find((copy) => copy.status.role === 'primary');
    if (primary === undefined) {
      const upstream = status.replicator === undefined ? '' : ` This node follows ${status.replicator.upstream}.`;
      throw new QuorateError('WRONG_ROLE', `${name} is not the primary of ${database}`, {
        hint: `Run the command with --host and --port of the primary.${upstream}`,
      });
    }
    return primary;
  }

  /** The copy with this node name, node id or address. @throws QuorateError INVALID_ARGUMENT, UNAVAILABLE, WRONG_DATABASE … */
  async trusted(node: string | undefined): Promise<Copy> {
    const named = this.all.filter(({ name, nodeId }) => name === node || nodeId === node);
    const [first] = named;
    if (first !== undefined && named.length === 1) {
      return first;
    }
    if (node?.includes(':')) {
      return await this.#addAddress('--trust', node);
    }
    const away = this.unreachable.find(({ name }) => name === node);
    if (away !== undefined) {
      throw new QuorateError('UNAVAILABLE', `cannot connect to ${away.name}: ${away.reason}`, {
        hint: 'Start it. If it has other users, log in there first, or pass --with-password-file.',
      });
    }
    if (node !== undefined && this.withoutAddress.includes(node)) {
      throw new QuorateError('INVALID_ARGUMENT', `${node} is a replica whose address is not known here`, {
        hint: `Pass the host and the port at which ${node} listens: --trust HOST:PORT`,
      });
    }
    const problem = first === undefined ? `no known node has the name ${node}` : `several nodes have the name ${node}`;
    throw new QuorateError('INVALID_ARGUMENT', node === undefined ? 'missing option: --trust' : problem, {
      hint: `Choose the node whose copy is right: ${this.all.map(({ name }) => name).join(', ')}, or HOST:PORT of a replica. With --dry-run, the command only shows the differences.`,
    });
  }

  /** Names of the replicas that the primary knows of, but that are neither members of its group nor given by the user. */
  get withoutAddress(): string[] {
    const { replicas, differences } = this.primary.status;
    const reported = (differences?.copies ?? []).filter(({ kind }) => kind === 'node').map(({ nodeName }) => nodeName);
    const names = new Set([...replicas.map(({ replicaName }) => replicaName), ...reported]);
    const addressed = [...this.all, ...this.unreachable].map(({ name }) => name);
    return [...names].filter((name) => !addressed.includes(name));
  }

  /** Members that share their users accept the token for this server. */
  async #addMember({ host, port }: GroupMember, database: string): Promise<void> {
    const context = this.#context;
    const values = this.#values;
    if (context.tokens.find(host, port) !== undefined) {
      await this.#add(await this.#connectTo({ host, port }), database);
      return;
    }
    const client = context.connectToMember(values, { host, port });
    if (values.withPassword !== undefined) {
      await client.login(values.withUsername, values.withPassword).catch((error: unknown) => {
        client[Symbol.dispose]();
        throw error;
      });
    }
    await this.#add(client, database);
  }

  async #addAddress(flag: string, text: string): Promise<Copy> {
    const [{ database }] = this.all as [Copy];
    const address = parseDatabaseAddress(flag, text.includes('/') ? text : `${text}/${database}`);
    const isOwn = address.host === this.#values.host && address.port === this.#values.port;
    const client = isOwn ? this.#context.connect(this.#values) : await this.#connectTo(address);
    return await this.#add(client, address.database);
  }

  #connectTo(address: Pick<DatabaseAddress, 'host' | 'port'>): Promise<NodeClient> {
    const values = this.#values;
    return this.#context.connectAs(address, values, values.withUsername, values.withPassword);
  }

  async #add(client: NodeClient, database: string): Promise<Copy> {
    const copy = await copyAt(this.#clients.use(client), database);
    const [own] = this.all as [Copy];
    if (!copy.status.databaseId.equals(own.status.databaseId)) {
      throw new QuorateError(
        'WRONG_DATABASE',
        `${database} on ${copy.name} is not a copy of ${own.database} on ${own.name}`,
        {
          hint: 'Choose the primary or one of its replicas.',
        },
      );
    }
    const known = this.all.find((one) => one.nodeId === copy.nodeId && one.database === database);
    if (known !== undefined) {
      return known;
    }
    if (copy.status.role === 'primary' && this.all.some(({ status }) => status.role === 'primary')) {
      throw new QuorateError('WRONG_ROLE', `${copy.name} is a primary of ${database}, too`, {
        hint: 'Make one of them a replica of the other first: see "Two primaries" in docs/divergence.md.',
      });
    }
    this.all.push(copy);
    return copy;
  }

  [Symbol.dispose](): void {
    this.#clients.dispose();
  }
}

/** The members of the group of a database; none without a group. An idle group is woken, so that it has a primary. */
async function membersOf(client: NodeClient, database: string): Promise<readonly GroupMember[]> {
  try {
    const [group] = await client.groups.list(database);
    if (group?.leader === '') {
      await client.execute(database, [{ sql: 'SELECT 1' }]);
    }
    return group?.members ?? [];
  } catch (error) {
    if (isQuorateError(error) && error.code === 'NOT_IN_GROUP') {
      return [];
    }
    throw error;
  }
}
