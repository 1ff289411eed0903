import { outdatedCopyError } from '../../../database/interface.ts';
import { defaultDatabaseName, systemDatabaseName } from '../../basics/settings/database-names.ts';
import type { NodeOptions } from '../../basics/settings/node-options.ts';
import type { ProcessExit } from '../../basics/settings/request-types.ts';
import type { Problem } from '../../status/assess/node-problems.ts';
import { ensureBuiltInDatabase } from '../../topology/following/replication-flags.ts';
import type { PolicyContext } from '../../topology/groups/group-policy.ts';
import { ClusterMode, type ModeHost, type StartSteps } from '../modes/cluster-mode.ts';
import { BucketGroups } from './bucket-groups.ts';
import { checkFolder, createSharedSecret, enterBucket, type OpenedBucket } from './bucket-start.ts';
import { SharedAdminPassword } from './shared-admin-password.ts';

/** The mode of a node whose coordinator is a bucket. Every node has every database, so there is no placement. */
export class BucketMode extends ClusterMode {
  readonly #bucket: OpenedBucket;
  #policy: BucketGroups | undefined;
  #adminPassword: SharedAdminPassword | undefined;
  /** Whether the data directory was empty, and the start is not complete. */
  #isFirstStart = false;

  constructor(options: NodeOptions, bucket: OpenedBucket) {
    super({ ...options, cluster: bucket.cluster, tls: bucket.authority?.settings ?? options.tls });
    this.#bucket = bucket;
  }

  override async start(node: ModeHost, { directory, signal, startGroups }: StartSteps): Promise<void> {
    const { options, runtime, databases, security, backups } = node;
    const { coordinator, cluster: settings } = this.#bucket;
    this.isJoining = true;
    this.#isFirstStart = directory.databaseNames().length === 0;
    backups.guard.hold();
    await databases.openAll();
    const groupNames = await checkFolder(node, coordinator);
    backups.guard.release();
    const clusterSecret = settings.clusterSecret ?? (await createSharedSecret(coordinator, runtime));
    security.useClusterSecret(clusterSecret);
    await this.#bucket.authority?.publish(clusterSecret, node.certificate);
    for (const name of [systemDatabaseName, defaultDatabaseName].filter((one) => !groupNames.has(one))) {
      await ensureBuiltInDatabase({ options, runtime, databases, isWanted: () => false }, name, name);
    }
    const generatedPassword = groupNames.has(systemDatabaseName)
      ? undefined
      : await security.start(options.adminPassword);
    const createPolicy = (context: PolicyContext) => {
      this.#policy = new BucketGroups({ ...context, settings, backups });
      return this.#policy;
    };
    startGroups({ coordinator, clusterSecret, createPolicy, isMetered: true, worksWithoutPort: true });
    const isFirstNode = await enterBucket(node, this.#policy as BucketGroups, signal);
    this.generatedPassword = isFirstNode ? generatedPassword : undefined;
    this.#adminPassword = await SharedAdminPassword.read({
      password: options.adminPassword,
      coordinator,
      security,
      logger: runtime.logger,
    });
    if (node.groups?.find(systemDatabaseName)?.isLeading) {
      await this.#adminPassword.applyOnce();
    }
    this.#isFirstStart = false;
    this.isJoining = false;
  }

  override onSystemPrimary(): void {
    void this.#adminPassword?.applyOnce();
  }

  override *findProblems(): Generator<Problem> {
    const bucket = this.#policy;
    const failure = bucket?.leaseFailure;
    if (failure !== undefined) {
      const { code, message, hint = '' } = failure;
      yield {
        id: 'bucket',
        code,
        isTolerated: !bucket?.needsBucket,
        text: message,
        hint,
        resolvedText: 'the bucket is available again',
      };
    }
    if (bucket?.isOutdated) {
      const { code, message, hint = '' } = outdatedCopyError();
      yield { id: 'outdated', code, text: message, hint, resolvedText: 'this instance serves its databases again' };
    }
  }

  /** A node that is alone answers its running requests first, and hands over when it closes. */
  override async handOverEarly({ backups }: ModeHost): Promise<void> {
    if (this.#policy?.hasConnectedNode) {
      backups.cancelDownloads();
      await this.#policy.handOver();
    }
  }

  /** Only a handover may end the lease, because the bucket must get the last writes first. */
  override async resign(): Promise<void> {}

  override async prepareExit({ backups }: ModeHost, exit: ProcessExit): Promise<readonly string[]> {
    backups.cancelDownloads();
    await this.#policy?.prepareExit(exit);
    return [];
  }

  /** Otherwise the directory would belong to this prefix, which may be the wrong one, and a corrected start would be refused. */
  override get discardsDirectory(): boolean {
    return this.#isFirstStart && this.#policy?.holdsWrites !== true;
  }

  override async [Symbol.asyncDispose](): Promise<void> {
    // Once the groups have started, they close the coordinator.
    if (this.#policy === undefined) {
      await this.#bucket.coordinator[Symbol.asyncDispose]();
    }
  }
}
