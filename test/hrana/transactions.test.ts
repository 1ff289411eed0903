import assert from 'node:assert/strict';
import { test } from 'node:test';
import { startHranaServer } from '../hrana-server.ts';
import { batch, execute, type Json, RawHttp, RawSocket } from './raw-client.ts';

const hrana = await startHranaServer();
const http = new RawHttp(hrana);
await http.execute('CREATE TABLE stock (item PRIMARY KEY, count)');

const close = { type: 'close' };
const begin = execute('BEGIN');
const commit = execute('COMMIT');
const busy = 'SQLITE_BUSY_SNAPSHOT';

interface Item {
  /** Reads the row and no other. */
  readonly read: object;
  readonly take: object;
  /** What everybody sees. */
  count(): Promise<string>;
}

/** A row of its own for each test. */
async function stocked(item: string): Promise<Item> {
  await http.execute(`INSERT INTO stock VALUES ('${item}', 10)`);
  const read = execute(`SELECT count FROM stock WHERE item = '${item}'`);
  return {
    read,
    take: execute(`UPDATE stock SET count = count - 1 WHERE item = '${item}'`),
    count: async () => firstValue((await http.pipeline([read, close])).results[0]),
  };
}

function codes({ results }: Json): readonly string[] {
  return results.map((result: Json) => result.error?.extended_code ?? result.error?.code ?? 'ok');
}

function firstValue(result: Json): string {
  return result.response.result.rows[0][0].value;
}

test('a transaction that only reads sees one snapshot and keeps no writer waiting', async () => {
  const { read, take } = await stocked('reader');
  const reading = await http.pipeline([begin, read]);
  const written = await http.pipeline([take, execute('BEGIN IMMEDIATE'), take, commit, close]);
  assert.deepEqual(codes(written), ['ok', 'ok', 'ok', 'ok', 'ok']);
  const later = await http.pipeline([read, commit, read, close], reading.baton);
  const seen = [reading.results[1], later.results[0], later.results[2]].map(firstValue);
  assert.deepEqual(seen, ['10', '10', '8']);
});

test('a transaction that has read nothing yet holds nothing and writes to the latest state', async () => {
  const { read, take } = await stocked('idle');
  const begun = await http.pipeline([begin, { type: 'describe', sql: 'SELECT count FROM stock' }]);
  assert.deepEqual(codes(await http.pipeline([take, close])), ['ok', 'ok']);
  const written = await http.pipeline([take, read, commit, close], begun.baton);
  assert.deepEqual([codes(written), firstValue(written.results[1])], [['ok', 'ok', 'ok', 'ok'], '8']);
});

test('a transaction reads, then writes, while others change what it has not read', async () => {
  const own = await stocked('own');
  const other = await stocked('other');
  const reading = await http.pipeline([begin, own.read]);
  assert.deepEqual(codes(await http.pipeline([other.take, close])), ['ok', 'ok']);
  const written = await http.pipeline([own.take, own.read, other.read, commit, close], reading.baton);
  assert.deepEqual(codes(written), ['ok', 'ok', 'ok', 'ok', 'ok']);
  assert.deepEqual([firstValue(written.results[1]), firstValue(written.results[2])], ['9', '9']);
});

test('a transaction whose reads are out of date cannot write, and leaves no trace', async () => {
  const { read, take, count } = await stocked('conflict');
  const reading = await http.pipeline([begin, read]);
  await http.pipeline([take, close]);
  const refused = await http.pipeline([take, read, take, execute('PRAGMA user_version = 7')], reading.baton);
  assert.deepEqual(codes(refused), [busy, 'ok', busy, busy]);
  assert.equal(refused.results[0].error.code, 'SQLITE_BUSY');
  assert.match(refused.results[0].error.message, /^database is locked: .*BEGIN IMMEDIATE/);
  assert.equal(firstValue(refused.results[1]), '10');
  const again = await http.pipeline([execute('ROLLBACK'), begin, read, take, commit, close], refused.baton);
  assert.deepEqual(codes(again), ['ok', 'ok', 'ok', 'ok', 'ok', 'ok']);
  assert.equal(await count(), '8');
});

test('an error that a transaction has read counts as something read', async () => {
  const reading = await http.pipeline([begin, execute('SELECT * FROM made_later')]);
  await http.execute('CREATE TABLE made_later (a)');
  const refused = await http.pipeline([execute('INSERT INTO made_later VALUES (1)'), close], reading.baton);
  assert.deepEqual(codes(refused), [busy, 'ok']);
});

