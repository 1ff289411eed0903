import { Quorate } from '../../src/embedded/interface.ts';
import { NodeClient } from '../../src/grpc-client/interface.ts';
import { adminPassword, databaseName, Primary } from './primary.ts';
import { replicaOf } from './server.ts';

const hubReplica = `${databaseName}-hub`;

/** The default of 2 s would be measured, too, when the member connects again. */
const limits = { backoffMaxMs: 100 };

const contentSql = 'SELECT count(*) AS rows, sum(rowid) AS ids, sum(n) AS numbers FROM item';

/** A multi-primary database inside this process: a hub and one member, each writable, with a connection that can be cut. */
export class MultiPair implements AsyncDisposable {
  readonly hub: Primary;
  readonly member: Primary;
  /** Administers the member's node. */
  readonly #client: NodeClient;
  #markers = 0;

  private constructor(hub: Primary, member: Primary, client: NodeClient) {
    this.hub = hub;
    this.member = member;
    this.#client = client;
  }

  /** @param table the statements that create the table; by default, with an integer key */
  static async start(directory: string, table?: readonly string[]): Promise<MultiPair> {
    const hub = await Primary.start(`${directory}/hub`);
    await hub.recreateTable(table);
    using hubClient = await clientOf(hub.port);
    await hubClient.multi.create(databaseName);
    const node = await Quorate.open({ directory: `${directory}/member`, listen: { port: 0 }, adminPassword, limits });
    const port = node.address?.port ?? 0;
    const client = await clientOf(port);
    await client.createDatabase({ ...replicaOf(hub, databaseName), database: hubReplica, role: 'replica' });
    await using replica = await node.database(hubReplica);
    await replica.waitFor(hub.database.position());
    await client.multi.join({ database: databaseName, member: 'member' });
    return new MultiPair(hub, new Primary(node, await node.database(databaseName), port), client);
  }

  async disconnect(): Promise<void> {
    await this.#client.unloadDatabase(hubReplica);
  }

  async connect(): Promise<void> {
    await this.#client.loadDatabase(hubReplica);
  }

  /** Waits until both have all writes of both, and the same result of every conflict. */
  async converge(): Promise<void> {
    // The hub merges the member's transactions in order, and the member takes the hub's transactions in order.
    await this.#sendMarker(this.member, this.hub);
    await this.#sendMarker(this.hub, this.member);
  }

  async #sendMarker(from: Primary, to: Primary): Promise<void> {
    this.#markers += 1;
    const key = `marker ${this.#markers}`;
    await from.database.run("INSERT INTO item(k, v, n) VALUES (?, '', 0)", [key]);
    await untilShown(to, key);
  }

  /** @throws Error if the two have different content */
  checkEqual(): void {
    const [hub, member] = [this.hub, this.member].map(({ database }) => JSON.stringify(database.getSync(contentSql)));
    if (hub !== member) {
      throw new Error(`the hub has ${hub}, and the member ${member}`);
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#client[Symbol.dispose]();
    await this.member[Symbol.asyncDispose]();
    await this.hub[Symbol.asyncDispose]();
  }
}

/** Whether a server shows a row with this text key. */
export function shows({ database }: Primary, key: string): boolean {
  return database.getSync('SELECT 1 FROM item WHERE k = ?', [key]) !== undefined;
}

async function untilShown(primary: Primary, key: string): Promise<void> {
  while (!shows(primary, key)) {
    await new Promise((resolve) => setTimeout(resolve, 2));
  }
}

async function clientOf(port: number): Promise<NodeClient> {
  const client = new NodeClient({ host: '127.0.0.1', port });
  await client.login('admin', adminPassword);
  return client;
}
