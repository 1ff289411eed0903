import { defaultWrites, type SimulationResult } from './simulation.ts';
import type { TestbedResult } from './testbed.ts';

/**
 * What a person needs to see why a seed failed, with the command that runs it again.
 * @param subject such as `seed 3 of groups`
 * @param options those of `npm run simulate` that choose this run
 */
export function describeFailedSeed(
  subject: string,
  options: string,
  { defects, traceTail, counts }: TestbedResult & { readonly counts: { readonly events: number } },
): string {
  return [
    `${subject} failed after ${counts.events} events:`,
    ...defects.map((defect) => `  ${defect}`),
    'the end of its trace:',
    ...traceTail.map((line) => `  ${line}`),
    `run it again, with all of its trace: npm run simulate -- ${options} --trace`,
  ].join('\n');
}

export function describeFailure(result: SimulationResult): string {
  const { seed, writes } = result;
  const option = writes === defaultWrites ? '' : ` --writes ${writes}`;
  return describeFailedSeed(`seed ${seed}`, `--seed ${seed}${option}`, result);
}
