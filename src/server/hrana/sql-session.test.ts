import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type ErrorCode, QuorateError } from '../../errors/interface.ts';
import type { DatabaseAccess } from '../../node/interface.ts';
import { readStatement } from '../../sqlite/interface.ts';
import { SqlSession } from './sql-session.ts';

/** A session in which the COMMIT of a transaction has failed, and how to run statements in it. */
async function afterFailedCommit(code: ErrorCode) {
  const commit = async () => {
    throw new QuorateError(code, 'the database is closing');
  };
  const access = { begin: async () => ({ commit, rollback: async () => {} }) } as unknown as DatabaseAccess;
  const session = new SqlSession(access);
  const run = (sql: string) => session.execute({ text: readStatement(sql), statement: { sql } });
  await run('BEGIN IMMEDIATE');
  await assert.rejects(run('COMMIT'), { code });
  return { session, run };
}

test('a transaction that may have been committed is never reported as rolled back', async () => {
  for (const code of ['COMMIT_IN_DOUBT', 'CANCELLED'] as const) {
    const { session, run } = await afterFailedCommit(code);
    const expected = { code: 'COMMIT_IN_DOUBT', message: /may have been committed/ };
    await assert.rejects(run("INSERT INTO t VALUES ('next')"), expected, code);
    await assert.rejects(run('ROLLBACK'), expected, code);
    assert.ok(session.isLossKnown);
  }
});

test('a transaction whose commit was refused is rolled back', async () => {
  const { run } = await afterFailedCommit('QUORUM_UNAVAILABLE');
  await assert.rejects(run("INSERT INTO t VALUES ('next')"), {
    code: 'QUORUM_UNAVAILABLE',
    message: /was rolled back/,
  });
  await run('ROLLBACK');
});

test('a rollback fails, and still ends its transaction, if the output gate has not released what that has read', async () => {
  const error = new QuorateError('UNAVAILABLE', 'not acknowledged', { details: { isUnacknowledged: true } });
  const access = { begin: async () => ({ rollback: () => Promise.reject(error) }) } as unknown as DatabaseAccess;
  const session = new SqlSession(access);
  const run = (sql: string) => session.execute({ text: readStatement(sql), statement: { sql } });
  await run('BEGIN IMMEDIATE');
  await assert.rejects(run('ROLLBACK'), error);
  assert.ok(session.isAutocommit);
});
