import { describeFailedSeed } from '../failure-report.ts';
import type { PlacementResult } from './placement-simulation.ts';

export function describePlacementFailure(result: PlacementResult): string {
  return describeFailedSeed(`seed ${result.seed} of placement`, `--placement --seed ${result.seed}`, result);
}

/** One line about a seed. */
export function summarizePlacement({ seed, scenario, kills, counts, defects, traceDigest }: PlacementResult): string {
  return [
    `seed ${seed} (${scenario}): ${defects.length === 0 ? 'well' : 'FAILED'}`,
    `${counts.simulatedMs} ms in ${counts.events} events`,
    `${counts.answered} calls answered`,
    `${counts.moves} moves`,
    `${kills.length} kills${kills.length === 0 ? '' : ` at "${kills[0]}"`}`,
    `${counts.deleted} copies deleted and ${counts.kept} kept`,
    `trace ${traceDigest.slice(0, 16)}`,
  ].join(', ');
}
