/** One table of files runs against the shell and the dashboard. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { after, before, describe, test } from 'node:test';
import type { Locator, Page } from 'playwright-core';
import { RemoteTransaction } from '../../src/grpc-client/interface.ts';
import { runHere } from '../command-in-process.ts';
import { assertAccessible, skip, TestBrowser } from '../dashboard/browser.ts';
import { loginToken } from '../hrana-server.ts';
import { ServerFixture, type ServerProcess } from '../server-process.ts';
import { oldRow, reset, type SavedFile, savedFiles, schema } from './files.ts';

/** Imports a file, and returns all that the user was told. */
type Importer = (file: string, options: NonNullable<SavedFile['options']>) => Promise<string>;

/** The text as it is laid out, with single spaces. */
async function textOf(element: Locator): Promise<string> {
  return (await element.allInnerTexts()).join(' ').replace(/\s+/g, ' ');
}

describe('imports', () => {
  const browser = new TestBrowser({ after });
  const fixture = new ServerFixture({ after });
  let server: ServerProcess;
  let token: string;

  before(async () => {
    server = await fixture.start('one');
    token = await loginToken(server);
    await server.execute('defaultdb', ...schema);
  });

  const people = () => server.query('defaultdb', 'SELECT * FROM people');

  function shell(...commands: string[]) {
    const flags = commands.flatMap((command) => ['-c', command]);
    return runHere(['shell', ...flags, '--port', String(server.port), '--token', token]);
  }

  async function save(name: string, content: SavedFile['content']): Promise<string> {
    await server.execute('defaultdb', ...reset);
    const file = path.join(fixture.root, name);
    writeFileSync(file, content);
    return file;
  }

  async function importAll(importer: Importer): Promise<void> {
    for (const { name, content, options = {}, rows = [oldRow], says } of savedFiles) {
      const said = await importer(await save(name, content), options);
      assert.deepEqual(await people(), rows, `${name}: ${said}`);
      assert.deepEqual(await server.query('defaultdb', 'SELECT * FROM orders'), [[9n]], name);
      assert.match(said, says ?? /2 rows/, `${name}: ${said}`);
    }
  }

  test('the shell gives each file its rows, or names why not', () =>
    importAll(async (file, { encoding, skip: lines, decimalComma, lenient, onConflict }) => {
      const flags = [
        encoding && `--encoding ${encoding}`,
        lines && `--skip ${lines}`,
        decimalComma && '--decimal-comma',
        lenient && '--lenient',
        onConflict && `--on-conflict ${onConflict}`,
      ];
      return (await shell(`.import ${file} people ${flags.filter(Boolean).join(' ')}`)).stderr;
    }));

  test('the shell keeps a whole REAL apart from an INTEGER in a column without a type', async () => {
    await server.execute('defaultdb', 'CREATE TABLE untyped (value)');
    await shell(`.import ${await save('reals.csv', 'value\n7.0\n7\n')} untyped`);
    await shell(`.import ${await save('reals.json', '[{"value":7.0},{"value":7}]')} untyped`);
    const types = await server.query('defaultdb', 'SELECT typeof(value) FROM untyped');
    assert.deepEqual(types.flat(), ['real', 'integer', 'real', 'integer']);
  });

  async function choose(page: Page, file: string, table = 'people'): Promise<void> {
    await page.goto(`${server.httpUrl}/#/data/defaultdb/${table}`);
    await page.getByRole('combobox', { name: 'File' }).selectOption('import');
    await page.getByLabel('CSV or JSON file').setInputFiles(file);
    await untilRead(page);
  }

  function untilRead(page: Page): Promise<void> {
    return page.getByRole('region', { name: 'Preview' }).or(page.getByRole('alert')).waitFor();
  }

  async function setOptions(page: Page, options: NonNullable<SavedFile['options']>): Promise<void> {
    const { encoding, skip: lines, decimalComma, lenient, onConflict } = options;
    if (Object.keys(options).length === 0) {
      return;
    }
    await page.locator('details.reading').evaluate((details) => details.setAttribute('open', ''));
    await page.getByRole('combobox', { name: 'Encoding' }).fill(encoding ?? '');
    await page.getByLabel('Lines to skip').fill(String(lines ?? ''));
    await page.getByLabel('Decimal comma').setChecked(decimalComma === true);
    await page.getByLabel('Lenient').setChecked(lenient === true);
    await page.getByLabel('If a row exists').selectOption({ index: [undefined, 'keep', 'update'].indexOf(onConflict) });
    await page.getByLabel('If a row exists').focus();
    await untilRead(page);
  }

  test('the dashboard gives each file its rows, or names why not', { skip }, async (t) => {
    const { page, faults } = await browser.logIn(t, server);
    const panel = page.getByRole('form', { name: 'Import' });
    await importAll(async (file, options) => {
      await choose(page, file);
      await setOptions(page, options);
      const preview = await textOf(panel);
      if (await panel.locator('button.main').isEnabled()) {
        await panel.locator('button.main').press('Enter');
        await panel
          .getByText(/rows? inserted/)
          .or(panel.getByRole('alert'))
          .waitFor();
      }
      const result = await textOf(panel);
      await page.getByRole('button', { name: 'Close' }).press('Enter');
      return preview + result;
    });
    assert.deepEqual(faults, []);
  });

  test('the options of one file do not apply to the next', { skip }, async (t) => {
    const { page } = await browser.logIn(t, server);
    await choose(page, await save('titled.csv', 'Title\nid,name\n1,a\n'));
    await setOptions(page, { skip: 1, encoding: 'windows-1252' });
    await page.getByLabel('CSV or JSON file').setInputFiles(await save('plain.csv', 'name,id\nü,1\nb,2\n'));
    await page.getByRole('button', { name: 'Insert 2 rows' }).click();
    await page.getByText('2 rows inserted.').waitFor();
    assert.equal((await people())[0]?.[1], 'ü');
  });

  test('the row editor takes hexadecimal digits for a blob that is empty or NULL', { skip }, async (t) => {
    await server.execute('defaultdb', 'CREATE TABLE blobs (b BLOB, c BLOB)', "INSERT INTO blobs VALUES (x'', NULL)");
    const { page } = await browser.logIn(t, server);
    await page.goto(`${server.httpUrl}/#/data/defaultdb/blobs`);
    await page.locator('[data-place="0/0"]').click();
    await page.locator('textarea').first().fill('00ff');
    await page.locator('textarea').last().fill('01');
    await page.getByRole('button', { name: 'Save' }).click();
    await page.locator('[data-place="0/0"]').getByText('00ff').waitFor();
    assert.deepEqual(await server.query('defaultdb', 'SELECT quote(b), quote(c) FROM blobs'), [["X'00FF'", "X'01'"]]);
  });

  const mixed = 'ID;name;price;age\n9;New;1;50\n1;Ada;2;36\n2;Bob;-1;40\n3;Cy;x;1\n';

  test('the dashboard shows what an import would do, and changes nothing meanwhile', { skip }, async (t) => {
    const { page } = await browser.logIn(t, server);
    await choose(page, await save('mixed.csv', mixed));
    await setOptions(page, { onConflict: 'update' });
    const preview = await textOf(page.getByRole('region', { name: 'Preview' }));
    for (const part of [
      'New 1 Changed 1 As before 0 Refused 2',
      'line 4: CHECK constraint failed',
      'line 5: "x" is not a number',
      'CSV in utf-8, separated by ";"',
      'Columns: "ID" → id, name, price. Left out, because the table does not have them or computes them: "age"',
      '1 Ada 2.0',
    ]) {
      assert.ok(preview.includes(part), `${part} in ${preview}`);
    }
    await assertAccessible(page);
    assert.deepEqual(await people(), [oldRow]);
  });

  test('so does the shell with --dry-run, also inside a transaction', async () => {
    const command = `.import ${await save('mixed.csv', mixed)} people --dry-run --ignore-extra --on-conflict update`;
    const { exitCode, stdout } = await shell(command);
    assert.notEqual(exitCode, 0);
    assert.match(
      stdout,
      /separated by ";"\ncolumns: .* left out: "age"\n.*\n1 new, 1 changed, 0 as before, 2 refused\n/s,
    );
    const good = await save('good.csv', 'name\nAda\n');
    assert.match((await shell('BEGIN;', `.import --dry-run ${good} people`, 'COMMIT;')).stdout, /1 new/);
    assert.deepEqual(await people(), [oldRow]);
  });

  test('a trigger that rolls back does not let a preview store rows', { skip }, async (t) => {
    const veto = "CREATE TRIGGER veto BEFORE INSERT ON people WHEN new.id = 3 BEGIN SELECT RAISE(ROLLBACK, 'no'); END";
    await server.execute('defaultdb', veto);
    t.after(() => server.execute('defaultdb', 'DROP TRIGGER veto'));
    const file = await save('vetoed.csv', 'id,name\n1,a\n2,b\n3,c\n4,d\n');
    await choose((await browser.logIn(t, server)).page, file);
    assert.notEqual((await shell(`.import --dry-run ${file} people`)).exitCode, 0);
    assert.deepEqual(await people(), [oldRow]);
  });

  test('the shell imports JSON rows that need more statements than a request may have', async () => {
    const rows = Array.from({ length: 5_100 }, (_, i) => ({ id: 10 + i, name: 'a', [i % 2 ? 'city' : 'code']: 'b' }));
    const file = await save('sparse.json', JSON.stringify(rows));
    assert.match((await shell(`.import ${file} people --on-conflict update`)).stderr, /^5100 rows imported/);
  });

  test('a transaction outlasts its total timeout while it is sent rows, and no longer', async () => {
    const timeoutMs = 2_000;
    const strict = await fixture.start('strict', `--transaction-total-timeout=${timeoutMs}ms`);
    await strict.execute('defaultdb', 'CREATE TABLE sizes (size)');
    using transaction = await RemoteTransaction.begin({ client: await strict.client() }, 'defaultdb');
    const value = 'x'.repeat(500_000);
    for (const endMs = performance.now() + 1.5 * timeoutMs; performance.now() < endMs;) {
      await transaction.run({ sql: 'INSERT INTO sizes VALUES (length(?))', parameters: [value] });
    }
    await assert.rejects(
      async () => {
        for (const endMs = performance.now() + 5 * timeoutMs; performance.now() < endMs;) {
          await transaction.run({ sql: 'SELECT length(?)', parameters: [value] });
        }
      },
      { code: 'TRANSACTION_TIMEOUT' },
    );
  });

  test('an open transaction is not idle while the shell looks through the dates of a file', async () => {
    const strict = await fixture.start('impatient', '--transaction-idle-timeout=1s');
    await strict.execute('defaultdb', 'CREATE TABLE days (day DATE)');
    // The refusal of the first row spares the test from storing the others.
    const file = await save('many-days.csv', `day\nsoon\n${'Mon 23 November 2026\n'.repeat(1_000_000)}`);
    const commands = ['BEGIN IMMEDIATE', `.import ${file} days`, 'COMMIT'].flatMap((command) => ['-c', command]);
    const { stderr } = await runHere([
      'shell',
      ...commands,
      '--port',
      String(strict.port),
      '--token',
      await loginToken(strict),
    ]);
    assert.match(stderr, /line 2: "soon" in column day is no date/);
  });

  test('the last date of a column tells the shell and the dashboard how to read the first', { skip }, async (t) => {
    await server.execute('defaultdb', 'CREATE TABLE days (day DATE)');
    const file = await save('days.csv', 'day\n01/02/2026\n23/11/2026\n');
    await shell(`.import ${file} days`);
    const { page } = await browser.logIn(t, server);
    await choose(page, file, 'days');
    await page.getByRole('button', { name: 'Insert 2 rows' }).click();
    await page.getByText('2 rows inserted.').waitFor();
    assert.deepEqual(await server.query('defaultdb', 'SELECT date(day), count(*) FROM days GROUP BY day'), [
      ['2026-02-01', 2n],
      ['2026-11-23', 2n],
    ]);
  });

  test('what the shell writes, it imports again', async () => {
    await save('unused', '');
    await server.execute('defaultdb', `INSERT INTO people VALUES (1, '=1+1', NULL, 9e999, 'a;b'), (2, '', '', 0.1, 7)`);
    const rows = await people();
    for (const mode of ['csv', 'exact-csv', 'spreadsheet', 'json']) {
      const file = path.join(fixture.root, mode);
      const { stdout } = await shell(`.mode ${mode}`, 'SELECT * FROM people');
      assert.equal(stdout.includes("'=1+1"), mode === 'csv' || mode === 'spreadsheet');
      writeFileSync(file, stdout);
      await shell('DELETE FROM people', `.import ${file} people`);
      assert.deepEqual(await people(), rows, mode);
    }
  });

  test('the row editor converts values like an import, and keeps the line ends that were not edited', {
    skip,
  }, async (t) => {
    await save('unused', '');
    await (await server.client()).execute('defaultdb', [
      { sql: 'UPDATE people SET name = ?', parameters: ['one\r\ntwo\nthree\rfour'] },
    ]);
    const { page } = await browser.logIn(t, server);
    await page.goto(`${server.httpUrl}/#/data/defaultdb/people`);
    await page.locator('[data-place="0/1"]').click();
    await page.locator('textarea:focus').waitFor();
    await page.keyboard.press('Control+End');
    await page.keyboard.type('!\nfive');
    await page.keyboard.press('Control+Home');
    await page.keyboard.press('Delete');
    await page.getByRole('textbox', { name: 'price' }).fill('2,50');
    await page.getByText('"2,50" is not a number').waitFor();
    assert.ok(await page.getByRole('button', { name: 'Save' }).isDisabled());
    await page.getByRole('textbox', { name: 'price' }).fill('');
    await page.keyboard.type('2.05');
    await page.getByRole('textbox', { name: 'code' }).fill('007');
    await page.getByText('This is stored as 7.').waitFor();
    await page.getByRole('button', { name: 'Save' }).click();
    await page.locator('[data-place="0/3"]').getByText('2.05').waitFor();
    assert.deepEqual(await people(), [[9n, 'ne\r\ntwo\nthree\rfour!\r\nfive', 'Oslo', 2.05, 7n]]);
  });
});
