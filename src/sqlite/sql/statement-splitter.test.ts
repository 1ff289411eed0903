import assert from 'node:assert/strict';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { fc } from '../../../test/fast-check.ts';
import { classifyStatement, splitScript, splitStatements, tokenize } from '../../sql-text/interface.ts';
import type { SqlValue } from '../driver/types.ts';
import { bindParameters } from '../driver/value-binding.ts';
import { readStatements } from './statement-text.ts';

/** SQLite accepts all of these. Many of its keywords are also names. */
const schema = `
  CREATE TABLE event (start, end, "begin", key, [if], replace, trigger, temp, explain);
  CREATE TABLE begin (end, "case");
  CREATE TABLE trigger (replace);`;

const statements = [
  `CREATE TRIGGER g AFTER UPDATE OF end ON event WHEN new.end > old.end
   BEGIN UPDATE event SET end = NEW.start; UPDATE event SET start = end; END`,
  'CREATE TRIGGER begin AFTER UPDATE OF begin, end ON event WHEN new.begin BEGIN SELECT end FROM event; DELETE FROM begin; END',
  'CREATE TRIGGER end BEFORE DELETE ON begin BEGIN SELECT CASE end WHEN end THEN end ELSE 1 END end; SELECT ";", 1 AS end; END',
  'create temp trigger if not exists "x;" after insert on event begin select 1; /* ; end; */ select 2; -- end;\n end',
  'CREATE TEMPORARY TRIGGER t2 INSTEAD OF INSERT ON main.shown BEGIN REPLACE INTO trigger VALUES (1); WITH a AS (SELECT 1) SELECT * FROM a; END',
  'EXPLAIN CREATE TRIGGER g2 AFTER INSERT ON event BEGIN SELECT 1; SELECT 2; END',
  'EXPLAIN QUERY PLAN CREATE TEMP TRIGGER g2 AFTER INSERT ON event BEGIN SELECT 1; SELECT 2; END',
  'CREATE VIEW trigger2 AS SELECT end, begin FROM event',
  'CREATE TABLE temp.trigger (begin, end)',
  'CREATE INDEX end ON event (end)',
  'INSERT INTO trigger DEFAULT VALUES',
  'SELECT end, begin, key, if, replace, trigger, temp, explain, CASE WHEN end THEN begin END FROM event',
  'SELECT replace(end, begin, key) FROM event end',
  "SELECT ';', ';;' || `end`, [end], x'3b' FROM event",
  'SELECT 1 /* ; */ -- ;\n + 2',
  'SELECT 1 \v\f AS a',
  'SELECT $a(;), :b::c(;), @d, ?1',
  'REPLACE INTO begin (end) VALUES (1)',
  'BEGIN',
  'SAVEPOINT begin',
  'RELEASE begin',
  'END',
  'PRAGMA user_version = 3',
];

/** node:sqlite prepares the first statement of a text; `sourceSQL` is what SQLite took of it. */
function splitBySqlite(db: DatabaseSync, sql: string): string[] {
  const found: string[] = [];
  for (let rest = sql; rest.trim() !== '';) {
    const { sourceSQL } = db.prepare(rest);
    found.push(sourceSQL);
    rest = rest.slice(sourceSQL.length);
  }
  return found;
}

test('a script is cut where SQLite cuts it, whatever its columns are called', () => {
  using db = new DatabaseSync(':memory:', { enableDoubleQuotedStringLiterals: true });
  db.exec(`${schema} CREATE VIEW shown AS SELECT * FROM event;`);
  const script = statements.map((sql) => `${sql};`).join('');
  assert.deepEqual(
    splitBySqlite(db, script),
    statements.map((sql) => `${sql};`),
  );
  assert.deepEqual(splitStatements(script), statements);
  assert.deepEqual(splitScript(`${script} SELECT`), { statements, rest: ' SELECT' });
});

test('a trigger that is being typed is complete with its last line', () => {
  const lines = ['CREATE TRIGGER g AFTER UPDATE OF end ON event', 'BEGIN', 'UPDATE event SET end = 1;', 'END;'];
  for (let count = 1; count < lines.length; count++) {
    assert.deepEqual(splitScript(lines.slice(0, count).join('\n')).statements, [], `${count} lines`);
  }
  assert.equal(splitScript(lines.join('\n')).statements.length, 1);
});

test('a trigger without a body does not swallow what follows it', () => {
  assert.equal(splitStatements('CREATE TRIGGER g AFTER INSERT ON t; SELECT 1').length, 2);
});

test('a table expression may have the name of a statement', () => {
  assert.equal(
    classifyStatement('WITH replace AS (SELECT 1), x (a) AS NOT MATERIALIZED (SELECT 2) SELECT * FROM replace'),
    'read',
  );
  assert.equal(classifyStatement('WITH RECURSIVE x (replace) AS (SELECT 1) REPLACE INTO t SELECT * FROM x'), 'write');
});

test('the forms of Tcl belong to every kind of named parameter', () => {
  const texts = tokenize(':a::b(c) @::d #e(f) $g').map(({ kind, text }) => [kind, text]);
  assert.deepEqual(
    texts,
    [':a::b(c)', '@::d', '#e(f)', '$g'].map((text) => ['parameter', text]),
  );
});

const blanks = ['', ' ', '\n', '\t\v', '\f\r', ' \uFEFF', '/*;*/', '/**/', '/*/ ; */', "/* ' */", '--;\n', '-- "\r\n'];
const values =
  `'a;' "b;" '' ';'';' """" [a;b] \`end\` begin end ünï x'3b' X'' ? ?7 :a :a::b $x(;) @z(a;b) $::q #a 1 .5 1. 0x1F 1e5 1.5E-3 1_0 a$b
  t.end t."a;b" '{}'->>'a' CASE/**/end/**/WHEN/**/1/**/THEN/**/end/**/END replace(end,1,2)`.split(/\s+/);

test('whatever stands between semicolons, a text is cut where SQLite cuts it, and its parameters are counted alike', async () => {
  using db = new DatabaseSync(':memory:', {
    enableDoubleQuotedStringLiterals: true,
    allowBareNamedParameters: false,
  });
  db.exec('CREATE TABLE t (begin, end, ünï, a$b, "a;b")');
  const blank = fc.constantFrom(...blanks);
  const cell = fc.tuple(fc.constantFrom(...values), blank).map((parts) => parts.join(''));
  const select = fc
    .tuple(blank, blank, fc.array(cell, { minLength: 1, maxLength: 5 }))
    .map(([first, second, cells]) => `${first}SELECT ${second}${cells.join(',')} FROM t`);
  await fc.assert(
    fc.property(select, select, (first, second) => {
      const statement = db.prepare(`${first};${second}`);
      const [found, ...others] = readStatements(`${first};${second}`);
      assert.ok(found !== undefined && others.length === 1);
      assert.deepEqual(splitStatements(statement.sourceSQL), [found.sql]);
      const given = found.parameters.names.map(() => 1n);
      const bound = bindParameters(found.parameters, given) as SqlValue[];
      statement.get(...bound);
      assert.throws(() => statement.get(...bound, 1n), { code: 'ERR_SQLITE_ERROR', message: /out of range/ });
    }),
    { numRuns: 3000 },
  );
});