test('no update is lost when many transactions read, then write', async () => {
  const { read, take, count } = await stocked('contended');
  const takeOne = async () => {
    for (;;) {
      const { baton } = await http.pipeline([begin, read]);
      const [taken] = codes(await http.pipeline([take, commit, close], baton));
      if (taken === 'ok') {
        return;
      }
      assert.equal(taken, busy);
    }
  };
  await Promise.all(Array.from({ length: 8 }, takeOne));
  assert.equal(await count(), '2');
});

test('a pragma from before the first write holds for it', async () => {
  await http.execute('CREATE TABLE parent (id INTEGER PRIMARY KEY)');
  await http.execute('CREATE TABLE child (id REFERENCES parent)');
  const { results } = await http.pipeline([
    begin,
    execute('SELECT * FROM parent'),
    execute('PRAGMA defer_foreign_keys = ON'),
    execute('SELECT * FROM child'),
    execute('INSERT INTO child VALUES (1)'),
    execute('INSERT INTO parent VALUES (1)'),
    commit,
    close,
  ]);
  assert.deepEqual(new Set(codes({ results })), new Set(['ok']));
});

test('VACUUM and other writes run with the pragmas of their stream, and return their own results', async () => {
  await http.execute('CREATE TABLE owner (id INTEGER PRIMARY KEY)');
  await http.execute('CREATE TABLE owned (id REFERENCES owner)');
  const { results } = await http.pipeline([
    execute('PRAGMA foreign_keys = OFF'),
    execute('PRAGMA legacy_alter_table = ON'),
    execute('VACUUM'),
    execute('INSERT INTO owned VALUES (7) RETURNING id'),
    execute('BEGIN IMMEDIATE'),
    execute('INSERT INTO owned VALUES (8)'),
    commit,
    execute('PRAGMA foreign_keys = ON'),
    execute('INSERT INTO owned VALUES (9)'),
    close,
  ]);
  assert.deepEqual(codes({ results }), [...Array(8).fill('ok'), 'SQLITE_CONSTRAINT_FOREIGNKEY', 'ok']);
  assert.equal(firstValue(results[3]), '7');
});

test('savepoints from before the first write are there after it', async () => {
  const { read, take, count } = await stocked('savepoints');
  const { results } = await http.pipeline([
    execute('SAVEPOINT outer'),
    read,
    execute('SAVEPOINT "in""ner"'),
    execute('SAVEPOINT gone'),
    execute('RELEASE gone'),
    execute('ROLLBACK TO gone'),
    take,
    execute('ROLLBACK TO "IN""NER"'),
    take,
    execute('RELEASE outer'),
    { type: 'get_autocommit' },
    close,
  ]);
  const ok = 'ok';
  assert.deepEqual(codes({ results }), [ok, ok, ok, ok, ok, 'SQLITE_ERROR', ok, ok, ok, ok, ok, ok]);
  assert.equal(results[10].response.is_autocommit, true);
  assert.equal(await count(), '9');
});

test('a transaction that cannot have the writer yet goes on and may try again', async () => {
  const impatient = await startHranaServer('--hrana-write-wait=500ms');
  const client = new RawHttp(impatient);
  await client.execute('CREATE TABLE t (a)');
  const insert = execute('INSERT INTO t VALUES (1)');
  const holder = await client.pipeline([execute('BEGIN IMMEDIATE')]);
  const waiting = await client.pipeline([begin, execute('SELECT * FROM t'), insert]);
  assert.deepEqual(codes(waiting), ['ok', 'ok', 'SQLITE_BUSY']);
  await client.pipeline([close], holder.baton);
  assert.deepEqual(codes(await client.pipeline([insert, commit, close], waiting.baton)), ['ok', 'ok', 'ok']);
});

test('over a WebSocket and in batches, reads before the first write keep no writer waiting either', async () => {
  const { read, take, count } = await stocked('socket');
  const socket = await RawSocket.ready(hrana);
  const select = "SELECT count FROM stock WHERE item = 'socket'";
  const begun = await socket.ask({ ...batch(['BEGIN DEFERRED'], [select]), stream_id: 0 });
  assert.deepEqual(begun.result.step_errors, [null, null]);
  assert.deepEqual(codes(await http.pipeline([take, read, close])), ['ok', 'ok', 'ok']);
  const update = await socket.ask({ ...take, stream_id: 0 });
  assert.equal(update.error.extended_code, busy);
  await socket.ask({ ...execute('ROLLBACK'), stream_id: 0 });
  const whole = ['BEGIN', select, "UPDATE stock SET count = 0 WHERE item = 'socket'", 'COMMIT'];
  const done = await socket.ask({ ...batch(...whole.map((sql): [string] => [sql])), stream_id: 0 });
  assert.deepEqual(done.result.step_errors, [null, null, null, null]);
  assert.equal(await count(), '0');
  socket.close();
});

