import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { formGroup, GroupFixture } from '../failover/group-fixture.ts';
import { adminPassword } from '../server-process.ts';
import { assertAccessible, skip, TestBrowser } from './browser.ts';

const browser = new TestBrowser({ after });

test('a write that waits for an open transaction is found in the dashboard of another node, and freed', {
  skip,
}, async (t) => {
  const fixture = new GroupFixture(t);
  const one = await fixture.start('one');
  const two = await fixture.start('two');
  // Both have the same users then.
  await formGroup([one, two], 'systemdb');
  await one.execute('defaultdb', 'CREATE TABLE item (name TEXT)');
  const client = await one.client();
  const { token } = await client.users.createToken({ user: '', scope: [], ttlMs: 0 });
  const opened = await fetch(`${one.httpUrl}/defaultdb/v3/pipeline`, {
    method: 'POST',
    headers: { authorization: `Bearer ${token}` },
    body: JSON.stringify({
      requests: ['BEGIN IMMEDIATE', "INSERT INTO item VALUES ('x')"].map((sql) => ({ type: 'execute', stmt: { sql } })),
    }),
  });
  assert.equal(opened.status, 200);
  const waiting = one.execute('defaultdb', "INSERT INTO item VALUES ('y')");

  const { page, faults } = await browser.open(t);
  await page.goto(two.httpUrl);
  await page.getByLabel('User').fill('admin');
  await page.getByLabel('Password').fill(adminPassword);
  await page.keyboard.press('Enter');
  await page.getByRole('link', { name: 'Activity' }).click();
  await page.getByText('1 write to defaultdb waits for a transaction of admin').waitFor();
  await assertAccessible(page);
  const problem = page.getByRole('listitem').filter({ hasText: 'waits for a transaction' });
  await problem.getByRole('button', { name: 'Roll back …' }).click();
  await problem.getByRole('button', { name: 'Roll back', exact: true }).click();
  await page.getByText('Nobody is blocked.').waitFor();
  await waiting;
  assert.deepEqual(await one.query('defaultdb', 'SELECT name FROM item'), [['y']]);

  await page.getByRole('link', { name: 'What happened' }).click();
  await page.getByText('one started').waitFor();
  await page.getByText('two started').waitFor();
  await assertAccessible(page);

  await page.getByRole('link', { name: 'Overview' }).click();
  await page.getByRole('columnheader').getByRole('link', { name: 'one' }).click();
  await page.getByTitle('The node that serves this page').getByText('one').waitFor();
  assert.equal(page.url(), `${one.httpUrl}/`);
  assert.deepEqual(faults, []);
});
