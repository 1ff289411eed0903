import { type MachineName, machineNames, type OperatedCluster, type Status } from './operated-cluster.ts';

/** `absent`: it has no disk with a node, because it has lost it or has never had one. */
type MachineState = 'running' | 'stopped' | 'absent';

/** What the person in charge knows without asking Quorate: which machines run, and which still have their disks. */
export class Fleet {
  readonly cluster: OperatedCluster;
  /** The machines that were started from an old disk image since the cluster was last healthy. */
  readonly restored = new Set<MachineName>();
  readonly #states = new Map<MachineName, MachineState>(machineNames.map((name) => [name, 'absent']));

  constructor(cluster: OperatedCluster) {
    this.cluster = cluster;
  }

  named(...states: readonly MachineState[]): MachineName[] {
    return machineNames.filter((name) => states.includes(this.#states.get(name) as MachineState));
  }

  async create(name: MachineName): Promise<void> {
    await this.cluster.create(name);
    this.#states.set(name, 'running');
  }

  async join(name: MachineName, through: MachineName): Promise<void> {
    this.cluster.trace(`${name} joins ${through}`);
    await this.cluster.admit(name, through);
    await this.start([name]);
  }

  async start(names: readonly MachineName[]): Promise<void> {
    this.cluster.trace(`start ${names.join(', ')}`);
    await Promise.all(names.map((name) => this.cluster.start(name)));
    for (const name of names) {
      this.#states.set(name, 'running');
    }
  }

  /** Does nothing unless the machine runs. */
  async stop(name: MachineName, how: 'orderly' | 'kill'): Promise<void> {
    if (this.#states.get(name) === 'running') {
      this.cluster.trace(`stop ${name}, ${how}`);
      await this.cluster.stop(name, how);
      this.#states.set(name, 'stopped');
    }
  }

  async loseDisk(name: MachineName): Promise<void> {
    await this.stop(name, 'kill');
    this.cluster.trace(`${name} loses its disk`);
    this.cluster.loseDisk(name);
    this.#states.set(name, 'absent');
    this.restored.delete(name);
  }

  /** Of the running machines that answer. */
  async statuses(): Promise<ReadonlyMap<MachineName, Status>> {
    const ask = (name: MachineName) =>
      this.cluster.status(name).then(
        (status) => [[name, status] as const],
        (error: unknown) => {
          this.cluster.trace(`${name} has no status: ${String(error)}`);
          return [];
        },
      );
    return new Map((await Promise.all(this.named('running').map(ask))).flat());
  }
}
