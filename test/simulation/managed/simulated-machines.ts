import { mkdirSync } from 'node:fs';
import path from 'node:path';
import { storeEtcdBootstrap } from '../../../src/cluster/interface.ts';
import { dataFolder, urlOf } from '../../../src/cluster/managed-etcd/member-options.ts';
import { defaultDatabaseLimits, defaultReplicationLimits } from '../../../src/config/interface.ts';
import { standalonePrimary } from '../../../src/node/basics/settings/node-options.ts';
import { etcdFolder } from '../../../src/node/startup/managed/node-folder.ts';
import type { Runtime } from '../../../src/runtime/interface.ts';
import { createEmptyInGroup } from '../../../src/server/grpc/grouped-databases.ts';
import { rowText } from '../../operations/ledger.ts';
import type { LossReport, MachineName, OperatedCluster, Status } from '../../operations/operated-cluster.ts';
import { Chance } from '../chance.ts';
import { buildCluster } from '../groups/group-cluster.ts';
import { planGroups } from '../groups/group-plan.ts';
import { type GroupWorld, noAnswer, sleep, until } from '../groups/group-world.ts';
import { type MemberServer, partial } from '../groups/member-server.ts';
import { predictionOn } from '../groups/node-prediction.ts';
import type { OpenReaders } from '../groups/open-readers.ts';
import { world } from '../simulated-time.ts';
import type { Testbed } from '../testbed.ts';
import { dataFile } from './etcd-log.ts';
import { EtcdNetwork } from './etcd-network.ts';
import { type DiskImage, ManagedNode } from './managed-node.ts';
import { etcdPeerPort, type ManagedProcess } from './managed-process.ts';

/** Longer than any simulation. */
export const foreverMs = 100 * 3_600_000;
/** Simulated milliseconds for a start, for a write, and for any other command. */
const startMs = 20_000;
const writeMs = 3_000;
const commandMs = 120_000;

/** The machines of a simulated cluster that runs its own etcd. The address of `two` is `two.x0`, and after a move `two.x1`. */
export class SimulatedMachines implements OperatedCluster {
  /** All that there have been. */
  readonly nodes: ManagedNode[] = [];
  readonly #testbed: Testbed;
  readonly #world: GroupWorld;
  readonly #etcd: EtcdNetwork;
  readonly #chance: Chance;
  readonly #machines = new Map<MachineName, ManagedNode>();
  readonly #images = new Map<MachineName, DiskImage>();
  #folders = 0;

