/** The same three nodes in each way of running a cluster, so that one test can check a guard in all of them. */
import assert from 'node:assert/strict';
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { setDefaultCACertificates } from 'node:tls';
import { pathToFileURL } from 'node:url';
import { s3ServerMissing } from '../backup/s3-server.ts';
import { BucketFixture } from '../bucket/bucket-fixture.ts';
import { runHere } from '../command-in-process.ts';
import { EtcdCluster, etcdMissing } from '../coordinators/etcd-cluster.ts';
import { GroupFixture, untilGroup } from '../failover/group-fixture.ts';
import { startManagedGroup } from '../failover/managed-group.ts';
import { adminPassword, type ServerProcess } from '../server-process.ts';
import { eventually, patienceMs } from '../until.ts';

const setups = ['default cluster', '--copies', 'external etcd', 'bucket'] as const;
type Setup = (typeof setups)[number];

const nodeNames = ['one', 'two', 'three'] as const;
export type NodeName = (typeof nodeNames)[number];

type Launch = (name: NodeName, flags: readonly string[]) => Promise<ServerProcess>;

/** Declares one test for each setup. @param flags of all servers */
export function testInEachSetup(
  title: string,
  flags: readonly string[],
  body: (t: TestContext, cluster: Cluster) => Promise<void>,
): void {
  for (const setup of setups) {
    test(`${title}: ${setup}`, { skip: setup === 'bucket' ? s3ServerMissing : etcdMissing }, async (t) => {
      const cluster = new Cluster(setup, await launcherOf(t, setup), flags);
      await cluster.form();
      await body(t, cluster);
    });
  }
}

async function launcherOf(t: TestContext, setup: Setup): Promise<Launch> {
  if (setup === 'bucket') {
    const bucket = await BucketFixture.open(t);
    return (name, flags) => bucket.start(name, '--bucket-lease=6s', ...flags);
  }
  const fixture = await (setup === 'external etcd' ? withExternalEtcd(t) : startManagedGroup(t));
  const backups = mkdtempSync(path.join(tmpdir(), 'quorate-backups-'));
  t.after(() => rmSync(backups, { recursive: true }));
  return (name, flags) => fixture.start(name, '--join', `--backup-to=${pathToFileURL(backups)}`, ...flags);
}

async function withExternalEtcd(t: TestContext): Promise<GroupFixture> {
  const etcd = await EtcdCluster.start();
  const fixture = new GroupFixture(t, ['--coordinator=etcd', `--etcd-endpoints=${etcd.endpoints}`]);
  t.after(() => etcd.stop());
  return fixture;
}

/** Three nodes with backups. Each is in a zone that has its name. */
export class Cluster {
  readonly setup: Setup;
  readonly #launch: Launch;
  readonly #flags: readonly string[];
  readonly #servers = new Map<NodeName, ServerProcess>();
  #token: string | undefined;

  constructor(setup: Setup, launch: Launch, flags: readonly string[]) {
    this.setup = setup;
    this.#launch = launch;
    this.#flags = ['--group-write-wait=2m', ...flags];
  }

  async form(): Promise<void> {
    if (this.setup === 'bucket') {
      for (const name of nodeNames) {
        await this.start(name);
      }
    } else {
      // A managed etcd needs a majority before any node is ready.
      await Promise.all(nodeNames.map((name) => this.start(name)));
      await this.run('one', 'group update systemdb --lease 6s');
    }
    await this.untilEverywhere('systemdb');
    // All nodes accept the tokens of the primary of systemdb.
    const primary = this.server(await this.primaryOf('systemdb'));
    this.#token = (await (await primary.client()).login('admin', adminPassword)).token;
    if (this.setup === '--copies') {
      // The planner is paused, so that it does not undo what a test has arranged.
      await (await this.server('one').client()).nodes.changePlacement({ copies: 3, paused: true });
    }
  }

  server(name: NodeName): ServerProcess {
    return this.#servers.get(name) ?? assert.fail(`${name} was never started`);
  }

