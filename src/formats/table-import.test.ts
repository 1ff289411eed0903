/** Imports into a local SQLite. `test/imports` has the table of ordinary files, which runs against the shell and the dashboard. */
import assert from 'node:assert/strict';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { fc } from '../../test/fast-check.ts';
import { QuorateError } from '../errors/interface.ts';
import { CsvReader } from './csv-reader.ts';
import {
  type CellValue,
  convertField,
  describeTarget,
  type ImportJob,
  type ImportOptions,
  ImportReport,
  previewImport,
  RowStore,
  type RunStatements,
  readBatches,
  surveyColumns,
  TableWriter,
  valueText,
} from './interface.ts';
import { JsonReader } from './json-reader.ts';

const remedies = {
  skip: (lines: number) => `skip ${lines}`,
  encoding: '',
  separator: '',
  decimalComma: '',
  lenient: 'lenient',
  extraColumns: '',
  onConflict: '',
};

/** A database whose table `t` gets the files. */
class Local {
  readonly #sqlite = new DatabaseSync(':memory:', { readBigInts: true, returnArrays: true });
  statementCount = 0;

  constructor(schema = '') {
    this.#sqlite.exec(schema);
  }

  rows(sql = 'SELECT * FROM t', ...parameters: CellValue[]): CellValue[][] {
    return this.#sqlite.prepare(sql).all(...parameters) as unknown as CellValue[][];
  }

  readonly run: RunStatements = async (statements) =>
    statements.map(({ sql, parameters }) => {
      this.statementCount += 1;
      try {
        return { rows: this.rows(sql, ...parameters), changes: this.rows('SELECT changes()')[0]?.[0] as bigint };
      } catch (error) {
        const { errcode, message } = error as Error & { errcode: number };
        throw new QuorateError(errcode % 256 === 19 ? 'CONSTRAINT_VIOLATION' : 'SQL_ERROR', message);
      }
    });

