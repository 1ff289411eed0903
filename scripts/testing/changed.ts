/**
 * Finds the test files that a diff can affect, for `npm test -- --changed`. A file depends on what it imports, and on the files and
 * folders that its strings name. Where a path is computed, it depends on the whole folder that the path is in.
 */
import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';

/** Files that decide how every test runs. */
const affectsAll =
  /^(package(-lock)?\.json|tsconfig\.json|\.ci\/|scripts\/(test|program|bundle|run|toolchain)\.|scripts\/testing\/.*\.m?[tj]s$)/;

/** The launcher computes the path of the command line, whose server computes that of the dashboard. */
const launcher = 'bin/launcher.mjs';
const launched = ['src/cli/main.ts', 'dashboard/'];

const isCode = (name: string) => /\.([cm]?js|tsx?)$/.test(name) || name === 'bin/quorate';

function git(root: string, ...args: string[]): string[] {
  const output = execFileSync('git', args, { cwd: root, encoding: 'utf8', maxBuffer: 64 * 1024 * 1024 });
  return output.split(/[\0\n]/).filter((line) => line !== '');
}

/**
 * The files that differ between the working tree and the commit at which this branch has left `since`, including new and deleted ones.
 * @param since by default the upstream branch, or else the last commit
 */
export function findChangedFiles(root: string, since?: string): string[] {
  const [branch = ''] = git(root, 'rev-parse', '--symbolic-full-name', 'HEAD');
  const [upstream = 'HEAD'] = git(root, 'for-each-ref', '--format=%(upstream)', branch);
  const [base = ''] = git(root, 'merge-base', 'HEAD', since ?? upstream);
  return [
    ...git(root, 'diff', '-z', '--name-only', '--no-renames', base),
    ...git(root, 'ls-files', '-z', '--others', '--exclude-standard'),
  ];
}

/** Those of the test files that depend on one of the changed files, directly or through others. */
export function findAffected(root: string, tests: readonly string[], changed: readonly string[]): string[] {
  if (changed.some((name) => affectsAll.test(name))) {
    return [...tests];
  }
  const known = [...git(root, 'ls-files', '-z', '--cached', '--others', '--exclude-standard'), ...changed];
  const dependents = findDependents(root, new Set(known));
  const affected = new Set(changed);
  // A set also visits what is added during the loop.
  for (const name of affected) {
    for (const dependent of targetsOf(name).flatMap((target) => dependents.get(target) ?? [])) {
      affected.add(dependent);
    }
  }
  return tests.filter((name) => affected.has(name));
}

/** What another file must depend on to be affected by this one. */
function targetsOf(name: string): string[] {
  if (name.endsWith('.test.ts')) {
    return [];
  }
  // Tests that read the whole repository want the product and its docs. They import the helpers that they need.
  const isHelper = isCode(name) && (name.startsWith('test/') || name.includes('/testing/'));
  return [name, ...foldersOf(name).filter((folder) => !isHelper || folder !== './')];
}

/** The folders that contain a file, each with a final slash. The root is `./`. */
function foldersOf(name: string): string[] {
  const folder = path.posix.dirname(name);
  return folder === '.' ? ['./'] : [`${folder}/`, ...foldersOf(folder)];
}

/** For each file and folder, the files that depend on it directly. */
function findDependents(root: string, files: ReadonlySet<string>): Map<string, string[]> {
  const targets = new Set([...files, ...[...files].flatMap(foldersOf)]);
  const entries = readPackageEntries(root);
  const dependents = new Map<string, string[]>();
  for (const name of [...files].filter((one) => isCode(one) && existsSync(path.join(root, one)))) {
    const named = name === launcher ? launched : [];
    const paths = [...named, ...findPaths(name, readFileSync(path.join(root, name), 'utf8'), entries)];
    for (const target of new Set(paths.flatMap((one) => [one, `${one}/`]).filter((one) => targets.has(one)))) {
      dependents.set(target, [...(dependents.get(target) ?? []), name]);
    }
  }
  return dependents;
}

/** The sources of `quorate`, `quorate/client` and so on. */
function readPackageEntries(root: string): Map<string, string> {
  const manifest = JSON.parse(readFileSync(path.join(root, 'package.json'), 'utf8'));
  const exported = Object.entries<Record<string, string>>(manifest.exports);
  return new Map(exported.map(([key, to]) => [path.posix.join(manifest.name, key), to['quorate-source'] ?? '']));
}

/** Everything in a text that may be a path in the repository. */
function findPaths(name: string, text: string, entries: ReadonlyMap<string, string>): string[] {
  const code = text.replace(/^(import|export) type [^;]*;|^\s*(\/\/|\/?\*).*/gm, '');
  const all = (pattern: RegExp) => [...code.matchAll(pattern)].map((match) => match[1] ?? '');
  const beside = (relative: string) => path.posix.join(path.posix.dirname(name), relative);
  const relative = [
    ...all(/['"`](\.\.?\/[^'"`$?\s]*\w)['"`?]/g),
    ...all(/siblingModule\('([^']+)'/g).map((module) => `${module}.ts`),
    ...all(/new URL\('([^']*)',\s*import\.meta\.url/g),
    ...all(/(?:new URL|import)\(`([^`]*?)\$\{[^`]*`(?:,\s*import\.meta\.url|\))/g).map((start) =>
      path.posix.dirname(`${start}x`),
    ),
  ];
  // The product reads no files of the repository. In its strings, "quorate" and "docs/…" are parts of messages.
  if (name.startsWith('src/') && !/\.test\.ts$|\/testing\//.test(name)) {
    return relative.map(beside);
  }
  const isComputed = /import\.meta\.dirname|new URL\(\w[^,;]*,\s*import\.meta\.url/.test(code);
  return [
    ...relative.map(beside),
    ...all(/['"`](quorate(?:\/[\w/-]+)?)['"`]/g).map((entry) => path.posix.normalize(entries.get(entry) ?? entry)),
    // Tests run in the root.
    ...all(/['"`]([\w-]+[/.][\w./-]+)['"`]/g),
    ...(isComputed ? ['./'] : []),
  ];
}
