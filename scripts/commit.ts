import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import path from 'node:path';

/** The abbreviated commit of a clone, with `-dirty` if files are changed or untracked; undefined if it is unknown. */
export function commitOf(root: string): string | undefined {
  // Otherwise Git would answer for a project that contains a copy of the sources.
  if (!existsSync(path.join(root, '.git'))) {
    return undefined;
  }
  const git = (...args: string[]) =>
    spawnSync('git', ['--no-optional-locks', ...args], { cwd: root, encoding: 'utf8' });
  const head = git('rev-parse', '--short=8', 'HEAD');
  const changes = git('status', '--porcelain', '--untracked-files=normal');
  if (head.status !== 0 || changes.status !== 0) {
    return undefined;
  }
  return `${head.stdout.trim()}${changes.stdout === '' ? '' : '-dirty'}`;
}
