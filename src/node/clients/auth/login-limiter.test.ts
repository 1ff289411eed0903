import assert from 'node:assert/strict';
import { test } from 'node:test';
import { longText, retainedHeapMb } from '../../../../test/retained-heap.ts';
import { LoginLimiter, networkOf } from './login-limiter.ts';

function fixture() {
  const time = { nowMs: 1_000 };
  const limiter = new LoginLimiter({ nowMs: () => time.nowMs, monotonicMs: () => time.nowMs });
  const isRefused = (user: string, address: string) => {
    try {
      limiter.requireBelowLimits(user, address);
      return false;
    } catch {
      return true;
    }
  };
  return { time, limiter, isRefused };
}

test('guessing one password from many addresses is slowed down, except where the user has logged in before', () => {
  const { time, limiter, isRefused } = fixture();
  limiter.recordSuccess('ada', '10.0.0.1');
  for (let index = 0; index < 60; index += 1) {
    assert.equal(isRefused('ada', `10.1.0.${index}`), false);
    limiter.recordFailure('ada', `10.1.0.${index}`, `guess ${index}`);
  }
  assert.equal(isRefused('ada', '10.2.0.1'), true);
  assert.equal(isRefused('grace', '10.2.0.1'), false);
  assert.equal(isRefused('ada', '10.0.0.1'), false);
  time.nowMs += 60_001;
  assert.equal(isRefused('ada', '10.2.0.1'), false);
});

test('the same wrong password, tried again and again, is one guess', () => {
  const { limiter, isRefused } = fixture();
  for (let index = 0; index < 100; index += 1) {
    limiter.recordFailure('ada', '10.0.0.1', 'outdated');
  }
  assert.equal(isRefused('ada', '10.0.0.1'), false);
  assert.equal(limiter.hasFailed('ada', '10.0.0.1', 'outdated'), true);
  assert.equal(limiter.hasFailed('ada', '10.0.0.2', 'outdated'), false);
});

test('many names at one address are slowed down together, and the addresses of one IPv6 network count as one', () => {
  const { limiter, isRefused } = fixture();
  for (let index = 0; index < 30; index += 1) {
    limiter.recordFailure(`user${index}`, `[2001:db8:1:2::${index.toString(16)}]`, `guess ${index}`);
  }
  assert.equal(isRefused('ada', '[2001:db8:1:2:ffff::1]'), true);
  assert.equal(isRefused('ada', '[2001:db8:1:3::1]'), false);
  assert.equal(isRefused('ada', '::ffff:10.0.0.1'), false);
});

test('an attacker who invents names and addresses cannot fill the memory: the oldest failures are forgotten', () => {
  const { limiter, isRefused } = fixture();
  for (let index = 0; index < 5; index += 1) {
    limiter.recordFailure('ada', '10.0.0.1', `guess ${index}`);
  }
  assert.equal(isRefused('ada', '10.0.0.1'), true);
  for (let index = 0; index < 10_000; index += 1) {
    limiter.recordFailure(`user${index}`, `10.1.${index >> 8}.${index & 255}`, 'guess');
  }
  assert.equal(isRefused('ada', '10.0.0.1'), false);
});

test('of a user name no more is kept than the longest that a user can have', () => {
  const { limiter, isRefused } = fixture();
  for (let index = 0; index < 5; index += 1) {
    limiter.recordFailure(`${'x'.repeat(100)}${index}`, '10.0.0.1', `guess ${index}`);
  }
  assert.equal(isRefused('x'.repeat(200), '10.0.0.1'), true);
});

test('addresses count as one if they are in the same /64, however they are abbreviated', () => {
  assert.equal(networkOf('2001:db8::1'), networkOf('2001:db8:0:0:1:2:3:4'));
  assert.notEqual(networkOf('2001:db8::1'), networkOf('2001:db8::1:2:3:4:5'));
});

test('a login forgives the failures of its user, but not the guesses for others from the same address', () => {
  const { limiter, isRefused } = fixture();
  limiter.recordFailure('ada', '10.0.0.1', 'a typing error');
  for (let index = 0; index < 28; index += 1) {
    limiter.recordFailure(`user${index}`, '10.0.0.1', `guess ${index}`);
  }
  limiter.recordSuccess('ada', '10.0.0.1');
  limiter.recordFailure('grace', '10.0.0.1', 'the 29th guess');
  assert.equal(isRefused('edsger', '10.0.0.1'), false);
  limiter.recordFailure('grace', '10.0.0.1', 'the 30th guess');
  assert.equal(isRefused('edsger', '10.0.0.1'), true);
});

test('failed logins with long names keep only the beginning of each name in memory', async () => {
  const { limiter } = fixture();
  const retainedMb = await retainedHeapMb((index) => limiter.recordFailure(longText(`${index}`), '10.0.0.1', 'guess'));
  assert.ok(retainedMb < 20, `${retainedMb} MB`);
  assert.equal(limiter.size, 201);
});
