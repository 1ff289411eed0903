/** A new node takes the place of a dead one, and attempts to join that fail. */
import assert from 'node:assert/strict';
import { existsSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { isDeepStrictEqual } from 'node:util';
import { exitCodeOf } from '../../src/errors/interface.ts';
import type { Group, GroupMember } from '../../src/proto/interface.ts';
import { follow, type ServerProcess } from '../server-process.ts';
import { eventually } from '../until.ts';
import {
  attempt,
  command,
  createItems,
  database,
  formGroup,
  GroupFixture,
  untilEqual,
  untilGroup,
} from './group-fixture.ts';

const ids = ({ members }: Group) => members.map(({ nodeId }) => nodeId);

const isWhole = ({ members }: Group, servers: readonly ServerProcess[]) =>
  members.length === servers.length &&
  servers.every(({ ready }) => members.some(({ nodeId, learner }) => nodeId === ready.nodeId && !learner));

test('a new node takes the place of a dead one of its name in all groups by one command', async (t) => {
  const fixture = new GroupFixture(t);
  const [one, two, three] = await Promise.all([fixture.start('one'), fixture.start('two'), fixture.start('three')]);
  const names = [database, 'orders', 'defaultdb', 'systemdb'];
  await Promise.all([database, 'orders'].map((name) => createItems(one, name)));
  await command(one, 'group', 'create', '--all');
  await command(two, 'group', 'join', '--all');
  await command(three, 'group', 'join', '--all', '--priority=-7');
  const untilWhole = (servers: readonly ServerProcess[]) =>
    Promise.all(names.map((name) => untilGroup(one, (group) => isWhole(group, servers), name)));
  await untilWhole([one, two, three]);

  const impostor = await fixture.start('impostor', '--node-name=three');
  const alive = await attempt(impostor, 'group', 'join', database, '--replace');
  assert.equal(alive.exitCode, exitCodeOf('WRONG_ROLE'), alive.stderr);
  assert.match(alive.stderr, /member three is still running/);
  await assertNothingLeft(impostor, one, [one, two, three]);

  await three.stop('SIGKILL');
  rmSync(three.directory, { recursive: true });
  const again = await fixture.start('three');
  const refused = await attempt(again, 'group', 'join', '--all');
  assert.equal(refused.exitCode, exitCodeOf('INVALID_ARGUMENT'), refused.stderr);
  assert.match(refused.stderr, /already has a member named three.*--replace/s);
  await assertNothingLeft(again, one, [one, two, three]);

  await command(again, 'group', 'join', '--all', '--replace');
  const groups = await untilWhole([one, two, again]);
  assert.deepEqual(
    groups.map(({ members }) => members.map(({ name, priority }) => `${name} ${priority}`)),
    names.map(() => ['one 0', 'two 0', 'three -7']),
  );
  const { storage } = await one.database(database);
  assert.ok(!storage?.holds.some(({ replicaId }) => replicaId.startsWith(three.ready.nodeId)));
  // Its acknowledgements count now: with it there is a majority.
  await two.stop('SIGKILL');
  await one.execute('orders', "INSERT INTO items VALUES (1, 'kept by two')");
  await eventually(
    () => command(again, 'query', 'orders', 'SELECT name FROM items'),
    (rows) => rows.includes('kept by two'),
  );
});

test('a join that fails leaves nothing, and succeeds when its reason is gone', async (t) => {
  const fixture = new GroupFixture(t);
  const one = await fixture.start('one');
  await createItems(one);
  await formGroup([one]);
  const join = ['group', 'join', database];

  const coordinator = ['--coordinator=local', `--coordinator-dir=${path.join(fixture.root, 'coordinator')}`];
  const stranger = await new GroupFixture(t, coordinator).start('stranger');
  const unknown = await attempt(stranger, ...join);
  assert.equal(unknown.exitCode, exitCodeOf('UNAUTHENTICATED'), unknown.stderr);
  await assertNothingLeft(stranger, one, [one]);
  await stranger.stop();

  const usersOfOne = [...follow(one), '--replication-include=systemdb'];
  let two = await fixture.start('two', ...usersOfOne);
  await createItems(two);
  const taken = await attempt(two, ...join);
  assert.equal(taken.exitCode, exitCodeOf('WRONG_DATABASE'), taken.stderr);
  assert.equal((await two.database(database)).role, 'primary');
  await command(two, 'database', 'delete', database, '--yes');
  await assertNothingLeft(two, one, [one]);

  // The replica cannot be made although the group has the member already.
  const obstacle = path.join(two.directory, 'databases', database);
  writeFileSync(obstacle, '');
  const unmade = await attempt(two, ...join);
  assert.equal(unmade.exitCode, exitCodeOf('IO_ERROR'), unmade.stderr);
  rmSync(obstacle, { force: true });
  await assertNothingLeft(two, one, [one]);

  await two.stop();
  two = await fixture.start('two', ...usersOfOne, '--min-free-bytes=1000000GiB');
  const full = await attempt(two, ...join);
  assert.equal(full.exitCode, exitCodeOf('DISK_FULL'), full.stderr);
  await assertNothingLeft(two, one, [one]);

  await two.stop();
  two = await fixture.start('two', ...usersOfOne);
  await one.stop('SIGKILL');
  const unreachable = await attempt(two, ...join);
  assert.equal(unreachable.exitCode, exitCodeOf('UNAVAILABLE'), unreachable.stderr);
  const back = await fixture.start('one');
  await assertNothingLeft(two, back, [one]);

  // The node is back on another port, which others know only when it has published it in the group.
  await untilGroup(back, ({ leader, members }) => leader === back.ready.nodeId && members[0]?.port === back.port);
  await command(two, ...join);
  await untilGroup(back, (group) => isWhole(group, [one, two]));
  await untilEqual([back, two]);
});

test('a node that is killed while it joins goes on when it is back, and so does the command', async (t) => {
  const fixture = new GroupFixture(t);
  const [one, two] = await Promise.all([fixture.start('one'), fixture.start('two')]);
  const names = Array.from({ length: 5 }, (_, index) => `shop-${index}`);
  for (const name of names) {
    await createItems(one, name);
    await formGroup([one], name);
  }
  const client = await one.client();
  const joining = attempt(two, 'group', 'join', '--all');
  await untilGroup(one, ({ members }) => members.length === 2, names[1]);
  await two.stop('SIGKILL');
  await joining;

  // Killed as soon as the group had it: the last group is changed as the primary does it then.
  const [own] = (await client.groups.list(names[0])).flatMap(({ members }) =>
    members.filter(({ nodeId }) => nodeId === two.ready.nodeId),
  );
  const member: GroupMember = { ...(own as GroupMember), learner: true };
  await fixture.change(one, { database: 'shop-4', member, remove: '', clearMaxLag: false, leaseMs: 0 });

  const again = await fixture.start('two');
  await untilGroup(one, (group) => isWhole(group, [one, again]), 'shop-4');
  await command(again, 'group', 'join', '--all');
  for (const name of names) {
    await untilGroup(one, (group) => isWhole(group, [one, again]), name);
    await untilEqual([one, again], name);
  }
});

/** Checks that a node has nothing of the database of a group, and that the group has the members that it had. */
async function assertNothingLeft(
  node: ServerProcess,
  member: ServerProcess,
  members: readonly ServerProcess[],
): Promise<void> {
  const { databases } = await (await node.client()).status();
  assert.deepEqual(databases.map((status) => status.database).sort(), ['defaultdb', 'systemdb']);
  assert.ok(!existsSync(path.join(node.directory, 'databases', database)));
  // The member learns of a change of its group from the coordinator.
  const wanted = members.map(({ ready }) => ready.nodeId);
  await untilGroup(member, (group) => isDeepStrictEqual(ids(group), wanted));
  await member.until(database, ({ storage, replicas }) => {
    const known = [...(storage?.holds ?? []), ...replicas];
    return !known.some(({ replicaId }) => replicaId.startsWith(node.ready.nodeId));
  });
}
