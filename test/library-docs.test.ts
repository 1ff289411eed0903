/** What README.md and the page about the library show, run as one program each. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { after, before, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { makeCommonJs, promisedBy } from './docs-page.ts';
import { patienceMs } from './until.ts';

const repository = fileURLToPath(new URL('..', import.meta.url));
const folder = mkdtempSync(path.join(os.tmpdir(), 'quorate-docs-'));
const page = snippetsOf('docs/library.md');

function snippetsOf(page: string): string {
  const text = readFileSync(path.join(repository, page), 'utf8');
  return [...text.matchAll(/^```ts\n(.*?)^```$/gms)].map(([, code]) => code).join('\n');
}

/** Runs a program in a new project of its own. */
function run(name: string, file: string, text: string): string {
  const cwd = path.join(folder, name);
  mkdirSync(cwd);
  makeCommonJs(cwd);
  writeFileSync(path.join(cwd, file), text);
  const options = { cwd, encoding: 'utf8', timeout: patienceMs } as const;
  return execFileSync(process.execPath, ['--conditions=quorate-source', file], options);
}

before(() => {
  mkdirSync(path.join(folder, 'node_modules', '@types'), { recursive: true });
  symlinkSync(repository, path.join(folder, 'node_modules', 'quorate'));
  symlinkSync(
    path.join(repository, 'node_modules', '@types', 'node'),
    path.join(folder, 'node_modules', '@types', 'node'),
  );
});
after(() => rmSync(folder, { recursive: true }));

test('the snippets of docs/library.md print what the page says', () => {
  const expected = [...page.matchAll(/ \/\/ → (.*)$/gm)].map(([, text]) => text);
  assert.deepEqual(run('library', 'program.mts', page).trimEnd().split('\n'), expected);
});

test('the example of the README runs in a CommonJS project, under the name that the README gives it', () => {
  const [, file = ''] = /run `node (\S+)`/.exec(readFileSync(path.join(repository, 'README.md'), 'utf8')) ?? [];
  const program = snippetsOf('README.md');
  assert.deepEqual([run('readme', file, program).trimEnd()], promisedBy(program));
});

test('the snippets are right in the eyes of the compiler', () => {
  const { compilerOptions } = JSON.parse(readFileSync(path.join(repository, 'tsconfig.json'), 'utf8'));
  writeFileSync(
    path.join(folder, 'tsconfig.json'),
    JSON.stringify({ compilerOptions, files: ['library/program.mts', 'readme/example.mts'] }),
  );
  execFileSync(path.join(repository, 'node_modules', '.bin', 'tsc'), ['-p', '.'], { cwd: folder, stdio: 'inherit' });
});
