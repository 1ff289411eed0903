/** The commands that show and change placement. Any node can run them: they only change what the cluster should be. */
import type { ClusterPlacement, GroupConfig, GroupMember, GroupStore } from '../../../cluster/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import type * as wire from '../../../proto/interface.ts';
import { Slots } from '../../../runtime/interface.ts';
import { isPlacedMember, withRule } from '../../basics/group-config/placement-rules.ts';
import { datedZoneChange } from '../../basics/group-config/zone-rules.ts';
import { builtInDatabases, systemDatabaseName } from '../../basics/settings/database-names.ts';
import type { ClusterLayout } from './cluster-layout.ts';
import { describePlacement } from './placement-status.ts';

export const placementLimits = { maxCopies: 9, maxZones: 16, minRepairAfterMs: 1_000 } as const;

/** Each plan can take a thread, and memory for all databases. */
const plansForUsers = { maxRunning: 2, maxWaiting: 16 } as const;

export interface PlacementCommandsOptions {
  readonly cluster: ClusterLayout;
  readonly storeOf: (database: string) => GroupStore;
}

/** See the top of this file. */
export class PlacementCommands {
  readonly #options: PlacementCommandsOptions;
  readonly #planSlots = new Slots(plansForUsers.maxRunning);
  #waitingForPlanSlot = 0;

  constructor(options: PlacementCommandsOptions) {
    this.#options = options;
  }

  /** @throws QuorateError NOT_IN_GROUP outside a cluster; OVERLOADED */
  async status({ plan }: wire.PlacementRequest): Promise<wire.PlacementStatus> {
    using _slot = plan ? await this.#acquirePlanSlot() : undefined;
    return await describePlacement(this.#options.cluster, this.#requireSystemGroup(), { withPlan: plan });
  }

  /** @throws QuorateError OVERLOADED */
  async #acquirePlanSlot(): Promise<Disposable> {
    if (this.#waitingForPlanSlot >= plansForUsers.maxWaiting) {
      throw new QuorateError('OVERLOADED', 'too many requests wait for a plan of the placement', {
        hint: 'Try again in a moment.',
      });
    }
    this.#waitingForPlanSlot += 1;
    try {
      return await this.#planSlots.acquire();
    } finally {
      this.#waitingForPlanSlot -= 1;
    }
  }

  /**
   * Changes the settings of the cluster or the rule of a database, and returns the plan that follows.
   * @throws QuorateError INVALID_ARGUMENT, MEMBER_NOT_FOUND, DATABASE_NOT_FOUND; NOT_IMPLEMENTED while a node has an earlier version
   */
  async change(request: wire.ChangePlacementRequest): Promise<wire.PlacementStatus> {
    const { cluster, storeOf } = this.#options;
    const { database: rule, dryRun } = request;
    // The slot comes first, so that a refused request has changed nothing.
    using _slot = await this.#acquirePlanSlot();
    await storeOf(systemDatabaseName).read();
    this.#requireSupport(this.#requireSystemGroup());
    const changeSettings = (config: GroupConfig) => ({ ...config, clusterPlacement: changedSettings(config, request) });
    const systemGroup = changeSettings(this.#requireSystemGroup());
    const changed = rule && changedRule(systemGroup, await this.#readGroup(rule.database), rule);
    if (!dryRun) {
      await storeOf(systemDatabaseName).amendConfig(changeSettings);
      if (rule) {
        await storeOf(rule.database).amendConfig((config) =>
          datedZoneChange(config, changedRule(systemGroup, config, rule), cluster.nowMs),
        );
      }
    }
    return await describePlacement(cluster, systemGroup, { withPlan: true, changed });
  }

  /** Checks the rule of a database that is about to be created. @throws QuorateError as `change` does */
  async prepareRule({ copies, zones }: wire.DatabasePlacement): Promise<GroupConfig['placement']> {
    const systemGroup = this.#requireSystemGroup();
    const { placement } = changedRule(
      systemGroup,
      { ...systemGroup, placement: undefined },
      { database: '', copies, zones },
    );
    if (systemGroup.clusterPlacement === undefined) {
      this.#requireSupport(systemGroup);
      // With settings, however empty, nodes without a copy pass on the requests for a database.
      await this.#options.storeOf(systemDatabaseName).amendConfig((config) => ({ clusterPlacement: {}, ...config }));
    }
    return placement;
  }

  #requireSystemGroup(): GroupConfig {
    const { systemGroup } = this.#options.cluster;
    if (systemGroup === undefined) {
      throw new QuorateError('NOT_IN_GROUP', 'this node is in no cluster, or has not reached its coordinator yet', {
        hint: 'Databases are placed in clusters that were made with "quorate cluster create" or with --join.',
      });
    }
    return systemGroup;
  }

  #requireSupport(systemGroup: GroupConfig): void {
    const names = this.#options.cluster.unsupportedNodes(systemGroup).map(({ name }) => name);
    if (names.length > 0) {
      throw new QuorateError('NOT_IMPLEMENTED', `these nodes cannot move databases: ${names.join(', ')}`, {
        hint: 'Upgrade them, and start them without --no-node-lease.',
      });
    }
  }

