import assert from 'node:assert/strict';
import { test } from 'node:test';
import { s3ServerMissing } from '../backup/s3-server.ts';
import { figuresAtSmallestSize } from '../bench/run-bench.ts';

test('the benchmark of a bucket has its figures at its smallest size', { skip: s3ServerMissing }, (t) => {
  const output = figuresAtSmallestSize(t, 'bucket');
  for (const name of [
    'write_p50_vs_put',
    'writes_per_put',
    'handover_ms',
    'failover_s',
    'idle_puts_per_day',
    'web_writes_per_put',
    'web_read_vs_put',
    'web_idle_reads_vs_no_gate',
  ]) {
    assert.match(output, new RegExp(`^figure bucket\\.${name} \\d`, 'm'));
  }
});
