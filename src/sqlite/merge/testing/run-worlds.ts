/** Runs randomized simulations ("worlds") of multi-primary replication, each with its own seed and temporary folder. */
import { existsSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { inspect } from 'node:util';

/** A temporary folder in memory where there is one, because simulations need no durable files. */
export const memoryFolder: string = existsSync('/dev/shm') ? '/dev/shm' : tmpdir();

interface World extends Disposable {
  /** Everything that was done, with details. */
  readonly trace: readonly (readonly unknown[])[];
  run(): void;
}

type WorldClass = new (seed: number, directory: string) => World;

/** Runs simulations with these seeds. An error has the seed and everything that was done. */
export function runWorlds(World: WorldClass, seeds: Iterable<number>): void {
  for (const seed of seeds) {
    const directory = mkdtempSync(path.join(memoryFolder, 'quorate-merge-'));
    try {
      using world = new World(seed, directory);
      runWorld(seed, world);
    } finally {
      rmSync(directory, { recursive: true, force: true });
    }
  }
}

function runWorld(seed: number, world: World): void {
  try {
    world.run();
  } catch (cause) {
    const trace = world.trace.map((line) => inspect(line, { breakLength: Number.POSITIVE_INFINITY, depth: 4 }));
    throw new Error(`QUORATE_SEED=${seed}: ${(cause as Error).stack}\n${trace.join('\n')}`, { cause });
  }
}
