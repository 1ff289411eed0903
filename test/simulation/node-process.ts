import { isDeepStrictEqual } from 'node:util';
import { Database, type DatabaseSettings, type RejoinReport } from '../../src/database/interface.ts';
import { asQuorateError } from '../../src/errors/interface.ts';
import { Exporter, type Replicator } from '../../src/replication/interface.ts';
import { EagerSource } from './eager-source.ts';
import type { Life } from './node-life.ts';
import type { NodeWorld } from './node-world.ts';
import { databaseContext, followUpstream, type NodeProcessOptions } from './process-parts.ts';
import type { HostedProcess } from './simulated-host.ts';

/** What runs on a machine from one start to the next end: a database, those who follow it, and whom it follows. */
export class NodeProcess implements HostedProcess {
  readonly life: Life;
  readonly thread: Life;
  readonly #options: NodeProcessOptions;
  readonly #world: NodeWorld;
  #database: Database | undefined;
  /** Set on a primary that does not wait for its fsync before it sends. */
  #eager: EagerSource | undefined;
  #exporter: Exporter | undefined;
  #replicator: Replicator | undefined;
  #tail: Promise<unknown> = Promise.resolve();
  /** The last change of settings went wrong half-way. */
  #isHalfChanged = false;
  #compared: { settings: DatabaseSettings; wanted: DatabaseSettings; fits: boolean } | undefined;

  constructor(options: NodeProcessOptions, nodeWorld: NodeWorld) {
    this.life = options.life;
    this.thread = options.thread;
    this.#options = options;
    this.#world = nodeWorld;
  }

  /** The database while it is open. */
  get database(): Database | undefined {
    return this.#database;
  }

  get isReady(): boolean {
    return this.#database !== undefined;
  }

  get replicator(): Replicator | undefined {
    return this.#replicator;
  }

  get exporter(): Exporter | undefined {
    return this.#exporter;
  }

  /** Opens the database, gives it the settings that it is to have, and only then serves it. */
  async open(settings: DatabaseSettings): Promise<void> {
    const { watch, folder, name } = this.#options;
    const context = databaseContext(this.#options, this.#world, 'db');
    const database = Database.exists(context) ? await Database.open(context) : await Database.create(context, settings);
    if (!this.life.alive) {
      return;
    }
    this.#world.trace.add(name, `is open at ${describe(database)}`);
    const { role, acks } = database.settings;
    // What is not acknowledged, and what is committed upstream, a node may have to learn again.
    const knowsAll = role === 'primary' && (acks === undefined || acks.level.kind === 'async');
    watch.opened(database, () => knowsAll || !folder.takeLossOfPower());
    if (!fits(database.settings, settings)) {
      await database.updateSettings(settings);
    }
    await this.prepare(database);
    this.#database = database;
    this.#serve(database);
  }

  /** Runs before anybody uses the database. */
  protected async prepare(_database: Database): Promise<void> {}

  #serve(database: Database): void {
    const { replicationLimits: limits, sendsEagerly } = this.#world;
    const { runtime, folder } = this.#options;
    if (sendsEagerly && database.settings.role === 'primary') {
      this.#eager = new EagerSource(database.source, folder.files, folder.logDirectory);
    }
    const source = this.#eager ?? database.source;
    this.#exporter = new Exporter({ source, snapshots: database.snapshots, limits, runtime, maxReplicas: 16 });
    this.#follow(database);
  }

  #follow(database: Database): void {
    this.#replicator = followUpstream(this.#options, this.#world, { database, replicaId: this.#options.name });
  }

  /** Before an fsync, others may hear of what the writer has written to the log. */
  beforeSync(): void {
    if (this.#eager !== undefined) {
      this.#world.time.after(this.#options.chance.between(0, 0.5), this.life, () => this.#eager?.announce());
    }
  }

  /** Whether the database has these settings. */
  has(settings: DatabaseSettings): boolean {
    return this.#database !== undefined && !this.#isHalfChanged && this.#fits(this.#database.settings, settings);
  }

  /** This is asked after every event, and settings are replaced as a whole. */
  #fits(settings: DatabaseSettings, wanted: DatabaseSettings): boolean {
    if (this.#compared?.settings !== settings || this.#compared.wanted !== wanted) {
      this.#compared = { settings, wanted, fits: fits(settings, wanted) };
    }
    return this.#compared.fits;
  }

  /** Takes new settings as a node does: nobody is followed, and nobody counts, while they change. */
  update(settings: DatabaseSettings): Promise<unknown> {
    return this.#exclusively(async (database) => {
      if (this.has(settings)) {
        return;
      }
      const replicator = this.#replicator;
      this.#replicator = undefined;
      await replicator?.[Symbol.asyncDispose]();
      this.#exporter?.suspendCountingAcks();
      try {
        this.#isHalfChanged = true;
        await database.updateSettings(settings);
        this.#isHalfChanged = false;
      } finally {
        this.#exporter?.resumeCountingAcks();
        this.#follow(database);
      }
    });
  }

  /** Takes a replica that has diverged back to the last transaction in common with its upstream. */
  rejoin(commonTxId: number): Promise<RejoinReport | undefined> {
    return this.#exclusively(async (database) => {
      await this.#replicator?.[Symbol.asyncDispose]();
      try {
        return await database.rejoin({ commonTxId, mayRewind: true });
      } finally {
        this.#follow(database);
      }
    });
  }

  /** Ends the process in order. */
  stop(): Promise<unknown> {
    return this.#exclusively(async (database) => {
      this.#database = undefined;
      await this.#replicator?.[Symbol.asyncDispose]();
      this.#exporter?.close(asQuorateError(new Error('the node is going down'), 'UNAVAILABLE'));
      await database[Symbol.asyncDispose]();
    });
  }

  #exclusively<T>(action: (database: Database) => Promise<T>): Promise<T | undefined> {
    const run = this.#tail.then(() =>
      this.#database !== undefined && this.thread.alive ? action(this.#database) : undefined,
    );
    this.#tail = run.catch(() => {});
    return run;
  }

  /** Ends the process in this very moment. */
  abandon(): void {
    this.life.alive = false;
    this.thread.alive = false;
    this.#options.writer.abandon();
  }
}

/** Whether settings are what somebody asked for; the term follows from the role. */
function fits(settings: DatabaseSettings, wanted: DatabaseSettings): boolean {
  const of = ({ role, replication, acks }: DatabaseSettings) => ({ role, replication, acks: acks ?? null });
  return isDeepStrictEqual(of(settings), of(wanted));
}

function describe(database: Database): string {
  const { tip, durable, commit, applied } = database.positions();
  return `tip ${tip} durable ${durable} commit ${commit} applied ${applied}`;
}
