import assert from 'node:assert/strict';
import { mkdtempDisposableSync, readFileSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { TableCatalogue } from './table-catalogue.ts';
import { uniqueIndexes } from './unique-indexes.ts';

const schemaFormatOffset = 44;

for (const format of [1, 4]) {
  test(`index expressions are read without their sort order in schema format ${format}`, () => {
    using folder = mkdtempDisposableSync(path.join(os.tmpdir(), 'quorate-indexes-'));
    const file = path.join(folder.path, 'db');
    {
      using created = new DatabaseSync(file);
      created.exec('CREATE TABLE t (a, desc); CREATE UNIQUE INDEX u ON t (lower(a) DESC, a + 1 asc, a || desc)');
    }
    const bytes = readFileSync(file);
    bytes.writeUInt32BE(format, schemaFormatOffset);
    writeFileSync(file, bytes);
    using db = new DatabaseSync(file, { readBigInts: true });
    const [index] = uniqueIndexes(db, new TableCatalogue(db).current.tables.get('t') ?? assert.fail('no table'));
    const expressions = index?.columns.map(({ expression }) => expression.trim());
    assert.deepEqual(expressions, ['lower(a)', 'a + 1', 'a || desc']);
  });
}
