import { plainSealer } from '../../../src/backup/testing/simulated-log.ts';
import type { SimulatedBucket } from '../../../src/backup/testing/simulated-store.ts';
import { BucketCoordinator } from '../../../src/cluster/bucket/bucket-coordinator.ts';
import { CoordinatorClient } from '../../../src/cluster/coordinator-client.ts';
import { NodeBackups } from '../../../src/node/backup/node-backups.ts';
import type { GroupWorld } from '../groups/group-world.ts';
import { MemberNode } from '../groups/member-node.ts';
import { type CoordinatorAccess, MemberProcess } from '../groups/member-process.ts';
import type { ProcessParts } from '../simulated-host.ts';
import type { BucketPlan } from './bucket-plan.ts';
import { RemoteBucket } from './remote-bucket.ts';

const target = 'bucket';
const coordinatorTimeoutMs = 5_000;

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

  protected override createProcess(parts: ProcessParts): MemberProcess {
    return new BucketProcess(parts, this.#site);
  }
}

class BucketProcess extends MemberProcess {
  readonly #site: BucketSite;
  readonly #store: RemoteBucket;

  constructor(parts: ProcessParts, site: BucketSite) {
    const { name, life, runtime } = parts;
    super(parts, site.world);
    this.#site = site;
    const node = { name, process: life };
    this.#store = new RemoteBucket({ objects: site.objects, calls: site.world.calls, node, runtime });
  }

  protected override newBackups(): NodeBackups {
    const backups = new NodeBackups(this.parts.runtime, { backupTo: target });
    backups.bucketTarget = target;
    backups.sealer = plainSealer;
    backups.targetStores.open = async () => this.#store;
    return backups;
  }

  /** Tries until the bucket answers, as a platform starts a container again. */
  protected override async reachCoordinator(): Promise<CoordinatorAccess> {
    const { runtime } = this.parts;
    const { level, leaseMs } = this.#site.plan;
    const options = { store: this.#store, seal: {}, sealer: plainSealer, timeoutMs: coordinatorTimeoutMs };
    for (;;) {
      const coordinator = await BucketCoordinator.open(options, runtime).catch(() => undefined);
      if (coordinator !== undefined) {
        const bucket = { bucketAcks: level, bucketLeaseMs: leaseMs, bucketRecover: false };
        return { coordinator: new CoordinatorClient(coordinator, runtime), bucket };
      }
    }
  }

  override async stop(): Promise<void> {
    const bucket = this.server?.node.groups?.bucket;
    await (bucket?.hasConnectedNode ? bucket.handOver() : undefined);
    await super.stop();
  }
}
