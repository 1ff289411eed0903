import assert from 'node:assert/strict';
import { EventEmitter } from 'node:events';
import { test } from 'node:test';
import type { HranaContext } from './hrana-context.ts';
import { SocketConnection } from './socket-connection.ts';

/** A connection on which nothing comes but what a test says, and the timers that it has started. */
function connection() {
  const timers = new Set<{ readonly delayMs: number; readonly fire: () => void }>();
  const after = (delayMs: number, action: () => void) => {
    const cancel = () => timers.delete(timer);
    const fire = () => {
      cancel();
      action();
    };
    const timer = { delayMs, fire };
    timers.add(timer);
    return { cancel };
  };
  const closed: number[] = [];
  const client = Object.assign(new EventEmitter(), {
    OPEN: 1,
    readyState: 1,
    bufferedAmount: 0,
    isPaused: false,
    close: (code: number) => closed.push(code),
    ping: () => {},
    terminate: () => closed.push(1006),
  });
  const context = {
    node: {
      runtime: { timers: { after }, clock: { monotonicMs: () => 0 } },
      authenticator: { authenticate: () => ({}) },
    },
    decoder: { clientMessage: (json: unknown) => json },
    limits: {},
  };
  const socket = Object.assign(new EventEmitter(), { write: () => {} });
  const opened = { client, socket, database: 'shop', trace: {}, onGreeted: () => {} };
  const served = new SocketConnection(context as unknown as HranaContext, opened as never);
  return { client, served, closed, waiting: () => [...timers] };
}

test('a client that does not say who it is loses its connection, and one that does keeps it', () => {
  const silent = connection();
  const [first, ...others] = silent.waiting().sort((one, other) => one.delayMs - other.delayMs);
  assert.deepEqual([first?.delayMs, others.length], [10_000, 1]);
  first?.fire();
  assert.deepEqual(silent.closed, [1008]);
  silent.client.emit('close');
  assert.deepEqual(silent.waiting(), []);

  const known = connection();
  known.client.emit('message', Buffer.from('{"type":"hello"}'), false);
  assert.deepEqual(
    known.waiting().map(({ delayMs }) => delayMs),
    [30_000],
  );
  known.client.emit('close');
});

test('a frozen client without requests keeps its connection', () => {
  const { client, served, closed, waiting } = connection();
  client.emit('message', Buffer.from('{"type":"hello"}'), false);
  for (let ping = 0; ping < 10; ping += 1) {
    waiting()[0]?.fire();
  }
  assert.deepEqual([served.isSilent, closed], [true, []]);
  client.emit('pong');
  assert.equal(served.isSilent, false);
  client.emit('close');
});
