import type { Upstream } from '../../../database/interface.ts';
import { asQuorateError } from '../../../errors/interface.ts';
import type { RemoteBackups } from '../../../grpc-client/interface.ts';
import type { UploadReport } from '../../../proto/interface.ts';
import { answerInTime, type Runtime, Schedule } from '../../../runtime/interface.ts';
import type { UploadDuty } from './upload-duty.ts';

/** Milliseconds between two reports, and the time limit of each. */
const intervalMs = 1_000;
const callTimeoutMs = 3_000;

export interface ReportConnection {
  readonly client: Disposable & { readonly backups: Pick<RemoteBackups, 'reportUploads'> };
  /** Call this when the other node has rejected the access token of this connection. */
  tokenRefused(): void;
}

interface UploadReportsOptions {
  readonly runtime: Runtime;
  readonly nodeId: string;
  readonly connect: (upstream: Upstream) => Promise<ReportConnection>;
}

/** The reports of one round for the same node. */
interface NodeReports {
  readonly upstream: Upstream;
  readonly reports: UploadReport[];
  /** The duties that get the answers, by the name of their database. */
  readonly duties: Map<string, UploadDuty>;
}

/**
 * In a group, one member uploads the backup of the database: replicas report to the primary whether they can, and the primary answers which
 * one does. Each member's side of this is an `UploadDuty`.
 *
 * This class sends the reports of all open databases of a node. Once a second, it sends one message to each node that is the primary of
 * some of them. Without such databases it has no timer and no connection.
 */
export class UploadReporter {
  readonly #options: UploadReportsOptions;
  readonly #timer: Schedule;
  readonly #duties = new Set<UploadDuty>();
  /** Open connections, by the address of the other node. */
  readonly #connections = new Map<string, ReportConnection>();
  /** Addresses with a running call. */
  readonly #addressesInFlight = new Set<string>();

  constructor(options: UploadReportsOptions) {
    this.#options = options;
    this.#timer = new Schedule(options.runtime.timers);
  }

  add(duty: UploadDuty): void {
    this.#duties.add(duty);
    this.#scheduleRound();
  }

  delete(duty: UploadDuty): void {
    if (this.#duties.delete(duty) && this.#duties.size === 0) {
      this.#timer.cancel();
      this.#disconnectUnless(() => false);
    }
  }

  #scheduleRound(): void {
    const { clock } = this.#options.runtime;
    const dueMs = clock.monotonicMs() + intervalMs;
    this.#timer.within(intervalMs, () => {
      this.#scheduleRound();
      // After a stall of this process, the messages of other members are still unread, so their silence means nothing.
      if (clock.monotonicMs() - dueMs < intervalMs) {
        for (const duty of this.#duties) {
          duty.takeOverIfNeeded();
        }
      }
      this.#sendReports();
    });
  }

  #sendReports(): void {
    const byAddress = this.#reportsByAddress();
    this.#disconnectUnless((address) => byAddress.has(address));
    for (const [address, nodeReports] of byAddress) {
      if (!this.#addressesInFlight.has(address)) {
        this.#addressesInFlight.add(address);
        void this.#send(address, nodeReports).finally(() => this.#addressesInFlight.delete(address));
      }
    }
  }

  #reportsByAddress(): ReadonlyMap<string, NodeReports> {
    const byAddress = new Map<string, NodeReports>();
    for (const duty of this.#duties) {
      const next = duty.nextReport();
      if (next !== undefined) {
        const { upstream, report } = next;
        const address = `${upstream.host}:${upstream.port}`;
        const nodeReports: NodeReports = byAddress.get(address) ?? { upstream, reports: [], duties: new Map() };
        byAddress.set(address, nodeReports);
        nodeReports.reports.push(report);
        nodeReports.duties.set(report.database, duty);
      }
    }
    return byAddress;
  }

  /** Never fails: a replica that gets no answers uploads itself. */
  async #send(address: string, { upstream, reports, duties }: NodeReports): Promise<void> {
    const { runtime, nodeId, connect } = this.#options;
    const timeout = new AbortController();
    try {
      const connection = this.#connections.get(address) ?? (await connect(upstream));
      this.#connections.set(address, connection);
      const call = connection.client.backups.reportUploads({ nodeId, reports }, timeout.signal);
      const { assignments } = await answerInTime(runtime.timers, callTimeoutMs, 'reporting uploads', call);
      for (const assignment of assignments) {
        duties.get(assignment.database)?.acceptAssignment(assignment);
      }
    } catch (error) {
      timeout.abort();
      const { code, message } = asQuorateError(error);
      runtime.logger.debug({ address, code, error: message }, 'could not report the uploads of backups to a primary');
      if (code === 'UNAUTHENTICATED') {
        this.#connections.get(address)?.tokenRefused();
      }
      this.#disconnectUnless((other) => other !== address);
    }
    // The last database may have been closed while the connection was being opened.
    this.#disconnectUnless(() => this.#duties.size > 0);
  }

  #disconnectUnless(isNeeded: (address: string) => boolean): void {
    for (const [address, { client }] of this.#connections) {
      if (!isNeeded(address)) {
        this.#connections.delete(address);
        client[Symbol.dispose]();
      }
    }
  }
}
