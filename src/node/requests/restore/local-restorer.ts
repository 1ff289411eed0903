/**
 * Restores, lists and verifies backups in this process, as opposed to asking a server to do so. A target is the URL of a backup location. A
 * `BackupDoubt` says that several unrelated databases have backups under the requested name.
 */
import {
  type BackupDoubt,
  type BackupReader,
  type BackupTransaction,
  findUnrelated,
  listBackups,
  type ObjectStore,
  openBackup,
  originFrom,
  type RestorePoint,
  readZoneRule,
  restoreDatabase,
  verifyBackup,
} from '../../../backup/interface.ts';
import type { GroupConfig, PlacementRule } from '../../../cluster/interface.ts';
import type { Database, DatabaseContext, Origin } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import type { BackupArchive, BackupRestorer, Receiver } from '../../../grpc-client/interface.ts';
import type {
  BackupLogEntry,
  BackupLogRequest,
  BackupLogResponse,
  DamagedObject,
  DeleteBackupRequest,
  DeleteBackupResponse,
  ListBackupsRequest,
  ListBackupsResponse,
  ListedBackup,
  RestoreRequest,
  RestoreResponse,
  VerifyBackupRequest,
  VerifyBackupResponse,
} from '../../../proto/interface.ts';
import { readMergedTransaction } from '../../../sqlite/interface.ts';
import { hexDatabaseId } from '../../basics/group-config/group-changes.ts';
import { requireGroupInZones, zoneRuleOf } from '../../basics/group-config/zone-rules.ts';
import { systemDatabaseName } from '../../basics/settings/database-names.ts';
import { uploadReplacement } from '../../catalog/backup/bucket-backup.ts';
import type { NodeBackups } from '../../catalog/backup/node-backups.ts';
import type { BackupExpiry } from '../../catalog/backup-checks/backup-expiry.ts';
import { invalidateAllTokensStatements } from '../../clients/auth/user-administration.ts';
import type { Node } from '../../startup/lifecycle/node.ts';
import { ambiguousBackupWarning, requireOneServer } from './backup-choice.ts';
import { deleteBackup } from './backup-deletion.ts';
import { type NewContent, replaceInGroup } from './group-replacement.ts';
import { checkRestoreZones, restoredRule } from './restored-zones.ts';

interface LocalRestorerOptions {
  readonly archive: LocalArchive;
  readonly node: Node;
  /** Runs the restore of a new database, and creates its group. */
  readonly create?: (name: string, restore: () => Promise<void>, rule?: PlacementRule) => Promise<void>;
  /** Whether the node takes part in its groups, so that their databases can be replaced. */
  readonly participatesInGroups?: boolean;
  /** Whether all databases of a server are being restored. Publications then keep their role without a check of their source. */
  readonly isWholeServer?: boolean;
  /** Whether the user has chosen that server by its id. */
  readonly isServerChosen?: boolean;
}

/** Restores databases of a node, running or not. */
export class LocalRestorer implements BackupRestorer {
  readonly #options: LocalRestorerOptions;

  constructor(options: LocalRestorerOptions) {
    this.#options = options;
  }

