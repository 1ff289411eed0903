/** Earlier versions of Quorate, from the history of this clone. */
import { execFileSync, spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, symlinkSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { builtOnce } from '../built-once.ts';
import { hasDefaultSeeds } from '../seeds.ts';

const root = fileURLToPath(new URL('../..', import.meta.url));

/** Version 0.3.0. */
export const latestRelease = '142cb2dce96484a9712d4ed475c6a33f1aa13b23';

/** Versions whose programs, data and clusters keep working, the oldest first. */
export const releases = [
  'db6cda1fb7fb8d7f6ede3756bc5f937b55c85f86',
  '17e947ba567bf7aee294edf3dbdbc866f3087840',
  'e90763cae5e80070b02e5324fcc74f735c429ee9',
  '6bb5e4a3f83671fc9651036763794ee5b7d7a984',
  latestRelease,
] as const;

/** The releases for files of the gate, which has no time to build one more. The full suite, which sets the seed, gets all. */
export const affordableReleases = releases.filter((release) => release !== latestRelease || !hasDefaultSeeds);

export type Release = (typeof releases)[number];

const [oldest] = releases;

/** Why their tests are skipped, or false. */
export const releaseMissing: string | false =
  spawnSync('git', ['cat-file', '-e', `${oldest}^{commit}`], { cwd: root }).status === 0
    ? false
    : 'this clone lacks the history; get it with: git fetch --unshallow';

/**
 * Makes a new folder a link to the sources of a released version, which tests must not change. Returns the command that runs its build,
 * with the dependencies of this clone.
 */
export function unpackRelease(folder: string, commit: string = oldest): readonly string[] {
  const built = builtOnce(commit, (into) => buildRelease(into, commit));
  symlinkSync(path.join(built, 'sources'), folder);
  // Otherwise its threads would run the program that was built for the tests.
  return ['env', '-u', 'QUORATE_BUILT_PROGRAM', process.execPath, path.join(built, 'program', 'bin', 'quorate')];
}

/** Builds a version as its package was built: from its sources, each process and thread takes seconds to start. */
function buildRelease(folder: string, commit: string): void {
  const sources = path.join(folder, 'sources');
  const program = path.join(folder, 'program');
  unpackFiles(sources, commit, ['.']);
  unpackFiles(program, commit, ['bin', 'proto', 'package.json']);
  for (const place of [sources, program]) {
    symlinkSync(path.join(root, 'node_modules'), path.join(place, 'node_modules'));
  }
  const dist = path.join(program, 'dist');
  if (existsSync(path.join(sources, 'scripts', 'bundle.ts'))) {
    execFileSync(process.execPath, ['scripts/bundle.ts', dist], { cwd: sources });
  } else {
    const compiler = path.join(root, 'node_modules', '.bin', 'tsc');
    const flags = ['--noCheck', '--declaration', 'false', '--outDir', dist];
    execFileSync(compiler, ['-p', 'tsconfig.build.json', ...flags], { cwd: sources });
  }
}

/** Copies files and folders of a released version into a new folder. */
export function unpackFiles(folder: string, commit: string, names: readonly string[]): void {
  mkdirSync(folder);
  const archive = execFileSync('git', ['archive', commit, ...names], { cwd: root, maxBuffer: 64 * 1024 * 1024 });
  execFileSync('tar', ['-x', '-C', folder], { input: archive });
}
