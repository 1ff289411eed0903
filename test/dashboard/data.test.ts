import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import { after, before, describe, test } from 'node:test';
import type { Page } from 'playwright-core';
import { endedSession } from '../../src/admin/interface.ts';
import { loggedIn, quorate } from '../command-line.ts';
import { loginToken } from '../hrana-server.ts';
import { nodeFlags, program } from '../program.ts';
import { adminPassword, follow, ServerFixture, type ServerProcess, streams } from '../server-process.ts';
import { assertAccessible, skip, TestBrowser } from './browser.ts';

const markup = `<img src=x onerror="document.title='broken'">"'`;

describe('the data in the dashboard', { skip }, () => {
  const browser = new TestBrowser({ after });
  const fixture = new ServerFixture({ after });
  let server: ServerProcess;

  before(async () => {
    server = await fixture.start('one');
    await server.execute(
      'defaultdb',
      'CREATE TABLE maker (id INTEGER PRIMARY KEY, name TEXT)',
      `INSERT INTO maker VALUES (7, 'Aalto')`,
      'CREATE TABLE product (id INTEGER PRIMARY KEY, name TEXT, size INTEGER, photo BLOB, maker REFERENCES maker(id))',
      `INSERT INTO product VALUES (1, 'Vase', 9223372036854775807, x'00ff', 7), (2, '', NULL, NULL, NULL), (3, 'NULL', 3, NULL, NULL)`,
      `WITH n(i) AS (SELECT 4 UNION ALL SELECT i + 1 FROM n WHERE i < 100000) INSERT INTO product (id, name) SELECT i, 'p' || i FROM n`,
      'CREATE VIEW sizes AS SELECT name, size FROM product',
      'CREATE TABLE pair (a, b, PRIMARY KEY (a, b)) WITHOUT ROWID',
      `INSERT INTO pair VALUES (1, 'x'), (1, 'y')`,
      `CREATE TABLE "${markup.replaceAll('"', '""')}" ("${markup.replaceAll('"', '""')}" TEXT)`,
      `INSERT INTO "${markup.replaceAll('"', '""')}" VALUES ('${markup.replaceAll("'", "''")}')`,
    );
  });

  const cell = (page: Page, row: number, column: number) => page.locator(`[data-place="${row}/${column}"]`);
  const field = (page: Page, name: string) => page.getByRole('textbox', { name });

  test('shows tables of any length, and tells NULL, empty texts and large numbers apart', async (t) => {
    const { page, faults } = await browser.logIn(t, server);
    await page.getByRole('link', { name: 'defaultdb' }).click();
    await page.getByRole('link', { name: 'product' }).click();
    await page.getByText('100,000 rows').waitFor();
    await cell(page, 2, 1).getByText('NULL').waitFor();
    const texts = await Promise.all(
      [cell(page, 0, 2), cell(page, 0, 3), cell(page, 1, 1), cell(page, 1, 2)].map((one) => one.textContent()),
    );
    assert.deepEqual(texts, ['9223372036854775807', '2 B 00ff', 'empty', 'NULL']);
    assert.equal(await cell(page, 1, 2).locator('.special').count(), 1);
    assert.equal(await cell(page, 2, 1).locator('.special').count(), 0);
    await assertAccessible(page);
    await page.locator('.grid').evaluate((grid) => grid.scrollTo(0, grid.scrollHeight));
    await cell(page, 99_999, 1).getByText('p100000').waitFor();
    await page.getByRole('columnheader', { name: /^id/ }).getByRole('button').click();
    await page.getByRole('columnheader', { name: /^id/ }).getByRole('button').click();
    await cell(page, 99_999, 1).getByText('Vase').waitFor();
    assert.deepEqual(faults, []);
  });

  test('changes, adds and deletes rows with the keyboard alone, and shows them on another node', async (t) => {
    const replica = await fixture.start('two', ...follow(server));
    await replica.until('defaultdb', streams);
    const { page: other } = await browser.logIn(t, replica);
    const { page, faults } = await browser.logIn(t, server);
    await page.goto(`${server.httpUrl}/#/data/defaultdb/product`);
    await cell(page, 0, 0).focus();
    await page.keyboard.press('ArrowDown');
    await page.keyboard.press('ArrowRight');
    await page.keyboard.press('Enter');
    await page.locator('textarea:focus').waitFor();
    await page.keyboard.type('Bowl');
    await assertAccessible(page);
    await page.keyboard.press('Tab');
    await page.getByRole('button', { name: 'Save' }).press('Enter');
    await cell(page, 1, 1).getByText('Bowl').waitFor();
    assert.deepEqual(await server.query('defaultdb', 'SELECT name, size FROM product WHERE id = 2'), [['Bowl', null]]);
    await other.goto(`${replica.httpUrl}/#/data/defaultdb/product`);
    await cell(other, 1, 1).getByText('Bowl').waitFor();

    await page.getByRole('button', { name: 'New row' }).press('Enter');
    await field(page, 'name').fill('Lamp');
    await page.getByRole('button', { name: 'Insert' }).press('Enter');
    await page.getByText('100,001 rows').waitFor();
    await page.getByLabel('Column', { exact: true }).selectOption('name');
    await page.getByLabel('Value').fill('Lamp');
    await page.keyboard.press('Enter');
    await page.getByText('1 row', { exact: true }).waitFor();
    await cell(page, 0, 0).press('Enter');
    // Until then, the form takes the focus from the button.
    await page.locator('textarea:focus').waitFor();
    await page.getByRole('button', { name: 'Delete …' }).press('Enter');
    await page.getByRole('button', { name: 'Delete', exact: true }).press('Enter');
    await page.getByText('0 rows').waitFor();
    assert.deepEqual(faults, []);
  });

  test('does not overwrite what somebody else has changed meanwhile', async (t) => {
    const { page } = await browser.logIn(t, server);
    await page.goto(`${server.httpUrl}/#/data/defaultdb/maker`);
    await cell(page, 0, 1).click();
    await field(page, 'name').fill('Artek');
    await server.execute('defaultdb', "UPDATE maker SET name = 'Iittala'");
    await page.getByRole('button', { name: 'Save' }).click();
    await page.getByText('Somebody has changed or deleted this row meanwhile').waitFor();
    assert.deepEqual(await server.query('defaultdb', 'SELECT name FROM maker'), [['Iittala']]);
  });

  test('follows references, and changes rows without a number of their own but not those of views', async (t) => {
    const { page } = await browser.logIn(t, server);
    await page.goto(`${server.httpUrl}/#/data/defaultdb/product`);
    await cell(page, 0, 4).click();
    await page.getByRole('link', { name: 'Open in maker' }).click();
    await page.getByText('1 row', { exact: true }).waitFor();
    await page.getByRole('link', { name: 'pair' }).click();
    await cell(page, 1, 1).click();
    await field(page, 'b').fill('z');
    await page.getByRole('button', { name: 'Save' }).click();
    await cell(page, 1, 1).getByText('z').waitFor();
    assert.deepEqual(await server.query('defaultdb', 'SELECT b FROM pair'), [['x'], ['z']]);
    await page.getByRole('link', { name: 'sizes' }).click();
    await cell(page, 0, 0).click();
    await field(page, 'size').waitFor();
    assert.equal(await page.getByRole('button', { name: /Save|New row/ }).count(), 0);
  });

  test('shows markup in names and values as text', async (t) => {
    const { page, faults } = await browser.logIn(t, server);
    await page.goto(`${server.httpUrl}/#/data/defaultdb/`);
    await page.getByRole('link', { name: markup }).click();
    await cell(page, 0, 0).getByText(markup).click();
    await field(page, markup).waitFor();
    assert.equal(await page.locator('img[src=x]').count(), 0);
    assert.notEqual(await page.title(), 'broken');
    assert.deepEqual(faults, []);
  });

  test('runs the statements of a script until one fails, and completes names', async (t) => {
    // A view without its table must not prevent the completion of other names.
    await server.query('defaultdb', 'CREATE VIEW broken AS SELECT id FROM dropped');
    t.after(() => server.query('defaultdb', 'DROP VIEW broken'));
    const { page, faults } = await browser.logIn(t, server);
    await page.goto(`${server.httpUrl}/#/data/defaultdb/`);
    const editor = page.getByRole('textbox', { name: 'SQL' });
    await editor.fill("SELECT name FROM maker; SELECT ';' AS b; SELECT absent; SELECT 4 AS d");
    await page.keyboard.press('Control+Enter');
    await page.getByText('no such column: absent').waitFor();
    assert.equal(await page.getByRole('table', { name: 'Result' }).count(), 2);
    await assertAccessible(page);
    await page.getByRole('button', { name: 'Explain' }).click();
    await page.getByRole('list', { name: 'Plan' }).first().getByText('SCAN maker').waitFor();
    // Typed over others, letters would get the colours of these as inline styles, which Chromium then reports.
    await editor.press('Control+a');
    await editor.press('Delete');
    await editor.pressSequentially('SELECT * FROM prod');
    await editor.press('Control+Space');
    await page.getByRole('option', { name: 'product' }).waitFor();
    assert.deepEqual(faults, []);
  });

  test('fits screens of 400 and of 1,600 pixels', async (t) => {
    const { page } = await browser.logIn(t, server);
    const screens: readonly (readonly [string, string])[] = [
      ['', 'Nodes and databases'],
      ['#/activity', 'Nobody is blocked.'],
      ['#/data', 'Largest first'],
      ['#/streams/defaultdb', 'Consumers of changes'],
      ['#/data/defaultdb', 'SQL console'],
      ['#/data/defaultdb/product', 'Vase'],
    ];
    for (const [route, shown] of screens) {
      await page.goto(`${server.httpUrl}/${route}`);
      for (const width of [1600, 400]) {
        await page.setViewportSize({ width, height: 800 });
        await page.getByText(shown).first().waitFor({ state: 'attached' });
        assert.equal(await page.evaluate('document.documentElement.scrollWidth'), width, route);
      }
    }
    const title = await page.locator('.tables .title').boundingBox();
    assert.ok(title !== null && title.width > title.height);
    await page.getByRole('link', { name: 'maker' }).click();
  });

  test('writes rows to files and reads them again without a difference, and shows changes as they arrive', async (t) => {
    await server.execute(
      'defaultdb',
      'CREATE TABLE copy (id INTEGER PRIMARY KEY, name TEXT, size INTEGER, photo BLOB, maker)',
      `INSERT INTO product VALUES (0, 'a "b", c' || char(10) || ';', -9007199254740993, x'', 7)`,
    );
    const { page: watching } = await browser.logIn(t, server);
    await watching.goto(`${server.httpUrl}/#/data/defaultdb/copy`);
    await watching.getByRole('button', { name: 'Watch' }).click();
    const { page, faults } = await browser.logIn(t, server);
    const few = encodeURIComponent(JSON.stringify([{ column: 'id', operator: '<', value: '4' }]));
    for (const format of ['csv', 'exact-csv', 'json']) {
      await page.goto(`${server.httpUrl}/#/data/defaultdb/product/${few}`);
      const saved = page.waitForEvent('download');
      await page.getByLabel('File').selectOption(format);
      const file = path.join(fixture.root, `rows.${format}`);
      await (await saved).saveAs(file);
      await page.getByRole('link', { name: 'copy' }).click();
      await page.getByText('0 rows').waitFor();
      await page.getByLabel('File').selectOption('import');
      await page.getByLabel('CSV or JSON file').setInputFiles(file);
      await page.getByRole('button', { name: 'Insert 4 rows' }).click();
      await page.getByText('4 rows inserted.').waitFor();
      await assertAccessible(page);
      const difference = 'SELECT id FROM (SELECT * FROM product WHERE id < 4 EXCEPT SELECT * FROM copy)';
      assert.deepEqual(await server.query('defaultdb', difference), [], format);
      await server.execute('defaultdb', 'DELETE FROM copy');
    }
    const changes = watching.getByRole('complementary', { name: 'Changes' }).getByRole('listitem');
    await changes.filter({ hasText: 'new id 3' }).first().waitFor();
    await changes.filter({ hasText: 'deleted id 3' }).first().waitFor();
    assert.deepEqual(faults, []);
  });

  test('restores what a transaction of a member has lost, and overwrites later changes only when asked to', async (t) => {
    const client = await server.client();
    await client.createDatabase({ database: 'shop', role: '' });
    await server.execute(
      'shop',
      'CREATE TABLE item (id INTEGER PRIMARY KEY, name TEXT, price INTEGER)',
      "INSERT INTO item VALUES (1, 'Cup', 20), (2, 'Vase', 40)",
    );
    await client.multi.create('shop');
    const conflict = (id: number, kept: number, lost: number) =>
      `INSERT INTO quorate_conflicts (at, member, "table", key, rule, kept, lost, writers)
        VALUES ('2026-01-02T03:04:05.678Z', 'berlin', 'item', '{"id":${id}}', 'later', '{"price":${kept}}', '{"price":${lost}}',
          '{"kept":{"name":"paris","at":"2026-01-02T03:04:07.000Z","tx":9},"lost":{"name":"berlin","at":"2026-01-02T03:04:05.678Z","tx":12}}')`;
    await server.execute('shop', conflict(1, 20, 30), conflict(2, 40, 50));
    const { page, faults } = await browser.logIn(t, server);
    // The node makes its summary from time to time.
    await page.getByRole('link', { name: 'Databases' }).click();
    await page.getByRole('row', { name: /shop hub/ }).waitFor();
    await page.getByRole('link', { name: 'Conflicts and streams' }).click();
    // The only one that can have conflicts.
    await page.getByText('2 changes were lost when the hub merged a transaction of berlin.').waitFor();
    await page
      .getByRole('row', { name: /^item id 1 price 20 paris, \S+ \S+ price 30 berlin, \S+ \S+ later/ })
      .waitFor();
    await assertAccessible(page);
    // They would keep the database open.
    const queries: string[] = [];
    page.on('request', (request) => request.url().endsWith('/v2/pipeline') && queries.push(request.url()));
    for (let look = 0; look < 2; look += 1) {
      await page.waitForResponse(`${server.httpUrl}/v1/admin/status`);
    }
    assert.deepEqual(queries, [], 'queries without a change');

    await server.execute('shop', 'UPDATE item SET price = 41 WHERE id = 2');
    await page.getByRole('button', { name: 'Apply all 2 …' }).click();
    await page.getByText('Item id = 2 has changed since this conflict (price 40 → 41).').waitFor();
    await assertAccessible(page);
    await page.getByRole('row', { name: 'item id 1' }).getByRole('button', { name: 'Apply …' }).click();
    await page.getByText('The data has not changed since.').waitFor();
    await page.getByRole('button', { name: 'Apply', exact: true }).click();
    await page.getByRole('row', { name: /item id 1 .* applied/ }).waitFor();
    assert.deepEqual(await server.query('shop', 'SELECT price FROM item'), [[30n], [41n]]);
    await page.getByRole('button', { name: 'Apply …' }).click();
    await page.getByRole('button', { name: 'Overwrite later changes …' }).click();
    await page.getByText('Later changes are overwritten.').waitFor();
    await page.getByRole('button', { name: 'Apply', exact: true }).click();
    await page.getByRole('row', { name: /item id 2 .* applied/ }).waitFor();
    assert.deepEqual(await server.query('shop', 'SELECT price FROM item'), [[30n], [50n]]);
    // Its row is gone, and the conflict has only the price.
    await server.execute('shop', conflict(3, 60, 70));
    await page.getByRole('row', { name: 'item id 3' }).getByRole('button', { name: 'Apply …' }).click();
    await page.getByText('The row is deleted, and the lost change has no name.').waitFor();
    await page.getByText('Insert the row yourself').waitFor();
    assert.equal(await page.getByRole('button', { name: 'Overwrite later changes …' }).count(), 0);
    assert.deepEqual(faults, []);
  });

  test('shows why a consumer is behind, and sends again what its receiver has refused', async (t) => {
    let status = 422;
    const receiver = createServer((request, response) =>
      request.resume().on('end', () => response.writeHead(status).end('long'.repeat(50))),
    );
    await new Promise<void>((resolve) => receiver.listen(0, '127.0.0.1', resolve));
    t.after(() => receiver.close());
    const secret = path.join(fixture.root, 'secret');
    writeFileSync(secret, `whsec_${Buffer.alloc(32, 1).toString('base64')}`);
    const { env, run } = await loggedIn(fixture.root, server.port, adminPassword);
    const url = `http://127.0.0.1:${(receiver.address() as AddressInfo).port}`;
    const options = [
      '--tables=maker',
      '--consumer=mail',
      `--webhook=${url}`,
      `--secret-file=${secret}`,
      '--retry-for=1ms',
    ];
    const startSender = async (...flags: string[]) => {
      const child = spawn(process.execPath, [...nodeFlags, program, 'changes', 'defaultdb', ...options, ...flags], {
        env: { ...process.env, ...env },
        stdio: ['ignore', 'ignore', 'pipe'],
      });
      t.after(() => child.kill('SIGKILL'));
      await once(child.stderr, 'data');
      return child;
    };
    const blocked = await startSender();

    const { page, faults } = await browser.logIn(t, server);
    await page.goto(`${server.httpUrl}/#/streams/defaultdb`);
    await server.execute('defaultdb', "INSERT INTO maker VALUES (8, 'Alessi')");
    await page.getByRole('row', { name: /^mail .* HTTP 422 .* since/ }).waitFor();
    assert.match((await run(['consumer', 'list', 'defaultdb'])).stdout, /mail .*HTTP 422/);
    blocked.kill();
    await once(blocked, 'exit');
    const sender = await startSender('--dead-letters');
    const refused = page.getByRole('region', { name: 'Dead letters' }).getByRole('row', { name: /mail .* HTTP 422/ });
    await refused.waitFor();
    await assertAccessible(page);
    const { width = 0, height = 0 } = page.viewportSize() ?? {};
    for (const visible of [390, width]) {
      await page.setViewportSize({ width: visible, height });
      const buttons = await page.locator('table button').all();
      const ends = await Promise.all(buttons.map(async (button) => await button.boundingBox()));
      assert.ok(buttons.length >= 3 && ends.every((box) => box !== null && box.x + box.width <= visible));
    }
    // As a restore leaves it.
    await server.execute(
      'defaultdb',
      `INSERT INTO quorate_consumers SELECT x'00', name, token, tx_id, '${endedSession}', stored_at FROM quorate_consumers`,
    );
    status = 200;
    await refused.getByRole('button', { name: 'Send again …' }).click();
    const requested = page.waitForResponse(`${server.httpUrl}/defaultdb/`);
    await refused.getByRole('button', { name: 'Send again', exact: true }).click();
    await requested;
    // Otherwise the next look is up to 10 seconds later.
    await server.execute('defaultdb', "INSERT INTO maker VALUES (9, 'Arabia')");
    await page.getByRole('heading', { name: 'Dead letters' }).waitFor({ state: 'detached' });
    await page.getByRole('row', { name: /^mail .* since/ }).waitFor({ state: 'detached' });
    assert.equal(await page.getByText('Nobody reads its changes now').count(), 0);
    sender.kill('SIGTERM');
    await page.getByRole('row', { name: /^mail .* Nobody reads its changes now/ }).waitFor();
    assert.deepEqual(faults, []);
  });

  test('says why a consumer cannot continue, and what to do', async (t) => {
    const txId = await server.execute('defaultdb', 'CREATE TABLE dropped (id INTEGER PRIMARY KEY)');
    await server.execute('defaultdb', 'DROP TABLE dropped');
    const env = { QUORATE_PORT: String(server.port), QUORATE_TOKEN: await loginToken(server) };
    const after = `--after=q1-0-${txId.toString(36)}`;
    await quorate(['changes', 'defaultdb', '--consumer=search', '--no-ignore-drops', after], { env });
    t.after(() => quorate(['consumer', 'forget', 'defaultdb', 'search'], { env }));
    const { page } = await browser.logIn(t, server);
    await page.goto(`${server.httpUrl}/#/streams/defaultdb`);
    await page
      .getByRole('row', { name: /^search .* cannot continue: table dropped was dropped.*--ignore-drops/ })
      .waitFor();
    await assertAccessible(page);
  });

  test('measures the largest tables, as the command line does', async (t) => {
    const { page } = await browser.logIn(t, server);
    await page.goto(`${server.httpUrl}/#/data/defaultdb`);
    await page.getByRole('button', { name: 'Measure' }).click();
    await page.getByRole('row', { name: /^product .* MB 100,00\d$/ }).waitFor();
    await assertAccessible(page);
    const env = { QUORATE_PORT: String(server.port), QUORATE_TOKEN: await loginToken(server) };
    const { stdout } = await quorate(['database', 'tables', 'defaultdb', '--json'], { env });
    const [largest] = JSON.parse(stdout);
    assert.deepEqual([largest.table, largest.indexBytes], ['product', 0]);
    assert.ok(largest.sizeBytes > 1_000_000 && largest.rows >= 100_000);
    // New content is in the WAL.
    assert.ok(((await server.database('defaultdb')).storage?.databaseSizeBytes ?? 0) >= largest.sizeBytes);
  });

  test('gives and takes permissions, and ends the logins of a user', async (t) => {
    const { page, faults } = await browser.logIn(t, server);
    await page.getByRole('link', { name: 'Access' }).click();
    await page.getByRole('button', { name: 'New user' }).click();
    const form = page.getByRole('form', { name: 'New user' });
    await form.getByLabel('Name').fill('cleo');
    await form.getByLabel('Password').fill('a long password');
    await form.getByLabel('Permission').selectOption('write');
    await form.getByLabel('Database').fill('defaultdb');
    await page.keyboard.press('Enter');
    const users = page.getByRole('table', { name: 'Users' });
    await users.getByRole('button', { name: 'write defaultdb ×' }).click();
    await users.getByRole('button', { name: 'Take away' }).click();
    await users.getByRole('button', { name: 'write defaultdb ×' }).waitFor({ state: 'detached' });
    await assertAccessible(page);

    const post = (path: string, body: object, token = '') =>
      fetch(`${server.httpUrl}/v1/${path}`, {
        method: 'POST',
        body: JSON.stringify(body),
        headers: { authorization: `Bearer ${token}` },
      });
    const login = await post('login', { user: 'cleo', password: 'a long password' });
    const { token } = (await login.json()) as { token: string };
    assert.equal((await post('admin/summary', {}, token)).status, 200);
    const use = page.getByRole('row', { name: / cleo all permissions/ });
    await use.getByRole('button', { name: 'Revoke …' }).click();
    await use.getByRole('button', { name: 'Revoke', exact: true }).click();
    await use.waitFor({ state: 'detached' });
    assert.equal((await post('admin/summary', {}, token)).status, 401);
    assert.deepEqual(faults, []);
  });

  test('offers no changes to users who may only read', async (t) => {
    const client = await server.client();
    const permissions = [{ database: 'defaultdb', permission: 'read' }];
    await client.users.create({ user: 'reader', password: 'long enough', sysadmin: false, permissions });
    const { page } = await browser.open(t);
    await page.goto(server.httpUrl);
    await page.getByLabel('User').fill('reader');
    await page.getByLabel('Password').fill('long enough');
    await page.keyboard.press('Enter');
    await page.getByRole('link', { name: 'defaultdb' }).click();
    await page.getByRole('link', { name: 'maker' }).click();
    await cell(page, 0, 0).click();
    await field(page, 'name').waitFor();
    assert.equal(await page.getByRole('button', { name: /Save|New row|Delete/ }).count(), 0);
    assert.equal(await page.getByText('systemdb').count(), 0);
    assert.equal(await page.getByRole('link', { name: 'Access' }).count(), 0);
    await page.goto(`${server.httpUrl}/#/streams/defaultdb`);
    await page.getByRole('row', { name: /^mail / }).waitFor();
    assert.equal(await page.getByRole('button', { name: /Forget|Send|Apply/ }).count(), 0);
    await page.goto(`${server.httpUrl}/#/data/systemdb/`);
    await page.getByText('Systemdb holds the users of this server').waitFor();
  });
});
