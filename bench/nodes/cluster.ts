import type { ChildProcess } from 'node:child_process';
import { closeSync, openSync, readFileSync } from 'node:fs';
import https from 'node:https';
import path from 'node:path';
import process from 'node:process';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';
import { findFreePorts } from '../../demo/free-port.ts';
import { NodeClient } from '../../src/grpc-client/interface.ts';
import { HttpSqlClient } from '../../test/placement/http-sql-client.ts';
import { program } from '../../test/program.ts';
import { until } from '../../test/until.ts';
import { exitOf, startChild } from '../measuring/children.ts';
import { measureMemory, processorSeconds, processTree, programName, writtenBytes } from './process-memory.ts';

const host = '127.0.0.1';
const names = ['one', 'two', 'three'] as const;
const joinTokenTtlMs = 600_000;

/** A request over HTTP without an answer after this time has failed. */
const httpTimeoutMs = 30_000;

export interface ClusterOptions {
  readonly directory: string;
  /** Options of all nodes. */
  readonly flags: readonly string[];
  /** Whether each thread of each node writes a CPU profile when it ends. */
  readonly isProfiled: boolean;
  /** Whether each node is in a zone of its own, which has its name. */
  readonly hasZones?: boolean;
}

type Ports = Readonly<Record<'port' | 'http-port' | 'etcd-client-port' | 'etcd-peer-port', number>>;

/** An amount that a node uses: its server with the reader processes, and its member of etcd. */
export interface NodeUsage {
  readonly server: number;
  readonly etcd: number;
}

interface HttpAccess {
  readonly url: string;
  readonly token: string;
  /** The certificate of the cluster's authority, as PEM. */
  readonly ca: string;
}

interface RunningNode {
  readonly child: ChildProcess;
  readonly client: NodeClient;
  readonly nodeId: string;
  readonly httpAccess: HttpAccess;
}

/** A node of a cluster with managed etcd. Its log is the file `NAME.log` beside its folder. */
export class ClusterNode {
  readonly name: string;
  readonly #options: ClusterOptions;
  readonly #ports: Ports;
  #running: RunningNode | undefined;
  #http: HttpSqlClient | undefined;

  constructor(name: string, ports: Ports, options: ClusterOptions) {
    this.name = name;
    this.#ports = ports;
    this.#options = options;
  }

  get isRunning(): boolean {
    return this.#running !== undefined;
  }

  get client(): NodeClient {
    return this.#require().client;
  }

  /** A client of its HTTP port. */
  get http(): HttpSqlClient {
    this.#require();
    return this.#http as HttpSqlClient;
  }

  get nodeId(): string {
    return this.#require().nodeId;
  }

  get processId(): number {
    return this.#require().child.pid ?? 0;
  }

  /** What a client of its HTTP port needs. */
  get httpAccess(): HttpAccess {
    return this.#require().httpAccess;
  }

