/** The interface `QuorateDatabase` behaves in the same way in this process and on a server. */
import assert from 'node:assert/strict';
import path from 'node:path';
import { after, before, describe, test } from 'node:test';
import { type QuorateDatabase as EmbeddedInterface, isQuorateError, Quorate } from 'quorate';
import {
  type ChangedTransaction,
  type ChangeOptions,
  connect,
  type QuorateDatabase,
  type Transaction,
} from 'quorate/client';
import { adminPassword, ServerFixture } from './server-process.ts';

const fixture = new ServerFixture({ after });

/** The line in which the programs differ. The types are the same for both packages. */
const databases: Readonly<Record<string, () => Promise<QuorateDatabase>>> = {
  async embedded(): Promise<EmbeddedInterface> {
    return await (await Quorate.open({ directory: path.join(fixture.root, 'embedded') })).openOrCreate('defaultdb');
  },
  async client(): Promise<EmbeddedInterface> {
    const { httpUrl } = await fixture.start('server');
    return await connect({ nodes: [httpUrl], database: 'defaultdb', user: 'admin', password: adminPassword });
  },
};

for (const [name, open] of Object.entries(databases)) {
  describe(`${name}:`, () => testDatabase(open));
}

const endless = 'WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT max(i) FROM n';

function testDatabase(open: () => Promise<QuorateDatabase>): void {
  let db: QuorateDatabase;

  before(async () => {
    db = await open();
    await db.exec(`
      CREATE TABLE item (id INTEGER PRIMARY KEY, name TEXT UNIQUE, amount INTEGER);
      CREATE TABLE change (name);
      CREATE TRIGGER log AFTER DELETE ON item BEGIN INSERT INTO change VALUES (old.name); SELECT 1; END;
    `);
  });
  after(() => db.close());

  /** Takes a transaction or the database itself. */
  const add = async (sql: Transaction, item: string) =>
    (await sql.run('INSERT INTO item (name, amount) VALUES (?, 1)', [item])).lastInsertRowid;
  const has = async (sql: Transaction, item: string) =>
    (await sql.get('SELECT 1 FROM item WHERE name = ?', [item])) !== undefined;
  /** Receives transactions until there are `count`. */
  const receive = async (count: number, options: ChangeOptions) => {
    const received: ChangedTransaction[] = [];
    for await (const transaction of db.changes(options)) {
      received.push(transaction);
      if (received.length === count) {
        break;
      }
    }
    return received;
  };

  test('a write returns what it did, and the next read sees it', async () => {
    const bolt = await db.run("INSERT INTO item (name, amount) VALUES ('bolt', 3) RETURNING name, amount");
    const { position, ...result } = bolt;
    const id = Number(result.lastInsertRowid);
    const rows = [{ name: 'bolt', amount: 3 }];
    assert.deepEqual(result, { changes: 1, lastInsertRowid: id, rows, acks: 0, repeated: false });
    assert.match(position, /^q1-/);
    assert.deepEqual(await db.get('SELECT name, amount FROM item WHERE id = ?', [bolt.lastInsertRowid]), rows[0]);
    assert.equal(await db.get('SELECT 1 FROM item WHERE id = -1'), undefined);
    const update = await db.run('UPDATE item SET amount = :amount WHERE name = $name', { amount: 4, $name: 'bolt' });
    assert.deepEqual([update.changes, update.lastInsertRowid, update.rows], [1, 0, []]);
    assert.equal((await db.run("INSERT INTO change VALUES ('x')", [], { readBigInts: true })).lastInsertRowid, 1n);
  });

  test('rows are plain objects, or arrays when columns share a name', async () => {
    const sql = `SELECT 1 AS a, 2 AS a, 3 AS "__proto__"`;
    const object = Object.fromEntries([
      ['a', 2],
      ['__proto__', 3],
    ]);
    const inTransaction = await db.transaction(async (tx) => [
      ...(await tx.all(sql)),
      await tx.get(sql),
      ...(await tx.all(sql, [], { returnArrays: true })),
    ]);
    assert.deepEqual(inTransaction, [object, object, [1, 2, 3]]);
    const read = [...(await db.all(sql)), await db.get(sql), ...(await db.run(sql)).rows];
    assert.deepEqual(read, [object, object, object]);
    for (const row of [...read, ...inTransaction.slice(0, 2)]) {
      assert.equal(Object.getPrototypeOf(row), Object.prototype);
    }
    for (const options of [{}, { timeoutMs: 20_000 }]) {
      assert.deepEqual(await db.all(sql, [], { returnArrays: true, ...options }), [[1, 2, 3]]);
      assert.deepEqual(await db.get(sql, [], { returnArrays: true, ...options }), [1, 2, 3]);
    }
    assert.deepEqual((await db.run(sql, [], { returnArrays: true })).rows, [[1, 2, 3]]);
    assert.deepEqual((await db.batch([sql], { returnArrays: true })).results[0]?.rows, [[1, 2, 3]]);
  });

  test('values are returned as they were written', async () => {
    const values = [
      null,
      2n ** 62n,
      7n,
      -1.5,
      -0,
      Infinity,
      -Infinity,
      'a\0ü😀',
      '',
      new Uint8Array([0, 255]),
      new Uint8Array(0),
    ];
    const sql = `SELECT ${values.map((_, i) => `? AS v${i}`).join(', ')}`;
    const options = { readBigInts: true, returnArrays: true };
    assert.deepEqual(await db.get(sql, values, options), values);
    assert.deepEqual((await db.run(sql, values, options)).rows[0], values);
    assert.deepEqual(await db.get('SELECT ? AS v', [7]), { v: 7 });
    await assert.rejects(db.get('SELECT ? AS v', [2n ** 62n]), { code: 'INTEGER_OUT_OF_RANGE' });
    for (const value of [undefined, true, new Date(0), {}] as unknown as number[]) {
      await assert.rejects(db.all('SELECT ?', [value]), { code: 'INVALID_ARGUMENT' }, String(value));
      await assert.rejects(db.run('SELECT ?', [value]), { code: 'INVALID_ARGUMENT' }, String(value));
    }
  });

  test('a batch and a script take effect as a whole or not at all', async () => {
    const insert = 'INSERT INTO item (name) VALUES (?)';
    const batch = await db.batch([
      { sql: insert, args: ['one'] },
      'SELECT 7 AS seven',
      "DELETE FROM item WHERE name = 'one'",
    ]);
    assert.deepEqual(
      batch.results.map(({ changes, rows }) => [changes, rows]),
      [
        [1, []],
        [0, [{ seven: 7 }]],
        [1, []],
      ],
    );
    await assert.rejects(
      db.batch([
        { sql: insert, args: ['two'] },
        { sql: insert, args: ['two'] },
      ]),
      (error) => isQuorateError(error) && error.code === 'CONSTRAINT_VIOLATION' && error.details?.['statement'] === 1,
    );
    const script = "INSERT INTO item (name) VALUES ('two'); INSERT INTO item (name) VALUES ('two');";
    await assert.rejects(db.exec(script), { code: 'CONSTRAINT_VIOLATION' });
    assert.equal(await has(db, 'two'), false);
    assert.deepEqual((await db.batch([])).results, []);
    assert.equal((await db.exec('-- nothing')).repeated, false);
  });

  test('foreign keys that are switched off first stay off for a whole batch or script', async () => {
    const rebuild = [
      'PRAGMA foreign_keys = OFF',
      'CREATE TABLE new_parent (id INTEGER PRIMARY KEY)',
      'INSERT INTO new_parent SELECT id FROM parent',
      'DROP TABLE parent',
      'ALTER TABLE new_parent RENAME TO parent',
      'PRAGMA foreign_keys = ON',
    ];
    await db.exec(`
      CREATE TABLE parent (id INTEGER PRIMARY KEY);
      CREATE TABLE child (parent REFERENCES parent (id) ON DELETE CASCADE);
      INSERT INTO parent VALUES (1);
      INSERT INTO child VALUES (1);
    `);
    await db.exec(rebuild.join(';'));
    await db.batch(rebuild);
    assert.deepEqual(await db.all('SELECT parent FROM child'), [{ parent: 1 }]);
    await assert.rejects(db.run('INSERT INTO child VALUES (2)'), { code: 'CONSTRAINT_VIOLATION' });
  });

  test('a transaction commits its result, or leaves nothing when it throws', async () => {
    const id = await db.transaction(async (tx) => {
      const added = await add(tx, 'nut');
      assert.ok(await has(tx, 'nut'));
      await assert.rejects(add(tx, 'nut'), { code: 'CONSTRAINT_VIOLATION' });
      return added;
    });
    assert.deepEqual(await db.get('SELECT name FROM item WHERE id = ?', [id]), { name: 'nut' });
    const thrown = new Error('changed my mind');
    const failing = db.transaction(async (tx) => {
      await add(tx, 'never');
      throw thrown;
    });
    await assert.rejects(failing, (error) => error === thrown);
    assert.equal(await has(db, 'never'), false);
  });

  test('a deferred transaction locks nobody out, and notices when others changed what it read', async () => {
    await add(db, 'shared');
    const amount = "SELECT amount FROM item WHERE name = 'shared'";
    const raise = "UPDATE item SET amount = amount + 1 WHERE name = 'shared'";
    const attempt = (inBetween: () => Promise<unknown>) =>
      db.transaction(
        async (tx) => {
          await tx.get(amount);
          await inBetween();
          await tx.run(raise);
        },
        { deferred: true },
      );
    await attempt(async () => {});
    // Another program: through the same database, the write would be refused.
    const other = Promise.withResolvers<void>();
    const write = other.promise.then(() => db.run(raise));
    const conflict = attempt(async () => {
      other.resolve();
      await write;
    });
    await assert.rejects(conflict, { code: 'DATABASE_LOCKED' });
    assert.deepEqual(await db.get(amount), { amount: 3 });
  });

  test('a write through the database inside its transaction is refused instead of blocking it', async () => {
    await db.transaction(async (tx) => {
      const refused = { code: 'INVALID_ARGUMENT', hint: /tx\.run/ };
      await assert.rejects(add(db, 'inner'), refused);
      await assert.rejects(
        db.transaction(() => Promise.resolve()),
        refused,
      );
      assert.equal(await has(db, 'inner'), false);
      await add(tx, 'inner');
    });
    assert.ok(await has(db, 'inner'));
  });

  test('statements cannot begin or end a transaction, and later writes are committed', async () => {
    for (const sql of ['BEGIN', 'SAVEPOINT s']) {
      await assert.rejects(db.all(sql), isQuorateError, sql);
      await assert.rejects(db.run(sql), { code: 'UNSUPPORTED_STATEMENT' }, sql);
    }
    for (const sql of ['BEGIN', 'BEGIN IMMEDIATE', 'COMMIT', 'ROLLBACK']) {
      const refused = { code: 'UNSUPPORTED_STATEMENT', hint: /db\.transaction/ };
      await assert.rejects(db.run(sql), refused, sql);
      await db.transaction(async (tx) => {
        await assert.rejects(tx.run(sql), refused, sql);
        await tx.run('SAVEPOINT s');
        await add(tx, `after ${sql}`);
        await tx.run('RELEASE s');
      });
      assert.ok(await has(db, `after ${sql}`));
    }
    assert.match((await db.run("INSERT INTO item (name) VALUES ('committed')")).position, /^q1-/);
  });

  test('errors have the same code and hint', async () => {
    const refused = { code: 'INVALID_ARGUMENT' };
    await assert.rejects(db.run('SELECT ?', [1, 2]), refused);
    await assert.rejects(db.run('SELECT :a', { b: 1 }), refused);
    await assert.rejects(db.run('SELECT 1; SELECT 2'), refused);
    await assert.rejects(db.run('-- nothing'), refused);
    const date = new Date(0) as unknown as number;
    await assert.rejects(db.run('SELECT ?', [date]), { message: /type Date/, hint: /date as text/ });
    const attach = { message: 'ATTACH and DETACH are not allowed', hint: /^Open the other database/ };
    await assert.rejects(db.run("ATTACH 'other' AS other"), attach);
    await assert.rejects(db.batch(["ATTACH 'other' AS other"]), attach);
  });

  test('a key makes a repeated write harmless', async () => {
    const insert = () => db.run("INSERT INTO item (name) VALUES ('once')", [], { key: 'once' });
    const first = await insert();
    const second = await insert();
    assert.deepEqual([first.repeated, second.repeated], [false, true]);
    assert.equal(second.position, first.position);
    const again = db.transaction((tx) => add(tx, 'twice'), { key: 'once' });
    await assert.rejects(again, { code: 'TRANSACTION_CLOSED' });
    assert.equal(await has(db, 'twice'), false);
  });

  test('every consistency level shows a write that was answered', async () => {
    const { position } = await db.run("INSERT INTO item (name) VALUES ('fresh')");
    const levels = [
      'any',
      'session',
      'linearizable',
      { maxLagMs: 60_000 },
      { maxLagTransactions: 0 },
      { position },
    ] as const;
    for (const consistency of levels) {
      const found = await db.all("SELECT name FROM item WHERE name = 'fresh'", [], { consistency });
      assert.deepEqual(found, [{ name: 'fresh' }], JSON.stringify(consistency));
    }
    for (const consistency of ['best', {}] as unknown as 'any'[]) {
      await assert.rejects(db.all('SELECT 1', [], { consistency }), { code: 'INVALID_ARGUMENT' });
    }
  });

  test('an option with a wrong value is refused with its name and the allowed values', async () => {
    const cases: readonly (readonly [string, RegExp, readonly unknown[]])[] = [
      [
        'acks',
        /kind: 'async'/,
        ['one', 1, null, {}, { kind: 'all' }, { kind: 'sync' }, { kind: 'applied', acks: '1' }],
      ],
      ['key', /string/, [7, null]],
      ['readBigInts', /true or false/, ['yes', 1, null]],
    ];
    const reading: typeof cases = [
      ['consistency', /any, session, linearizable/, ['best', {}, null, { maxLagMs: '5' }, { position: 5 }]],
      ['timeoutMs', /milliseconds/, ['5', -1, Number.NaN, null]],
      ['returnArrays', /true or false/, [0]],
    ];
    const streaming: typeof cases = [
      ['tables', /array of strings/, ['item', [1]]],
      ['where', /condition/, [1, { item: 1 }]],
      ['signal', /AbortSignal/, [{}]],
      ['processed', /function/, ['q1-1-1']],
    ];
    const refuses = async (call: (options: object) => Promise<unknown>, wrong: typeof cases) => {
      for (const [name, hint, values] of wrong) {
        for (const value of values) {
          const error = { code: 'INVALID_ARGUMENT', message: new RegExp(`value for ${name}:`), hint };
          await assert.rejects(call({ [name]: value }), error, `${name}: ${JSON.stringify(value)}`);
        }
      }
      for (const options of ['one', 5, null, []] as unknown as object[]) {
        await assert.rejects(call(options), { code: 'INVALID_ARGUMENT', message: /value for options/ });
      }
    };
    await refuses((options) => db.run('DELETE FROM item', [], options), cases);
    await refuses((options) => db.batch(['DELETE FROM item'], options), cases);
    await refuses((options) => db.exec('DELETE FROM item', options), cases);
    await refuses((options) => db.all('SELECT 1', [], options), reading);
    await refuses((options) => db.get('SELECT 1', [], options), reading);
    await refuses(
      (options) => db.transaction((tx) => tx.run('DELETE FROM item'), options),
      [
        ['deferred', /true or false/, ['yes']],
        ['key', /string/, [7]],
      ],
    );
    await refuses(
      (options) => db.transaction((tx) => tx.all('SELECT 1', [], options)),
      [['readBigInts', /true or false/, ['yes']]],
    );
    await refuses(async (options) => await receive(1, options), streaming);
    assert.ok(await has(db, 'bolt'));
    const absent = { acks: undefined, key: undefined, readBigInts: undefined, unknown: undefined };
    assert.deepEqual((await db.run('SELECT 1 AS one', [], absent)).rows, [{ one: 1 }]);
    for (const acks of [{ kind: 'async' }, { kind: 'async', acks: 0 }] as const) {
      await db.run('SELECT 1', [], { acks });
    }
  });

  test('a misspelt option is refused', async () => {
    const misspelt: object = { ack: { kind: 'quorum' } };
    const error = { code: 'INVALID_ARGUMENT', message: 'unknown option: ack', hint: /acks/ };
    await assert.rejects(db.run('DELETE FROM item', [], misspelt), error);
    await assert.rejects(db.all('SELECT 1', [], misspelt), error);
    await assert.rejects(
      db.transaction(async () => {}, misspelt),
      error,
    );
  });

  test('the stack of an error has the function that made the call', async () => {
    const wrong = 'DELETE FROM nowhere';
    const calls: readonly (() => Promise<unknown>)[] = [
      async function caller() {
        await db.run(wrong);
      },
      async function caller() {
        await db.exec(wrong);
      },
      async function caller() {
        await db.transaction(async (tx) => await tx.run(wrong));
      },
      async function caller() {
        await db.all('SELECT * FROM nowhere', [], { timeoutMs: 20_000 });
      },
    ];
    for (const call of calls) {
      await assert.rejects(call(), { code: 'SQL_ERROR', stack: /at async caller/ });
    }
  });

  test('reads cannot write, and end at their time limit', async () => {
    for (const sql of ['DELETE FROM item', "INSERT INTO item (name) VALUES ('read') RETURNING id"]) {
      await assert.rejects(db.all(sql), { code: 'READ_ONLY_QUERY' });
    }
    await assert.rejects(db.all('SELECT * FROM nowhere'), { code: 'SQL_ERROR' });
    // A client cannot know whether the query or its node is slow.
    await assert.rejects(
      db.get(endless, [], { timeoutMs: 300 }),
      (error) => isQuorateError(error) && ['QUERY_TIMEOUT', 'UNAVAILABLE'].includes(error.code),
    );
  });

  test('changes arrive as whole transactions, with complete rows and the types of other reads', async () => {
    const { position: after } = await db.exec('CREATE TABLE fact (id INTEGER PRIMARY KEY, value, note)');
    const values = [null, 7, 2n ** 62n, -1.5, 3.5, 'ü', new Uint8Array([0, 255])];
    await db.batch(values.map((value, id) => ({ sql: 'INSERT INTO fact VALUES (?, ?, ?)', args: [id, value, 'n'] })));
    await db.run('UPDATE fact SET value = 8 WHERE id = 1');
    const { position } = await db.run('DELETE FROM fact WHERE id = 1');
    const [inserted, updated, deleted] = await receive(3, { after, tables: ['fact'] });
    const rows = values.map((value, id) => ({ id, value, note: 'n' }));
    assert.deepEqual(
      inserted?.changes.map((change) => [change.op, change.before, change.after]),
      rows.map((row) => ['c', null, row]),
    );
    assert.deepEqual(
      [updated, deleted].map((transaction) =>
        transaction?.changes.map((change) => [change.op, change.before, change.after]),
      ),
      [[['u', rows[1], { ...rows[1], value: 8 }]], [['d', { ...rows[1], value: 8 }, null]]],
    );
    assert.equal(deleted?.token, position);
    const [exact] = await receive(1, { after, tables: ['fact'], readBigInts: true });
    assert.deepEqual(exact?.changes[1]?.after, { id: 1n, value: 7n, note: 'n' });
    assert.deepEqual(exact?.changes[1]?.transaction, inserted?.changes[1]?.transaction);
  });

  test('a change stream ends when its loop or its signal does', async () => {
    const abort = new AbortController();
    const reason = new Error('enough');
    const isReason = (error: unknown) => error === reason;
    const waiting = assert.rejects(receive(1, { signal: abort.signal, tables: ['change'] }), isReason);
    const between = async () => {
      for await (const { token } of db.changes({ heartbeats: true, signal: abort.signal })) {
        assert.match(token, /^q1-/);
        abort.abort(reason);
      }
    };
    await assert.rejects(between(), isReason);
    await waiting;
    await assert.rejects(receive(1, { signal: abort.signal }), isReason);
  });

  test('a named consumer continues after what it has processed', async () => {
    await db.exec('CREATE TABLE job (id INTEGER PRIMARY KEY)');
    const next = async () => {
      const [transaction] = await receive(1, { consumer: 'worker', tables: ['job'] });
      return transaction?.changes.map(({ after }) => after?.['id']);
    };
    const process = async (count: number) => {
      const ids: unknown[] = [];
      for await (const { changes } of db.changes({ consumer: 'worker', tables: ['job'] })) {
        if (ids.length === count) {
          break;
        }
        ids.push(...changes.map(({ after }) => after?.['id']));
      }
      return ids;
    };
    for await (const _start of db.changes({ consumer: 'worker', heartbeats: true })) {
      break;
    }
    for (let id = 1; id <= 4; id += 1) {
      await db.run('INSERT INTO job VALUES (?)', [id]);
    }
    // What was received, but not processed, comes again.
    assert.deepEqual([await next(), await next()], [[1], [1]]);
    assert.deepEqual(await process(2), [1, 2]);
    assert.deepEqual(await next(), [3]);
  });

  test('a second stream of a consumer replaces the first', async () => {
    let second: Promise<unknown> | undefined;
    const replaced = (async () => {
      for await (const _transaction of db.changes({ consumer: 'twice', heartbeats: true })) {
        second ??= receive(3, { consumer: 'twice', tables: ['item'] });
        await db.run('INSERT INTO item (name) VALUES (hex(randomblob(8)))');
      }
    })();
    await assert.rejects(replaced, { code: 'CONSUMER_REPLACED', hint: /own name/ });
    await second;
  });

  test('an error of a change stream has a code and a hint', async () => {
    await assert.rejects(receive(1, { after: 'yesterday' }), { code: 'INVALID_ARGUMENT', hint: /token/ });
    await assert.rejects(receive(1, { consumer: 'x'.repeat(101) }), { code: 'INVALID_ARGUMENT' });
    await assert.rejects(receive(1, { tables: [] }), { code: 'INVALID_ARGUMENT', message: /tables is empty/ });
    const missing = { t: undefined } as unknown as Record<string, string>;
    for (const where of ['', ' ', '/* all */', '-- all', {}, { t: '' }, missing]) {
      await assert.rejects(receive(1, { where }), { code: 'INVALID_ARGUMENT' }, JSON.stringify(where));
    }
    await assert.rejects(receive(1, { after: '' }), { code: 'INVALID_ARGUMENT', message: /token is empty/ });
  });

  test('a closed database refuses everything', async () => {
    await db.close();
    await db[Symbol.asyncDispose]();
    await assert.rejects(db.all('SELECT 1'), isQuorateError);
    await assert.rejects(db.run('SELECT 1'), isQuorateError);
    await assert.rejects(receive(1, {}), isQuorateError);
  });
}
