import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { PlacementStatus } from '../../src/proto/interface.ts';
import { runHere } from '../command-in-process.ts';
import { shortLease } from '../failover/group-fixture.ts';
import { adminPassword } from '../server-process.ts';
import { eventually } from '../until.ts';
import { PlacedCluster } from './placed-cluster.ts';

test('the commands show and change placement, and status covers the databases of other nodes', async (t) => {
  const zones = { one: ['--zone', 'a'], two: ['--zone', 'b'], three: ['--zone', 'c'], four: ['--zone', 'd'] };
  const cluster = await PlacedCluster.start(t, zones, { copies: 3 }, shortLease);
  const client = await cluster.server('one').client();
  const { token } = await client.login('admin', adminPassword);
  const connection = ['--port', String(cluster.server('one').port), '--token', token];
  const attempt = (line: string) => runHere([...line.split(' '), ...connection]);
  const run = async (line: string) => {
    const { exitCode, stdout, stderr } = await attempt(line);
    assert.equal(exitCode, 0, stderr);
    return stdout;
  };
  const failureOf = async (line: string) => {
    const { exitCode, stderr } = await attempt(line);
    assert.notEqual(exitCode, 0);
    return stderr;
  };
  const statusUntil = (pattern: RegExp) =>
    eventually(
      () => run('status'),
      (text) => pattern.test(text),
    );
  assert.match(await failureOf('database create shop --zones a,,c'), /a name is missing/);
  assert.match(await failureOf('database create shop --copies 2 --zones a'), /too few for 2 copies/);
  await run('database create shop --zones a,b,c');
  assert.deepEqual(await cluster.holders('shop'), ['one', 'three', 'two']);
  await eventually(
    () => run('database placement shop'),
    (text) => text.includes('zones:   a, b, c\n'),
  );
  await cluster.untilStill();
  assert.match(
    await run('cluster placement'),
    /^1 database, by default on 3 nodes.*^four +d +up +0 +0 .*^one +a +up +1 /ms,
  );
  assert.match(await failureOf('cluster placement --copies 0'), /from 1 to 9, or all/);

  // The zones of the database leave no node for the copy of `one`.
  assert.match(
    await failureOf('cluster drain one'),
    /cannot drain one: 1 copies remain.*cannot place shop: no other node/s,
  );
  await run('cluster undrain one');
  await run('database placement shop --zones any');
  assert.match(
    await run('cluster drain one --dry-run'),
    /^shop +drain +four +one .*moves: 1 planned, [1-9].* KiB to copy/ms,
  );
  assert.ok((await cluster.status()).nodes.every(({ drain }) => drain === ''));

  const drained: PlacementStatus = JSON.parse(await run('cluster drain one --json'));
  const { copies, primaries, builtInPrimaries, outgoing } = drained.nodes.find(({ name }) => name === 'one') ?? {};
  assert.deepEqual([copies, primaries, builtInPrimaries, outgoing], [0, 0, 0, 0]);
  assert.deepEqual(await cluster.holders('shop'), ['four', 'three', 'two']);
  const status = await statusUntil(/writes work; one node may fail; nothing would be lost/);
  assert.match(status, /^one +a +up, drained +0 +0 /m);

  // Only the groups that `one` is not in lose their spare member.
  await run('database placement shop --copies 1 --zones d');
  await cluster.untilStill();
  assert.match(await statusUntil(/writes stop if four fails/), /quorate database placement shop --copies 3/);
  await cluster.stop('four', 'SIGKILL');
  await statusUntil(/writes fail on 1 of 2 databases/);
  const metrics = await eventually(
    () => cluster.server('one').metrics(),
    (text) => text.includes('quorate_placement_up{member="four"} 0'),
  );
  assert.match(metrics, /^quorate_placement_copies\{member="four"\} 1$/m);
});

test('cluster create refuses settings that a folder without a running server cannot store', async () => {
  const { exitCode, stderr } = await runHere(['cluster', 'create', '--copies', '3', '--prepare-only']);
  assert.notEqual(exitCode, 0);
  assert.match(stderr, /quorate cluster placement --copies N/);
});
