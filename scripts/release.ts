/** Checks the current commit and builds its archive: `npm run release`. It publishes, tags and pushes nothing. */
import { spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { commitOf } from './commit.ts';

/** Arguments of npm. `npm pack` builds first. */
const steps = [['run', 'check'], ['run', 'test:full'], ['pack']];

class ReleaseError extends Error {}

/** Returns a description of the archive. @param runNpm returns whether the command has succeeded */
export function release(root: string, runNpm: (args: readonly string[]) => boolean): string {
  const read = (file: string) => readFileSync(path.join(root, file));
  const { name, version } = JSON.parse(read('package.json').toString()) as { name: string; version: string };
  const commit = cleanCommit(root);
  requireChangelogEntry(read('CHANGELOG.md').toString(), version);
  for (const args of steps) {
    if (!runNpm(args)) {
      throw new ReleaseError(`npm ${args.join(' ')} failed.`);
    }
    // The archive must contain what was tested.
    if (commitOf(root) !== commit) {
      throw new ReleaseError(`The working tree changed during npm ${args.join(' ')}.`);
    }
  }
  const archive = `${name}-${version}.tgz`;
  const checksum = createHash('sha256').update(read(archive)).digest('hex');
  return `Built ${archive} from commit ${commit}. Nothing was published.\nSHA-256: ${checksum}`;
}

function cleanCommit(root: string): string {
  const commit = commitOf(root);
  if (commit === undefined) {
    throw new ReleaseError('The commit is unknown. Run this in a Git clone.');
  }
  if (commit.endsWith('-dirty')) {
    throw new ReleaseError('The working tree has uncommitted changes. See: git status');
  }
  return commit;
}

function requireChangelogEntry(changelog: string, version: string): void {
  const [, newest, remark = ''] = /^## (\S+)(.*)/m.exec(changelog) ?? [];
  if (newest !== version || /unreleased/i.test(remark)) {
    throw new ReleaseError(`The first section of CHANGELOG.md must be "## ${version}", without "unreleased".`);
  }
}

if (import.meta.main) {
  const root = path.dirname(import.meta.dirname);
  try {
    console.log(release(root, (args) => spawnSync('npm', args, { cwd: root, stdio: 'inherit' }).status === 0));
  } catch (error) {
    if (!(error instanceof ReleaseError)) {
      throw error;
    }
    console.error(`Release stopped. ${error.message}`);
    process.exitCode = 1;
  }
}
