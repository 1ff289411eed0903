/** Files as people and programs save them, each with the rows that it must give, or the message that must name why it cannot. */
import { gzipSync } from 'node:zlib';

export const schema = [
  `CREATE TABLE people (id INTEGER PRIMARY KEY, name TEXT NOT NULL, city TEXT DEFAULT 'unknown', price REAL CHECK (price >= 0), code STRING)`,
  'CREATE TABLE orders (person INTEGER REFERENCES people ON DELETE CASCADE)',
];

/** What the tables have before each file. */
export const reset = [
  'DELETE FROM people',
  "INSERT INTO people VALUES (9, 'Old', 'Oslo', 1, 'x')",
  'INSERT INTO orders VALUES (9)',
];

export type Row = readonly (bigint | number | string | null)[];

export const oldRow: Row = [9n, 'Old', 'Oslo', 1, 'x'];

export interface SavedFile {
  readonly name: string;
  readonly content: string | Uint8Array;
  /** What the user chooses. */
  readonly options?: {
    readonly encoding?: string;
    readonly skip?: number;
    readonly decimalComma?: true;
    readonly lenient?: true;
    readonly onConflict?: 'keep' | 'update';
  };
  /** All rows of the table afterwards; undefined if the file is refused. */
  readonly rows?: readonly Row[];
  /** What the user must be told. */
  readonly says?: RegExp;
}

const clean = 'id,name,city,price\n1,Müller,"Köln, Süd",2.5\n2,"A ""B""",Paris,1234\n';
const cleanRows: readonly Row[] = [[1n, 'Müller', 'Köln, Süd', 2.5, null], [2n, 'A "B"', 'Paris', 1234, null], oldRow];
const objects = [
  { id: 1, name: 'Müller', city: 'Köln, Süd', price: 2.5 },
  { id: 2, name: 'A "B"', city: 'Paris', price: 1234 },
];
const json = JSON.stringify(objects);
const separatedBy = (separator: string) => clean.replace(/,(?! )/g, separator);
const german = separatedBy(';').replace('2.5', '2,5').replace('1234', '1.234');

/** These give the rows of the clean file. */
const equivalents: Readonly<Record<string, string | Uint8Array>> = {
  'clean.csv': clean,
  'excel.csv': `\ufeff${clean.replaceAll('\n', '\r\n')}`,
  'old-mac.csv': clean.replaceAll('\n', '\r'),
  'no-last-line-end.csv': clean.trimEnd(),
  'semicolons.csv': separatedBy(';'),
  'sep-line.csv': `sep=;\r\n${separatedBy(';')}`,
  'unicode-text.txt': Buffer.from(`\ufeff${separatedBy('\t')}`, 'utf16le'),
  'spaced.csv': separatedBy(', '),
  'empty-rows.csv': `\n${clean},,,\n\n,,,\n`,
  'trailing-separators.csv': clean.replaceAll('\n', ',,\n'),
  'brackets.csv': clean.replace(/^.*/, '[ID],[Name],[City],[Price]'),
  'array.json': json,
  'pretty.json': `\ufeff${JSON.stringify(objects, null, 2).replaceAll('\n', '\r\n')}`,
  'lines.jsonl': objects.map((one) => `${JSON.stringify(one)}\n`).join(''),
  'wrapped.json': `{"count": 2, "errors": [], "data": ${json}}`,
  'key-case.json': json.replace('"name"', '"Name"'),
  'arrays.json': JSON.stringify([Object.keys(objects[0] ?? {}), ...objects.map(Object.values)]),
};

