import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { after, describe, test } from 'node:test';
import { createClient } from '@libsql/client';
import type { Page } from 'playwright-core';
import { adminPassword, ServerFixture } from '../server-process.ts';
import { assertAccessible, skip, TestBrowser } from './browser.ts';
import { CopiedProject } from './copied-project.ts';

const withClipboard = { permissions: ['clipboard-read', 'clipboard-write'] };

async function copy(page: Page, title: string): Promise<string> {
  const button = (label: string) => page.getByRole('button', { name: `${label}: ${title}`, exact: true });
  await button('Copy').click();
  await button('Copied').waitFor();
  return await page.evaluate<string>('navigator.clipboard.readText()');
}

/** Pastes the files of a client into a project, and runs its command there. */
async function runCopied(page: Page, client: string, project: CopiedProject): Promise<string> {
  await page.getByRole('button', { name: client, exact: true }).click();
  await page.getByRole('button', { name: client, exact: true, pressed: true }).waitFor();
  for (const name of ['.env', 'app.mjs', ...(client === 'Prisma' ? ['schema.prisma'] : [])]) {
    project.write(name, await copy(page, name));
  }
  return await project.run(await copy(page, 'Run'));
}

async function fillColumn(page: Page, number: number, name: string, type: string, defaultText = ''): Promise<void> {
  if (number > 1) {
    await page.getByRole('button', { name: 'Add column' }).click();
  }
  const column = page.getByRole('group', { name: `Column ${number}` });
  await column.getByLabel('Column name').fill(name);
  await column.getByLabel('Type').selectOption({ label: type });
  await column.getByLabel('Default').fill(defaultText);
}

const clients = ['quorate/client', '@libsql/client', 'Drizzle', 'Prisma'];

