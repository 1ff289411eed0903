/** A publication may exist on one node only, but its name and its source concern all. */
import assert from 'node:assert/strict';
import { testInEachSetup } from './setups.ts';

testInEachSetup('publications', [], async (t, cluster) => {
  const errorOf = async (line: string) => (await cluster.attempt('one', line)).stderr;
  for (const name of ['shop', 'blog']) {
    await cluster.create(name, 'published');
    await cluster.untilEverywhere(name);
    await cluster.untilRead('three', name, 'published');
    await cluster.run('three', `publication create ${name} all --table t`);
  }

  await t.test('another node waits for the backup of a publication', async () => {
    await cluster.untilEverywhere(cluster.setup === 'bucket' ? 'shop-all' : 'shop');
    assert.match(await cluster.run('one', 'backup status --wait --wait-timeout 1m'), /shop-all/);
  });

  await t.test('no way of making a database takes the name of a publication', async () => {
    for (const line of [
      'database create shop-all',
      'database create shop-all --from-template blog',
      'restore blog --as shop-all',
    ]) {
      assert.match(await errorOf(line), /already exists|confirmation needs/, line);
    }
    assert.equal(await cluster.read('three', 'shop-all'), 'published');
  });

  await t.test('a publication cannot take the name of a database', async () => {
    await cluster.create('shop-eu', 'ordinary');
    await cluster.untilEverywhere('shop-eu');
    if (cluster.setup !== 'bucket') {
      await cluster.leave('three', 'shop-eu');
      await cluster.run('three', 'database discard shop-eu --yes');
    }
    assert.match((await cluster.attempt('three', 'publication create shop eu --table t')).stderr, /DATABASE_EXISTS/);
  });

  await t.test('another node deletes a source only after its publication', async () => {
    assert.match(await errorOf('database delete shop --yes'), /takes its rows from shop|is a publication of shop/);
    await cluster.run('three', 'database delete shop-all --yes');
    await cluster.untilRead('one', 'shop-all', 'DATABASE_NOT_FOUND');
    await cluster.run('one', 'database delete shop --yes');
    await cluster.run('one', 'database create shop-all');
  });

  await t.test('the name and the source stay while the node of the publication is away', async () => {
    await cluster.server('three').stop();
    assert.match(await errorOf('database delete blog --yes'), /takes its rows from blog|is a publication of blog/);
    assert.match(await errorOf('database create blog-all'), /already exists/);
  });
});