test('a transaction goes on when the process of its snapshot is stopped for the query of another one', async () => {
  const narrow = await startHranaServer('--reader-processes=1', '--query-timeout=500ms');
  const client = new RawHttp(narrow);
  await client.execute('CREATE TABLE t (a)');
  const select = execute('SELECT count(*) FROM t');
  const insert = execute('INSERT INTO t VALUES (1)');
  const reading = await client.pipeline([begin, select]);
  const endless = 'WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT max(i) FROM n';
  const slow = client.pipeline([begin, execute(endless), close]);
  const waiting = client.pipeline([begin, select, insert, execute('ROLLBACK'), close]);
  assert.deepEqual(codes(await slow), ['ok', 'QUERY_TIMEOUT', 'ok']);
  assert.deepEqual(codes(await waiting), ['ok', 'ok', 'ok', 'ok', 'ok']);
  const written = await client.pipeline([select, insert, commit, close], reading.baton);
  assert.deepEqual(codes(written), ['ok', 'ok', 'ok', 'ok']);
});

test('pragmas have the same value before and after the first write, and asking for them is no read', async () => {
  const { take } = await stocked('pragmas');
  const names = ['foreign_keys', 'legacy_alter_table', 'defer_foreign_keys'];
  const ask = names.map((name) => execute(`PRAGMA ${name}`));
  const values = ({ results }: Json, from: number) => results.slice(from, from + names.length).map(firstValue);
  const off = execute('PRAGMA foreign_keys = OFF');
  const asked = await http.pipeline([off, begin, ...ask]);
  assert.deepEqual(values(asked, 2), ['0', '0', '0']);
  const set = ['foreign_keys = ON', 'legacy_alter_table = ON', 'defer_foreign_keys = ON'];
  const changed = await http.pipeline([...set.map((pragma) => execute(`PRAGMA ${pragma}`)), ...ask], asked.baton);
  assert.deepEqual(values(changed, 3), ['0', '1', '1']);
  await http.pipeline([take, close]);
  const written = await http.pipeline([take, ...ask, commit, close], changed.baton);
  assert.deepEqual(values(written, 1), ['0', '1', '1']);
});

test('a savepoint that is refused begins no transaction', async () => {
  const { results } = await http.pipeline([
    execute(`SAVEPOINT "${'x'.repeat(2_000)}"`),
    { type: 'get_autocommit' },
    execute('SELECT 1'),
    close,
  ]);
  assert.deepEqual([results[0].error.code, results[1].response.is_autocommit], ['MESSAGE_TOO_LARGE', true]);
});

test('with transaction-mode immediate, transactions that read, then write, run one after the other', async () => {
  const strict = await startHranaServer('--transaction-mode=immediate');
  const own = new RawHttp(strict);
  await own.execute('CREATE TABLE counter (value)');
  await own.execute('INSERT INTO counter VALUES (0)');
  const read = execute('SELECT value FROM counter');
  const increase = async () => {
    const reading = await own.pipeline([begin, read]);
    assert.deepEqual(codes(reading), ['ok', 'ok']);
    const next = Number(firstValue(reading.results[1])) + 1;
    const written = await own.pipeline([execute(`UPDATE counter SET value = ${next}`), commit, close], reading.baton);
    assert.deepEqual(codes(written), ['ok', 'ok', 'ok']);
  };
  await Promise.all(Array.from({ length: 8 }, increase));
  assert.equal(firstValue((await own.pipeline([read, close])).results[0]), '8');

  // Who may only read keeps nobody waiting.
  const { users } = await strict.server.client();
  const permissions = [{ permission: 'read', database: 'defaultdb' }];
  await users.create({ user: 'reader', password: 'a password', sysadmin: false, permissions });
  const login = await own.send('POST', '/v1/login', { user: 'reader', password: 'a password' });
  const reader = new RawHttp(strict, { authorization: `Bearer ${login.body.token}` });
  const reading = await reader.pipeline([begin, read]);
  await increase();
  const { results } = await reader.pipeline([read, commit, close], reading.baton);
  assert.equal(firstValue(results[0]), '8');
});

test('without foreign keys, a write whose parent table is missing can be described and explained', async () => {
  await http.execute('CREATE TABLE orphan (a REFERENCES missing (id))');
  const sql = 'INSERT INTO orphan VALUES (1) RETURNING a';
  const uses = [{ type: 'describe', sql }, execute(`EXPLAIN ${sql}`), execute(sql)];
  const read = execute('SELECT * FROM orphan');
  const requests = [execute('PRAGMA foreign_keys = OFF'), ...uses, begin, read, ...uses, ...uses, commit, close];
  assert.deepEqual(
    codes(await http.pipeline(requests)),
    requests.map(() => 'ok'),
  );
  assert.deepEqual(codes(await http.pipeline([execute(sql), close])), ['SQLITE_ERROR', 'ok']);
});