  async start(name: NodeName): Promise<ServerProcess> {
    const server = await this.#launch(name, [`--zone=${name}`, ...this.#flags]);
    this.#servers.set(name, server);
    return server;
  }

  /** Kills a node, and starts a new one under its name. That keeps the member of a managed etcd, which only `cluster join` replaces. */
  async replace(name: NodeName): Promise<ServerProcess> {
    const { directory } = this.server(name);
    await this.server(name).stop('SIGKILL');
    for (const entry of readdirSync(directory).filter((one) => one !== 'etcd')) {
      rmSync(path.join(directory, entry), { recursive: true });
    }
    return await this.start(name);
  }

  /** Sends an HTTP request to a node, as the administrator. */
  fetch(name: NodeName, target: string, method = 'GET'): Promise<Response> {
    const { httpUrl, connectionFlags } = this.server(name);
    const authority = connectionFlags.find((flag) => flag.startsWith('--tls-ca='))?.slice('--tls-ca='.length);
    if (authority !== undefined) {
      setDefaultCACertificates([readFileSync(authority)]);
    }
    const headers = { authorization: `Bearer ${this.#token}` };
    const origin = authority === undefined ? httpUrl : httpUrl.replace('http:', 'https:');
    return fetch(origin + target, { method, headers, signal: AbortSignal.timeout(patienceMs) });
  }

  async untilStatus(pattern: RegExp): Promise<string> {
    return await eventually(
      async () => (await this.attempt('one', 'status')).stdout,
      (text) => pattern.test(text),
    );
  }

  /** Runs a command on a node. @param words further arguments, which may contain spaces */
  async attempt(name: NodeName, line: string, ...words: string[]): ReturnType<typeof runHere> {
    const server = this.server(name);
    const token = this.#token ?? (await (await server.client()).login('admin', adminPassword)).token;
    return await runHere([...line.split(' '), ...words, ...server.connectionFlags, `--token=${token}`]);
  }

  /** The same for a command that succeeds. Returns what it prints. */
  async run(name: NodeName, line: string): Promise<string> {
    const { exitCode, stdout, stderr } = await this.attempt(name, line);
    assert.equal(exitCode, 0, `${line}: ${stderr}`);
    return stdout;
  }

  /** Creates a database whose table `t` has one row. Returns the number of that transaction. */
  async create(database: string, value: string): Promise<number> {
    await this.run('one', `database create ${database}`);
    const table = 'CREATE TABLE t (id INTEGER PRIMARY KEY, v)';
    return await this.server('one').execute(database, table, `INSERT INTO t VALUES (1, '${value}')`);
  }

  async primaryOf(database: string): Promise<NodeName> {
    const { leader } = await untilGroup(this.server('one'), (group) => group.leader !== '', database);
    return nodeNames.find((name) => this.server(name).ready.nodeId === leader) ?? assert.fail(`no node is ${leader}`);
  }

  /** Takes the copy of a node out of its group, after moving the primary away from it. */
  async leave(name: NodeName, database: string): Promise<void> {
    if ((await this.primaryOf(database)) === name) {
      await this.run(name, `switchover ${database} --to one`);
    }
    await this.run(name, `group leave ${database}`);
  }

  /** The values in the table `t` on a node, or the code of the error. */
  read(name: NodeName, database: string): Promise<string> {
    return this.server(name)
      .query(database, 'SELECT v FROM t')
      .then(String, ({ code }) => code);
  }

  async untilRead(name: NodeName, database: string, expected: string): Promise<void> {
    await eventually(
      () => this.read(name, database),
      (found) => found === expected,
    );
  }

  /** Waits until exactly these nodes are members, and all of them vote. The predecessor of a replaced node does not count. */
  async untilOn(database: string, names: readonly NodeName[]): Promise<void> {
    const ids = new Set(names.map((name) => this.server(name).ready.nodeId));
    await untilGroup(
      this.server(names[0] ?? 'one'),
      ({ members }) =>
        members.length === ids.size && members.every(({ nodeId, learner }) => ids.has(nodeId) && !learner),
      database,
    );
  }

  async untilEverywhere(database: string): Promise<void> {
    await this.untilOn(database, nodeNames);
  }
}
