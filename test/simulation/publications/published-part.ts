import { readFileSync } from 'node:fs';
import { isDeepStrictEqual } from 'node:util';
import { logicalDigest, ReadConnection } from '../../../src/sqlite/interface.ts';
import { Archive } from '../archive.ts';
import { Chance } from '../chance.ts';
import { primarySettings, replicaSettings } from '../cluster-plan.ts';
import { FaultSchedule } from '../fault-schedule.ts';
import { History } from '../history.ts';
import { checkHistory } from '../history-check.ts';
import { NodeWatch } from '../node-watch.ts';
import type { NodeWorld } from '../node-world.ts';
import { SimulatedNode } from '../simulated-node.ts';
import { publishedRows, secret } from './published-shop.ts';
import { PublishingProcess } from './publishing-process.ts';

/** A publication beside a node of the cluster, and a subscriber elsewhere. */
export class PublishedPart {
  readonly #world: NodeWorld;
  readonly #source: SimulatedNode;
  readonly #directory: string;
  readonly #publisher: SimulatedNode;
  readonly #subscriber: SimulatedNode;
  readonly #archive: Archive;
  readonly #faults: FaultSchedule;
  #process: PublishingProcess | undefined;

  constructor(source: SimulatedNode, directory: string, nodeWorld: NodeWorld, faultIntervalMs: number) {
    this.#world = nodeWorld;
    this.#source = source;
    this.#directory = directory;
    const { seed, time, trace, network, onDefect } = nodeWorld;
    const watch = (name: string) => new NodeWatch((what) => onDefect(`${name}: ${what}`));
    this.#publisher = new SimulatedNode(
      'dora',
      {
        directory,
        settings: primarySettings(undefined),
        watch: watch('dora'),
        neighbour: source,
        newProcess: (options, shared) => {
          this.#process = new PublishingProcess(options, shared, source);
          return this.#process;
        },
      },
      nodeWorld,
    );
    const settings = replicaSettings('dora');
    this.#subscriber = new SimulatedNode('emil', { directory, settings, watch: watch('emil') }, nodeWorld);
    this.#archive = new Archive(this.#publisher);
    for (const node of this.nodes) {
      network.add(node);
    }
    this.#faults = new FaultSchedule({
      time,
      trace,
      network,
      nodes: this.nodes,
      cluster: { primary: this.#publisher },
      chance: new Chance(seed, 'faults of a publication'),
      // It also goes down with its source.
      meanIntervalMs: 4 * faultIntervalMs,
    });
  }

  get nodes(): readonly SimulatedNode[] {
    return [this.#publisher, this.#subscriber];
  }

  /** Transactions of the publication. */
  get transactions(): number {
    return this.#archive.tip;
  }

  start(): void {
    for (const node of this.nodes) {
      node.start();
    }
    this.#faults.start();
  }

  /** From now on everything gets well. */
  heal(): void {
    this.#faults.stop();
  }

  /** To be called after every event. */
  async watch(): Promise<void> {
    for (const { database, isHealthy, watch } of this.nodes) {
      if (database !== undefined && isHealthy) {
        watch.check(database);
      }
    }
    await this.#archive.update();
  }

  /** Whether the publication has taken everything, and the subscriber has all of it. */
  get isWhole(): boolean {
    const { takenTxId, progress, error } = this.#process?.state ?? {};
    const tip = this.#publisher.database?.positions().tip;
    return (
      this.nodes.every((node) => node.isHealthy && node.database?.positions().applied === tip) &&
      (takenTxId === this.#source.database?.visiblePosition().txId || !this.#hasTables) &&
      progress === undefined &&
      (error === undefined || !this.#hasTables)
    );
  }

  /** Without acknowledgements, the source can end without any transaction. */
  get #hasTables(): boolean {
    using source = ReadConnection.open(this.#source.database?.filePath ?? '');
    return source.get("SELECT 1 FROM sqlite_schema WHERE name = 'customer'") !== undefined;
  }

  /** What is wrong at rest. */
  async defects(): Promise<string[]> {
    if (!this.isWhole) {
      const { error, takenTxId } = this.#process?.state ?? {};
      const positions = this.nodes.map(({ name, database }) => `${name} ${JSON.stringify(database?.positions())}`);
      return [`the publication does not come up: ${takenTxId} taken, ${error?.message ?? ''}, ${positions.join(', ')}`];
    }
    const history = new History(this.#world.onDefect);
    for (const { name, database } of this.nodes) {
      const { txId, digest } = logicalDigest(database?.filePath ?? '');
      history.observe({ node: name, txId, digest: Buffer.from(digest).toString('hex') });
    }
    return [
      ...(await checkHistory(history, this.#archive.records, this.nodes, this.#directory)),
      ...this.nodes.flatMap((node) => this.#leaks(node)),
      ...(this.#hasTables ? this.nodes.flatMap((node) => differences(this.#source, node)) : []),
    ];
  }

  #leaks({ name, database }: SimulatedNode): string[] {
    const files = ['', '-wal'].map((suffix) => readFileSync(`${database?.filePath}${suffix}`));
    const records = this.#archive.records.map(({ bytes }) => bytes);
    return Buffer.concat([...files, ...records]).includes(secret) ? [`${name} has a value that is not published`] : [];
  }
}

/** Tables in which a node differs from the published part of the source. */
function differences(source: SimulatedNode, node: SimulatedNode): string[] {
  using all = ReadConnection.open(source.database?.filePath ?? '');
  using part = ReadConnection.open(node.database?.filePath ?? '');
  return Object.entries(publishedRows).flatMap(([table, sql]) =>
    isDeepStrictEqual(part.all(sql.replace(/ WHERE .*(?= ORDER)/, '')), all.all(sql))
      ? []
      : [`${table} on ${node.name} is not the published part of ${source.name}`],
  );
}
