import assert from 'node:assert/strict';
import { test } from 'node:test';
import { describeTimeProfile } from '../../scripts/testing/time-profile.ts';

test('the profile adds up the files of each folder, and lists the largest first', () => {
  const files = [
    { name: 'test/server.test.ts', processorMs: 40_000 },
    { name: 'src/sqlite/merge/merge.test.ts', processorMs: 35_000 },
    { name: 'src/sqlite/schema.test.ts', processorMs: 25_000 },
  ];
  const [totals, ...lines] = describeTimeProfile(files, 60_000);
  assert.match(totals ?? '', /3 files took 60 s on \d+ cores, and 100 s of processor time/);
  assert.deepEqual(lines.slice(0, 4), [
    '    60 s  60 %  src/sqlite',
    '    40 s  40 %  test',
    '--- the files that took most of it',
    '    40 s  40 %  test/server.test.ts',
  ]);
});
