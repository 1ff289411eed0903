/** Earlier versions of Quorate, from the history of this clone. */
import { execFileSync, spawnSync } from 'node:child_process';
import { mkdirSync, symlinkSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';

const root = fileURLToPath(new URL('../..', import.meta.url));

/** Versions whose programs, data and clusters keep working, the oldest first. */
export const releases = [
  'db6cda1fb7fb8d7f6ede3756bc5f937b55c85f86',
  '17e947ba567bf7aee294edf3dbdbc866f3087840',
  'e90763cae5e80070b02e5324fcc74f735c429ee9',
] as const;

export type Release = (typeof releases)[number];

const [oldest] = releases;

/** Why their tests are skipped, or false. */
export const releaseMissing: string | false =
  spawnSync('git', ['cat-file', '-e', `${oldest}^{commit}`], { cwd: root }).status === 0
    ? false
    : 'this clone lacks the history; get it with: git fetch --unshallow';

/** Unpacks the sources into a new folder, with the dependencies of this clone. Returns the command that runs them. */
export function unpackRelease(folder: string, commit: Release = oldest): readonly string[] {
  unpackFiles(folder, commit, ['bin', 'src', 'proto', 'package.json']);
  symlinkSync(path.join(root, 'node_modules'), path.join(folder, 'node_modules'));
  // Otherwise its threads would run the program that was built for the tests.
  return ['env', '-u', 'QUORATE_BUILT_PROGRAM', process.execPath, path.join(folder, 'bin', 'quorate')];
}

/** Copies files and folders of a released version into a new folder. */
export function unpackFiles(folder: string, commit: Release, names: readonly string[]): void {
  mkdirSync(folder);
  const archive = execFileSync('git', ['archive', commit, ...names], { cwd: root, maxBuffer: 64 * 1024 * 1024 });
  execFileSync('tar', ['-x', '-C', folder], { input: archive });
}
