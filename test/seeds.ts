/**
 * The seeds of all random tests. They are the same in each run of the gate, so that a failure belongs to the change that caused it. The
 * full suite sets `QUORATE_SEED` to a new number. Tests that search for a planted defect, or repeat a known case, keep their own seeds.
 */
const chosenSeed = process.env['QUORATE_SEED'] || undefined;

/** Whether the tests have their default seeds. Only those are known to reach every case that a test wants to cover. */
export const hasDefaultSeeds = chosenSeed === undefined;

/** The seed with which each random test begins. */
export const firstSeed = Number(chosenSeed ?? 1);

/** Returns `count` consecutive seeds. @param first where the default seeds begin */
export function seedRange(count: number, first = 1): number[] {
  return Array.from({ length: count }, (_, index) => (hasDefaultSeeds ? first : firstSeed) + index);
}
