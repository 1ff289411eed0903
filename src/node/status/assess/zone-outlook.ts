/** Which zones may fail as a whole, while etcd keeps its majority and all databases, including `systemdb`, accept writes. */
import type { Finding, Group } from '../../../proto/interface.ts';
import type { Verdict } from '../../topology/peers/group-forecast.ts';
import { type OutlookScope, ungroupedDatabasesByNode, unknownGroupsHint } from './availability-outlook.ts';
import { finding } from './findings.ts';
import type { GroupWithForecast } from './group-advice.ts';
import { namesText } from './status-words.ts';

/** What happens when all nodes of a zone fail. */
export interface ZoneFailure {
  readonly zone: string;
  readonly writesContinue: Verdict;
}

/** The names of the nodes in each zone, sorted by zone. Empty unless there are several zones. */
export function nodesByZone(groups: readonly Group[]): ReadonlyMap<string, readonly string[]> {
  const members = groups.flatMap((group) => group.members.filter(({ zone }) => zone));
  const zones = [...Map.groupBy(members, ({ zone }) => zone)].sort(([a], [b]) => (a < b ? -1 : 1));
  return new Map(zones.length < 2 ? [] : zones.map(([zone, all]) => [zone, [...new Set(all.map(({ name }) => name))]]));
}

/** A verdict for each zone. @param groups with that of `systemdb`, which the scope leaves out */
export function zoneFailuresOf(scope: OutlookScope, groups: readonly GroupWithForecast[]): ZoneFailure[] {
  const forecasts = [...new Set(groups.map(({ forecast }) => forecast))];
  const ungrouped = ungroupedDatabasesByNode(scope);
  const knowsAll = unknownGroupsHint(scope) === undefined;
  return [...nodesByZone(groups)].map(([zone, nodes]) => {
    const verdicts = forecasts.map(({ writesWithoutZone }) => writesWithoutZone.get(zone));
    if (verdicts.includes('no') || nodes.some((node) => ungrouped.has(node))) {
      return { zone, writesContinue: 'no' };
    }
    return { zone, writesContinue: knowsAll && verdicts.every((verdict) => verdict === 'yes') ? 'yes' : 'unknown' };
  });
}

/** No finding without zones. A zone that must not fail is only a note, because a database may be restricted to it on purpose. */
export function zoneOutlook(failures: readonly ZoneFailure[]): Finding[] {
  const zonesWith = (verdict: Verdict) =>
    failures.filter(({ writesContinue }) => writesContinue === verdict).map(({ zone }) => zone);
  const needed = zonesWith('no');
  if (needed.length > 0) {
    const text =
      needed.length === failures.length ? 'no zone may fail' : `writes stop if zone ${namesText(needed, 'or')} fails`;
    const hint =
      'A zone may fail if most machines, most voters of etcd and most copies of each database run in other zones.';
    return [finding('note', text, hint)];
  }
  if (zonesWith('unknown').length > 0) {
    return [finding('note', 'it is unknown whether a zone may fail')];
  }
  return failures.length === 0 ? [] : [finding('fine', 'one zone may fail')];
}
