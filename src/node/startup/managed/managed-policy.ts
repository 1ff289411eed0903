import { type GroupConfig, GroupStore } from '../../../cluster/interface.ts';
import { systemDatabaseName } from '../../basics/settings/database-names.ts';
import type { ManagedDatabase } from '../../catalog/databases/managed-database.ts';
import { GroupPolicy, type PolicyContext } from '../../topology/groups/group-policy.ts';
import { detectDuplicateNodeId } from '../../topology/peers/group-peers.ts';
import { AddressHints } from './address-hints.ts';
import { LeftBehindWrites } from './left-behind-writes.ts';
import { RememberedGroups } from './remembered-groups.ts';
import { RollbackGuard } from './rollback-guard.ts';

/** Protects the groups of a managed cluster from a data directory that was put back, from lost data of etcd, and from a forced removal. */
export class ManagedPolicy extends GroupPolicy {
  readonly #context: PolicyContext;
  readonly #rollbackGuard: RollbackGuard;
  readonly #rememberedGroups: RememberedGroups;
  readonly #leftBehindWrites: LeftBehindWrites;
  readonly #addressHints: AddressHints;

  /** @param directory the data directory */
  constructor(context: PolicyContext, directory: string) {
    super();
    const { coordinator, coordination, identity, runtime } = context;
    const isDuplicateNode = () => this.#isDuplicateNode();
    this.#context = context;
    this.#rollbackGuard = new RollbackGuard({
      directory,
      nodeId: identity.nodeId,
      coordinator,
      runtime,
      isDuplicateNode,
    });
    this.#rememberedGroups = new RememberedGroups(directory, runtime);
    this.#leftBehindWrites = new LeftBehindWrites({ ...context, map: coordination.map });
    this.#addressHints = new AddressHints(context);
  }

  override start(startCoordination: () => void): void {
    this.#rollbackGuard.start(startCoordination);
    this.#addressHints.start(() => this.rememberedCluster());
  }

  override get mayVote(): boolean {
    return this.#rollbackGuard.mayVote;
  }

  /** Whether a node with the id of this one answers at the address that the cluster knows. */
  async #isDuplicateNode(): Promise<boolean> {
    const { coordinator, identity, peers, self } = this.#context;
    const { config } = await new GroupStore(coordinator, systemDatabaseName).read();
    const listed = config?.members.find(({ nodeId }) => nodeId === identity.nodeId);
    return (
      listed !== undefined && (await detectDuplicateNodeId(peers, systemDatabaseName, listed, self())) !== undefined
    );
  }

  override onGroupsChanged(databases: Iterable<string>): void {
    for (const name of databases) {
      try {
        this.#rememberedGroups.set(name, this.#context.coordination.map.group(name).config);
      } catch {
        // `GroupReconciler` reports a configuration that cannot be read.
      }
    }
  }

  override rememberedCluster(): GroupConfig | undefined {
    return this.#rememberedGroups.get(systemDatabaseName);
  }

  override get hintedHosts(): readonly string[] {
    return this.#addressHints.hosts;
  }

  override onAddressHint(host: string): void {
    this.#addressHints.receive(host);
  }

  override beforeLeaving(copy: ManagedDatabase, config: GroupConfig): Promise<void> {
    return this.#leftBehindWrites.save(copy, config);
  }

  override async [Symbol.asyncDispose](): Promise<void> {
    this.#rollbackGuard[Symbol.dispose]();
    this.#rememberedGroups[Symbol.dispose]();
    this.#leftBehindWrites[Symbol.dispose]();
    this.#addressHints[Symbol.dispose]();
  }
}
