import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PlacedCluster } from '../placement/placed-cluster.ts';
import { assertAccessible, skip, TestBrowser } from './browser.ts';

test('a node without a copy shows what each machine has, and the rows of the database', { skip }, async (t) => {
  const cluster = await PlacedCluster.start(t, { one: ['--zone=a'], two: ['--zone=b'] }, { copies: 1 });
  const one = cluster.server('one');
  await (await one.client()).createDatabase({ database: 'shop', role: '' });
  await one.execute('shop', 'CREATE TABLE notes (text)', "INSERT INTO notes VALUES ('kept elsewhere')");
  await cluster.change({ database: { database: 'shop', zones: { names: ['b'] } } });
  await cluster.untilStill();

  const { page, faults } = await new TestBrowser(t).logIn(t, one);
  const placement = page.getByRole('region', { name: 'Placement' });
  await placement.getByRole('row', { name: /^one a up 0 0 / }).waitFor();
  await placement.getByRole('row', { name: /^two b up 1 1 / }).waitFor();
  await assertAccessible(page);
  await page.getByRole('link', { name: 'shop', exact: true }).first().click();
  await page.getByText('On two', { exact: true }).waitFor();
  await page.getByText('The cluster has moved the primary.').waitFor();
  await page.getByRole('link', { name: 'notes' }).click();
  await page.getByText('kept elsewhere').waitFor();
  assert.deepEqual(faults, []);
});
