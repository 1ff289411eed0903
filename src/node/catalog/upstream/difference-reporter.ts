import type { Database, DifferenceReport } from '../../../database/interface.ts';
import { asQuorateError } from '../../../errors/interface.ts';
import type { ReplicaIdentity } from '../../../replication/interface.ts';
import { type Backoff, createBackoff, type Runtime, Schedule } from '../../../runtime/interface.ts';
import type { UpstreamClients } from './upstream-clients.ts';

/** The first and the longest pause between two reports, in milliseconds. */
const reportBackoffMs = { initial: 500, max: 10_000 } as const;

interface DifferenceReporterOptions {
  readonly runtime: Runtime;
  readonly database: Database;
  readonly identity: ReplicaIdentity;
  readonly upstreams: UpstreamClients;
  /** Called when the answer shows that the upstream has a repair which this replica lacks. */
  readonly onRepair: () => void;
}

/**
 * Tells the upstream of a replica about copies whose content was found to differ: this one, or replicas of it. The report is repeated
 * while there are any: the upstream may have been down, and a replica that has stopped learns of a repair only from the answers. Without
 * differences, there is no request and no timer. Repairs are numbered by their generation.
 */
export class DifferenceReporter implements Disposable {
  readonly #options: DifferenceReporterOptions;
  readonly #schedule: Schedule;
  readonly #backoff: Backoff;
  #unsubscribe: () => void = () => {};
  #isSending = false;

  constructor(options: DifferenceReporterOptions) {
    this.#options = options;
    this.#schedule = new Schedule(options.runtime.timers);
    this.#backoff = createBackoff(options.runtime.random, reportBackoffMs.initial, reportBackoffMs.max);
  }

  start(): void {
    const { differences } = this.#options.database;
    differences.dropReportsReceivedAsPrimary();
    this.#unsubscribe = differences.subscribe(() => {
      this.#backoff.reset();
      this.#sendAfter(0);
    });
    this.#sendAfter(0);
  }

  /** Schedules a report unless one is in flight. That one schedules the next itself, so reports cannot arrive out of order. */
  #sendAfter(delayMs: number): void {
    const { differences } = this.#options.database;
    // `isKnownUpstream`: the upstream may still have reports of this copy, so it must be told that they have ended.
    if (!this.#isSending && (!differences.isEmpty || differences.isKnownUpstream)) {
      this.#schedule.after(delayMs, () => void this.#trySending());
    }
  }

  async #trySending(): Promise<void> {
    const { runtime, database } = this.#options;
    this.#isSending = true;
    try {
      await this.#send();
    } catch (error) {
      const { code, message } = asQuorateError(error);
      runtime.logger.debug({ database: database.name, error: message }, 'could not report differences to the upstream');
      // An upstream of an earlier version keeps no reports.
      if (code === 'NOT_IMPLEMENTED' && database.differences.isEmpty && !this.#schedule.hasEnded) {
        database.differences.isKnownUpstream = false;
      }
    }
    this.#isSending = false;
    this.#sendAfter(this.#backoff.nextDelayMs());
  }

  async #send(): Promise<void> {
    const { database, identity, upstreams, onRepair } = this.#options;
    const { differences } = database;
    const reports = this.#collectReports();
    const repairGeneration = database.lastRepair?.generation ?? 0;
    // Set this before sending: the upstream may store the report even if its answer is lost.
    differences.isKnownUpstream = true;
    const answer = await upstreams.use(database, (client, name) =>
      client.verification.report({ database: name, replicaId: identity.replicaId, reports, repairGeneration }),
    );
    if (this.#schedule.hasEnded) {
      return;
    }
    differences.isKnownUpstream = reports.length > 0;
    if (answer.repairGeneration > database.repairGeneration) {
      onRepair();
    }
  }

  #collectReports(): DifferenceReport[] {
    const { database, identity } = this.#options;
    const { ownReport, receivedReports } = database.differences;
    const fromReplicas = receivedReports.map(({ nodeName, message, atMs }) => ({ nodeName, message, atMs }));
    return ownReport === undefined ? fromReplicas : [{ ...ownReport, nodeName: identity.replicaName }, ...fromReplicas];
  }

  [Symbol.dispose](): void {
    this.#unsubscribe();
    this.#schedule[Symbol.dispose]();
  }
}
