import assert from 'node:assert/strict';
import { test } from 'node:test';
import { complete } from './completion.ts';

test('completion offers tables behind FROM, columns of a table behind its dot, keywords in the case that was begun', () => {
  const schema = new Map([
    ['orders', ['id', 'total sum']],
    ['people', ['id', 'name']],
  ]);
  const source = {
    commands: new Map([
      ['.mode', ['csv', 'json']],
      ['.nodes', []],
    ]),
    schema,
  };
  assert.deepEqual(complete('select * from ', source)[0], ['orders', 'people']);
  assert.deepEqual(complete('select people.', source)[0], ['id', 'name']);
  assert.deepEqual(complete('select orders.t', source), [['"total sum"'], 't']);
  assert.deepEqual(complete('sel', source), [['select'], 'sel']);
  assert.deepEqual(complete('SEL', source), [['SELECT'], 'SEL']);
  assert.deepEqual(complete('.mode j', source), [['json'], 'j']);
  assert.deepEqual(complete('.no', source), [['.nodes'], '.no']);
});
