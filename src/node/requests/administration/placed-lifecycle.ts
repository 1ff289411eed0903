/** The steps that creating and deleting a database need when not every node of the cluster has it. */
import type { GroupConfig, PlacementRule } from '../../../cluster/interface.ts';
import { asQuorateError, QuorateError } from '../../../errors/interface.ts';
import type { CreateDatabaseRequest } from '../../../proto/interface.ts';
import { isWithinZones, requireGroupInZones, restrictionOf, zoneRuleOf } from '../../basics/group-config/zone-rules.ts';
import { systemDatabaseName } from '../../basics/settings/database-names.ts';
import { checkDatabaseName } from '../../basics/settings/follow-settings.ts';
import type { Identity } from '../../clients/auth/authenticator.ts';
import type { Node } from '../../startup/lifecycle/node.ts';
import { completeCopies, nodesOf } from '../../topology/placement/remote-databases.ts';

/** Milliseconds for which the copy of a template may lag behind its primary. */
const templateWaitMs = 10_000;

/** Milliseconds between two attempts to reach the primary of `systemdb`. */
const retryMs = 50;

/** Whether a request creates a replica, which belongs to the node that was asked and gets no group. */
export function createsReplica({ role, replication }: CreateDatabaseRequest): boolean {
  return role === 'replica' || replication?.enabled === true;
}

/**
 * The checked rule of a request to create a database; undefined if it has none. The copy of a template gets the `inheritedRule`,
 * or some of its zones.
 * @throws QuorateError INVALID_ARGUMENT, PERMISSION_DENIED, NOT_IN_GROUP …
 */
export async function requestedRule(
  node: Node,
  request: CreateDatabaseRequest,
  identity: Pick<Identity, 'isSysadmin'>,
): Promise<PlacementRule | undefined> {
  const { placement: own, template } = request;
  const inherits = template !== undefined && node.groups?.placement?.cluster.systemGroup && !createsReplica(request);
  const inherited = inherits ? await inheritedRule(node, template) : undefined;
  const copies = own?.copies ?? inherited?.copies;
  const zones = [...(own?.zones?.names ?? inherited?.zones ?? [])];
  if (!copies && zones.length === 0 && inherited === undefined) {
    return undefined;
  }
  checkDatabaseName(request.database);
  if (createsReplica(request)) {
    throw new QuorateError(
      'INVALID_ARGUMENT',
      'a replica stays on the node that creates it, so it has no copies or zones',
      {
        hint: 'Omit them, or the replication options.',
      },
    );
  }
  if (!identity.isSysadmin) {
    await requireEnabledPlacement(node);
  }
  if (template !== undefined) {
    await requireTemplateInZones(node, template, zones, inherited?.zones);
  }
  return await node.requirePlacement().commands.prepareRule({ database: '', copies, zones: { names: zones } });
}

/**
 * The rule of a database that gets the data of another one, as a restore or the copy of a template does: it must not leave the zones of
 * the original. Undefined if that has none.
 * @throws QuorateError COORDINATOR_UNAVAILABLE
 */
export async function inheritedRule(node: Node, original: string): Promise<PlacementRule | undefined> {
  const config = await readPlacedGroup(node, original);
  return restrictionOf(config ? zoneRuleOf(config.placement) : node.databases.find(original)?.settings?.zoneRule);
}

/** Undefined without placement, or without a group. The map may lack a restriction that was just set through another node. */
export async function readPlacedGroup({ groups }: Node, name: string): Promise<GroupConfig | undefined> {
  const config = groups?.placement?.isEnabled ? (await groups.storeOf(name).read()).config : undefined;
  return config?.deleted ? undefined : config;
}

/**
 * Checks that a database of this node may get data of another one, which has this rule.
 * @throws QuorateError INVALID_ARGUMENT, COORDINATOR_UNAVAILABLE
 */
export async function checkExistingDatabase(
  { groups, databases }: Node,
  name: string,
  original: string,
  rule: PlacementRule | undefined,
): Promise<void> {
  const state = rule && databases.isInGroup(name) ? await groups?.storeOf(name).read() : undefined;
  if (state?.config !== undefined) {
    requireGroupInZones(state.config, original, rule);
  }
}

/** Does nothing on a server without a coordinator, which has no zone. @throws QuorateError INVALID_ARGUMENT */
export function requireNodeInZones({ groups, options }: Node, name: string, rule: PlacementRule | undefined): void {
  if (groups !== undefined && rule?.zones?.includes(options.cluster?.zone ?? '') === false) {
    throw new QuorateError('INVALID_ARGUMENT', `this node is not in the zones of the database ${name}`, {
      hint: `Send the request to a node in ${rule.zones.join(', ')}.`,
    });
  }
}

/** The first rule turns placement on for all databases, which the administrator of one must not decide. */
async function requireEnabledPlacement(node: Node): Promise<void> {
  const placement = node.requirePlacement();
  if (!placement.isEnabled) {
    await node.requireGroups().storeOf(systemDatabaseName).read();
  }
  if (placement.cluster.systemGroup !== undefined && !placement.isEnabled) {
    throw new QuorateError(
      'PERMISSION_DENIED',
      'this cluster does not spread its databases yet, and only a super-admin can start that',
      {
        hint: 'Omit the copies and zones, or ask a super-admin to run: quorate cluster placement --copies N',
      },
    );
  }
}

