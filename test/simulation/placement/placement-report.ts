import type { PlacementResult } from './placement-simulation.ts';

/** What a person needs to see why a seed failed, with the command that runs it again. */
export function describePlacementFailure({ seed, defects, traceTail, counts }: PlacementResult): string {
  return [
    `seed ${seed} of placement failed after ${counts.events} events:`,
    ...defects.map((defect) => `  ${defect}`),
    'the end of its trace:',
    ...traceTail.map((line) => `  ${line}`),
    `run it again, with all of its trace: npm run simulate -- --placement --seed ${seed} --trace`,
  ].join('\n');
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
