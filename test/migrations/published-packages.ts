/** Packages from the registries, as their own clients fetch them: of one version, and verified by its hash. */
import { spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { existsSync, globSync, mkdirSync, readFileSync, renameSync, rmSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';

export interface PublishedPackage {
  readonly registry: 'npm' | 'pypi';
  readonly name: string;
  readonly version: string;
  /** Of the archive: `sha512-…` in base64, as npm shows it, or `sha256-…`. */
  readonly integrity: string;
  /** Of a wheel that is not for all of them, though what is read of it is: one file has one hash. */
  readonly platform?: string;
}

/** Where the packages are kept. */
export const cache = fileURLToPath(new URL('../../node_modules/.cache/quorate-migrations', import.meta.url));

const downloadTimeoutMs = 120_000;

/** The folder with the content of a package, which is downloaded once. @throws Error when it cannot be had, or has changed */
export function fetchPackage(wanted: PublishedPackage): string {
  const { name, version, integrity } = wanted;
  const folder = path.join(cache, `${name.replaceAll(/\W+/g, '-')}-${version}-${hashName(integrity)}`);
  if (!existsSync(folder)) {
    const part = `${folder}.${process.pid}`;
    mkdirSync(part, { recursive: true });
    try {
      extract(download(wanted, part), part);
      renameSync(part, folder);
    } finally {
      rmSync(part, { recursive: true, force: true });
    }
  }
  return folder;
}

/** Another hash is another folder, so that what was verified once stays so. */
function hashName(integrity: string): string {
  return createHash('sha256').update(integrity).digest('hex').slice(0, 8);
}

function download({ registry, name, version, integrity, platform = 'any' }: PublishedPackage, folder: string): string {
  if (registry === 'npm') {
    run('npm', 'pack', '--ignore-scripts', '--silent', '--pack-destination', folder, `${name}@${version}`);
  } else {
    const wheel = ['--no-deps', '--only-binary=:all:', '--platform', platform];
    const options = ['--quiet', '--disable-pip-version-check', ...wheel, '--dest', folder];
    run('python3', '-m', 'pip', 'download', ...options, `${name}==${version}`);
  }
  const [archive = ''] = globSync(path.join(folder, '*.{tgz,whl}'));
  const [algorithm = ''] = integrity.split('-');
  const found = `${algorithm}-${createHash(algorithm).update(readFileSync(archive)).digest('base64')}`;
  if (found !== integrity) {
    throw new Error(`${name} ${version} has the hash ${found}, expected ${integrity}`);
  }
  return archive;
}

function extract(archive: string, folder: string): void {
  if (archive.endsWith('.tgz')) {
    run('tar', '-xzf', archive, '-C', folder, '--strip-components=1');
  } else {
    run('python3', '-m', 'zipfile', '-e', archive, folder);
  }
  rmSync(archive);
}

function run(program: string, ...args: string[]): void {
  const { status, error, stderr } = spawnSync(program, args, { encoding: 'utf8', timeout: downloadTimeoutMs });
  if (status !== 0) {
    throw new Error(
      `This test replays the migrations of published applications, and needs their packages from the registry. ` +
        `"${program} ${args.join(' ')}" failed: ${error?.message ?? stderr}`,
      { cause: error },
    );
  }
}
