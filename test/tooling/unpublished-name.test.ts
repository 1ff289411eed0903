import assert from 'node:assert/strict';
import { globSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { repository } from '../package-project.ts';

const download =
  /\b(?:npx|bunx|(?:npm|pnpm|yarn|bun) (?:i|install|add|exec|dlx))(?: (?!--no )[\w@/.=-]+)*? quorate(?![\w-])|npm:quorate\b/;

test('no suggested command downloads the npm name quorate, which anybody could register', () => {
  assert.match('npx quorate status', download);
  assert.match('npm install --global quorate', download);
  assert.doesNotMatch('npx --no quorate status', download);
  const files = globSync('{bin,dashboard,demo,deploy,examples,src}/**', {
    cwd: repository,
    withFileTypes: true,
    exclude: ({ name }) => name === 'node_modules',
  })
    .filter((entry) => entry.isFile())
    .map(({ parentPath, name }) => path.resolve(repository, parentPath, name));
  assert.ok(files.length > 100);
  assert.deepEqual(
    files.filter((file) => download.test(readFileSync(file, 'utf8'))),
    [],
  );
});
