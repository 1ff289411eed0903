/** Converts and compares restrictions to zones, which groups, the settings of copies, and backups all store. Nothing here does I/O. */
import type { GroupConfig, PlacementRule } from '../../../cluster/interface.ts';
import type { ZoneRule } from '../../../database/interface.ts';
import { QuorateError } from '../../../errors/interface.ts';
import { withRule } from './placement-rules.ts';

/** Undefined if the database was never restricted. */
export function zoneRuleOf({ zones, copies, zonesChangedAtMs }: PlacementRule = {}): ZoneRule | undefined {
  return zones === undefined && zonesChangedAtMs === undefined
    ? undefined
    : { zones: zones ?? [], ...(copies !== undefined && { copies }), changedAtMs: zonesChangedAtMs ?? 0 };
}

/** The rule for a new database with the data of one that has this rule; undefined if it may be anywhere. */
export function restrictionOf(rule: ZoneRule | undefined): PlacementRule | undefined {
  return rule?.zones.length ? { zones: rule.zones, copies: rule.copies } : undefined;
}

/** Gives a changed rule a later time than the one before it, even if the clocks of the nodes differ. */
export function datedZoneChange(before: GroupConfig, after: GroupConfig, nowMs: number): GroupConfig {
  const zonesChangedAtMs = Math.max(Math.floor(nowMs), (before.placement?.zonesChangedAtMs ?? 0) + 1);
  return before.placement?.zones || after.placement?.zones ? withRule(after, { zonesChangedAtMs }) : after;
}

/** Whether a restriction allows no other zones than these. Undefined means none. */
export function isWithinZones(restriction: readonly string[] | undefined, zones: readonly string[]): boolean {
  return restriction?.every((zone) => zones.includes(zone)) === true;
}

/**
 * Checks that an existing database may get the data of another one: none of its copies is outside the zones, and none can move there.
 * @throws QuorateError INVALID_ARGUMENT
 */
export function requireGroupInZones(
  { database, members, placement }: GroupConfig,
  original: string,
  { zones, copies }: PlacementRule = {},
): void {
  if (zones === undefined) {
    return;
  }
  const restricted = `the data of ${original} is restricted to the zones ${zones.join(', ')}`;
  if (!isWithinZones(placement?.zones, zones)) {
    const flags = `--zones ${zones.join(',')}${copies === undefined ? '' : ` --copies ${copies}`}`;
    throw new QuorateError('INVALID_ARGUMENT', `${restricted}, and the database ${database} is not`, {
      hint: `Restrict it, and try again when its copies have moved: quorate database placement ${database} ${flags}`,
    });
  }
  const outside = members.filter(({ witness, zone }) => !witness && !zones.includes(zone)).map(({ name }) => name);
  if (outside.length > 0) {
    throw new QuorateError('INVALID_ARGUMENT', `${restricted}, and ${database} is still on ${outside.join(', ')}`, {
      hint: 'Try again when its copies have moved. To see what they wait for: quorate cluster placement',
    });
  }
}