/** These store nothing. */
const refused: Readonly<Record<string, readonly [string | Uint8Array, RegExp]>> = {
  'windows-1252.csv': [Buffer.from(clean, 'latin1'), /line 2, byte 4: 0xfc is not valid UTF-8.*encoding/is],
  'workbook.xlsx': [Buffer.from('PK\x03\x04\x14\0'), /a ZIP file or a spreadsheet/],
  'packed.csv.gz': [gzipSync(clean), /compressed with gzip/],
  'thousands.csv': ['id,name,price\n1,Tea,1,234.50\n', /line 2: number of values: 4, of columns: 3/i],
  'quoted-thousands.csv': ['id,name,price\n1,Tea,"1,234.50"\n', /line 2: "1,234.50" is not a number/i],
  'decimal-comma.csv': [german, /line 2: "2,5" is not a number.*decimal.comma/is],
  'changed.csv': ['id,name,code\n1,a,07867\n', /line 2: "07867" in column code would be stored as 7867.*lenient/is],
  'short-row.csv': [`${clean}3,Ada\n`, /line 4: number of values: 2, of columns: 4/i],
  'open-quote.csv': ['id,name,city\n1,"Ada,London\n2,Bob,Paris\n', /line 2: a double quote is not closed/i],
  'open-quote-before-another.csv': [
    'id,name,city\n1,"Ada,Bath\n2,"Bob",Paris\n',
    /line 2: a double quote is not closed/i,
  ],
  'title.csv': [`People of 2026\n${clean}`, /(title above|lines above).*(--skip 1|set to 1)/s],
  'two-files.csv': [clean + clean, /line 4: it names the columns again/i],
  'fails-a-check.csv': [`${clean}3,Ada,Bath,-1\n`, /line 4: CHECK constraint failed/i],
  'existing-key.csv': ['id,name\n1,Ada\n9,Bob\n', /line 3: UNIQUE constraint failed/i],
  'cut-off.json': [json.slice(0, -1), /the JSON array is not closed/],
  'trailing-comma.json': ['[\n{"id": 1,\n "name": "a",}]', /line 3: invalid JSON/i],
  'key-twice.json': ['[{"name": "a", "Name": "b"}]', /column "Name" is named twice/],
  'minified.json': [json.replace('1234', '"much"'), /line 1, row 2: "much" is not a number/i],
};

const updates = 'id,name\n9,New\n1,Ada\n';
const ada: Row = [1n, 'Ada', 'unknown', null, null];

export const savedFiles: readonly SavedFile[] = [
  ...Object.entries(equivalents).map(([name, content]) => ({ name, content, rows: cleanRows })),
  ...Object.entries(refused).map(([name, [content, says]]) => ({ name, content, says })),
  {
    name: 'encoding.csv',
    content: Buffer.from(clean, 'latin1'),
    options: { encoding: 'windows-1252' },
    rows: cleanRows,
  },
  { name: 'german.csv', content: german, options: { decimalComma: true }, rows: cleanRows },
  { name: 'skipped-title.csv', content: `People of 2026\n${clean}`, options: { skip: 1 }, rows: cleanRows },
  {
    name: 'altered.csv',
    content: 'id,name,code\n1,a,07867\n2,b,08.30\n',
    options: { lenient: true },
    rows: [[1n, 'a', 'unknown', null, 7867n], [2n, 'b', 'unknown', null, 8.3], oldRow],
    says: /line 2, column code: "07867" is stored as 7867; likewise 1 more \(line 3\)/,
  },
  {
    name: 'null-and-empty.csv',
    content: 'id,name,city\n1,,\n2,"",""\n',
    rows: [[1n, '', null, null, null], [2n, '', '', null, null], oldRow],
  },
  {
    name: 'missing-keys.json',
    content: '[{"id": 1, "name": "Ada"}, {"id": 2, "name": "Bob", "city": null}]',
    rows: [ada, [2n, 'Bob', null, null, null], oldRow],
  },
  {
    name: 'keep.csv',
    content: updates,
    options: { onConflict: 'keep' },
    rows: [ada, oldRow],
    says: /1 left as before/,
  },
  {
    name: 'update.csv',
    content: updates,
    options: { onConflict: 'update' },
    rows: [ada, [9n, 'New', 'Oslo', 1, 'x']],
    says: /1 (updated|changed)/,
  },
  {
    name: 'keep-with-a-check.csv',
    content: 'id,name,price\n1,Tea,-1\n2,Milk,2\n',
    options: { onConflict: 'keep' },
    says: /line 2: CHECK constraint failed/i,
  },
];
