/** What one statement of a user who may write can do to a server: end with an error, or take the writer of its own database with it. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { asQuorateError } from '../../src/errors/interface.ts';
import { NodeClient, RemoteTransaction } from '../../src/grpc-client/interface.ts';
import { parseExposition } from '../exposition.ts';
import { createDatabase, HranaServer, loginToken } from '../hrana-server.ts';
import { program } from '../program.ts';
import { follow, ServerFixture, type ServerProcess, streams } from '../server-process.ts';
import { eventually, until } from '../until.ts';
import { peakMemoryBytes } from './process-memory.ts';

const mebibyte = 1024 * 1024;

/** A server on a machine with little memory: statements need not be as large to take all of it. */
function startSmall(fixture: ServerFixture, name: string, ...args: string[]): Promise<ServerProcess> {
  return fixture.startWith(name, { args, command: [process.execPath, '--max-old-space-size=128', program] });
}

function numbers(count: number): string {
  return `WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ${count})`;
}

/** Writes to another database, again and again; each write must succeed. Returns what ends it, and how many there were. */
function keepWriting(client: NodeClient): () => Promise<number> {
  let isOver = false;
  let count = 0;
  const running = (async () => {
    while (!isOver) {
      await client.execute('other', [{ sql: 'INSERT INTO t DEFAULT VALUES' }]);
      count += 1;
    }
  })();
  running.catch(() => {});
  return async () => {
    isOver = true;
    await running;
    return count;
  };
}

async function startWithOther(fixture: ServerFixture, ...args: string[]): Promise<ServerProcess> {
  const server = await startSmall(fixture, 'primary', '--max-transaction-bytes=32MiB', ...args);
  await createDatabase(new HranaServer(server, await loginToken(server)), 'other');
  await server.execute('other', 'CREATE TABLE t (id INTEGER PRIMARY KEY)');
  return server;
}

test('no statement takes the memory of a server, and another database takes writes meanwhile', async (t) => {
  const fixture = new ServerFixture(t);
  const primary = await startWithOther(fixture);
  const replica = await startSmall(fixture, 'replica', ...follow(primary));
  const client = await primary.client();
  await primary.execute(
    'defaultdb',
    'CREATE TABLE small (id INTEGER PRIMARY KEY, a, b)',
    'CREATE TABLE large (id INTEGER PRIMARY KEY, flag INTEGER, body TEXT)',
    'CREATE TABLE related (id INTEGER PRIMARY KEY, parent REFERENCES related ON DELETE CASCADE)',
  );
  const insertLarge = `${numbers(300)} INSERT INTO large (flag, body) SELECT 0, hex(zeroblob(50000)) FROM n`;
  const statements: [sql: string, code?: string][] = [
    [`${numbers(200_000)} INSERT INTO small SELECT i, i, i FROM n`],
    ['CREATE TABLE copy AS SELECT * FROM small'],
    ...Array.from({ length: 4 }, (): [string] => [insertLarge]),
    ['UPDATE large SET flag = 1'],
    [`${numbers(200_000)} INSERT INTO related SELECT i, NULL FROM n`],
    ['INSERT INTO small (a) SELECT body FROM large', 'TRANSACTION_TOO_LARGE'],
    ['UPDATE large SET flag = 2 RETURNING body', 'RESULT_TOO_LARGE'],
  ];
  const stop = keepWriting(client);
  const run = async () => {
    for (const [sql, code] of statements) {
      const outcome = await client.execute('defaultdb', [{ sql }]).then(
        () => undefined,
        (error: unknown) => asQuorateError(error).code,
      );
      assert.equal(outcome, code, sql);
    }
    const { commitTxId } = await primary.database('defaultdb');
    await replica.until('defaultdb', ({ appliedTxId }) => appliedTxId === commitTxId);
  };
  const peakBytes = await peakMemoryBytes(primary.processId, run);
  assert.ok(peakBytes < 800 * mebibyte, `${peakBytes} bytes`);
  assert.ok((await stop()) > 0);
  assert.equal(await replica.digest('defaultdb'), await primary.digest('defaultdb'));
});

/** Distinct texts of 120 MB. A statement that holds 20 of them takes 2.4 GB. */
const texts = Array.from({ length: 20 }, (_, i) => `hex(zeroblob(a + ${60_000_000 + i}))`);
const longest = `length(max(${texts.join(', ')}))`;

test('no statement fills the memory with large values', async (t) => {
  const server = await startWithOther(new ServerFixture(t));
  const client = await server.client();
  await server.execute(
    'defaultdb',
    'CREATE TABLE t (a)',
    'INSERT INTO t VALUES (0)',
    `CREATE TABLE checked (a CHECK (${longest} > 0))`,
    'CREATE TABLE indexed (a)',
    ...texts.map((text, i) => `CREATE INDEX i${i} ON indexed (${text})`),
    'CREATE TABLE source (a)',
    `CREATE TRIGGER computes AFTER INSERT ON source BEGIN UPDATE t SET a = ${longest}; END`,
  );
  const statements = [
    `INSERT INTO t SELECT ${longest} FROM t`,
    `INSERT INTO t SELECT count(*) FROM (SELECT ${texts.map((text) => `max(${text})`).join(', ')} FROM t)`,
    `UPDATE t SET a = ${longest}`,
    `CREATE TABLE copy AS SELECT ${texts.join(', ')} FROM t`,
    'INSERT INTO checked VALUES (0)',
    'INSERT INTO indexed VALUES (0)',
    'INSERT INTO source VALUES (0)',
  ];
  const stop = keepWriting(client);
  const peakBytes = await peakMemoryBytes(server.processId, async () => {
    for (const sql of statements) {
      await assert.rejects(client.execute('defaultdb', [{ sql }]), { code: 'MESSAGE_TOO_LARGE' }, sql);
    }
  });
  assert.ok(peakBytes < 1024 * mebibyte, `${peakBytes} bytes`);
  assert.ok((await stop()) > 0);
  const failed = parseExposition(await server.metrics()).get('quorate_writer_too_large_total')?.samples ?? [];
  const ofDatabase = failed.find(({ labels }) => labels['database'] === 'defaultdb');
  assert.equal(ofDatabase?.value, statements.length);
});

