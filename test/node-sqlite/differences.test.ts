/** The table of docs/node-sqlite.md is true. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { type Call, outcomesOf } from './both-modules.ts';

interface Difference {
  readonly subject: string;
  readonly here: string;
  /** Matches the result or the error of each call here, and of none with `node:sqlite`. */
  readonly outcome: RegExp;
  readonly calls: readonly Call[];
}

const refusal = /^quorate\/sqlite does not support/;

/** The second value of an iteration, with a write before it. */
function afterDelete(sql: string): Call {
  return ({ db }) => {
    const rows = db.prepare(sql).iterate();
    rows.next();
    db.exec('DELETE FROM t WHERE a = 2');
    return rows.next().value.a;
  };
}

const differences: readonly Difference[] = [
  {
    subject: '`createSession()`, `applyChangeset()`',
    here: 'are refused; use [change streams](change-streams.md)',
    outcome: refusal,
    calls: [({ db }) => db.createSession().close(), ({ db }) => db.applyChangeset(new Uint8Array())],
  },
  {
    subject: '`loadExtension()`, `setAuthorizer()`, `deserialize()`, `createModule()`',
    here: 'are refused',
    outcome: refusal,
    calls: [
      ({ db }) => db.loadExtension('none'),
      ({ db }) => db.setAuthorizer(() => 0),
      ({ db }) => db.deserialize(db.serialize()),
      ({ db }) => db.createModule('empty', { columns: [{ name: 'a', type: 'TEXT' }], rows: () => [] }),
    ],
  },
  {
    subject: '`stat()` and `resetStats()` of a statement',
    here: 'are refused',
    outcome: refusal,
    calls: [({ db }) => db.prepare('SELECT 1').resetStats()],
  },
  {
    subject: 'setting `limits`, URI parameters other than `mode`',
    here: 'are refused',
    outcome: refusal,
    calls: [
      ({ open }) => open({ limits: { column: 9 } }).isOpen,
      ({ db }) => Reflect.set(db.limits, 'column', 9),
      ({ open, file }) => open({}, `file:${file}?immutable=1`).isOpen,
    ],
  },
  {
    subject: 'using a connection inside its own `function()` or `aggregate()`',
    here: 'is refused',
    outcome: refusal,
    calls: [({ db }) => [db.function('nested', () => db.exec('SELECT 1')), db.exec('SELECT nested()')]],
  },
  {
    subject: '`defensive: false`, `enableDefensive(false)`',
    here: 'have no effect',
    outcome: /belongs to a virtual table/,
    calls: [
      ({ open }) =>
        open({ defensive: false }).exec('BEGIN; CREATE VIRTUAL TABLE f USING fts5 (a); DELETE FROM f_content'),
    ],
  },
  {
    subject: 'the default of `timeout`',
    here: 'is [that of better-sqlite3](better-sqlite3.md), not 0, so that a write can wait for the next primary',
    outcome: /^5000$/,
    calls: [({ db }) => db.prepare('PRAGMA busy_timeout').get().timeout],
  },
  {
    subject: 'a write, pragma or transaction statement during `iterate()`',
    here: 'first reads the remaining rows into memory, so the iteration does not see it. With over 1,000,000 rows left, the iteration fails; read with a second connection',
    outcome: /^2$|over 1000000 rows/,
    calls: [
      afterDelete('SELECT a FROM t'),
      afterDelete('WITH RECURSIVE n(a) AS (SELECT 5 UNION ALL SELECT a + 1 FROM n) SELECT a FROM n'),
    ],
  },
  {
    subject: '`backup()`',
    here: 'ignores `rate`, and calls `progress` once',
    outcome: /^1$/,
    calls: [
      async ({ sqlite, db, file }) => {
        let calls = 0;
        db.exec('INSERT INTO t VALUES (zeroblob(50000))');
        await sqlite.backup(db, `${file}.copy`, { rate: 1, progress: () => ++calls });
        return calls;
      },
    ],
  },
];

test('docs/node-sqlite.md has exactly the differences of the interface', () => {
  const lines = readFileSync(new URL('../../docs/node-sqlite.md', import.meta.url), 'utf8').split('\n');
  assert.deepEqual(
    lines.filter((line) => line.startsWith('|')).slice(2),
    differences.map(({ subject, here }) => `| ${subject} | ${here} |`),
  );
});

for (const { subject, outcome, calls } of differences) {
  test(`quorate/sqlite still differs in ${subject}`, async () => {
    for (const call of calls) {
      const { expected, actual } = await outcomesOf(call);
      assert.match(String(actual?.message ?? actual), outcome);
      assert.doesNotMatch(String(expected?.message ?? expected), outcome);
    }
  });
}
