import type { ManagedEtcd } from '../../../cluster/interface.ts';
import type { EtcdMember } from '../../../proto/interface.ts';
import { systemDatabaseName } from '../../basics/settings/database-names.ts';
import { ClusterMode, type ModeHost, type StartSteps } from '../modes/cluster-mode.ts';
import type { CoordinatorAccess } from '../modes/open-groups.ts';
import { Admission } from './admission.ts';
import { openClusterEtcd } from './cluster-etcd.ts';
import { moveFormerGroups } from './former-coordinator.ts';
import { ManagedPolicy } from './managed-policy.ts';

/** The mode of `quorate cluster`, whose nodes run etcd themselves. */
export class ManagedMode extends ClusterMode {
  #etcd: ManagedEtcd | undefined;
  #admission: Admission | undefined;

  /** A node that `quorate cluster` has removed must not join again at its next start. */
  override mustJoin(node: Pick<ModeHost, 'databases' | 'runtime'>): boolean {
    if (node.databases.find(systemDatabaseName)?.specification.isDetached) {
      const hint = 'To let it join again, use an empty folder.';
      node.runtime.logger.warn({ hint }, 'this node was removed from its cluster');
      return false;
    }
    return super.mustJoin(node);
  }

  protected override async reachCoordinator(node: ModeHost, steps: StartSteps): Promise<CoordinatorAccess | undefined> {
    const { options, identity, runtime } = node;
    this.#etcd = await openClusterEtcd({ options, identity, runtime, groups: () => node.groups, signal: steps.signal });
    await moveFormerGroups(options, this.#etcd, runtime);
    const access = await super.reachCoordinator(node, steps, this.#etcd);
    return access && { ...access, createPolicy: (context) => new ManagedPolicy(context, options.directory) };
  }

  /** Lets other nodes join. @throws QuorateError UNAVAILABLE during the start */
  admission(node: ModeHost): Admission {
    const { options, runtime } = node;
    const groups = node.requireGroups();
    this.#admission ??= new Admission({ options, runtime, groups, etcd: this.#etcd as ManagedEtcd });
    return this.#admission;
  }

  override async etcdMembers(node: ModeHost): Promise<EtcdMember[]> {
    return this.#etcd === undefined ? [] : await this.admission(node).etcdMembers();
  }

  override async [Symbol.asyncDispose](): Promise<void> {
    await this.#etcd?.[Symbol.asyncDispose]();
  }
}
