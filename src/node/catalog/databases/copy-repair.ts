import type { Database, RepairReport, RepairRequest, ReplicaUser } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import type { ReportRequest } from '../../../proto/interface.ts';
import type { AttachedReplica, Exporter } from '../../../replication/interface.ts';
import { answerInTime, type Runtime } from '../../../runtime/interface.ts';
import { markerIdBytes, repairMarker } from '../../../sqlite/interface.ts';
import type { DatabaseSpecification } from '../../basics/settings/specification.ts';
import type { DatabaseBackup } from '../backup/database-backup.ts';

/**
 * How long the start of a repair waits for its marker (a record that is written only to advance the log) to commit, in milliseconds. The
 * wait is limited because the replicas that need the repair may be the ones that block writes.
 */
const markerWaitMs = 2_000;

/** The user name in reports that this node creates itself about its replicas. */
const localReporter = '';

/** The part of a `ManagedDatabase` that a repair uses. */
interface RepairedDatabase {
  readonly openDatabase: Database | undefined;
  readonly specification: DatabaseSpecification;
  readonly attachedReplicas: readonly AttachedReplica[];
  readonly backup: Pick<DatabaseBackup, 'takeSnapshot'>;
  requireExporter(): Exporter;
  use<T>(request: (database: Database) => Promise<T> | T): Promise<T>;
  reconfigure<T>(action: (database: Database) => Promise<T>): Promise<T>;
}

/**
 * The upstream's part in finding and repairing divergence: it collects the reports of replicas and, as the primary, makes them and the
 * backup copy its content. docs/divergence.md describes the procedure.
 *
 * Replicas fetch the repair themselves, because the primary cannot reach all of them: they may be embedded, down, or follow another
 * replica. `begin` starts a new generation (see `RepairPoint`), and each replica copies a snapshot when it next connects.
 */
export class CopyRepair {
  readonly #managed: RepairedDatabase;
  readonly #runtime: Runtime;

  constructor(managed: RepairedDatabase, runtime: Runtime) {
    this.#managed = managed;
    this.#runtime = runtime;
  }