  /** @throws QuorateError DATABASE_EXISTS, BACKUP_NOT_FOUND, BACKUP_CORRUPT, DISK_FULL … */
  async restore(request: RestoreRequest, receive: Receiver<RestoreResponse>, signal?: AbortSignal): Promise<void> {
    const { archive, node, create = (_name, run) => run(), participatesInGroups = false } = this.#options;
    const { databases } = node;
    const name = this.#nameFor(request);
    const replaces = databases.has(name);
    if (replaces && !request.replace) {
      throw new QuorateError('DATABASE_EXISTS', `database ${name} already exists`, {
        hint: 'Add --as NAME to restore to another name, or --yes to replace this database.',
      });
    }
    if (!replaces) {
      databases.checkNewName(name);
    }
    const point = restorePointOf(request);
    const { backup, candidates, failures } = await archive.open(request, { signal, point });
    const rule = await restoredRule(node, backup, candidates);
    const zoneWarnings = await checkRestoreZones(node, { original: request.database, name, rule });
    const warnings = await this.#ambiguityWarnings(request, await findUnrelated(backup, candidates, point));
    const { end, endMs: atMs, sizeBytes } = await backup.plan(point);
    const problems = [...failures.map(({ message }) => message), ...warnings, ...zoneWarnings];
    const plan = { newName: name, replaces, txId: end.txId, atMs, sizeBytes, problems };
    await receive({ message: { $case: 'plan', value: plan } });
    if (request.dryRun) {
      return;
    }
    const origin = await this.#originOf(request, backup, signal);
    let content: NewContent = { databaseId: '', term: 0 };
    const restoreInto = async (context: DatabaseContext, workDirectory: string) => {
      const { newDatabaseId, newTerm } = await restoreDatabase({
        backup,
        point,
        workDirectory,
        origin,
        context: { ...context, signal },
        statements: name === systemDatabaseName ? invalidateAllTokensStatements : [],
        zoneRule: databases.isInGroup(name) ? undefined : zoneRuleOf(rule),
        keepsPart: (restored) => this.#keepsPart(restored, { hasOriginalName: name === request.database }),
        onComplete: replaces ? (restored) => uploadReplacement(node.backups, restored, signal) : undefined,
        onProgress: (value) => void receive({ message: { $case: 'progress', value } }),
      });
      content = { databaseId: Buffer.from(newDatabaseId).toString('hex'), term: newTerm };
    };
    const checkGroup = (config: GroupConfig) => requireGroupInZones(config, request.database, rule);
    // In a group, this member becomes the primary of the restored content, and the others copy it.
    const swapIn = (swap: () => Promise<void>) => replaceInGroup(node, name, { ...content, checkGroup }, swap);
    const restore = () =>
      databases.restore(name, { replace: request.replace }, restoreInto, participatesInGroups ? swapIn : undefined);
    let keptIn: string | undefined;
    if (replaces) {
      keptIn = await restore();
    } else {
      await create(name, async () => void (await restore()), rule);
    }
    await receive({ message: { $case: 'restored', value: { database: name, txId: end.txId, keptIn } } });
  }

  /** A backup that the user has chosen by its id supersedes all others of its name, so that the next empty start need not ask again. */
  async #originOf(request: RestoreRequest, backup: BackupReader, signal: AbortSignal | undefined): Promise<Origin> {
    const { archive, isWholeServer = false, isServerChosen = false } = this.#options;
    if (this.#nameFor(request) !== request.database) {
      return originFrom(backup, []);
    }
    if (isWholeServer ? !isServerChosen : request.databaseId === '') {
      return originFrom(backup, [backup]);
    }
    // Another backup that cannot be read must not prevent this restore.
    const others = await archive.open({ ...request, databaseId: '' }, { signal, point: { kind: 'latest' } }).then(
      ({ candidates }) => candidates.filter((other) => hexDatabaseId(other) !== hexDatabaseId(backup)),
      () => [],
    );
    return originFrom(backup, [backup, ...others]);
  }

  /**
   * Returns a warning if unrelated servers have backups under the same name. A warning is enough if the node prefers its own backups, if a
   * database goes back in its own history, or if a whole server is restored, which the user has chosen before. In any other case the
   * request is ambiguous.
   * @throws QuorateError INVALID_ARGUMENT in that case
   */
  async #ambiguityWarnings({ database, until }: RestoreRequest, doubt: BackupDoubt | undefined): Promise<string[]> {
    const { node, isWholeServer = false } = this.#options;
    if (doubt === undefined || (isWholeServer && database === systemDatabaseName)) {
      return [];
    }
    const isRollback = async () => until !== undefined && (await this.#localIdOf(database)) === doubt.chosen.databaseId;
    if (!isWholeServer && node.backups.serverId === undefined && !(await isRollback())) {
      requireOneServer(database, doubt);
    }
    return [ambiguousBackupWarning(database, doubt)];
  }

  /** Undefined if the node lacks the database, or cannot open it. */
  async #localIdOf(name: string): Promise<string | undefined> {
    const database = this.#options.node.databases.find(name);
    try {
      await database?.openIfPending();
      const id = await database?.use(async ({ databaseId }) => databaseId);
      return id && Buffer.from(id).toString('hex');
    } catch {
      return undefined;
    }
  }

  /**
   * Whether the restored database keeps its part as a hub, member, publication or collection. It does under its original name; under
   * another name it becomes an ordinary database. A publication also needs its real source on this node, because an unrelated database
   * can have the name of that source.
   */
  async #keepsPart(
    { merging, filePath }: Database,
    { hasOriginalName }: { readonly hasOriginalName: boolean },
  ): Promise<boolean> {
    const { node, isWholeServer = false } = this.#options;
    const part = merging.part();
    if (part?.kind !== 'publication' || !hasOriginalName || isWholeServer) {
      return part === undefined || hasOriginalName;
    }
    const source = node.databases.find(part.source);
    await source?.openIfPending();
    const sourceId = await source?.use(async ({ databaseId }) => databaseId);
    // The real source is the one whose transactions were merged into the restored file.
    return sourceId !== undefined && readMergedTransaction(filePath, sourceId).txId > 0;
  }

  /**
   * Chooses the name of the restored database. `systemdb` is restored only under its own name, because another name would expose its
   * password hashes, and never over the users of an existing server.
   */
  #nameFor({ database, newName }: RestoreRequest): string {
    const { databases } = this.#options.node;
    const name = newName || (databases.has(database) ? `${database}-restored` : database);
    const isSystem = [database, name].includes(systemDatabaseName);
    if (isSystem && (name !== database || databases.has(name))) {
      throw new QuorateError('INVALID_ARGUMENT', `${systemDatabaseName} can only be restored into a new data folder`, {
        hint: 'Use: quorate restore --all --data-dir DIR --from URL',
      });
    }
    return name;
  }
}

