import path from 'node:path';
import {
  type Database,
  Leadership,
  type RejoinRequest,
  type ReplicationSink,
} from '../../../src/database/interface.ts';
import type { ManagedDatabase } from '../../../src/node/catalog/databases/managed-database.ts';
import type { ReplicationTransport } from '../../../src/replication/interface.ts';
import type { DatabaseFolder } from '../database-folder.ts';
import { delegating } from '../mutation-tools.ts';
import { NodeWatch } from '../node-watch.ts';
import type { NodeWorld } from '../node-world.ts';
import type { SavedChange } from './group-world.ts';
import type { MemberNode } from './member-node.ts';

/** A planted defect replaces this method for readers, and must then show in the histories of clients. */
const { isLeaseValid } = Leadership.prototype;

/** One database on one node, over all lives of that node, with what must hold for it at every moment. */
export class MemberCopy {
  readonly node: MemberNode;
  readonly folder: DatabaseFolder;
  /** Name of the database. */
  readonly name: string;
  /** How often it was closed because nobody used it. */
  closings = 0;
  /** How often it was closed as primary, and continued in the same term. */
  keptTerms = 0;
  readonly #world: NodeWorld;
  readonly #watch = new NodeWatch(
    (what) => this.#defect(what),
    () => this.#world.databaseLimits.outputGate,
  );
  /** The highest term that this member was heard to promise. */
  #promisedTerm = 0;
  /** The last term in which it answered as primary, and the opening in which it did. */
  #led: { readonly term: number; readonly database: Database } | undefined;
  /** It must never answer in this term again, because its writer or its process has ended since. */
  #interruptedTerm = 0;

  constructor(node: MemberNode, folder: DatabaseFolder, nodeWorld: NodeWorld) {
    this.node = node;
    this.folder = folder;
    this.name = path.basename(folder.directory);
    this.#world = nodeWorld;
  }

  get managed(): ManagedDatabase | undefined {
    return this.node.running?.databases?.find(this.name);
  }

  /** The database while it is open, and its writer works. */
  get database(): Database | undefined {
    return this.node.running?.writers.isAlive(this.name) ? this.managed?.openDatabase : undefined;
  }

  /** Whether it is primary, and may answer for its term. */
  get leads(): boolean {
    const { database } = this;
    return database?.settings.role === 'primary' && isLeaseValid.call(database.leadership);
  }

  /**
   * Puts a database that was just opened under watch: what comes into it, and what is taken back.
   * Returns the transport for its replicator.
   */
  opened(database: Database, transport: ReplicationTransport, onInstall: () => void): ReplicationTransport {
    const { mutation } = this.#world;
    const watch = this.#watch;
    const { tip, commit, applied } = database.positions();
    this.#trace(`is open at tip ${tip} commit ${commit} applied ${applied}`);
    watch.opened(database, () => !this.folder.takeLossOfPower());
    const { sink, inbox } = database;
    const rejoin = database.rejoin.bind(database);
    Object.defineProperties(database, {
      sink: { get: () => this.#termWatch(database, watch.sink(mutation.sink(sink))) },
      inbox: { value: watch.inbox(inbox, onInstall) },
      rejoin: { value: (request: RejoinRequest) => this.#rewind(request, () => rejoin(request)) },
    });
    void database.ended.then(() => {
      this.closings += Number(this.managed?.state === 'idle');
      this.#trace('is closed');
    });
    return watch.transport(mutation.transport(transport), database);
  }

  /** Nothing of a term is taken after a later one was promised (invariant I5). */
  #termWatch(database: Database, sink: ReplicationSink): ReplicationSink {
    return delegating(sink, {
      append: async (records, commitTxId, term, ...rest) => {
        const { promisedTerm } = database.leadership;
        await sink.append(records, commitTxId, term, ...rest);
        if (promisedTerm > term) {
          this.#defect(`took a record of term ${term} after it had promised ${promisedTerm}`);
        }
      },
    });
  }

  async #rewind<T>({ commonTxId = 0 }: RejoinRequest, run: () => Promise<T>): Promise<T> {
    this.#trace(`goes back to ${commonTxId}`);
    const { database } = this;
    if (database !== undefined) {
      // SQLite does this at any time. What is taken back is then on the disk, and its undoing is not yet.
      this.node.machine.checkpoint(database.filePath);
    }
    const report = await this.#watch.rewind(commonTxId, run);
    this.node.riskPowerLoss();
    return report;
  }

  /** Call this when its writer or its process has ended. Replicas may have records of its term that it has lost. */
  interrupted(): void {
    this.#interruptedTerm = this.#led?.term ?? 0;
  }

  /** Call this when its folder was removed. A later copy on this node begins from nothing. */
  removed(): void {
    this.#watch.forget();
    this.#promisedTerm = 0;
  }

  /** Call this after every event, with the open database. */
  check(database: Database): void {
    this.#watch.check(database);
    const { promisedTerm } = database.leadership;
    if (promisedTerm < this.#promisedTerm) {
      this.#defect(`promised term ${this.#promisedTerm}, and now ${promisedTerm}`);
    }
    this.#promisedTerm = Math.max(this.#promisedTerm, promisedTerm);
    const { term, group } = database.settings;
    const isKnown = this.#led?.term === term && this.#led.database === database;
    if (!isKnown && group !== undefined && this.leads) {
      if (term <= this.#interruptedTerm) {
        this.#defect(`continues in term ${term} after a failure or a restart`);
      }
      this.keptTerms += Number(this.#led?.term === term);
      this.#led = { term, database };
    }
  }

  /** Its writer does nothing for a while. */
  stallWriter(durationMs: number): void {
    this.node.running?.writers.stall(this.name, durationMs);
  }

  /** Its writer ends, and the node goes on. */
  crashWriter(): void {
    if (this.node.running?.writers.crash(this.name)) {
      this.interrupted();
    }
  }

  /** Closes it now if the node could, however recently it was used. */
  closeIfUnused(): void {
    const { managed } = this;
    const sinceMs = this.node.isHealthy ? managed?.unusedSinceMs() : undefined;
    if (sinceMs !== undefined) {
      // The node only logs such an error, too.
      managed?.closeUnused(sinceMs).catch((error: unknown) => this.#trace(`does not close: ${String(error)}`));
    }
  }

  /** What this member has saved of transactions that it gave up. */
  savedChanges(): SavedChange[] {
    const { files, directory } = this.folder;
    const folder = path.join(directory, 'saved');
    const names = files.existsSync(folder) ? files.listSync(folder).filter((name) => name.startsWith('diverged-')) : [];
    const lines = names.flatMap((name) =>
      Buffer.from(files.readFileSync(path.join(folder, name)))
        .toString()
        .split('\n'),
    );
    return lines.flatMap((text) => {
      const line: unknown = text === '' ? undefined : JSON.parse(text);
      return isChange(line) ? [{ txId: line.txId, term: line.term, text }] : [];
    });
  }

  /** Its state in one line, for a failed seed. */
  describe(): string {
    const { state = 'missing', openDatabase, idleSummary, replicatorStatus, failure } = this.managed ?? {};
    const { tip = -1, applied = -1 } = openDatabase?.positions() ?? idleSummary?.positions ?? {};
    const primary = this.node.running?.server?.node.groups?.find(this.name)?.primary;
    return [
      `${this.node.name} is ${state} as ${openDatabase?.settings.role} at tip ${tip} applied ${applied}`,
      `knows ${primary?.member.name ?? 'nobody'} of term ${primary?.term ?? 0}`,
      `${replicatorStatus?.state ?? 'no replicator'} ${replicatorStatus?.reason ?? ''} ${failure?.message ?? ''}`,
    ].join(', ');
  }

  #trace(what: string): void {
    this.#world.trace.add(this.node.name, `${this.name} ${what}`);
  }

  #defect(what: string): void {
    this.#world.onDefect(`${this.name} on ${this.node.name}: ${what}`);
  }
}

function isChange(line: unknown): line is { readonly txId: number; readonly term: number } {
  return typeof line === 'object' && line !== null && 'txId' in line && 'term' in line;
}
