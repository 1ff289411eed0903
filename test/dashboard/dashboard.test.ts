import assert from 'node:assert/strict';
import { after, describe, test } from 'node:test';
import type { SummaryResponse } from '../../src/proto/interface.ts';
import { loggedIn } from '../command-line.ts';
import { database, GroupFixture, shortLease, untilLeader } from '../failover/group-fixture.ts';
import { adminPassword, ServerFixture } from '../server-process.ts';
import { assertAccessible, skip, TestBrowser } from './browser.ts';

describe('the dashboard', { skip }, () => {
  const browser = new TestBrowser({ after });

  test('opens with the link of `quorate dashboard`, which works once', async (t) => {
    const fixture = new ServerFixture(t);
    const server = await fixture.start('one', '--node-name=athens');
    const { run } = await loggedIn(fixture.root, server.port, adminPassword);
    const link = (await run(['dashboard'])).stdout.trim();
    const { page, faults } = await browser.open(t);
    await page.goto(link);
    await page.getByRole('heading', { name: /^Writes work; this is the only node;/ }).waitFor();
    assert.equal(page.url(), `${server.httpUrl}/`);
    await assertAccessible(page);
    await page.reload();
    await page.getByRole('navigation').waitFor();

    // The nodes below do not exist, so this one answers for their charts.
    await page.route('**/v1/activity/series?*', (route) =>
      route.continue({ url: `${server.httpUrl}/v1/activity/series` }),
    );
    // Servers answer with few of their databases.
    await page.route('**/v1/admin/summary', async (route) => {
      const summary = (await (await route.fetch()).json()) as SummaryResponse;
      const [node] = summary.nodes;
      const [one] = summary.databases;
      const nodes = Array.from({ length: 20 }, (_, i) => ({ ...node, nodeId: `${i}`, name: `node-${i + 1}` }));
      const databases = Array.from({ length: 50 }, (_, i) => ({
        ...one,
        database: `customer-${i}`,
        placements: [0, 7, 19].map((place) => ({ ...one?.placements[0], nodeId: `${(place + i) % 20}` })),
      }));
      await route.fulfill({ json: { ...summary, nodes, databases, counts: { ...summary.counts, all: 10_000 } } });
    });
    await page.getByText('10,000 databases').waitFor();
    assert.equal(await page.getByRole('columnheader').count(), 20);
    assert.equal(await page.evaluate('document.documentElement.scrollWidth - innerWidth'), 0);
    await assertAccessible(page);
    await page.unrouteAll({ behavior: 'wait' });
    assert.deepEqual(faults, []);

    const { page: other } = await browser.open(t);
    await other.goto(link);
    await other.getByText('this login link has been used or has expired').waitFor();
    await assertAccessible(other);
    await other.getByLabel('User').fill('admin');
    await other.getByLabel('Password').fill('a wrong one');
    await other.keyboard.press('Enter');
    await other.getByText('Wrong user name or password').waitFor();
    await other.getByLabel('Password').fill(adminPassword);
    await other.keyboard.press('Enter');
    await other.getByRole('button', { name: 'Log out' }).click();
    await other.getByRole('heading', { name: 'Log in to Quorate' }).waitFor();
  });

  test('shows live that the primary was killed, and which node replaces it', async (t) => {
    const fixture = new GroupFixture(t);
    const [one, two, three] = await fixture.group(['one', 'two', 'three'], shortLease);
    const { page, faults } = await browser.logIn(t, two);
    const copyOn = (node: number) => page.getByRole('row', { name: database }).getByRole('cell').nth(node);
    await page.getByRole('heading', { name: /^Writes work; one node may fail; nothing would be lost;/ }).waitFor();
    const names = await page.getByRole('columnheader').allInnerTexts();
    const column = (name: string) => names.findIndex((text) => text.trim().startsWith(name));
    await copyOn(column('one')).getByText('primary').waitFor();

    await one.stop('SIGKILL');
    await page.getByText('one cannot be reached').waitFor();
    const leader = await untilLeader([two, three]);
    await copyOn(column(leader === two ? 'two' : 'three'))
      .getByText('primary')
      .waitFor();
    await page.getByRole('heading', { name: /^Writes work; no node may fail;/ }).waitFor();
    await page.getByRole('link', { name: database }).first().click();
    await page.getByText(/^\S+ (two|three) became primary of term \d+ in/).waitFor();
    await page.getByText('Nothing was lost.').first().waitFor();
    await page.getByRole('link', { name: 'Overview' }).click();
    await fixture.start('one');
    await page.getByRole('heading', { name: /^Writes work; one node may fail;/ }).waitFor();
    assert.deepEqual(faults, []);
  });
});
