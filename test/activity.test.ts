/** What a server shows of the statements, transactions and connections of its clients, and how these are ended. */
import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { topText } from '../src/cli/status/top-text.ts';
import { connect } from '../src/client/interface.ts';
import { exitCodeOf } from '../src/errors/interface.ts';
import { quorate } from './command-line.ts';
import { adminPassword, ServerFixture, type ServerProcess } from './server-process.ts';
import { eventually } from './until.ts';

// biome-ignore lint/suspicious/noExplicitAny: the tests read any field of an answer
type Json = any;

const endless = 'WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n';
const longWrite = `INSERT INTO item SELECT count(*), 'secret' FROM (${endless.replace('count(*)', 'i')} LIMIT 5000000)`;

/** A user of the server, with the requests of a libSQL client. */
class User {
  readonly #server: ServerProcess;
  readonly #token: string;

  constructor(server: ServerProcess, token: string) {
    this.#server = server;
    this.#token = token;
  }

  static async logIn(server: ServerProcess, user: string, password: string): Promise<User> {
    const { token } = await new User(server, '').post('/v1/login', { user, password });
    return new User(server, token);
  }

  async post(path: string, body: object): Promise<Json> {
    const headers = { authorization: `Bearer ${this.#token}` };
    const response = await fetch(this.#server.httpUrl + path, { method: 'POST', headers, body: JSON.stringify(body) });
    return await response.json();
  }

  activity(method: string, request: object = {}): Promise<Json> {
    return this.post(`/v1/activity/${method}`, request);
  }

  /** Runs statements on a stream. */
  run(baton: string | undefined, ...statements: string[]): Promise<Json> {
    const requests = statements.map((sql) => ({ type: 'execute', stmt: { sql } }));
    return this.post('/shop/v3/pipeline', { baton, requests });
  }
}

const errorOf = ({ results }: Json) => results.at(-1).error?.code;

describe('activity', () => {
  const fixture = new ServerFixture({ after });
  let server: ServerProcess;
  let admin: User;
  let ada: User;
  let bob: User;

  before(async () => {
    server = await fixture.start('server');
    admin = await User.logIn(server, 'admin', adminPassword);
    await admin.post('/v1/admin/createDatabase', { database: 'shop' });
    await admin.run(undefined, 'CREATE TABLE item (id INTEGER PRIMARY KEY, name TEXT)');
    for (const user of ['ada', 'bob']) {
      const permissions = [{ database: 'shop', permission: 'write' }];
      await admin.post('/v1/users/createUser', { user, password: `the password of ${user}`, permissions });
    }
    ada = await User.logIn(server, 'ada', 'the password of ada');
    bob = await User.logIn(server, 'bob', 'the password of bob');
  });

  test('a write that waits for an open transaction is found and freed', async () => {
    const { baton } = await ada.run(undefined, 'BEGIN IMMEDIATE', "INSERT INTO item VALUES (1, 'secret')");
    const waiting = bob.run(undefined, 'INSERT INTO item VALUES (2, 5)');
    const seen = await eventually(
      () => admin.activity('list', { database: 'shop' }),
      ({ statements }) => statements.length > 0,
    );
    const [statement] = seen.statements;
    const [transaction] = seen.transactions;
    assert.match(transaction.address, /^127\.0\.0\.1:\d+$/);
    const { user, sql, state, blocked, statements } = transaction;
    assert.deepEqual(
      { user, sql, state, blocked, statements },
      { user: 'ada', sql: 'INSERT INTO item VALUES (?, …)', state: 'write', blocked: 1, statements: 1 },
    );
    assert.deepEqual(
      [statement.user, statement.kind, statement.waitsFor, statement.stoppable],
      ['bob', 'write', transaction.id, true],
    );
    // Bob learns that somebody blocks him, but not who and with what.
    const [hidden] = (await bob.activity('list')).transactions;
    assert.deepEqual([hidden.id, hidden.user, hidden.address, hidden.sql], [transaction.id, '', '', '']);
    assert.equal(
      (await bob.activity('endTransaction', { transaction: transaction.id })).error.code,
      'PERMISSION_DENIED',
    );

    const shown = topText(await admin.activity('list'), await admin.activity('statements'));
    assert.match(shown, new RegExp(`${transaction.id} +shop +ada .*BLOCKS 1, idle for \\d+ ms +INSERT`));
    assert.match(shown, new RegExp(`${statement.id} +shop +bob .*WAITS for ${transaction.id} +INSERT`));

    const unwanted = bob.run(undefined, 'INSERT INTO item (id) VALUES (3)');
    const both = await eventually(
      () => admin.activity('list', { database: 'shop' }),
      (list) => list.statements.length === 2,
    );
    assert.deepEqual(await admin.activity('stop', { statement: both.statements[1].id }), { outcome: 'later' });
    assert.equal(errorOf(await unwanted), 'QUERY_STOPPED');
    assert.deepEqual(await admin.activity('endTransaction', { transaction: transaction.id }), { outcome: 'ended' });
    assert.equal(errorOf(await waiting), undefined);
    assert.equal(errorOf(await ada.run(baton, 'COMMIT')), 'TRANSACTION_CLOSED');
    assert.deepEqual(await server.query('shop', 'SELECT id FROM item'), [[2n]]);
    assert.deepEqual(await admin.activity('endTransaction', { transaction: transaction.id }), { outcome: 'gone' });
  });

  test('a transaction that waits for the write lock can be given up', async () => {
    const { baton } = await ada.run(undefined, 'BEGIN IMMEDIATE');
    const waiting = bob.run(undefined, 'BEGIN IMMEDIATE');
    const { transactions } = await eventually(
      () => bob.activity('list'),
      (seen) => seen.transactions.length === 2,
    );
    const [first, second] = transactions;
    assert.deepEqual([second.state, second.waitsFor], ['waiting', first.id]);
    assert.deepEqual(await bob.activity('endTransaction', { transaction: second.id }), { outcome: 'ended' });
    assert.equal(errorOf(await waiting), 'TRANSACTION_CLOSED');
    assert.equal(errorOf(await ada.run(baton, 'ROLLBACK')), undefined);
    assert.equal(errorOf(await bob.run(undefined, 'BEGIN IMMEDIATE', 'ROLLBACK')), undefined);
  });

  test('reads are stopped, also those of a transaction', async () => {
    for (const statements of [[endless], ['BEGIN', 'SELECT * FROM item', endless]]) {
      const running = ada.run(undefined, ...statements);
      const seen = await eventually(
        () => ada.activity('list'),
        (list) => list.statements.some(({ stoppable, sql }: Json) => stoppable && sql.startsWith('WITH')),
      );
      const { id } = seen.statements[0];
      assert.equal((await bob.activity('stop', { statement: id })).error.code, 'PERMISSION_DENIED');
      assert.deepEqual(await ada.activity('stop', { statement: id }), { outcome: 'ended' });
      assert.equal(errorOf(await running), 'QUERY_STOPPED');
      assert.deepEqual(await ada.activity('stop', { statement: id }), { outcome: 'gone' });
    }
  });

  test('a long write is named as what others wait for', async () => {
    const running = ada.run(undefined, longWrite);
    await eventually(
      () => admin.activity('list'),
      ({ statements }) => statements.length === 1,
    );
    const waiting = bob.run(undefined, 'DELETE FROM item WHERE id = 2');
    const { statements } = await eventually(
      () => admin.activity('list'),
      (seen) => seen.statements.length === 2 && seen.statements[1].waitsFor > 0,
    );
    const [first, second] = statements;
    assert.deepEqual([first.waitsFor, second.waitsFor], [0, first.id]);
    assert.doesNotMatch(first.sql, /secret/);
    const [hidden] = (await bob.activity('list')).statements;
    assert.deepEqual([hidden.id, hidden.user, hidden.address, hidden.sql], [first.id, '', '', '']);
    assert.deepEqual([errorOf(await running), errorOf(await waiting)], [undefined, undefined]);
  });

  test('statements are counted on the way that they ran, with their time and without their values', async () => {
    const read = 'SELECT name FROM item WHERE id = ?';
    await ada.run(undefined, "INSERT INTO item VALUES (-7, 'secret')");
    // A reader process runs the first ones, then the server's own thread.
    for (let i = 0; i < 20; i += 1) {
      await ada.run(undefined, 'SELECT name FROM item WHERE id = -7');
    }
    const { baton } = await ada.run(undefined, 'BEGIN', 'SELECT name FROM item WHERE id = -7');
    await ada.run(baton, 'DELETE FROM item WHERE id = -7', 'COMMIT');
    await server.execute('shop', 'UPDATE item SET name = 5 WHERE id = -7', 'DELETE FROM item WHERE id = -7');
    const { durationMs, statements } = await ada.activity('statements', { database: 'shop', limit: 50 });
    assert.ok(durationMs > 0);
    const of = (sql: string) => statements.filter((one: Json) => one.sql === sql);
    const [one, ...others] = of(read.replace('= ?', '= -?'));
    assert.deepEqual([one.database, one.user, one.count, one.rows, others.length], ['shop', 'ada', 21, 21, 0]);
    assert.ok(
      one.totalMs > 0 && one.maxMs <= one.totalMs && one.p99Ms > 0 && one.p99Ms <= one.maxMs && one.waitedMs > 0,
    );
    assert.deepEqual(
      of('DELETE FROM item WHERE id = -?').map(({ count, rows }: Json) => [count, rows]),
      [[1, 1]],
    );
    assert.ok(statements.some(({ sql, maxMs }: Json) => sql.startsWith('INSERT INTO item SELECT') && maxMs > 1));
    assert.doesNotMatch(JSON.stringify(statements), /secret/);
    const all = (await admin.activity('statements')).statements;
    assert.ok(all.some(({ user, sql }: Json) => user === 'admin' && sql === 'UPDATE item SET name = ? WHERE id = -?'));
    assert.ok((await bob.activity('statements')).statements.every(({ user }: Json) => user === 'bob'));
  });

  test('failed logins are one event, without what was typed, and names without a database are noticed', async () => {
    for (const [user, password] of [
      ['ada', 'wrong'],
      ['ada', 'also wrong'],
      ['the password of ada', ''],
    ] as const) {
      await admin.post('/v1/login', { user, password });
    }
    const { events } = await admin.activity('events');
    const [failed, ...others] = events.filter(({ kind }: Json) => kind === 'login');
    assert.deepEqual([failed.times, others.length], [3, 0]);
    assert.match(failed.detail, /for an unknown user from 127\.0\.0\.1/);

    const { token } = await (await server.client()).login('admin', adminPassword);
    const env = { QUORATE_PORT: String(server.port), QUORATE_TOKEN: token };
    const granted = await quorate(['user', 'grant', 'bob', 'read:shpo'], { env });
    assert.deepEqual([granted.exitCode, granted.stderr], [0, 'warning: this server has no database shpo\n']);
    assert.equal((await quorate(['events', 'shpo'], { env })).exitCode, exitCodeOf('DATABASE_NOT_FOUND'));
  });

  test('a client is disconnected with its transactions', async () => {
    await using client = await connect({
      nodes: [server.httpUrl],
      database: 'shop',
      user: 'ada',
      password: 'the password of ada',
    });
    const transaction = client.transaction(async (tx) => {
      await tx.run('DELETE FROM item');
      const { transactions, connections } = await admin.activity('list');
      const { address } = transactions[0];
      const connection = connections.find((one: Json) => one.address === address);
      assert.deepEqual([connection.user, connection.protocol], ['ada', 'http']);
      assert.ok((await bob.activity('list')).connections.every(({ user }: Json) => user === 'bob'));
      assert.deepEqual(await bob.activity('disconnect', { connection: connection.id }), { outcome: 'gone' });
      assert.deepEqual(await admin.activity('disconnect', { connection: connection.id }), { outcome: 'ended' });
    });
    await assert.rejects(transaction);
    assert.equal(errorOf(await bob.run(undefined, 'BEGIN IMMEDIATE', 'ROLLBACK')), undefined);
    assert.notDeepEqual(await client.all('SELECT * FROM item'), []);
  });
});
