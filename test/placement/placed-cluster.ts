/** Real servers that spread their databases. They share a folder as coordinator, which costs less processor time than etcd. */
import assert from 'node:assert/strict';
import path from 'node:path';
import type { ChangePlacementRequest, Group, PlacementStatus } from '../../src/proto/interface.ts';
import { GroupFixture, longLeaseMs, type Place, patientWrites, untilGroup } from '../failover/group-fixture.ts';
import type { ServerProcess } from '../server-process.ts';
import { eventually } from '../until.ts';

export class PlacedCluster {
  readonly #fixture: GroupFixture;
  readonly #servers = new Map<string, ServerProcess>();

  private constructor(fixture: GroupFixture) {
    this.#fixture = fixture;
  }

  /**
   * @param nodes the flags of each node, by its name
   * @param options `leaseMs` for a test that waits for the lease of a lost node, and how the server of each name starts
   */
  static async start(
    t: ConstructorParameters<typeof GroupFixture>[0],
    nodes: Readonly<Record<string, readonly string[]>>,
    settings: Partial<ChangePlacementRequest>,
    { leaseMs = longLeaseMs, place = patientWrites }: { leaseMs?: number; place?: (name: string) => Place } = {},
  ): Promise<PlacedCluster> {
    const cluster = new PlacedCluster(new GroupFixture(t, undefined, place));
    const [first, ...others] = Object.entries(nodes);
    assert.ok(first);
    cluster.#servers.set(first[0], await cluster.#fixture.startCluster(first[0], first[1], leaseMs));
    await Promise.all(others.map(([name, flags]) => cluster.add(name, ...flags)));
    await cluster.change(settings);
    for (const server of cluster.running) {
      const client = await server.client();
      const isKnown = ({ copies, nodes: listed }: PlacementStatus) =>
        copies === (settings.copies ?? 0) && listed.every(({ presence }) => presence === 'up');
      await eventually(() => client.nodes.placement({ plan: false }), isKnown);
      // A node creates no database until it has its vote.
      const haveVotes = ({ members }: Group) => members.filter(({ learner }) => !learner).length === others.length + 1;
      await untilGroup(server, haveVotes, 'systemdb');
    }
    return cluster;
  }

  /** The folder of the coordinator. */
  get coordinatorPath(): string {
    return path.join(this.#fixture.root, 'coordinator');
  }

  get running(): ServerProcess[] {
    return [...this.#servers.values()];
  }

  server(name: string): ServerProcess {
    return this.#servers.get(name) ?? assert.fail(`${name} does not run`);
  }

  /** Starts a new node, or one that was stopped. */
  async add(name: string, ...flags: string[]): Promise<ServerProcess> {
    const server = await this.#fixture.start(name, '--join', ...flags);
    this.#servers.set(name, server);
    return server;
  }

  async stop(name: string, signal: 'SIGTERM' | 'SIGKILL'): Promise<void> {
    const server = this.server(name);
    this.#servers.delete(name);
    await server.stop(signal);
  }

  #client() {
    return (this.running[0] as ServerProcess).client();
  }

  async change(change: Partial<ChangePlacementRequest>): Promise<PlacementStatus> {
    return await (await this.#client()).nodes.changePlacement(change);
  }

  async status(): Promise<PlacementStatus> {
    return await (await this.#client()).nodes.placement({ plan: true });
  }

  /** Waits until nothing moves or is planned, and the running nodes have deleted their released copies. */
  untilStill(condition: (status: PlacementStatus) => boolean = () => true): Promise<PlacementStatus> {
    return eventually(
      () => this.status(),
      (status) =>
        status.runningMoves.length === 0 &&
        status.plan?.moveCount === 0 &&
        status.nodes.every(({ presence, outgoing }) => presence !== 'up' || outgoing === 0) &&
        condition(status),
    );
  }

  async group(database: string): Promise<Group> {
    const groups = await (await this.#client()).groups.list('', true);
    return groups.find((group) => group.database === database) ?? assert.fail(`${database} has no group`);
  }

  /** The names of the nodes that have a database, sorted. */
  async holders(database: string): Promise<string[]> {
    return (await this.group(database)).members.map(({ name }) => name).sort();
  }
}