  async #readGroup(database: string): Promise<GroupConfig> {
    if (builtInDatabases.has(database)) {
      throw new QuorateError('INVALID_ARGUMENT', `${database} is built in, and stays on every node`);
    }
    const { config } = await this.#options.storeOf(database).read();
    if (config === undefined || config.deleted) {
      throw new QuorateError('DATABASE_NOT_FOUND', `the cluster has no database ${JSON.stringify(database)}`, {
        hint: 'List the databases with: quorate database list',
      });
    }
    return config;
  }
}

function changedSettings(systemGroup: GroupConfig, request: wire.ChangePlacementRequest): ClusterPlacement {
  const { clusterPlacement: before = {} } = systemGroup;
  const { copies, repairAfterMs = before.repairAfterMs, paused = before.paused, drain } = request;
  if (repairAfterMs !== undefined && repairAfterMs < placementLimits.minRepairAfterMs) {
    throw new QuorateError(
      'INVALID_ARGUMENT',
      `a repair can begin after ${placementLimits.minRepairAfterMs} ms at the earliest`,
    );
  }
  const drains = changedDrains(systemGroup, drain);
  return {
    ...before,
    copies: copies === undefined ? before.copies : checkCopies(copies),
    repairAfterMs,
    paused,
    drains,
  };
}

/** Returns undefined for 0, which ends a setting. */
function checkCopies(copies: number): number | undefined {
  if (copies > placementLimits.maxCopies) {
    throw new QuorateError('INVALID_ARGUMENT', `a database can have at most ${placementLimits.maxCopies} copies`, {
      hint: 'Three copies survive the loss of one machine, and five of two.',
    });
  }
  return copies || undefined;
}

/** Drops the drains of nodes that were removed since. */
function changedDrains(
  { members, clusterPlacement }: GroupConfig,
  drain: wire.NodeDrain | undefined,
): ClusterPlacement['drains'] {
  const drained = drain && findNode(members, drain.node);
  const scopeOf = ({ nodeId }: GroupMember) =>
    nodeId === drained?.nodeId ? checkScope(drain?.scope ?? '') : clusterPlacement?.drains?.[nodeId];
  const nodes = members.filter(isPlacedMember);
  if (drained !== undefined && nodes.every((node) => scopeOf(node) !== undefined)) {
    throw new QuorateError('INVALID_ARGUMENT', `no node would remain for the databases of ${drained.name}`, {
      hint: 'Add a machine, or end the drain of another one: quorate cluster undrain NAME',
    });
  }
  return Object.fromEntries(
    nodes.flatMap((node) => {
      const scope = scopeOf(node);
      return scope === undefined ? [] : [[node.nodeId, scope]];
    }),
  );
}

function checkScope(scope: string): 'copies' | 'primaries' | undefined {
  if (scope !== 'copies' && scope !== 'primaries' && scope !== '') {
    throw new QuorateError(
      'INVALID_ARGUMENT',
      `invalid scope of a drain: ${JSON.stringify(scope)}; use copies or primaries`,
    );
  }
  return scope || undefined;
}

function findNode(members: readonly GroupMember[], wanted: string): GroupMember {
  const node = members.find(({ nodeId, name }) => nodeId === wanted || name === wanted);
  if (node === undefined) {
    throw new QuorateError('MEMBER_NOT_FOUND', `the cluster has no node ${wanted}`, {
      hint: `Its nodes are: ${members.map(({ name }) => name).join(', ')}`,
    });
  }
  return node;
}

/** @throws QuorateError INVALID_ARGUMENT if the zones have too few nodes, because the copies outside them could then never leave */
function changedRule(systemGroup: GroupConfig, config: GroupConfig, request: wire.DatabasePlacement): GroupConfig {
  const before = config.placement;
  const copies = request.copies === undefined ? before?.copies : checkCopies(request.copies);
  const zoneNames = request.zones?.names ?? before?.zones ?? [];
  const zones = zoneNames.length === 0 ? undefined : [...new Set(zoneNames)];
  if (zones !== undefined) {
    checkZones(systemGroup, zones, copies ?? systemGroup.clusterPlacement?.copies ?? 1);
  }
  const pins = request.unpin ? { pinnedNodes: undefined, chosenPrimary: undefined } : {};
  return withRule(config, { copies, zones, ...pins });
}

function checkZones({ members }: GroupConfig, zones: readonly string[], copies: number): void {
  const nodes = members.filter(isPlacedMember);
  const count = nodes.filter(({ zone }) => zones.includes(zone)).length;
  if (zones.length > placementLimits.maxZones) {
    throw new QuorateError(
      'INVALID_ARGUMENT',
      `a database can be restricted to at most ${placementLimits.maxZones} zones`,
    );
  }
  if (count < copies) {
    const known = [...new Set(nodes.map(({ zone }) => zone).filter(Boolean))].join(', ') || 'none';
    throw new QuorateError('INVALID_ARGUMENT', `${zones.join(', ')} has ${count} nodes, too few for ${copies} copies`, {
      hint: `Add machines with --zone, or give this database fewer copies. Zones of the cluster: ${known}`,
    });
  }
}
