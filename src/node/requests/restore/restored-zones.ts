/** Finds the zones to which the data of a backup is restricted, and keeps a restore inside them. */
import { type BackupReader, readZoneRule } from '../../../backup/interface.ts';
import type { PlacementRule } from '../../../cluster/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import { hexDatabaseId } from '../../basics/group-config/group-changes.ts';
import { restrictionOf, zoneRuleOf } from '../../basics/group-config/zone-rules.ts';
import type { Node } from '../../startup/lifecycle/node.ts';
import { checkExistingDatabase, readPlacedGroup } from '../administration/placed-lifecycle.ts';

/**
 * The rule of a database that is restored from a backup; undefined if it may be anywhere. A later database of the same name may have been
 * restored from this one and restricted afterwards, so its zones apply, too. If the two have none in common, those of the backup win.
 * @param candidates the backups of all databases that had this name, in all places
 * @throws QuorateError BACKUP_CORRUPT, BACKUP_UNAVAILABLE, COORDINATOR_UNAVAILABLE …
 */
export async function restoredRule(
  node: Node,
  backup: BackupReader,
  candidates: readonly BackupReader[],
): Promise<PlacementRule | undefined> {
  const live = await readPlacedGroup(node, backup.folder.database);
  const ruleOf = async (id: string) =>
    id === live?.databaseId
      ? restrictionOf(zoneRuleOf(live.placement))
      : await storedRule(candidates.filter((one) => hexDatabaseId(one) === id));
  const [newest = backup] = candidates
    .filter(({ serverId }) => serverId === backup.serverId)
    .sort((a, b) => b.newestMs - a.newestMs);
  const ids = new Set([hexDatabaseId(backup), live?.databaseId ?? hexDatabaseId(newest)]);
  const [own, later] = await Promise.all([...ids].map(ruleOf));
  const zones = own?.zones?.filter((zone) => later?.zones?.includes(zone)) ?? [];
  return zones.length > 0 ? { ...later, zones } : (own ?? later);
}

/** One place may have missed a change that another has. */
async function storedRule(places: readonly BackupReader[]): Promise<PlacementRule | undefined> {
  const rules = await Promise.all(places.map(({ folder }) => readZoneRule(folder)));
  return restrictionOf(rules.flatMap((rule) => rule ?? []).sort((a, b) => b.changedAtMs - a.changedAtMs)[0]);
}

interface RestrictedRestore {
  readonly original: string;
  readonly name: string;
  readonly rule: PlacementRule | undefined;
}

/**
 * Checks that a restore keeps its data in its zones. Returns a warning where that cannot be known, because a data folder or a server
 * without a coordinator has no zone.
 * @throws QuorateError INVALID_ARGUMENT
 */
export async function checkRestoreZones(node: Node, { original, name, rule }: RestrictedRestore): Promise<string[]> {
  const { groups, options } = node;
  if (rule?.zones === undefined) {
    return [];
  }
  const zones = rule.zones.join(', ');
  const restricted = `${original} is restricted to the zones ${zones}`;
  if (groups === undefined) {
    return [
      `${restricted}: make sure that this machine is in one of them. The restored database keeps the restriction`,
    ];
  }
  const otherwise =
    'To take the data elsewhere, restore it on a server without a coordinator, export it there, and import the file.';
  if (groups.policy.automaticMembership !== undefined) {
    throw new QuorateError('INVALID_ARGUMENT', `${restricted}, but all nodes that share a bucket get every database`, {
      hint: otherwise,
    });
  }
  if (!rule.zones.includes(options.cluster?.zone ?? '')) {
    throw new QuorateError('INVALID_ARGUMENT', `this node is not in the zones of the database ${name}`, {
      hint: `Send the request to a node in ${zones}. ${otherwise}`,
    });
  }
  await checkExistingDatabase(node, name, original, rule);
  return [];
}
