import assert from 'node:assert/strict';
import { EventEmitter } from 'node:events';
import type { Socket } from 'node:net';
import { test } from 'node:test';
import type { Runtime } from '../../../runtime/interface.ts';
import { UnauthenticatedPeers } from './unauthenticated-peers.ts';

const limit = 10;

function fixture() {
  const time = { nowMs: 0 };
  const timers = new Set<() => void>();
  const after = (_delayMs: number, fire: () => void) => {
    timers.add(fire);
    return { cancel: () => timers.delete(fire) };
  };
  const runtime = { clock: { monotonicMs: () => time.nowMs }, timers: { after } } as unknown as Runtime;
  const peers = new UnauthenticatedPeers(runtime, limit);
  let remotePort = 0;
  const connect = (remoteAddress: string) => {
    remotePort += 1;
    const ends = { remoteAddress, remotePort, localAddress: '192.0.2.100', localPort: 3322 };
    const socket = Object.assign(new EventEmitter(), { ends, ...ends, isOpen: true, destroy: () => {} });
    socket.destroy = () => {
      socket.isOpen = false;
      socket.emit('close');
    };
    peers.add(socket as unknown as Socket, 1_000);
    return socket;
  };
  return { peers, time, timers, connect };
}

const countOpen = (sockets: readonly { readonly isOpen: boolean }[]) => sockets.filter(({ isOpen }) => isOpen).length;

test('one address with many connections makes room for others, and those that have just come stay', () => {
  const { peers, connect } = fixture();
  const stranger = Array.from({ length: 2 * limit }, () => connect('192.0.2.1'));
  assert.equal(countOpen(stranger), limit);
  assert.ok(stranger[0]?.isOpen);
  const others = Array.from({ length: limit / 2 }, (_, i) => connect(`192.0.2.${i + 2}`));
  assert.equal(countOpen(others), others.length);
  assert.deepEqual([countOpen(stranger), peers.size, peers.closedCount], [limit / 2, limit, limit * 1.5]);
});

test('behind one address, connections that wait for long make room for new ones', () => {
  const { time, connect } = fixture();
  const silent = Array.from({ length: limit }, () => connect('192.0.2.1'));
  time.nowMs = 5_000;
  assert.ok(connect('192.0.2.1').isOpen);
  assert.deepEqual([silent[0]?.isOpen, countOpen(silent)], [false, limit - 1]);
});

test('a connection ends when its time is over, unless its peer has shown a valid token', () => {
  const { peers, timers, connect } = fixture();
  const silent = connect('192.0.2.1');
  const known = connect('192.0.2.1');
  // The same connection as seen through a layer of TLS.
  peers.markAuthenticated(known.ends);
  peers.markAuthenticated(known.ends);
  for (const fire of timers) {
    fire();
  }
  assert.deepEqual([silent.isOpen, known.isOpen, peers.size, timers.size], [false, true, 0, 0]);
});
