import assert from 'node:assert/strict';
import { test } from 'node:test';
import { StatementBuffer } from './statement-buffer.ts';

test('a semicolon in a string, a comment or the body of a trigger ends no statement', () => {
  const buffer = new StatementBuffer();
  const lines = [
    "SELECT ';",
    "';/* ;",
    '*/ CREATE TRIGGER t AFTER INSERT ON a BEGIN',
    ' DELETE FROM b;',
    'END; SELECT 1; SEL',
    'ECT 2',
  ];
  const found = lines.map((line) => buffer.add(line));
  assert.deepEqual(found, [
    [],
    ["SELECT ';\n'"],
    [],
    [],
    ['CREATE TRIGGER t AFTER INSERT ON a BEGIN\n DELETE FROM b;\nEND', 'SELECT 1'],
    [],
  ]);
  assert.equal(buffer.isEmpty, false);
  assert.deepEqual(buffer.takeRest(), ['SEL\nECT 2']);
  assert.equal(buffer.isEmpty, true);
});

test('blank lines and comments begin no statement, so that a command may follow', () => {
  const buffer = new StatementBuffer();
  for (const line of ['', '  ', '-- words', 'SELECT 1; -- more']) {
    buffer.add(line);
    assert.equal(buffer.isEmpty, true, line);
  }
  buffer.add('/* open');
  assert.equal(buffer.isEmpty, false);
});
