/** What a user who may only read can take from others. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { statSync } from 'node:fs';
import http from 'node:http';
import http2 from 'node:http2';
import { after, describe, test } from 'node:test';
import { WebSocket as WsSocket } from 'ws';
import { processorSeconds } from '../../bench/nodes/process-memory.ts';
import { NodeClient, RemoteTransaction } from '../../src/grpc-client/interface.ts';
import { QueryService } from '../../src/proto/interface.ts';
import { ServerFixture, type ServerProcess, sqliteFile } from '../server-process.ts';
import { patienceMs, until, within } from '../until.ts';
import { peakMemoryBytes, treeMemoryBytes } from './process-memory.ts';

const mebibyte = 1024 * 1024;
const numbers = 'WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n)';
const endless = `${numbers} SELECT max(i) FROM n`;
const password = 'long enough';

/** How long the server may work for others while a small query of a user waits, in seconds of processor time. */
const maxDelaySeconds = 2.5;

async function metric(server: ServerProcess, name: string): Promise<number> {
  const text = await (await fetch(`${server.httpUrl}/metrics`)).text();
  return Number(new RegExp(`^quorate_${name} (\\d+)$`, 'm').exec(text)?.[1]);
}

/** A client of a new user who may read every database. */
async function reader(server: ServerProcess, user: string): Promise<NodeClient> {
  const permissions = [{ permission: 'read', database: '*' }];
  await (await server.client()).users.create({ user, password, sysadmin: false, permissions });
  const client = new NodeClient({ host: '127.0.0.1', port: server.port });
  await client.login(user, password);
  return client;
}

/**
 * The most processor time that the server uses while a small query of a user waits during an attack, in seconds. Unlike the time of
 * the wait, it does not depend on what else runs on the machine.
 */
async function longestDelaySeconds(server: ServerProcess, user: NodeClient, attack: Promise<unknown>): Promise<number> {
  let isOver = false;
  const attacking = attack.finally(() => {
    isOver = true;
  });
  let longest = 0;
  while (!isOver) {
    const before = processorSeconds(server.processId);
    await user.execute('defaultdb', [{ sql: 'SELECT 1' }]);
    longest = Math.max(longest, processorSeconds(server.processId) - before);
  }
  await attacking;
  return longest;
}

