import assert from 'node:assert/strict';
import { test } from 'node:test';
import { eventsText } from './events-command.ts';
import { topText } from './top-text.ts';

const running = {
  transactions: [
    {
      id: 4_007,
      database: 'shop',
      user: 'ada',
      address: '10.0.0.7:51840',
      durationMs: 9_100,
      idleMs: 8_900,
      statements: 3,
      sql: 'DELETE FROM cart',
      state: 'write',
      waitsFor: 0,
      blocked: 1,
      forwarded: false,
    },
  ],
  statements: [],
  connections: [],
};
const cost = {
  database: 'shop',
  user: 'ada',
  sql: 'SELECT * FROM cart',
  count: 81_000,
  rows: 243_000,
  totalMs: 912_000.5,
  p99Ms: 24.576,
  maxMs: 310.2,
  waitedMs: 4_100.9,
};
const costs = { durationMs: 7_300_000, statements: [cost] };

test('a narrow terminal has fewer columns, and always the statement', () => {
  const wide = topText(running, costs);
  assert.match(wide, /^4007 +shop +ada +10\.0\.0\.7:51840 +9\.1 s +BLOCKS 1, idle for 8\.9 s +DELETE FROM cart$/m);
  assert.match(wide, /^most time in the last 2 h:$/m);
  const lines = topText(running, costs, 60).split('\n');
  assert.ok(lines.every((line) => line.length <= 60));
  assert.ok(['DELETE FROM cart', 'SELECT * FROM cart'].every((sql) => lines.some((line) => line.endsWith(sql))));
});

test('events name their databases, and what is missing is said', () => {
  const event = {
    node: 'two',
    atMs: 0,
    lastAtMs: 1_000,
    times: 5,
    kind: 'elected',
    level: 'note',
    count: 5,
    text: 'two replaced one as primary',
    detail: 'Nothing was lost.',
    databases: ['a', 'b', 'c'],
  };
  assert.equal(
    eventsText({ events: [event], missing: ['three: no answer'] }),
    `1970-01-01T00:00:01Z  two  a, b, c and 2 more: two replaced one as primary
                      Nothing was lost.
MISSING: three: no answer
`,
  );
});
