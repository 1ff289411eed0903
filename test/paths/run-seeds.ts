import { compare, describeMismatch, type Mismatch, shrink } from './comparison.ts';
import type { Site } from './paths.ts';
import { randomPragmaProgram } from './random-pragmas.ts';
import { randomProgram } from './random-program.ts';

/** Runs the program of a seed. Returns the report of a difference, with the shrunk program. */
export async function runSeed(site: Site, seed: number, fastPathsOff: string): Promise<string | undefined> {
  const command = `npm run random-paths -- --seed ${seed} --paths ${site.path} --off ${fastPathsOff || 'none'}`;
  const program = randomProgram(seed);
  const mismatch = await compare(site, program).catch((error: unknown) => {
    throw new Error(`Seed ${seed} has failed on the path ${site.path}. To repeat it: ${command}`, { cause: error });
  });
  const smallest =
    mismatch === undefined
      ? await comparePragmas(site, seed, fastPathsOff)
      : await shrink(site, program, mismatch).catch(() => mismatch);
  return (
    smallest && `Seed ${seed} differs on the path ${site.path}. To repeat it: ${command}\n${describeMismatch(smallest)}`
  );
}

/** Vacuums take long, and no fast path depends on a pragma. Such a program is not shrunk, because a part of it leaves its settings in the file. */
async function comparePragmas(site: Site, seed: number, fastPathsOff: string): Promise<Mismatch | undefined> {
  return fastPathsOff === '' && seed % 8 === 1 ? await compare(site, randomPragmaProgram(seed, site.path)) : undefined;
}
