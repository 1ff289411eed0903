import path from 'node:path';
import * as v from 'valibot';
import { OptionalFile, type Runtime } from '../../runtime/interface.ts';
import { Listeners } from '../listeners.ts';

const fileName = 'differences.json';

/** Maximum number of reports from one replica and its own replicas, and from all replicas together. One is enough for an alarm. */
const maxReportsPerReplica = 20;
const maxReports = 1000;

/** Maximum length of the texts of a report, in characters. */
const maxTextLength = 300;

const unfinishedRepairMessage = 'has begun a repair that is not finished';

/** Says that a copy of a database was found to differ from another one. */
export interface DifferenceReport {
  /** Name of the node that has the copy. */
  readonly nodeName: string;
  readonly message: string;
  /** When it was found, in milliseconds since 1970. */
  readonly atMs: number;
}

/** A report that has come from a replica of this database. It is about that replica, or about one that follows it. */
export interface ReceivedReport extends DifferenceReport {
  readonly replicaId: string;
  /** The user who has sent it; empty if this node has made it. */
  readonly user: string;
}

/** What this copy has found out about itself. */
type OwnReport = Omit<DifferenceReport, 'nodeName'>;

const ownReportSchema = v.object({ message: v.string(), atMs: v.number() });

const fileSchema = v.object({
  /** The report about this copy itself. */
  own: v.optional(ownReportSchema),
  received: v.array(
    v.object({ ...ownReportSchema.entries, nodeName: v.string(), replicaId: v.string(), user: v.string() }),
  ),
  /** Whether this copy was the primary when it last received reports. */
  receivedAsPrimary: v.boolean(),
  isKnownUpstream: v.boolean(),
});

type StoredReports = v.InferOutput<typeof fileSchema>;

interface DifferenceReportsOptions {
  readonly runtime: Runtime;
  /** Folder of the database. */
  readonly directory: string;
  readonly name: string;
  readonly isPrimary: () => boolean;
}

/**
 * The known cases in which the content of this copy of a database, or of a replica that follows it, differs from another copy although it
 * should be equal. Replicas pass these reports on to their upstreams, so the primary has all of them. They are kept on disk until they
 * are repaired.
 */
export class DifferenceReports {
  readonly #options: DifferenceReportsOptions;
  readonly #file: OptionalFile<StoredReports>;
  readonly #listeners = new Listeners();
  #stored: StoredReports;

  constructor(options: DifferenceReportsOptions) {
    const { runtime, directory, name } = options;
    this.#options = options;
    this.#file = new OptionalFile({
      runtime,
      path: path.join(directory, fileName),
      database: name,
      subject: 'the known differences between copies',
      parse: (value) => v.parse(fileSchema, value),
    });
    this.#stored = this.#file.read() ?? { received: [], receivedAsPrimary: false, isKnownUpstream: false };
  }

  get ownReport(): OwnReport | undefined {
    return this.#stored.own;
  }

  get receivedReports(): readonly ReceivedReport[] {
    return this.#stored.received;
  }

  get isEmpty(): boolean {
    return this.ownReport === undefined && this.receivedReports.length === 0;
  }

  /** Whether the upstream may have reports of this copy, so that it must be told when they have ended. */
  get isKnownUpstream(): boolean {
    return this.#stored.isKnownUpstream;
  }

  set isKnownUpstream(isKnownUpstream: boolean) {
    if (isKnownUpstream !== this.isKnownUpstream) {
      this.#stored = { ...this.#stored, isKnownUpstream };
      this.#file.write(this.#stored);
    }
  }

  /** Calls `listener` after each change of the reports, until the returned function is called. */
  subscribe(listener: () => void): () => void {
    return this.#listeners.subscribe(listener);
  }

  /** Records that this copy differs. The time stays that of the first finding. */
  setOwnReport(message: string): void {
    const atMs = this.ownReport?.atMs ?? Math.floor(this.#options.runtime.clock.nowMs());
    this.#updateAndSave({ own: { message: message.slice(0, maxTextLength), atMs } });
  }

  /** Records that the backup may lack what a repair on this primary has declared to be right. */
  beginRepair(): void {
    this.setOwnReport(unfinishedRepairMessage);
  }

  /**
   * Whether `beginRepair` is the last finding. A comparison with the upstream does not end it, because it says nothing about the backup.
   */
  get hasUnfinishedRepair(): boolean {
    return this.ownReport?.message === unfinishedRepairMessage;
  }

  clearOwnReport(): void {
    this.#updateAndSave({ own: undefined });
  }

  /** Replaces the reports that have come from a replica. */
  replaceReportsFrom(id: string, user: string, reports: readonly DifferenceReport[]): void {
    const replicaId = id.slice(0, maxTextLength);
    const added = reports.slice(0, maxReportsPerReplica).map(({ nodeName, message, atMs }) => ({
      nodeName: nodeName.slice(0, maxTextLength),
      message: message.slice(0, maxTextLength),
      atMs,
      replicaId,
      user,
    }));
    const fromOtherReplicas = this.receivedReports.filter((report) => report.replicaId !== replicaId);
    // No user can crowd out the reports that this node makes for a repair.
    const all = user === '' ? [...added, ...fromOtherReplicas] : [...fromOtherReplicas, ...added];
    const received = all.slice(0, maxReports).sort((a, b) => a.replicaId.localeCompare(b.replicaId));
    if (received.length > 0 || this.receivedReports.length > 0) {
      this.#updateAndSave({ received, receivedAsPrimary: this.#options.isPrimary() });
    }
  }

  /** Forgets the reports that have come from the replica with this id, or are about the node with this name. False if there are none. */
  forget(replica: string): boolean {
    const received = this.receivedReports.filter(
      ({ replicaId, nodeName }) => replicaId !== replica && nodeName !== replica,
    );
    const hadReports = received.length < this.receivedReports.length;
    this.#updateAndSave({ received });
    return hadReports;
  }

  /**
   * Call this when a former primary follows another node. Its replicas now report to that one, and would never end their reports here. They
   * differed from this copy, which may have the only copy of some rows, so it counts as different until it is compared or repaired.
   */
  dropReportsReceivedAsPrimary(): void {
    if (this.#stored.receivedAsPrimary) {
      if (this.receivedReports.length > 0 && this.ownReport === undefined) {
        this.setOwnReport('differed from its replicas while it was the primary');
      }
      this.#updateAndSave({ received: [], receivedAsPrimary: false });
    }
  }

  #updateAndSave(changes: Partial<StoredReports>): void {
    const stored = { ...this.#stored, ...changes };
    if (JSON.stringify(stored) !== JSON.stringify(this.#stored)) {
      this.#stored = stored;
      this.#file.write(stored);
      this.#listeners.notify();
    }
  }
}
