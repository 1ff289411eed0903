import assert from 'node:assert/strict';
import original, { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { type Any, attempt, type Call, outcomesOf } from './both-modules.ts';

const each = <Item>(items: readonly Item[], action: (item: Item) => unknown) =>
  items.map((item) => attempt(() => action(item)));

const namesOfNewerNode = ['Database', 'Statement'].filter((name) => !(name in original));

const numbers = [1, 1.5, Number.NaN, 2 ** 60, 1n, 2n ** 53n, -(2n ** 63n), 2n ** 63n];
const blobs = [Buffer.from('ab'), new Uint8Array(), new Uint16Array([1, 2]).subarray(1), new ArrayBuffer(2)];
const values = [...numbers, ...blobs, 'é', null, undefined, true, {}, [1], Symbol('a'), Promise.resolve()];
const flags = ['readBigInts', 'returnArrays', 'allowBareNamedParameters', 'allowUnknownNamedParameters'];

const cases: Record<string, Call> = {
  'exports and methods': ({ sqlite, db }) => {
    using plain = new DatabaseSync(':memory:');
    const missing = (real: object, own: object) =>
      [real, Object.getPrototypeOf(real)].flatMap(Reflect.ownKeys).filter((name) => !(name in own));
    return [
      Object.keys(sqlite.default ?? sqlite).filter((name) => !namesOfNewerNode.includes(name)),
      sqlite.constants,
      missing(plain, db),
      missing(plain.prepare('SELECT 1'), db.prepare('SELECT 1')),
      missing(plain.createTagStore(), db.createTagStore()),
      attempt(() => new sqlite.StatementSync()),
    ];
  },
  'the names without Sync': ({ sqlite }) =>
    ['Database', 'Statement'].map((name) => namesOfNewerNode.includes(name) || sqlite[name] === sqlite[`${name}Sync`]),
  'a virtual table of a database in memory': ({ open }) => {
    const db = open({}, ':memory:');
    const module = { columns: [{ name: 'a', type: 'TEXT' }], rows: () => [['x'], ['y']] };
    if (!('createModule' in DatabaseSync.prototype)) {
      return [];
    }
    db.createModule('letters', module);
    return db.prepare('SELECT a FROM letters').all();
  },
  'subclasses and instanceof': ({ sqlite, file }) =>
    [file, ':memory:'].map((location) => {
      class Own extends sqlite.DatabaseSync {}
      using db = Reflect.construct(Own, [location]) as Any;
      return [
        db instanceof Own,
        db.prepare('SELECT 1') instanceof sqlite.StatementSync,
        db instanceof sqlite.StatementSync,
      ];
    }),
  'values in reads and writes': ({ db }) =>
    each(['SELECT ?1 AS a, typeof(?1)', 'REPLACE INTO t VALUES (?) RETURNING a, typeof(a)'], (sql) =>
      each(values, (value) => db.prepare(sql).all(value)),
    ),
  parameters: ({ db }) =>
    each(['?', ':a, ?, ?3', ':a, $a', '?2, @b', '1 AS __proto__'], (list) =>
      each([[], [1, 2], [{ a: 1 }, 2], [{ ':a': 1 }], [{ 2: 1, b: 2 }], [1, {}]], (args) =>
        db.prepare(`SELECT ${list}`).get(...args),
      ),
    ),
  'options of connections and statements': ({ db, open }) => {
    const sql = 'SELECT a FROM t WHERE a = :a';
    const use = (statement: Any) =>
      each([{ a: 1 }, { ':a': 2, b: 1 }], (named) => [statement.get(named), statement.run(named)]);
    return each(flags, (flag) =>
      each([true, false, 1], (value) => [
        attempt(() => use(open({ [flag]: value }).prepare(sql))),
        attempt(() => use(db.prepare(sql, { [flag]: value }))),
        attempt(() => {
          const statement = db.prepare(sql);
          statement[`set${flag[0]?.toUpperCase()}${flag.slice(1)}`](value);
          return use(statement);
        }),
      ]),
    );
  },
  'each method on each kind of statement': ({ db }) =>
    each(['run', 'get', 'all', 'iterate'], (method) =>
      each(
        [
          'BEGIN',
          'INSERT INTO t VALUES (4), (5) RETURNING a',
          'CREATE TABLE u (a)',
          'SELECT * FROM t',
          'DELETE FROM t',
          'PRAGMA user_version',
          'ROLLBACK',
        ],
        (sql) => {
          const statement = db.prepare(sql);
          const result = statement[method]();
          return [method === 'iterate' ? result.toArray() : result, statement.columns(), db.isTransaction];
        },
      ),
    ),
  errors: ({ db, open }) => [
    each(
      [
        '',
        1,
        'SELEC',
        'SELECT b FROM t',
        'INSERT INTO t VALUES (1)',
        'COMMIT',
        "INSERT INTO t (rowid) VALUES ('a')",
        "SELECT json(iif(a = 3, '{', 1)) FROM t",
      ],
      (sql) => [attempt(() => db.exec(sql)), attempt(() => db.prepare(sql).all())],
    ),
    attempt(() => open({ readOnly: true }).exec('DELETE FROM t')),
    db.exec('BEGIN IMMEDIATE'),
    { ...(attempt(() => open({ timeout: 1 }).exec('DELETE FROM t')) as object), message: '' },
  ],
  'the text of statements': ({ db }) =>
    each([' /* ; */ SELECT ?, ? ; SELECT 2', 'SELECT ?, ? -- end', '; SELECT ?2, ?1;'], (sql) => {
      const statement = db.prepare(sql);
      return [statement.sourceSQL, statement.expandedSQL, statement.run(1, "a'"), statement.expandedSQL];
    }),
  'paths and URIs': ({ open, file }) => [
    each(
      [
        Buffer.from(file),
        pathToFileURL(file),
        `file:${file}?mode=ro`,
        `file:${file}?mode=memory`,
        `file:${file}?mode=x`,
        `file:${file}x?mode=rw`,
        `${file}x/a.db`,
        'file::memory:',
        '',
        1,
        'a\0',
      ],
      (location) => {
        const db = open({}, location);
        return [db.location() === file, db.location('other'), attempt(() => db.exec('UPDATE t SET a = a'))];
      },
    ),
    each([null, { timeout: 'a' }, { readOnly: true }], (options) => open(options, `${file}x`)),
  ],
  'closing and opening': ({ open }) => {
    const db = open({ open: false, enableForeignKeyConstraints: false });
    const state = () => [
      db.isOpen,
      attempt(() => db.isTransaction),
      attempt(() => db.prepare('PRAGMA foreign_keys').get()),
    ];
    const before = [state(), attempt(() => db.close()), db.open(), attempt(() => db.open()), state()];
    const statement = db.prepare('SELECT a FROM t');
    const rows = statement.iterate();
    const tags = db.createTagStore();
    const tagged = () => attempt(() => tags.get`SELECT 1`);
    return [
      before,
      rows.next(),
      tagged(),
      db.close(),
      tagged(),
      db.open(),
      tagged(),
      attempt(() => statement.get()),
      attempt(() => rows.next()),
    ];
  },
  iterators: ({ db }) => {
    const statement = db.prepare('SELECT a FROM t');
    const first = statement.iterate();
    const ended = [first.next(), first.return(), first.next()];
    const second = statement.iterate();
    return [
      ended,
      second.next(),
      statement.get(),
      attempt(() => second.next()),
      statement.close(),
      attempt(() => statement.all()),
    ];
  },
  'reads after writes during an iteration': ({ db }) =>
    each(['DELETE FROM t WHERE a = 1', 'BEGIN; DELETE FROM t WHERE a = 2; COMMIT'], (sql) =>
      db
        .prepare('SELECT a FROM t')
        .iterate()
        .map((row: unknown) => [row, db.exec(sql), db.prepare('SELECT count(*) FROM t').get()])
        .toArray(),
    ),
  'an error in an iteration that a write interrupts': ({ db }) => {
    const rows = db.prepare("SELECT json(iif(a = 3, '{', a)) FROM t").iterate();
    return [rows.next(), db.exec('DELETE FROM t WHERE a = 1'), rows.next(), attempt(() => rows.next())];
  },
  functions: ({ db }) => {
    db.function('pick', (index: number) => values[index]);
    db.function('types', { varargs: true, useBigIntArguments: true }, (...args: unknown[]) =>
      args.map((one) => typeof one).join(),
    );
    db.function('fails', () => {
      throw new SyntaxError('own');
    });
    const calls = [
      ...values.keys().map((i) => `pick(${i})`),
      'pick()',
      'pick(1 << 60)',
      "types(1, 1.0, x'00')",
      'fails()',
    ];
    return [
      each(calls, (call) =>
        each([`SELECT ${call}`, `REPLACE INTO t VALUES (${call}) RETURNING a`], (sql) => db.prepare(sql).get()),
      ),
      attempt(() => db.function('none', {})),
    ];
  },
  aggregates: ({ db }) => {
    db.aggregate('moving', {
      start: 0,
      step: (sum: number, a: number) => sum + a,
      inverse: (sum: number, a: number) => sum - a,
    });
    db.aggregate('listed', { start: () => [], step: (list: number[], a: number) => [...list, a], result: String });
    return each(['moving(a) OVER (ROWS 1 PRECEDING)', 'listed(a)', 'listed()'], (call) =>
      db.prepare(`SELECT ${call} FROM t`).all(),
    );
  },
  'tag stores': ({ db }) => {
    const sql = db.createTagStore(2);
    return [
      [sql.run`INSERT INTO t VALUES (${4})`, sql.all`SELECT a FROM t WHERE a > ${2}`, [...sql.iterate`SELECT ${'a'}`]],
      [sql.size, sql.capacity, sql.db === db, sql.clear(), sql.size],
      [() => sql.get('a'), () => sql.get`SELECT ?`, () => sql.get`SELECT ${{}}`, () => db.createTagStore(0)].map(
        attempt,
      ),
    ];
  },
  'copies, and sessions in memory': async ({ sqlite, db, open, file }) => {
    const memory = open({}, ':memory:');
    memory.exec('CREATE TABLE t (a PRIMARY KEY)');
    const session = memory.createSession();
    memory.exec('INSERT INTO t VALUES (9)');
    const seen = [session.changeset(), db.serialize().slice(0, 16)];
    for (const source of [memory, db]) {
      seen.push((await sqlite.backup(source, `${file}.copy`)) > 0);
      using copy = new DatabaseSync(`${file}.copy`);
      seen.push(copy.prepare('SELECT a FROM t').all());
    }
    return [seen, await sqlite.backup(db, `${file}x/copy`).catch(({ errcode }: Any) => errcode)];
  },
};

for (const [name, call] of Object.entries(cases)) {
  test(`quorate/sqlite equals node:sqlite in ${name}`, async () => {
    const { expected, actual } = await outcomesOf(call);
    assert.ok(Array.isArray(expected), expected.message);
    assert.deepEqual(actual, expected);
  });
}
