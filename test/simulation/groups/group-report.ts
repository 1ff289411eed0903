import { describeFailedSeed } from '../failure-report.ts';
import type { GroupResult } from './group-simulation.ts';

export function describeGroupFailure(result: GroupResult): string {
  return describeFailedSeed(`seed ${result.seed} of groups`, `--groups --seed ${result.seed}`, result);
}

export function summarizeGroup({ seed, counts, defects, traceDigest }: GroupResult): string {
  return [
    `seed ${seed}: ${defects.length === 0 ? 'well' : 'FAILED'}`,
    `${counts.simulatedMs} ms in ${counts.events} events`,
    `${counts.transactions} transactions in ${counts.terms} terms`,
    `${counts.calls} calls, of which ${counts.answered} were answered and ${counts.unknown} are in doubt`,
    `${counts.switchovers} switchovers, ${counts.changes} changes of groups, ${counts.closings} closings, ${counts.keptTerms} reopenings in the same term, ${counts.saved} changes saved`,
    `trace ${traceDigest.slice(0, 16)}`,
  ].join(', ');
}
