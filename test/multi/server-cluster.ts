/** The cluster of the random merge test as real servers. Each member reaches the hub through a link that is usually cut. */
import { cpSync, rmSync } from 'node:fs';
import path from 'node:path';
import { isQuorateError } from '../../src/errors/interface.ts';
import { command } from '../failover/group-fixture.ts';
import { linkTo, type TcpProxy } from '../faults/tcp-proxy.ts';
import type { Cluster, Committed, Connection } from '../random-merges/cluster.ts';
import { type Result, toResult } from '../random-merges/content.ts';
import { type MemberName, members, type NodeName } from '../random-merges/history.ts';
import { adminPassword, ServerFixture, type ServerProcess, type TestScope } from '../server-process.ts';
import { eventually, until } from '../until.ts';

/** Flags by which servers find each other soon again. */
const eager = ['--replication-refused-retry=50ms', '--replication-backoff-max=50ms'];

/** More than the second below which the hub corrects no clock. */
const slowLineMs = 1200;

export class ServerCluster implements Cluster {
  readonly #scope: TestScope;
  readonly #fixture: ServerFixture;
  readonly #servers = new Map<NodeName, ServerProcess>();
  readonly #links = new Map<MemberName, TcpProxy>();

  private constructor(scope: TestScope) {
    this.#scope = scope;
    this.#fixture = new ServerFixture(scope);
  }

  /** Starts three servers, which end with the test. */
  static async start(scope: TestScope): Promise<ServerCluster> {
    const cluster = new ServerCluster(scope);
    await Promise.all((['hub', ...members] as const).map((node) => cluster.#start(node)));
    await (await cluster.#server('hub').client()).createDatabase({ database: 'shop', role: '' });
    return cluster;
  }

  async #start(node: NodeName): Promise<void> {
    const known = this.#servers.get(node);
    const port = known === undefined ? [] : [`--port=${known.port}`];
    this.#servers.set(node, await this.#fixture.start(node, `--node-name=${node}`, ...port, ...eager));
  }

  #server(node: NodeName): ServerProcess {
    return this.#servers.get(node) as ServerProcess;
  }

  async #execute(node: NodeName, statements: readonly string[]): Promise<Committed> {
    const client = await this.#server(node).client();
    const { txId, results } = await client.execute(
      'shop',
      statements.map((sql) => ({ sql })),
    );
    return { txId, results: results.map(({ rows }) => toResult(rows)) };
  }

  async transact(node: NodeName, statements: readonly string[]): Promise<Committed | undefined> {
    const lastMs = Date.now();
    // The later write wins by the real clock, so no two writes may have the same timestamp.
    await until('the clock has advanced', () => Date.now() > lastMs + 1);
    try {
      return await this.#execute(node, statements);
    } catch (error) {
      if (isQuorateError(error) && error.code === 'CONSTRAINT_VIOLATION') {
        return undefined;
      }
      throw error;
    }
  }

  async migrate(statements: readonly string[]): Promise<void> {
    await this.#execute('hub', ['PRAGMA foreign_keys = OFF', ...statements]);
  }

  async query(node: NodeName, queries: readonly string[]): Promise<readonly Result[]> {
    return (await this.#execute(node, queries)).results;
  }

  async join(): Promise<void> {
    const hub = this.#server('hub');
    await command(hub, 'multi', 'create', 'shop');
    for (const member of members) {
      const link = await linkTo(this.#scope, hub);
      const from = ['--from', `127.0.0.1:${link.port}`, '--from-password', adminPassword];
      this.#links.set(member, link);
      await command(this.#server(member), 'multi', 'join', 'shop', ...from);
      await this.connect(member, { isSlow: false });
    }
  }

  /** A server always sends everything and takes everything. */
  async connect(member: MemberName, { isSlow }: Pick<Connection, 'isSlow'>): Promise<boolean> {
    const link = this.#links.get(member) as TcpProxy;
    link.heal();
    link.set({ delayMs: isSlow ? slowLineMs : 0 }, 'toTarget');
    const look = async () => {
      const { multi } = await this.#server(member).database('shop');
      return { ...multi, hubTxId: (await this.#server('hub').database('shop')).tipTxId };
    };
    const { state } = await eventually(look, ({ state, pendingTransactions, takenTxId = 0, hubTxId }) => {
      return state === 'refused' || (state === 'connected' && pendingTransactions === 0 && takenTxId >= hubTxId);
    });
    link.refuse();
    link.reset();
    return state !== 'refused';
  }

  restart(node: NodeName): Promise<void> {
    return this.#whileStopped(node, () => {});
  }

  copy(member: MemberName): Promise<void> {
    return this.#whileStopped(member, (directory) => replaceFolder(this.#copyOf(member), directory));
  }

  restore(member: MemberName): Promise<void> {
    return this.#whileStopped(member, (directory) => replaceFolder(directory, this.#copyOf(member)));
  }

  #copyOf(member: MemberName): string {
    return path.join(this.#fixture.root, `${member}-copy`);
  }

  async #whileStopped(node: NodeName, action: (directory: string) => void): Promise<void> {
    const server = this.#server(node);
    await server.stop();
    action(server.directory);
    await this.#start(node);
  }
}

function replaceFolder(target: string, source: string): void {
  rmSync(target, { recursive: true, force: true });
  cpSync(source, target, { recursive: true });
}
