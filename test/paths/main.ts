/**
 * `npm run random-paths`: the same random programs on plain SQLite and on every path; README.md beside this file tells how.
 *
 * `--seeds N` runs so many programs, with the seeds from `--from` on; `--seed N` runs one. `--paths a,b` chooses paths, and `--off` the fast
 * paths that are switched off: `none`, `all` or a list; without it, each program runs with `none` and with `all`. Ctrl-C ends it early. Ends
 * with exit code 1 when a program finds a difference.
 */
import { parseArgs } from 'node:util';
import { useProgram } from '../../scripts/program.ts';
import { allPaths, type PathName } from './paths.ts';

/** The number of differences after which a path is left. More of them probably have the same cause. */
const maxDifferences = 3;

const { values } = parseArgs({
  options: {
    seeds: { type: 'string', default: '100' },
    from: { type: 'string', default: '1' },
    seed: { type: 'string' },
    paths: { type: 'string', default: allPaths.join() },
    off: { type: 'string' },
  },
});

function numberOf(name: 'seeds' | 'from' | 'seed'): number {
  const number = Number(values[name]);
  if (!Number.isSafeInteger(number) || number < 1) {
    throw new Error(`--${name} takes an integer of at least 1, not ${values[name]}`);
  }
  return number;
}

function pathOf(name: string): PathName {
  const path = allPaths.find((known) => known === name);
  if (path === undefined) {
    throw new Error(`--paths takes some of ${allPaths.join()}, not ${name}`);
  }
  return path;
}

const first = numberOf(values.seed === undefined ? 'from' : 'seed');
const count = values.seed === undefined ? numberOf('seeds') : 1;
const paths = values.paths.split(',').map(pathOf);

await useProgram();
// These modules read the path of the built program when they are loaded.
const { runSeed } = await import('./run-seeds.ts');
const { Sites } = await import('./sites.ts');

// Exiting removes folders and ends servers, which a signal alone would not.
for (const signal of ['SIGINT', 'SIGTERM']) {
  process.once(signal, () => process.exit());
}

async function runPath(sites: InstanceType<typeof Sites>, path: PathName): Promise<void> {
  const startMs = performance.now();
  const site = await sites.site(path);
  let programs = 0;
  let differences = 0;
  for (; programs < count && differences < maxDifferences; programs++) {
    const report = await runSeed(site, first + programs, sites.fastPathsOff);
    if (report !== undefined) {
      differences += 1;
      process.exitCode = 1;
      console.log(`${report}\n`);
    }
    // Synchronous paths would never let a signal through.
    await new Promise(setImmediate);
  }
  const seconds = ((performance.now() - startMs) / 1000).toFixed(1);
  console.log(
    `${path}, fast paths off: ${sites.fastPathsOff || 'none'}: ${programs} programs, ${differences} differences, ${seconds} s`,
  );
}

for (const off of values.off === undefined ? ['none', 'all'] : [values.off]) {
  await using sites = new Sites(off === 'none' ? '' : off);
  for (const path of paths) {
    await runPath(sites, path);
  }
}
