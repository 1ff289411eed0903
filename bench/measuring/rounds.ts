import process from 'node:process';
import { microsecondsEach, processorSeconds } from '../nodes/process-memory.ts';
import { median } from './median.ts';
import type { Report } from './report.ts';

/** One of those that are compared. */
export interface Contestant {
  readonly name: string;
  /** Runs once and returns what was reached, in `unit`s. */
  measure(seconds: number): Promise<number>;
}

export interface RoundOptions {
  readonly rounds: number;
  /** How long each contestant runs in each round. */
  readonly seconds: number;
  readonly unit: string;
  readonly report: Report;
  /** How long each contestant runs before the first round, so that code is compiled and files are in memory. Default 1; see `settlingSeconds`. */
  readonly warmUpSeconds?: number;
}

/** What each contestant reached, by name, one value for each round. */
export type Results = ReadonlyMap<string, readonly number[]>;

/**
 * Runs all contestants one after the other, round after round. What disturbs the machine for a while then disturbs all
 * of them, and the ratio of two values of one round is worth more than the ratio of two means.
 */
export async function runRounds(contestants: readonly Contestant[], options: RoundOptions): Promise<Results> {
  const { seconds, unit, report, warmUpSeconds = 1 } = options;
  const results = new Map<string, number[]>(contestants.map(({ name }) => [name, []]));
  const processorTimes = new Map<string, number[]>(contestants.map(({ name }) => [name, []]));
  for (const contestant of contestants) {
    await contestant.measure(settlingSeconds(warmUpSeconds, seconds));
  }
  for (let round = 1; round <= options.rounds; round += 1) {
    for (const { name, measure } of contestants) {
      // Only one contestant works at a time, so all that is used belongs to it.
      const before = processorSeconds(process.pid);
      const rate = await measure(seconds);
      results.get(name)?.push(rate);
      processorTimes.get(name)?.push(microsecondsEach(before, rate * seconds));
    }
    report.print(`round ${round}: ${describeRound(results, round - 1, unit)}`);
  }
  for (const [name, values] of results) {
    const used = processorTimes.get(name) ?? [];
    const cost = `${formatNumber(median(used))} µs of processor time each`;
    report.print(`${name}: median ${formatNumber(median(values))} ${unit}, ${cost}`);
    report.processorTime(name, used);
  }
  return results;
}

/** How long to warm up or wait before a measurement. A very short one only shows that the benchmark works, so it waits less. */
export function settlingSeconds(wanted: number, measuredSeconds: number): number {
  return Math.min(wanted, 5 * measuredSeconds);
}

function describeRound(results: Results, index: number, unit: string): string {
  return [...results]
    .map(([name, values]) => `${name} ${formatNumber(values[index] ?? Number.NaN)} ${unit}`)
    .join(', ');
}

/** Three significant digits or whole numbers, with separators: for people. */
export function formatNumber(value: number): string {
  return value.toLocaleString('en', { maximumFractionDigits: Math.abs(value) < 100 ? 2 : 0 });
}

/** The values of a contestant. */
export function valuesOf(results: Results, name: string): readonly number[] {
  const values = results.get(name);
  if (values === undefined) {
    throw new Error(`no contestant is called ${name}`);
  }
  return values;
}
