import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { test } from 'node:test';
import { findAffected, findChangedFiles } from '../../scripts/testing/changed.ts';
import { findTestFiles, root } from '../../scripts/testing/suites.ts';

const unrelated = 'src/log/record.test.ts';

const reaches: readonly (readonly [why: string, changed: string, test: string])[] = [
  ['imports it through others', 'src/log/record.ts', 'src/database/database.test.ts'],
  ['starts it as a process', 'src/database/readers/reader-watchdog.ts', 'src/database/readers/reader-pool.test.ts'],
  ['starts the program', 'src/cli/status/status-command.ts', 'test/acks.test.ts'],
  ['reads it by a computed path', 'docs/backups.md', 'test/backup/docs.test.ts'],
  ['reads its folder', 'test/clients/go/go.mod', 'test/clients/go.test.ts'],
];

for (const [why, changed, wanted] of reaches) {
  test(`a change of a file selects a test that ${why}`, () => {
    const candidates = changed.startsWith('src/log') ? [wanted] : [wanted, unrelated];
    assert.deepEqual(findAffected(root, candidates, [changed]), [wanted]);
  });
}

test('a change of a test selects only that test, and one of the packages selects all', () => {
  const all = findTestFiles();
  assert.deepEqual(findAffected(root, all, [unrelated]), [unrelated]);
  assert.deepEqual(findAffected(root, all, ['package-lock.json']), all);
});

test('changes are the commits of a branch and the working tree, with new, renamed and deleted files', (t) => {
  const folder = mkdtempSync(path.join(os.tmpdir(), 'quorate-changed-'));
  t.after(() => rmSync(folder, { recursive: true }));
  const identity = ['-c', 'user.name=test', '-c', 'user.email=test@localhost', '-c', 'commit.gpgsign=false'];
  const git = (...args: string[]) => execFileSync('git', [...identity, ...args], { cwd: folder, stdio: 'pipe' });
  const write = (name: string, text = name) => writeFileSync(path.join(folder, name), text);
  git('init', '--initial-branch=main');
  for (const name of ['kept', 'edited', 'old name']) {
    write(name);
  }
  git('add', '.');
  git('commit', '-m', 'first');
  git('switch', '--create', 'work');
  git('mv', 'old name', 'new name');
  git('commit', '-m', 'second');
  write('edited', 'other text');
  write('untracked');
  assert.deepEqual(findChangedFiles(folder), ['edited', 'untracked']);
  const sinceMain = ['edited', 'new name', 'old name', 'untracked'];
  assert.deepEqual(findChangedFiles(folder, 'main'), sinceMain);
  git('branch', '--set-upstream-to=main');
  assert.deepEqual(findChangedFiles(folder), sinceMain);
});