function restorePointOf({ until }: RestoreRequest): RestorePoint {
  switch (until?.$case) {
    case 'timeMs':
      return { kind: 'time', atMs: until.value };
    case 'txId':
      return { kind: 'transaction', txId: until.value };
    case undefined:
      return { kind: 'latest' };
  }
}

/** What identifies a backup; an empty target means where this node backs up the database. */
interface BackupReference {
  readonly target: string;
  readonly database: string;
  readonly databaseId: string;
}

/** A listed backup with the highest term of its transactions. */
export interface BackupWithTerm extends ListedBackup {
  readonly latestTerm: number;
  /** See `StoredBackup`. */
  readonly isOfReplica?: boolean;
  readonly isDemoted?: boolean;
  readonly movedTo?: readonly string[] | undefined;
}

/** Maximum number of transactions in one message of `log`. */
const transactionsPerMessage = 500;

interface LocalArchiveOptions {
  /** Where a database of this node is backed up, if it has a setting of its own. */
  readonly targetsOf?: (database: string) => readonly string[] | undefined;
  /** Id of the server whose backups are preferred if several servers share a target. Default: the id of this node's server. */
  readonly serverId?: string;
  /** Knows which backups are in use. Absent without a running node. */
  readonly expiry?: BackupExpiry;
}

/** Reads backups with the credentials of this process. */
export class LocalArchive implements BackupArchive {
  readonly #backups: NodeBackups;
  readonly #options: LocalArchiveOptions;

  constructor(backups: NodeBackups, options: LocalArchiveOptions = {}) {
    this.#backups = backups;
    this.#options = options;
  }