describe('the first minutes in the dashboard', { skip }, () => {
  const browser = new TestBrowser({ after });

  test('lead from an empty server to programs that run the copied code, without the command line', async (t) => {
    const fixture = new ServerFixture(t);
    const { httpUrl } = await fixture.start('one');
    const { page, faults } = await browser.open(t, withClipboard);
    await page.goto(httpUrl);
    await page.getByLabel('User').fill('admin');
    await page.getByLabel('Password').fill(adminPassword);
    await page.keyboard.press('Enter');

    await page.getByRole('link', { name: 'Create a database' }).click();
    await page.getByLabel('Name', { exact: true }).fill('shop');
    await assertAccessible(page);
    await page.getByRole('button', { name: 'Create database' }).click();

    await page.getByRole('link', { name: 'Create a table' }).click();
    await page.getByLabel('Table name').fill('shop items');
    await fillColumn(page, 1, 'name', 'Text');
    await fillColumn(page, 2, 'in stock', 'Boolean', 'true');
    await fillColumn(page, 3, 'created_at', 'Date and time', 'now');
    await fillColumn(page, 4, 'price', 'Real number', '2,50');
    await page.getByRole('button', { name: 'Create table' }).click();
    await page.getByText('The default of price does not fit its type').waitFor();
    await page.getByRole('group', { name: 'Column 4' }).getByLabel('Default').fill('2.5');
    await assertAccessible(page);
    await page.getByRole('button', { name: 'Create table' }).click();
    await page.getByRole('heading', { name: 'shop items' }).waitFor();

    await page.getByRole('navigation', { name: 'Screens' }).getByRole('link', { name: 'Connect' }).click();
    const url = await copy(page, 'URL');
    assert.equal(url, `${httpUrl}/shop/`);
    await page.getByLabel('Permission on shop').selectOption('Read and write');
    await page.getByRole('button', { name: 'Create token' }).click();
    const writerToken = await copy(page, 'Token');
    const insert = `INSERT INTO "shop items" (name) VALUES ('Teapot')`;
    await createClient({ url, authToken: writerToken }).execute(insert);
    const elsewhere = createClient({ url: `${httpUrl}/defaultdb/`, authToken: writerToken });
    await assert.rejects(elsewhere.execute('SELECT 1'), /no read permission/);

    // A token is shown once, and by default it only reads.
    await page.reload();
    await page.getByRole('button', { name: 'Create token' }).waitFor();
    assert.equal((await page.content()).includes(writerToken), false);
    await page.getByRole('button', { name: 'Create token' }).click();
    const token = await copy(page, 'Token');
    await assert.rejects(createClient({ url, authToken: token }).execute(insert), /no write permission/);
    await assertAccessible(page);

    const project = new CopiedProject(path.join(fixture.root, 'project'));
    for (const client of clients) {
      assert.match(await runCopied(page, client, project), /name: 'Teapot'.*price: 2\.5/s, client);
    }

    // DBeaver's driver posts statements to its URL.
    await page.getByRole('button', { name: 'DBeaver' }).click();
    await page.getByText(`jdbc:dbeaver:libsql:${url}`).waitFor();
    const answer = await fetch(await copy(page, url), {
      method: 'POST',
      headers: { authorization: `Bearer ${token}` },
      body: JSON.stringify({ statements: ['SELECT name FROM "shop items"'] }),
    });
    assert.match(await answer.text(), /Teapot/);
    assert.deepEqual(faults, []);
  });

  test('keep odd names as text in the new table and in the copied code', async (t) => {
    const fixture = new ServerFixture(t);
    const server = await fixture.start('one');
    await server.execute('defaultdb', `CREATE TABLE "z'parent" (code TEXT PRIMARY KEY)`);
    const { page, faults } = await browser.logIn(t, server, withClipboard);
    const table = 'it\'s "a" `$&` \\ */';
    const column = 'a"b\'c\\';
    const text = "'); DROP TABLE x; --";
    await page.goto(`${server.httpUrl}/#/new-table/defaultdb`);
    await page.getByLabel('Table name').fill(table);
    await fillColumn(page, 1, column, 'Text', text);
    await fillColumn(page, 2, 'parent', "Refers to z'parent");
    await page.getByRole('button', { name: 'Create table' }).click();
    await page.getByRole('heading', { name: table }).waitFor();
    const names = 'SELECT t.name, k."table", k."to" FROM pragma_table_list t, pragma_foreign_key_list(t.name) k';
    assert.deepEqual(await server.query('defaultdb', names), [[table, "z'parent", 'code']]);
    await server.execute('defaultdb', `INSERT INTO "${table.replaceAll('"', '""')}" DEFAULT VALUES`);

    await page.getByRole('navigation', { name: 'Screens' }).getByRole('link', { name: 'Connect' }).click();
    await page.getByRole('button', { name: 'Create token' }).click();
    await page.getByText('it is not shown again').waitFor();
    const project = new CopiedProject(path.join(fixture.root, 'project'));
    for (const client of clients) {
      assert.ok((await runCopied(page, client, project)).includes(text), client);
    }
    assert.deepEqual(faults, []);
  });

  test('create databases from an uploaded file and from a template, or say why not', async (t) => {
    const fixture = new ServerFixture(t);
    const server = await fixture.start('one');
    const file = path.join(fixture.root, 'My Notes.sqlite');
    const source = new DatabaseSync(file);
    source.exec(`PRAGMA journal_mode = WAL; CREATE TABLE note (text TEXT, picture BLOB);
      INSERT INTO note VALUES ('from the file', randomblob(3000000))`);
    source.close();
    const cut = path.join(fixture.root, 'cut.sqlite');
    writeFileSync(cut, readFileSync(file).subarray(0, 10_000));
    const { page } = await browser.logIn(t, server);
    const create = () => page.getByRole('button', { name: 'Create database' }).click();
    const begin = async (content: string) => {
      await page.getByRole('link', { name: 'Databases' }).click();
      await page.getByRole('link', { name: 'New database' }).click();
      await page.getByLabel(content).check();
    };
    const confirmWal = () => page.getByLabel('No file ending in -wal').check();
    const nameField = page.getByLabel('Name', { exact: true });
    const fileField = page.getByLabel('File', { exact: true });

    await begin('From a SQLite file');
    await fileField.setInputFiles(file);
    await page.getByText('This database is in WAL mode').waitFor();
    await assertAccessible(page);
    assert.equal(await page.locator('form.form:invalid').count(), 1);
    await confirmWal();
    await create();
    await page.getByRole('heading', { name: 'my-notes' }).waitFor();

    await begin('From a template');
    await nameField.fill('copy');
    await page.getByLabel('Template', { exact: true }).fill('my-notes');
    await create();
    await page.getByRole('link', { name: 'note', exact: true }).waitFor();
    assert.deepEqual(await server.query('copy', 'SELECT text, length(picture) FROM note'), [
      ['from the file', 3_000_000n],
    ]);

    await begin('From a SQLite file');
    await fileField.setInputFiles({ name: 'notes.csv', mimeType: 'text/csv', buffer: Buffer.from('a,b\n1,2\n') });
    await create();
    await page.getByText('notes.csv is not a SQLite database').waitFor();
    await fileField.setInputFiles(cut);
    await confirmWal();
    await create();
    await page.getByText(/malformed|damaged/).waitFor();
    await assert.rejects(server.database('notes'), { code: 'DATABASE_NOT_FOUND' });
    // The server refuses these names while the file is still on its way.
    await fileField.setInputFiles(file);
    for (const [name, reason] of [
      ['copy', 'Database copy already exists'],
      ['My Notes', 'Invalid database name'],
    ] as const) {
      await nameField.fill(name);
      await confirmWal();
      await create();
      await page.getByText(reason).waitFor();
    }
  });
});
