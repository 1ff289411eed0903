import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, type ServerResponse } from 'node:http';
import type { AddressInfo, Socket } from 'node:net';
import { type TestContext, test } from 'node:test';
import { patienceMs, until } from '../../test/until.ts';
import { ManualTimers } from '../database/testing/manual-timers.ts';
import { growthDelayMs, PollConnections } from './poll-connections.ts';

/** Starts a pool and a server, which answers the path `/slow` only when the test tells it to. */
async function start(t: TestContext) {
  const sockets: Socket[] = [];
  const held: ServerResponse[] = [];
  const server = createServer({ keepAliveTimeout: 0 }, (request, response) =>
    request.url === '/slow' ? held.push(response) : response.end('{}'),
  );
  server.on('connection', (socket) => sockets.push(socket));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close().closeAllConnections());
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const timers = new ManualTimers();
  const pool = new PollConnections(url, 2 * patienceMs, timers);
  const poll = (path: string, count: number) =>
    Promise.all(Array.from({ length: count }, () => pool.request({ url: new URL(path, url), timeoutMs: patienceMs })));
  return { sockets, held, timers, pool, poll };
}

test('a short burst of polls shares two connections', async (t) => {
  const { sockets, poll } = await start(t);
  await poll('/fast', 100);
  assert.equal(sockets.length, 2);
});

test('a poll behind slow ones opens another connection, which later polls use without waiting', async (t) => {
  const { sockets, held, timers, poll } = await start(t);
  const slow = poll('/slow', 2);
  await until('both slow polls have arrived', () => held.length === 2);
  const fast = poll('/fast', 1);
  timers.fire(growthDelayMs);
  await fast;
  await poll('/fast', 1);
  assert.equal(sockets.length, 3);
  for (const response of held) {
    response.end('{}');
  }
  await slow;
});

test('long bursts open 16 connections once', async (t) => {
  const { sockets, timers, poll } = await start(t);
  for (let burst = 0; burst < 3; burst += 1) {
    const polls = poll('/fast', 100);
    timers.fire(growthDelayMs);
    await polls;
    assert.equal(sockets.length, 16);
  }
});

test('polls that wait when the pool is closed are cancelled, and running ones close their connections', async (t) => {
  const { sockets, pool, poll } = await start(t);
  const running = poll('/fast', 2);
  const waiting = poll('/fast', 30);
  pool.close();
  await Promise.all([running, assert.rejects(waiting, { code: 'CANCELLED' })]);
  assert.equal(sockets.length, 2);
  await until('all connections are closed', () => sockets.every(({ destroyed }) => destroyed));
});