  /** See `openBackup`. @throws QuorateError BACKUP_NOT_FOUND, BACKUP_UNAVAILABLE, BACKUP_REFUSED … */
  async open(
    { target, database, databaseId }: BackupReference,
    options: { readonly point: RestorePoint; readonly signal?: AbortSignal | undefined },
  ): ReturnType<typeof openBackup> {
    return await openBackup(await this.#openStores(target, database), database, {
      // `seal` has the key with which the backups are encrypted.
      ...this.#backups.seal,
      databaseId: databaseId || undefined,
      serverId: this.#options.serverId ?? this.#backups.serverId,
      ...options,
    });
  }

  /** Opens the given target or, if that is empty, all targets to which this node backs up the database. */
  #openStores(target: string, database: string): Promise<ObjectStore[]> {
    const configuredTargets = this.#options.targetsOf?.(database) ?? this.#backups.defaultTargets;
    return this.#openTargets(target === '' ? configuredTargets : [target]);
  }

  #openTargets(chosen: readonly string[]): Promise<ObjectStore[]> {
    if (chosen.length === 0) {
      throw new QuorateError('INVALID_ARGUMENT', 'this server has no backups', {
        hint: 'Name their place, such as s3://BUCKET/PREFIX, or start the server with --backup-to.',
      });
    }
    return Promise.all(chosen.map((url) => this.#backups.targetStores.open(url)));
  }

  /** The ids of unrelated servers that also have a backup of `systemdb` in the target, which makes the request ambiguous. */
  async unrelatedServers(request: RestoreRequest): Promise<string[]> {
    const point = restorePointOf(request);
    const { backup, candidates } = await this.open({ ...request, database: systemDatabaseName }, { point });
    const doubt = await findUnrelated(backup, candidates, point);
    return doubt?.unrelated.map(({ databaseId }) => databaseId) ?? [];
  }

  async list(request: ListBackupsRequest): Promise<ListBackupsResponse> {
    const { backups, problems } = await this.listWithTerms(request);
    const listed = backups.map(
      ({ latestTerm: _term, isOfReplica: _isOfReplica, isDemoted: _isDemoted, movedTo: _movedTo, ...backup }) => {
        const use = this.#options.expiry?.knownUseOf({ ...backup, isDeleted: backup.deletedAtMs !== undefined });
        return use === 'unused' ? { ...backup, unused: true } : backup;
      },
    );
    return { backups: listed, problems };
  }

  /** @throws QuorateError as `deleteBackup` and `UploadGuard.admit` do */
  async delete({ target, ...backup }: DeleteBackupRequest): Promise<DeleteBackupResponse> {
    const { defaultTargets, seal, guard } = this.#backups;
    const { targetsOf, expiry } = this.#options;
    // An earlier database of this name may have used the default targets, whatever the present one does.
    const all = new Set([...defaultTargets, ...(targetsOf?.(backup.database) ?? [])]);
    const targets = target === '' ? [...all] : [target];
    const stores = await this.#openTargets(targets);
    if (expiry !== undefined) {
      // A node would mistake the current backups of another coordinator for unused ones.
      await Promise.all(targets.map((one) => guard.admit(one)));
    }
    return { sizeBytes: await deleteBackup({ stores, seal, expiry }, backup) };
  }

  /** @throws QuorateError BACKUP_NOT_FOUND if the target has no backups; BACKUP_UNAVAILABLE, BACKUP_REFUSED … */
  async listWithTerms({ target }: ListBackupsRequest): Promise<{ backups: BackupWithTerm[]; problems: string[] }> {
    const { found, failures } = await listBackups(await this.#openStores(target, ''), this.#backups.seal);
    if (target !== '' && found.length === 0) {
      throw new QuorateError('BACKUP_NOT_FOUND', `${target} does not exist or has no backups`, {
        hint: 'Use the same URL as in --backup-to of the server.',
      });
    }
    const backups = found.map((backup) => ({
      ...backup,
      restorable: [...backup.restorable],
      serverId: backup.serverId ?? (backup.database === systemDatabaseName ? backup.databaseId : ''),
    }));
    return { backups, problems: failures.map(({ message }) => message) };
  }

  async log(
    { fromMs, toMs, ...name }: BackupLogRequest,
    receive: Receiver<BackupLogResponse>,
    signal?: AbortSignal,
  ): Promise<void> {
    const point = fromMs === 0 ? ({ kind: 'latest' } as const) : ({ kind: 'time', atMs: fromMs } as const);
    const { backup } = await this.open(name, { signal, point });
    let transactions: BackupLogEntry[] = [];
    for await (const transaction of backup.transactions(fromMs, toMs || undefined)) {
      transactions.push(logEntry(transaction));
      if (transactions.length === transactionsPerMessage) {
        await receive({ transactions });
        transactions = [];
      }
    }
    await receive({ transactions });
  }

  async verify(
    name: VerifyBackupRequest,
    receive: Receiver<VerifyBackupResponse>,
    signal?: AbortSignal,
  ): Promise<void> {
    const totals = { objects: 0, transactions: 0, damaged: [] as DamagedObject[] };
    for (const { name: target } of await this.#openStores(name.target, name.database)) {
      const { backup } = await this.open({ ...name, target }, { signal, point: { kind: 'latest' } });
      // A restore fails if the zones are damaged.
      await readZoneRule(backup.folder);
      const before = totals.objects;
      const report = await verifyBackup(backup, ({ objects, totalObjects }) => {
        void receive({ objects: before + objects, totalObjects: before + totalObjects });
      });
      totals.objects += report.objects;
      totals.transactions += report.transactions;
      totals.damaged.push(...report.damaged);
    }
    await receive({ objects: totals.objects, totalObjects: totals.objects, report: totals });
  }
}

function logEntry({ position, tables, schemaChanges, isLost, ...rest }: BackupTransaction): BackupLogEntry {
  const { txId, term } = position;
  return { ...rest, txId, term, tables: [...tables], schemaChanges: [...schemaChanges], lost: isLost };
}
