/** `test/versions` checks the differences between 3.51 and 3.53 against both versions of SQLite. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { requireCompatibleSqlite } from './sqlite-differences.ts';

function isRefused(sql: string, own: string, sqlite: string | undefined): boolean {
  const readers = [{ replicaName: 'two', versions: sqlite === undefined ? undefined : { sqlite } }];
  try {
    requireCompatibleSqlite({ sql, tables: new Map() }, readers, own);
    return false;
  } catch (error) {
    assert.equal((error as { code?: string }).code, 'UNSUPPORTED_STATEMENT');
    return true;
  }
}

test('a statement is refused only if the version that changed it lies between the two nodes, in the direction that breaks', () => {
  const stored = (expression: string) => `CREATE TABLE t (x REAL, v AS (${expression}) STORED)`;
  const cases = [
    ['ALTER TABLE t ALTER x SET NOT NULL', '3.100.0', '3.51.3', true],
    ['ALTER TABLE t ALTER x SET NOT NULL', '3.53.4', '3.52.0', false],
    ['ALTER TABLE t ALTER x SET NOT NULL', '3.53.4', undefined, false],
    ['ALTER TABLE t ALTER x SET NOT NULL', '3.54.1', '3.53.4', false],
    ['ALTER TABLE t ADD CHECK (x > 0)', '3.53.4', '3.51.3', true],
    ['ALTER TABLE t ADD CHECK (x > 0)', '3.53.4', '3.54.1', false],
    ['ALTER TABLE t ADD CHECK (x > 0)', '3.54.1', '3.53.4', true],
    ['ALTER TABLE t ADD CONSTRAINT positive CHECK (x > 0)', '3.54.1', '3.53.4', true],
    ['ALTER TABLE t DROP CONSTRAINT parent', '3.54.1', '3.53.4', true],
    ['CREATE VIEW v AS SELECT median(1)', '3.51.3', '3.53.4', false],
    [stored("x || ''"), '3.51.3', '3.53.4', true],
    [stored("x || ''"), '3.51.3', '3.51.2', false],
    [stored("x || ''"), '3.53.4', '3.53.0', false],
    [stored('json_array(x)'), '3.53.4', '3.53.1', true],
    [stored("date(x, 'end of month')"), '3.53.4', '3.54.1', true],
    [stored("date(x, 'start of month')"), '3.54.1', '3.53.4', false],
    [stored("printf('%J', 'x')"), '3.54.1', '3.53.4', true],
    [stored("FORMAT('{%.3j}', 'x')"), '3.53.4', '3.54.1', true],
    [stored("printf('%d%%j', 1)"), '3.54.1', '3.53.4', false],
    [stored("printf('%s', strftime('%j', x))"), '3.54.1', '3.53.4', false],
    ['ALTER TABLE t ADD COLUMN oid', '3.53.4', '3.54.1', true],
    ['ALTER TABLE t RENAME a TO "rowid"', '3.53.4', '3.54.1', true],
    ['ALTER TABLE t RENAME TO oid', '3.53.4', '3.54.1', false],
  ] as const;
  assert.deepEqual(
    cases.filter(([sql, own, other, expected]) => isRefused(sql, own, other) !== expected),
    [],
  );
});
