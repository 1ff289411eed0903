import { compare, describeMismatch, shrink } from './comparison.ts';
import type { Site } from './paths.ts';
import { randomProgram } from './random-program.ts';

/** Runs the program of a seed. Returns the report of a difference, with the shrunk program. */
export async function runSeed(site: Site, seed: number, fastPathsOff: string): Promise<string | undefined> {
  const command = `npm run random-paths -- --seed ${seed} --paths ${site.path} --off ${fastPathsOff || 'none'}`;
  const program = randomProgram(seed);
  const mismatch = await compare(site, program).catch((error: unknown) => {
    throw new Error(`Seed ${seed} has failed on the path ${site.path}. To repeat it: ${command}`, { cause: error });
  });
  if (mismatch === undefined) {
    return undefined;
  }
  const smallest = await shrink(site, program, mismatch).catch(() => mismatch);
  return `Seed ${seed} differs on the path ${site.path}. To repeat it: ${command}\n${describeMismatch(smallest)}`;
}
