/** A publication exists on one node, but its name and its source concern all. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runHere } from '../command-in-process.ts';
import { adminPassword } from '../server-process.ts';
import { eventually } from '../until.ts';
import { PlacedCluster } from './placed-cluster.ts';

test('publications in a cluster', async (t) => {
  const cluster = await PlacedCluster.start(t, { one: ['--zone=a'], two: [] }, { copies: 2 });
  const { token } = await (await cluster.server('one').client()).login('admin', adminPassword);
  const errorOf = async (node: string, line: string) =>
    (await runHere([...line.split(' '), `--port=${cluster.server(node).port}`, `--token=${token}`])).stderr;
  for (const name of ['shop', 'blog']) {
    assert.equal(await errorOf('one', `database create ${name}`), '');
    await eventually(
      () => cluster.group(name),
      ({ members }) => members.every(({ learner }) => !learner),
    );
    const txId = await cluster.server('one').execute(name, 'CREATE TABLE t (id INTEGER PRIMARY KEY)');
    await cluster.server('two').query(name, 'SELECT * FROM t', txId);
    assert.equal(await errorOf('two', `publication create ${name} all --table t`), '');
  }

  await t.test('a publication cannot take the name of a database on other nodes', async () => {
    assert.equal(await errorOf('one', 'database create shop-eu --copies 1 --zones a'), '');
    assert.match(await errorOf('two', 'publication create shop eu --table t'), /DATABASE_EXISTS/);
  });

  await t.test('a database cannot take the name of a publication on another node', async () => {
    assert.match(await errorOf('one', 'database create shop-all --copies 1 --zones a'), /already exists, on two/);
  });

  await t.test('another node deletes a source only after its publication', async () => {
    assert.match(await errorOf('one', 'database delete shop --yes'), /on two takes its rows from shop/);
    assert.equal(await errorOf('two', 'database delete shop-all --yes'), '');
    assert.equal(await errorOf('one', 'database delete shop --yes'), '');
    assert.equal(await errorOf('one', 'database create shop-all --copies 1 --zones a'), '');
  });

  await t.test('a source stays while the node of its publication is away', async () => {
    await cluster.stop('two', 'SIGTERM');
    assert.match(await errorOf('one', 'database delete blog --yes'), /takes its rows from blog.*Start two/s);
    assert.match(await errorOf('one', 'database create blog-all --copies 1 --zones a'), /already exists, on two/);
  });
});
