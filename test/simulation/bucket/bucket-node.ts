import { plainSealer } from '../../../src/backup/testing/simulated-log.ts';
import type { SimulatedBucket } from '../../../src/backup/testing/simulated-store.ts';
import { BucketCoordinator } from '../../../src/cluster/bucket/bucket-coordinator.ts';
import { CoordinatorClient } from '../../../src/cluster/coordinator-client.ts';
import { asQuorateError } from '../../../src/errors/interface.ts';
import { builtInDatabases } from '../../../src/node/basics/settings/database-names.ts';
import { noReplication } from '../../../src/node/basics/settings/node-options.ts';
import { NodeBackups } from '../../../src/node/catalog/backup/node-backups.ts';
import type { DatabaseCatalog } from '../../../src/node/catalog/databases/database-catalog.ts';
import type { NodeServices } from '../../../src/node/catalog/services/node-services.ts';
import { BucketGroups } from '../../../src/node/startup/bucket/bucket-groups.ts';
import { checkFolder, enterBucket, type StartingNode } from '../../../src/node/startup/bucket/bucket-start.ts';
import { ensureBuiltInDatabase } from '../../../src/node/topology/following/replication-flags.ts';
import type { Groups } from '../../../src/node/topology/groups/groups.ts';
import type { GroupWorld } from '../groups/group-world.ts';
import { MemberNode } from '../groups/member-node.ts';
import { type CoordinatorAccess, MemberProcess } from '../groups/member-process.ts';
import { epochMs } from '../node-life.ts';
import type { ProcessParts } from '../simulated-host.ts';
import type { BucketPlan } from './bucket-plan.ts';
import { RemoteBucket } from './remote-bucket.ts';

const target = 'bucket';
const coordinatorTimeoutMs = 5_000;

/** So short that objects are deleted while a machine is paused. */
const logLength = { checkpointInterval: 6, keptObjects: 3 };

/** Errors with which a start may end while the bucket or a primary is away. */
const temporaryCodes: ReadonlySet<string> = new Set(['COORDINATOR_UNAVAILABLE', 'UNAVAILABLE']);

/** What the machines of a bucket share. */
export interface BucketSite {
  readonly world: GroupWorld;
  readonly plan: BucketPlan;
  readonly objects: SimulatedBucket;
}

/** A machine whose coordinator and backup are in the simulated bucket. */
export class BucketNode extends MemberNode {
  readonly #site: BucketSite;
  /** Whether its disk is gone, so that it never starts again. */
  isDestroyed = false;

  constructor(name: string, directory: string, site: BucketSite) {
    super(name, directory, site.world);
    this.#site = site;
  }

  override start(): void {
    this.isDestroyed || super.start();
  }

  protected override openFailed(process: MemberProcess, error: unknown): void {
    if (!temporaryCodes.has(asQuorateError(error).code)) {
      return super.openFailed(process, error);
    }
    this.#site.world.nodes.time.after(200, process.life, () => this.crash('kill', 0));
  }

  protected override createProcess(parts: ProcessParts): MemberProcess {
    return new BucketProcess(parts, this.#site);
  }
}

class BucketProcess extends MemberProcess {
  readonly #site: BucketSite;
  readonly #store: RemoteBucket;
  #starting: Omit<StartingNode, 'requireGroups'> | undefined;

  constructor(parts: ProcessParts, site: BucketSite) {
    const { name, life, runtime } = parts;
    super(parts, site.world);
    this.#site = site;
    const node = { name, process: life };
    const clock = site.plan.hasStoreClock ? () => epochMs + site.world.nodes.time.nowMs : undefined;
    this.#store = new RemoteBucket({ objects: site.objects, calls: site.world.calls, node, runtime, clock });
  }

  protected override newBackups(): NodeBackups {
    const backups = new NodeBackups(this.parts.runtime, { backupTo: target });
    backups.bucketTarget = target;
    backups.sealer = plainSealer;
    backups.targetStores.open = async () => this.#store;
    return backups;
  }

  /** The first half of the start of a node, in the order of `Node`. */
  protected override async reachCoordinator(
    { runtime, options: given, identity, backups, directory }: NodeServices,
    databases: DatabaseCatalog,
  ): Promise<CoordinatorAccess> {
    const { level, leaseMs } = this.#site.plan;
    const access = { store: this.#store, seal: {}, sealer: plainSealer, timeoutMs: coordinatorTimeoutMs, logLength };
    const coordinator = new CoordinatorClient(await BucketCoordinator.open(access, runtime), runtime);
    const cluster = { ...given.cluster, bucketMustExist: false } as NonNullable<typeof given.cluster>;
    const options = { ...given, cluster, replication: noReplication };
    const security = { counts: () => ({ users: 1, revokedTokens: 0 }), publishKeys: async () => {} };
    this.#starting = {
      options,
      runtime,
      identity,
      databases,
      backups,
      security,
      applicationFiles: directory.applicationFiles,
      httpUrl: '',
    };
    const names = await checkFolder(this.#starting, coordinator);
    for (const name of [...builtInDatabases].filter((one) => !names.has(one))) {
      await ensureBuiltInDatabase({ options, runtime, databases, isWanted: () => false }, name, name);
    }
    const settings = { bucketAcks: level, bucketLeaseMs: leaseMs, bucketRecover: false, bucketMustExist: false };
    return {
      coordinator,
      isMetered: true,
      createPolicy: (context) => new BucketGroups({ ...context, settings, backups }),
    };
  }

  protected override async join(groups: Groups): Promise<void> {
    const node = { ...this.#starting, requireGroups: () => groups } as StartingNode;
    await enterBucket(node, groups.policy as BucketGroups, undefined);
  }

  override async stop(): Promise<void> {
    const bucket = this.server?.node.groups?.policy as BucketGroups | undefined;
    await (bucket?.hasConnectedNode ? bucket.handOver() : undefined);
    await super.stop();
  }
}