  constructor(testbed: Testbed, seed: number, readers: OpenReaders) {
    const limits = { databaseLimits: defaultDatabaseLimits, replicationLimits: defaultReplicationLimits };
    const plan = { ...planGroups(seed), ...limits, nodes: [], nodeLeaseShare: 1, maxOpenDatabases: 100 };
    const { groupWorld } = buildCluster(testbed, seed, plan, readers);
    this.#testbed = testbed;
    this.#world = {
      ...groupWorld,
      node: (address) => this.nodes.findLast(({ name }) => name === address) as ManagedNode,
    };
    this.#chance = new Chance(seed, 'machines');
    this.#etcd = new EtcdNetwork(testbed.time, new Chance(seed, 'etcd'), testbed.trace);
  }

  nowMs(): number {
    return this.#testbed.time.nowMs;
  }

  /** Databases are often closed meanwhile, as those of a quiet cluster are. */
  async sleep(delayMs: number): Promise<void> {
    const isQuiet = this.#chance.happens(0.15);
    for (const node of [...this.#machines.values()].filter(({ managed }) => isQuiet && managed?.hasStarted)) {
      node.copy('shop').closeIfUnused();
    }
    await sleep(this.#world, delayMs);
  }

  trace(what: string): void {
    this.#testbed.trace.add('OPERATOR', what);
  }

  #machine(name: MachineName): ManagedNode {
    return this.#machines.get(name) as ManagedNode;
  }

  #newFolder(): string {
    this.#folders += 1;
    const folder = path.join(this.#testbed.directory, String(this.#folders));
    mkdirSync(folder);
    return folder;
  }

  #newAddress(name: MachineName): string {
    const used = new Set(this.nodes.map((node) => node.name).filter((address) => address.startsWith(`${name}.`)));
    return `${name}.x${used.size}`;
  }

  /** Each disk has its own random numbers, so that a new node has a new id. */
  #newDisk(name: MachineName, address: string, image?: DiskImage): ManagedNode {
    const { nodes } = this.#world;
    const groupWorld = { ...this.#world, nodes: { ...nodes, seed: this.#chance.integer(1, 2 ** 30) } };
    const node = new ManagedNode(address, this.#newFolder(), { groupWorld, etcd: this.#etcd, nodeName: name });
    image && node.install(image);
    this.nodes.push(node);
    this.#machines.set(name, node);
    nodes.network.add(node);
    return node;
  }

  #prepare({ machine }: ManagedNode, begin: Parameters<typeof storeEtcdBootstrap>[1]): void {
    storeEtcdBootstrap(etcdFolder(machine.directory), begin, partial<Runtime>({ files: machine.files }));
  }

  async create(name: MachineName): Promise<void> {
    this.#prepare(this.#newDisk(name, this.#newAddress(name)), { found: true });
    await this.start(name);
    await this.#ask(name, commandMs, async (server) => {
      const { context } = server;
      await createEmptyInGroup(context, 'shop', standalonePrimary);
      await server.access('shop').transact([{ sql: 'CREATE TABLE orders (id INTEGER PRIMARY KEY, text TEXT)' }]);
    });
  }

  /** A new machine often has the address of the one whose name it takes. */
  async admit(name: MachineName, through: MachineName): Promise<void> {
    const former = this.#chance.happens(0.5) ? this.#machines.get(name)?.name : undefined;
    const address = former ?? this.#newAddress(name);
    const invitation = await this.#ask(through, commandMs, async ({ node }, { etcd }) => {
      // This stands for the token.
      await node.requireGroups().coordinator.get('token');
      return await etcd.addMember({ name, peerUrl: urlOf(address, etcdPeerPort), version: '3.5' });
    });
    this.#prepare(this.#newDisk(name, address), invitation);
  }

  async start(name: MachineName): Promise<void> {
    const node = this.#machine(name);
    const endMs = this.nowMs() + startMs;
    node.start();
    await until(this.#world, () => node.managed?.hasStarted === true || this.nowMs() > endMs);
  }

  async stop(name: MachineName, how: 'orderly' | 'kill'): Promise<void> {
    const node = this.#machine(name);
    how === 'orderly' && node.isHealthy ? node.stop(foreverMs) : node.crash('kill', foreverMs);
    await until(this.#world, () => node.running === undefined);
  }

  move(name: MachineName): void {
    this.#newDisk(name, this.#newAddress(name), this.#machine(name).takeImage(this.#newFolder()));
  }

  /** The disk stays in memory, but nobody starts it again. */
  loseDisk(): void {}

  takeImage(name: MachineName): void {
    this.#images.set(name, this.#machine(name).takeImage(this.#newFolder()));
  }

  restoreImage(name: MachineName): void {
    const image = this.#images.get(name) as DiskImage;
    this.#newDisk(name, image.address, image);
  }

  damageEtcd(name: MachineName): void {
    const { files, directory } = this.#machine(name).machine;
    const file = dataFile(dataFolder(etcdFolder(directory)));
    files.existsSync(file) && files.writeFileAtomicSync(file, Buffer.from('damaged'));
  }

  recover(name: MachineName): Promise<LossReport> {
    return this.#machine(name).runCommand((process) => process.recover(), foreverMs);
  }

  status(name: MachineName): Promise<Status> {
    return this.#ask(name, commandMs, async ({ node }, { admission }) => {
      const etcd = await admission.etcdMembers();
      return { ...(await predictionOn(node, etcd)), etcd };
    });
  }

  remove(through: MachineName, name: string, options: { readonly force: boolean }): Promise<LossReport> {
    return this.#ask(through, commandMs, (_server, { admission }) => admission.removeLostNode(name, options));
  }

  async forceFailover(through: MachineName, database: string, to: string): Promise<void> {
    const request = { database, to, force: true, dryRun: false };
    const { refusal } = await this.#ask(through, commandMs, ({ node }) =>
      node.requireGroups().commands.failOver(request),
    );
    if (refusal !== undefined) {
      throw new Error(refusal.message);
    }
  }

  async write(name: MachineName, row: number): Promise<void> {
    const sql = `INSERT INTO orders VALUES (${row}, '${rowText(row)}')`;
    await this.#ask(name, writeMs, (server) => server.access('shop').transact([{ sql }]));
  }

  async rows(name: MachineName): Promise<readonly number[]> {
    const { results } = await this.#ask(name, commandMs, (server) =>
      server.access('shop').read([{ sql: 'SELECT id FROM orders ORDER BY id' }], {}),
    );
    return results[0]?.rows.map(([id]) => Number(id)) ?? [];
  }

  savedText(name: MachineName): string {
    const saved = this.#machine(name).copy('shop').savedChanges();
    return saved.map(({ text }) => text).join('\n');
  }

  #ask<T>(
    name: MachineName,
    limitMs: number,
    run: (server: MemberServer, process: ManagedProcess) => Promise<T>,
  ): Promise<T> {
    const to = this.#machine(name);
    const from = { name: 'operator', process: world };
    const options = { from, to, limitMs, silence: noAnswer('UNAVAILABLE', name), isLossy: false };
    return this.#world.calls.make(options, () => run(to.requireServer(), to.managed as ManagedProcess));
  }
}
