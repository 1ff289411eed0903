/** Links between pages, and the names of source files in those for developers. */
import assert from 'node:assert/strict';
import { existsSync, globSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { githubAnchor } from '../site/github-anchor.ts';

const repository = fileURLToPath(new URL('..', import.meta.url));
const pages = globSync(['*.md', 'docs/**/*.md', 'bench/*.md', 'src/**/*.md'], { cwd: repository });

/** The text without its code, in which nothing is a heading or a link. */
function proseOf(page: string): string {
  return readFileSync(path.join(repository, page), 'utf8').replaceAll(/^ *```.*?^ *```$/gms, '');
}

/** The anchors that GitHub gives to the headings of a page. */
function anchorsOf(page: string): string[] {
  return [...proseOf(page).matchAll(/^#+ (.*)$/gm)].map(([, heading = '']) =>
    githubAnchor(heading.replaceAll(/\[([^\]]*)\]\([^)]*\)/g, '$1')),
  );
}

/** What is wrong with a link; undefined when it leads somewhere. */
function faultOf(page: string, link: string): string | undefined {
  const [file = '', anchor] = link.split('#');
  const target = file === '' ? page : path.join(path.dirname(page), file);
  if (!existsSync(path.join(repository, target))) {
    return `${page}: ${link}: no such file`;
  }
  const isFound = anchor === undefined || anchorsOf(target).includes(anchor);
  return isFound ? undefined : `${page}: ${link}: no such heading`;
}

test('every link of a page leads to a file that exists, and to a heading that it has', () => {
  const faults = pages.flatMap((page) =>
    [...proseOf(page).matchAll(/\]\((?!\w+:)([^)\s]+)\)/g)].flatMap(([, link = '']) => faultOf(page, link) ?? []),
  );
  assert.deepEqual(faults, []);
});

test('docs/README.md lists every page of docs/', () => {
  const index = proseOf('docs/README.md');
  const missing = pages.filter((page) => path.dirname(page) === 'docs' && !index.includes(`(${path.basename(page)})`));
  assert.deepEqual(missing, ['docs/README.md']);
});

test('every source file that a page for developers names exists', () => {
  const sources = globSync(['src/**/*.ts', 'test/**/*.ts', 'scripts/*.ts'], { cwd: repository });
  const faults = pages
    .filter((page) => page === 'ARCHITECTURE.md' || page === 'bench/DECISIONS.md' || page.startsWith('src/'))
    .flatMap((page) =>
      [...proseOf(page).matchAll(/`([\w*/.-]+\.ts)`/g)]
        .map(([, name = '']) => name)
        .filter((name) => !sources.some((source) => path.matchesGlob(source, `{${name},**/${name}}`)))
        .map((name) => `${page}: ${name}`),
    );
  assert.deepEqual(faults, []);
});