/** A template is copied on a node that has it, and that node is the first member of the new database. @param allowed the template's zones */
async function requireTemplateInZones(
  node: Node,
  template: string,
  zones: readonly string[],
  allowed: readonly string[] | undefined,
): Promise<void> {
  const placement = node.requirePlacement();
  await placement.locate(template);
  const group = placement.cluster.groupOf(template);
  if (group !== undefined && zones.length > 0 && !completeCopies(group).some(({ zone }) => zones.includes(zone))) {
    throw new QuorateError('INVALID_ARGUMENT', `the template ${template} has no copy in ${zones.join(', ')}`, {
      hint: 'Export it, and import the file on a node there: quorate database import NAME FILE --zones ZONES',
    });
  }
  if (allowed !== undefined && (zones.length === 0 || !isWithinZones(zones, allowed))) {
    throw new QuorateError(
      'INVALID_ARGUMENT',
      `the template ${template} is restricted to the zones ${allowed.join(', ')}`,
      {
        hint: `Omit the zones, or name only some of these. To allow more: quorate database placement ${template} --zones ZONES`,
      },
    );
  }
}

/**
 * Checks that this node may store a new database, before it stores any of it.
 * @throws QuorateError DATABASE_EXISTS if other nodes have the name; INVALID_ARGUMENT if this node is outside the zones of the rule
 */
export async function checkNewDatabase(node: Node, name: string, rule: PlacementRule | undefined): Promise<void> {
  const { groups, databases } = node;
  if (groups === undefined || !(groups.placement?.isEnabled || groups.policy.automaticMembership !== undefined)) {
    return;
  }
  databases.checkNewName(name);
  const { config, leader } = await groups.storeOf(name).read();
  if (config !== undefined && !config.deleted) {
    const { names } = nodesOf({ config, primary: leader?.nodeId });
    throw new QuorateError('DATABASE_EXISTS', `database ${name} already exists, on ${names.join(', ')}`, {
      hint: 'Use another name. To import into an empty database, send the file to one of these nodes.',
    });
  }
  requireNodeInZones(node, name, rule);
}

/**
 * Waits until the copy of a template has what its primary has committed. The cluster has chosen this node, so the user cannot know that it
 * lags.
 * @throws QuorateError WAIT_TIMEOUT, UNAVAILABLE …
 */
export async function awaitCurrentTemplate({ groups, databases, upstreams }: Node, template: string): Promise<void> {
  if (!groups?.placement?.isEnabled || !databases.isInGroup(template)) {
    return;
  }
  await databases.get(template).use(async (copy) => {
    await groups.wakeAndAwaitPrimary(template);
    if (copy.settings.role !== 'primary') {
      const { databases: statuses } = await upstreams.use(copy, (client, name) => client.status(name));
      await copy.waitFor(statuses[0]?.commitTxId ?? 0, templateWaitMs);
    }
  });
}

/**
 * Deletes a database whose nodes are all away, and may be lost for good. They delete their copies if they return.
 * @returns their names; undefined if this node is a member, or one runs
 */
export async function deleteUnreachableDatabase(
  { groups, identity }: Node,
  name: string,
): Promise<string[] | undefined> {
  const members = groups?.placement?.isEnabled ? groups.placement.cluster.groupOf(name)?.config.members : undefined;
  const isAway = ({ nodeId }: { readonly nodeId: string }) =>
    nodeId !== identity.nodeId && groups?.isAlive(nodeId) !== true;
  if (!members?.every(isAway)) {
    return undefined;
  }
  await groups?.storeOf(name).amendConfig((config) => ({ ...config, deleted: true }));
  return members.map((member) => member.name);
}

/**
 * Ends the grants and scopes on a deleted database. Only the primary of `systemdb` can, and it does so by itself only if it had a copy.
 * @throws QuorateError UNAVAILABLE if there is no such primary for as long as a write waits for one
 */
export async function forgetGrantsInCluster(node: Node, name: string): Promise<void> {
  const { databases, groups, runtime, options, security } = node;
  const untilMs = runtime.clock.monotonicMs() + options.limits.groupWriteWaitMs;
  if (groups === undefined || !databases.isInGroup(systemDatabaseName)) {
    return await security.forgetDatabase(name);
  }
  for (;;) {
    const primary = groups.find(systemDatabaseName)?.primary;
    try {
      return await (primary === undefined || primary.isSelf
        ? forgetGrantsAsPrimary(node, name)
        : groups.peers.forgetDatabase(primary.member, name));
    } catch (cause) {
      const { code } = asQuorateError(cause);
      // A primary that lacks this request lacks placement too, so it had a copy.
      if (code === 'NOT_IMPLEMENTED') {
        return;
      }
      if (code === 'INTERNAL' || runtime.clock.monotonicMs() > untilMs) {
        throw new QuorateError('UNAVAILABLE', `${name} was deleted, but the grants and tokens for it are still valid`, {
          hint: 'Before the name is used again, find them with "quorate user list" and "quorate token list", and revoke them.',
          cause,
        });
      }
    }
    await runtime.timers.sleep(retryMs);
  }
}

/** The other end of `forgetGrantsInCluster`. @throws QuorateError READ_ONLY_REPLICA … unless this node is the primary of `systemdb` */
export function forgetGrantsAsPrimary({ security }: Node, name: string): Promise<void> {
  return security.users.forgetDatabase(name);
}
