import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseColumnList, parsePublishedTable } from './publication.ts';

test('a published table is a name with an optional parent and condition', () => {
  assert.deepEqual(parsePublishedTable('Customer'), { name: 'Customer' });
  assert.deepEqual(parsePublishedTable('"my orders" through customer WHERE total > 1'), {
    name: 'my orders',
    through: 'customer',
    where: 'total > 1',
  });
  for (const text of ['', "customer region = 'eu'", 'orders through', '* where true', '""', 'orders through ""']) {
    assert.throws(() => parsePublishedTable(text), { code: 'INVALID_ARGUMENT' }, text);
  }
});

test('an empty condition is refused, instead of publishing all rows', () => {
  for (const condition of ['', ' ', '\n', '/* */', '-- region']) {
    const text = `orders through customer where ${condition}`;
    assert.throws(() => parsePublishedTable(text), { code: 'INVALID_ARGUMENT', message: /empty/ }, text);
  }
});

test('the names in a list of columns can have quotes, and then contain any character', () => {
  const id = { table: 'customer', names: ['id'], isExcluded: false };
  assert.deepEqual(parseColumnList('customer:id'), id);
  assert.deepEqual(parseColumnList('"customer" : [id]'), id);
  assert.deepEqual(parseColumnList('my orders:first name,e-mail'), {
    table: 'my orders',
    names: ['first name', 'e-mail'],
    isExcluded: false,
  });
  assert.deepEqual(parseColumnList('"order":-secret, -`a,b:c`,-"say ""hi"""'), {
    table: 'order',
    names: ['secret', 'a,b:c', 'say "hi"'],
    isExcluded: true,
  });
  assert.deepEqual(parseColumnList('t:"-a"'), { table: 't', names: ['-a'], isExcluded: false });
  for (const text of [
    '',
    'customer',
    'customer:',
    'customer: ',
    ':id',
    '"":id',
    'customer:id,',
    'customer:-',
    't:-a,b',
    't:a:b',
  ]) {
    assert.throws(() => parseColumnList(text), { code: 'INVALID_ARGUMENT' }, text);
  }
});
