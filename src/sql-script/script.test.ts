import assert from 'node:assert/strict';
import { test } from 'node:test';
import { QuorateError } from '../errors/interface.ts';
import { Script, type ScriptOptions } from './script.ts';
import { type Outcome, type ScriptConnection, ScriptRunner } from './script-runner.ts';
import { SessionTransaction } from './session-transaction.ts';

const errors = {
  bad: new QuorateError('SQL_ERROR', 'syntax error'),
  late: new QuorateError('TRANSACTION_TIMEOUT', 'the transaction was idle'),
  unanswered: new QuorateError('COMMIT_IN_DOUBT', 'the connection broke'),
};

/** A console on a server that fails the statements which are named in `errors`. It has the outcome of each statement so far. */
function newConsole({ commitError = undefined as QuorateError | undefined, sendsAhead = false } = {}) {
  const sent: string[] = [];
  const outcomes: (Outcome | 'open')[] = [];
  const run = async (sql: string) => {
    sent.push(sql);
    const error = sql === 'commit' ? commitError : errors[sql as keyof typeof errors];
    if (error !== undefined) {
      throw error;
    }
  };
  const transaction = new SessionTransaction<string, void>();
  const open = {
    run,
    commit: () => run('commit'),
    rollback: () => run('rollback'),
    sendsAhead: () => sendsAhead,
    [Symbol.dispose]: () => {},
  };
  const connection: ScriptConnection<void> = {
    transaction,
    begin: () => transaction.open(() => run('begin').then(() => open)),
    commit: () => transaction.commit(),
    query: (sql, signal) => (transaction.state === 'none' ? run(sql) : transaction.run(sql, signal)),
  };
  const runner = new ScriptRunner(connection, {
    onOutcome: (outcome, { first, last }) => {
      for (let index = first - 1; index < last; index += 1) {
        outcomes[index] = outcomes[index] === 'open' ? outcome : (outcomes[index] as Outcome);
      }
    },
  });
  const submit = async (text: string, options: ScriptOptions = { keepsTransaction: true }) => {
    const script = new Script(runner, { ...options, onStatement: () => outcomes.push('open') });
    await script.runText(text, new AbortController().signal).catch((error) => assert.ok(error instanceof QuorateError));
    return outcomes.join(', ');
  };
  return { submit, sent, transaction };
}

const atomic = { isAtomicFrom: () => true };

test('a transaction lasts across scripts, and its statements get their outcome when it ends', async () => {
  const { submit, sent } = newConsole();
  await submit('BEGIN');
  assert.equal(await submit('a; bad; b'), 'open, open, failed, not run');
  assert.equal(await submit('ROLLBACK; c'), 'rolled back, rolled back, failed, not run, rolled back, committed');
  assert.deepEqual(sent, ['begin', 'a', 'bad', 'rollback', 'c']);
});

test('a savepoint begins a transaction, and what ROLLBACK TO undoes is not reported as committed', async () => {
  const { submit, sent } = newConsole();
  const outcomes = await submit('SAVEPOINT s; a; ROLLBACK TO s; b; RELEASE s');
  assert.equal(outcomes, 'committed, rolled back, committed, committed, committed');
  assert.deepEqual(sent, ['begin', 'SAVEPOINT s', 'a', 'ROLLBACK TO s', 'b', 'commit']);
});

test('a lost transaction is reported at once, and later statements fail until it is ended', async () => {
  const { submit, sent, transaction } = newConsole();
  assert.equal(await submit('BEGIN; a; late'), 'rolled back, rolled back, failed');
  assert.equal(transaction.state, 'lost');
  await submit('b');
  assert.equal(await submit('COMMIT'), 'rolled back, rolled back, failed, failed, failed');
  assert.deepEqual([transaction.state, sent], ['none', ['begin', 'a', 'late']]);
});

test('a commit without an answer is in doubt, and a refused one has rolled back', async () => {
  assert.equal(await newConsole().submit('a; unanswered; b'), 'committed, in doubt, not run');
  const unanswered = newConsole({ commitError: errors.unanswered });
  assert.equal(await unanswered.submit('BEGIN; a; COMMIT; b'), 'in doubt, in doubt, in doubt, not run');
  const refused = newConsole({ commitError: errors.bad });
  assert.equal(await refused.submit('BEGIN; a; COMMIT; b'), 'rolled back, rolled back, failed, not run');
});

test('an error ends the transaction if later statements were sent ahead', async () => {
  const { submit, transaction } = newConsole({ sendsAhead: true });
  assert.equal(await submit('BEGIN; bad; a; COMMIT'), 'rolled back, failed, rolled back, not run');
  assert.equal(transaction.state, 'none');
});

test('an atomic script commits once, at its end, and only if its own transactions are complete', async () => {
  const { submit, sent } = newConsole();
  const script = 'PRAGMA user_version = 1; PRAGMA foreign_keys = 0; BEGIN; SAVEPOINT s; COMMIT; a; BEGIN; COMMIT';
  assert.equal(await submit(script, atomic), new Array(8).fill('committed').join(', '));
  const pragmas = ['PRAGMA foreign_keys = 0', 'begin', 'PRAGMA user_version = 1'];
  assert.deepEqual(sent, [...pragmas, 'SAVEPOINT s', 'RELEASE "s"', 'a', 'commit']);
  for (const broken of ['a; BEGIN; b;', 'a; COMMIT', 'BEGIN; a; BEGIN; COMMIT', 'BEGIN; a; ROLLBACK', 'a; VACUUM']) {
    const other = newConsole();
    assert.doesNotMatch(await other.submit(broken, atomic), /committed|open/, broken);
    assert.deepEqual([other.transaction.state, other.sent.includes('commit')], ['none', false], broken);
  }
});

test('an atomic script maintains the file before its transaction begins', async () => {
  const { submit, sent } = newConsole();
  const pragmas = ['PRAGMA auto_vacuum = FULL', 'PRAGMA wal_checkpoint'];
  assert.equal(await submit(`${pragmas.join(';')}; a; bad`, atomic), 'committed, committed, rolled back, failed');
  assert.deepEqual(sent, [...pragmas, 'begin', 'a', 'bad']);
});
