/** The backups of a cluster belong to its databases, whichever node is asked. */
import assert from 'node:assert/strict';
import { eventually } from '../until.ts';
import { testInEachSetup } from './setups.ts';

testInEachSetup('backups', ['--backup-retention=3s'], async (t, cluster) => {
  const { backups } = await cluster.server('two').client();
  const backupsOf = async (name: string) =>
    (await backups.list({ target: '' })).backups.filter(({ database }) => database === name);
  for (const name of ['shop', 'tenant']) {
    await cluster.create(name, name);
    await cluster.untilEverywhere(name);
    await cluster.untilRead('two', name, name);
  }

  await t.test('any node waits for the uploads of the others', async () => {
    await cluster.run('two', 'backup status --wait --wait-timeout 1m');
    await cluster.run('one', 'restore tenant --as shop --yes');
    await cluster.untilRead('two', 'shop', 'tenant');
  });

  await t.test('that of a deleted database expires without the node that deleted it', async () => {
    await cluster.untilEverywhere('shop');
    await cluster.run('three', 'database delete tenant --yes');
    await cluster.server('three').stop();
    await eventually(
      () => backupsOf('tenant'),
      (found) => found.length === 0,
    );
  });

  await t.test('that of a replaced database stays until a user deletes it', async () => {
    await cluster.run('one', 'backup status shop --wait --wait-timeout 1m');
    const both = await backupsOf('shop');
    const current = both.find(({ unused }) => !unused)?.databaseId;
    const replaced = both.find(({ unused }) => unused)?.databaseId;
    const refusal = await cluster.attempt('two', `backup delete shop --yes --database-id ${current}`);
    assert.match(refusal.stderr, /current backup of shop/);
    await cluster.run('two', `backup delete shop --yes --database-id ${replaced}`);
    assert.deepEqual(
      (await backupsOf('shop')).map(({ databaseId }) => databaseId),
      [current],
    );
  });
});
