import assert from 'node:assert/strict';
import path from 'node:path';
import { after, test } from 'node:test';
import type { Locator } from 'playwright-core';
import { ServerFixture } from '../server-process.ts';
import { assertAccessible, skip, TestBrowser } from './browser.ts';

const browser = new TestBrowser({ after });

const contentSql = 'SELECT (SELECT group_concat(name ORDER BY id) FROM customer), (SELECT count(*) FROM orders)';

test('an UPDATE is undone from a backup, and a deleted row comes back with its children', { skip }, async (t) => {
  const fixture = new ServerFixture(t);
  const server = await fixture.start('one', `--backup-to=file://${path.join(fixture.root, 'backups')}`);
  await server.execute(
    'defaultdb',
    'CREATE TABLE customer (id INTEGER PRIMARY KEY, name TEXT)',
    'CREATE TABLE orders (id INTEGER PRIMARY KEY, customer INTEGER REFERENCES customer ON DELETE CASCADE)',
    "INSERT INTO customer VALUES (1, 'Ada'), (2, 'Grace'), (3, 'Edsger')",
    'INSERT INTO orders VALUES (1, 2), (2, 2)',
  );
  // A first snapshot that is taken after the mistake cannot undo it.
  await server.until('defaultdb', ({ backups }) => backups[0]?.restorable !== undefined);
  await server.execute('defaultdb', "UPDATE customer SET name = 'oops'");
  const later = await server.execute('defaultdb', "UPDATE customer SET name = 'Ada L.' WHERE id = 1");
  // The log cannot undo a change of the schema.
  await server.execute('defaultdb', 'CREATE TABLE later (x)');

  const { page, faults } = await browser.logIn(t, server);
  await page.getByRole('link', { name: 'Restore' }).click();
  const mistake = page.getByRole('listitem').filter({ hasText: 'customer 3 rows changed' });
  await mistake.getByRole('button', { name: 'Show rows' }).click();
  await page.getByRole('row', { name: 'customer id 2 name Grace name oops' }).waitFor();
  await assertAccessible(page);
  await mistake.getByRole('link', { name: 'Undo …' }).click();
  await page.getByText(`changed again by transaction ${later}`).waitFor();
  await assertAccessible(page);
  await page.getByRole('button', { name: 'Undo …' }).click();
  await page.getByText('2 rows of customer get old values.').waitFor();
  await page.getByRole('button', { name: 'Undo', exact: true }).click();
  await page.getByText('1 row skipped because of later changes').waitFor();
  assert.deepEqual(await server.query('defaultdb', contentSql), [['Ada L.,Grace,Edsger', 2n]]);

  await server.execute('defaultdb', 'DELETE FROM customer WHERE id > 1');
  await page.getByRole('link', { name: 'Restore' }).click();
  await page.getByLabel('Only deletions').check();
  await page.getByText('rows changed').waitFor({ state: 'detached' });
  await page
    .getByRole('listitem')
    .filter({ hasText: 'customer 2 rows deleted' })
    .getByRole('link', { name: 'Compare' })
    .click();
  await page.getByRole('checkbox', { name: 'Choose id 2' }).check();
  await page.getByRole('button', { name: 'Restore …' }).click();
  await page.getByText('1 row of customer is restored; 2 rows of orders are restored.').waitFor();
  await page.getByRole('button', { name: 'Restore', exact: true }).click();
  await page.getByText('Done, in transaction').waitFor();
  assert.deepEqual(await server.query('defaultdb', contentSql), [['Ada L.,Grace', 2n]]);
  assert.deepEqual(faults, []);
});

test('the button that undoes a transaction of many rows, and its result, are in the window', { skip }, async (t) => {
  const server = await new ServerFixture(t).start('one');
  await server.execute(
    'defaultdb',
    'CREATE TABLE item (id INTEGER PRIMARY KEY, name TEXT)',
    "WITH RECURSIVE n (id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM n LIMIT 200) INSERT INTO item SELECT id, 'x' FROM n",
  );
  const mistake = await server.execute('defaultdb', "UPDATE item SET name = 'oops'");
  const viewport = { width: 390, height: 700 };
  const { page, faults } = await browser.logIn(t, server, { viewport });
  const assertInWindow = async (part: Locator) => {
    const box = await part.boundingBox();
    assert.ok(box !== null && box.y >= 0 && box.y + box.height <= viewport.height, JSON.stringify(box));
  };
  await page.goto(`${server.httpUrl}/#/restore/defaultdb/undo/${mistake}`);
  await assertInWindow(page.getByRole('button', { name: 'Undo …' }));
  await page.getByRole('checkbox', { name: 'Choose id 40' }).check();
  await page.getByRole('button', { name: 'Undo …' }).click();
  await assertInWindow(page.getByText('1 row of item gets old values.'));
  await page.getByRole('button', { name: 'Undo', exact: true }).click();
  await assertInWindow(page.getByText('Done, in transaction'));
  assert.deepEqual(faults, []);
});
