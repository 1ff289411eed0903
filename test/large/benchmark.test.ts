import assert from 'node:assert/strict';
import { test } from 'node:test';
import { figuresAtSmallestSize } from '../bench/run-bench.ts';

test('the benchmark of a large table has its figures at its smallest size', (t) => {
  const output = figuresAtSmallestSize(t, 'large');
  for (const name of ['peak_rss_mb', 'everywhere_vs_sqlite', 'vs_sqlite.rebuild', 'vs_sqlite.drop_table']) {
    assert.match(output, new RegExp(`^figure large\\.${name} \\d`, 'm'));
  }
});