describe('a user who only reads', () => {
  const fixture = new ServerFixture({ after });

  test('with 40 endless queries keeps nobody waiting, on this database or another', async () => {
    const server = await fixture.start('flood', '--query-timeout=10m');
    const admin = await server.client();
    await admin.createDatabase({ database: 'other', role: '', replication: undefined, acks: undefined });
    using greedy = await reader(server, 'greedy');
    using modest = await reader(server, 'modest');
    let ended = 0;
    const flood = Array.from({ length: 40 }, () =>
      greedy.execute('defaultdb', [{ sql: endless }]).finally(() => {
        ended += 1;
      }),
    );
    const outcomes = Promise.allSettled(flood);
    await until(
      'the endless queries have all their processes',
      async () => (await metric(server, 'reader_running')) >= 2,
    );
    for (const database of ['defaultdb', 'other', 'defaultdb', 'other']) {
      await modest.execute(database, [{ sql: 'SELECT 1' }]);
    }
    assert.equal(ended, 0);
    await server.stop('SIGKILL');
    await outcomes;
  });

  test('cannot make a process grow beyond its limit', async () => {
    const limit = 256 * mebibyte;
    const server = await fixture.start('memory', `--reader-memory-bytes=${limit}`);
    using greedy = await reader(server, 'greedy');
    await greedy.execute('defaultdb', [{ sql: 'SELECT 1' }]);
    // Each value is within the limits; together they are 2.4 GB.
    const columns = Array.from({ length: 20 }, (_, i) => `hex(zeroblob(60000000 + ${i}))`);
    const sql = `SELECT ${columns.join(', ')}`;
    const grow = () => assert.rejects(greedy.execute('defaultdb', [{ sql }]), { code: 'QUERY_TOO_LARGE' });
    const peak = await peakMemoryBytes(server.processId, grow);
    assert.ok(peak < 4 * limit, `${peak / mebibyte} MiB`);
    assert.equal(await metric(server, 'reader_too_large_total'), 1);
    await greedy.execute('defaultdb', [{ sql: 'SELECT 1' }]);
  });

  test('cannot delay others with long SQL texts', async () => {
    const server = await fixture.start('texts');
    using greedy = await reader(server, 'greedy');
    using modest = await reader(server, 'modest');
    const { token } = await greedy.login('greedy', password);
    const pipeline = (requests: readonly object[]) =>
      fetch(`${server.httpUrl}/defaultdb/v3/pipeline`, {
        method: 'POST',
        headers: { authorization: `Bearer ${token}` },
        body: JSON.stringify({ requests }),
      }).then((response) => response.text());
    const steps = Array.from({ length: 300 }, (_, i) => ({
      stmt: { sql_id: 1 },
      condition: i === 0 ? null : { type: 'ok', step: i - 1 },
    }));
    const attacks = [
      () => greedy.execute('defaultdb', [{ sql: 'a;'.repeat(7_000_000) }]).catch(() => {}),
      () => pipeline([{ type: 'sequence', sql: 'a;'.repeat(7_000_000) }]),
      () =>
        pipeline([
          { type: 'store_sql', sql_id: 1, sql: `SELECT 1${',1'.repeat(500_000)}` },
          { type: 'batch', batch: { steps } },
        ]),
    ];
    await modest.execute('defaultdb', [{ sql: 'SELECT 1' }]);
    for (const [i, attack] of attacks.entries()) {
      const delay = await longestDelaySeconds(server, modest, attack());
      assert.ok(delay < maxDelaySeconds, `attack ${i} has delayed others by ${delay} s`);
    }
  });

  test('cannot delay others with results of many small values', async () => {
    const server = await fixture.start('results');
    using greedy = await reader(server, 'greedy');
    using modest = await reader(server, 'modest');
    const sql = `${numbers} SELECT i${', i'.repeat(99)} FROM n LIMIT 80000`;
    const attack = () => Promise.all([1, 2, 3].map(() => greedy.execute('defaultdb', [{ sql }]).catch(() => {})));
    await modest.execute('defaultdb', [{ sql: 'SELECT 1' }]);
    const delay = await longestDelaySeconds(server, modest, attack());
    assert.ok(delay < maxDelaySeconds, `others were delayed by ${delay} s`);
  });

  test('cannot take the memory or all places of a server with unfinished requests', async () => {
    const maxRequests = 150;
    const server = await fixture.start('unfinished', `--hrana-max-http-requests=${maxRequests}`);
    using greedy = await reader(server, 'greedy');
    using modest = await reader(server, 'modest');
    const { token } = await greedy.login('greedy', password);
    const part = Buffer.alloc(15 * mebibyte, ' ');
    const headers = { authorization: `Bearer ${token}` };
    const before = treeMemoryBytes(server.processId);
    const peak = await peakMemoryBytes(server.processId, async () => {
      const connections = Array.from({ length: maxRequests }, () => {
        const request = http.request(`${server.httpUrl}/defaultdb/v3/pipeline`, {
          method: 'POST',
          headers,
          agent: false,
        });
        request.on('error', () => {});
        request.setHeader('content-length', 16 * mebibyte);
        return request;
      });
      const session = http2.connect(`http://127.0.0.1:${server.port}`).on('error', () => {});
      const calls = Array.from({ length: maxRequests }, () => {
        const call = {
          ':method': 'POST',
          ':path': QueryService.execute.path,
          'content-type': 'application/grpc',
          ...headers,
        };
        return session
          .request(call)
          .on('error', () => {})
          .resume();
      });
      // The head of a message of 16 MiB.
      const head = Buffer.from('0001000000', 'hex');
      const sent = [...connections, ...calls].map(async (stream) => {
        if (!(stream instanceof http.ClientRequest)) {
          stream.write(head);
        }
        const isAllSent = new Promise((resolve) => stream.write(part, resolve));
        await Promise.race([isAllSent, new Promise((resolve) => stream.once('close', resolve))]);
      });
      // Each request lacks its last MiB. The server reads what was sent, or refuses the request and drops it.
      await within(patienceMs, Promise.all(sent));
      const waiting = Array.from({ length: maxRequests }, () => {
        const request = http.request(`${server.httpUrl}/defaultdb/v3/pipeline`, {
          method: 'POST',
          headers,
          agent: false,
        });
        request.on('error', () => {}).write(' ');
        return request;
      });
      await Promise.all(waiting.map((request) => once(request, 'socket')));
      const { token: other } = await modest.login('modest', password);
      const answer = await fetch(`${server.httpUrl}/defaultdb/v3/pipeline`, {
        method: 'POST',
        headers: { authorization: `Bearer ${other}` },
        body: '{"requests":[]}',
      });
      assert.equal(answer.status, 200, await answer.text());
      session.destroy();
      for (const request of [...connections, ...waiting]) {
        request.destroy();
      }
    });
    assert.ok(peak - before < 800 * mebibyte, `the server has grown by ${Math.round((peak - before) / mebibyte)} MiB`);
  });

  test('cannot take the memory of a server with digests', async () => {
    const server = await fixture.start('digests');
    using greedy = await reader(server, 'greedy');
    await server.execute('defaultdb', 'CREATE TABLE t (v)', `${numbers} INSERT INTO t SELECT i FROM n LIMIT 10000`);
    const before = treeMemoryBytes(server.processId);
    const flood = () => Promise.all(Array.from({ length: 100 }, () => greedy.digest('defaultdb')));
    const peak = await peakMemoryBytes(server.processId, flood);
    assert.ok(peak - before < 300 * mebibyte, `the server has grown by ${Math.round((peak - before) / mebibyte)} MiB`);
  });

  test('cannot take the memory of a server with requests that wait in a transaction', async () => {
    const server = await fixture.start('waiting', '--query-timeout=5m');
    using greedy = await reader(server, 'greedy');
    const sql = `SELECT 1${' '.repeat(15 * mebibyte)}`;
    const before = treeMemoryBytes(server.processId);
    const peak = await peakMemoryBytes(server.processId, async () => {
      const transaction = await RemoteTransaction.begin({ client: greedy }, 'defaultdb', { deferred: true });
      const requests = [endless, ...Array.from({ length: 90 }, () => sql)];
      // The server ends the transaction when its requests are too large together.
      await Promise.any(requests.map((text) => assert.rejects(transaction.run({ sql: text }))));
    });
    assert.ok(peak - before < 800 * mebibyte, `the server has grown by ${Math.round((peak - before) / mebibyte)} MiB`);
  });

  test('cannot take the HTTP transactions of others', async () => {
    const server = await fixture.start('streams', '--hrana-max-http-streams=10');
    const begin = async (user: string) => {
      using client = await reader(server, user);
      const { token } = await client.login(user, password);
      const answers = Array.from({ length: 11 }, () =>
        fetch(`${server.httpUrl}/defaultdb/v3/pipeline`, {
          method: 'POST',
          headers: { authorization: `Bearer ${token}` },
          body: '{"requests":[{"type":"execute","stmt":{"sql":"BEGIN"}}]}',
        }),
      );
      return (await Promise.all(answers)).filter(({ ok }) => ok).length;
    };
    assert.ok((await begin('greedy')) >= 10);
    assert.ok((await begin('modest')) >= 1);
  });

  const maxWalBytes = 128 * mebibyte;
  const writes = 160;

  /** Writes much more than the WAL may have, and returns the size that it had at most. */
  async function longestWal(server: ServerProcess, meanwhile: () => Promise<unknown>): Promise<number> {
    const wal = `${sqliteFile(server.directory, 'defaultdb')}-wal`;
    let longest = 0;
    await server.execute('defaultdb', 'CREATE TABLE t (v)', 'INSERT INTO t VALUES (NULL)');
    for (let i = 0; i < writes; i += 1) {
      await server.execute('defaultdb', 'UPDATE t SET v = randomblob(1000000)');
      await meanwhile();
      longest = Math.max(longest, statSync(wal).size);
    }
    return longest;
  }

  test('cannot take the memory of a server with unfinished WebSocket messages', async () => {
    const server = await fixture.start('messages');
    using greedy = await reader(server, 'greedy');
    const { token } = await greedy.login('greedy', password);
    const before = treeMemoryBytes(server.processId);
    const part = `{"type":"request","request":${' '.repeat(8 * mebibyte)}`;
    const attack = () =>
      Promise.all(
        Array.from({ length: 100 }, async () => {
          const socket = new WsSocket(server.httpUrl.replace('http', 'ws'), ['hrana3']);
          socket.on('error', () => {});
          socket.once('open', () => socket.send(JSON.stringify({ type: 'hello', jwt: token })));
          // A busy server also closes connections that have waited too long for their greeting.
          const closed = new Promise((resolve) => socket.once('close', resolve));
          await Promise.race([once(socket, 'message'), closed]);
          await Promise.race([new Promise((resolve) => socket.send(part, { fin: false }, resolve)), closed]);
        }),
      );
    const peak = await peakMemoryBytes(server.processId, attack);
    assert.ok(peak - before < 600 * mebibyte, `the server has grown by ${Math.round((peak - before) / mebibyte)} MiB`);
    await server.stop('SIGKILL');
  });

  test('cannot take the WebSocket connections of others', async () => {
    const server = await fixture.start('sockets', '--hrana-max-connections=20');
    using greedy = await reader(server, 'greedy');
    using modest = await reader(server, 'modest');
    const hello = async (client: NodeClient, user: string) => {
      const { token } = await client.login(user, password);
      const socket = new WebSocket(server.httpUrl.replace('http', 'ws'), ['hrana3']);
      socket.addEventListener('open', () => socket.send(JSON.stringify({ type: 'hello', jwt: token })));
      const answer = await new Promise<string>((resolve) => {
        socket.addEventListener('message', ({ data }) => resolve(JSON.parse(data).type));
        socket.addEventListener('error', () => resolve('refused'));
      });
      return { answer, socket };
    };
    const taken: Awaited<ReturnType<typeof hello>>[] = [];
    for (let i = 0; i < 21; i += 1) {
      taken.push(await hello(greedy, 'greedy'));
    }
    assert.deepEqual([taken[19]?.answer, taken[20]?.answer], ['hello_ok', 'hello_error']);
    taken.push(await hello(modest, 'modest'));
    assert.equal(taken.at(-1)?.answer, 'hello_ok');
    for (const { socket } of taken) {
      socket.close();
    }
  });

  test('cannot make the WAL long with transactions that overlap', async () => {
    const patient = ['--transaction-idle-timeout=10m', '--transaction-total-timeout=10m'];
    const server = await fixture.start('transactions', `--snapshot-wal-bytes=${maxWalBytes}`, ...patient);
    using greedy = await reader(server, 'greedy');
    const open: RemoteTransaction[] = [];
    const read = async (transaction: RemoteTransaction) =>
      await transaction.run({ sql: 'SELECT length(v), hex(substr(v, 1, 9)) FROM t' });
    const overlap = async () => {
      const next = await RemoteTransaction.begin({ client: greedy }, 'defaultdb', { deferred: true });
      await read(next);
      open.push(next);
      await (open.length > 4 ? open.splice(1, 1)[0]?.rollback() : undefined);
    };
    const longest = await longestWal(server, overlap);
    assert.ok(longest < maxWalBytes, `${longest / mebibyte} MiB`);
    const [first, ...others] = open;
    await assert.rejects(read(first as RemoteTransaction), { code: 'TRANSACTION_CLOSED', hint: /Retry/ });
    for (const transaction of others) {
      await transaction.rollback();
    }
  });

  test('cannot make the WAL long with queries that overlap', async () => {
    const server = await fixture.start('queries', `--snapshot-wal-bytes=${maxWalBytes}`);
    using greedy = await reader(server, 'greedy');
    const sql = `SELECT count(*), (${numbers} SELECT max(i) FROM (SELECT i FROM n LIMIT 200000)) FROM t`;
    let isOver = false;
    const ask = async () => {
      while (!isOver) {
        await greedy.execute('defaultdb', [{ sql }]).catch(() => {});
      }
    };
    const asking = Array.from({ length: 4 }, ask);
    const longest = await longestWal(server, async () => {});
    isOver = true;
    await Promise.all(asking);
    assert.ok(longest < maxWalBytes, `${longest / mebibyte} MiB`);
  });
});