test('a writer that runs out of memory takes nothing but its own database with it, which is back by itself', async (t) => {
  const fixture = new ServerFixture(t);
  const server = await startWithOther(fixture, '--writer-memory-bytes=8GiB');
  const client = await server.client();
  await server.execute('defaultdb', 'CREATE TABLE t (a, b, c, d, e)', 'INSERT INTO t (a) VALUES (1)');
  const stop = keepWriting(client);
  const text = 'hex(zeroblob(25000000))';
  const insert = `INSERT INTO t VALUES (${[text, text, text, text, text].join(', ')})`;
  await assert.rejects(client.execute('defaultdb', [{ sql: insert }]), { code: 'COMMIT_IN_DOUBT' });
  await eventually(
    () => client.execute('defaultdb', [{ sql: 'INSERT INTO t (a) VALUES (2) RETURNING a' }]).catch(() => undefined),
    (result) => result !== undefined,
  );
  assert.deepEqual(await server.query('defaultdb', 'SELECT a FROM t'), [[1n], [2n]]);
  assert.ok((await stop()) > 0);
  const families = parseExposition(await server.metrics());
  const restarts = families.get('quorate_writer_restarts_total')?.samples ?? [];
  const counts = restarts.map(({ labels, value }) => [labels['database'], value]);
  assert.deepEqual(
    counts.filter(([, value]) => value !== 0),
    [['defaultdb', 1]],
  );
  assert.equal((await server.database('defaultdb')).lastError, undefined);
});

/** A client of a new user who may write to every database. */
async function writerAt(t: TestContext, server: ServerProcess, user: string): Promise<NodeClient> {
  const password = 'long enough';
  const permissions = [{ permission: 'write', database: '*' }];
  await (await server.client()).users.create({ user, password, sysadmin: false, permissions });
  const client = new NodeClient({ host: '127.0.0.1', port: server.port });
  t.after(() => client[Symbol.dispose]());
  await client.login(user, password);
  return client;
}

const outcomeOf = (call: Promise<unknown>) =>
  call.then(
    () => 'ok',
    (error: unknown) => asQuorateError(error).code,
  );

test('a user with many writes delays those of others by few, and leaves room for them', async (t) => {
  const patient = ['--transaction-idle-timeout=10m', '--transaction-total-timeout=10m'];
  const server = await new ServerFixture(t).start('server', '--writer-queue-limit=20', ...patient);
  await server.execute('defaultdb', 'CREATE TABLE t (a)');
  const greedy = await writerAt(t, server, 'greedy');
  const modest = await writerAt(t, server, 'modest');
  const insert = async (client: NodeClient) =>
    (await client.execute('defaultdb', [{ sql: 'INSERT INTO t VALUES (0)' }])).txId;
  // All writes wait for this one, so that their order does not depend on when they arrive.
  const holder = await RemoteTransaction.begin({ client: await server.client() }, 'defaultdb');
  const positions: number[] = [];
  const answers: string[] = [];
  const flood = Array.from({ length: 40 }, async () => {
    answers.push(await outcomeOf(insert(greedy).then((txId) => positions.push(txId))));
  });
  await until('the queue is full', () => answers.length >= 20);
  const waiting = await queued(server);
  const write = insert(modest);
  await until('the write waits, too', async () => (await queued(server)) > waiting);
  await holder.rollback();
  const own = await write;
  await Promise.all(flood);
  const earlier = positions.filter((txId) => txId < own).length;
  assert.ok(earlier < 10, `it has waited for ${earlier} writes of another user`);
  assert.deepEqual([...new Set(answers)].sort(), ['OVERLOADED', 'ok']);
});

/** Requests that wait for the writer of `defaultdb`. */
async function queued(server: ServerProcess): Promise<number> {
  const { samples = [] } = parseExposition(await server.metrics()).get('quorate_writer_queue') ?? {};
  return samples.find(({ labels }) => labels['database'] === 'defaultdb')?.value ?? Number.NaN;
}

test('of too many large writes at once some succeed, and a replica of the same user goes on', async (t) => {
  const fixture = new ServerFixture(t);
  const server = await fixture.start('server', '--max-user-request-bytes=10MiB');
  await server.execute('defaultdb', 'CREATE TABLE t (a)');
  const replica = await fixture.start('replica', ...follow(server));
  await replica.until('defaultdb', streams);
  const client = await server.client();
  const insert = { sql: 'INSERT INTO t VALUES (?)', parameters: [Buffer.alloc(8 * mebibyte)] };
  const writes = Array.from({ length: 20 }, () => outcomeOf(client.execute('defaultdb', [insert])));
  const outcomes = await Promise.all(writes);
  assert.deepEqual([...new Set(outcomes)].sort(), ['OVERLOADED', 'ok']);
  assert.equal((await replica.database('defaultdb')).replicator?.retries, 0);
});
