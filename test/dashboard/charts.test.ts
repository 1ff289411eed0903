import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { formGroup, GroupFixture } from '../failover/group-fixture.ts';
import { adminPassword, ServerFixture } from '../server-process.ts';
import { eventually } from '../until.ts';
import { assertAccessible, skip, TestBrowser } from './browser.ts';

const browser = new TestBrowser({ after });

test('the dashboard of a replica draws the writes of the cluster, with axes and the values of each node', {
  skip,
}, async (t) => {
  const fixture = new GroupFixture(t);
  const one = await fixture.start('one');
  const two = await fixture.start('two');
  await formGroup([one, two], 'systemdb');
  await one.execute('defaultdb', 'CREATE TABLE item (name TEXT)');
  const { page, faults } = await browser.open(t);
  await page.goto(two.httpUrl);
  await page.getByLabel('User').fill('admin');
  await page.getByLabel('Password').fill(adminPassword);
  await page.keyboard.press('Enter');
  const chart = page.getByRole('figure').filter({ hasText: 'Writes per second' });
  const plot = chart.getByRole('img', { name: /^Writes per second: now (?!0$)/ });
  // The first values are there after 10 seconds.
  await eventually(
    async () => {
      await one.execute('defaultdb', "INSERT INTO item VALUES ('x')");
      return await plot.count();
    },
    (count) => count === 1,
  );
  const labelsOf = async (axis: string) => (await chart.locator(`.axis.${axis} small`).allTextContents()).join(' ');
  assert.match(await labelsOf('values'), /^[\d,]+ [\d,.]+ 0$/);
  assert.match(await labelsOf('times'), /^(\d\d:\d\d:\d\d\s*){3}$/);
  await plot.hover();
  const readout = chart.getByRole('tooltip');
  await readout.getByText(/^one (?!0$)[\d.]+$/).waitFor();
  await readout.getByText(/^two 0$/).waitFor();
  await assertAccessible(page);
  assert.deepEqual(faults, []);
});

test('the statements that take the most time are those of users, not the queries of the dashboard', {
  skip,
}, async (t) => {
  const server = await new ServerFixture(t).start('one');
  await server.execute('defaultdb', 'CREATE TABLE item (name TEXT)', "INSERT INTO item VALUES ('Teapot')");
  const { page, faults } = await browser.logIn(t, server);
  await page.goto(`${server.httpUrl}/#/data/defaultdb/item`);
  await page.getByText('Teapot').waitFor();
  await page.getByRole('link', { name: 'Activity' }).click();
  const costs = page.getByRole('region', { name: 'Most expensive statements' });
  await costs.getByRole('row', { name: /CREATE TABLE item/ }).waitFor();
  assert.deepEqual((await costs.locator('code').allInnerTexts()).sort(), [
    'CREATE TABLE item (name TEXT)',
    'INSERT INTO item VALUES (?)',
  ]);
  await costs.getByLabel("Include the dashboard's own queries").check();
  await costs.getByRole('row', { name: /SELECT \/\* dashboard \*\/ count/ }).waitFor();
  await assertAccessible(page);
  assert.deepEqual(faults, []);
});