  /**
   * Stores the reports of a replica or, with an empty `replicaId`, the result of `quorate verify` for this copy. Reports from before the
   * last repair are ignored. Returns the generation of that repair.
   * @throws QuorateError PERMISSION_DENIED if the earlier reports of this replica are from another user
   */
  receiveReports({ replicaId, reports, repairGeneration }: ReportRequest, user: ReplicaUser): Promise<number> {
    return this.#managed.use(({ differences, lastRepair }) => {
      const generation = lastRepair?.generation ?? 0;
      if (replicaId === '') {
        const [ownReport] = reports;
        if (ownReport === undefined) {
          differences.clearOwnReport();
        } else {
          differences.setOwnReport(ownReport.message);
        }
        return generation;
      }
      const owner = differences.receivedReports.find((report) => report.replicaId === replicaId)?.user ?? user.name;
      if (owner !== user.name && !user.mayReplace(owner)) {
        throw new QuorateError('PERMISSION_DENIED', `the replica id ${replicaId} belongs to another user`);
      }
      if ((repairGeneration ?? generation) >= generation) {
        differences.replaceReportsFrom(replicaId, user.name, reports);
      }
      return generation;
    });
  }

  /**
   * Records a difference for a node or a command line of an earlier version, which sends no reports but asks for the rows of a table only
   * if they differ. Multi-primary databases are exempt: they always differ by the rows in transit.
   */
  recordLegacyCaller(caller: string, table: string): void {
    const { openDatabase, specification } = this.#managed;
    const differences = openDatabase?.differences;
    const hasReported = differences?.receivedReports.some(({ replicaId }) => replicaId === caller);
    if (specification.settings?.role === 'primary' && specification.mayRepairCopies && hasReported === false) {
      const message = `runs an earlier version, and has found other rows in table ${table}`;
      differences?.replaceReportsFrom(caller, localReporter, [{ nodeName: caller, message, atMs: this.#nowMs }]);
    }
  }

  get #nowMs(): number {
    return Math.floor(this.#runtime.clock.nowMs());
  }

  /** Overwrites rows of the primary with those of a trusted replica. @throws QuorateError WRONG_ROLE, QUORUM_UNAVAILABLE … */
  overwriteRows(request: RepairRequest): Promise<RepairReport> {
    return this.#managed.reconfigure((database) => {
      this.#requirePrimary();
      if (this.#managed.specification.kind !== 'primary') {
        throw new QuorateError('WRONG_ROLE', `${database.name} takes its rows from another database`, {
          hint: `Trust this node. To correct its own rows: quorate verify ${database.name}`,
        });
      }
      database.differences.beginRepair();
      return database.repairPrimary(request);
    });
  }

  /** Declares the content of the primary to be right. Connected replicas continue until `recopyReplica`. @throws QuorateError WRONG_ROLE … */
  begin(): Promise<void> {
    return this.#managed.use(async (database) => {
      this.#requirePrimary();
      const { differences } = database;
      differences.beginRepair();
      // The marker wakes idle replicas, and moves the log past the position of those that are away.
      const marker = Buffer.from(this.#runtime.random.bytes(markerIdBytes)).toString('hex');
      const written = database.verifications.writeMarker(marker);
      await answerInTime(this.#runtime.timers, markerWaitMs, 'the marker', written).catch(() => {});
      this.#requirePrimary();
      database.beginRepairGeneration();
      database.snapshots.markAllOutdated();
      for (const { replicaId } of differences.receivedReports.filter(({ user }) => user === localReporter)) {
        differences.forget(replicaId);
      }
      for (const { replicaId, replicaName: nodeName } of this.#managed.attachedReplicas) {
        const message = 'has not been copied again since the repair';
        differences.replaceReportsFrom(replicaId, localReporter, [{ nodeName, message, atMs: this.#nowMs }]);
      }
    });
  }

  /** Disconnects a replica, which then reconnects and finds that it needs a snapshot. @throws QuorateError WRONG_ROLE */
  recopyReplica(replicaId: string): Promise<void> {
    return this.#managed.use(() => {
      this.#requirePrimary();
      const reason = new QuorateError('UNAVAILABLE', 'the database was repaired, so this replica copies it again');
      this.#managed.requireExporter().disconnect(replicaId, reason);
    });
  }

  /**
   * Ends the repair: reports it in the log, and uploads a snapshot of the primary to the backup. Returns the number of backup targets.
   * @throws QuorateError WRONG_ROLE …
   */
  end(signal: AbortSignal): Promise<number> {
    return this.#managed.use(async ({ differences, verifications }) => {
      this.#requirePrimary();
      // Consumers of change streams learn of it only now, because they may read the rows again from any copy.
      const reported = verifications.writeMarker(Buffer.from(repairMarker).toString('hex'));
      // A marker that waits for acknowledgements is in the log already.
      await Promise.race([reported, this.#runtime.timers.sleep(markerWaitMs)]);
      const snapshots = await this.#managed.backup.takeSnapshot(signal);
      if (differences.hasUnfinishedRepair) {
        differences.clearOwnReport();
      }
      return snapshots.length;
    });
  }

  #requirePrimary(): void {
    const { name, settings, mayRepairCopies } = this.#managed.specification;
    if (settings?.role !== 'primary') {
      throw new QuorateError('WRONG_ROLE', `this node is not the primary of ${name}`, {
        hint: `Run the repair again on the primary: quorate repair ${name} --trust NODE`,
      });
    }
    if (!mayRepairCopies) {
      throw multiPrimaryRepairError(name);
    }
  }
}

/**
 * The error for a multi-primary database. It cannot be repaired from one copy, because rows that are missing in its log are
 * also missing on the other primaries.
 */
export function multiPrimaryRepairError(database: string): QuorateError {
  return new QuorateError(
    'WRONG_ROLE',
    `${database} exchanges rows with other primaries, so no single copy can be trusted`,
    {
      hint: `On each member, list the rows that differ from the hub, and write them again: quorate verify ${database}. Then, on each replica that differs: quorate database rejoin ${database} --snapshot. For the backup: quorate backup snapshot ${database}`,
    },
  );
}
