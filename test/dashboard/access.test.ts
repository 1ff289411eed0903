import assert from 'node:assert/strict';
import { after, describe, test } from 'node:test';
import { follow, ServerFixture, streams } from '../server-process.ts';
import { assertAccessible, skip, TestBrowser } from './browser.ts';

describe('the dashboard', { skip }, () => {
  const browser = new TestBrowser({ after });

  test('warns of permissions for databases that do not exist, and tells logins and tokens apart', async (t) => {
    const server = await new ServerFixture(t).start('one');
    const { users } = await server.client();
    const { page, faults } = await browser.logIn(t, server, { userAgent: 'Mozilla/5.0 (Macintosh) Firefox/140.0' });
    await page.getByRole('link', { name: 'Access' }).click();

    await page.getByRole('button', { name: 'New user' }).click();
    await page.getByLabel('Name').fill('ada');
    await page.getByLabel('Password').fill('long enough');
    await page.getByLabel('Database').fill('shpo');
    await page.getByRole('button', { name: 'Create', exact: true }).click();
    await page.getByText('This server has no database shpo').waitFor();
    await assertAccessible(page);
    await page.getByLabel('Database').fill('defaultdb');
    await page.keyboard.press('Enter');

    await page.getByRole('button', { name: 'Allow more' }).click();
    await page.getByLabel('Database').fill('later');
    await page.getByRole('button', { name: 'Allow', exact: true }).click();
    await page.getByRole('button', { name: 'Allow anyway' }).click();
    await page.getByRole('button', { name: 'read later (no such database)' }).waitFor();
    await page.getByRole('button', { name: 'read defaultdb ×' }).waitFor();

    await page.getByRole('button', { name: 'New token' }).click();
    const form = page.getByRole('form', { name: 'New token' });
    await form.getByLabel('Name').fill('nightly <report>');
    await form.getByLabel('User').selectOption('ada');
    await form.getByLabel('Database').fill('later');
    await form.getByRole('button', { name: 'Create token' }).click();
    await form.getByRole('button', { name: 'Create token anyway' }).click();
    await page.getByRole('button', { name: 'Hide token' }).click();

    await page.getByRole('row', { name: /^nightly <report> \w{8} ada read later .* not seen/ }).waitFor();
    await page.getByRole('row', { name: /^login link this page .* Firefox on macOS, 127\.0\.0\.1/ }).waitFor();
    await page.getByRole('row', { name: /^password login .* gRPC, 127\.0\.0\.1/ }).waitFor();
    await assertAccessible(page);
    assert.deepEqual(faults, []);

    for (const name of ['x'.repeat(101), 'two\nlines']) {
      await assert.rejects(users.createToken({ user: '', scope: [], ttlMs: 0, name }), { code: 'INVALID_ARGUMENT' });
    }
  });

  test('says which screens lack a replica of the whole server, without claiming that it has other users', async (t) => {
    const fixture = new ServerFixture(t);
    const one = await fixture.start('one');
    const two = await fixture.start('two', '--node-name=two', ...follow(one));
    await two.client();
    await two.until('systemdb', streams);
    const { page, faults } = await browser.logIn(t, one);
    for (const [screen, heading] of [
      ['Overview', 'The last hour'],
      ['Activity', 'Nobody is blocked.'],
      ['What happened', 'What happened'],
      ['Access', 'Logins and tokens'],
    ] as const) {
      await page.getByRole('link', { name: screen }).click();
      await page.getByRole('heading', { name: heading }).waitFor();
      await page.getByText('Not included: two.').waitFor();
      assert.equal(await page.getByText('of their own').count(), 0);
    }
    assert.deepEqual(faults, []);

    const { page: replica } = await browser.logIn(t, two);
    await replica.goto(`${two.httpUrl}/#/new-database`);
    await replica.getByText('A database that you create here exists only here').waitFor();
  });
});
