import assert from 'node:assert/strict';
import { test } from 'node:test';
import { createNodeRuntime } from '../../../runtime/interface.ts';
import { LoginCodes } from './login-codes.ts';

const { random } = createNodeRuntime();

function codesAt(time: { nowMs: number }): LoginCodes {
  return new LoginCodes({ random, clock: { nowMs: () => time.nowMs, monotonicMs: () => time.nowMs } });
}

const login = { token: 'token', id: 'id', expiresAtMs: 1e9 };

test('a login code works once, and not after its time', () => {
  const time = { nowMs: 1_000 };
  const codes = codesAt(time);
  const { code } = codes.create('ada', login);
  assert.deepEqual(
    [codes.redeem(`${code}x`), codes.redeem(code)?.login, codes.redeem(code)],
    [undefined, login, undefined],
  );
  const late = codes.create('ada', login);
  time.nowMs = late.expiresAtMs;
  assert.equal(codes.redeem(late.code), undefined);
});

test('a user with many unused codes loses the oldest, and no other user does', () => {
  const codes = codesAt({ nowMs: 1_000 });
  const other = codes.create('bert', login).code;
  const own = Array.from({ length: 11 }, () => codes.create('ada', login).code);
  assert.deepEqual(
    [other, ...own].map((code) => codes.redeem(code) !== undefined),
    [true, false, ...Array.from({ length: 10 }, () => true)],
  );
});
