import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { release } from '../../scripts/release.ts';

function clone(t: TestContext, heading = '1.2.3') {
  const root = mkdtempSync(path.join(os.tmpdir(), 'quorate-release-'));
  t.after(() => rmSync(root, { recursive: true }));
  const write = (file: string, text = '') => writeFileSync(path.join(root, file), text);
  write('package.json', '{"name":"quorate","version":"1.2.3"}');
  write('CHANGELOG.md', `# Changelog\n\n## ${heading}\n`);
  write('.gitignore', '*.tgz');
  write('quorate-1.2.3.tgz');
  for (const command of [
    'init',
    'add .',
    '-c user.name=test -c user.email=test@example.com commit --no-gpg-sign -m test',
  ]) {
    execFileSync('git', command.split(' '), { cwd: root, stdio: 'pipe' });
  }
  const commands: string[] = [];
  const run = (succeeds = (_command: string) => true) =>
    release(root, (args) => {
      commands.push(args.join(' '));
      return succeeds(args.join(' '));
    });
  return { write, commands, run };
}

test('a release runs the checks and the full suite, packs, and does nothing else', (t) => {
  const { run, commands } = clone(t);
  assert.match(run(), /^Built quorate-1\.2\.3\.tgz from commit [0-9a-f]{8}\./);
  assert.deepEqual(commands, ['run check', 'run test:full', 'pack']);
});

test('a failed suite builds no archive', (t) => {
  const { run, commands } = clone(t);
  assert.throws(() => run((command) => command !== 'run test:full'), /test:full failed/);
  assert.ok(!commands.includes('pack'));
});

test('a release refuses changes that are made before or during its checks', (t) => {
  const { run, write, commands } = clone(t);
  const change = () => {
    write('new.ts');
    return true;
  };
  assert.throws(() => run(change), /changed during npm run check/);
  assert.throws(() => run(), /uncommitted changes/);
  assert.deepEqual(commands, ['run check']);
});

test('a release needs its section in the changelog', (t) => {
  for (const heading of ['1.2.30', '1.2.3 (unreleased)']) {
    assert.throws(() => clone(t, heading).run(), /CHANGELOG\.md/);
  }
});
