import type { Database, DatabaseSettings } from '../../../src/database/interface.ts';
import { PublicationLink, type PublicationState } from '../../../src/node/catalog/publications/publication-link.ts';
import { publicationStatements } from '../../../src/sqlite/interface.ts';
import { NodeProcess } from '../node-process.ts';
import type { NodeWorld } from '../node-world.ts';
import type { NodeProcessOptions } from '../process-parts.ts';
import type { SimulatedNode } from '../simulated-node.ts';
import { publication } from './published-shop.ts';

/** How long to wait before the publication is defined again, in milliseconds. */
const retryMs = 50;

/** Serves a publication of the database of another node. */
export class PublishingProcess extends NodeProcess {
  readonly #options: NodeProcessOptions;
  readonly #world: NodeWorld;
  readonly #source: SimulatedNode;
  #link: PublicationLink | undefined;

  constructor(options: NodeProcessOptions, nodeWorld: NodeWorld, source: SimulatedNode) {
    super(options, nodeWorld);
    this.#options = options;
    this.#world = nodeWorld;
    this.#source = source;
  }

  get state(): PublicationState | undefined {
    return this.#link?.state;
  }

  override async open(settings: DatabaseSettings): Promise<void> {
    await super.open(settings);
    const { database } = this;
    if (database !== undefined) {
      const { source: sourceName } = publication;
      this.#link = new PublicationLink({
        database,
        sourceName,
        runtime: this.#options.runtime,
        limits: this.#world.replicationLimits,
        source: () => this.#opened(),
      });
    }
  }

  #opened(): { openDatabase: Database | undefined; replicatorStatus: undefined } {
    const { isHealthy, database } = this.#source;
    return { openDatabase: isHealthy ? database : undefined, replicatorStatus: undefined };
  }

  /** As the command that creates a publication, which is repeated when it fails. */
  protected override async prepare(database: Database): Promise<void> {
    while (database.merging.part() === undefined) {
      // After a failure, its definition may be stored already.
      await database.writer.transact(publicationStatements(publication)).catch(() => {});
      await database.leadership.reopen().catch(() => {});
      await this.#options.runtime.timers.sleep(retryMs);
    }
  }

  override async stop(): Promise<void> {
    await this.#link?.[Symbol.asyncDispose]();
    await super.stop();
  }
}
