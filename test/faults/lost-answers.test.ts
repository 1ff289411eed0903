/** Writes whose connection breaks: the client learns whether they may have been committed. */
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { NodeClient, RemoteTransaction } from '../../src/grpc-client/interface.ts';
import { loginToken } from '../hrana-server.ts';
import { update } from '../replica-commands.ts';
import { follow, ServerFixture, type ServerProcess, streams } from '../server-process.ts';
import { until } from '../until.ts';
import { TcpProxy } from './tcp-proxy.ts';

const fixture = new ServerFixture({ after });

/** A primary behind a link that can break, and a replica that sends its writes there. */
let primary: ServerProcess;
let replica: ServerProcess;
let link: TcpProxy;
let token: string;

before(async () => {
  primary = await fixture.start('primary');
  link = await TcpProxy.listen({ targetPort: primary.port });
  replica = await fixture.start('replica', ...follow(primary), `--replication-primary-port=${link.port}`);
  await (await replica.client()).updateDatabase(update({ replicationForwardWrites: true }));
  await primary.execute('defaultdb', 'CREATE TABLE t (v)');
  token = await loginToken(replica);
});
after(() => link[Symbol.asyncDispose]());

const insert = (value: string) => `INSERT INTO t VALUES ('${value}')`;

async function rows(value: string): Promise<number> {
  return (await primary.query('defaultdb', `SELECT 1 FROM t WHERE v = '${value}'`)).length;
}

/** Breaks the link when the primary has the row and its answer is on the way. */
async function breakAfter(value: string, write: Promise<unknown>): Promise<void> {
  const answer = write.then(
    () => assert.fail('it was answered'),
    (error: unknown) => error,
  );
  await until(`${value} is committed`, async () => (await rows(value)) === 1);
  link.reset();
  link.heal();
  const { code, message } = (await answer) as { code?: string; message: string };
  assert.equal(code, 'COMMIT_IN_DOUBT', message);
}

/** Sends a write, which waits for the writer until nothing can come back, and loses its answer. */
async function loseAnswer(value: string, write: () => Promise<unknown>): Promise<void> {
  const holder = await RemoteTransaction.begin({ client: await primary.client() }, 'defaultdb');
  const answer = write();
  await until('the write waits for the writer', async () => {
    const metrics = await primary.metrics();
    return /^quorate_writer_queue\{database="defaultdb"\} [1-9]/m.test(metrics);
  });
  link.block('toClient');
  await holder.rollback();
  await breakAfter(value, answer);
}

/** Requests on a stream of Hrana, to the replica; throws the error of the last one. */
async function pipeline(baton: string | null, ...statements: string[]): Promise<string | null> {
  const requests = statements.map((sql) => ({ type: 'execute', stmt: { sql } }));
  const response = await fetch(`${replica.httpUrl}/defaultdb/v2/pipeline`, {
    method: 'POST',
    headers: { authorization: `Bearer ${token}` },
    body: JSON.stringify({ baton, requests }),
  });
  const answer = (await response.json()) as { baton: string | null; results: { error?: object }[] };
  const { error } = answer.results.at(-1) ?? {};
  if (error !== undefined) {
    throw error;
  }
  return answer.baton;
}

test('a write whose answer is lost is in doubt, whatever way it went', async () => {
  using direct = new NodeClient({ host: '127.0.0.1', port: link.port, token: await loginToken(primary) });
  await loseAnswer('direct', () => direct.execute('defaultdb', [{ sql: insert('direct') }]));
  await replica.until('defaultdb', streams);
  await loseAnswer('forwarded', () => replica.execute('defaultdb', insert('forwarded')));
  await replica.until('defaultdb', streams);
  await loseAnswer('hrana', () => pipeline(null, insert('hrana')));
});

test('a COMMIT whose answer is lost is in doubt', async () => {
  await replica.until('defaultdb', streams);
  const transaction = await RemoteTransaction.begin({ client: await replica.client() }, 'defaultdb');
  await transaction.run({ sql: insert('transaction') });
  link.block('toClient');
  await breakAfter('transaction', transaction.commit());
  await replica.until('defaultdb', streams);
  const baton = await pipeline(null, 'BEGIN IMMEDIATE', insert('stream'));
  link.block('toClient');
  await breakAfter('stream', pipeline(baton, 'COMMIT'));
});

test('a write with a key that is in doubt is sent again and takes effect once', async () => {
  await replica.until('defaultdb', streams);
  const client = await replica.client();
  const write = () => client.execute('defaultdb', [{ sql: insert('keyed') }], { key: 'once' });
  await loseAnswer('keyed', write);
  await replica.until('defaultdb', streams);
  await write();
  assert.equal(await rows('keyed'), 1);
});

test('what was never begun, or is rolled back for certain, is not in doubt', async () => {
  await replica.until('defaultdb', streams);
  const transaction = await RemoteTransaction.begin({ client: await replica.client() }, 'defaultdb');
  await transaction.run({ sql: insert('rolled back') });
  link.refuse();
  link.reset();
  await assert.rejects(transaction.run({ sql: insert('rolled back') }), { code: 'UNAVAILABLE' });
  await assert.rejects(replica.execute('defaultdb', insert('never sent')), { code: 'UNAVAILABLE' });
  link.heal();
  await replica.until('defaultdb', streams);
  await replica.execute('defaultdb', insert('after all'));
  assert.deepEqual(await Promise.all(['rolled back', 'never sent', 'after all'].map(rows)), [0, 0, 1]);
});
