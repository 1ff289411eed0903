/** A member of a hub is created on one node, but its name concerns all. */
import assert from 'node:assert/strict';
import { adminPassword } from '../server-process.ts';
import { testInEachSetup } from './setups.ts';

testInEachSetup('a join that is refused for its name leaves no member on the hub', [], async (_t, cluster) => {
  for (const name of ['shop', 'blog']) {
    await cluster.create(name, name);
    await cluster.untilEverywhere(name);
  }
  if (cluster.setup !== 'bucket') {
    await cluster.leave('three', 'blog');
    await cluster.run('three', 'database discard blog --yes');
  }
  const hubNode = await cluster.primaryOf('shop');
  const hub = cluster.server(hubNode);
  await cluster.run(hubNode, 'multi create shop');
  const joinAs = (name: string) =>
    cluster.attempt('three', `multi join ${name} --from 127.0.0.1:${hub.port}/shop --from-password`, adminPassword);
  const members = async () => (await hub.query('shop', 'SELECT name FROM quorate_members')).flat();

  assert.match((await joinAs('blog')).stderr, /DATABASE_EXISTS|GROUP_EXISTS/);
  assert.deepEqual(await members(), []);
  assert.equal(await cluster.read('one', 'blog'), 'blog');

  const { exitCode, stderr } = await joinAs('branch');
  assert.equal(exitCode, 0, stderr);
  assert.deepEqual(await members(), ['three']);
  assert.equal(await cluster.read('three', 'branch'), 'shop');
});
