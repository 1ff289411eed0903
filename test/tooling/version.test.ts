import assert from 'node:assert/strict';
import { test } from 'node:test';
import { commitOf } from '../../scripts/commit.ts';
import { version } from '../../src/node/interface.ts';
import { runHere } from '../command-in-process.ts';
import { loggedIn } from '../command-line.ts';
import { repository } from '../package-project.ts';
import { adminPassword, ServerFixture } from '../server-process.ts';

const skip = commitOf(repository) === undefined && 'this is not a Git clone';

test('--version and status show the commit of the build, and the version field stays plain', { skip }, async (t) => {
  const fixture = new ServerFixture(t);
  const server = await fixture.start('one');
  const { run } = await loggedIn(fixture.root, server.port, adminPassword);
  const status = JSON.parse((await run(['status', '--json'])).stdout);
  assert.equal(status.version, version);
  assert.match(status.commit, /^[0-9a-f]{8,}(-dirty)?$/);
  assert.match((await run(['status'])).stdout, new RegExp(`^node .*, commit ${status.commit}\n`));
  assert.equal((await run(['--version'])).stdout, `${version} (commit ${status.commit})\n`);
});

test('an unknown commit is omitted', async () => {
  assert.equal((await runHere(['--version'])).stdout, `${version}\n`);
  assert.equal(commitOf(import.meta.dirname), undefined);
});
