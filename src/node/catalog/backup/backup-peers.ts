import type { Database, Upstream } from '../../../database/interface.ts';
import type { RemoteBackups } from '../../../grpc-client/interface.ts';
import type { BackupSnapshotResponse } from '../../../proto/interface.ts';
import { answerInTime, holdsInTime, type Runtime } from '../../../runtime/interface.ts';
import type { DatabaseSpecification } from '../../basics/settings/specification.ts';
import type { UpstreamClients } from '../upstream/upstream-clients.ts';
import type { DatabaseBackup } from './database-backup.ts';
import { UploadReporter } from './upload-reports.ts';

/** How long a member may take to confirm that it has reloaded a backup, in milliseconds. */
const reloadTimeoutMs = 2_000;

/** How long a forwarded call waits until this copy has its role in the group. */
const rolePolling = { limitMs: 5_000, tickMs: 20 };

interface BackupPeersOptions {
  readonly runtime: Runtime;
  readonly nodeId: string;
  readonly upstreams: UpstreamClients;
  /** Returns the groups of this node, or undefined if it has no coordinator. */
  readonly groups: () => FailoverGroups | undefined;
}

interface FailoverGroups {
  awaitPrimary(database: string): Promise<void>;
  readonly commands: { otherDataMembers(database: string): readonly { readonly upstream: Upstream }[] };
}

/** The part of a `ManagedDatabase` that is needed here. */
interface LocalDatabase {
  readonly name: string;
  readonly specification: DatabaseSpecification;
  readonly backup: DatabaseBackup;
  require(): Database;
  use<T>(request: () => Promise<T>): Promise<T>;
}

/** Calls to the other members of a group about the backups of that database. */
export class BackupPeers {
  readonly #options: BackupPeersOptions;
  readonly uploadReports: UploadReporter;

  constructor(options: BackupPeersOptions) {
    const { runtime, nodeId, upstreams } = options;
    this.#options = options;
    this.uploadReports = new UploadReporter({ runtime, nodeId, connect: (upstream) => upstreams.connectTo(upstream) });
  }

  /**
   * Makes a call on the primary of an open database's group. Returns undefined without a call if this node is the primary, or if the
   * database has no group.
   * @throws QuorateError WRONG_ROLE or UNAVAILABLE while the group has no primary; the errors of the call
   */
  async forward<T>(managed: LocalDatabase, call: (backups: RemoteBackups) => Promise<T>): Promise<T | undefined> {
    const { groups, upstreams } = this.#options;
    if (!managed.specification.isInGroup) {
      return undefined;
    }
    await groups()?.awaitPrimary(managed.name);
    // The coordinator names the primary shortly before this copy has taken on its role, so wait for the role.
    const hasRole = () =>
      managed.specification.upstream !== undefined || managed.specification.settings?.role === 'primary';
    await holdsInTime(this.#options.runtime, rolePolling, hasRole);
    const database = managed.require();
    return database.settings.role === 'primary'
      ? undefined
      : await upstreams.use(database, ({ backups }) => call(backups));
  }

  /**
   * Asks the other members to read the backups of a database again. Never fails: a member that is away, or of an earlier version, reads
   * them when it next opens the database or writes a manifest.
   */
  async reloadOnOtherMembers(database: string): Promise<void> {
    const { groups, runtime } = this.#options;
    const timeout = new AbortController();
    const calls = (groups()?.commands.otherDataMembers(database) ?? []).map(({ upstream }) =>
      this.#reload(upstream, database, timeout.signal),
    );
    await answerInTime(runtime.timers, reloadTimeoutMs, 'reloading', Promise.allSettled(calls)).catch(() =>
      timeout.abort(),
    );
  }

  async #reload(upstream: Upstream, database: string, signal: AbortSignal): Promise<void> {
    using client = (await this.#options.upstreams.connectTo(upstream)).client;
    await client.backups.reload({ database }, signal);
  }
}

/**
 * Adds a baseline snapshot (a complete one, with which later restores begin) to the backups of a database. In a group, the primary does so.
 * @throws as `DatabaseBackup.takeSnapshot` does
 */
export function snapshotOnPrimary(
  managed: LocalDatabase,
  peers: BackupPeers,
  signal: AbortSignal,
): Promise<BackupSnapshotResponse> {
  return managed.use(async () => {
    const forwarded = await peers.forward(managed, (backups) => backups.snapshot({ database: managed.name }, signal));
    return forwarded ?? { snapshots: await managed.backup.takeSnapshot(signal) };
  });
}