  async #job(text: string, options: ImportOptions): Promise<ImportJob> {
    const open = async function* () {
      const bytes = Buffer.from(text);
      for (let at = 0; at < bytes.length; at += 10_000) {
        yield bytes.subarray(at, at + 10_000);
      }
    };
    return await surveyColumns({
      fileName: 'file',
      open,
      table: await describeTarget('t', this.run),
      options,
      remedies,
    });
  }

  async import(text: string, options: ImportOptions = {}) {
    const job = await this.#job(text, options);
    const report = new ImportReport();
    const store = new RowStore(job, this.run);
    for await (const batch of readBatches(job, report)) {
      await store.store(batch);
    }
    return { report, counts: { ...store.counts } };
  }

  async preview(text: string, options: ImportOptions = {}, maxRows = Infinity) {
    const withRollback = async (work: (run: RunStatements) => Promise<void>) => {
      this.#sqlite.exec('BEGIN');
      await work(this.run).finally(() => this.#sqlite.isTransaction && this.#sqlite.exec('ROLLBACK'));
    };
    return await previewImport(await this.#job(text, options), { maxRows, withRollback });
  }
}

/** The rows of a new table, after the names of its columns. */
async function read(text: string, options: ImportOptions = {}): Promise<unknown[][]> {
  const local = new Local();
  await local.import(text, options);
  return [local.rows("SELECT name FROM pragma_table_info('t')").flat(), ...local.rows()];
}

test('CSV is read however its text is cut into pieces, with the line of each row', () => {
  const text = 'a,"b ""c"", d"\r\n,"line\r\nend"\n\n"",\r\nlast,"quoted\r"';
  const expected = [
    [1, 'bare a', 'quoted b "c", d'],
    [2, 'bare ', 'quoted line\r\nend'],
    [4],
    [5, 'quoted ', 'bare '],
    [6, 'bare last', 'quoted quoted\r'],
  ];
  for (let at = 0; at <= text.length; at++) {
    const reader = new CsvReader({ separator: ',', lineEnd: '\n' });
    const records = [...reader.add(text.slice(0, at)), ...reader.add(text.slice(at)), ...reader.end()];
    const rows = records.map(({ line, fields }) => [line, ...fields.map((one) => `${one.syntax} ${one.text}`)]);
    assert.deepEqual(rows, expected, `cut at ${at}`);
  }
  const open = new CsvReader({ separator: ',', lineEnd: '\n' });
  assert.equal([...open.add('a\nb,"b\n')].length, 1);
  assert.throws(() => [...open.end()], { code: 'INVALID_ARGUMENT', message: /^line 2: / });
});

test('JSON is read as JSON.parse reads it, however it is indented and cut', async () => {
  const objects = fc.array(fc.dictionary(fc.string(), fc.jsonValue()), { maxLength: 4 });
  await fc.assert(
    fc.property(objects, fc.nat(2), fc.nat(200), (rows, indent, cut) => {
      const text = JSON.stringify(rows, null, indent);
      const reader = new JsonReader('t', []);
      const records = [...reader.add(text.slice(0, cut)), ...reader.add(text.slice(cut)), ...reader.end()];
      const found = records.map(({ keys = [], fields }) =>
        fields.map(({ text, syntax }, i) => [keys[i], syntax === 'string' ? text : JSON.parse(text || 'null')]),
      );
      assert.deepEqual(found, JSON.parse(text).map(Object.entries));
    }),
  );
});

test('a file is read with the separators and line ends of any spreadsheet', async () => {
  const rows = [
    ['name', 'price, net', 'note'],
    ['Tea; green', '2,50', null],
    ['Müller', '3,20', 'two\nlines'],
  ];
  const write = (separator: string, lineEnd: string) =>
    rows.map((row) => row.map((v) => (/[,;\n]/.test(v ?? '') ? `"${v}"` : v)).join(separator) + lineEnd).join('');
  for (const separator of [',', ';', '\t', '|']) {
    for (const lineEnd of ['\n', '\r\n', '\r']) {
      const text = write(separator, lineEnd);
      const name = JSON.stringify(separator + lineEnd);
      assert.deepEqual(await read(text), rows, name);
      assert.deepEqual(await read(`${lineEnd}${text}${lineEnd}${lineEnd}`), rows, `${name} with blank lines`);
      assert.deepEqual(await read(`sep=${separator}${lineEnd}${text}`), rows, `${name} with its separator`);
    }
  }
  assert.deepEqual(await read('name;price\nTea;2,50\nMilk;1,20\n'), [
    ['name', 'price'],
    ['Tea', '2,50'],
    ['Milk', '1,20'],
  ]);
  assert.deepEqual(await read('word\na\n\nb\n""\n\n'), [['word'], ['a'], [null], ['b'], ['']]);
});

test('rows without values, separators at the end of each line, and spaces behind each separator are no content', async () => {
  const rows = [
    ['id', 'name'],
    ['1', 'a, b'],
    ['2', null],
  ];
  assert.deepEqual(await read('id;name\n;\n1;a, b\n  \n2;\n;\n'), rows);
  assert.deepEqual(await read('id, name\n1, "a, b"\n2,\n'), rows);
  assert.deepEqual(await read('id,name\n1, a\n'), [rows[0], ['1', ' a']]);
  assert.deepEqual(await read('id;name;;\n1;a;;\n'), [rows[0], ['1', 'a']]);
  assert.equal((await new Local('CREATE TABLE t (a)').import('\n')).report.rows, 0);
  await assert.rejects(read('\n'), { code: 'INVALID_ARGUMENT', message: /the file is empty/ });
  await assert.rejects(read('id;name;\n1;a;b\n'), { message: 'line 2: number of values: 3, of columns: 2' });
});

test('a separator is not guessed where two are possible', async () => {
  const text = '1;2,50\n2;3,20\n';
  await assert.rejects(read(text), { code: 'INVALID_ARGUMENT', message: /^line 1: .*"," or ";"/, hint: /sep=/ });
  for (const rows of [await read(`sep=;\n${text}`), await read(text, { separator: ';' })]) {
    assert.deepEqual(rows.at(-1), ['2', '3,20']);
  }
  const local = new Local('CREATE TABLE t (x TEXT, y TEXT, z TEXT)');
  await local.import('1,a;b,c\n2,d;e,f\n');
  assert.deepEqual(local.rows()[0], ['1', 'a;b', 'c']);
});

const shop = 'CREATE TABLE t (id INTEGER, Price DECIMAL(10,2), day DATE, name TEXT)';

test('a first line with the names of columns is no row, whatever their order', async () => {
  const local = new Local(shop);
  await local.import('name, ID\nAda,1\n');
  await local.import('1,2,2026-01-02,Ada\n');
  assert.deepEqual(local.rows(), [
    [1n, null, null, 'Ada'],
    [1n, 2n, '2026-01-02', 'Ada'],
  ]);
  for (const [header, message] of [
    ['id,customer', /^line 1: table t has no column "customer"/],
    ['id,name,ID', /^line 1: column "ID" is named twice/],
    ['Nummer,Preis,Tag,Kunde', /^line 1: "Nummer" is not a number, but column id is INTEGER/],
  ] as const) {
    await assert.rejects(local.import(`${header}\n`), { code: 'INVALID_ARGUMENT', message });
  }
});

test('an empty number is NULL, and a number that SQLite would store as text is refused', async () => {
  const local = new Local(shop);
  await local.import(',"",,\n', { values: 'text' });
  await local.import('id,price\n-1,+1.5e3\n 2 ,.5\n');
  assert.deepEqual(local.rows('SELECT id, price, name FROM t'), [
    [null, null, ''],
    [-1n, 1500n, null],
    [2n, 0.5, null],
  ]);
  for (const value of ['"2,50"', '"1,234.5"', '5 EUR', '0x10']) {
    await assert.rejects(local.import(`id,price\n1,2\n\n2,${value}\n`), { message: /^line 4: .* is not a number/ });
  }
});

test('a value is converted as SQLite would convert its text, and marked unless it reads as it was written', async () => {
  const types = ['INTEGER', 'REAL', 'NUMERIC', 'DATE', 'STRING', 'ANY', 'TEXT', ''];
  const local = new Local(`CREATE TABLE t (${types.map((type, i) => `c${i} ${type}`)})`);
  const { columns } = await describeTarget('t', local.run);
  const texts = fc
    .stringMatching(/^[+-]?(\d{1,8}|\d{18,20}|0\d)?(\.\d{0,3})?(e[+-]?\d)?$/)
    .filter((one) => /^[+-]?\.?\d/.test(one));
  await fc.assert(
    fc.property(texts, (text) => {
      local.rows(`INSERT INTO t VALUES (${types.map(() => '?')})`, ...types.map(() => text));
      const [stored = []] = local.rows('DELETE FROM t RETURNING *');
      for (const [i, column] of columns.entries()) {
        const conversion = convertField({ text, syntax: 'bare' }, column, { isTyped: false, hasDecimalComma: false });
        assert.ok('value' in conversion, text);
        const expected = stored[i] as CellValue;
        // SQLite reads only the first 19 digits of a number.
        if (text.replace(/\D/g, '').length < 19) {
          assert.equal(valueText(conversion.value).replace(/\.0$/, ''), valueText(expected).replace(/\.0$/, ''));
        }
        const readsSame = [String(conversion.value), valueText(conversion.value)].includes(text);
        assert.equal(conversion.isRespelled !== true, readsSame, `${text} in ${column.type}`);
      }
    }),
    { numRuns: 2_000 },
  );
});

test('each format gives its rows back', async () => {
  const schema = 'CREATE TABLE t (id INTEGER, "=a;b" TEXT, r REAL, b BLOB, u, twice AS (id * 2))';
  const parts = fc.constantFrom(...'\'= +-@;,"\r\n\t7ü\ufeff', "x'00'", '1.5', 'NULL');
  const text = fc.array(parts, { maxLength: 4 }).map((some) => some.join(''));
  const integer = fc.bigInt(-(2n ** 63n), 2n ** 63n - 1n);
  // Among other values, a whole REAL in JSON, or one from 1e15 on in CSV, becomes an INTEGER of the same value.
  const fraction = fc.double({ noNaN: true, noInteger: true, noDefaultInfinity: true });
  const values = [
    text,
    fc.double({ noNaN: true }),
    fc.uint8Array(),
    fc.oneof(text, integer, fraction, fc.uint8Array()),
  ];
  const row = fc.tuple(fc.bigInt(0n, 9n), ...values.map((value) => fc.option<CellValue>(value)));
  const formats = fc.constantFrom('csv' as const, 'exact-csv' as const, 'json' as const);
  await fc.assert(
    fc.property(fc.array(row, { maxLength: 4 }), formats, async (rows, format) => {
      const source = new Local(schema);
      for (const one of rows) {
        source.rows('INSERT INTO t VALUES (?, ?, ?, ?, ?)', ...one);
      }
      const { columns } = await describeTarget('t', source.run);
      const writer = new TableWriter(
        format,
        columns.map(({ name, affinity }) => ({ name, isUntyped: affinity === 'BLOB' })),
      );
      const copy = new Local(schema);
      await copy.import(writer.head() + writer.rows(source.rows()) + writer.tail());
      assert.deepEqual(copy.rows(), source.rows());
    }),
    { numRuns: 1_000 },
  );
});

test('no cell of a file for spreadsheets begins like a formula, with commas or semicolons as separators', () => {
  const writer = new TableWriter('csv', [{ name: '=name' }, { name: 'n' }]);
  const rows = ['=1+1', ' @a', '\t=x', "'-x", 'a;+b', 'a=b', 'a\n=b', 'a;"=b'].map((text) => [text, -1n]);
  assert.deepEqual((writer.head() + writer.rows(rows)).split('\r\n'), [
    `\ufeff"'=name","n"`,
    ...[`"'=1+1"`, `"' @a"`, `"'\t=x"`, `"''-x"`, `"a;'+b"`, '"a=b"', `"a\n'=b"`, `"a;'""=b"`].map(
      (field) => `${field},-1`,
    ),
    '',
  ]);
});

test('JSON makes a table with all keys of its rows, and keeps numbers, texts and nested values as they are written', async () => {
  const many = Array.from({ length: 6_000 }, (_, i) => `{"id": ${i}}`);
  const last = '{"id": 9007199254740993, "code": "007", "tags": {"price": 1.50}}';
  const rows = await read([...many, last].join('\n'));
  assert.deepEqual(
    [rows[0], rows[1], rows.at(-1)],
    [
      ['id', 'code', 'tags'],
      [0n, null, null],
      [9007199254740993n, '007', '{"price": 1.50}'],
    ],
  );
});

const customers = `CREATE TABLE t (id INTEGER PRIMARY KEY, mail TEXT COLLATE NOCASE UNIQUE, name TEXT COLLATE NOCASE NOT NULL,
    age INTEGER DEFAULT 18 CHECK (age >= 0));
  INSERT INTO t VALUES (1, 'a@example.com', 'ada', 36), (2, 'b@example.com', 'Bob', 40)`;

test('an update changes only the columns of the file, finds rows by any key, and lets the later of two lines win', async () => {
  const local = new Local(customers);
  const update = async (text: string) => Object.values((await local.import(text, { onConflict: 'update' })).counts);
  assert.deepEqual(await update('id,name\n1,Ada\n2,Bob\n3,Cy\n,Di\n3,Cyd\n'), [2, 2, 1]);
  assert.deepEqual(await update('mail,age\nB@example.com,41\n'), [0, 1, 0]);
  assert.deepEqual(await update('{"id": 1, "age": null}\n{"id": 2, "name": "Rob"}\n{"id": 3}'), [0, 2, 1]);
  assert.deepEqual(local.rows(), [
    [1n, 'a@example.com', 'Ada', null],
    [2n, 'b@example.com', 'Rob', 41n],
    [3n, null, 'Cyd', 18n],
    [4n, null, 'Di', 18n],
  ]);
  await assert.rejects(update('name\nEve\n'), { message: /^line 2: the row has no key/, hint: /Add id, or mail/ });
  await assert.rejects(update('id,mail,name\n5,a@example.com,Eve\n'), { message: /^line 2: UNIQUE/ });
});

test('JSON rows with varying keys share their statements, and get the defaults that SQLite gives', async () => {
  const defaults = ["'it''s'", '"a""b"', '[c]', 'word', 'TRUE', '-1.5', "x'01'", '(1 + 1 -- two\n)', 'NULL', '"true"'];
  const names = defaults.map((_, i) => `c${i}`);
  const schema = `CREATE TABLE t (id INTEGER PRIMARY KEY DEFAULT 7, code UNIQUE, ${names.map((name, i) => `${name} DEFAULT ${defaults[i]}`)});
    INSERT INTO t (code, c0) VALUES ('k3', 'old'), ('k10', 'old')`;
  const rows = Array.from({ length: 500 }, (_, i) => ({ code: `k${i}`, [names[i % names.length] as string]: `v${i}` }));
  for (const onConflict of ['keep', 'update'] as const) {
    const local = new Local(schema);
    const expected = new Local(schema);
    await local.import(JSON.stringify(rows), { onConflict });
    for (const row of rows) {
      const [, name] = Object.keys(row);
      const action = onConflict === 'keep' ? 'NOTHING' : `UPDATE SET ${name} = ?2`;
      expected.rows(`INSERT INTO t (code, ${name}) VALUES (?1, ?2) ON CONFLICT DO ${action}`, ...Object.values(row));
    }
    assert.deepEqual(local.rows(), expected.rows());
    assert.ok(local.statementCount < 30, `${local.statementCount} statements`);
  }
  const local = new Local('CREATE TABLE t (id INTEGER PRIMARY KEY DEFAULT 7, a)');
  await local.import('[{"a":1},{"id":5,"a":2},{"a":3}]');
  assert.deepEqual(local.rows('SELECT id FROM t').flat(), [1n, 5n, 6n]);
});

test('a preview counts all kinds of rows, names each refused one, and changes nothing', async () => {
  const local = new Local(customers);
  const before = local.rows();
  const file = 'id,name,age\n1,Ada,37\n2,Bob,40\n3,Cy,-1\n4,Di,x\n5,Eve,5\n6.5,Fay,5\n';
  const { counts, reasons, isComplete } = await local.preview(file, { onConflict: 'update' });
  assert.deepEqual([{ ...counts }, isComplete], [{ inserted: 1, updated: 1, unchanged: 1 }, true]);
  assert.deepEqual(
    reasons.map(({ message }) => message.slice(0, 13)),
    ['line 4: CHECK', 'line 5: "x" i', 'line 7: datat'],
  );
  assert.deepEqual(local.rows(), before);
});

test('a preview ends its trial after some refusals, or rows, and still checks all values', async () => {
  const local = new Local(customers);
  const file = (age: number) => ['name,age', ...Array(6_000).fill(`x,${age}`), 'x,old'].join('\n');
  const refused = await local.preview(file(-1));
  assert.deepEqual([refused.violations, refused.invalidRows, refused.isComplete], [20, 1, false]);
  const long = await local.preview(file(1), {}, 100);
  assert.deepEqual([long.counts.total, long.report.rows, long.invalidRows, long.isComplete], [5_000, 6_000, 1, false]);
});

test('a trigger that rolls back the transaction does not let a preview store rows', async () => {
  const trigger = "CREATE TRIGGER veto BEFORE INSERT ON t WHEN new.a = 3 BEGIN SELECT RAISE(ROLLBACK, 'no 3'); END";
  const local = new Local(`CREATE TABLE t (a INTEGER); ${trigger}`);
  await assert.rejects(local.preview('a\n1\n2\n3\n4\n'), { message: 'lines 2 to 5: no 3' });
  assert.deepEqual(local.rows(), []);
});

test('new rows of a file never overwrite or hide each other', async () => {
  const texts = new Local('CREATE TABLE t (id TEXT PRIMARY KEY NOT NULL DEFAULT (hex(randomblob(4))), name TEXT)');
  await assert.rejects(texts.import('id,name\n,Ann\n,Bob\n', { onConflict: 'update' }), {
    message: 'line 2: id is empty',
  });
  const mails = new Local('CREATE TABLE t (mail TEXT UNIQUE, name TEXT)');
  assert.equal((await mails.import('mail,name\n,Ann\n,Bob\n', { onConflict: 'update' })).counts.inserted, 2);
  for (const onConflict of ['keep', 'update'] as const) {
    await assert.rejects(new Local(customers).import('id,name\n,fresh\n2,Bob\n3,other\n', { onConflict }), {
      message: 'line 4: id 3 is new, and line 2, which has none, may get the same',
    });
  }
});

test("the user's choice wins against the ON CONFLICT clause of a table, which decides without one", async () => {
  const local =
    new Local(`CREATE TABLE t (id INTEGER PRIMARY KEY ON CONFLICT REPLACE, mail TEXT UNIQUE ON CONFLICT REPLACE);
    INSERT INTO t VALUES (1, 'a'), (2, 'b')`);
  await assert.rejects(local.import('id,mail\n1,z\n', { onConflict: 'fail' }), { message: /^line 2: UNIQUE/ });
  await assert.rejects(local.import('id,mail\n1,b\n', { onConflict: 'update' }), { message: /^line 2: UNIQUE/ });
  await local.import('id,mail\n1,b\n', { onConflict: 'keep' });
  await local.import('id,mail\n2,z\n');
  assert.deepEqual(local.rows('SELECT mail FROM t ORDER BY id').flat(), ['a', 'z']);
});

test('a list inside one JSON row is not taken for the rows', async () => {
  const ann = '{"id": 1, "name": "Ann", "pets": [{"id": 7, "name": "Rex"}]}';
  await assert.rejects(new Local(customers).import(ann, { ignoresExtraColumns: true }), { message: /may be one row/ });
  assert.deepEqual((await read(ann))[1]?.slice(0, 2), [1n, 'Ann']);
  assert.deepEqual(await read('{"data": [["a"], [1]]}'), [['a'], [1n]]);
  assert.deepEqual(await read('{"next": null, "data": [{"a": 1}]}'), [['a'], [1n]]);
});

test('views, full-text tables, keys without a type and tables that refer to themselves take rows', async () => {
  const view = `CREATE TABLE stored (a); CREATE VIEW t AS SELECT a FROM stored;
    CREATE TRIGGER store INSTEAD OF INSERT ON t BEGIN INSERT INTO stored VALUES (new.a); END`;
  for (const schema of [view, 'CREATE VIRTUAL TABLE t USING fts5(a)']) {
    assert.equal((await new Local(schema).import('a\nx\ny\n', { onConflict: 'keep' })).counts.inserted, 2);
  }
  for (const columns of ['id PRIMARY KEY, boss', 'id INTEGER PRIMARY KEY, boss INTEGER REFERENCES t']) {
    const local = new Local(`CREATE TABLE t (${columns}); INSERT INTO t VALUES (1, NULL)`);
    const { counts } = await local.import('id,boss\n2,\n1,2\n', { onConflict: 'update' });
    assert.deepEqual(counts, { inserted: 1, updated: 1, unchanged: 0 });
  }
});

test('names and values that only resemble each other stay apart', async () => {
  assert.deepEqual(await read('Ä,ä,[id],id\n1,2,3,4\n').then(([names]) => names), ['Ä', 'ä', '[id]', 'id']);
  assert.deepEqual((await read('name,type\ntype,name\n'))[1], ['type', 'name']);
});

test('truth values become 1 and 0, and a dot that may separate thousands needs a proof or a choice', async () => {
  const local = new Local('CREATE TABLE t (paid BOOLEAN, amount REAL)');
  const unclear = 'paid;amount\nTRUE;1.234\n';
  await assert.rejects(local.import(unclear), { message: /^line 2: "1.234" in column amount has a dot that may/ });
  await local.import(`${unclear}false;2.5\n`);
  await local.import(unclear, { hasDecimalComma: true });
  assert.deepEqual(local.rows().flat(), [1n, 1.234, 0n, 2.5, 1n, 1234]);
});

/** The values that a column of this type stores for the lines of a file. */
async function stored(type: string, texts: readonly string[], options: ImportOptions = {}): Promise<CellValue[]> {
  const local = new Local(`CREATE TABLE t (v ${type})`);
  await local.import(['v', ...texts.map((text) => `"${text}"`)].join('\n'), options);
  return local.rows().flat();
}

test('a number that would lose digits, zeros or its spelling as a code is refused', async () => {
  const changed = [
    '9400111899223197428490',
    '07867',
    '-007',
    '+491701234567',
    '0.12345678901234567890',
    '1e999',
    '1e-999',
  ];
  const cases = [
    ...['INTEGER', 'REAL', 'DECIMAL(30,20)', 'STRING'].flatMap((type) => changed.map((text) => [type, text] as const)),
    ['REAL', '9007199254740993'],
    ['INTEGER', '9007199254740993.0'],
    ['STRING', '1.10'],
    ['UUID', '12E3'],
  ] as const;
  for (const [type, text] of cases) {
    const refusal = { message: /^line 3: .* in column v would be stored as/, hint: /TEXT.*lenient/ };
    await assert.rejects(stored(type, ['1', text]), refusal, `${text} in ${type}`);
  }
  await assert.rejects(read('[{"v": 9400111899223197428490}]'), { message: /^line 1: .* would be stored as/ });
  await assert.rejects(new Local('CREATE TABLE t (a INT, b INT)').import('a,b\n,""\n'), /would be stored as NULL/);
  assert.deepEqual(await stored('REAL', ['\u22123.5']), [-3.5]);
  assert.deepEqual(await stored('INTEGER', ['07867'], { isLenient: true }), [7867n]);
  assert.deepEqual(
    await stored('REAL', ['2.50', '+5', '1E3', '-0', '0.10000000000000001', '1.000000000000000056e-01', '']),
    [2.5, 5, 1000, 0, 0.1, 0.1, null],
  );
});

test('dates are stored so that SQLite reads them, and those that it reads stay as they are', async () => {
  const kept = ['2024-02-29', '2026-11-23T14:05Z', '2026-11-23 14:05:00.000 +00:00', '14:05'];
  const converted = {
    '2026-11-23': ['23/11/2026', '11/23/2026', '23.11.2026', '2026/11/23', '23-Nov-2026', 'November 23rd, 2026'],
    '2026-01-01': ['1/1/2026', '2026-1-1', '2026年1月1日', ' 2026-01-01 '],
    '2026-11-23 00:05:00': ['11/23/2026 12:05 AM', '23.11.2026, 0:05'],
    '2026-11-23 14:05:00+01:00': ['2026-11-23 14:05:00+01', 'Mon, 23 Nov 2026 14:05:00 +0100'],
    '2026-11-23T14:05:00.5Z': ['2026-11-23T14:05:00,5 UTC'],
  };
  const sqlite = new Local();
  for (const [iso, texts] of [...Object.entries(converted), ...kept.map((text) => [text, [text]] as const)]) {
    assert.deepEqual(new Set(await stored('DATETIME', texts)), new Set([iso]));
    assert.notEqual(sqlite.rows('SELECT julianday(?)', iso)[0]?.[0], null, iso);
  }
  const numbers = await stored('TIMESTAMP', ['0', '1795442700', '1795442700000', '2461367.5', '']);
  assert.deepEqual(numbers, [0n, 1795442700n, 1795442700000n, 2461367.5, null]);
});

test('the whole column decides the order of day and month, and an unclear date is refused', async () => {
  const many = Array<string>(20_000).fill('01/02/2026');
  assert.equal((await stored('DATE', [...many, '23/11/2026']))[0], '2026-02-01');
  assert.equal((await stored('DATE', ['01/02/2026', '11/23/2026']))[0], '2026-01-02');
  for (const others of [[], ['23/11/2026', '11/23/2026'], ['23.11.2026'], ['31/02/2026']]) {
    await assert.rejects(stored('DATE', ['01/02/2026', ...others]), { message: /^line 2: .* the day or the month/ });
  }
  const numbers = [
    '46349',
    '46349.5',
    '2026',
    '20261123',
    '20261123140500',
    '202611231405',

    '1122026',
    '3122026',
  ];
  const texts = ['23/11/26', '2026-02-30', '0000-00-00', '2026-11', '2026-11-23 25:00', '2026-11-23 14:05 CST', 'soon'];
  for (const text of [...numbers, ...texts]) {
    await assert.rejects(stored('DATE', [text]), { message: /^line 2: .* in column v /, hint: /YYYY-MM-DD/ }, text);
  }
  assert.deepEqual(await stored('DATE', ['46349', 'soon'], { isLenient: true }), [46349n, 'soon']);
});
