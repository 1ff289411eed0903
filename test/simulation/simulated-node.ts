import type { Database, DatabaseSettings, ReplicaUser } from '../../src/database/interface.ts';
import { asQuorateError, QuorateError } from '../../src/errors/interface.ts';
import type { ExportTxRequest, ExportTxResponse } from '../../src/proto/interface.ts';
import type { ChannelListener, Exporter, MessageChannel, Replicator } from '../../src/replication/interface.ts';
import type { FileSystem } from '../../src/runtime/interface.ts';
import type { DatabaseFolder } from './database-folder.ts';
import { withFilesOf } from './life-files.ts';
import { NodeProcess } from './node-process.ts';
import type { NodeWatch } from './node-watch.ts';
import type { NodeWorld } from './node-world.ts';
import type { NodeProcessOptions } from './process-parts.ts';
import type { SnapshotSender } from './simulated-copy.ts';
import { type HostOptions, type ProcessParts, SimulatedHost } from './simulated-host.ts';
import type { Crash } from './simulated-machine.ts';
import type { Host } from './simulated-network.ts';

export interface NodeOptions extends HostOptions {
  /** What its database is made with. */
  readonly settings: DatabaseSettings;
  readonly watch: NodeWatch;
  /** What runs on the machine; default: one database with the role that its settings name. */
  readonly newProcess?: ((options: NodeProcessOptions, nodeWorld: NodeWorld) => NodeProcess) | undefined;
  /** The node in whose process this database is, too: it can read that one's files, and goes down with it. */
  readonly neighbour?: SimulatedNode | undefined;
}

/** As whom all nodes of a simulation follow each other. */
export const nodeUser: ReplicaUser = { name: 'node', isNode: true, mayReplace: () => false };

/** A machine with a disk, and on it, most of the time, a process that serves one database. */
export class SimulatedNode extends SimulatedHost<NodeProcess> implements Host {
  readonly watch: NodeWatch;
  readonly folder: DatabaseFolder;
  readonly #world: NodeWorld;
  #settings: DatabaseSettings;
  readonly #options: NodeOptions;
  /** Other databases of this process. */
  readonly #others: SimulatedNode[] = [];

  constructor(name: string, options: NodeOptions, nodeWorld: NodeWorld) {
    super(name, options, nodeWorld);
    this.watch = options.watch;
    this.folder = this.machine.folder(this.machine.directory);
    this.#world = nodeWorld;
    this.#options = options;
    this.#settings = options.settings;
    if (options.neighbour !== undefined) {
      options.neighbour.#others.push(this);
    }
  }

  /** The database while it is open. */
  get database(): Database | undefined {
    return this.running?.database;
  }

  /** The names of those who follow this node now. */
  get attached(): readonly string[] {
    return this.running?.exporter?.status().map(({ replicaName }) => replicaName) ?? [];
  }

  get replicator(): Replicator | undefined {
    return this.running?.replicator;
  }

  protected newProcess(parts: ProcessParts): NodeProcess {
    this.#planStopWhileCreating();
    const options = { ...parts, folder: this.folder, watch: this.watch, writer: parts.newWriter(parts.thread) };
    return this.#options.newProcess?.(options, this.#world) ?? new NodeProcess(options, this.#world);
  }

  protected open(process: NodeProcess): Promise<void> {
    return process.open(this.#settings);
  }

  protected override visibleFiles(own: FileSystem): FileSystem {
    const { neighbour } = this.#options;
    return neighbour === undefined ? own : withFilesOf(neighbour.machine, own);
  }

  /** Some processes end for ever while they make the folder of their database. */
  #planStopWhileCreating(): void {
    const isNew = !this.machine.files.existsSync(this.folder.logDirectory);
    if (isNew && this.chance.happens(0.3)) {
      this.planEnd(6);
    }
  }

  /** Gives its database other settings, now or when it is open next. */
  become(settings: DatabaseSettings): void {
    this.#settings = settings;
    const process = this.running;
    if (process?.database === undefined || process.has(settings)) {
      return;
    }
    const { role, acks } = settings;
    this.#world.trace.add(this.name, `is to be ${role} ${acks?.level.kind ?? 'async'}`);
    process.update(settings).catch((error: unknown) => {
      this.#world.trace.add(this.name, `cannot change: ${asQuorateError(error).code}`);
    });
  }

  /**
   * Goes back to the last transaction in common with its upstream, or takes a snapshot where the log does not tell how.
   * Either way what goes must be saved.
   */
  rejoin(commonTxId: number, lost: readonly string[]): void {
    const process = this.running;
    this.#world.trace.add(this.name, `goes back to ${commonTxId}`);
    const run = async () => this.#checkSaved((await process?.rejoin(commonTxId))?.file, lost);
    this.watch.rewind(commonTxId, run).catch((error: unknown) => {
      this.#world.trace.add(this.name, `cannot go back: ${asQuorateError(error).code}`);
    });
  }

  #checkSaved(file: string | undefined, lost: readonly string[]): void {
    const saved =
      file === undefined || file === '' ? '' : Buffer.from(this.machine.files.readFileSync(file)).toString();
    for (const name of file === undefined ? [] : lost.filter((one) => !saved.includes(one))) {
      this.defect(`${name} was taken back and is not saved`);
    }
  }

  get settings(): DatabaseSettings {
    return this.#settings;
  }

  /** Whether its database has the settings that it is to have. */
  get isSettled(): boolean {
    return this.running?.has(this.#settings) === true;
  }

  accept(peer: MessageChannel<ExportTxResponse>, address: string): ChannelListener<ExportTxRequest> {
    return this.#exporter().accept(peer, address, nodeUser, () => ({ host: this.name, port: 0 }));
  }

  readonly sendSnapshot: SnapshotSender = async (request, send, signal) => {
    await this.#exporter().sendSnapshot(request, nodeUser, send, signal);
  };

  /** @throws QuorateError UNAVAILABLE */
  #exporter(): Exporter {
    const exporter = this.running?.exporter;
    if (exporter === undefined) {
      throw new QuorateError('UNAVAILABLE', 'the database is not open yet');
    }
    return exporter;
  }

  checkpoint(): void {
    if (this.database !== undefined) {
      this.#world.trace.add(this.name, `checkpoint ${this.machine.checkpoint(this.database.filePath)}`);
    }
  }

  override crash(kind: Crash, downMs: number): void {
    const others = this.running === undefined ? [] : this.#others;
    super.crash(kind, downMs);
    for (const other of others) {
      other.crash(kind, 0);
    }
  }
}
