import assert from 'node:assert/strict';
import type { IncomingMessage } from 'node:http';
import { test } from 'node:test';
import { changeQuery } from './change-events.ts';

const parse = (url: string) => changeQuery({ url, headers: {} } as IncomingMessage).request;

test('a request for changes with an unknown parameter or value is refused, instead of streaming something else', () => {
  assert.equal(parse('/v1/changes/shop?rows=true').rows, true);
  assert.equal(parse('/v1/changes/shop?rows=false').rows, false);
  assert.equal(parse('/v1/changes/shop').rows, false);
  for (const query of ['rows=1', 'table=orders', 'format=json', 'where={', 'where={}']) {
    assert.throws(() => parse(`/v1/changes/shop?${query}`), { code: 'INVALID_ARGUMENT' }, query);
  }
});

test('ignoreDrops=false differs from no value, which leaves the decision to the token', () => {
  const values = ['', '?ignoreDrops=true', '?ignoreDrops=false'].map(
    (query) => parse(`/v1/changes/shop${query}`).ignoreDrops,
  );
  assert.deepEqual(values, [undefined, true, false]);
});

test('an empty or repeated parameter is refused, instead of streaming more than was wanted', () => {
  for (const query of ['where=', 'where=+', 'tables=', 'consumer=', 'rows=', 'format=', 'where=a&where=b']) {
    assert.throws(() => parse(`/v1/changes/shop?${query}`), { code: 'INVALID_ARGUMENT' }, query);
  }
  assert.equal(parse('/v1/changes/shop?after=&rows=true').after, '');
});

test('a condition can contain question marks, which URLs need not encode', () => {
  const { pathname, search } = new URL("http://server/v1/changes/shop?where=name='Tea?'&tables=product");
  const { where, tables } = parse(pathname + search);
  assert.deepEqual({ where, tables }, { where: "name='Tea?'", tables: ['product'] });
});