  #require() {
    if (this.#running === undefined) {
      throw new Error(`the node ${this.name} does not run`);
    }
    return this.#running;
  }

  async create(): Promise<void> {
    await this.#run(['cluster', 'create', ...this.#firstFlags()]);
  }

  async join(other: ClusterNode): Promise<void> {
    const token = await other.client.nodes.createJoinToken(joinTokenTtlMs);
    const address = `${host}:${other.#ports['http-port']}`;
    await this.#run(['cluster', 'join', address, ...this.#firstFlags()], { QUORATE_JOIN_TOKEN: token });
  }

  async restart(): Promise<void> {
    await this.#run(['server']);
  }

  #firstFlags(): string[] {
    const ports = Object.entries(this.#ports).map(([flag, port]) => `--${flag}=${port}`);
    const zone = this.#options.hasZones ? [`--zone=${this.name}`] : [];
    return [`--node-name=${this.name}`, `--advertise-address=${host}`, ...ports, ...zone, ...this.#options.flags];
  }

  async #run(command: readonly string[], env: NodeJS.ProcessEnv = {}): Promise<void> {
    const { directory, isProfiled } = this.#options;
    const profiling = isProfiled ? ['--cpu-prof', `--cpu-prof-dir=${this.#file('profiles', this.name)}`] : [];
    const log = openSync(this.#logFile, 'a');
    const parameters = [...profiling, program, ...command, '--dir', this.#file(this.name), '--json'];
    const child = startChild(process.execPath, parameters, {
      stdio: ['ignore', 'pipe', log],
      env: { ...process.env, XDG_CONFIG_HOME: path.join(directory, 'config'), ...env },
      // The scheduler shares the processor between sessions first, so each node has its own, as a service has.
      detached: true,
    });
    closeSync(log);
    const nodeId = await this.#untilReady(child);
    const security = { kind: 'tls', caPath: this.#file(this.name, 'cluster', 'ca.crt') } as const;
    const client = new NodeClient({ host, port: this.#ports.port, security });
    const password = readFileSync(this.#file(names[0], 'cluster', 'admin-password'), 'utf8').trim();
    const { token } = await client.login('admin', password);
    const url = `https://${host}:${this.#ports['http-port']}`;
    const ca = readFileSync(security.caPath);
    this.#running = { child, client, nodeId, httpAccess: { url, token, ca: ca.toString() } };
    this.#http = new HttpSqlClient({ url, token, ca, timeoutMs: httpTimeoutMs });
  }

  /** Resolves with the id of the node. */
  async #untilReady({ stdout }: ChildProcess): Promise<string> {
    for await (const line of stdout === null ? [] : createInterface({ input: stdout })) {
      const { event, nodeId } = JSON.parse(line) as { event: string; nodeId: string };
      if (event === 'ready') {
        stdout?.resume();
        return nodeId;
      }
    }
    throw new Error(`the node ${this.name} ended before it was ready: ${this.logLines().at(-1)}`);
  }

  /** The signal is sent before this returns. Its member of etcd ends with the node. */
  async stop(signal: NodeJS.Signals): Promise<void> {
    const { child, client } = this.#require();
    this.#running = undefined;
    child.kill(signal);
    client[Symbol.dispose]();
    this.#http?.[Symbol.dispose]();
    await exitOf(child);
  }

  processorSeconds(): NodeUsage {
    return this.#usage(processorSeconds);
  }

  writtenBytes(): NodeUsage {
    return this.#usage(writtenBytes);
  }

  residentMb(): NodeUsage {
    return this.#usage((pid) => measureMemory(pid).treeMb);
  }

  #usage(ofTree: (pid: number) => number): NodeUsage {
    const { pid = 0 } = this.#require().child;
    const etcdPid = processTree(pid).find((one) => programName(one) === 'etcd');
    const etcd = etcdPid === undefined ? 0 : ofTree(etcdPid);
    return { server: ofTree(pid) - etcd, etcd };
  }

  logLines(): readonly string[] {
    return readFileSync(this.#logFile, 'utf8').split('\n').slice(0, -1);
  }

  /** The sum of a metric of its member of etcd, over all labels. */
  async etcdMetric(name: string): Promise<number> {
    const samples = [...(await this.#askEtcd('/metrics')).matchAll(new RegExp(`^${name}(?:\\{.*\\})? (\\S+)$`, 'gm'))];
    if (samples.length === 0) {
      throw new Error(`etcd has no metric ${name}`);
    }
    return samples.reduce((sum, [, value]) => sum + Number(value), 0);
  }

  /** Elections won in all groups so far. Each one rewrites the key `term` of its group, and etcd counts the versions of a key. */
  async elections(): Promise<number> {
    const allKeys = Buffer.from([0]).toString('base64');
    const answer = await this.#askEtcd('/v3/kv/range', { key: allKeys, range_end: allKeys, keys_only: true });
    const { kvs } = JSON.parse(answer) as { kvs: readonly { key: string; version: string }[] };
    return kvs
      .filter(({ key }) => /groups\/[^/]+\/term$/.test(Buffer.from(key, 'base64').toString()))
      .reduce((sum, { version }) => sum + Number(version) - 1, 0);
  }

  #askEtcd(route: string, body?: object): Promise<string> {
    const read = (name: string) => readFileSync(this.#file(this.name, 'cluster', name));
    const options = {
      host,
      port: this.#ports['etcd-client-port'],
      path: route,
      method: body === undefined ? 'GET' : 'POST',
      ca: read('ca.crt'),
      cert: read('node.crt'),
      key: read('node.key'),
      agent: false,
    };
    return new Promise((resolve, reject) => {
      const request = https.request(options, (response) => {
        const isAnswered = response.statusCode === 200;
        text(response).then((answer) => (isAnswered ? resolve(answer) : reject(new Error(`etcd: ${answer}`))), reject);
      });
      request.on('error', reject).end(body && JSON.stringify(body));
    });
  }

  get #logFile(): string {
    return this.#file(`${this.name}.log`);
  }

  #file(...parts: string[]): string {
    return path.join(this.#options.directory, ...parts);
  }
}

/** Three nodes as `quorate cluster` makes them: with TLS, and each with a member of etcd. More can join. */
export class BenchCluster implements AsyncDisposable {
  readonly #nodes: ClusterNode[] = [];
  readonly #options: ClusterOptions;

  private constructor(options: ClusterOptions) {
    this.#options = options;
  }

  static async start(options: ClusterOptions): Promise<BenchCluster> {
    const cluster = new BenchCluster(options);
    for (const name of names) {
      await cluster.add(name);
    }
    await cluster.untilEtcdIsWhole();
    return cluster;
  }

  async add(name: string): Promise<void> {
    const [port = 0, http = 0, client = 0, peer = 0] = await findFreePorts(host, [0, 0, 0, 0]);
    const ports = { port, 'http-port': http, 'etcd-client-port': client, 'etcd-peer-port': peer };
    const node = new ClusterNode(name, ports, this.#options);
    const [first] = this.#nodes;
    await (first === undefined ? node.create() : node.join(first));
    this.#nodes.push(node);
  }

  get nodes(): readonly ClusterNode[] {
    return this.#nodes;
  }

  get running(): readonly ClusterNode[] {
    return this.nodes.filter(({ isRunning }) => isRunning);
  }

  /** The options of `quorate/client`, except for the database. */
  get clientOptions(): { readonly nodes: string[]; readonly token: string; readonly ca: string } {
    const { token, ca } = this.node(0).httpAccess;
    return { nodes: this.running.map(({ httpAccess }) => httpAccess.url), token, ca };
  }

  /** The running nodes in turn. */
  node(turn: number): ClusterNode {
    const { running } = this;
    return running[turn % running.length] as ClusterNode;
  }

  async untilEtcdIsWhole(): Promise<void> {
    await until('all members of etcd are healthy and vote', async () => {
      const members = await this.node(0).client.nodes.etcdMembers();
      return members.filter(({ healthy, role }) => healthy && role !== 'learner').length === names.length;
    });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.running.map((node) => node.stop('SIGTERM')));
  }
}
